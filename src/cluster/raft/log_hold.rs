//! Keeps a leader's log while it sends a snapshot.
//!
//! After the snapshot, the receiver needs every entry that was appended during the transfer. If
//! those were purged it would need another snapshot, and under steady load it would never catch up.
//! openraft purges only up to the last snapshot that was built, so the hold defers building one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// How far a log may grow while it is held. It is counted from the last snapshot that was built, so
/// transfers that keep failing cannot hold more.
const HELD_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The hold on one group's log.
#[derive(Debug, Default)]
pub(crate) struct LogHold {
    transfers: AtomicUsize,
    grown_bytes: AtomicU64,
}

/// Holds the log until it is dropped.
#[derive(Debug)]
pub(crate) struct HoldGuard(Arc<LogHold>);

impl Drop for HoldGuard {
    fn drop(&mut self) {
        self.0.transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl LogHold {
    pub(crate) fn acquire(self: &Arc<Self>) -> HoldGuard {
        self.transfers.fetch_add(1, Ordering::Relaxed);
        HoldGuard(Arc::clone(self))
    }

    pub(crate) fn record_growth(&self, bytes: u64) {
        self.grown_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Lets the next snapshot be built even during a transfer, because disk space is short.
    pub(crate) fn allow_next_snapshot(&self) {
        self.record_growth(HELD_BYTES_MAX);
    }

    /// Whether a snapshot may be built now. If so, the count of growth starts again.
    pub(crate) fn admit_snapshot(&self) -> bool {
        let is_held = self.transfers.load(Ordering::Relaxed) > 0
            && self.grown_bytes.load(Ordering::Relaxed) < HELD_BYTES_MAX;
        if !is_held {
            self.grown_bytes.store(0, Ordering::Relaxed);
        }
        !is_held
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_held_until_the_last_transfer_ends() {
        let hold = Arc::<LogHold>::default();
        let first = hold.acquire();
        let second = hold.acquire();
        drop(first);
        assert!(!hold.admit_snapshot());
        drop(second);
        assert!(hold.admit_snapshot());
    }

    #[test]
    fn a_repeated_transfer_does_not_extend_the_limit() {
        let hold = Arc::<LogHold>::default();
        let failed = hold.acquire();
        hold.record_growth(HELD_BYTES_MAX - 1);
        assert!(!hold.admit_snapshot());
        drop(failed);
        let _repeated = hold.acquire();
        hold.record_growth(1);
        assert!(hold.admit_snapshot());
        assert!(!hold.admit_snapshot(), "the count starts again");
    }

    #[test]
    fn a_lack_of_disk_space_overrides_the_hold() {
        let hold = Arc::<LogHold>::default();
        let _transfer = hold.acquire();
        hold.allow_next_snapshot();
        assert!(hold.admit_snapshot());
    }
}
