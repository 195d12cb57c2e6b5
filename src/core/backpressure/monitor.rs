//! The state machine for one receiver. The parent module has the table of its states.

use std::time::Duration;

use super::early_drop::EarlyDrop;
use super::pace::{Pace, Progress};
use super::reading::{Failure, Next, Plan, Request, Sample, Schedule, capped_ms};
use super::wait_allowance::WaitAllowance;
use super::window::{FULL, Window};
use crate::routing::RouteState;

/// The fewest messages that a publisher may send in its turn, so that its writes are batched.
const TURN_MIN: u32 = 8;
/// A full receiver is reported once publishers have waited for it for this long.
const HELD_MS: u64 = 500;

/// How publishers treat a monitored receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    HasRoom,
    /// It uses its allowance while it delays another receiver.
    Full,
    Slow,
    Released(Reason),
    /// It is released, and this node drops what does not fit.
    DroppingEarly,
}

/// Why no publisher waits for a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    Stalled,
    SlowCleanSession,
    /// On this node or on another.
    AllowanceUsed,
}

/// The answer for one message and one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Admit,
    Wait,
    /// Wait, unless the message has other receivers.
    WaitIfAlone,
    /// The receiver is released, and may lose the message.
    Ignore,
    /// Like `Ignore`, and this node drops the message.
    Drop,
}

/// What this node's publishers need from a receiver when a sample is recorded.
#[derive(Debug, Clone, Copy, Default)]
pub struct Demand {
    /// What they have routed that the sample does not include.
    pub used: u32,
    /// The number of waiting publishers.
    pub waiting: u32,
    /// A waiting message has another receiver with room.
    pub delays_others: bool,
}

/// A monitored receiver at its last reading.
#[derive(Debug, Clone, Copy, Default)]
pub struct Status {
    pub fill: u32,
    /// No publisher waits for the receiver, however full it is.
    pub is_released: bool,
    /// This node drops what does not fit.
    pub drops_early: bool,
    /// The waiting publishers, unless the wait is brief.
    pub held_publishers: u32,
}

/// What the caller does after a sample.
#[derive(Debug, Clone, Copy)]
pub struct Decision {
    /// The number of waiting publishers to resume, oldest first.
    pub resume: u32,
    /// The number of messages that each of them may send ahead of the others.
    pub turn: u32,
    /// Tell the other nodes that the receiver is released for this long.
    pub announce_ms: Option<u64>,
    pub status: Status,
    pub next: Next,
}

impl Decision {
    pub fn stops(&self) -> bool {
        self.next == Next::Stop
    }
}

/// The state of a receiver whose queue is being read.
#[derive(Debug)]
pub struct Monitor {
    /// The weight of a small message.
    unit: u32,
    /// The setting is `auto`, and not `always`.
    is_auto: bool,
    schedule: Schedule,
    progress: Progress,
    allowance: WaitAllowance,
    early_drop: EarlyDrop,
    /// The results of the last sample.
    fill: u32,
    pace: Pace,
    was_full: bool,
    was_released: bool,
    /// The weight of the last message that had to wait.
    waiting_weight: u32,
    /// Rises while publishers wait for the full queue, and falls otherwise.
    held_ms: u64,
    held_publishers: u32,
}

impl Monitor {
    /// A monitor for a queue that is at most this full. `unit` is the weight of a small message.
    pub fn new(fill: u32, unit: u32, is_auto: bool) -> Self {
        Self {
            unit: unit.max(1),
            is_auto,
            schedule: Schedule::new(),
            progress: Progress::default(),
            allowance: if fill > FULL - FULL / 64 {
                WaitAllowance::for_full_queue()
            } else {
                WaitAllowance::default()
            },
            early_drop: EarlyDrop::default(),
            fill,
            pace: Pace::Normal,
            was_full: false,
            was_released: false,
            waiting_weight: 0,
            held_ms: 0,
            held_publishers: 0,
        }
    }

    #[inline]
    pub(crate) fn state(&self) -> State {
        let reason = match self.pace {
            Pace::Stalled => Reason::Stalled,
            Pace::SlowCleanSession => Reason::SlowCleanSession,
            _ if self.allowance.is_released() => Reason::AllowanceUsed,
            Pace::Slow => return State::Slow,
            Pace::Normal if self.was_full => return State::Full,
            Pace::Normal => return State::HasRoom,
        };
        if self.early_drop.is_active() {
            State::DroppingEarly
        } else {
            State::Released(reason)
        }
    }

    pub fn status(&self) -> Status {
        Status {
            fill: self.fill,
            is_released: self.is_released(),
            drops_early: self.early_drop.is_active(),
            held_publishers: self.held_publishers,
        }
    }

    /// Whether this receiver is delayed by a message that waits for another.
    pub fn wants_more(&self, window: Window) -> bool {
        !self.is_released() && !self.is_full(window)
    }

    /// Whether the count alone cannot admit a message, because the queue has no room for a whole
    /// window.
    pub fn is_filling(&self, window: Window) -> bool {
        self.fill > window.relaxed()
    }

    /// Notes a message that has other receivers too.
    #[inline]
    pub fn on_shared_message(&mut self) {
        self.allowance.on_shared_message();
    }

