//! The grace period of a queue that has reached its limit in messages; since cluster version 10.
//!
//! A subscriber *falls behind* when its queue must grow beyond its greatest length in this period.
//! One that still does so after the period has used it up. One that does not keeps its backlog
//! for as long as it acknowledges, however slowly that shrinks.

use serde::{Deserialize, Serialize};

use crate::fault_injection::{QueueFault, is_queue_fault};

/// All times are in shard time. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GracePeriod {
    pub began_ms: u64,
    /// When the subscriber last fell behind.
    pub behind_ms: u64,
    /// The greatest length of the queue in this period.
    pub peak: u32,
    /// The period began with the subscriber's return. The next return does not begin another, or a
    /// subscriber could fall behind for good by reconnecting.
    pub has_returned: bool,
    pub is_used_up: bool,
}

/// The time of an event, and the configured length of a period.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GraceClock {
    pub now_ms: u64,
    pub grace_ms: u64,
}

impl GraceClock {
    /// Whether a whole period has passed since this time.
    pub(crate) fn has_passed(self, since_ms: u64) -> bool {
        self.now_ms.saturating_sub(since_ms) >= self.grace_ms
    }
}

impl GracePeriod {
    pub(crate) fn new(began_ms: u64, len: u32) -> Self {
        Self {
            began_ms,
            behind_ms: began_ms,
            peak: len,
            has_returned: false,
            is_used_up: false,
        }
    }

    /// Whether a queue needs no period any more. Backpressure keeps a queue this short.
    pub(crate) fn ends_at(len: u32, limit: u32) -> bool {
        u64::from(len) * 4 <= u64::from(limit) * 3
    }

    pub(crate) fn fall_behind(&mut self, clock: GraceClock) {
        self.behind_ms = clock.now_ms;
        self.is_used_up |=
            clock.has_passed(self.began_ms) && !is_queue_fault(QueueFault::GraceNeverUsedUp);
    }

    /// The subscriber connects, or acknowledges again after a stall. It was last active at
    /// `active_ms`.
    pub(crate) fn on_return(&mut self, clock: GraceClock, active_ms: u64, len: u32) {
        if !self.has_returned || clock.has_passed(active_ms) {
            *self = Self {
                has_returned: true,
                ..Self::new(clock.now_ms, len)
            };
        }
    }

    /// A subscriber that has not fallen behind for a whole period has all of one ahead of it.
    pub(crate) fn on_acknowledgement(&mut self, clock: GraceClock, len: u32, limit: u32) {
        if !self.is_used_up && clock.has_passed(self.behind_ms) {
            self.began_ms = clock.now_ms;
            self.peak = self.peak.min(len.saturating_add(limit));
            self.has_returned = false;
        }
    }

    /// After a return, the absence is a new period only if the queue has shrunk by an eighth.
    pub(crate) fn on_disconnect(&mut self, clock: GraceClock, active_ms: u64, len: u32) {
        let has_shrunk = u64::from(len) * 8 <= u64::from(self.peak) * 7;
        if !self.is_used_up && (!self.has_returned || has_shrunk || clock.has_passed(active_ms)) {
            *self = Self::new(clock.now_ms, len);
        }
    }
}
