//! Delays a requested stop while the majority needs this node, for at most
//! `MembershipPolicy::majority_wait`. The node keeps serving meanwhile.
//!
//! Nodes that are asked to stop together must not each count on the other. So a node takes a ticket
//! above all that it knows, and decides only when its peers have read it. It then counts on the
//! peers with a later ticket, which wait for it, and not on those with an earlier one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::env::clock::{monotonic_ms, wall_ms};
use crate::group::placement::VOTERS_MIN;
use crate::leadership::drain;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::peers::StopRequest;
use crate::state::queries::leaderless;
use crate::transport::Transport;

use super::node_info;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A cluster that has not served for this long loses nothing by the stop.
const OUTAGE_MS: u64 = 5_000;
/// Older protocols have no `StopRequest`, and do not distinguish a stop from a drain.
const STOP_REQUESTS_SINCE: u16 = 10;

/// Resolves when this node may stop.
pub(crate) async fn wait(node: &ClusterState) {
    let Some((limit, transport)) = node.policy.majority_wait.zip(node.transport.as_deref()) else {
        return;
    };
    if timeout(limit, wait_without_limit(node, transport, limit))
        .await
        .is_err()
    {
        tracing::warn!(
            limit_s = limit.as_secs(),
            "the wait has reached its limit; stopping although the majority needs this node"
        );
    }
    // No peer may count on this node any more, whatever its ticket.
    publish(node, &StopRequest::default());
}

async fn wait_without_limit(node: &ClusterState, transport: &Transport, limit: Duration) {
    let known = peers(node, transport, 0).into_values();
    let last = known.filter_map(|peer| peer.ticket).max().unwrap_or(0);
    let mut request = StopRequest {
        ticket: last.saturating_add(1),
        missing: Vec::new(),
    };
    publish(node, &request);
    let published_ms = monotonic_ms();
    let is_unread = |peer: NodeId| {
        transport.connected(peer)
            && drain::is_responsive(node, peer)
            && transport.messages_read_ms(peer) <= published_ms
    };
    while transport.peer_ids().into_iter().any(is_unread) {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        // Before the first decision too, because the peers' tickets arrive on other connections.
        sleep(POLL_INTERVAL).await;
        let own = (request.ticket, node.id);
        let now = peers(node, transport, published_ms);
        let missing = missing_voters(own, &now, &voter_sets(node));
        if missing.is_empty() || is_in_outage(node) {
            return;
        }
        let mut names: Vec<String> = missing.into_iter().map(|id| node.name_of(id)).collect();
        names.sort_unstable();
        if names != request.missing {
            tracing::warn!(
                waiting_for = names.join(", "),
                limit_s = limit.as_secs(),
                "the majority needs this node; it keeps serving, and stops when another voter is ready"
            );
            request.missing = names;
            publish(node, &request);
        }
    }
}

fn publish(node: &ClusterState, request: &StopRequest) {
    *node.operator.stop_request.lock() = Some(request.clone());
    node_info::broadcast(node);
}

fn is_in_outage(node: &ClusterState) -> bool {
    let is_long = |(_, since_ms): (String, u64)| wall_ms().saturating_sub(since_ms) >= OUTAGE_MS;
    node.waiting().is_some_and(is_long)
        && (node.is_minority()
            || leaderless(node).is_some()
            || node
                .groups
                .iter()
                .any(|group| node.leader_lacks_majority(group)))
}

/// Another member.
#[derive(Debug, Clone, Copy)]
struct Peer {
    /// It is connected, or `meta` has not yet declared it dead.
    may_run: bool,
    /// It has read this node's ticket, still answers, has caught up, and has its data and so its
    /// votes.
    is_ready: bool,
    /// See `StopRequest::ticket`.
    ticket: Option<u64>,
}

/// `published_ms` is when this node sent its ticket.
fn peers(node: &ClusterState, transport: &Transport, published_ms: u64) -> BTreeMap<NodeId, Peer> {
    let ticket = |id: NodeId| {
        if transport.version(id) < STOP_REQUESTS_SINCE {
            return drain::is_draining(node, id).then_some(0);
        }
        let peer_info = node.operator.peer_info.lock();
        Some(peer_info.get(&id)?.stop.as_ref()?.ticket)
    };
    let is_ready = |id: NodeId| {
        let has_data = !node.refills.lock().is_empty(id, monotonic_ms());
        has_data
            && transport.connected(id)
            && transport.messages_read_ms(id) > published_ms
            && drain::is_responsive(node, id)
            && node.visibility.read(|tracker| tracker.is_peer_serving(id))
    };
    let members = node.meta.members().into_iter();
    members
        .filter(|(id, _)| *id != node.id)
        .map(|(id, member)| {
            let peer = Peer {
                may_run: member.alive || transport.connected(id),
                is_ready: is_ready(id),
                ticket: ticket(id),
            };
            (id, peer)
        })
        .collect()
}

