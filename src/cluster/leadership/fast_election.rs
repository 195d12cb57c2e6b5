//! Fast election: replaces a crashed or slow leader without waiting for its lease and an election
//! timeout.
//!
//! A node finds a peer's process gone when its connections have ended and its address refuses new
//! ones. It then sends all nodes a failure report with its last entry in each group that the peer
//! leads (`Control::Gone`). One report proves nothing, since a firewall may cause the refusal. Once
//! a majority of a group's voters report the same, the leader can commit nothing. Raft is safe even
//! if it is running behind a firewall. Its serving lease stays valid, and `failure_detector` waits
//! for that.
//!
//! A peer that stays behind (`visibility::lag`) or answers late (`congestion`) is reported in the
//! same way. Its heartbeats prevent any other election, and its disk or link may be too slow for a
//! leadership transfer.
//!
//! The voter with the longest log then stands for election as if the leader had transferred to it,
//! and the others drop the lease. Ties go to the preferred leader. All nodes see the same reports
//! and choose the same candidate, so votes do not split. If it loses, the next one that can win
//! tries. A stopping, draining or lagging node stands only if no other can win, since it would lose
//! leadership again at once.
//!
//! A lagging leader still appends, so the first choice may rest on old reports. That candidate must
//! not try again: openraft refuses it without adopting its term, so it would stay ahead of the one
//! that can win.
//!
//! While a voter is gone, a group without a leader is treated as if that voter had led it. openraft
//! grants pre-votes while it is a candidate, so a late attempt can depose the successor and then
//! lose its own election.
//!
//! A silent leader may still be running, so `early_election` waits for its lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::group::placement::preferred_leader;
use crate::protocol::control::{Control, LogEnd, LogEnds};
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::transport::Transport;
use crate::visibility::tracker::Tracker;

use super::congestion::Congestion;
use super::{drain, successor};

/// Interval of checks, and of repeated reports.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time for each of the first `QUICK_ATTEMPTS`. It then doubles, so that an election can finish
/// on any disk.
const ATTEMPT_MS: u64 = 200;
const QUICK_ATTEMPTS: usize = 3;
/// The least time between two attempts.
const VOID_ATTEMPT_MS: u64 = 50;

/// The elections started for one group.
struct Attempts {
    count: usize,
    chosen: NodeId,
    /// The candidate that had this node's vote when the last attempt began.
    voted_for: Option<NodeId>,
    last: Instant,
}

impl Attempts {
    /// Whether the last attempt may still succeed. `voted_for` is the candidate that has this
    /// node's vote.
    fn is_open(&self, candidates: &[NodeId], own: NodeId, voted_for: Option<NodeId>) -> bool {
        let limit_ms = (QUICK_ATTEMPTS..self.count).fold(ATTEMPT_MS, |ms, _| ms.saturating_mul(2));
        let has_lost = self.chosen == own
            && voted_for != self.voted_for
            && voted_for.is_some_and(|other| !candidates.contains(&other));
        let is_void = has_lost || !candidates.contains(&self.chosen);
        self.last.elapsed()
            < Duration::from_millis(if is_void { VOID_ATTEMPT_MS } else { limit_ms })
    }
}

pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let mut attempts: BTreeMap<u16, Attempts> = BTreeMap::new();
    let mut reported: BTreeMap<NodeId, Instant> = BTreeMap::new();
    let mut congestion = Congestion::default();
    loop {
        tokio::select! {
            biased;
            () = node.failure_reports.notify.notified() => {}
            () = sleep_aligned(POLL_INTERVAL) => {}
        }
        let peers = transport.peers().into_iter();
        let refused: Vec<NodeId> = peers
            .filter(|peer| peer.refused)
            .map(|peer| peer.id)
            .collect();
        let slow = node
            .visibility
            .read(Tracker::slow_peers)
            .into_iter()
            .map(|(peer, _)| peer);
        let mut gone: Vec<NodeId> = slow
            .filter(|peer| !refused.contains(peer))
            .chain(refused.iter().copied())
            .collect();
        if std::mem::replace(&mut *node.failure_reports.suspected.lock(), gone.clone()) != gone {
            node.hooks.suspects_changed();
        }
        let congested = congestion.poll(&node);
        gone.extend(&congested);
        gone.sort_unstable();
        gone.dedup();
        node.failure_reports.forget_all_but(&gone);
        reported.retain(|peer, _| gone.contains(peer));
        let gone: Vec<_> = gone
            .into_iter()
            .map(|peer| (peer, leaderless(&node, peer)))
            .collect();
        attempts.retain(|index, _| {
            let mut groups = gone.iter().flat_map(|(_, groups)| groups);
            groups.any(|group| group.index == *index)
        });
        for (gone, leaderless) in gone {
            let counts = refused.contains(&gone)
                && node.meta.member(gone).is_some_and(|member| member.alive);
            let mark_if_congested = || {
                if congested.contains(&gone) && is_reported_by_majority(&node, gone) {
                    node.track(|tracker| tracker.mark_slow(gone));
                }
            };
            if leaderless.is_empty() && !counts {
                // The successor's election can overtake its report.
                mark_if_congested();
                continue;
            }
            if refused.contains(&gone) {
                node.failure_reports.congested.lock().remove(&gone);
            } else if congestion.was_late(gone) {
                node.failure_reports
                    .congested
                    .lock()
                    .insert(gone, Instant::now());
            }
            // An aligned poll can come before a whole interval has passed.
            if reported
                .get(&gone)
                .is_none_or(|at| at.elapsed() >= POLL_INTERVAL / 2)
            {
                reported.insert(gone, Instant::now());
                let log_ends = log_ends(&leaderless).await;
                node.failure_reports.record(node.id, gone, log_ends.clone());
                transport.broadcast_control(&Control::Gone {
                    node: gone,
                    log_ends,
                });
            }
            if counts {
                node.link_notify.notify_one();
            }
            let reports = node.failure_reports.of(gone);
            mark_if_congested();
            for group in leaderless {
                replace_leader(&node, group, gone, &reports, &mut attempts);
            }
        }
    }
}

/// Whether a peer's process is gone, according to this node and a majority of the `meta` voters.
pub(crate) fn is_gone(node: &ClusterState, peer: NodeId) -> bool {
    let refused = |transport: &Arc<Transport>| {
        transport
            .peers()
            .iter()
            .any(|known| known.id == peer && known.refused)
    };
    node.transport.as_ref().is_some_and(refused) && is_reported_by_majority(node, peer)
}

fn is_reported_by_majority(node: &ClusterState, peer: NodeId) -> bool {
    let voters = node.meta_group().membership().voters().collect();
    is_majority(&voters, peer, |voter| {
        node.failure_reports.of(peer).contains_key(&voter)
    })
}

/// Whether a majority of the voters report `gone`. A report from that node itself does not count.
fn is_majority(voters: &BTreeSet<NodeId>, gone: NodeId, reported: impl Fn(NodeId) -> bool) -> bool {
    voters
        .iter()
        .filter(|voter| **voter != gone && reported(**voter))
        .count()
        * 2
        > voters.len()
}

/// The groups in which this node votes, and which the peer leads as far as this node knows. A group
/// without a leader counts if the peer is one of its voters.
fn leaderless(node: &ClusterState, gone: NodeId) -> Vec<&Arc<Group>> {
    let needs_successor = |group: &&Arc<Group>| {
        group.may_vote()
            && group.read_metrics(|metrics| {
                let votes = |id| metrics.membership_config.voters().any(|voter| voter == id);
                votes(node.id)
                    && metrics
                        .current_leader
                        .map_or_else(|| votes(gone), |leader| leader == gone)
            })
    };
    node.groups.iter().filter(needs_successor).collect()
}

