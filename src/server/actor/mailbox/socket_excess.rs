//! Bounds the sum of the kernel's socket buffers.
//!
//! Each socket can hold a minimum whatever its allowance, and the kernel fills the receive buffer of
//! a socket that is not read. Only closing the socket frees that memory. So while the sum is above
//! its limit, the hubs *sweep* their connections, and those that hold bytes close until the excess
//! is freed.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

/// A sweep wakes every connection. One that freed nothing is repeated only after this many samples.
const RETRY_SAMPLES: u32 = 10;

/// The bytes by which the socket buffers exceed their limit.
#[derive(Debug, Default)]
pub(crate) struct SocketExcess {
    sampled_bytes: AtomicU64,
    /// The part of that which no socket has freed yet.
    left_bytes: AtomicU64,
    samples_since_sweep: AtomicU32,
    sweeps: AtomicU32,
}

impl SocketExcess {
    pub(super) fn set(&self, bytes: u64) {
        let sampled = self.sampled_bytes.swap(bytes, Relaxed);
        let left = self.left_bytes.swap(bytes, Relaxed);
        let freed_nothing = sampled > 0 && left == sampled;
        let waited = self.samples_since_sweep.fetch_add(1, Relaxed);
        if bytes > 0 && (!freed_nothing || waited >= RETRY_SAMPLES - 1) {
            self.samples_since_sweep.store(0, Relaxed);
            self.sweeps.fetch_add(1, Relaxed);
        }
    }

    /// A hub sweeps whenever this number changes.
    pub(crate) fn sweeps(&self) -> u32 {
        self.sweeps.load(Relaxed)
    }

    pub(crate) fn exists(&self) -> bool {
        self.left_bytes.load(Relaxed) > 0
    }

    /// Whether a socket that holds these bytes must close. They then count as freed.
    pub(crate) fn free(&self, bytes: u64) -> bool {
        let reduce = |left: u64| (left > 0).then(|| left.saturating_sub(bytes));
        self.left_bytes
            .fetch_update(Relaxed, Relaxed, reduce)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_repeated_at_once_only_if_it_has_freed_something() {
        let excess = SocketExcess::default();
        let sweeps_after = |samples, bytes| {
            (0..samples).for_each(|_| excess.set(bytes));
            excess.sweeps()
        };
        assert_eq!(sweeps_after(3, 0), 0);
        assert_eq!(sweeps_after(RETRY_SAMPLES, 100), 1);
        assert_eq!(sweeps_after(1, 100), 2);
        assert!(excess.free(10));
        assert_eq!(sweeps_after(1, 100), 3);
    }
}
