//! Rate limiting for log lines on hot paths: one line per interval, with the number suppressed.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Admits one event per interval and counts the rest. It takes no lock, and can be a `static`.
#[derive(Debug)]
pub struct RateLimited {
    interval: Duration,
    /// How many events may come before their interval, after a quiet time.
    early_max: u32,
    /// The time of the first event.
    origin: OnceLock<Instant>,
    /// When the intervals of all admitted events end, in ns after `origin`.
    due_ns: AtomicU64,
    suppressed: AtomicU64,
}

impl RateLimited {
    pub const fn new(interval: Duration) -> Self {
        Self::with_burst(interval, 1)
    }

    /// Admits up to `burst` events at once, and regains one of them per interval.
    pub const fn with_burst(interval: Duration, burst: u32) -> Self {
        let early_max = burst.saturating_sub(1);
        Self {
            interval,
            early_max,
            origin: OnceLock::new(),
            due_ns: AtomicU64::new(0),
            suppressed: AtomicU64::new(0),
        }
    }

    /// Returns `Some(n)` if the event may be logged. `n` events were suppressed since the last one.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        self.allows(now).then(|| self.take_suppressed())
    }

    /// Like [`Self::admit`], for a caller that reports the suppressed events separately.
    pub(crate) fn allows(&self, now: Instant) -> bool {
        let now_ns = nanos(now.saturating_duration_since(*self.origin.get_or_init(|| now)));
        let interval_ns = nanos(self.interval);
        let latest_ns = now_ns.saturating_add(interval_ns.saturating_mul(self.early_max.into()));
        let next = |due_ns: u64| {
            (due_ns <= latest_ns).then(|| due_ns.max(now_ns).saturating_add(interval_ns))
        };
        let is_admitted = self
            .due_ns
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next)
            .is_ok();
        if !is_admitted {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
        }
        is_admitted
    }

    pub(crate) fn has_suppressed(&self) -> bool {
        self.suppressed.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn take_suppressed(&self) -> u64 {
        self.suppressed.swap(0, Ordering::Relaxed)
    }

    /// Whether the whole burst is available, and no suppressed event is unreported.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        let now_ns = self
            .origin
            .get()
            .map_or(0, |origin| nanos(now.saturating_duration_since(*origin)));
        self.due_ns.load(Ordering::Relaxed) <= now_ns && !self.has_suppressed()
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// `warn_limited!(limit, field = value, .., "text")`: a `tracing::warn!` through a [`RateLimited`],
/// with a field `suppressed`.
#[macro_export]
macro_rules! warn_limited {
    ($limit:expr, $($event:tt)+) => {
        if let Some(suppressed) = $limit.admit(std::time::Instant::now()) {
            tracing::warn!(suppressed, $($event)+);
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_event_per_interval_passes_with_the_count_of_suppressed_ones() {
        let limit = RateLimited::new(Duration::from_secs(10));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(limit.admit(at(0)), Some(0));
        assert_eq!(limit.admit(at(1)), None);
        assert_eq!(limit.admit(at(9)), None);
        assert_eq!(limit.admit(at(10)), Some(2));
        assert_eq!(limit.admit(at(11)), None);
        assert_eq!(limit.admit(at(40)), Some(1));
    }

    #[test]
    fn a_burst_passes_at_once_and_is_regained_by_one_event_an_interval() {
        let limit = RateLimited::with_burst(Duration::from_secs(1), 5);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(limit.is_idle(start));
        assert_eq!(
            [0, 0, 2, 60].map(|seconds| (0..10).filter(|_| limit.allows(at(seconds))).count()),
            [5, 0, 2, 5]
        );
        assert!(!limit.is_idle(at(65)));
        assert_eq!(limit.take_suppressed(), 28);
        assert_eq!(
            [64, 65].map(|seconds| limit.is_idle(at(seconds))),
            [false, true]
        );
    }

    #[test]
    fn a_clock_that_stands_still_suppresses() {
        let limit = RateLimited::new(Duration::from_secs(1));
        let now = Instant::now();
        assert_eq!(limit.admit(now), Some(0));
        assert_eq!(limit.admit(now), None);
    }

    #[test]
    fn the_macro_can_be_used_with_fields() {
        static LIMIT: RateLimited = RateLimited::new(Duration::from_secs(1));
        warn_limited!(LIMIT, listener = "tcp-listener-1883", "queue is full");
    }
}