async fn log_ends(groups: &[&Arc<Group>]) -> LogEnds {
    let mut log_ends = LogEnds::new();
    for group in groups {
        if let Ok(last) = group.last_entry().await {
            log_ends.insert(
                group.index,
                last.map(|(term, index)| LogEnd { term, index }),
            );
        }
    }
    log_ends
}

/// Starts the successor's election, if enough reports have arrived to choose one.
fn replace_leader(
    node: &ClusterState,
    group: &Arc<Group>,
    gone: NodeId,
    reports: &BTreeMap<NodeId, LogEnds>,
    attempts: &mut BTreeMap<u16, Attempts>,
) {
    let metrics = group.metrics();
    let voters: BTreeSet<NodeId> = metrics.membership_config.voters().collect();
    let ends = reports
        .iter()
        .filter_map(|(from, log_ends)| Some((*from, *log_ends.get(&group.index)?)));
    let is_last_choice =
        |voter| drain::is_draining(node, voter) || successor::is_lagging(node, voter);
    let candidates = candidates(group.index, &voters, gone, &ends.collect(), is_last_choice);
    if candidates.is_empty() {
        return;
    }
    let voted_for = (!metrics.vote.is_committed()).then_some(metrics.vote.leader_id.node_id);
    let attempt = |count, chosen| Attempts {
        count,
        chosen,
        voted_for,
        last: Instant::now(),
    };
    let count = match (attempts.get(&group.index), voted_for) {
        (Some(tried), _) if tried.is_open(&candidates, node.id, voted_for) => return,
        (Some(tried), _) => tried.count,
        // An election is in progress, perhaps for a leadership transfer, and gets its time.
        (None, Some(standing)) => {
            let count = usize::from(candidates.contains(&standing));
            attempts.insert(group.index, attempt(count, standing));
            return;
        }
        (None, None) => 0,
    };
    let chosen = candidates[count % candidates.len()];
    attempts.insert(group.index, attempt(count + 1, chosen));
    if chosen == node.id {
        let why = if metrics.current_leader.is_none() {
            "the group has no leader and a voter is gone"
        } else if node.is_connected_to(gone) {
            "the leader is lagging"
        } else {
            "the leader's process is gone"
        };
        tracing::info!(
            group = group.name(),
            gone = node.name_of(gone),
            "{why}; standing for election"
        );
    }
    let group = Arc::clone(group);
    // The successor first waits for its own log to be flushed.
    tokio::spawn(async move { group.replace_leader(gone, chosen).await });
}

