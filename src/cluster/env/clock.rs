//! The crate's clocks: the wall clock for timestamps only, and a monotonic clock for durations.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::time;

pub(crate) use super::tick::TICK;
pub use super::tick::{sleep_until_aligned, start_tick};

/// Wall clock, milliseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "this module is the only place that reads the wall clock"
)]
pub fn wall_ms() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(ms) = super::simulated::wall_ms() {
        return ms;
    }
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Wall clock, nanoseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "this module is the only place that reads the wall clock"
)]
pub fn wall_ns() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(ms) = super::simulated::wall_ms() {
        return ms.saturating_mul(1_000_000);
    }
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Milliseconds since the first call in this process. Always at least 1, so 0 can mean "never".
pub fn monotonic_ms() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(ms) = super::simulated::monotonic_ms() {
        return ms;
    }
    static START: OnceLock<Instant> = OnceLock::new();
    let since = START.get_or_init(Instant::now).elapsed();
    u64::try_from(since.as_millis())
        .unwrap_or(u64::MAX)
        .saturating_add(1)
}

/// The pause of a periodic poll. See [`aligned_deadline`].
pub fn sleep_aligned(period: Duration) -> impl Future<Output = ()> + Send {
    sleep_until_aligned(aligned_deadline(period))
}

/// When a periodic poll is next due: after 90 to 100 % of `period`.
///
/// Within ten rounds the deadlines reach the multiples of `period` since a common origin. Polls
/// with the same period, or a multiple of it, then share one wake-up of their thread.
pub fn aligned_deadline(period: Duration) -> time::Instant {
    // The first call sets the origin, so it is read before the time.
    let origin = origin();
    let now = time::Instant::now();
    now + aligned_pause(now.saturating_duration_since(origin), period)
}

/// How long after a multiple of `period` since the common origin this moment is.
pub(super) fn phase(at: time::Instant, period: Duration) -> Duration {
    remainder(at.saturating_duration_since(origin()), period)
}

pub(super) fn origin() -> time::Instant {
    #[cfg(feature = "sim")]
    if let Some(origin) = super::simulated::origin() {
        return origin;
    }
    static ORIGIN: OnceLock<time::Instant> = OnceLock::new();
    *ORIGIN.get_or_init(time::Instant::now)
}

fn aligned_pause(since_origin: Duration, period: Duration) -> Duration {
    period.saturating_sub(remainder(since_origin, period).min(period / 10))
}

fn remainder(time: Duration, period: Duration) -> Duration {
    let ns = time.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_of_any_phase_align_and_keep_nine_tenths_of_their_period() {
        let period = Duration::from_millis(100);
        for start_us in (0..250_000).step_by(137) {
            let mut at = Duration::from_micros(start_us);
            for _ in 0..10 {
                let pause = aligned_pause(at, period);
                assert!(
                    (period * 9 / 10..=period).contains(&pause),
                    "{pause:?} at {at:?}"
                );
                at += pause;
            }
            assert_eq!(at.as_nanos() % period.as_nanos(), 0, "from {start_us} µs");
        }
    }

    #[test]
    fn a_late_wake_up_does_not_move_the_next_deadline() {
        let ms = Duration::from_millis;
        assert_eq!(aligned_pause(ms(300), ms(100)), ms(100));
        assert_eq!(aligned_pause(ms(303), ms(100)), ms(97));
        assert_eq!(aligned_pause(ms(303), Duration::ZERO), Duration::ZERO);
    }
}
