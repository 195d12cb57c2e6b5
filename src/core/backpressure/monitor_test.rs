use std::assert_matches;

use super::*;
use crate::backpressure::{Reading, fraction};

const LIMIT: u32 = 1_000;
const UNIT: u32 = FULL / LIMIT;
const STEP: Duration = Duration::from_millis(100);
const STALLED: State = State::Released(Reason::Stalled);
const GRACE_USED: State = State::Released(Reason::AllowanceUsed);

/// A receiver on a single node, whose queue is read every 0.1 s.
struct Receiver {
    monitor: Monitor,
    window: Window,
    messages: u32,
    per_second: u64,
    position: u64,
    request: Request,
    demand: Demand,
    now: Duration,
}

impl Receiver {
    /// A persistent session whose queue is at the ceiling, with one waiting publisher.
    fn full(is_auto: bool) -> Self {
        let mut receiver = Self {
            monitor: Monitor::new(0, UNIT, is_auto),
            window: Window::new(1),
            messages: 750,
            per_second: 100,
            position: 0,
            request: Request {
                is_replicated: true,
                paused: STEP,
                ..Request::default()
            },
            demand: Demand {
                waiting: 1,
                ..Demand::default()
            },
            now: Duration::ZERO,
        };
        receiver.stays(State::Full, 200);
        receiver
    }

    fn auto() -> Self {
        Self::full(true)
    }

    fn always() -> Self {
        Self::full(false)
    }

    fn stalled() -> Self {
        let mut receiver = Self {
            per_second: 0,
            ..Self::auto()
        };
        receiver.ms_until(STALLED);
        receiver
    }

    fn without_allowance() -> Self {
        let mut receiver = Self::auto();
        receiver.demand.delays_others = true;
        receiver.ms_until(GRACE_USED);
        Self {
            demand: Demand::default(),
            ..receiver
        }
    }

    fn dropping_early() -> Self {
        let mut receiver = Self {
            messages: LIMIT,
            demand: Demand::default(),
            ..Self::stalled()
        };
        receiver.flood();
        receiver.ms_until(State::DroppingEarly);
        receiver
    }

    fn read(&mut self) -> Decision {
        self.now += STEP;
        self.request.wall_ms += 100;
        self.request.last_entry_ms = self.request.wall_ms;
        self.position += self.per_second / 10;
        let plan = self.monitor.plan(self.request);
        let reading = Reading {
            fill: fraction(self.messages.into(), LIMIT.into()),
            messages: self.messages,
            position: self.position,
            discards_beyond: plan.needs_limit.then_some(LIMIT),
        };
        self.monitor.on_sample(
            Sample {
                plan,
                reading: Some(reading),
                now: self.now,
            },
            self.demand,
            self.window,
        )
    }

    #[track_caller]
    fn ms_until(&mut self, state: State) -> u64 {
        let has_state = |_: &u64| !self.read().stops() && self.monitor.state() == state;
        (100..60_000).step_by(100).find(has_state).unwrap()
    }

    #[track_caller]
    fn stays(&mut self, state: State, for_ms: u64) {
        for _ in 0..for_ms / 100 {
            assert_eq!(self.ms_until(state), 100);
        }
    }

    fn offer(&mut self, weight: u32) -> Verdict {
        self.monitor.on_message(weight, 0, true, self.window, || {
            Some((self.request.owner, self.request.wall_ms))
        })
    }

    /// Offers 100 messages, and returns how many this node drops.
    fn flood(&mut self) -> usize {
        (0..100)
            .filter(|_| self.offer(UNIT) == Verdict::Drop)
            .count()
    }
}

#[test]
fn a_monitor_starts_at_half_of_the_window_or_when_no_whole_window_fits() {
    let window = Window::new(1);
    assert_eq!(
        window.fill_to_monitor(Some(window.relaxed()), window.half()),
        None
    );
    assert_eq!(
        window.fill_to_monitor(None, window.half() + 1),
        Some(window.relaxed())
    );
    assert_eq!(window.fill_to_monitor(Some(FULL), UNIT), Some(FULL));
    assert_eq!(
        Monitor::new(FULL, UNIT, true).on_message(UNIT, 0, true, window, || None),
        Verdict::Wait
    );
}

