//! The state of the cluster, and its commands. The field names of the reports are the keys of
//! `troupemq cluster status --json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use troupemq_cluster::Quorum;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::control::flush_times;
use utoipa::ToSchema;

use super::MemoryReport;

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
    /// The quorum of the group with the smallest margin. `None` if no voters are known.
    pub fn quorum(&self) -> Option<Quorum> {
        let is_reachable = |name: &str| {
            name == self.node
                || self
                    .members
                    .iter()
                    .any(|member| member.name == name && member.connected)
        };
        Quorum::weakest(
            self.groups.iter().map(|group| group.voters.clone()),
            is_reachable,
        )
    }
}

/// The cluster as one node sees it, with its quorum.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterResponse {
    #[serde(flatten)]
    pub report: StatusReport,
    pub quorum: Option<QuorumReport>,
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

impl From<StatusReport> for ClusterResponse {
    fn from(report: StatusReport) -> Self {
        let quorum = report.quorum();
        let quorum = quorum.map(
            |Quorum {
                 voters,
                 reachable,
                 margin,
                 unreachable,
                 ..
             }| QuorumReport {
                voters,
                reachable,
                margin,
                unreachable,
            },
        );
        Self { report, quorum }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NodeItem {
    #[serde(flatten)]
    pub member: MemberReport,
    /// The clients that are connected to the node.
    pub clients: u64,
    /// The groups that the node leads.
    pub leads: Vec<String>,
}

/// The cluster as one node sees it, with the members' zones, flush times, delays and memory.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterWithZones {
    #[serde(flatten)]
    pub cluster: ClusterResponse,
    /// The zone of each member that has one, by the member's name.
    #[serde(default)]
    pub zones: BTreeMap<String, String>,
    /// By the member's name. It lacks members that are unreachable, store nothing on disk or run an older release.
    #[serde(default)]
    pub flushes: BTreeMap<String, Flushes>,
    /// By the member's name. It lacks members that are unreachable or run an older release.
    #[serde(default)]
    pub memory: BTreeMap<String, MemoryReport>,
    /// By the member's name. It lacks the same members as `memory`.
    #[serde(default)]
    pub delays: BTreeMap<String, Delays>,
    /// The version of the data formats and features that the cluster uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u16>,
}

impl ClusterWithZones {
    pub fn new(report: StatusReport, zones: BTreeMap<String, String>) -> Self {
        Self {
            cluster: report.into(),
            zones,
            flushes: BTreeMap::new(),
            memory: BTreeMap::new(),
            delays: BTreeMap::new(),
            cluster_version: None,
        }
    }

    #[must_use]
    pub fn with_flushes(self, flushes: BTreeMap<String, Flushes>) -> Self {
        Self { flushes, ..self }
    }

    #[must_use]
    pub fn with_memory(self, memory: BTreeMap<String, MemoryReport>) -> Self {
        Self { memory, ..self }
    }

    #[must_use]
    pub fn with_delays(self, delays: BTreeMap<String, Delays>) -> Self {
        Self { delays, ..self }
    }

    #[must_use]
    pub fn with_cluster_version(self, cluster_version: Option<u16>) -> Self {
        Self {
            cluster_version,
            ..self
        }
    }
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

/// A member with its zone and flush time.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct NodeWithZone {
    #[serde(flatten)]
    pub(crate) node: NodeItem,
    /// Null if the member has no zone.
    pub(crate) zone: Option<String>,
    /// Null if the member does not report them.
    pub(crate) flushes: Option<Flushes>,
}

/// A cluster command that has finished.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CommandResponse {
    pub message: String,
    /// The last progress lines.
    pub progress: Vec<String>,
}
