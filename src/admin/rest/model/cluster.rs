//! The state of the cluster, and its commands. The field names of the reports are the keys of
//! `troupemq cluster status --json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use troupemq_cluster::{Cluster, Quorum};
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::control::flush_times;
use utoipa::ToSchema;

use super::{MemoryReport, QueueForecast};

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StatusReport {
    /// Name of the responding node.
    pub node: String,
    /// The node's TroupeMQ version.
    pub version: String,
    /// Null until the node has bootstrapped or joined a cluster.
    pub cluster_id: Option<String>,
    /// Whether the node accepts clients.
    pub ready: bool,
    /// The condition that keeps the node from being ready.
    pub waiting_for: Option<Waiting>,
    pub members: Vec<MemberReport>,
    pub groups: Vec<GroupReport>,
    /// Warnings for the operator, such as settings that differ between nodes.
    pub warnings: Vec<String>,
    /// Null if no voters are known.
    pub quorum: Option<QuorumReport>,
    /// The zone of each member that has one, by the member's name.
    pub zones: BTreeMap<String, String>,
    /// By the member's name. It lacks members that are unreachable or store nothing on disk.
    pub flushes: BTreeMap<String, Flushes>,
    /// By the member's name. It lacks members that are unreachable.
    pub memory: BTreeMap<String, MemoryReport>,
    /// By the member's name. It lacks the same members as `memory`.
    pub delays: BTreeMap<String, Delays>,
    /// The version of the data formats and features that the cluster uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u16>,
    /// The stored queues that are full or will be, earliest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queue_forecasts: Vec<QueueForecast>,
}

/// A condition that the node is waiting for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Waiting {
    pub what: String,
    /// Start of the wait, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Length of the wait at the time of the report, in milliseconds.
    pub for_ms: u64,
}

/// A cluster member, according to `meta` and this node's links.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct MemberReport {
    pub name: String,
    /// Where its peers reach it. Empty if clustering is off.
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
    #[schema(value_type = Option<Vec<u16>>)]
    pub protocol: Option<(u16, u16)>,
}

/// A Raft group, according to this node's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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

impl StatusReport {
    /// Fills in `quorum` and the fields after it. All nodes know those, so `node` can also complete
    /// the report of a peer.
    #[must_use]
    pub fn completed(self, node: &ServerContext) -> Self {
        Self {
            quorum: self.weakest_quorum(),
            zones: node.cluster().map(Cluster::zones).unwrap_or_default(),
            flushes: Flushes::by_member(node),
            memory: MemoryReport::by_member(node),
            delays: Delays::by_member(node),
            cluster_version: node.cluster().map(Cluster::cluster_version),
            queue_forecasts: QueueForecast::all(node),
            ..self
        }
    }

    /// The response to a peer, without the fields of [`Self::completed`].
    pub(crate) fn for_peer(&self) -> Value {
        json!({
            "node": self.node,
            "version": self.version,
            "cluster_id": self.cluster_id,
            "ready": self.ready,
            "waiting_for": self.waiting_for,
            "members": self.members,
            "groups": self.groups,
            "warnings": self.warnings,
        })
    }

    fn weakest_quorum(&self) -> Option<QuorumReport> {
        let is_reachable = |name: &str| {
            name == self.node
                || self
                    .members
                    .iter()
                    .any(|member| member.name == name && member.connected)
        };
        let voters = self.groups.iter().map(|group| group.voters.clone());
        let quorum = Quorum::weakest(voters, is_reachable)?;
        Some(QuorumReport {
            voters: quorum.voters,
            reachable: quorum.reachable,
            margin: quorum.margin,
            unreachable: quorum.unreachable,
        })
    }
}

/// The quorum of the group with the smallest margin.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct QuorumReport {
    pub voters: usize,
    pub reachable: usize,
    /// How many more voters may fail. Negative without a majority.
    pub margin: i64,
    pub unreachable: Vec<String>,
}

/// A member with its load.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct NodeItem {
    #[serde(flatten)]
    pub member: MemberReport,
    /// The clients that are connected to the node.
    pub clients: u64,
    /// The groups that the node leads.
    pub leads: Vec<String>,
    /// Null if the member has no zone.
    pub zone: Option<String>,
    /// Null if the member does not report them.
    pub flushes: Option<Flushes>,
}

/// The flushes of a node's data volume in the last ten seconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct Flushes {
    /// The mean time of a flush. An idle node keeps its last value.
    pub milliseconds: f64,
    /// The percentage of the time that the node spent in flushes.
    pub utilization: f64,
    /// Whether the volume limits the speed of stored messages.
    pub saturated: bool,
}

impl Flushes {
    pub fn by_member(node: &ServerContext) -> BTreeMap<String, Self> {
        flush_times::of_members(node)
            .map(|(name, time)| {
                let flushes = Self {
                    milliseconds: time.milliseconds,
                    utilization: time.utilization,
                    saturated: time.saturated,
                };
                (name, flushes)
            })
            .collect()
    }
}

/// The delays that come from a node's CPU limit and from the network.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Delays {
    /// The percentage of the scheduler's periods of the last ten seconds in which the node used up its CPU limit.
    /// Null if it has no limit.
    pub throttled: Option<u64>,
    /// The smoothed round trip from the node to each connected peer, in milliseconds.
    pub rtt: BTreeMap<String, f64>,
}

impl Delays {
    pub fn by_member(node: &ServerContext) -> BTreeMap<String, Self> {
        flush_times::delays_of_members(node)
            .map(|(name, measured)| {
                let round_trips = measured.round_trips_us.into_iter();
                let delays = Self {
                    throttled: measured.throttled_percent,
                    rtt: round_trips
                        .map(|(peer, us)| (peer, us as f64 / 1000.0))
                        .collect(),
                };
                (name, delays)
            })
            .collect()
    }
}

/// A cluster command that has finished.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CommandResponse {
    pub message: String,
    /// The last progress lines.
    pub progress: Vec<String>,
}

/// One line of the response to a command on the admin socket. The last is `Done` or `Failed`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CommandEvent {
    Progress(String),
    Done(String),
    Failed(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_between_nodes_keeps_its_keys() {
        let sent = json!({
            "node": "a", "version": "0.6.0", "cluster_id": "c", "ready": false,
            "waiting_for": {"what": "a leader", "since_ms": 1, "for_ms": 2},
            "members": [{
                "name": "b", "address": "b:7000", "incarnation": 3, "alive": true,
                "connected": false, "draining": false, "version": "0.6.0", "protocol": [9, 11],
            }],
            "groups": [{
                "name": "meta", "leader": null, "term": 4, "voters": ["a", "b"], "learners": [],
                "last_log_index": 5, "applied_index": 5, "lag": 0, "changing": false,
            }],
            "warnings": ["w"],
        });
        let report = StatusReport::deserialize(&sent).unwrap();
        assert_eq!(report.for_peer(), sent);
        let quorum = report.weakest_quorum().unwrap();
        assert_eq!((quorum.voters, quorum.reachable, quorum.margin), (2, 1, -1));
        assert_eq!(quorum.unreachable, ["b"]);
    }
}
