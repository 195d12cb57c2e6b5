//! Checks that a message lives for its Message Expiry Interval, whatever a wall clock did before it
//! was published.

use super::Published;

/// Covers rounding to seconds, and the delay with which nodes learn each other's time.
const SLACK_MS: u64 = 2_500;
/// Clocks drift by up to 2 % in either direction.
const DRIFT_PERCENT: u64 = 4;

#[derive(Default)]
pub(super) struct Lifetimes {
    /// When time last may have jumped for the messages that existed then.
    disturbed_ms: Option<u64>,
}

impl Lifetimes {
    pub(super) fn clock_stepped(&mut self, now_ms: u64) {
        self.disturbed_ms = Some(now_ms);
    }

    /// A node measures its downtime with its wall clock, so an earlier step can count as downtime.
    pub(super) fn node_started(&mut self, now_ms: u64) {
        self.disturbed_ms = self.disturbed_ms.map(|_| now_ms);
    }

    /// Checks the lifetime that the broker says a message has left, which is 0 if it has expired.
    /// Returns false if a clock step during the message's life prevents the check.
    pub(super) fn check(&self, message: usize, published: &Published, left_s: u32, now_ms: u64) -> Result<bool, String> {
        let Some(expiry_s) = published.expiry_s else { return Ok(false) };
        if self.disturbed_ms.is_some_and(|at_ms| at_ms >= published.first_sent_ms) {
            return Ok(false);
        }
        let age_ms = now_ms - published.first_sent_ms;
        let used_ms = u64::from(expiry_s.saturating_sub(left_s)) * 1_000;
        if used_ms > age_ms + age_ms * DRIFT_PERCENT / 100 + SLACK_MS {
            return Err(format!("m{message} expires early: {left_s} of {expiry_s} s are left {age_ms} ms after it was sent"));
        }
        Ok(true)
    }
}
