//! The limits on retained messages, and the capacity that this node has reserved within them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::actor::flow::tenant_pending::TenantCharge;

/// Cluster-wide limits on retained messages.
#[derive(Debug, Clone, Copy)]
pub struct RetainedLimits {
    pub messages_max: u64,
    /// Measured with `Message::size_bytes`.
    pub bytes_max: u64,
}

/// The capacity that this node has reserved for pending retained messages.
#[derive(Debug, Default, Clone)]
pub struct RetainedReservations(Arc<Counts>);

impl RetainedReservations {
    /// The reserved message count and bytes.
    pub(crate) fn reserved(&self) -> (usize, usize) {
        (
            self.0.messages.load(Ordering::Acquire),
            self.0.bytes.load(Ordering::Acquire),
        )
    }

    pub(crate) fn reserve(&self, messages: usize, bytes: usize) -> Reserved {
        self.0.messages.fetch_add(messages, Ordering::AcqRel);
        self.0.bytes.fetch_add(bytes, Ordering::AcqRel);
        Reserved {
            counts: Arc::clone(&self.0),
            messages,
            bytes,
            tenant: None,
        }
    }
}

#[derive(Debug, Default)]
struct Counts {
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

/// A reservation for one pending message. Drop it once the message is retained or has failed.
#[derive(Debug)]
pub(crate) struct Reserved {
    counts: Arc<Counts>,
    messages: usize,
    bytes: usize,
    pub(crate) tenant: Option<Box<TenantCharge>>,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.counts
            .messages
            .fetch_sub(self.messages, Ordering::AcqRel);
        self.counts.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}