#[test]
fn a_queue_is_full_above_two_thirds_of_the_ceiling_or_without_room_for_a_waiting_message() {
    for (messages, weight, verdict) in [(501, UNIT, Verdict::Admit), (500, FULL, Verdict::Wait)] {
        let mut receiver = Receiver {
            messages: 500,
            ..Receiver::auto()
        };
        receiver.stays(State::HasRoom, 1_000);
        assert_eq!(receiver.offer(weight), verdict);
        receiver.messages = messages;
        assert_eq!(receiver.ms_until(State::Full), 100);
    }
}

#[test]
fn a_full_queue_has_room_again_at_half_of_its_limit() {
    let mut receiver = Receiver::auto();
    assert_eq!(receiver.offer(UNIT), Verdict::Wait);
    receiver.messages = 500;
    assert_eq!(receiver.ms_until(State::HasRoom), 100);
    assert_eq!(receiver.offer(UNIT), Verdict::Admit);
}

#[test]
fn with_always_a_receiver_is_slow_after_half_a_second_and_resumes_its_publishers_once() {
    let mut receiver = Receiver {
        per_second: 10,
        ..Receiver::always()
    };
    receiver.stays(State::Full, 400);
    assert_eq!([receiver.read().resume, receiver.read().resume], [1, 0]);
    receiver.stays(State::Slow, 5_000);
    assert_eq!(receiver.offer(UNIT), Verdict::WaitIfAlone);
}

#[test]
fn a_slow_receiver_recovers_at_20_messages_a_second() {
    let mut receiver = Receiver {
        per_second: 10,
        ..Receiver::always()
    };
    receiver.ms_until(State::Slow);
    receiver.per_second = 20;
    assert_eq!(receiver.ms_until(State::Full), 500);
}

#[test]
fn a_receiver_is_released_after_2_s_without_progress() {
    for mut receiver in [Receiver::auto(), Receiver::always()] {
        receiver.per_second = 0;
        assert_eq!(receiver.ms_until(STALLED), 2_000);
        assert_eq!(receiver.offer(UNIT), Verdict::Ignore);
    }
}

#[test]
fn a_receiver_is_released_when_its_queue_is_unreadable_for_10_s() {
    let Receiver {
        mut monitor,
        request,
        demand,
        window,
        now,
        ..
    } = Receiver::auto();
    let now = now + Duration::from_secs(10);
    assert_matches!(monitor.on_failure(now - STEP), Failure::Retry(_));
    assert_matches!(monitor.on_failure(now), Failure::GiveUp(_));
    let plan = monitor.plan(request);
    assert_eq!(
        monitor
            .on_sample(
                Sample {
                    plan,
                    reading: None,
                    now
                },
                demand,
                window
            )
            .resume,
        1
    );
    assert_eq!(monitor.state(), STALLED);
}

#[test]
fn a_stalled_receiver_is_protected_again_after_one_message() {
    assert_eq!(
        Receiver {
            per_second: 10,
            ..Receiver::stalled()
        }
        .ms_until(State::Full),
        100
    );
}

#[test]
fn with_auto_a_slow_clean_session_is_released_and_a_persistent_one_is_not() {
    let mut clean = Receiver {
        per_second: 10,
        ..Receiver::auto()
    };
    clean.request.is_replicated = false;
    assert_eq!(
        clean.ms_until(State::Released(Reason::SlowCleanSession)),
        2_000
    );
    Receiver {
        per_second: 10,
        ..Receiver::auto()
    }
    .stays(State::Full, 10_000);
}

#[test]
fn a_slow_clean_session_is_protected_again_after_40_messages() {
    let mut receiver = Receiver {
        per_second: 10,
        ..Receiver::auto()
    };
    receiver.request.is_replicated = false;
    receiver.ms_until(State::Released(Reason::SlowCleanSession));
    receiver.per_second = 100;
    assert_eq!(receiver.ms_until(State::Full), 400);
}

#[test]
fn a_full_receiver_is_released_after_delaying_others_for_2_s() {
    let mut receiver = Receiver::auto();
    receiver.stays(State::Full, 10_000);
    receiver.demand.delays_others = true;
    receiver.stays(State::Full, 1_900);
    let decision = receiver.read();
    assert_eq!(
        (
            receiver.monitor.state(),
            decision.resume,
            decision.announce_ms
        ),
        (GRACE_USED, 1, Some(9_500))
    );
}

