//! Bootstrap: creates a new cluster exactly once.
//!
//! Nodes without a cluster wait until the expected nodes see each other. The node with the
//! smallest name then asks for bootstrap votes. Each node stores its vote and gives only one, so
//! two clusters would need a node that voted twice. With a majority, the bootstrap node
//! initialises all groups with the visible nodes, draws the cluster id and notifies the others
//! (`Control::Founded`). Only then, and only in that cluster, may they vote in Raft. A node that
//! learns of any other cluster joins it as an empty replica, and its bootstrap vote is void.
//!
//! A node does not bootstrap if it has state, knows of a cluster, or has no expected node count. A
//! node that may bootstrap alone first looks for a cluster among its configured peers. The
//! bootstrap policy can accept a majority of the nodes, or demand an operator
//! (`state::bootstrap_policy`).
//!
//! A node that has no configured number of shards restarts with that of its peers, if it differs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::blocking::blocking;
use crate::env::random;
use crate::error::ClusterError;
use crate::group::placement::{Candidates, placement};
use crate::protocol::control::Control;
use crate::protocol::ids::node_id;
use crate::raft::PeerNode;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::{ClusterState, members};
use crate::transport::PeerView;

use super::{join, zones};

/// Interval of the warning that expected nodes are missing.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);
/// Interval of the warning that the bootstrap policy keeps this node waiting.
const OBSTACLE_WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Nodes that are started together need this long to meet, so there is no warning before.
const WARNING_DELAY: Duration = Duration::from_secs(3);
/// Interval of peer checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a majority waits for the remaining nodes. A missing node may hold data that the others
/// lost, and cannot join with it once they have bootstrapped a new cluster.
const COMPLETE_WAIT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 10 });
/// How long a node that may bootstrap alone looks for an existing cluster among its seeds and DNS
/// addresses.
const ALONE_WAIT: Duration = Duration::from_secs(5);
/// The same wait if DNS lists only this node. Pods that start together appear in DNS one by one.
const DNS_ALONE_WAIT: Duration = Duration::from_millis(200);
/// After learning of a cluster from other nodes, how long a node that has voted waits for its
/// bootstrap node to confirm that it created that cluster.
const BOOTSTRAP_NODE_WAIT: Duration = Duration::from_secs(2);
/// How long the visible nodes have to report their zones. A later report causes a voter move.
const ZONES_WAIT: Duration = Duration::from_secs(2);
/// Interval of join requests to a cluster that may exist.
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the node belongs to a cluster.
pub(crate) async fn run(node: Arc<ClusterState>) {
    if let Err(error) = bootstrap_or_join(&node).await {
        tracing::error!(%error, "cluster bootstrap failed");
    }
}