    /// Decides on a message of `weight` that follows `used`. It `is_next` if no waiting publisher
    /// is ahead of it. `droppable` returns the receiver's state and the wall clock, unless the
    /// message must reach the queue.
    #[inline]
    pub fn on_message(
        &mut self,
        weight: u32,
        used: u32,
        is_next: bool,
        window: Window,
        droppable: impl FnOnce() -> Option<(RouteState, u64)>,
    ) -> Verdict {
        match self.state() {
            State::Released(_) | State::DroppingEarly => {
                let is_dropped =
                    droppable().is_some_and(|(owner, now_ms)| self.early_drop.drops(owner, now_ms));
                if is_dropped {
                    Verdict::Drop
                } else {
                    Verdict::Ignore
                }
            }
            _ if is_next && window.admits(self.fill, used, weight) => Verdict::Admit,
            State::Slow => Verdict::WaitIfAlone,
            State::HasRoom | State::Full => {
                self.waiting_weight = weight;
                Verdict::Wait
            }
        }
    }

    /// Follows another node's release, unless the queue has emptied since.
    pub fn on_peer_release(&mut self, for_ms: u64) {
        self.allowance.release(for_ms);
    }

    /// Begins a reading, which ends with `on_sample` or `on_failure`.
    pub fn plan(&mut self, request: Request) -> Plan {
        self.schedule
            .plan(request, self.was_released, self.early_drop.is_active())
    }

    pub fn on_failure(&self, now: Duration) -> Failure {
        self.schedule.on_failure(now)
    }

    pub fn on_sample(&mut self, sample: Sample, demand: Demand, window: Window) -> Decision {
        let request = sample.plan.request;
        let was_slow = self.pace == Pace::Slow;
        let elapsed_ms = self.measure(sample);
        self.was_full = self.is_full(window);
        self.update_allowance(elapsed_ms, demand.delays_others, request.is_replicated);
        self.was_released = self.is_released();
        self.update_held(elapsed_ms, demand);

        if demand.waiting == 0
            && !window.needs_monitor(self.fill, demand.used)
            && self.allowance.is_unused()
        {
            return Decision {
                resume: 0,
                turn: 0,
                announce_ms: None,
                status: Status::default(),
                next: Next::Stop,
            };
        }
        let (resume, turn) = match self.state() {
            State::Released(_) | State::DroppingEarly => (demand.waiting, TURN_MIN),
            // Messages that have other receivers no longer wait.
            State::Slow if !was_slow => (demand.waiting, TURN_MIN),
            State::HasRoom | State::Full | State::Slow => self.share_room(demand, window),
        };
        Decision {
            resume,
            turn,
            announce_ms: self.schedule.announcement(self.allowance.release_ms()),
            status: self.status(),
            next: self
                .schedule
                .next(demand.waiting > 0, self.early_drop.is_active()),
        }
    }

    /// Updates the fill, the pace and the early drops. Returns the milliseconds since the reading
    /// before.
    fn measure(&mut self, Sample { plan, reading, now }: Sample) -> u64 {
        let Some(reading) = reading else {
            self.fill = FULL;
            self.pace = Pace::Stalled;
            self.early_drop.record(None, 0);
            return 0;
        };
        let has_progressed =
            self.progress
                .observe(reading, capped_ms(plan.request.paused), self.unit);
        let elapsed_ms = self.schedule.on_reading(plan, has_progressed, now);
        self.fill = reading.fill;
        self.pace = self.progress.pace(self.is_auto, plan.request.is_replicated);
        self.early_drop
            .record(self.schedule.occupancy(plan.request, reading), elapsed_ms);
        elapsed_ms
    }

    fn update_allowance(&mut self, elapsed_ms: u64, delays_others: bool, is_replicated: bool) {
        // At such a rate, the commits of a replicated queue set its pace, and not the client.
        let is_paced_by_commits = self.progress.is_fast(elapsed_ms) && is_replicated;
        if self.was_full {
            self.allowance
                .on_full(elapsed_ms, delays_others && !is_paced_by_commits);
        } else {
            self.allowance.on_half_empty(elapsed_ms, FULL / self.unit);
        }
    }

    fn update_held(&mut self, elapsed_ms: u64, demand: Demand) {
        let is_holding = self.was_full && (demand.waiting > 0 || demand.delays_others);
        self.held_ms = if is_holding {
            (self.held_ms + elapsed_ms).min(2 * HELD_MS)
        } else {
            self.held_ms.saturating_sub(elapsed_ms)
        };
        self.held_publishers = if self.held_ms < HELD_MS || self.is_released() {
            0
        } else {
            demand.waiting.max(1)
        };
    }

    /// Divides the free part of the window. Returns the number of publishers, and the messages for
    /// each.
    fn share_room(&self, Demand { used, waiting, .. }: Demand, window: Window) -> (u32, u32) {
        if !window.admits(self.fill, used, self.unit) {
            return (0, 0);
        }
        let room = (window.allowance(self.fill).saturating_sub(used) / self.unit).max(1);
        let turn = (room / waiting.max(1)).max(TURN_MIN);
        (room.div_ceil(turn).min(waiting), turn)
    }

    fn is_released(&self) -> bool {
        matches!(self.state(), State::Released(_) | State::DroppingEarly)
    }

    /// Whether the queue is above two thirds of the ceiling, which is half of its limit on a single
    /// node.
    fn is_full(&self, window: Window) -> bool {
        self.fill > window.ceiling / 3 * 2 || self.fill + self.waiting_weight > FULL
    }
}

#[cfg(test)]
#[path = "monitor_test.rs"]
mod tests;