#[test]
fn the_release_of_a_peer_applies_only_to_a_full_queue() {
    for (messages, expected) in [(750, GRACE_USED), (500, State::HasRoom)] {
        let mut receiver = Receiver {
            messages,
            ..Receiver::auto()
        };
        receiver.read();
        receiver.monitor.on_peer_release(1_000);
        assert_eq!(receiver.monitor.state(), expected);
    }
}

#[test]
fn a_release_ends_when_the_queue_has_been_half_empty_for_half_a_second() {
    let mut receiver = Receiver {
        messages: 500,
        ..Receiver::without_allowance()
    };
    receiver.read();
    assert_eq!(receiver.ms_until(State::HasRoom), 500);
}

#[test]
fn a_release_ends_10_s_after_the_last_shared_message() {
    let mut receiver = Receiver::without_allowance();
    receiver.stays(GRACE_USED, 5_000);
    receiver.monitor.on_shared_message();
    assert_eq!(receiver.ms_until(State::Full), 10_000);
}

#[test]
fn early_drops_begin_only_under_a_flood() {
    let mut receiver = Receiver {
        messages: 990,
        ..Receiver::stalled()
    };
    receiver.stays(STALLED, 1_000);
    assert_eq!(receiver.flood(), 0);
    receiver.stays(State::DroppingEarly, 200);
    assert_eq!(receiver.flood(), 90);
}

#[test]
fn early_drops_end_with_the_flood_or_when_the_queue_is_less_than_half_full() {
    assert_eq!(Receiver::dropping_early().ms_until(STALLED), 500);
    assert_eq!(
        Receiver {
            messages: 499,
            ..Receiver::dropping_early()
        }
        .ms_until(STALLED),
        100
    );
}

#[test]
fn nothing_is_dropped_once_the_release_ends() {
    let mut receiver = Receiver {
        per_second: 10,
        ..Receiver::dropping_early()
    };
    assert_eq!(receiver.flood(), 100);
    assert_eq!(receiver.ms_until(State::Full), 100);
    assert_eq!(receiver.offer(UNIT), Verdict::Wait);
}

#[test]
fn a_monitor_stops_only_with_room_without_demand_and_with_an_unused_allowance() {
    for (messages, used, waiting, stops) in [
        (375, 187, 0, true),
        (376, 0, 0, false),
        (0, 188, 0, false),
        (0, 0, 1, false),
    ] {
        let demand = Demand {
            used: used * UNIT,
            waiting,
            delays_others: false,
        };
        assert_eq!(
            Receiver {
                messages,
                demand,
                ..Receiver::auto()
            }
            .read()
            .stops(),
            stops,
            "{messages}, {demand:?}"
        );
    }
    assert!(
        !Receiver {
            messages: 0,
            ..Receiver::without_allowance()
        }
        .read()
        .stops()
    );
}

#[test]
fn a_fast_queue_uses_its_allowance_only_if_it_is_in_memory() {
    let mut receiver = Receiver {
        per_second: 2_000,
        ..Receiver::auto()
    };
    receiver.demand.delays_others = true;
    receiver.stays(State::Full, 10_000);
    receiver.request.is_replicated = false;
    assert_eq!(receiver.ms_until(GRACE_USED), 2_000);
}

#[test]
fn slow_readings_do_not_make_a_receiver_look_stalled() {
    let mut receiver = Receiver {
        per_second: 0,
        ..Receiver::auto()
    };
    receiver.request.paused = Duration::from_millis(1);
    receiver.stays(State::Full, 10_000);
}

#[test]
fn the_pause_doubles_without_progress_and_the_longest_pause_is_followed_by_a_catch_up() {
    let mut receiver = Receiver {
        per_second: 0,
        ..Receiver::auto()
    };
    for pause_ms in [2, 4, 8, 16, 32, 32] {
        assert_eq!(
            receiver.read().next,
            Next::Sleep(Duration::from_millis(pause_ms))
        );
        assert_eq!(
            receiver.monitor.plan(receiver.request).catch_up,
            pause_ms == 32
        );
    }
    receiver.demand.waiting = 0;
    assert_eq!(receiver.read().next, Next::Idle(STEP));
}
