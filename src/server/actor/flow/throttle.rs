//! Enforces `restrictions/incoming-bandwidth-throttling`, the node's read rate in bytes per second.
//!
//! All arbiters share a token bucket. It holds a tenth of a second, so an idle node responds at
//! once and a busy one stays close to its rate.

use std::time::Duration;

use troupemq_core::token_bucket::TokenBucket;

const CAPACITY: Duration = Duration::from_millis(100);
/// A full bucket is split into this many reads, so that several connections share it.
const SHARES: usize = 8;

/// The node's token bucket.
#[derive(Debug)]
pub struct Throttle {
    bucket: TokenBucket,
    /// The most bytes in one read.
    share: usize,
}

impl Throttle {
    /// Returns `None` for a rate of 0, which disables throttling.
    pub(crate) fn new(bytes_per_s: u64) -> Option<Self> {
        let bucket = (bytes_per_s > 0).then(|| TokenBucket::bulk(bytes_per_s, CAPACITY))?;
        Some(Self {
            share: (bucket.available(0) / SHARES).max(1),
            bucket,
        })
    }

    /// Takes up to `wanted` bytes from the bucket. Returns 0 if it is empty.
    pub(crate) fn take(&self, wanted: usize, now_ms: u64) -> usize {
        self.bucket.take_up_to(wanted.min(self.share), now_ms)
    }

    /// Returns unused bytes to the bucket.
    pub(crate) fn give_back(&self, bytes: usize) {
        self.bucket.give_back(bytes);
    }

    /// How many connections can read now.
    pub(crate) fn turns(&self, now_ms: u64) -> usize {
        self.bucket.available(now_ms).div_ceil(self.share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_than_the_rate_and_a_tenth_of_a_second_is_taken() {
        for rate in [1, 9, 100, 1_000, 65_537, 10_000_000, u64::MAX] {
            let throttle = Throttle::new(rate).unwrap();
            let mut taken = 0_u128;
            for now_ms in 0..10_000 {
                // At the highest rate, these reads do not empty the bucket.
                for _ in 0..20 {
                    taken += throttle.take(64 * 1024, now_ms) as u128;
                }
            }
            let allowed = u128::from(rate) * 10 + (u128::from(rate) / 10).max(1);
            assert!(taken <= allowed, "{rate}: {taken}");
            let possible = allowed.min(10_000 * 20 * 64 * 1024);
            assert!(
                taken * 100 >= possible * 80,
                "{rate}: {taken} of {possible}"
            );
        }
        assert!(Throttle::new(0).is_none());
    }

    #[test]
    fn returned_tokens_can_be_taken_again() {
        let throttle = Throttle::new(1_000).unwrap();
        let mut taken = 0;
        while throttle.turns(0) > 0 {
            let some = throttle.take(1000, 0);
            assert!(
                (1..=13).contains(&some),
                "shares of a hundred bytes: {some}"
            );
            taken += some;
        }
        assert_eq!((taken, throttle.take(1000, 0)), (100, 0));
        throttle.give_back(7);
        assert_eq!(
            (throttle.turns(0), throttle.take(1000, 0), throttle.turns(0)),
            (1, 7, 0)
        );
        assert_eq!(
            throttle.take(1000, 5),
            5,
            "a thousand a second are one a millisecond"
        );
    }
}
