//! The state of the whole cluster in one answer, which costs the same for any number of clients.

use std::collections::BTreeMap;

use actix_web::get;
use actix_web::web::{Data, Json};
use serde::{Deserialize, Serialize};
use troupemq_cluster::{Cluster, GroupStatus, MemberStatus};
use troupemq_core::replica::{NodeId, ShardId, State};
use troupemq_server::actor::control::flush_times;
use troupemq_server::actor::flow::credits::LEVEL_MIN;
use troupemq_server::actor::mailbox::clock;
use utoipa::ToSchema;

use super::record::attention::{self, Attention, AttentionKind};
use super::record::samples::{ConnectRates, Rates, Reading};
use super::record::timeline::{Failover, FailoverCause};
use super::record::{Recorder, connections_by_node};
use troupemq_admin::rest::ApiError;
use troupemq_admin::rest::model::{Delays, Flushes, MemoryReport};
use troupemq_admin::service::Admin;

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The node that answered.
    pub node: String,
    pub health: Health,
    /// The health in words, with the number of further failures that the cluster survives.
    pub summary: String,
    pub warnings: Vec<String>,
    pub totals: ClusterTotals,
    pub per_second: Rates,
    /// Sorted by name.
    pub nodes: Vec<OverviewNode>,
    pub groups: Vec<OverviewGroup>,
    /// Most urgent first. `health` describes only the nodes, so it can be `HEALTHY` although this list has items.
    pub attention: Vec<Attention>,
    pub connects_per_second: ConnectRates,
    /// The CPU use of each node that reports it. 100 is one core.
    pub cpu_percent: BTreeMap<String, u64>,
    /// The flush time of each node that reports it.
    pub flushes: BTreeMap<String, Flushes>,
    /// The CPU throttling and the round trips of each node that reports them.
    pub delays: BTreeMap<String, Delays>,
    /// The memory of each node that reports it.
    pub memory: BTreeMap<String, MemoryReport>,
    /// Nodes that have not reported recently. Rates, in-memory queues and `attention` lack their part.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

/// `DEGRADED` means that the cluster works although a node is out of service or catching up. `DOWN` means that the
/// answering node reaches no majority, that a group has no leader, or that no node accepts clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[schema(as = OverviewHealth)]
pub enum Health {
    Healthy,
    Degraded,
    Down,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterTotals {
    pub connections: u64,
    pub sessions: u64,
    pub subscriptions: u64,
    pub retained: u64,
    pub queued: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OverviewNode {
    pub name: String,
    pub address: String,
    pub state: NodeState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Unknown while the node is `UNREACHABLE` or `DOWN`. It is then 0, also in the totals.
    pub connections: u64,
    /// The groups that the node leads.
    pub leads: Vec<String>,
    /// Absent if the node has not reported recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reading: Option<Reading>,
}

/// An `UNREACHABLE` node has no link to the answering node, but is not declared dead yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum NodeState {
    Up,
    Draining,
    Starting,
    Unreachable,
    Down,
}

impl NodeState {
    pub fn text(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Draining => "draining",
            Self::Starting => "starting",
            Self::Unreachable => "unreachable",
            Self::Down => "down",
        }
    }

    fn of(member: &MemberStatus) -> Self {
        match (member.alive, member.connected) {
            (true, true) if member.draining => Self::Draining,
            (true, true) => Self::Up,
            (true, false) => Self::Unreachable,
            (false, true) => Self::Starting,
            (false, false) => Self::Down,
        }
    }
}

/// A Raft group. The counts are absent for `meta`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OverviewGroup {
    /// `meta` or a shard number.
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    pub term: u64,
    /// How many more voters may fail. Negative without a majority.
    pub margin: i64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    /// The voters that the answering node has no link to.
    pub unreachable: Vec<String>,
    /// Committed entries that the answering node has not applied.
    pub lag: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<u64>,
}

/// Get the health, totals, rates, nodes and shards of the cluster
#[utoipa::path(tag = "Monitoring", responses((status = 200, description = "The cluster as the answering node sees it", body = Overview)))]
#[get("/api/v1/management/overview")]
pub(super) async fn get_overview(
    recorder: Data<Recorder>,
    admin: Data<Admin>,
) -> Result<Json<Overview>, ApiError> {
    let cluster = recorder
        .context
        .node()
        .cluster()
        .ok_or_else(|| ApiError::unavailable("The node is starting"))?;
    let findings = admin.recent_findings().await;
    let mut response = overview(&recorder, cluster);
    let forecasts = super::forecasts::attention(recorder.context.node());
    response.attention.splice(..0, forecasts);
    if let Some(message) = findings.sentence() {
        response.attention.push(Attention {
            kind: AttentionKind::ClientFindings,
            message,
            names: findings.names,
        });
    }
    Ok(Json(response))
}