async fn bootstrap_or_join(node: &ClusterState) -> Result<(), ClusterError> {
    if node.cluster_id().is_some() {
        return elect_if_sole_voter(node).await;
    }
    if bootstrap_was_interrupted(node) {
        return finish(node, node.raft_members()).await;
    }
    let Some(transport) = &node.transport else {
        return finish_alone(node).await;
    };
    let begun = Instant::now();
    let mut majority_since: Option<Instant> = None;
    let mut alone_since: Option<Instant> = None;
    let mut complete_since: Option<Instant> = None;
    let mut join_sent: Option<Instant> = None;
    let mut warned: Option<Instant> = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if node.cluster_id().is_some() {
            return Ok(());
        }
        // Checked before the peers are listed, so that the list includes every peer that it
        // counted.
        let obstacle = node.bootstrap_obstacle();
        let peers: Vec<_> = transport
            .peers()
            .into_iter()
            .filter(|peer| peer.connected)
            .collect();
        let known = peers
            .iter()
            .find_map(|peer| Some((peer.id, peer.cluster_id.as_deref()?)));
        if let Some((from, id)) = known {
            on_cluster_seen(node, from, id, Source::Hello).await?;
        }
        // A connected peer may be about to report that it has a cluster.
        alone_since = (node.resolves_to_self_only() && peers.is_empty())
            .then(|| alone_since.unwrap_or_else(Instant::now));
        let is_alone = !node.has_discovery()
            || alone_since.is_some_and(|since| since.elapsed() >= DNS_ALONE_WAIT)
            || begun.elapsed() >= ALONE_WAIT;
        if known.is_none() && obstacle.is_none() && node.expected_nodes() == Some(1) && is_alone {
            return finish_alone(node).await;
        }
        if join_sent.is_none_or(|at| at.elapsed() >= JOIN_INTERVAL) {
            join_sent = Some(Instant::now());
            transport.broadcast_control(&join(node, transport));
        }
        if known.is_some() {
            continue;
        }
        if transport
            .shards_to_adopt()
            .is_some_and(|shards| node.storage.adopt_shards(shards))
        {
            return Ok(());
        }
        if let Some(waiting_for) = obstacle {
            if begun.elapsed() >= WARNING_DELAY
                && warned.is_none_or(|at| at.elapsed() >= OBSTACLE_WARNING_INTERVAL)
            {
                warned = Some(Instant::now());
                tracing::warn!(
                    waiting_for,
                    "this node has no data and does not bootstrap a new cluster"
                );
            }
            majority_since = None;
            continue;
        }
        let visible = visible_nodes(node, peers);
        let Some((expected, majority)) = node
            .expected_nodes()
            .map(|expected| (expected, expected / 2 + 1))
        else {
            continue;
        };
        if expected == 1 || visible.len() < majority {
            majority_since = None;
            continue;
        }
        let since = *majority_since.get_or_insert_with(Instant::now);
        if visible.len() < expected
            && since.elapsed() < COMPLETE_WAIT
            && !node.is_bootstrap_approved()
        {
            if since.elapsed() >= WARNING_DELAY
                && warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            {
                warned = Some(Instant::now());
                warn_of_missing_nodes(&visible, expected, since);
            }
            continue;
        }
        let may_wait = complete_since.get_or_insert_with(Instant::now).elapsed() < ZONES_WAIT;
        if may_wait
            && node.policy.zone.is_some()
            && visible
                .keys()
                .any(|id| zones::reported(node, *id).is_none())
        {
            continue;
        }
        if collect_votes(node, &visible, majority).await? {
            return finish(node, visible).await;
        }
    }
}

/// This node and its connected `peers`.
fn visible_nodes(node: &ClusterState, peers: Vec<PeerView>) -> BTreeMap<NodeId, PeerNode> {
    let mut visible: BTreeMap<NodeId, PeerNode> = peers
        .into_iter()
        .map(|peer| {
            (
                peer.id,
                PeerNode {
                    name: peer.name,
                    address: peer.address,
                },
            )
        })
        .collect();
    visible.insert(node.id, node.peer_node());
    visible
}

fn warn_of_missing_nodes(
    visible: &BTreeMap<NodeId, PeerNode>,
    expected: usize,
    majority_since: Instant,
) {
    let names: Vec<_> = visible.values().map(|peer| peer.name.as_str()).collect();
    let seconds = COMPLETE_WAIT
        .saturating_sub(majority_since.elapsed())
        .as_secs();
    tracing::warn!(
        ?names,
        expected,
        seconds,
        "some expected nodes are missing; the listed nodes will bootstrap a new cluster without them after the \
         given seconds; if a missing node has data, start it now, because it cannot join afterwards"
    );
}

/// Requests bootstrap votes if this node is the candidate. Returns true once it has a majority.
async fn collect_votes(
    node: &ClusterState,
    visible: &BTreeMap<NodeId, PeerNode>,
    majority: usize,
) -> Result<bool, ClusterError> {
    let own = &node.settings.node_name;
    let bootstrap_node = match node.storage.identity().promised_to {
        Some(promised) => promised,
        None => visible
            .values()
            .map(|peer| peer.name.clone())
            .min()
            .unwrap_or_else(|| own.clone()),
    };
    if bootstrap_node != *own || cast_vote(node, own).await? != *own {
        return Ok(false);
    }
    if let Some(transport) = &node.transport {
        for &peer in visible.keys() {
            transport.send_control(
                peer,
                Control::PromiseRequest {
                    bootstrap_node: own.clone(),
                },
            );
        }
    }
    let bootstrap_votes = node.bootstrap_votes.lock();
    let granted = visible
        .keys()
        .filter(|peer| bootstrap_votes.get(peer).is_some_and(|to| to == own))
        .count();
    Ok(granted + 1 >= majority)
}

