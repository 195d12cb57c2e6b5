//! One node's share of a resource that all nodes spend together, such as disk space or memory.
//!
//! The nodes' reports give the cluster one allowance for each kind of use, and each node may spend an
//! equal share of it. An item is charged before it is proposed, and the charge stays until the
//! samples include it. So a burst between two samples cannot exceed an allowance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::actor::flow::tenant_pending::TenantCharge;
use crate::actor::memory::state::transit::Permit;
use crate::replica::NodeId;

/// A node repeats its report to its peers at this interval, and sends a changed one at once.
pub(crate) const REPORT_INTERVAL_MS: u64 = 1_000;
/// A peer's report is ignored after this long.
pub(crate) const REPORT_LIFETIME_MS: u64 = 10 * REPORT_INTERVAL_MS;
/// Samples for which a stored item stays charged, because followers store and report it later.
pub(crate) const CHARGED_SAMPLES: usize = 2;
/// Publishers are slowed once one of this many parts of a share is in use.
const SLOW_PARTS: u64 = 4;

/// The shares of `KINDS` allowances, which follow from a report `R` of each node.
#[derive(Debug)]
pub(crate) struct ClusterBudget<R, const KINDS: usize> {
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
#[derive(Debug, Default)]
pub struct StoredCharge {
    /// One for each of two budgets.
    parts: [Option<Charged>; 2],
    /// Much of the share is in use, so the publisher should be slowed.
    pub should_slow: bool,
    pub(crate) tenant: Option<Box<TenantCharge>>,
    pub(crate) permit: Option<Box<Permit>>,
}

#[derive(Debug)]
struct Charged {
    bytes: u64,
    completed: Arc<AtomicU64>,
}

impl StoredCharge {
    /// Ends the charge of a stored message. Delays the acknowledgement while space is used faster
    /// than it is sampled, which keeps a fast publisher from being refused while there is space.
    pub async fn finish(self) {
        let should_slow = self.should_slow;
        drop(self);
        if should_slow {
            // Boxed, so that other messages do not carry a timer.
            Box::pin(tokio::time::sleep(std::time::Duration::from_millis(100))).await;
        }
    }

    /// Makes another charge last as long as this one.
    pub(crate) fn include(&mut self, charge: Self) {
        debug_assert!(charge.tenant.is_none() && charge.permit.is_none());
        self.should_slow |= charge.should_slow;
        for mut part in charge.parts.into_iter().flatten() {
            let is_its_place = |place: &&mut Option<Charged>| {
                (place.as_ref()).is_none_or(|it| Arc::ptr_eq(&it.completed, &part.completed))
            };
            match self.parts.iter_mut().find(is_its_place) {
                Some(Some(known)) => known.bytes += std::mem::take(&mut part.bytes),
                Some(free) => *free = Some(part),
                None => unreachable!("there are only the budgets for disk space and memory"),
            }
        }
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        self.completed.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

impl<R, const KINDS: usize> Default for ClusterBudget<R, KINDS> {
    /// Admits everything until the first sample.
    fn default() -> Self {
        Self {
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
}

impl<R: Copy, const KINDS: usize> ClusterBudget<R, KINDS> {
    pub(crate) fn share(&self, kind: usize) -> u64 {
        self.shares[kind].load(Ordering::Relaxed)
    }

    /// The bytes of this node that the samples may not include yet.
    pub(crate) fn charged(&self) -> u64 {
        self.charged.load(Ordering::Relaxed)
    }

    /// Whether so little of a share would be in use that no publisher is slowed.
    pub(crate) fn is_ample(&self, kind: usize, bytes: u64) -> bool {
        self.charged().saturating_add(bytes) <= self.share(kind) / SLOW_PARTS
    }

    /// Charges `bytes` against the share of one kind. Returns `None` if they do not fit.
    pub(crate) fn admit(&self, kind: usize, bytes: u64) -> Option<StoredCharge> {
        let share = self.share(kind);
        let add = |charged: u64| charged.checked_add(bytes).filter(|sum| *sum <= share);
        let before = self
            .charged
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        let completed = Arc::clone(&self.completed);
        Some(StoredCharge {
            parts: [Some(Charged { bytes, completed }), None],
            should_slow: before > share / SLOW_PARTS,
            tenant: None,
            permit: None,
        })
    }

    pub(crate) fn set_peer_report(&self, peer: NodeId, report: R, mono_ms: u64) {
        self.samples.lock().peers.insert(peer, (report, mono_ms));
    }

    /// Recomputes the shares from a new sample of this node. Only `live_peers` count.
    /// `allowances` turns their reports into those of the cluster.
    pub(crate) fn sample(
        &self,
        own: (NodeId, R),
        live_peers: &[NodeId],
        mono_ms: u64,
        allowances: impl FnOnce(&[(NodeId, R)]) -> [u64; KINDS],
    ) {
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
        let nodes = live_peers.len() as u64 + 1;
        for (share, allowance) in self.shares.iter().zip(allowances(current)) {
            share.store(allowance / nodes, Ordering::Relaxed);
        }
        let newest = self.completed.swap(0, Ordering::Relaxed);
        let oldest = std::mem::replace(&mut completed[0], newest);
        completed.rotate_left(1);
        self.charged.fetch_sub(oldest, Ordering::Relaxed);
    }

    /// Reads the reports of the last sample. This node's is the last.
    pub(crate) fn with_reports<T>(&self, read: impl FnOnce(&[(NodeId, R)]) -> T) -> T {
        read(&self.samples.lock().current)
    }
}
