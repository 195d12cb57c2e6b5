//! Finds a leader whose links cannot carry the traffic of its shards. Such a leader delays commits
//! for all replicas alike, so `visibility::lag` finds nobody behind.
//!
//! Lease requests and pings wait behind the data. A node suspects a leader whose answers stay late
//! while commands wait for it, and another peer answers promptly. If a majority does,
//! `fast_election` replaces the leader, and it counts as lagging. If only one node does, either end
//! may be the slow one. That node then asks the leader to hand the shard to a third, which is
//! harmless if the leader was not the cause. If it was, its link to the new leader becomes late
//! too. It then gives up its serving lease, so that acknowledgements do not also wait until it has
//! fallen behind as a follower.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::env::clock::monotonic_ms;
use crate::group::Group;
use crate::protocol::control::Control;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::visibility::lag::behind_ms;
use crate::visibility::tracker::Tracker;

use super::{drain, successor, transfer};

/// The least time between two samples.
const SAMPLE_MS: u64 = 90;
/// A link is congested if its last sample is late, and `LATE_MIN` of the last `SAMPLES` are. They
/// need not be consecutive, because a submitter's window lets the link drain between large batches.
const SAMPLES: u32 = 14;
const LATE_MIN: u32 = 5;
/// A link is prompt if none of its last samples is late.
const PROMPT_SAMPLES: u32 = 7;
/// How long a node waits for a majority before it asks for a handover.
const MAJORITY_WAIT_MS: u64 = 150;
/// A suspicion that returns within this time does not wait again. The delay falls after each large
/// frame.
const SUSPICION_GAP_MS: u64 = 1_000;
/// The pause after that request, so that a slow sender does not keep the leadership moving.
const HANDOVER_INTERVAL_MS: u64 = 20_000;
/// The pause ends when no link has been late for this long, because a later congestion can have
/// another cause.
const RECOVERED_MS: u64 = 5_000;
/// For how long after that request a late link to the successor is taken to have the same cause.
const SUCCESSOR_WATCH_MS: u64 = 1_500;

#[derive(Debug, Clone, Copy)]
struct Link {
    peer: NodeId,
    /// The age of the newest lease request that it answered, or the delay of the message link if
    /// that is more.
    answer_ms: u64,
    silent_ms: u64,
}

fn links(node: &ClusterState) -> Vec<Link> {
    let Some(transport) = &node.transport else {
        return Vec::new();
    };
    let answers = node.visibility.read(Tracker::answers);
    let now_ms = monotonic_ms();
    let link = |(peer, answered_ms): (NodeId, u64)| {
        let answer_ms = now_ms
            .saturating_sub(answered_ms)
            .max(transport.message_delay_ms(peer).unwrap_or(0));
        Some(Link {
            peer,
            answer_ms,
            silent_ms: transport.silent_ms(peer)?,
        })
    };
    answers.into_iter().filter_map(link).collect()
}

/// The shards that a peer leads, and in which a command of this node has waited for long.
fn stalled_shards(node: &ClusterState, leader: NodeId) -> impl Iterator<Item = &Group> {
    let due_ms = monotonic_ms().saturating_sub(behind_ms(node.settings.serving_lease_ms()));
    let stalled = node.shards.iter().filter(move |shard| {
        shard
            .submitter
            .oldest_ms()
            .is_some_and(|at_ms| at_ms <= due_ms)
    });
    stalled
        .filter_map(|shard| node.group_of(shard.id))
        .map(|group| &**group)
        .filter(move |group| group.view().leader == Some(leader))
}

/// Handles a peer's request to hand over a group, because its link to the leader is congested. The
/// successor passes a copy on, since the request itself may wait on that link.
pub(crate) fn on_request(node: &Arc<ClusterState>, group: u16, to: NodeId) {
    let Some(view) = node
        .groups
        .get(usize::from(group))
        .map(|group| group.view())
    else {
        return;
    };
    if to == node.id {
        if let Some((transport, leader)) = node
            .transport
            .as_ref()
            .zip(view.leader.filter(|leader| *leader != to))
        {
            transport.send_urgent_control(leader, Control::Congested { group, to });
        }
    } else if view.leads && node.meta.member(to).is_some() {
        node.failure_reports.successors.lock().insert(to);
        transfer::on_request(node, group, Some(to));
    }
}

/// The recent delays of the links to the peers.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    sampled_ms: u64,
    peers: BTreeMap<NodeId, History>,
    /// When this node began to suspect a leader, and when it last did.
    suspected_ms: Option<(u64, u64)>,
    next_handover_ms: u64,
    /// When a link was last late.
    late_ms: u64,
    /// The peers to which this node was asked to hand shards, and when.
    successors: BTreeMap<NodeId, u64>,
}

#[derive(Debug, Clone, Copy)]
struct History {
    /// The link's usual delay, so that distance does not count as congestion. It rises slowly.
    floor_ms: u64,
    /// One bit per sample, the newest lowest.
    late: u32,
    is_heard: bool,
}

