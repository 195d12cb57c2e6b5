//! Status of the cluster, its members and its Raft groups, as this node sees it.

use crate::replica::{Incarnation, NodeId};

/// State of the cluster as this node sees it.
#[derive(Debug, Clone, Default)]
pub struct ClusterStatus {
    pub node: NodeId,
    pub node_name: String,
    pub incarnation: Incarnation,
    pub cluster_id: Option<String>,
    /// (id, name, address, alive). Alive means alive in `meta` and connected to this node.
    pub members: Vec<(NodeId, String, String, bool)>,
    pub groups: Vec<GroupStatus>,
    /// Whether clients may connect: this node is a member and has caught up, and every group has a
    /// reachable leader.
    pub ready: bool,
    /// What the node waits for before it is ready, and since when (wall clock, ms).
    pub waiting_for: Option<(String, u64)>,
}

/// State of one Raft group on this node.
#[derive(Debug, Clone, Default)]
pub struct GroupStatus {
    /// `meta` or the shard number.
    pub name: String,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_log_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub voters: Vec<NodeId>,
    /// Replicas without a vote.
    pub learners: Vec<NodeId>,
    /// Entries that this node knows to be committed and has not applied.
    pub lag: u64,
    /// A membership change is in progress, so `voters` is not final.
    pub changing: bool,
    /// Number of leader changes that this node has observed.
    pub leader_changes: u64,
}

/// A member, as recorded in `meta` and as seen from this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    pub incarnation: Incarnation,
    /// Alive according to `meta`.
    pub alive: bool,
    /// This node has a link to it, or is this member.
    pub connected: bool,
    /// It is stopping or draining, and takes no leadership.
    pub draining: bool,
    /// Its program version and its (lowest, highest) protocol versions, if it has reported them.
    pub version: Option<(String, (u16, u16))>,
}

/// The result of `Cluster::accept_loss`, as lists of group names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Loss {
    /// The local replica now votes with the data it has.
    pub accepted: Vec<String>,
    /// A reachable leader is refilling the local replica, so nothing is lost.
    pub led: Vec<String>,
    /// The local replica already votes, but no leader is reachable.
    pub waiting: Vec<String>,
    /// No reachable node knows the voters, so the group cannot recover.
    pub hopeless: Vec<String>,
}
