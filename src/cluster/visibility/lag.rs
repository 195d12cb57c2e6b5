//! Detects peers that run but apply the log later than this node.
//!
//! A peer is *behind* while it lacks entries that this node applied one `behind_ms` ago. It is *slow*
//! if it has served clients and stays behind for most of a lease, or is paused and its disk has stalled.
//! It remains slow until it has kept up for `PROBATION_MS`, so that a disk or link that stalls again and
//! again delays the other nodes only once.

use std::collections::{BTreeMap, VecDeque};

use crate::protocol::lease::{LeaseRequest, Phase};
use crate::replica::NodeId;

/// When a peer is behind, and how much later it is slow, in eighths of a lease.
const BEHIND_AFTER: u64 = 7;
const SLOW_AFTER: u64 = 6;
const PROBATION_MS: u64 = 2_000;

/// The age of a missing entry, or of a pending flush, at which a node counts as behind.
pub fn behind_ms(lease_ms: u64) -> u64 {
    lease_ms * BEHIND_AFTER / 8
}

/// This node's recent positions, and what its peers last reported.
#[derive(Debug, Default)]
pub struct Lag {
    /// The first sample is the newest one that peers must have reached, if it is old enough.
    samples: VecDeque<(u64, Vec<u64>)>,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    applied: Vec<u64>,
    has_served: bool,
    is_serving: bool,
    is_disk_slow: bool,
    behind_since_ms: Option<u64>,
    /// When the peer became slow, and when its probation ends.
    slow: Option<(u64, u64)>,
}

impl Peer {
    /// If this node's disk is slow too, no other node would serve better.
    fn is_paused_by_disk(&self, check: Check) -> bool {
        self.has_served && !self.is_serving && self.is_disk_slow && !check.is_disk_slow
    }
}

/// This node's state at the moment of a check.
#[derive(Debug, Clone, Copy)]
pub struct Check {
    pub now_ms: u64,
    pub lease_ms: u64,
    pub is_disk_slow: bool,
}

impl Lag {
    pub fn record(&mut self, from: NodeId, request: &LeaseRequest) {
        let peer = self.peers.entry(from).or_default();
        if !request.has_served {
            *peer = Peer::default();
        }
        peer.applied.clone_from(&request.applied);
        peer.is_serving = request.phase == Phase::Serving;
        (peer.has_served, peer.is_disk_slow) = (request.has_served, request.is_disk_slow);
    }

    /// Records this node's positions, and updates which peers are slow. A silent peer is not slow,
    /// because its reports say nothing about its present state.
    pub fn sample(&mut self, check: Check, applied: &[u64], is_silent: impl Fn(NodeId) -> bool) {
        let Check { now_ms, lease_ms, .. } = check;
        self.samples.push_back((now_ms, applied.to_vec()));
        while self.samples.get(1).is_some_and(|(at_ms, _)| at_ms + behind_ms(lease_ms) <= now_ms) {
            self.samples.pop_front();
        }
        let due = due(&self.samples, check);
        self.peers.retain(|id, peer| {
            let is_behind = !is_silent(*id) && lacks(&peer.applied, due);
            peer.behind_since_ms = is_behind.then(|| peer.behind_since_ms.unwrap_or(now_ms));
            let stays_behind = peer.behind_since_ms.is_some_and(|since_ms| now_ms - since_ms >= lease_ms * SLOW_AFTER / 8);
            let has_slower_disk = peer.is_disk_slow && !check.is_disk_slow && !is_silent(*id);
            peer.slow = match peer.slow {
                Some((since_ms, _)) if is_behind || has_slower_disk => Some((since_ms, now_ms + PROBATION_MS)),
                None if (peer.has_served && stays_behind) || (has_slower_disk && peer.is_paused_by_disk(check)) => {
                    Some((now_ms, now_ms + PROBATION_MS))
                }
                slow => slow.filter(|(_, until_ms)| now_ms < *until_ms),
            };
            peer.slow.is_some() || !is_silent(*id)
        });
    }

    /// Whether the peer is behind or slow.
    pub fn is_lagging(&self, id: NodeId, check: Check) -> bool {
        let is_lagging =
            |peer: &Peer| peer.slow.is_some() || peer.is_paused_by_disk(check) || lacks(&peer.applied, due(&self.samples, check));
        self.peers.get(&id).is_some_and(is_lagging)
    }

    pub fn has_slow_disk(&self, id: NodeId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.is_disk_slow)
    }

    /// The slow peers, each with the time at which it became slow.
    pub fn slow(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.slow?.0)))
    }
}

/// The positions that peers must have reached.
fn due(samples: &VecDeque<(u64, Vec<u64>)>, check: Check) -> &[u64] {
    samples.front().filter(|(at_ms, _)| at_ms + behind_ms(check.lease_ms) <= check.now_ms).map_or(&[], |(_, applied)| applied)
}

/// Whether some shard's position is below its target.
pub fn lacks(applied: &[u64], target: &[u64]) -> bool {
    applied.iter().zip(target).any(|(applied, target)| applied < target)
}
