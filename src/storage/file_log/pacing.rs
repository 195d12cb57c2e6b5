//! Spaces out log flushes when the CPU is busy.
//!
//! A flush costs two system calls, a disk write, and a wake-up for each waiter. With spare CPU, a
//! flush starts as soon as there is something to write. Under CPU contention, fewer and larger
//! flushes leave more time for other work and lower the latency (`benches/cluster` at a fixed
//! rate). Contention is measured by how late the committer thread runs after a wake-up.

use std::time::Duration;

/// The longest interval between flushes. It adds half its length to the mean latency, which
/// throttles clients that limit their concurrent handshakes. At 4 ms, a single node left a quarter
/// of its CPU idle in a connect storm.
const INTERVAL_MAX: Duration = Duration::from_millis(2);
/// The longest interval in flush durations. Fast flushes cost little, and a pause would dominate
/// the latency.
const INTERVAL_FLUSHES_MAX: u32 = 3;
/// The normal delay of a wake-up or timer on an idle CPU.
const IDLE_DELAY: Duration = Duration::from_micros(100);
/// The interval is this multiple of the wake-up delay beyond `IDLE_DELAY`.
const FACTOR: u32 = 20;
/// The cap on one observation, so that a single stall does not look like contention.
const OBSERVED_MAX: Duration = Duration::from_millis(2);
/// The approximate number of observations in the moving average.
const WINDOW: u32 = 32;

/// Moving averages of the wake-up delay and the flush duration.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    wake_delay: Duration,
    flush: Duration,
}

impl Pacing {
    /// Records how late the thread ran after a wake-up or timer.
    pub(super) fn observe_wake_delay(&mut self, by: Duration) {
        self.wake_delay = mean(self.wake_delay, by);
    }

    /// Records the duration of a flush.
    pub(super) fn flushed(&mut self, took: Duration) {
        self.flush = mean(self.flush, took);
    }

    /// The minimum time between the starts of two flushes.
    pub(super) fn interval(&self) -> Duration {
        (self.wake_delay.saturating_sub(IDLE_DELAY) * FACTOR).min(self.flush * INTERVAL_FLUSHES_MAX).min(INTERVAL_MAX)
    }
}

fn mean(before: Duration, observed: Duration) -> Duration {
    (before * (WINDOW - 1) + observed.min(OBSERVED_MAX)) / WINDOW
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paced(times: usize, wake_delay: Duration) -> Pacing {
        let mut pacing = Pacing { flush: INTERVAL_MAX, ..Pacing::default() };
        for _ in 0..times {
            pacing.observe_wake_delay(wake_delay);
        }
        pacing
    }

    #[test]
    fn with_a_free_processor_nothing_waits() {
        assert_eq!(paced(10_000, IDLE_DELAY).interval(), Duration::ZERO);
    }

    #[test]
    fn flushes_move_apart_where_threads_wait_for_the_processor_and_together_again() {
        let mut pacing = paced(200, Duration::from_millis(2));
        assert_eq!(pacing.interval(), INTERVAL_MAX);
        let mut count = 0;
        while !pacing.interval().is_zero() {
            pacing.observe_wake_delay(IDLE_DELAY / 2);
            count += 1;
        }
        assert!(count < 200, "{count}");
    }

    #[test]
    fn a_little_shortage_moves_them_apart_a_little() {
        let interval = paced(1000, IDLE_DELAY + IDLE_DELAY / 2).interval();
        assert!(interval > INTERVAL_MAX / 3 && interval < INTERVAL_MAX, "{interval:?}");
    }

    #[test]
    fn quick_flushes_stay_close_together() {
        let (mut pacing, quick) = (paced(200, Duration::from_millis(2)), Duration::from_micros(200));
        (0..1000).for_each(|_| pacing.flushed(quick));
        assert_eq!(pacing.interval(), quick * INTERVAL_FLUSHES_MAX);
    }

    #[test]
    fn a_single_stall_does_not_start_pacing() {
        assert_eq!(paced(1, Duration::from_secs(3)).interval(), Duration::ZERO);
    }
}
