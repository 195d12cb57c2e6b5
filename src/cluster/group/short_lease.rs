//! The short lease of a shard's leader, which lets voters replace a silent leader early.
//!
//! A voter that has received nothing at all from the leader's node for `silence_ms` votes although
//! the Raft lease is still valid. So the leader may rely on a majority's acknowledgement only for
//! that long. Acknowledgements wait for disks, but pongs do not. While every voter answers pings,
//! none can find the leader silent, and the short lease is extended up to the Raft lease.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::visibility::lease::DRIFT_DIVISOR;

/// One replica's short lease.
#[derive(Debug)]
pub(crate) struct ShortLease {
    /// The silence after which voters disregard the leader's Raft lease.
    pub silence_ms: u64,
    until_ms: AtomicU64,
}

impl ShortLease {
    pub(crate) fn new(silence_ms: u64) -> Self {
        Self {
            silence_ms,
            until_ms: AtomicU64::new(0),
        }
    }

    /// Renews the lease and returns whether it is valid. A majority has acknowledged an append sent
    /// at `acked_ms`, and every voter has answered a ping sent at `pinged_ms`.
    pub(crate) fn renew(&self, acked_ms: u64, pinged_ms: u64, now_ms: u64) -> bool {
        let length_ms = self.silence_ms - self.silence_ms / DRIFT_DIVISOR;
        let mut until_ms = self
            .until_ms
            .load(Ordering::Relaxed)
            .max(acked_ms.saturating_add(length_ms));
        // Pings cannot restore an expired lease, because another leader may have been elected.
        if now_ms < until_ms {
            until_ms = until_ms.max(pinged_ms.saturating_add(length_ms));
        }
        self.until_ms.store(until_ms, Ordering::Relaxed);
        now_ms < until_ms
    }

    /// Time until the lease ends. `None` if it has ended.
    pub(crate) fn remaining_ms(&self, now_ms: u64) -> Option<u64> {
        self.until_ms
            .load(Ordering::Relaxed)
            .checked_sub(now_ms)
            .filter(|ms| *ms > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_ends_before_a_voter_can_find_the_leader_silent() {
        let lease = ShortLease::new(800);
        assert!(lease.renew(1_000, 0, 1_749));
        assert_eq!(lease.remaining_ms(1_700), Some(50));
        assert!(!lease.renew(1_000, 0, 1_750));
        assert_eq!(lease.remaining_ms(1_750), None);
    }

    #[test]
    fn pings_extend_a_valid_lease_and_only_an_acknowledgement_restores_an_expired_one() {
        let lease = ShortLease::new(800);
        assert!(lease.renew(1_000, 1_400, 1_500));
        assert!(lease.renew(1_000, 1_400, 2_149));
        assert!(!lease.renew(1_000, 2_140, 2_150));
        assert!(lease.renew(2_100, 2_140, 2_160));
    }
}