/// Stores a bootstrap vote, unless this node has already voted. Returns the node that holds the
/// vote.
pub(crate) async fn cast_vote(
    node: &ClusterState,
    bootstrap_node: &str,
) -> Result<String, ClusterError> {
    if let Some(promised) = node.storage.identity().promised_to {
        return Ok(promised);
    }
    let storage = Arc::clone(&node.storage);
    let to = bootstrap_node.to_owned();
    // Another task may be storing a vote.
    let promised = blocking(move || storage.cast_bootstrap_vote(to))
        .await
        .map_err(|error| ClusterError::Raft(error.to_string()))??;
    tracing::info!(bootstrap_node = promised, "voted for bootstrap node");
    Ok(promised)
}

/// How this node learned of a peer's cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// From the handshake, which does not say whether the peer bootstrapped it.
    Hello,
    /// The peer reports that it is a member.
    Joined,
    /// The peer reports that it bootstrapped the cluster.
    Founded,
}

/// What to do about a discovered cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// It was created by the node that this node voted for.
    Keep,
    /// Undecided: keep asking the bootstrap node, every `JOIN_INTERVAL`.
    Ask,
    /// It is another cluster, or its origin can no longer be established.
    Join,
}

/// What the node that this node voted for has said about the cluster.
#[derive(Debug, Clone, Copy)]
enum BootstrapNode {
    /// This node voted for no other node, or cannot reach it.
    Absent,
    /// Another node has reported the cluster.
    Silent,
    Reports(Source),
}

fn step(bootstrap_node: BootstrapNode, asked: Duration) -> Step {
    match bootstrap_node {
        BootstrapNode::Reports(Source::Founded) => Step::Keep,
        BootstrapNode::Reports(Source::Hello) | BootstrapNode::Silent
            if asked < BOOTSTRAP_NODE_WAIT =>
        {
            Step::Ask
        }
        _ => Step::Join,
    }
}

/// Adopts a peer's cluster, if this node has none.
pub(crate) async fn on_cluster_seen(
    node: &ClusterState,
    from: NodeId,
    id: &str,
    source: Source,
) -> Result<(), ClusterError> {
    // Without a cluster, only a node that is bootstrapping may vote.
    if node.cluster_id().is_some() || node.groups.iter().any(|group| group.may_vote()) {
        return Ok(());
    }
    let promised_to = node
        .storage
        .identity()
        .promised_to
        .map(|name| node_id(&name))
        .filter(|bootstrap_node| *bootstrap_node != node.id);
    let bootstrap_node = match promised_to {
        Some(promised) if promised == from => BootstrapNode::Reports(source),
        Some(promised) if node.is_connected_to(promised) => BootstrapNode::Silent,
        _ => BootstrapNode::Absent,
    };
    let asked = node
        .cluster_seen_at
        .lock()
        .get_or_insert_with(Instant::now)
        .elapsed();
    let step = step(bootstrap_node, asked);
    if step == Step::Ask {
        return Ok(());
    }
    node.set_cluster_id(id, step == Step::Keep).await?;
    let votes = !node.storage.is_empty_replica();
    node.groups
        .iter()
        .for_each(|group| group.set_may_vote(votes));
    tracing::info!(cluster_id = id, votes, "discovered the cluster");
    Ok(())
}

/// Whether this node bootstrapped its cluster. A vote for itself is kept only in that case.
pub(crate) fn bootstrapped_itself(node: &ClusterState) -> bool {
    let identity = node.storage.identity();
    identity.cluster_id.is_some()
        && identity.promised_to.as_deref() == Some(node.settings.node_name.as_str())
}

/// Whether this node stopped during its bootstrap, after initialising some groups.
fn bootstrap_was_interrupted(node: &ClusterState) -> bool {
    node.storage.identity().promised_to.as_deref() == Some(node.settings.node_name.as_str())
        && !node.raft_members().is_empty()
}

async fn finish_alone(node: &ClusterState) -> Result<(), ClusterError> {
    cast_vote(node, &node.settings.node_name).await?;
    finish(node, [(node.id, node.peer_node())].into()).await
}

