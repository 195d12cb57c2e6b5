//! Detects peers that run but apply the log later than this node.
//!
//! A peer is *behind* while it lacks entries that this node applied `behind_ms` ago. While that
//! delays nobody else, it may take `HARMLESS_UNTIL`, so that a busy node is not paused needlessly.
//! It is *slow* if it has served clients and stays behind for most of a lease, or is paused and its
//! disk has stalled. It remains slow until it has kept up for `PROBATION_MS`, so that a disk or
//! link that stalls again and again delays the other nodes only once.

use std::collections::{BTreeMap, VecDeque};

use crate::protocol::lease::{LeaseRequest, Phase};
use crate::replica::{Incarnation, NodeId};

use super::local::Local;

/// When a peer is behind, and how much later it is slow, in eighths of a lease.
const BEHIND_AFTER: u64 = 7;
const SLOW_AFTER: u64 = 6;
/// A large entry on a slow link looks like a broken link, so this must still end a delay within 2
/// s.
const RELAYED_AFTER: u64 = 11;
/// Also limits for how long a lagging node serves a connection that was taken over.
const HARMLESS_UNTIL: u64 = 18;
const PROBATION_MS: u64 = 2_000;
/// A report that a peer delays acknowledgements counts for this long. It is repeated while it
/// holds.
const AWAITED_MS: u64 = 300;
/// For this long after a stall of its own disk, a node takes no peer's disk to be the slower one.
const OWN_STALL_MS: u64 = 10_000;

/// The age of a missing entry, or of a pending flush, at which a node counts as behind.
pub(crate) fn behind_ms(lease_ms: u64) -> u64 {
    lease_ms * BEHIND_AFTER / 8
}

/// Whether some shard's position is below its target.
pub(crate) fn lacks(applied: &[u64], target: &[u64]) -> bool {
    applied
        .iter()
        .zip(target)
        .any(|(applied, target)| applied < target)
}

/// This node's recent positions, and what its peers last reported.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// Oldest first.
    samples: VecDeque<(u64, Vec<u64>)>,
    own_stall_until_ms: u64,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    incarnation: Incarnation,
    applied: Vec<u64>,
    has_served: bool,
    is_serving: bool,
    is_disk_slow: bool,
    /// The nodes that have not asked it for a lease lately, or that it refuses.
    suspects: Vec<NodeId>,
    /// Until when another node's acknowledgements count as waiting for it.
    awaited_until_ms: u64,
    /// When this node sent the newest lease request that it answered.
    answered_ms: Option<u64>,
    behind_since_ms: Option<u64>,
    /// When the peer became slow, and when its probation ends.
    slow: Option<(u64, u64)>,
}

impl Lag {
    pub(crate) fn record(&mut self, from: NodeId, request: &LeaseRequest, now_ms: u64) {
        let peer = self.peers.entry(from).or_default();
        if !request.has_served {
            *peer = Peer::default();
        }
        // A new incarnation stays on probation, but gets the full time before it is declared dead.
        if std::mem::replace(&mut peer.incarnation, request.incarnation) != request.incarnation {
            peer.slow = peer.slow.map(|(_, until_ms)| (now_ms, until_ms));
        }
        peer.applied.clone_from(&request.applied);
        peer.suspects.clone_from(&request.suspects);
        peer.is_serving = request.phase == Phase::Serving;
        peer.has_served = request.has_served;
        peer.is_disk_slow = request.is_disk_slow;
        for id in &request.awaited {
            self.peers
                .entry(*id)
                .and_modify(|peer| peer.awaited_until_ms = now_ms + AWAITED_MS);
        }
    }

    pub(crate) fn answered(&mut self, by: NodeId, sent_ms: u64) {
        self.peers
            .entry(by)
            .and_modify(|peer| peer.answered_ms = peer.answered_ms.max(Some(sent_ms)));
    }

    /// Treats a peer as slow, although it may not be behind yet.
    pub(crate) fn mark_slow(&mut self, id: NodeId, now_ms: u64) {
        let mark = |peer: &mut Peer| {
            peer.slow = Some((
                peer.slow.map_or(now_ms, |(since_ms, _)| since_ms),
                now_ms + PROBATION_MS,
            ))
        };
        self.peers.entry(id).and_modify(mark);
    }