impl History {
    fn is_prompt(&self) -> bool {
        self.late.trailing_zeros() >= PROMPT_SAMPLES
    }
}

impl Congestion {
    /// Returns the peers that this node would replace as leaders. Call it every 0.1 s or more
    /// often.
    pub(super) fn poll(&mut self, node: &ClusterState) -> Vec<NodeId> {
        let now_ms = monotonic_ms();
        if now_ms - self.sampled_ms >= SAMPLE_MS {
            self.sampled_ms = now_ms;
            self.sample(&links(node), node.settings.serving_lease_ms());
            let successors = std::mem::take(&mut *node.failure_reports.successors.lock());
            self.successors
                .extend(successors.into_iter().map(|to| (to, now_ms)));
            if self.is_slow_end(now_ms) {
                tracing::warn!(
                    "this node's link is congested whichever node leads; giving up its serving lease"
                );
                node.track(|tracker| {
                    tracker.withdraw();
                    self.peers
                        .keys()
                        .for_each(|peer| node.request_lease(tracker, *peer));
                });
            }
        }
        // A node without commands of its own confirms another's report, if its link agrees.
        let is_reported = |peer| {
            node.failure_reports
                .of(peer)
                .keys()
                .any(|by| *by != node.id)
        };
        let suspects: Vec<NodeId> = self
            .congested()
            .filter(|peer| stalled_shards(node, *peer).next().is_some() || is_reported(*peer))
            .collect();
        if !suspects.is_empty()
            && self.suspect(now_ms) >= MAJORITY_WAIT_MS
            && now_ms >= self.next_handover_ms
            && suspects
                .iter()
                .any(|leader| self.ask_for_handover(node, *leader))
        {
            self.next_handover_ms = now_ms + HANDOVER_INTERVAL_MS;
        }
        suspects
    }

