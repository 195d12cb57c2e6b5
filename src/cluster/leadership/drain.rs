//! Drain: moves leadership off a node that is stopping or draining.
//!
//! The node keeps replicating and voting. It transfers the groups it leads, and stands for election
//! only if a group has had no leader for `LEADERLESS_ELECTIONS` timeouts. It notifies its peers, so
//! that they transfer nothing to it. The drain state is not persisted.

use std::sync::Arc;
use std::time::Duration;

use crate::env::clock::{monotonic_ms, sleep_aligned};
use crate::group::Group;
use crate::protocol::control::Control;
use crate::replica::NodeId;
use crate::replica::meta::MetaCommand;
use crate::state::ClusterState;
use crate::state::queries::propose_meta;
use crate::transport::QUIET_MS;

use super::successor::is_lagging;

/// Interval of leadership checks. A transfer that did not complete is repeated.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(20);
/// The drain is announced every `ANNOUNCE_MS`. Peers forget it after `FORGET_MS` without an
/// announcement.
const ANNOUNCE_MS: u64 = 1_000;
const FORGET_MS: u64 = 5_000;
/// A draining node stands for election after this many maximum election timeouts without a leader.
const LEADERLESS_ELECTIONS: u64 = 3;
/// Interval at which the shutdown is proposed until it is applied.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps this node from leading while it drains or stops. Runs until the node stops.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let mut announced_ms = None;
    let mut asked = vec![None; node.groups.len()];
    loop {
        let draining = node.is_draining_or_stopping();
        let now_ms = monotonic_ms();
        for group in &node.groups {
            let leaderless = group.view().leaderless_ms(now_ms)
                > node.settings.election_max_ms * LEADERLESS_ELECTIONS;
            group.set_may_lead(!draining || leaderless);
        }
        if draining {
            hand_over_once(&node, &mut asked, now_ms).await;
        }
        if announced_ms.is_some_and(|announced| announced + ANNOUNCE_MS <= now_ms)
            || draining != announced_ms.is_some()
        {
            announced_ms = draining.then_some(now_ms);
            if let Some(transport) = &node.transport {
                transport.broadcast_control(&Control::Draining { draining });
            }
        }
        tokio::select! {
            biased;
            () = sleep_aligned(POLL_INTERVAL) => {}
            () = node.drain_notify.notified() => {}
        }
    }
}

/// Records whether a peer is draining.
pub(crate) fn on_message(node: &ClusterState, from: NodeId, draining: bool) {
    let incarnation = node.meta.member(from).map(|member| member.incarnation);
    let mut peers = node.draining_peers.lock();
    if draining {
        peers.insert(from, (monotonic_ms(), incarnation));
    } else {
        peers.remove(&from);
    }
}

/// Whether a member, which may be this node, is draining or stopping.
pub(crate) fn is_draining(node: &ClusterState, member: NodeId) -> bool {
    if member == node.id {
        return node.is_draining_or_stopping();
    }
    // An announcement applies to one incarnation, not to a process that replaces it.
    let incarnation = node.meta.member(member).map(|member| member.incarnation);
    let announced = node.draining_peers.lock().get(&member).copied();
    announced.is_some_and(|(announced_ms, of)| {
        of == incarnation && monotonic_ms().saturating_sub(announced_ms) < FORGET_MS
    })
}

/// Waits until this node leads no group that another node could lead, and each new leader has
/// committed an entry. Until then nothing else commits, so disconnected clients would only wait on
/// other nodes.
pub(crate) async fn hand_over(node: &ClusterState) {
    if node.transport.is_none() {
        return;
    }
    node.drain_notify.notify_one();
    let in_between = |group: &Group| {
        let view = group.view();
        !group.is_leader() && (view.reachable_leader().is_none() || !view.caught_up)
    };
    while node
        .groups
        .iter()
        .any(|group| successor(node, group).is_some() || in_between(group))
    {
        tokio::time::sleep(POLL).await;
    }
}

