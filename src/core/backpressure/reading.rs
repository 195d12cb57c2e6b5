//! When and how a receiver's queue is read, and for how long a reading counts.
//!
//! A `now` is the time since the monitor's first request, by a monotonic clock.

use std::time::Duration;

use super::early_drop::{self, Occupancy};
use crate::routing::RouteState;

/// The pause between readings doubles from the first value to the second while a receiver finishes
/// nothing.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(32);
/// The pause while no publisher waits.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// A receiver whose queue cannot be read for this long counts as stalled.
const UNREADABLE_MAX: Duration = Duration::from_secs(10);
/// The interval between announcements of a release. Each states that much less time than is left,
/// so that nodes cannot prolong each other's releases.
const ANNOUNCE_INTERVAL_MS: u64 = 500;

/// What is known just before a queue is read.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request {
    /// What this node has routed to the receiver since the last reading.
    pub seen: u32,
    pub owner: RouteState,
    pub is_replicated: bool,
    pub wall_ms: u64,
    /// When the last entry of the local replica was made, by the wall clock. It matters only while
    /// the queue overflows.
    pub last_entry_ms: u64,
    /// The pause after the last reading. Only pauses count towards the receiver's pace, so a
    /// reading that is slow, for example during an election, does not make the receiver look
    /// stalled.
    pub paused: Duration,
}

/// How to read a queue.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub request: Request,
    /// This node's earlier commands must reach the queue first.
    pub catch_up: bool,
    /// The reading must include `discards_beyond`.
    pub needs_limit: bool,
}

/// How full a queue is.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// The used part of the limit in messages or bytes, whichever is larger.
    pub fill: u32,
    pub messages: u32,
    /// Advances by one for each message that the receiver finishes.
    pub position: u64,
    /// The queue's limit, if the plan needs it and the queue discards each new message beyond it.
    pub discards_beyond: Option<u32>,
}

/// The result of a plan.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub plan: Plan,
    /// `None` after [`Failure::GiveUp`].
    pub reading: Option<Reading>,
    pub now: Duration,
}

/// What follows a reading that got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// Sleep, and read again.
    Retry(Duration),
    /// Sleep, and record a sample without a reading.
    GiveUp(Duration),
}

/// What follows a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Discard the monitor.
    Stop,
    /// Read after this time. Publishers are waiting, or were just resumed.
    Sleep(Duration),
    /// Read after this time, or as soon as a message has to wait.
    Idle(Duration),
}

/// The times of one receiver's readings.
#[derive(Debug)]
pub(super) struct Schedule {
    pause: Duration,
    read_at: Duration,
    announce_at: Duration,
    /// When the view of the queue was last known to be current, by the wall clock.
    confirmed_ms: u64,
}

impl Schedule {
    pub(super) fn new() -> Self {
        Self {
            pause: PAUSE_MIN,
            read_at: Duration::ZERO,
            announce_at: Duration::ZERO,
            confirmed_ms: 0,
        }
    }

    pub(super) fn plan(&mut self, request: Request, is_released: bool, drops_early: bool) -> Plan {
        let catch_up = if drops_early {
            self.confirmed_ms = early_drop::last_confirmed_ms(
                [self.confirmed_ms, request.last_entry_ms],
                request.wall_ms,
            );
            request.seen > 0 || request.wall_ms - self.confirmed_ms >= early_drop::CONFIRM_MS
        } else {
            !is_released && (request.seen > 0 || self.pause == PAUSE_MAX)
        };
        Plan {
            request,
            catch_up,
            needs_limit: is_released,
        }
    }

    pub(super) fn on_failure(&self, now: Duration) -> Failure {
        if now >= self.read_at + UNREADABLE_MAX {
            Failure::GiveUp(IDLE_PAUSE)
        } else {
            Failure::Retry(PAUSE_MIN)
        }
    }

    /// Returns the milliseconds since the reading before.
    pub(super) fn on_reading(&mut self, plan: Plan, has_progressed: bool, now: Duration) -> u64 {
        if plan.catch_up || !plan.request.is_replicated {
            self.confirmed_ms = plan.request.wall_ms;
        }
        self.pause = if has_progressed {
            PAUSE_MIN
        } else {
            (self.pause * 2).min(PAUSE_MAX)
        };
        capped_ms(now.saturating_sub(std::mem::replace(&mut self.read_at, now)))
    }

    pub(super) fn occupancy(&self, request: Request, reading: Reading) -> Option<Occupancy> {
        let valid_ms = self.confirmed_ms..self.confirmed_ms + 2 * early_drop::CONFIRM_MS;
        Some(Occupancy {
            messages: reading.messages,
            limit: reading.discards_beyond?,
            valid_ms,
            owner: request.owner,
        })
    }

    /// The time to announce for a release of which `left_ms` remain, if an announcement is due.
    pub(super) fn announcement(&mut self, left_ms: u64) -> Option<u64> {
        if left_ms == 0 || self.read_at < self.announce_at {
            return None;
        }
        self.announce_at = self.read_at + Duration::from_millis(ANNOUNCE_INTERVAL_MS);
        left_ms.checked_sub(ANNOUNCE_INTERVAL_MS)
    }

    pub(super) fn next(&self, has_waiting_publishers: bool, drops_early: bool) -> Next {
        if has_waiting_publishers {
            Next::Sleep(self.pause)
        } else if drops_early {
            Next::Idle(Duration::from_millis(early_drop::READ_INTERVAL_MS))
        } else {
            Next::Idle(IDLE_PAUSE)
        }
    }
}

/// A time in milliseconds, rounded. Time beyond the longest pause is the node's delay, not the
/// receiver's.
pub(super) fn capped_ms(time: Duration) -> u64 {
    u64::try_from((time.min(IDLE_PAUSE).as_micros() + 500) / 1000).unwrap_or(u64::MAX)
}