fn overview(recorder: &Recorder, cluster: &Cluster) -> Overview {
    let status = cluster.status();
    let mut members = cluster.members();
    let now_ms = clock::wall_ms();
    members.sort_by(|a, b| name_order(&a.name).cmp(&name_order(&b.name)));
    let connections = connections_by_node(cluster, &members);
    let mut totals = ClusterTotals {
        connections: connections.iter().filter_map(|(_, count)| *count).sum(),
        ..ClusterTotals::default()
    };
    let mut groups: Vec<OverviewGroup> = status
        .groups
        .iter()
        .map(|status| group(status, &members))
        .collect();
    add_shard_counts(cluster, &mut groups, &mut totals);
    let mut warnings = cluster.warnings();
    // The summary names these nodes, and most of them return.
    warnings.retain(|warning| !warning.starts_with("dead members:"));
    let lost_counts = |it: &Failover| {
        it.cause != FailoverCause::Drained && it.started_at.0 + attention::RECENT_MS > now_ms
    };
    let has_lost_counts = recorder.possible_failovers().iter().any(lost_counts);
    let samples = recorder.samples.lock();
    let (per_second, queued_in_memory) = samples.sums(now_ms);
    let connects_per_second = samples.connects(now_ms);
    totals.queued += queued_in_memory;
    let node = |(member, (_, connections)): (&MemberStatus, (NodeId, Option<u64>))| OverviewNode {
        name: member.name.clone(),
        address: member.address.clone(),
        state: NodeState::of(member),
        version: member.version.as_ref().map(|(program, _)| program.clone()),
        connections: connections.unwrap_or(0),
        leads: groups
            .iter()
            .filter(|group| group.leader.as_ref() == Some(&member.name))
            .map(|group| group.name.clone())
            .collect(),
        reading: samples
            .reading(member.id, now_ms)
            .filter(|_| member.connected)
            .cloned(),
    };
    let nodes: Vec<OverviewNode> = members.iter().zip(connections).map(node).collect();
    drop(samples);
    warnings.extend(nodes.iter().flat_map(node_warnings));
    warnings.extend(MemoryReport::warning(recorder.context.node()));
    warnings.extend(flush_times::warnings(recorder.context.node()));
    let (health, summary) = assess(
        &nodes,
        &groups,
        status.waiting_for.map(|(what, _)| what).as_deref(),
        cluster.is_stale(),
    );
    let full_stored_queues = recorder.full_stored_queues.lock().clone();
    let conditions = recorder.conditions.lock();
    let reporting = members
        .iter()
        .zip(&nodes)
        .filter(|(_, node)| node.reading.is_some());
    let reports: Vec<_> = reporting
        .filter_map(|(member, _)| Some((member.name.as_str(), conditions.get(&member.id)?)))
        .collect();
    Overview {
        attention: attention::list(
            &reports,
            &full_stored_queues,
            has_lost_counts || reports.len() < nodes.len(),
        ),
        connects_per_second,
        delays: Delays::by_member(recorder.context.node()),
        cpu_percent: reports
            .iter()
            .filter_map(|(name, it)| Some(((*name).to_owned(), it.cpu_percent?)))
            .collect(),
        memory: MemoryReport::by_member(recorder.context.node()),
        flushes: Flushes::by_member(recorder.context.node()),
        missing_nodes: nodes
            .iter()
            .filter(|node| node.reading.is_none())
            .map(|node| node.name.clone())
            .collect(),
        node: status.node_name,
        health,
        summary,
        warnings,
        totals,
        per_second,
        nodes,
        groups,
    }
}

