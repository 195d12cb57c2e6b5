//! Tells a hung receiver from a slow one without making publishers wait for the answer.
//!
//! A queue in its grace period takes every message, so publishers wait for it only to keep the
//! backlog of a slow receiver short. A wrong guess therefore costs some backlog, and no message.

use std::time::Duration;

/// A receiver is silent after this long without a finished message, or after `GAPS` times its last
/// such pause.
const SILENT_MIN: Duration = Duration::from_millis(100);
const GAPS: u32 = 3;

/// The progress of one receiver. A `now` is the time since its first reading was requested.
#[derive(Debug, Default)]
pub struct Silence {
    position: Option<u64>,
    progressed_at: Duration,
    /// Zero until the receiver has finished a message.
    silent_from: Duration,
}

impl Silence {
    /// Takes a `Reading::position`, and returns whether the receiver is silent.
    pub fn observe(&mut self, position: u64, now: Duration) -> bool {
        if (self.position.replace(position)).is_some_and(|last| position > last) {
            let gap = now.saturating_sub(std::mem::replace(&mut self.progressed_at, now));
            self.silent_from = now + (gap * GAPS).max(SILENT_MIN);
        }
        now >= self.silent_from
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The readings of the first two seconds, one in 10 ms, at which a receiver is silent.
    fn silent_ms(position_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut silence = Silence::default();
        (0..2_000)
            .step_by(10)
            .filter(|ms| silence.observe(position_at(*ms), Duration::from_millis(*ms)))
            .collect()
    }

    #[test]
    fn a_hung_receiver_is_silent_at_once_and_a_slow_one_only_until_it_finishes_a_message() {
        assert_eq!(silent_ms(|_| 7).len(), 200);
        assert_eq!(silent_ms(|ms| ms / 500).last(), Some(&490));
        assert_eq!(silent_ms(|ms| ms.min(1_000))[..3], [0, 1_100, 1_110]);
    }
}