/// A leadership transfer that was requested in `term`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Successor {
    term: u64,
    to: NodeId,
    since_ms: u64,
}

impl Successor {
    /// Picks the transfer target. Keeps the previous one for `patience_ms` if it `is_able` to lead:
    /// two targets would be candidates in the same term and could split the vote, which costs an
    /// election timeout.
    fn next(
        before: Option<Self>,
        now: Self,
        patience_ms: u64,
        is_able: impl Fn(NodeId) -> bool,
    ) -> Self {
        let goes_on = |before: &Self| {
            before.term == now.term
                && now.since_ms - before.since_ms < patience_ms
                && is_able(before.to)
        };
        before.filter(goes_on).unwrap_or(now)
    }
}

async fn hand_over_once(node: &ClusterState, asked: &mut [Option<Successor>], now_ms: u64) {
    for (group, asked) in node.groups.iter().zip(asked) {
        let Some(best) = successor(node, group) else {
            continue;
        };
        let now = Successor {
            term: group.metrics().current_term,
            to: best,
            since_ms: now_ms,
        };
        // The successor waits up to the minimum election timeout for its log to be flushed.
        let next = Successor::next(*asked, now, node.settings.election_min_ms, |peer| {
            is_able(node, peer)
        });
        *asked = Some(next);
        if let Err(error) = group.raft.trigger().transfer_leader(next.to).await {
            tracing::debug!(group = group.name(), %error, "leadership transfer failed");
        }
    }
}

fn is_able(node: &ClusterState, peer: NodeId) -> bool {
    node.transport
        .as_ref()
        .is_some_and(|transport| transport.connected(peer))
        && !is_draining(node, peer)
}

/// Whether a peer has not missed a ping.
pub(crate) fn is_responsive(node: &ClusterState, peer: NodeId) -> bool {
    node.transport
        .as_ref()
        .and_then(|transport| transport.silent_ms(peer))
        .is_some_and(|silent| silent <= QUIET_MS)
}

/// Skips draining peers. Otherwise nodes that all drain would pass leadership around forever. A
/// silent or lagging peer is the last choice.
pub(crate) fn successor(node: &ClusterState, group: &Group) -> Option<NodeId> {
    group
        .successor(|peer| {
            is_able(node, peer) && is_responsive(node, peer) && !is_lagging(node, peer)
        })
        .or_else(|| group.successor(|peer| is_able(node, peer)))
}

/// Proposes the end of this node's incarnation, so that peers need not detect it. Returns when that
/// is applied locally.
pub(crate) async fn announce_shutdown(node: &ClusterState) {
    let mut meta_changed = node.meta.watch();
    node.resign();
    loop {
        meta_changed.borrow_and_update();
        let incarnation = node.incarnation();
        if node.meta.is_dead(node.id, incarnation) {
            return;
        }
        propose_meta(
            node,
            vec![MetaCommand::NodeDown {
                node: node.id,
                incarnation,
            }],
        )
        .await;
        let _ = tokio::time::timeout(ANNOUNCE_INTERVAL, meta_changed.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leadership_transfer_keeps_its_target_until_the_timeout() {
        let asked = |term, to, since_ms| Successor { term, to, since_ms };
        let next = |before, now| Successor::next(Some(before), now, 600, |peer| peer != 9);
        assert_eq!(
            Successor::next(None, asked(1, 2, 5), 600, |_| true),
            asked(1, 2, 5)
        );
        assert_eq!(
            next(asked(1, 2, 5), asked(1, 3, 604)),
            asked(1, 2, 5),
            "another has caught up meanwhile"
        );
        assert_eq!(
            next(asked(1, 2, 5), asked(1, 3, 605)),
            asked(1, 3, 605),
            "it had its time"
        );
        assert_eq!(
            next(asked(1, 2, 5), asked(2, 3, 6)),
            asked(2, 3, 6),
            "of another term"
        );
        assert_eq!(
            next(asked(1, 9, 5), asked(1, 3, 6)),
            asked(1, 3, 6),
            "out of reach"
        );
    }
}
