//! One node's share of a resource that all nodes spend together, such as disk space or memory.
//!
//! All nodes store the same state, so the node with the least room decides. Each node reports its
//! allowances, one for each kind of use, and may spend an equal share of the smallest. An item is
//! charged before it is proposed, and the charge stays until the samples include it. So a burst
//! between two samples cannot exceed an allowance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::broadcasts::Permit;
use super::tenant_pending::TenantCharge;
use crate::replica::NodeId;

/// A peer's report is ignored after this long. Peers repeat it every second.
pub(super) const REPORT_LIFETIME_MS: u64 = 10_000;
/// Samples for which a stored item stays charged, because followers store and report it later.
pub(super) const CHARGED_SAMPLES: usize = 2;

/// The shares of `KINDS` allowances, which follow from a report `R` of each node.
#[derive(Debug)]
pub(super) struct ClusterBudget<R, const KINDS: usize> {
    allowances: fn(&R) -> [u64; KINDS],
    shares: [AtomicU64; KINDS],
    /// Bytes of admitted items that the samples may not include yet.
    charged: AtomicU64,
    /// Bytes of the charges that were dropped since the last sample.
    completed: Arc<AtomicU64>,
    samples: Mutex<Samples<R>>,
}

#[derive(Debug)]
struct Samples<R> {
    /// Each peer's last report, with the monotonic time of its arrival.
    peers: BTreeMap<NodeId, (R, u64)>,
    /// The reports that the shares follow from. This node's is the last.
    current: Vec<(NodeId, R)>,
    /// `ClusterBudget::completed` at the last samples, oldest first.
    completed: [u64; CHARGED_SAMPLES],
}

/// The charge for an admitted item. Drop it when the item is stored.
#[derive(Debug)]
pub struct Charge {
    own: Charged,
    /// The item's charge in a second budget.
    other: Option<Charged>,
    /// Much of the share is in use, so the publisher should be slowed.
    pub should_slow: bool,
    pub(crate) tenant: Option<Box<TenantCharge>>,
    pub(crate) broadcast: Option<Box<Permit>>,
}

#[derive(Debug)]
struct Charged {
    bytes: u64,
    completed: Arc<AtomicU64>,
}

impl Charge {
    /// Ends the charge of a stored message. Delays the acknowledgement while space is used faster
    /// than it is sampled, which keeps a fast publisher from being refused while there is space.
    #[doc(hidden)]
    pub async fn finish(self) {
        let should_slow = self.should_slow;
        drop(self);
        if should_slow {
            // Boxed, so that other messages do not carry a timer.
            Box::pin(tokio::time::sleep(std::time::Duration::from_millis(100))).await;
        }
    }

    /// Makes a charge of a second budget last as long as this one.
    #[doc(hidden)]
    pub fn include(&mut self, mut charge: Self) {
        debug_assert!(charge.other.is_none() && charge.tenant.is_none());
        self.should_slow |= charge.should_slow;
        match &mut self.other {
            Some(other) => {
                debug_assert!(Arc::ptr_eq(&other.completed, &charge.own.completed));
                other.bytes += std::mem::take(&mut charge.own.bytes);
            }
            None => self.other = Some(charge.own),
        }
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        self.completed.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

impl<R: Copy, const KINDS: usize> ClusterBudget<R, KINDS> {
    /// Admits everything until the first sample.
    pub(super) fn new(allowances: fn(&R) -> [u64; KINDS]) -> Self {
        Self {
            allowances,
            shares: [const { AtomicU64::new(u64::MAX) }; KINDS],
            charged: AtomicU64::new(0),
            completed: Arc::default(),
            samples: Mutex::new(Samples {
                peers: BTreeMap::new(),
                current: Vec::new(),
                completed: [0; CHARGED_SAMPLES],
            }),
        }
    }

    pub(super) fn share(&self, kind: usize) -> u64 {
        self.shares[kind].load(Ordering::Relaxed)
    }

    /// Charges `bytes` against the share of one kind. Returns `None` if they do not fit.
    pub(super) fn admit(&self, kind: usize, bytes: u64) -> Option<Charge> {
        let share = self.share(kind);
        self.admit_within(share, share / 4, bytes)
    }

    /// Like `admit`, but only while so little of the share is in use that no publisher is slowed.
    pub(super) fn admit_if_ample(&self, kind: usize, bytes: u64) -> Option<Charge> {
        let ample = self.share(kind) / 4;
        self.admit_within(ample, ample, bytes)
    }

    fn admit_within(&self, max: u64, slow_above: u64, bytes: u64) -> Option<Charge> {
        let add = |charged: u64| charged.checked_add(bytes).filter(|sum| *sum <= max);
        let before = self
            .charged
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        Some(Charge {
            own: Charged {
                bytes,
                completed: Arc::clone(&self.completed),
            },
            other: None,
            should_slow: before > slow_above,
            tenant: None,
            broadcast: None,
        })
    }

    pub(super) fn set_peer_report(&self, peer: NodeId, report: R, mono_ms: u64) {
        self.samples.lock().peers.insert(peer, (report, mono_ms));
    }

    /// Recomputes the shares from a new sample of this node. Only `live_peers` count.
    pub(super) fn sample(&self, own: (NodeId, R), live_peers: &[NodeId], mono_ms: u64) {
        let Samples {
            peers,
            current,
            completed,
        } = &mut *self.samples.lock();
        peers.retain(|_, (_, at_ms)| mono_ms.saturating_sub(*at_ms) < REPORT_LIFETIME_MS);
        let reported = live_peers
            .iter()
            .filter_map(|peer| Some((*peer, peers.get(peer)?.0)));
        current.clear();
        current.extend(reported.chain([own]));
        let mut smallest = [u64::MAX; KINDS];
        for (_, report) in current.iter() {
            for (smallest, allowance) in smallest.iter_mut().zip((self.allowances)(report)) {
                *smallest = allowance.min(*smallest);
            }
        }
        let nodes = live_peers.len() as u64 + 1;
        for (share, smallest) in self.shares.iter().zip(smallest) {
            share.store(smallest / nodes, Ordering::Relaxed);
        }
        let newest = self.completed.swap(0, Ordering::Relaxed);
        let oldest = std::mem::replace(&mut completed[0], newest);
        completed.rotate_left(1);
        self.charged.fetch_sub(oldest, Ordering::Relaxed);
    }

    /// Reads the reports of the last sample. This node's is the last.
    pub(super) fn with_reports<T>(&self, read: impl FnOnce(&[(NodeId, R)]) -> T) -> T {
        read(&self.samples.lock().current)
    }
}
