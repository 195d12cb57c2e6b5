//! Admission control for messages that are written to disk.
//!
//! All nodes store the same messages, so the node with the least space decides. Each node reports
//! an [`Allowance`], and may spend an equal share of the smallest one. A message is charged before
//! it is proposed, and the charge stays until the samples of free space include it. So a burst
//! between two samples cannot exceed the allowance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::tenant_pending::TenantCharge;
use crate::replica::NodeId;

/// A peer's report is ignored after this long. Peers repeat it every second.
const REPORT_LIFETIME_MS: u64 = 10_000;
/// Samples for which a stored message stays charged, because followers write and report it later.
const CHARGED_SAMPLES: usize = 2;
const HEADROOM_BYTES_MAX: u64 = 1 << 30;

/// The bytes that the whole cluster may still write to one node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowance {
    /// For queued and retained messages. 0 below the disk reserve.
    pub stored_bytes: u64,
    /// For messages that only pass through the log. They may use part of the reserve.
    pub transient_bytes: u64,
}

impl Allowance {
    pub const UNLIMITED: Self = Self {
        stored_bytes: u64::MAX,
        transient_bytes: u64::MAX,
    };
}

/// The part of an [`Allowance`] that a message needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    Stored,
    Transient,
}

/// The free bytes of the data volume at which other files give way to messages. Both limits are
/// above the point of refusal, so that messages still fit while the files are deleted.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct Headroom {
    /// Old event logs and scheduled backups are deleted.
    pub delete_below_bytes: u64,
    /// Backups and trace recordings stop.
    pub stop_below_bytes: u64,
}

/// This node's share of the cluster's disk space.
#[derive(Debug)]
pub struct DiskBudget {
    stored_share: AtomicU64,
    transient_share: AtomicU64,
    /// Bytes of admitted messages that the samples may not include yet.
    charged: AtomicU64,
    /// Bytes of the charges that were dropped since the last sample.
    completed: Arc<AtomicU64>,
    samples: Mutex<Samples>,
    headroom: watch::Sender<Headroom>,
}

#[derive(Debug, Default)]
struct Samples {
    /// Each peer's last report, with the monotonic time of its arrival.
    peers: BTreeMap<NodeId, (Allowance, u64)>,
    /// `DiskBudget::completed` at the last samples, oldest first.
    completed: [u64; CHARGED_SAMPLES],
    full_nodes: Vec<NodeId>,
    /// The smallest `Allowance::stored_bytes`.
    smallest: Option<u64>,
    /// The part of an allowance that is within the disk reserve.
    reserved_bytes: u64,
}

/// The charge for an admitted message. Drop it when the message is stored.
#[derive(Debug)]
pub struct Charge {
    bytes: u64,
    completed: Arc<AtomicU64>,
    /// Much of the share is in use, so the publisher should be slowed.
    pub should_slow: bool,
    pub(crate) tenant: Option<Box<TenantCharge>>,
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
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.completed.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

impl Default for DiskBudget {
    /// Admits everything until the first sample.
    fn default() -> Self {
        Self {
            stored_share: AtomicU64::new(u64::MAX),
            transient_share: AtomicU64::new(u64::MAX),
            charged: AtomicU64::new(0),
            completed: Arc::default(),
            samples: Mutex::default(),
            headroom: watch::Sender::default(),
        }
    }
}

impl DiskBudget {
    /// Charges a message that will take `bytes` of disk. Returns `None` if it must be refused.
    pub fn admit(&self, retention: Retention, bytes: u64) -> Option<Charge> {
        let share = match retention {
            Retention::Stored => self.stored_share.load(Ordering::Relaxed),
            Retention::Transient => self.transient_share.load(Ordering::Relaxed),
        };
        let add = |charged: u64| charged.checked_add(bytes).filter(|sum| *sum <= share);
        let before = self
            .charged
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        Some(Charge {
            bytes,
            completed: Arc::clone(&self.completed),
            should_slow: before > share / 4,
            tenant: None,
        })
    }

    pub fn set_peer_allowance(&self, peer: NodeId, allowance: Allowance, mono_ms: u64) {
        self.samples.lock().peers.insert(peer, (allowance, mono_ms));
    }

    /// Recomputes the share from a new sample of this node's disk. Only `live_peers` count.
    pub fn sample(&self, own: (NodeId, Allowance), live_peers: &[NodeId], mono_ms: u64) {
        let mut samples = self.samples.lock();
        samples
            .peers
            .retain(|_, (_, at_ms)| mono_ms.saturating_sub(*at_ms) < REPORT_LIFETIME_MS);
        let reported = live_peers
            .iter()
            .filter_map(|peer| Some((*peer, samples.peers.get(peer)?.0)));
        let all: Vec<(NodeId, Allowance)> = reported.chain([own]).collect();
        let nodes = live_peers.len() as u64 + 1;
        let share = |of: fn(&Allowance) -> u64| {
            all.iter()
                .map(|(_, allowance)| of(allowance))
                .min()
                .unwrap_or(0)
                / nodes
        };
        self.stored_share
            .store(share(|allowance| allowance.stored_bytes), Ordering::Relaxed);
        self.transient_share.store(
            share(|allowance| allowance.transient_bytes.max(allowance.stored_bytes)),
            Ordering::Relaxed,
        );
        samples.smallest = all.iter().map(|(_, it)| it.stored_bytes).min();
        samples.full_nodes = all
            .iter()
            .filter(|(_, allowance)| allowance.stored_bytes == 0)
            .map(|(node, _)| *node)
            .collect();
        let oldest = std::mem::replace(
            &mut samples.completed[0],
            self.completed.swap(0, Ordering::Relaxed),
        );
        samples.completed.rotate_left(1);
        self.charged.fetch_sub(oldest, Ordering::Relaxed);
    }

