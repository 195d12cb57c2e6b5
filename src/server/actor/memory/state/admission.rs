//! This node's share of the cluster's memory.
//!
//! All nodes store the same state, so the fullest one decides whether its lasting part may grow. The
//! majority decides about all else, including messages, so that a node which is short of memory stops
//! no more than a dead one.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use prometheus::IntCounter;

use super::room::Space;
use super::status::{MemoryStatus, Need};
use crate::actor::memory::state::cluster_budget::{ClusterBudget, StoredCharge};
use crate::replica::NodeId;
use crate::session::machine::Now;

/// The kernel's structures for one socket, without its buffers.
const SOCKET_BYTES: u64 = 3_500;
/// A connection with its socket, but without its session.
const CONNECTION_BYTES: u64 = SOCKET_BYTES + 3_500;
const TLS_CONNECTION_BYTES: u64 = CONNECTION_BYTES + 8_400;

/// The allowances are those of each `Need`, and then that of `Need::Growth` for queue entries.
const QUEUE_GROWTH: usize = Need::Work as usize + 1;
const ALLOWANCES: usize = QUEUE_GROWTH + 1;

/// Admits items to the cluster's memory, and sockets to this node's.
#[derive(Debug)]
pub struct MemoryAdmission {
    budget: ClusterBudget<MemoryStatus, ALLOWANCES>,
    spare_bytes: AtomicI64,
    /// What new sockets may take until the next sample.
    socket_room_bytes: AtomicU64,
    /// What a majority has left for queues, or `u64::MAX`.
    queue_room_bytes: AtomicU64,
    /// The wall clock since which clients should go to other nodes, or 0.
    unready_since_ms: AtomicU64,
    /// This node's open connections, without and with TLS.
    connections: [AtomicU64; 2],
    refusals: IntCounter,
}

impl MemoryAdmission {
    /// Admits everything until the first sample.
    pub(crate) fn new(refusals: IntCounter) -> Self {
        Self {
            budget: ClusterBudget::default(),
            spare_bytes: AtomicI64::new(i64::MAX),
            socket_room_bytes: AtomicU64::new(u64::MAX),
            queue_room_bytes: AtomicU64::new(u64::MAX),
            unready_since_ms: AtomicU64::new(0),
            connections: Default::default(),
            refusals,
        }
    }

    /// Charges an item that will take `bytes` on every node. Returns `None` if it does not fit.
    pub(in crate::actor::memory) fn admit(&self, need: Need, bytes: u64) -> Option<StoredCharge> {
        self.budget.admit(need as usize, bytes)
    }

    /// Like `admit`, for queue entries.
    pub(in crate::actor::memory) fn admit_entries(
        &self,
        need: Need,
        bytes: u64,
    ) -> Option<StoredCharge> {
        self.budget.admit(for_entries(need), bytes)
    }

    /// Whether the limit is far away. A caller then assumes the strictest need, which saves it a
    /// search of the state.
    pub(crate) fn is_ample(&self, need: Need, bytes: u64) -> bool {
        self.budget.is_ample(need as usize, bytes)
    }

    /// Whether the cluster had room at the last sample.
    pub fn has_room(&self, need: Need) -> bool {
        self.budget.share(need as usize) > 0
    }

    /// What the cluster can hold of this node's commands for the time that they take to be stored.
    pub(in crate::actor::memory) fn transit_bytes_max(&self) -> u64 {
        self.budget.share(Need::Work as usize)
    }

    /// The counted memory for queues. `None` if it has no limit, and before the first sample.
    pub(in crate::actor::memory) fn queue_space(&self) -> Option<Space> {
        let left_bytes = Some(self.queue_room_bytes.load(Relaxed)).filter(|it| *it < u64::MAX)?;
        Some(Space {
            left_bytes,
            used_bytes: self.status()?.stored.queues,
        })
    }

    /// Whether this node can keep a socket that it has just accepted.
    pub fn admit_socket(&self) -> bool {
        let take = |room: u64| room.checked_sub(TLS_CONNECTION_BYTES);
        self.socket_room_bytes
            .try_update(Relaxed, Relaxed, take)
            .inspect_err(|_| self.refusals.inc())
            .is_ok()
    }

    /// Since when this node refuses all new clients while a majority takes them, by the wall clock.
    /// Nodes that fill together stay ready, because their clients have nowhere else to go.
    pub fn unready_since_ms(&self) -> Option<u64> {
        Some(self.unready_since_ms.load(Relaxed)).filter(|at_ms| *at_ms > 0)
    }

