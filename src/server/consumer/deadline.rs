//! Shortens the wait for a write after a timeout, so that finding a message that makes the external
//! system hang costs the other messages little time.
//!
//! A missed deadline only postpones a message. Dropping it takes attempts with the sink's whole timeout.

use std::time::Duration;

use tokio::time::Instant;

/// Deadlines apply for this long after a timeout, and while messages are postponed.
const APPLIES_FOR: Duration = Duration::from_secs(60);
/// The first deadline is this part of the timeout. It halves with each postponed message.
const FIRST_PART: u32 = 16;
const DEADLINE_MIN: Duration = Duration::from_millis(50);
/// A deadline is at least this many times the slowest recent success.
const MARGIN: u32 = 8;

#[derive(Default)]
pub(super) struct Deadline {
    /// When the last timeout ended, and how long it took.
    timeout: Option<(Instant, Duration)>,
    /// When the last success ended, and the longest duration of one, which decays with each.
    success: Option<(Instant, Duration)>,
}

impl Deadline {
    pub(super) fn timed_out(&mut self, took: Duration, now: Instant) {
        self.timeout = Some((now, took));
    }

    pub(super) fn passed(&mut self, took: Duration, now: Instant) {
        self.success = Some((now, self.success.map_or(took, |(_, slowest)| took.max(slowest * 15 / 16))));
    }

    /// A postponed message has passed, so it was only slow.
    pub(super) fn end(&mut self) {
        self.timeout = None;
    }

    pub(super) fn get(&self, postponed: u32, now: Instant) -> Option<Duration> {
        let ((timed_out_at, timeout), (_, slowest)) = self.timeout.zip(self.success)?;
        let part = timeout / FIRST_PART / 2_u32.saturating_pow(postponed);
        let deadline = part.max(DEADLINE_MIN).max(slowest * MARGIN);
        (deadline < timeout / 2 && (postponed > 0 || now < timed_out_at + APPLIES_FOR)).then_some(deadline)
    }

    /// Until this time, a retry that takes the whole timeout would probably delay new messages.
    pub(super) fn busy_until(&self) -> Option<Instant> {
        self.timeout.zip(self.success).map(|((_, timeout), (passed_at, _))| passed_at + timeout)
    }
}