    /// The peers that have answered, each with the time of the newest request that it answered.
    pub(crate) fn answers(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.answered_ms?)))
    }

    /// Records this node's positions, and updates which peers are slow. A silent peer is not slow,
    /// because its reports say nothing about its present state.
    pub(crate) fn sample(&mut self, local: &Local, is_silent: impl Fn(NodeId) -> bool) {
        let now_ms = local.now_ms;
        let lease_ms = local.lease_ms;
        self.samples.push_back((now_ms, local.applied.clone()));
        while self
            .samples
            .get(1)
            .is_some_and(|(at_ms, _)| at_ms + lease_ms * HARMLESS_UNTIL / 8 <= now_ms)
        {
            self.samples.pop_front();
        }
        if local.is_disk_slow {
            self.own_stall_until_ms = now_ms + OWN_STALL_MS;
        }
        self.peers
            .retain(|id, peer| peer.slow.is_some() || !is_silent(*id));
        let judge = |(id, peer): (&NodeId, &Peer)| {
            (
                !is_silent(*id) && self.is_behind(*id, peer, local),
                !is_silent(*id) && self.is_paused_by_disk(peer, local),
            )
        };
        let judged: Vec<(bool, bool)> = self.peers.iter().map(judge).collect();
        for (peer, (is_behind, is_stalled)) in self.peers.values_mut().zip(judged) {
            peer.behind_since_ms = is_behind.then(|| peer.behind_since_ms.unwrap_or(now_ms));
            let stays_behind = peer
                .behind_since_ms
                .is_some_and(|since_ms| now_ms - since_ms >= lease_ms * SLOW_AFTER / 8);
            peer.slow = match peer.slow {
                Some((since_ms, _)) if is_behind || is_stalled => {
                    Some((since_ms, now_ms + PROBATION_MS))
                }
                None if (peer.has_served && stays_behind) || is_stalled => {
                    Some((now_ms, now_ms + PROBATION_MS))
                }
                slow => slow.filter(|(_, until_ms)| now_ms < *until_ms),
            };
        }
    }

    /// Whether the peer is behind or slow, and so gets no lease and no admission.
    pub(crate) fn is_lagging(&self, id: NodeId, local: &Local) -> bool {
        let is_lagging = |peer: &Peer| {
            peer.slow.is_some()
                || self.is_paused_by_disk(peer, local)
                || self.is_behind(id, peer, local)
        };
        self.peers.get(&id).is_some_and(is_lagging)
    }

    /// Whether the peer would delay a group that it led.
    pub(crate) fn is_unfit_to_lead(&self, id: NodeId, local: &Local) -> bool {
        let due = self.positions_before(behind_ms(local.lease_ms), local);
        self.peers.get(&id).is_some_and(|peer| {
            peer.slow.is_some() || peer.is_disk_slow || lacks(&peer.applied, due)
        })
    }

    /// Whether the peer serves clients, and is neither silent nor slow.
    pub(crate) fn is_serving(&self, id: NodeId) -> bool {
        self.peers
            .get(&id)
            .is_some_and(|peer| peer.is_serving && peer.slow.is_none())
    }

    /// Whether some peer that is not silent serves clients.
    pub(crate) fn has_serving_peer(&self) -> bool {
        self.peers.values().any(|peer| peer.is_serving)
    }

    /// The slow peers, each with the time at which it became slow.
    pub(crate) fn slow(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.slow?.0)))
    }

    /// A serving peer is not behind unless a majority keeps up without it. Otherwise the cluster
    /// runs at its pace anyway, and pausing it would help nobody.
    fn is_behind(&self, id: NodeId, peer: &Peer, local: &Local) -> bool {
        let keeps_up = |voter: NodeId| {
            let is_prompt = |peer: &Peer| {
                peer.is_serving && peer.slow.is_none() && !self.is_late(voter, peer, local)
            };
            voter == local.id || self.peers.get(&voter).is_some_and(is_prompt)
        };
        self.is_late(id, peer, local) && (!peer.is_serving || local.voters.have_majority(keeps_up))
    }

    fn is_late(&self, id: NodeId, peer: &Peer, local: &Local) -> bool {
        let is_awaited = local.now_ms < peer.awaited_until_ms || local.awaited.contains(&id);
        let allowed_eighths = |leader: Option<NodeId>| {
            // A peer that hears this node but not the leader may have one broken link, which a
            // relay will replace.
            let needs_relay = leader.is_some_and(|leader| peer.suspects.contains(&leader))
                && !peer.suspects.contains(&local.id);
            match (is_awaited, needs_relay) {
                // A paused peer must show that it keeps up.
                _ if !peer.is_serving || leader == Some(id) => BEHIND_AFTER,
                (true, false) => BEHIND_AFTER,
                (true, true) => RELAYED_AFTER,
                (false, _) => HARMLESS_UNTIL,
            }
        };
        peer.applied
            .iter()
            .zip(&local.leaders)
            .enumerate()
            .any(|(shard, (applied, leader))| {
                self.positions_before(local.lease_ms * allowed_eighths(*leader) / 8, local)
                    .get(shard)
                    .is_some_and(|due| applied < due)
            })
    }

    fn is_paused_by_disk(&self, peer: &Peer, local: &Local) -> bool {
        let has_better_disk = !local.is_disk_slow && local.now_ms >= self.own_stall_until_ms;
        peer.has_served && !peer.is_serving && peer.is_disk_slow && has_better_disk
    }

    /// This node's positions of at least `age_ms` ago. Empty if it has not run for that long.
    fn positions_before(&self, age_ms: u64, local: &Local) -> &[u64] {
        let old_enough = self
            .samples
            .iter()
            .rfind(|(at_ms, _)| at_ms + age_ms <= local.now_ms);
        old_enough.map_or(&[], |(_, applied)| applied)
    }
}
