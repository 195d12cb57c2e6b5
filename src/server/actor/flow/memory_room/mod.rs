//! Admission control for all that stays in memory: the stored state, and connections.
//!
//! Items are refused before their command is proposed. Applying a command and starting a node
//! never refuse, so a node above its mark serves all that it has. `status` has the limits.

mod status;

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use prometheus::IntCounter;

use super::cluster_budget::{Charge, ClusterBudget};
use crate::replica::NodeId;

pub use status::{Level, MemoryStatus};

/// The cause of a refusal, for clients and operators.
pub const REFUSAL: &str = "the cluster's memory is full; delete abandoned sessions or retained \
messages, or give the nodes more memory";

/// A session with its Will, or a retained value, of up to this size is ordinary for a device. Known
/// devices can replace them when the cluster has no room for growth.
pub(crate) const ORDINARY_BYTES: u64 = 8 * 1024;
/// A Will that is published is copied into a record, and that into the storage engine. All Wills can
/// be due at once, so the memory for these copies counts as used.
pub(crate) const WILL_COPIES: u64 = 2;
/// The kernel's structures for one socket, without its buffers.
const SOCKET_BYTES: u64 = 3_500;
/// A connection with its socket, but without its session.
const CONNECTION_BYTES: u64 = SOCKET_BYTES + 3_500;
const TLS_CONNECTION_BYTES: u64 = CONNECTION_BYTES + 8_400;

/// What memory is needed for. It decides how full the cluster may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// A persistent session, retained topic, user or channel that does not exist yet.
    New,
    /// Further subscriptions, large Wills and larger retained values.
    Growth,
    /// Messages for receivers that are absent or far behind.
    Backlog,
    /// The items of a backup, which may come from a cluster at or above its mark.
    Restore,
    /// A session that ends with its connection.
    CleanSession,
    /// Messages for receivers that keep up, and the return of a known device.
    Transient,
}

const NEEDS: usize = Need::Transient as usize + 1;

/// This node's share of the cluster's memory.
#[derive(Debug)]
pub struct MemoryRoom {
    budget: ClusterBudget<MemoryStatus, NEEDS>,
    spare_bytes: AtomicI64,
    /// What new sockets may take until the next sample.
    socket_room_bytes: AtomicU64,
    /// This node's open connections, without and with TLS.
    connections: [AtomicU64; 2],
    refusals: IntCounter,
}

impl MemoryRoom {
    /// Admits everything until the first sample.
    pub(crate) fn new(refusals: IntCounter) -> Self {
        Self {
            budget: ClusterBudget::new(MemoryStatus::allowances),
            spare_bytes: AtomicI64::new(i64::MAX),
            socket_room_bytes: AtomicU64::new(u64::MAX),
            connections: Default::default(),
            refusals,
        }
    }

    /// Charges an item that will take `bytes` on every node. Returns `None`, and counts that, if it
    /// must be refused.
    pub fn admit(&self, need: Need, bytes: u64) -> Option<Charge> {
        let charge = self.try_admit(need, bytes);
        if charge.is_none() {
            self.refusals.inc();
        }
        charge
    }

    /// Like `admit`, but it counts no refusal.
    pub fn try_admit(&self, need: Need, bytes: u64) -> Option<Charge> {
        self.budget.admit(need as usize, bytes)
    }

    /// Like `try_admit`, but only far from the limit. A caller assumes the worst case here, which
    /// usually saves it a search of the state.
    pub fn admit_if_ample(&self, need: Need, bytes: u64) -> Option<Charge> {
        self.budget.admit_if_ample(need as usize, bytes)
    }

    /// Whether all nodes had room at the last sample.
    pub fn has_room(&self, need: Need) -> bool {
        self.budget.share(need as usize) > 0
    }

    /// Whether this node can keep a socket that it has just accepted.
    pub fn admit_socket(&self) -> bool {
        let take = |room: u64| room.checked_sub(TLS_CONNECTION_BYTES);
        self.socket_room_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
            .inspect_err(|_| self.refusals.inc())
            .is_ok()
    }

    pub(crate) fn connection_opened(&self, is_tls: bool) {
        self.connections[usize::from(is_tls)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn connection_closed(&self, is_tls: bool) {
        self.connections[usize::from(is_tls)].fetch_sub(1, Ordering::Relaxed);
    }

    /// The price of this node's connections, and the part of it that the kernel holds.
    pub(crate) fn connection_bytes(&self) -> (u64, u64) {
        let counts = self.connections.each_ref();
        let [plain, tls] = counts.map(|count| count.load(Ordering::Relaxed));
        (
            plain * CONNECTION_BYTES + tls * TLS_CONNECTION_BYTES,
            (plain + tls) * SOCKET_BYTES,
        )
    }

    /// This node's measured free memory above its reserve. It is negative within the reserve.
    pub fn spare_bytes(&self) -> i64 {
        self.spare_bytes.load(Ordering::Relaxed)
    }

    /// This node's last sample.
    pub fn status(&self) -> Option<MemoryStatus> {
        self.budget.with_reports(|all| Some(all.last()?.1))
    }

    /// The last sample of this node or a live peer.
    pub fn status_of(&self, node: NodeId) -> Option<MemoryStatus> {
        self.budget
            .with_reports(|all| Some(all.iter().find(|(id, _)| *id == node)?.1))
    }

    /// The last samples of this node and its live peers.
    pub(crate) fn statuses(&self) -> Vec<MemoryStatus> {
        self.budget
            .with_reports(|all| all.iter().map(|(_, status)| *status).collect())
    }

    pub(crate) fn set_peer_status(&self, peer: NodeId, status: MemoryStatus, mono_ms: u64) {
        self.budget.set_peer_report(peer, status, mono_ms);
    }

    /// Recomputes the limits from a new sample of this node. Only `live_peers` count.
    pub(crate) fn sample(&self, own: (NodeId, MemoryStatus), live_peers: &[NodeId], mono_ms: u64) {
        let (_, status) = own;
        self.spare_bytes
            .store(status.spare_bytes(), Ordering::Relaxed);
        self.socket_room_bytes
            .store(status.socket_room_bytes(), Ordering::Relaxed);
        self.budget.sample(own, live_peers, mono_ms);
    }
}

#[cfg(test)]
#[path = "room_test.rs"]
mod tests;