/// Fills in what each shard stores, and adds it to `totals`.
fn add_shard_counts(cluster: &Cluster, groups: &mut [OverviewGroup], totals: &mut ClusterTotals) {
    for group in groups {
        let Some(shard) = group
            .name
            .parse()
            .ok()
            .and_then(|shard| cluster.read(ShardId(shard), totals_of))
        else {
            continue;
        };
        group.sessions = Some(shard.sessions);
        group.queued = Some(shard.queued);
        group.retained = Some(shard.retained);
        totals.sessions += shard.sessions;
        totals.subscriptions += shard.subscriptions;
        totals.retained += shard.retained;
        totals.queued += shard.queued;
    }
}

/// Sorts `node2` before `node10`.
pub(crate) fn name_order(name: &str) -> (&str, usize, &str) {
    (
        name.trim_end_matches(|c: char| c.is_ascii_digit()),
        name.len(),
        name,
    )
}

/// Leaves out the sessions of connectors and live subscribers, which are not clients.
fn totals_of(state: &State) -> ClusterTotals {
    let internal_subscriptions: usize = state
        .stored_internal_sessions()
        .map(|session| session.subscriptions.len())
        .sum();
    ClusterTotals {
        connections: 0,
        sessions: state
            .session_count()
            .saturating_sub(state.stored_internal_sessions().count()) as u64,
        subscriptions: state
            .subscription_count()
            .saturating_sub(internal_subscriptions) as u64,
        retained: state.retained_count() as u64,
        queued: state.queued_count() as u64,
    }
}

fn group(status: &GroupStatus, members: &[MemberStatus]) -> OverviewGroup {
    let member = |id: &NodeId| members.iter().find(|member| member.id == *id);
    let name =
        |id: &NodeId| member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
    let is_lost = |id: &&NodeId| !member(id).is_some_and(|member| member.connected);
    let unreachable: Vec<String> = status.voters.iter().filter(is_lost).map(name).collect();
    let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    OverviewGroup {
        name: status.name.clone(),
        leader: status.leader.as_ref().filter(|id| !is_lost(id)).map(name),
        term: status.term,
        margin: signed(status.voters.len() - unreachable.len())
            - signed(status.voters.len() / 2 + 1),
        voters: status.voters.iter().map(name).collect(),
        learners: status.learners.iter().map(name).collect(),
        unreachable,
        lag: status.lag,
        ..OverviewGroup::default()
    }
}

fn node_warnings(node: &OverviewNode) -> Vec<String> {
    let (Some(reading), name) = (&node.reading, &node.name) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    if reading.disk_full {
        warnings.push(format!(
            "{name} has reached its disk reserve, so all nodes refuse stored messages: free or add disk space"
        ));
    } else if reading.disk_low {
        warnings.push(format!(
            "{name} is low on disk space: free or add some before stored messages are refused"
        ));
    }
    let level = reading.overload_level;
    if level >= LEVEL_MIN {
        warnings.push(format!(
            "{name} is at overload level {level} of 9, so the busiest clients may be slowed down"
        ));
    }
    warnings
}

