//! The open loop: computes when each message is due and wakes its publisher.
//!
//! It uses a `timerfd`, because tokio's millisecond timers are coarser than a message's latency.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rustix::fd::OwnedFd;
use rustix::io;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::unix::AsyncFd;

use super::control::Control;
use super::thread::Thread;
use crate::failure::Failure;
use crate::measure::units::whole;

/// Minimum interval between wake-ups. Messages due in between go with the next one.
const STEP_MIN_NS: u64 = 20_000;

/// The send times of one publisher's messages.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Schedule {
    pub(crate) start_ns: u64,
    pub(crate) first_ns: f64,
    pub(crate) interval_ns: f64,
}

impl Schedule {
    /// The schedule of one of `publishers` that together send `per_second` messages. Its phase is
    /// random, because evenly spaced messages never overlap in the server, as those of devices do.
    pub(crate) fn new(per_second: f64, publishers: usize) -> Self {
        let interval_ns = 1e9 / per_second * publishers as f64;
        Self {
            start_ns: 0,
            first_ns: interval_ns * rand::random::<f64>(),
            interval_ns,
        }
    }

    pub(crate) fn due_ns(&self, number: u64) -> u64 {
        self.start_ns + whole(self.first_ns + self.interval_ns * number as f64)
    }

    /// How many messages are due by now.
    pub(crate) fn due_count(&self, now_ns: u64) -> u64 {
        let passed = now_ns.saturating_sub(self.start_ns) as f64 - self.first_ns;
        if now_ns < self.start_ns || passed < 0.0 {
            0
        } else {
            whole((passed / self.interval_ns).floor()) + 1
        }
    }
}

/// A timer with microsecond precision.
pub(crate) struct PreciseTimer {
    timer: AsyncFd<OwnedFd>,
}

impl PreciseTimer {
    pub(crate) fn new() -> Result<Self, Failure> {
        let failed = |reason: String| Failure::Local {
            what: "create a timer",
            reason,
        };
        let timer = timerfd_create(
            TimerfdClockId::Monotonic,
            TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC,
        );
        let timer = timer.map_err(|error| failed(error.to_string()))?;
        #[allow(
            deprecated,
            reason = "the replacement is unsafe; the hazard does not apply to an OwnedFd"
        )]
        let timer = AsyncFd::new(timer).map_err(|error| failed(error.to_string()))?;
        Ok(Self { timer })
    }

    pub(crate) async fn sleep(&self, ns: u64) {
        let time = Duration::from_nanos(ns.max(1));
        let value = Timespec {
            tv_sec: i64::try_from(time.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: time.subsec_nanos().into(),
        };
        let once = Itimerspec {
            it_interval: Timespec {
                tv_sec: 0,
                tv_nsec: 0,
            },
            it_value: value,
        };
        if timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once).is_err() {
            return tokio::time::sleep(time).await;
        }
        loop {
            let Ok(mut ready) = self.timer.readable().await else {
                return;
            };
            let read = ready.try_io(|timer| Ok(io::read(timer.get_ref(), &mut [0_u8; 8])?));
            if read.is_ok() {
                return;
            }
        }
    }
}

/// A publisher of the open loop.
pub(crate) struct Paced {
    pub(crate) control: Arc<Control>,
    pub(crate) schedule: Schedule,
}

/// Wakes publishers when their messages are due, until the thread stops publishing. Records its own
/// lag. All schedules must have the same interval.
pub(crate) async fn keep_pace(
    thread: Rc<Thread>,
    mut publishers: Vec<Paced>,
) -> Result<(), Failure> {
    let timer = PreciseTimer::new()?;
    publishers.sort_by(|one, other| one.schedule.first_ns.total_cmp(&other.schedule.first_ns));
    let count = publishers.len() as u64;
    let due = |number: u64| {
        let place = usize::try_from(number % count.max(1)).unwrap_or(0);
        publishers.get(place).map(|publisher| {
            (
                publisher.schedule.due_ns(number / count),
                &publisher.control,
            )
        })
    };
    let mut number = 0;
    while thread.is_publishing() {
        let Some((next_ns, _)) = due(number) else {
            return Ok(());
        };
        let now = thread.clock.now_ns();
        if next_ns > now {
            timer.sleep((next_ns - now).max(STEP_MIN_NS)).await;
        }
        let now = thread.clock.now_ns();
        while let Some((due_ns, control)) = due(number).filter(|(due_ns, _)| *due_ns <= now) {
            if thread.clock.counts(due_ns) {
                thread.counters.times.lock().lag.record(now - due_ns);
            }
            control.wake();
            number += 1;
        }
        // Let the publishers run even if the loop is behind schedule.
        tokio::task::yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishers_keep_the_rate_and_have_random_phases() {
        let schedules: Vec<Schedule> = (0..1000).map(|_| Schedule::new(1000.0, 1000)).collect();
        assert!(
            schedules
                .iter()
                .all(|schedule| schedule.due_count(3_000_000_000) == 3)
        );
        let mut firsts: Vec<u64> = schedules
            .iter()
            .map(|schedule| schedule.due_ns(0))
            .collect();
        firsts.sort_unstable();
        // 39 % of exponentially distributed gaps are shorter than half of their mean.
        let short = firsts
            .windows(2)
            .filter(|pair| pair[1] - pair[0] < 500_000)
            .count();
        assert!((250..550).contains(&short), "{short}");
    }

    #[test]
    fn the_due_count_is_exact_to_the_nanosecond() {
        let schedule = Schedule {
            start_ns: 500,
            first_ns: 100.0,
            interval_ns: 1_000.0,
        };
        for (now, due) in [
            (0, 0),
            (599, 0),
            (600, 1),
            (1_599, 1),
            (1_600, 2),
            (100_600, 101),
        ] {
            assert_eq!(schedule.due_count(now), due, "{now}");
        }
        for number in 0..5 {
            assert_eq!(schedule.due_count(schedule.due_ns(number)), number + 1);
        }
    }
}