    /// Sets the part of an allowance that is within the disk reserve. Peers are taken to have the
    /// same.
    #[doc(hidden)]
    pub fn set_reserved_bytes(&self, bytes: u64) {
        self.samples.lock().reserved_bytes = bytes;
    }

    /// The bytes until the first node reaches its reserve, or `u64::MAX` without disks. `None`
    /// before the first sample.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let samples = self.samples.lock();
        Some(samples.smallest?.saturating_sub(samples.reserved_bytes))
    }

    /// Recomputes the headroom from a new sample of this node's volume. `lacking_bytes` is what a
    /// snapshot needs in addition to `free_bytes`.
    #[doc(hidden)]
    pub fn sample_headroom(
        &self,
        total_bytes: u64,
        free_bytes: u64,
        available_bytes: u64,
        lacking_bytes: u64,
    ) {
        let refuse_below_bytes = free_bytes.saturating_sub(available_bytes);
        let headroom_bytes = (total_bytes / 8).min(HEADROOM_BYTES_MAX);
        self.headroom.send_if_modified(|headroom| {
            headroom.delete_below_bytes = refuse_below_bytes.saturating_add(headroom_bytes);
            headroom.stop_below_bytes = refuse_below_bytes.saturating_add(headroom_bytes / 2);
            if lacking_bytes > 0 {
                headroom.delete_below_bytes = headroom
                    .delete_below_bytes
                    .max(free_bytes.saturating_add(lacking_bytes));
            }
            available_bytes < headroom_bytes || lacking_bytes > 0
        });
    }

    /// The limits are 0 without a data volume. Only a sample that is short of space notifies the
    /// receiver.
    #[doc(hidden)]
    pub fn headroom(&self) -> watch::Receiver<Headroom> {
        self.headroom.subscribe()
    }

    /// The live nodes that were below their disk reserve at the last sample.
    pub fn full_nodes(&self) -> Vec<NodeId> {
        self.samples.lock().full_nodes.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowance(stored_bytes: u64) -> Allowance {
        Allowance {
            stored_bytes,
            transient_bytes: 300,
        }
    }

    #[test]
    fn a_node_spends_its_share_of_the_smallest_allowance() {
        let budget = DiskBudget::default();
        budget.set_peer_allowance(2, allowance(3_000), 0);
        budget.sample((1, allowance(9_000)), &[2, 3], 0);
        let charges: Vec<Charge> =
            std::iter::from_fn(|| budget.admit(Retention::Stored, 100)).collect();
        assert_eq!(charges.len(), 10);
        assert_eq!(
            charges.iter().filter(|charge| charge.should_slow).count(),
            7
        );
    }

    #[test]
    fn a_refused_snapshot_raises_the_limit_for_old_files_for_one_sample() {
        let budget = DiskBudget::default();
        let mut headroom = budget.headroom();
        for (lacking_bytes, is_short, limit) in [(50, true, 450), (0, false, 200)] {
            budget.sample_headroom(800, 400, 300, lacking_bytes);
            assert_eq!(headroom.has_changed().unwrap(), is_short);
            assert_eq!(headroom.borrow_and_update().delete_below_bytes, limit);
        }
    }

    #[test]
    fn a_charge_lasts_until_the_samples_include_the_message() {
        let budget = DiskBudget::default();
        let admits_after_a_sample = || {
            budget.sample((1, allowance(1_000)), &[], 0);
            budget.admit(Retention::Stored, 1_000)
        };
        let charge = admits_after_a_sample().unwrap();
        assert!(
            (0..5).all(|_| admits_after_a_sample().is_none()),
            "the message is not stored yet"
        );
        drop(charge);
        assert!((0..CHARGED_SAMPLES).all(|_| admits_after_a_sample().is_none()));
        assert!(admits_after_a_sample().is_some());
    }

    #[test]
    fn a_full_peer_blocks_stored_messages_until_it_dies_or_falls_silent() {
        for (live_peers, mono_ms, is_blocked) in [
            (&[2][..], 1, true),
            (&[], 1, false),
            (&[2], REPORT_LIFETIME_MS, false),
        ] {
            let budget = DiskBudget::default();
            budget.set_peer_allowance(2, allowance(0), 0);
            budget.sample((1, Allowance::UNLIMITED), live_peers, mono_ms);
            assert_eq!(budget.admit(Retention::Stored, 1).is_none(), is_blocked);
            assert_eq!(budget.full_nodes() == [2], is_blocked);
            assert!(budget.admit(Retention::Transient, 100).is_some());
        }
    }
}
