//! Checks that a message lives for its Message Expiry Interval, whatever a wall clock did before it
//! was published, or while a session's queue stored it.

use super::Published;

/// Covers rounding to seconds, and the delay with which nodes learn each other's time.
const SLACK_MS: u64 = 2_500;
/// Clocks drift by up to 2 % in either direction.
const DRIFT_PERCENT: u64 = 4;

#[derive(Default)]
pub(super) struct Lifetimes {
    steps_ms: Vec<u64>,
    /// The lowest and the highest offset that any wall clock has had.
    offsets_ms: (i64, i64),
    /// The last time at which no majority knew the shards' time.
    unknown_ms: Option<u64>,
}

impl Lifetimes {
    pub(super) fn clock_stepped(&mut self, now_ms: u64) {
        self.steps_ms.push(now_ms);
    }

    pub(super) fn clock_read(&mut self, offset_ms: i64) {
        self.offsets_ms = (
            self.offsets_ms.0.min(offset_ms),
            self.offsets_ms.1.max(offset_ms),
        );
    }

    /// After a majority has restarted, only the wall clocks tell the downtime. So their differences
    /// can count as time that has passed.
    pub(super) fn majority_restarts(&mut self, now_ms: u64) {
        self.unknown_ms = Some(now_ms);
    }

    /// By how much the broker may be wrong about an interval that began at `since_ms`.
    pub(super) fn error_ms(&self, since_ms: u64, interval_ms: u64) -> u64 {
        let clocks_ms = if self.unknown_ms >= Some(since_ms) {
            self.offsets_ms.1.abs_diff(self.offsets_ms.0)
        } else {
            0
        };
        interval_ms * DRIFT_PERCENT / 100 + SLACK_MS + clocks_ms
    }

    /// Checks the lifetime that the broker says a message has left, which is 0 if it has expired.
    /// Returns false if a clock step while the message was in memory prevents the check.
    pub(super) fn check(
        &self,
        message: usize,
        published: &Published,
        left_s: u32,
        is_stored: bool,
        now_ms: u64,
    ) -> Result<bool, String> {
        let Some(expiry_s) = published.expiry_s else {
            return Ok(false);
        };
        // An earlier copy of a resent message can be stored after the acknowledgement.
        let stored_ms = published
            .acked_ms
            .filter(|_| is_stored && published.sends == 1);
        let in_memory_ms = published.first_sent_ms..=stored_ms.unwrap_or(now_ms);
        if self.steps_ms.iter().any(|at| in_memory_ms.contains(at)) {
            return Ok(false);
        }
        let age_ms = now_ms - published.first_sent_ms;
        let used_ms = u64::from(expiry_s.saturating_sub(left_s)) * 1_000;
        if used_ms > age_ms + self.error_ms(published.first_sent_ms, age_ms) {
            return Err(format!(
                "m{message} expires early: {left_s} of {expiry_s} s are left {age_ms} ms after it was sent"
            ));
        }
        Ok(true)
    }
}
