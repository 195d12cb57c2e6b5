//! A token bucket that threads can share. The caller supplies the time, measured from any fixed
//! instant.
//!
//! The only state is the time at which the bucket will be full again, so taking tokens is one
//! atomic update. Tokens can be reserved in advance. The caller learns how long to wait, and needs
//! neither a wake-up nor polling.
//!
//! With `charge`, the caller holds that time, so many connections share one rate and capacity at 8
//! bytes each.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
const MILLISECOND_NS: u64 = 1_000_000;
/// Times saturate here, so that two of them can be added.
const NS_MAX: u64 = u64::MAX / 2;

/// A token bucket that starts full.
#[derive(Debug)]
pub struct TokenBucket {
    /// The bucket gains `tokens` in `period_ns`. Neither is 0.
    tokens: u64,
    period_ns: u64,
    /// Time to fill an empty bucket.
    capacity_ns: u64,
    full_at_ns: AtomicU64,
}

impl TokenBucket {
    /// Holds `burst` tokens, and at least one. The time between two tokens is rounded down to whole
    /// ns, and is at least 1.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the casts round down and saturate"
    )]
    pub fn new(per_second: f64, burst: f64) -> Self {
        let period_ns = ((SECOND_NS as f64 / per_second) as u64).clamp(1, NS_MAX);
        let capacity_ns = ((period_ns as f64 * burst) as u64).clamp(period_ns, NS_MAX);
        Self {
            tokens: 1,
            period_ns,
            capacity_ns,
            full_at_ns: AtomicU64::new(0),
        }
    }

    /// Holds the tokens of one second.
    pub fn per_second(tokens: u32) -> Self {
        Self::new(tokens.into(), tokens.into())
    }

    /// For rates such as bytes per second, which are too high for `new` to keep exact. Holds the
    /// tokens of `capacity`, and at least one.
    pub fn bulk(per_second: u64, capacity: Duration) -> Self {
        let tokens = per_second.max(1);
        Self::exact(
            tokens,
            capacity.max(Duration::from_nanos(SECOND_NS.div_ceil(tokens))),
        )
    }

    /// Holds the tokens of `capacity`, even if that is less than one. For use with `charge`.
    pub fn exact(per_second: u64, capacity: Duration) -> Self {
        Self {
            tokens: per_second.max(1),
            period_ns: SECOND_NS,
            capacity_ns: nanos(capacity),
            full_at_ns: AtomicU64::new(0),
        }
    }

    /// Takes tokens from the caller's state, which starts at 0, even if that overdraws it. Their
    /// cost is rounded down to whole ns.
    #[inline]
    pub fn charge(&self, full_at_ns: &mut u64, tokens: usize, now_ms: u64) {
        let cost_ns =
            u64::try_from(tokens as u128 * u128::from(self.period_ns) / u128::from(self.tokens))
                .unwrap_or(u64::MAX);
        *full_at_ns = (*full_at_ns)
            .max(now_ms.saturating_mul(MILLISECOND_NS))
            .saturating_add(cost_ns);
    }

    /// Whether `charge` has taken more tokens from the caller's state than it has held so far.
    #[inline]
    pub fn is_overdrawn(&self, full_at_ns: u64, now_ms: u64) -> bool {
        full_at_ns.saturating_sub(now_ms.saturating_mul(MILLISECOND_NS)) > self.capacity_ns
    }

    /// Takes a token if there is one, without an atomic update.
    pub fn take(&mut self, now_ms: u64) -> bool {
        let full_at_ns = *self.full_at_ns.get_mut();
        let Some((full_at_ns, _)) =
            self.next_token(full_at_ns, now_ms.saturating_mul(MILLISECOND_NS), 0)
        else {
            return false;
        };
        *self.full_at_ns.get_mut() = full_at_ns;
        true
    }

    /// Reserves the next token if it is available within `wait_max`, and returns the wait.
    pub fn reserve(&self, now: Duration, wait_max: Duration) -> Option<Duration> {
        let mut next = None;
        self.update(|full_at_ns| {
            next = self.next_token(full_at_ns, nanos(now), nanos(wait_max));
            next.map(|(full_at_ns, _)| full_at_ns)
        });
        next.map(|(_, wait_ns)| Duration::from_nanos(wait_ns))
    }

    /// Takes up to `wanted` tokens, and returns their number.
    pub fn take_up_to(&self, wanted: usize, now_ms: u64) -> usize {
        let now_ns = now_ms.saturating_mul(MILLISECOND_NS);
        let mut taken = 0;
        self.update(|full_at_ns| {
            taken = self.level(full_at_ns, now_ns).min(wanted);
            (taken > 0).then(|| full_at_ns.max(now_ns).saturating_add(self.cost_ns(taken)))
        });
        taken
    }

    /// Returns unused tokens to the bucket.
    pub fn give_back(&self, tokens: usize) {
        if tokens > 0 {
            let cost_ns = self.cost_ns(tokens);
            self.update(|full_at_ns| Some(full_at_ns.saturating_sub(cost_ns)));
        }
    }

    pub fn available(&self, now_ms: u64) -> usize {
        self.level(
            self.full_at_ns.load(Ordering::Relaxed),
            now_ms.saturating_mul(MILLISECOND_NS),
        )
    }

    /// The state after one more token is taken, and the wait for that token.
    fn next_token(&self, full_at_ns: u64, now_ns: u64, wait_max_ns: u64) -> Option<(u64, u64)> {
        let full_at_ns = full_at_ns
            .max(now_ns)
            .saturating_add(self.period_ns.div_ceil(self.tokens));
        let wait_ns = full_at_ns
            .saturating_sub(self.capacity_ns)
            .saturating_sub(now_ns);
        (wait_ns <= wait_max_ns).then_some((full_at_ns, wait_ns))
    }

    fn level(&self, full_at_ns: u64, now_ns: u64) -> usize {
        let filled_ns = self
            .capacity_ns
            .saturating_sub(full_at_ns.saturating_sub(now_ns));
        usize::try_from(
            u128::from(filled_ns) * u128::from(self.tokens) / u128::from(self.period_ns),
        )
        .unwrap_or(usize::MAX)
    }

    /// Rounds up, so that many small takes are no cheaper than one large take.
    fn cost_ns(&self, tokens: usize) -> u64 {
        u64::try_from((tokens as u128 * u128::from(self.period_ns)).div_ceil(self.tokens.into()))
            .unwrap_or(u64::MAX)
    }

    fn update(&self, change: impl FnMut(u64) -> Option<u64>) {
        _ = self
            .full_at_ns
            .try_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos())
        .unwrap_or(NS_MAX)
        .min(NS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Duration = Duration::ZERO;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_burst_passes_and_then_the_rate() {
        for (per_second, burst, at) in [
            (500.0, 1000.0, 0),
            (500.0, 1000.0, 1_000_000),
            (0.5, 1.0, 7),
            (3.0, 10.0, 5),
            (6.0, 12.0, 5),
            (1e6, 2e6, 9),
        ] {
            let bucket = TokenBucket::new(per_second, burst);
            let mut passed = 0.0;
            while bucket.reserve(ms(at), NONE).is_some() {
                passed += 1.0;
            }
            assert_eq!(passed, burst, "{per_second}");
            let mut later = 0.0;
            let seconds: u32 = if per_second < 1e6 { 20 } else { 2 };
            for now in at..at + u64::from(seconds) * 1000 {
                while bucket.reserve(ms(now), NONE).is_some() {
                    later += 1.0;
                }
            }
            let expected: f64 = per_second * f64::from(seconds);
            assert!(
                (later - expected).abs() <= (expected / 1000.0).max(1.0),
                "{per_second}: {later}"
            );
        }
    }

    #[test]
    fn an_idle_bucket_holds_no_more_than_its_burst() {
        let bucket = TokenBucket::new(10.0, 5.0);
        assert!(bucket.reserve(ms(0), NONE).is_some());
        let passed = (0..100)
            .filter(|_| bucket.reserve(ms(3_600_000), NONE).is_some())
            .count();
        assert_eq!(passed, 5);
    }

    #[test]
    fn waiting_callers_are_admitted_in_order_and_the_rest_refused_at_once() {
        let bucket = TokenBucket::new(100.0, 2.0);
        let waits: Vec<_> = (0..8).map(|_| bucket.reserve(ms(50), ms(45))).collect();
        let expected = [
            Some(0),
            Some(0),
            Some(10),
            Some(20),
            Some(30),
            Some(40),
            None,
            None,
        ];
        assert_eq!(waits, expected.map(|wait| wait.map(ms)));
        // The refused calls took no token.
        assert_eq!(bucket.reserve(ms(60), ms(45)), Some(ms(40)));
    }

    #[test]
    fn a_charge_beyond_the_capacity_overdraws_until_it_is_refilled() {
        let bucket = TokenBucket::exact(10, ms(1_000));
        let mut full_at_ns = 0;
        bucket.charge(&mut full_at_ns, 10, 5_000);
        assert!(!bucket.is_overdrawn(full_at_ns, 5_000));
        bucket.charge(&mut full_at_ns, 5, 5_000);
        assert!(bucket.is_overdrawn(full_at_ns, 5_499) && !bucket.is_overdrawn(full_at_ns, 5_500));
        assert_eq!(
            bucket.available(5_000),
            10,
            "the bucket's own state is unchanged"
        );
    }

    #[test]
    fn an_exact_capacity_can_be_less_than_one_token() {
        let bucket = TokenBucket::exact(1, ms(200));
        let mut full_at_ns = 0;
        bucket.charge(&mut full_at_ns, 1, 0);
        assert!(bucket.is_overdrawn(full_at_ns, 799) && !bucket.is_overdrawn(full_at_ns, 800));
    }

    #[test]
    fn a_charge_rounds_down_and_saturates() {
        let bucket = TokenBucket::exact(3, ms(1_000));
        let mut full_at_ns = 0;
        bucket.charge(&mut full_at_ns, 1, 0);
        assert_eq!(full_at_ns, 333_333_333);
        bucket.charge(&mut full_at_ns, usize::MAX, u64::MAX);
        assert_eq!(full_at_ns, u64::MAX);
    }

    #[test]
    fn extreme_settings_neither_overflow_nor_lock_out() {
        for (per_second, burst) in [
            (f64::MIN_POSITIVE, 1.0),
            (f64::MAX, f64::MAX),
            (1e-300, 1e300),
            (1e12, 1.0),
            (0.001, 9e18),
        ] {
            let bucket = TokenBucket::new(per_second, burst);
            for now in [0, 1, u64::MAX / 1_000_000 / 4] {
                bucket.reserve(ms(now), ms(5_000));
            }
            assert!(
                TokenBucket::new(per_second, burst)
                    .reserve(ms(1), NONE)
                    .is_some(),
                "{per_second} {burst}"
            );
        }
    }

    #[test]
    fn a_rate_that_does_not_divide_a_second_passes_whole_each_second() {
        for per_second in [1, 3, 6, 7, 999] {
            let mut bucket = TokenBucket::per_second(per_second);
            for now_ms in [0, 1_000, 2_000, 60_000] {
                assert_eq!(
                    (0..1_000).filter(|_| bucket.take(now_ms)).count(),
                    per_second as usize,
                    "{now_ms}"
                );
            }
        }
    }
}