    pub(crate) fn connection_opened(&self, is_tls: bool) {
        self.connections[usize::from(is_tls)].fetch_add(1, Relaxed);
    }

    pub(crate) fn connection_closed(&self, is_tls: bool) {
        self.connections[usize::from(is_tls)].fetch_sub(1, Relaxed);
    }

    /// The price of this node's connections, and the part of it that the kernel holds.
    pub(crate) fn connection_bytes(&self) -> (u64, u64) {
        let [plain, tls] = self.connections.each_ref().map(|count| count.load(Relaxed));
        (
            plain * CONNECTION_BYTES + tls * TLS_CONNECTION_BYTES,
            (plain + tls) * SOCKET_BYTES,
        )
    }

    /// This node's measured free memory above its reserve. It is negative within the reserve, and
    /// `i64::MAX` if the mark is `off`.
    pub fn spare_bytes(&self) -> i64 {
        self.spare_bytes.load(Relaxed)
    }

    /// Whether every live node is above its reserve.
    pub fn all_have_spare_memory(&self) -> bool {
        self.budget
            .with_reports(|all| all.iter().all(|(_, status)| status.spare_bytes() > 0))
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

    pub(crate) fn set_peer_status(&self, peer: NodeId, status: MemoryStatus, mono_ms: u64) {
        self.budget.set_peer_report(peer, status, mono_ms);
    }

    /// Recomputes the limits from a new sample of this node. Of the `members`, only `live_peers`
    /// count.
    pub(crate) fn sample(
        &self,
        (id, own): (NodeId, MemoryStatus),
        live_peers: &[NodeId],
        members: usize,
        now: Now,
    ) {
        self.spare_bytes.store(own.spare_bytes(), Relaxed);
        self.socket_room_bytes
            .store(own.socket_room_bytes(), Relaxed);
        self.budget
            .sample((id, own), live_peers, now.mono_ms, |reports| {
                let nodes = Nodes {
                    reports,
                    live: live_peers.len() + 1,
                    members,
                };
                let queue_room_bytes = nodes.majority(MemoryStatus::queue_room_bytes);
                self.queue_room_bytes.store(queue_room_bytes, Relaxed);
                self.set_readiness(&own, &nodes, now.wall_ms);
                nodes.allowances(&own)
            });
    }

    fn set_readiness(&self, own: &MemoryStatus, nodes: &Nodes<'_>, wall_ms: u64) {
        let takes_clients = |it: &MemoryStatus| it.socket_room_bytes() >= TLS_CONNECTION_BYTES;
        let is_unready = !takes_clients(own)
            && nodes.statuses().filter(|it| takes_clients(it)).count() * 2 > nodes.members;
        let since_ms = is_unready.then(|| self.unready_since_ms().unwrap_or(wall_ms));
        self.unready_since_ms.store(since_ms.unwrap_or(0), Relaxed);
    }
}

fn for_entries(need: Need) -> usize {
    if need == Need::Growth {
        QUEUE_GROWTH
    } else {
        need as usize
    }
}

/// The samples of the live nodes. One that has not reported has no limit.
struct Nodes<'a> {
    reports: &'a [(NodeId, MemoryStatus)],
    live: usize,
    members: usize,
}

impl Nodes<'_> {
    fn statuses(&self) -> impl Iterator<Item = &MemoryStatus> {
        self.reports.iter().map(|(_, status)| status)
    }

    fn smallest(&self, bytes: impl Fn(&MemoryStatus) -> u64) -> u64 {
        self.statuses().map(bytes).min().unwrap_or(u64::MAX)
    }

    /// What a majority of the members has. So a node is left out only if the cluster would survive
    /// its death.
    fn majority(&self, bytes: impl Fn(&MemoryStatus) -> u64) -> u64 {
        let mut all: Vec<u64> = self.statuses().map(bytes).collect();
        all.sort_unstable();
        let dispensable = self.live.saturating_sub(self.members / 2 + 1);
        all.get(dispensable).copied().unwrap_or(u64::MAX)
    }

    fn allowances(&self, own: &MemoryStatus) -> [u64; ALLOWANCES] {
        let spare = self.majority(|it| it.allowance(Need::Spare));
        [
            self.smallest(|it| it.allowance(Need::New)),
            self.smallest(|it| it.allowance(Need::Growth)),
            spare.min(own.allowance(Need::Spare)),
            self.majority(|it| it.allowance(Need::Work)),
            self.majority(MemoryStatus::queue_allowance),
        ]
    }
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