/// Initialises the groups, then stores the cluster id. If interrupted in between, it is repeated
/// with the same members.
async fn finish(
    node: &ClusterState,
    initial_members: BTreeMap<NodeId, PeerNode>,
) -> Result<(), ClusterError> {
    let set_votes = |votes| {
        node.groups
            .iter()
            .for_each(|group| group.set_may_vote(votes))
    };
    set_votes(true);
    let finished = initialise(node, initial_members).await;
    if finished.is_err() {
        // This node has learned of another cluster in the meantime.
        set_votes(false);
    }
    finished
}

async fn initialise(
    node: &ClusterState,
    initial_members: BTreeMap<NodeId, PeerNode>,
) -> Result<(), ClusterError> {
    let candidates = Candidates {
        members: initial_members.keys().copied().collect(),
        voters: [node.id].into(),
        zones: zones::known(node, initial_members.keys().copied()),
        ..Candidates::default()
    };
    for group in &node.groups {
        if group.read_metrics(members).is_empty() {
            // In a large cluster only some nodes start as voters, and the rest join later. The
            // bootstrap node always votes, so that it can start the group.
            let voters = placement(group.index, &candidates);
            let voters = initial_members
                .iter()
                .filter(|(id, _)| voters.contains(id))
                .map(|(id, peer)| (*id, peer.clone()));
            let initialised = group
                .raft
                .initialize(voters.collect::<BTreeMap<_, _>>())
                .await;
            initialised.map_err(|error| ClusterError::Raft(error.to_string()))?;
        }
    }
    let id = format!("{:032x}", random::random::<u128>());
    node.set_cluster_id(&id, true).await?;
    node.bootstrapped.store(true, Ordering::Release);
    let names: Vec<_> = initial_members
        .values()
        .map(|member| member.name.as_str())
        .collect();
    tracing::info!(cluster_id = id, ?names, "bootstrapped the cluster");
    if let Some(transport) = &node.transport {
        let members: Vec<_> = initial_members
            .into_values()
            .map(|member| (member.name, member.address))
            .collect();
        transport.broadcast_control(&Control::Founded {
            id: id.clone(),
            members,
        });
        elect(node).await?;
    }
    Ok(())
}

/// Peers refuse to vote until they learn of the cluster, so this retries without waiting for an
/// election timeout. A group that has applied an entry has had a leader. If it has none now, it may
/// be in a leadership transfer, which an election without a pre-vote would undo.
pub(crate) async fn elect(node: &ClusterState) -> Result<(), ClusterError> {
    for pause in [2, 5, 10, 10] {
        tokio::time::sleep(POLL_INTERVAL * pause).await;
        for group in node
            .groups
            .iter()
            .filter(|group| group.view().leader.is_none() && group.applied_index() == 0)
        {
            group
                .raft
                .trigger()
                .elect(false)
                .await
                .map_err(|error| ClusterError::Raft(error.to_string()))?;
        }
    }
    Ok(())
}

/// A single voter need not wait for an election timeout after a restart.
async fn elect_if_sole_voter(node: &ClusterState) -> Result<(), ClusterError> {
    for group in &node.groups {
        let voters: Vec<NodeId> = group.membership().voters().collect();
        if voters == [node.id] {
            group
                .raft
                .trigger()
                .elect(false)
                .await
                .map_err(|error| ClusterError::Raft(error.to_string()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bootstrap_node_can_confirm_a_bootstrap_vote() {
        let soon = Duration::ZERO;
        let late = BOOTSTRAP_NODE_WAIT;
        let cases = [
            (BootstrapNode::Absent, soon, Step::Join),
            (BootstrapNode::Reports(Source::Founded), late, Step::Keep),
            (BootstrapNode::Reports(Source::Joined), soon, Step::Join),
            (BootstrapNode::Reports(Source::Hello), soon, Step::Ask),
            (BootstrapNode::Reports(Source::Hello), late, Step::Join),
            (BootstrapNode::Silent, soon, Step::Ask),
            (BootstrapNode::Silent, late, Step::Join),
        ];
        for (bootstrap_node, asked, expected) in cases {
            assert_eq!(
                step(bootstrap_node, asked),
                expected,
                "{bootstrap_node:?} {asked:?}"
            );
        }
    }
}
