//! Status of the cluster, its members and its Raft groups, as this node sees it.

use crate::replica::{Incarnation, NodeId};

/// State of the cluster as this node sees it.
#[derive(Debug, Clone, Default)]
pub struct ClusterStatus {
    pub node: NodeId,
    pub node_name: String,
    pub incarnation: Incarnation,
    pub cluster_id: Option<String>,
    /// (id, name, address, alive: by `meta`, and this node has a link to it)
    pub members: Vec<(NodeId, String, String, bool)>,
    pub groups: Vec<GroupStatus>,
    /// Member, every group has a leader in reach, and this node has caught up: clients may come.
    pub ready: bool,
    /// What readiness waits for, in words, and since when (wall clock ms).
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
    /// Committed entries, as far as this node knows, that its replica has not applied.
    pub lag: u64,
    /// A change of its members is under way: what `voters` says is not agreed on yet.
    pub changing: bool,
    /// How often this node met another leader than before.
    pub leader_changes: u64,
}

/// A member: what `meta` says of it, and what this node sees.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    pub incarnation: Incarnation,
    /// By `meta`.
    pub alive: bool,
    /// There is a link to it, or it is this node.
    pub connected: bool,
    /// It stops or drains: nothing is handed to it.
    pub draining: bool,
    /// Version of its program, and of the protocols it speaks (lowest, highest), where it said so.
    pub version: Option<(String, (u16, u16))>,
}

/// What comes of it, group by group, when an operator gives up what only lost disks held: see `Cluster::accept_loss`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Loss {
    /// This replica votes as it is.
    pub accepted: Vec<String>,
    /// A leader in reach fills this replica: nothing is given up.
    pub led: Vec<String>,
    /// This replica has its vote, and there is no leader in reach.
    pub waiting: Vec<String>,
    /// Nobody in reach knows who votes: nothing can go on.
    pub hopeless: Vec<String>,
}
