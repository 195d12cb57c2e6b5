//! Admission control for messages that are written to disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::watch;

use crate::actor::memory::state::cluster_budget::ClusterBudget;
use crate::replica::NodeId;

pub use crate::actor::memory::state::cluster_budget::StoredCharge;

/// The largest default reserve. No margin that follows from the size of a volume is larger.
pub(super) const HEADROOM_BYTES_MAX: u64 = 1 << 30;
/// The allowances are those of each `Retention`, and then the one up to the middle of the reserve.
const WITHIN_RESERVE: usize = Retention::Transient as usize + 1;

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
#[derive(Debug, Clone, Copy, Default)]
pub struct Headroom {
    /// Old event logs and scheduled backups are deleted.
    pub delete_below_bytes: u64,
    /// Backups and trace recordings stop.
    pub stop_below_bytes: u64,
}

/// This node's share of the cluster's disk space. It admits everything until the first sample.
#[derive(Debug, Default)]
pub struct DiskBudget {
    budget: ClusterBudget<Allowance, { WITHIN_RESERVE + 1 }>,
    /// The part of an allowance that is within the disk reserve.
    reserved_bytes: AtomicU64,
    is_absent: AtomicBool,
    headroom: watch::Sender<Headroom>,
}

impl DiskBudget {
    /// Charges a message that will take `bytes` of disk. Returns `None` if it must be refused.
    pub(crate) fn admit(&self, retention: Retention, bytes: u64) -> Option<StoredCharge> {
        self.budget.admit(retention as usize, bytes)
    }

    /// Like `admit`, for data that may take half of the reserve.
    pub(crate) fn admit_within_reserve(&self, bytes: u64) -> Option<StoredCharge> {
        self.budget.admit(WITHIN_RESERVE, bytes)
    }

    /// How much of such data fitted at the last sample.
    pub(crate) fn bytes_within_reserve(&self) -> u64 {
        self.budget.share(WITHIN_RESERVE)
    }

    pub(crate) fn set_peer_allowance(&self, peer: NodeId, allowance: Allowance, mono_ms: u64) {
        self.budget.set_peer_report(peer, allowance, mono_ms);
    }

    /// Recomputes the share from a new sample of this node's disk. Only `live_peers` count.
    pub fn sample(&self, own: (NodeId, Allowance), live_peers: &[NodeId], mono_ms: u64) {
        self.is_absent
            .store(own.1 == Allowance::UNLIMITED, Ordering::Relaxed);
        // Like `transient_bytes`, these are a quarter of the real bytes. A reserve above the largest
        // default protects no more.
        let reserved_bytes = self.reserved_bytes.load(Ordering::Relaxed);
        let half_reserve = reserved_bytes.min(HEADROOM_BYTES_MAX / 4) / 2;
        self.budget.sample(own, live_peers, mono_ms, |all| {
            // All nodes store the same data, so the one with the least space decides.
            [u64::MAX, 0, half_reserve].map(|kept_bytes| {
                let room = all.iter().map(|(_, it)| {
                    (it.transient_bytes.saturating_sub(kept_bytes)).max(it.stored_bytes)
                });
                room.min().unwrap_or(u64::MAX)
            })
        });
    }

    /// Whether this node has no data volume, and so keeps stored payloads in memory.
    pub(crate) fn is_absent(&self) -> bool {
        self.is_absent.load(Ordering::Relaxed)
    }

    /// Sets the part of an allowance that is within the disk reserve. Peers are taken to have the
    /// same.
    pub fn set_reserved_bytes(&self, bytes: u64) {
        self.reserved_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The bytes until the first node reaches its reserve, or `u64::MAX` without disks. `None`
    /// before the first sample.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let smallest = self
            .budget
            .with_reports(|all| all.iter().map(|(_, it)| it.stored_bytes).min())?;
        Some(smallest.saturating_sub(self.reserved_bytes.load(Ordering::Relaxed)))
    }

    /// Recomputes the headroom from a new sample of this node's volume. `lacking_bytes` is what a
    /// snapshot needs in addition to `free_bytes`.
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
    pub fn headroom(&self) -> watch::Receiver<Headroom> {
        self.headroom.subscribe()
    }

    /// The live nodes that were below their disk reserve at the last sample.
    pub fn full_nodes(&self) -> Vec<NodeId> {
        self.budget.with_reports(|all| {
            let full = all.iter().filter(|(_, it)| it.stored_bytes == 0);
            full.map(|(node, _)| *node).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::memory::state::cluster_budget::{CHARGED_SAMPLES, REPORT_LIFETIME_MS};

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
        let charges: Vec<StoredCharge> =
            std::iter::from_fn(|| budget.admit(Retention::Stored, 100)).collect();
        assert_eq!(charges.len(), 10);
        assert_eq!(
            charges.iter().filter(|charge| charge.should_slow).count(),
            7
        );
    }

    #[test]
    fn sessions_and_deliveries_stop_in_the_middle_of_the_reserve() {
        // The reserve is 1,600 bytes.
        for (free_bytes, fits) in [(1_600, true), (900, true), (800, false)] {
            let budget = DiskBudget::default();
            budget.set_reserved_bytes(400);
            let allowance = Allowance {
                stored_bytes: 0,
                transient_bytes: free_bytes / 4,
            };
            budget.sample((1, allowance), &[], 0);
            assert_eq!(budget.bytes_within_reserve() > 0, fits);
            assert_eq!(budget.admit_within_reserve(10).is_some(), fits);
            assert!(budget.admit(Retention::Transient, 10).is_some());
        }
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
