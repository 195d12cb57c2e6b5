//! The data behind `troupemq cluster status`. Field names are the keys of its `--json` output.

use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusReport {
    /// Name of the responding node.
    pub node: String,
    /// The node's TroupeMQ version.
    pub version: String,
    /// `None` until the node has bootstrapped or joined a cluster.
    pub cluster_id: Option<String>,
    /// Whether the node accepts clients.
    pub ready: bool,
    /// The condition that keeps the node from being ready.
    pub waiting_for: Option<Waiting>,
    pub members: Vec<MemberReport>,
    pub groups: Vec<GroupReport>,
    /// Warnings for the operator, such as settings that differ between nodes.
    pub warnings: Vec<String>,
}

/// A condition that the node is waiting for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Waiting {
    pub what: String,
    /// Start of the wait, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Length of the wait at the time of the report, in milliseconds.
    pub for_ms: u64,
}

/// A cluster member, according to `meta` and this node's links.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    pub name: String,
    pub address: String,
    pub incarnation: u64,
    /// Whether `meta` records the member as alive.
    pub alive: bool,
    /// Whether this node has a link to the member, or is the member.
    pub connected: bool,
    /// Whether the member is draining and must not be given more work.
    pub draining: bool,
    /// The member's last reported TroupeMQ version, if any.
    pub version: Option<String>,
    /// The lowest and highest node protocol versions that the member supports.
    pub protocol: Option<(u16, u16)>,
}

/// A Raft group, according to this node's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupReport {
    /// `meta` or the shard's number.
    pub name: String,
    /// Name of the leader, if it is reachable.
    pub leader: Option<String>,
    pub term: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    pub last_log_index: u64,
    pub applied_index: u64,
    /// Entries that this node knows to be committed but has not applied.
    pub lag: u64,
    /// Whether a membership change is in progress, so that `voters` is not yet committed.
    pub changing: bool,
}