/// The candidates that can win, in the order in which they stand. Empty until a majority of the
/// voters report the leader gone.
fn candidates(
    group: u16,
    voters: &BTreeSet<NodeId>,
    gone: NodeId,
    ends: &BTreeMap<NodeId, Option<LogEnd>>,
    drains: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let mut candidates: Vec<NodeId> = voters
        .iter()
        .copied()
        .filter(|voter| *voter != gone && ends.contains_key(voter))
        .collect();
    if candidates.len() * 2 <= voters.len() {
        return Vec::new();
    }
    let alive: BTreeSet<NodeId> = candidates.iter().copied().collect();
    let preferred = preferred_leader(group, &alive);
    let end = |voter: NodeId| ends.get(&voter).copied().flatten();
    // A candidate can win if a majority's logs are no longer than its own.
    let can_win = |voter: NodeId| {
        alive
            .iter()
            .filter(|other| end(**other) <= end(voter))
            .count()
            * 2
            > voters.len()
    };
    candidates.retain(|voter| can_win(*voter));
    candidates.sort_by_key(|&voter| {
        (
            drains(voter),
            std::cmp::Reverse(end(voter)),
            Some(voter) != preferred,
            voter,
        )
    });
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(of: &[(NodeId, u64, u64)]) -> BTreeMap<NodeId, Option<LogEnd>> {
        of.iter()
            .map(|&(node, term, index)| (node, Some(LogEnd { term, index })))
            .collect()
    }

    #[test]
    fn a_majority_of_the_voters_must_say_that_the_leader_is_gone() {
        let three: BTreeSet<NodeId> = [1, 2, 3].into();
        let five: BTreeSet<NodeId> = [1, 2, 3, 4, 5].into();
        let cases: [(&BTreeSet<NodeId>, &[NodeId], usize); 7] = [
            (&three, &[2], 0),
            (&three, &[2, 3], 2),
            // Reports from the leader itself and from non-voters do not count.
            (&three, &[1, 2], 0),
            (&three, &[2, 7, 8], 0),
            (&five, &[2, 3], 0),
            (&five, &[2, 3, 4], 3),
            (&five, &[2, 3, 4, 5], 4),
        ];
        for (voters, reported_by, expected) in cases {
            let ends = reported_by.iter().map(|node| (*node, None)).collect();
            assert_eq!(
                candidates(1, voters, 1, &ends, |_| false).len(),
                expected,
                "{voters:?} {reported_by:?}"
            );
            assert_eq!(
                is_majority(voters, 1, |voter| reported_by.contains(&voter)),
                expected > 0,
                "{voters:?} {reported_by:?}"
            );
        }
    }

    #[test]
    fn only_a_voter_that_can_win_stands_and_ties_go_to_the_preferred_one() {
        let voters: BTreeSet<NodeId> = [1, 2, 3].into();
        assert_eq!(
            candidates(4, &voters, 1, &ends(&[(2, 5, 9), (3, 5, 10)]), |_| false),
            [3]
        );
        assert_eq!(
            candidates(4, &voters, 1, &ends(&[(2, 6, 1), (3, 5, 10)]), |_| false),
            [2]
        );
        // Groups 4 and 5 prefer different nodes among the two that remain.
        assert_eq!(
            candidates(4, &voters, 1, &ends(&[(2, 5, 9), (3, 5, 9)]), |_| false),
            [2, 3]
        );
        assert_eq!(
            candidates(5, &voters, 1, &ends(&[(2, 5, 9), (3, 5, 9)]), |_| false),
            [3, 2]
        );
    }

    #[test]
    fn an_attempt_ends_early_only_if_it_cannot_succeed_and_later_ones_get_more_time() {
        let attempt = |count, age_ms| Attempts {
            count,
            chosen: 2,
            voted_for: None,
            last: Instant::now() - Duration::from_millis(age_ms),
        };
        let last = QUICK_ATTEMPTS + 3;
        assert!(attempt(last + 1, 2_000).is_open(&[2], 2, Some(2)));
        assert!(!attempt(last, 2_000).is_open(&[2], 2, Some(2)));
        assert!(
            attempt(last, 300).is_open(&[2], 2, Some(2))
                && !attempt(1, 300).is_open(&[2], 2, Some(2))
        );
        assert!(
            attempt(last + 1, 300).is_open(&[2, 3], 2, Some(3)),
            "the other candidate can win"
        );
        assert!(
            !attempt(last, 300).is_open(&[2], 2, Some(3)),
            "it lost to one that cannot win"
        );
        assert!(
            !attempt(last, 300).is_open(&[3], 3, None),
            "newer reports rule the candidate out"
        );
    }

    #[test]
    fn a_draining_node_is_a_candidate_only_if_no_other_can_be_elected() {
        let three: BTreeSet<NodeId> = [1, 2, 3].into();
        let drains = |voter| voter == 2;
        assert_eq!(
            candidates(4, &three, 1, &ends(&[(2, 5, 9), (3, 5, 9)]), drains),
            [3, 2]
        );
        // Without the vote of 2, which holds more, 3 has no majority.
        assert_eq!(
            candidates(4, &three, 1, &ends(&[(2, 5, 10), (3, 5, 9)]), drains),
            [2]
        );
        let five: BTreeSet<NodeId> = [1, 2, 3, 4, 5].into();
        let ends = ends(&[(2, 5, 10), (3, 5, 9), (4, 5, 9), (5, 5, 8)]);
        assert_eq!(
            candidates(4, &five, 1, &ends, drains)
                .first()
                .copied()
                .map(drains),
            Some(false)
        );
    }
}