    /// Whether enough of the recent samples of a link are late for it to be congested.
    pub(super) fn was_late(&self, peer: NodeId) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|history| history.late.count_ones() >= LATE_MIN)
    }

    /// Records a suspicion, and returns for how long it has lasted.
    fn suspect(&mut self, now_ms: u64) -> u64 {
        let recent = self
            .suspected_ms
            .filter(|(_, last_ms)| now_ms - last_ms <= SUSPICION_GAP_MS);
        let since_ms = recent.map_or(now_ms, |(since_ms, _)| since_ms);
        self.suspected_ms = Some((since_ms, now_ms));
        now_ms - since_ms
    }

    /// Returns whether a request was sent. A broken link needs a relay instead.
    fn ask_for_handover(&self, node: &ClusterState, leader: NodeId) -> bool {
        let Some(transport) = node
            .transport
            .as_ref()
            .filter(|transport| transport.message_delay_ms(leader).is_some())
        else {
            return false;
        };
        let is_fit = |voter: &NodeId| {
            self.peers.get(voter).is_some_and(History::is_prompt)
                && !drain::is_draining(node, *voter)
                && !successor::is_lagging(node, *voter)
        };
        let mut has_asked = false;
        for group in stalled_shards(node, leader) {
            let Some(to) = group.membership().voters().find(is_fit) else {
                continue;
            };
            tracing::warn!(
                group = group.name(),
                leader = node.name_of(leader),
                to = node.name_of(to),
                "the link to the leader is congested; asking it to transfer leadership"
            );
            for receiver in [leader, to] {
                has_asked |= transport.send_urgent_control(
                    receiver,
                    Control::Congested {
                        group: group.index,
                        to,
                    },
                );
            }
        }
        has_asked
    }

    fn sample(&mut self, links: &[Link], lease_ms: u64) {
        let next = |link: &Link| {
            let before = self.peers.get(&link.peer);
            let floor_ms = before.map_or(link.answer_ms, |before| {
                link.answer_ms.min(before.floor_ms + 1)
            });
            let late = before.map_or(0, |before| before.late << 1)
                | u32::from(link.answer_ms > floor_ms + lease_ms / 3);
            (
                link.peer,
                History {
                    floor_ms,
                    late: late & ((1 << SAMPLES) - 1),
                    is_heard: link.silent_ms <= lease_ms * 2 / 3,
                },
            )
        };
        self.peers = links.iter().map(next).collect();
        if self.peers.values().any(|history| history.late & 1 == 1) {
            self.late_ms = self.sampled_ms;
        } else if self.sampled_ms - self.late_ms >= RECOVERED_MS {
            self.next_handover_ms = 0;
        }
    }

    /// Whether the link to a successor was late in the last two samples, so that this node is the
    /// slow end of the reported link.
    fn is_slow_end(&mut self, now_ms: u64) -> bool {
        self.successors
            .retain(|_, asked_ms| now_ms - *asked_ms <= SUCCESSOR_WATCH_MS);
        let is_late = |peer: &NodeId| {
            self.peers
                .get(peer)
                .is_some_and(|history| history.is_heard && history.late & 0b11 == 0b11)
        };
        let is_slow_end = self.successors.keys().any(is_late);
        if is_slow_end {
            self.successors.clear();
        }
        is_slow_end
    }

    /// Empty unless some link is prompt, because otherwise this node is the slow one, or all are
    /// busy. A silent peer is left to `early_election`.
    fn congested(&self) -> impl Iterator<Item = NodeId> {
        let has_prompt_link = self.peers.values().any(History::is_prompt);
        let is_congested = |history: &History| {
            history.is_heard && history.late & 1 == 1 && history.late.count_ones() >= LATE_MIN
        };
        self.peers
            .iter()
            .filter(move |(_, history)| has_prompt_link && is_congested(history))
            .map(|(peer, _)| *peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_MS: u64 = 750;

    /// Whether peer 2 is congested after these ages of its answers, and of those of peer 3.
    fn is_congested(ages_ms: &[u64], others_ms: u64, silent_ms: u64) -> bool {
        let mut congestion = Congestion::default();
        for (index, answer_ms) in ages_ms.iter().copied().enumerate() {
            let other = Link {
                peer: 3,
                answer_ms: if index == 0 { 50 } else { others_ms },
                silent_ms: 0,
            };
            congestion.sample(
                &[
                    Link {
                        peer: 2,
                        answer_ms,
                        silent_ms,
                    },
                    other,
                ],
                LEASE_MS,
            );
        }
        congestion.congested().any(|peer| peer == 2)
    }

    #[test]
    fn a_suspicion_outlasts_a_short_gap() {
        let mut congestion = Congestion::default();
        assert_eq!(
            [100, 200, 900, 2_000].map(|now_ms| congestion.suspect(now_ms)),
            [0, 100, 800, 0]
        );
    }

    #[test]
    fn a_node_may_ask_for_another_handover_once_its_links_have_recovered() {
        let mut congestion = Congestion {
            next_handover_ms: HANDOVER_INTERVAL_MS,
            ..Congestion::default()
        };
        let may_ask = |(now_ms, answer_ms)| {
            congestion.sampled_ms = now_ms;
            let link = Link {
                peer: 2,
                answer_ms,
                silent_ms: 0,
            };
            congestion.sample(&[link], LEASE_MS);
            now_ms >= congestion.next_handover_ms
        };
        assert_eq!(
            [(0, 50), (6_000, 900), (10_900, 50), (11_000, 50)].map(may_ask),
            [false, false, false, true]
        );
    }

    #[test]
    fn the_request_keeps_its_encoding() {
        assert_eq!(
            crate::protocol::codec::encode(&Control::Congested { group: 2, to: 7 }).unwrap(),
            [1, 24, 2, 7]
        );
    }

    #[test]
    fn a_former_leader_is_the_slow_end_if_the_link_to_its_successor_becomes_late_too() {
        let is_slow_end = |successor, ages_ms: [u64; 3], now_ms| {
            let mut congestion = Congestion {
                successors: [(successor, 0)].into(),
                ..Congestion::default()
            };
            for answer_ms in ages_ms {
                congestion.sample(
                    &[
                        Link {
                            peer: 2,
                            answer_ms,
                            silent_ms: 0,
                        },
                        Link {
                            peer: 3,
                            answer_ms: 50,
                            silent_ms: 0,
                        },
                    ],
                    LEASE_MS,
                );
            }
            [(); 2].map(|()| congestion.is_slow_end(now_ms))
        };
        let backlog = [50, 400, 500];
        assert_eq!(
            is_slow_end(2, [50, 50, 400], 500),
            [false; 2],
            "one late sample"
        );
        assert_eq!(
            is_slow_end(2, backlog, 500),
            [true, false],
            "once per request"
        );
        assert_eq!(
            is_slow_end(3, backlog, 500),
            [false; 2],
            "the sender was the slow end"
        );
        assert_eq!(is_slow_end(2, backlog, SUCCESSOR_WATCH_MS + 1), [false; 2]);
    }

    #[test]
    fn only_a_link_that_alone_stays_slower_than_usual_is_congested() {
        let backlog = [50, 400, 500, 200, 600, 700, 500];
        assert!(is_congested(&backlog, 50, 10));
        assert!(
            is_congested(&[50, 350, 450, 550, 650, 50, 150, 250, 350], 50, 10),
            "two large batches"
        );
        assert!(!is_congested(&backlog, 400, 10), "all links are slow");
        assert!(!is_congested(&backlog, 50, 600), "silent");
        assert!(
            !is_congested(&[50, 150, 250, 350, 450, 550], 50, 10),
            "a short pause"
        );
        assert!(
            !is_congested(&[50, 350, 450, 550, 650, 750, 50], 50, 10),
            "it has recovered"
        );
        assert!(!is_congested(&[500; 10], 50, 10), "far away");
    }
}