/// The voters of all groups. During a membership change, a group has two sets.
fn voter_sets(node: &ClusterState) -> Vec<BTreeSet<NodeId>> {
    let groups = node.groups.iter();
    groups
        .flat_map(|group| group.membership().membership().get_joint_config().clone())
        .collect()
}

/// The peers that the node with this ticket and id waits for. Empty if it may stop.
fn missing_voters(
    own @ (_, own_id): (u64, NodeId),
    peers: &BTreeMap<NodeId, Peer>,
    voter_sets: &[BTreeSet<NodeId>],
) -> BTreeSet<NodeId> {
    let mut missing = BTreeSet::new();
    let all_stop = peers
        .values()
        .all(|peer| peer.ticket.is_some() || !peer.may_run);
    if all_stop || peers.len() + 1 < VOTERS_MIN {
        return missing;
    }
    for voters in voter_sets.iter().filter(|set| set.contains(&own_id)) {
        // A group with too few voters waits for a learner's promotion.
        let candidates = peers
            .iter()
            .filter(|(id, _)| voters.contains(id) || voters.len() < VOTERS_MIN);
        let (staying, away): (Vec<_>, Vec<_>) = candidates.partition(|(id, peer)| {
            voters.contains(id)
                && peer.is_ready
                && peer.ticket.is_none_or(|ticket| (ticket, **id) > own)
        });
        if staying.len() * 2 <= voters.len() {
            missing.extend(away.into_iter().map(|(id, _)| *id));
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This node has id 0 and ticket 5, and its peers count from 1. A peer is ready (`r`), dead
    /// (`d`), catching up (`c`), or ready with a ticket (a digit).
    fn missing(peers: &str, voter_sets: &[&[NodeId]]) -> Vec<NodeId> {
        let peer = |state: char| Peer {
            may_run: state != 'd',
            is_ready: !"dc".contains(state),
            ticket: state.to_digit(10).map(u64::from),
        };
        let peers = (1..).zip(peers.chars().map(peer)).collect();
        let sets: Vec<BTreeSet<NodeId>> = voter_sets
            .iter()
            .map(|set| set.iter().copied().collect())
            .collect();
        missing_voters((5, 0), &peers, &sets).into_iter().collect()
    }

    const THREE: &[NodeId] = &[0, 1, 2];
    const FIVE: &[NodeId] = &[0, 1, 2, 3, 4];

    #[test]
    fn a_voter_waits_unless_the_other_ready_voters_are_a_majority() {
        assert!(missing("rr", &[THREE]).is_empty());
        assert_eq!(missing("dr", &[THREE]), [1]);
        assert_eq!(missing("rc", &[THREE]), [2]);
        assert!(missing("drrr", &[FIVE]).is_empty());
        assert_eq!(missing("drcr", &[FIVE]), [1, 3]);
        assert_eq!(missing("drrd", &[FIVE, THREE]), [1, 4]);
        assert_eq!(missing("rr", &[&[0, 1]]), [2], "a learner");
        assert!(missing("drr", &[&[1, 2, 3]]).is_empty(), "not a voter");
    }

    #[test]
    fn of_two_stopping_nodes_the_later_ticket_waits() {
        assert_eq!(missing("4r", &[THREE]), [1]);
        assert_eq!(missing("0r", &[THREE]), [1]);
        assert!(missing("6r", &[THREE]).is_empty());
        assert!(
            missing("5r", &[THREE]).is_empty(),
            "the lower id goes first"
        );
    }

    #[test]
    fn nothing_waits_if_all_nodes_stop_or_there_are_fewer_than_three() {
        assert!(missing("12", &[THREE]).is_empty());
        assert!(missing("d7", &[THREE]).is_empty());
        assert!(missing("r", &[&[0, 1]]).is_empty());
        assert!(missing("", &[&[0]]).is_empty());
    }
}