fn assess(
    nodes: &[OverviewNode],
    groups: &[OverviewGroup],
    waiting_for: Option<&str>,
    is_stale: bool,
) -> (Health, String) {
    let out_of_service = nodes.iter().filter(|node| node.state != NodeState::Up);
    let problems: String = out_of_service
        .map(|node| format!("{} is {}. ", node.name, node.state.text()))
        .collect();
    let margin = groups.iter().map(|group| group.margin).min().unwrap_or(-1);
    let leaderless: Vec<&str> = groups
        .iter()
        .filter(|group| group.leader.is_none())
        .map(|group| group.name.as_str())
        .collect();
    if nodes.is_empty() {
        return (
            Health::Down,
            format!(
                "This node is waiting for {}.",
                waiting_for.unwrap_or("its cluster")
            ),
        );
    }
    if margin < 0 {
        return (
            Health::Down,
            format!(
                "{problems}This node reaches no majority and cannot serve clients. Bring a node back."
            ),
        );
    }
    if !leaderless.is_empty() {
        return (
            Health::Down,
            format!(
                "{problems}These groups are electing a leader: {}.",
                leaderless.join(", ")
            ),
        );
    }
    let serving: Vec<&str> = (nodes.iter().filter(|node| node.state == NodeState::Up))
        .map(|node| node.name.as_str())
        .collect();
    if serving.is_empty() {
        let remedy = "No node accepts clients. End a drain, or bring a node back.";
        return (Health::Down, problems + remedy);
    }
    if is_stale {
        return (
            Health::Degraded,
            format!(
                "{problems}This node is catching up with the others, so its figures may be out of date."
            ),
        );
    }
    let more = if problems.is_empty() { "" } else { " more" };
    // A drained node votes, but takes over no clients.
    let spare_nodes = i64::try_from(serving.len() - 1).unwrap_or(i64::MAX);
    let tolerance = match margin.min(spare_nodes) {
        0 if nodes.len() == 1 => "A single node has no replica to fail over to.".to_owned(),
        0 if margin > 0 => format!("No margin: no client can connect if {} fails.", serving[0]),
        0 => format!("No margin: the cluster stops if one{more} node fails."),
        1 => format!("The cluster keeps working if one{more} node fails."),
        count => format!("The cluster keeps working if {count}{more} nodes fail."),
    };
    match nodes.len() {
        _ if !problems.is_empty() => (Health::Degraded, problems + &tolerance),
        1 => (Health::Healthy, format!("The node is up. {tolerance}")),
        count => (
            Health::Healthy,
            format!("All {count} nodes are up. {tolerance}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(member: &MemberStatus) -> OverviewNode {
        OverviewNode {
            name: member.name.clone(),
            address: String::new(),
            state: NodeState::of(member),
            version: None,
            connections: 0,
            leads: Vec::new(),
            reading: None,
        }
    }

    /// Each letter is a node, and capitals are up. A digit is a drained node. The first one leads.
    fn assessed(letters: &str, is_stale: bool) -> (Health, String) {
        let member = |(id, letter): (u64, char)| {
            let up = !letter.is_lowercase();
            MemberStatus {
                id,
                name: letter.to_string(),
                alive: up,
                connected: up,
                draining: letter.is_ascii_digit(),
                ..MemberStatus::default()
            }
        };
        let members: Vec<_> = (0..).zip(letters.chars()).map(member).collect();
        let voters = members.iter().map(|member| member.id).collect();
        let status = GroupStatus {
            name: "meta".to_owned(),
            leader: Some(0),
            voters,
            ..GroupStatus::default()
        };
        assess(
            &members.iter().map(node).collect::<Vec<_>>(),
            &[group(&status, &members)],
            None,
            is_stale,
        )
    }

    #[test]
    fn a_lost_node_is_lost_margin() {
        for (letters, health, summary) in [
            (
                "A",
                Health::Healthy,
                "The node is up. A single node has no replica to fail over to.",
            ),
            (
                "ABC",
                Health::Healthy,
                "All 3 nodes are up. The cluster keeps working if one node fails.",
            ),
            (
                "ABc",
                Health::Degraded,
                "c is down. No margin: the cluster stops if one more node fails.",
            ),
            (
                "ABCDe",
                Health::Degraded,
                "e is down. The cluster keeps working if one more node fails.",
            ),
            (
                "aBC",
                Health::Down,
                "a is down. These groups are electing a leader: meta.",
            ),
            (
                "Abc",
                Health::Down,
                "b is down. c is down. This node reaches no majority and cannot serve clients. Bring a node back.",
            ),
            (
                "A12",
                Health::Degraded,
                "1 is draining. 2 is draining. No margin: no client can connect if A fails.",
            ),
            (
                "12c",
                Health::Down,
                "1 is draining. 2 is draining. c is down. No node accepts clients. End a drain, or bring a node back.",
            ),
            ("", Health::Down, "This node is waiting for its cluster."),
        ] {
            assert_eq!(assessed(letters, false), (health, summary.to_owned()));
        }
    }

    #[test]
    fn a_node_without_its_lease_does_not_report_a_healthy_cluster() {
        assert_eq!(assessed("ABC", true).0, Health::Degraded);
    }

    #[test]
    fn overload_is_a_warning_only_from_the_level_that_limits_clients() {
        let warnings = |overload_level| {
            let reading = Some(Reading {
                overload_level,
                ..Reading::default()
            });
            node_warnings(&OverviewNode {
                reading,
                ..node(&MemberStatus::default())
            })
            .len()
        };
        assert_eq!([1, 5, 6, 9].map(warnings), [0, 0, 1, 1]);
    }

    #[test]
    fn names_are_sorted_by_their_numbers() {
        let mut names = ["node10", "b", "node2", "a-1"];
        names.sort_by_key(|name| name_order(name));
        assert_eq!(names, ["a-1", "b", "node2", "node10"]);
    }
}
