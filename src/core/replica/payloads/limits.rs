//! The sizes that decide how a payload is sent and stored, and the memory budgets for messages that
//! are also on disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum MQTT packet size, which also bounds a payload.
pub use crate::mqtt::codec::MAX_PACKET_SIZE as PAYLOAD_BYTES_MAX;

/// Payloads up to this length are sent inside the message.
pub const INLINE_BYTES_MAX: usize = 1024 * 1024;
/// Length of every part except the last.
pub const PART_BYTES: usize = 512 * 1024;
/// A payload up to this length is always stored inline.
pub(crate) const SMALL_BYTES_MAX: usize = 64;
/// A payload of this length is always stored apart, so that its entry can be read without it.
pub const APART_BYTES_MIN: usize = 16 * 1024;

/// One of a shard's memory budgets for queued messages that are also on disk.
#[derive(Debug)]
pub(crate) struct Budget {
    used: AtomicUsize,
    max: usize,
}

impl Budget {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            used: AtomicUsize::new(0),
            max,
        })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Charges `bytes` until the result is dropped. Only one thread may call this at a time.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Option<PayloadCharge> {
        if self.used().saturating_add(bytes) > self.max {
            return None;
        }
        Some(self.force(bytes))
    }

    /// Charges `bytes` even if they exceed the budget.
    pub(crate) fn force(self: &Arc<Self>, bytes: usize) -> PayloadCharge {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        PayloadCharge {
            budget: Arc::clone(self),
            bytes,
        }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.used() >= self.max
    }

    pub(crate) fn is_half_spent(&self) -> bool {
        self.used() >= self.max / 2
    }
}

#[derive(Debug)]
pub(crate) struct PayloadCharge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for PayloadCharge {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
