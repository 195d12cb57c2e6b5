//! Whether this node may serve clients.
//!
//! A *round* lasts while the lease does not lapse. Peers may exclude a node whose lease has lapsed,
//! so each round starts with a *catch-up*: every live peer must admit the node, and its replicas
//! must reach the positions that those peers then had. A peer that has died cannot report what it
//! acknowledged, so the node also commits a no-op to every shard, the *barrier*. Nothing else ends
//! a catch-up.

use std::collections::BTreeMap;

use crate::replica::{Incarnation, NodeId};

use super::lag::lacks;
use super::peers::Peers;

/// The present round of one incarnation.
#[derive(Debug)]
pub(crate) struct Round {
    pub number: u64,
    /// The end of the lease. 0 until the round has one.
    lease_until_ms: u64,
    /// `None` while the node serves.
    pub paused_ms: Option<u64>,
    /// The incarnation has served in this or an earlier round.
    pub has_served: bool,
    admissions: BTreeMap<NodeId, (Incarnation, Vec<u64>)>,
    /// The peers' deaths that a barrier or uninterrupted service has covered. `None` at first,
    /// because peers may have died before this incarnation began.
    covered_deaths: Option<u64>,
}

impl Round {
    pub(crate) fn first(now_ms: u64) -> Self {
        Self {
            number: 1,
            lease_until_ms: 0,
            paused_ms: Some(now_ms),
            has_served: false,
            admissions: BTreeMap::new(),
            covered_deaths: None,
        }
    }

    /// Sets the end of the lease. Starts the next round if the lease has lapsed, even briefly.
    pub(crate) fn set_lease(&mut self, until_ms: u64, now_ms: u64) {
        if self.has_lease() && now_ms > self.lease_until_ms.min(until_ms) {
            self.number += 1;
            self.paused_ms = self.paused_ms.or(Some(now_ms));
            self.admissions.clear();
        }
        self.lease_until_ms = if now_ms > until_ms { 0 } else { until_ms };
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.lease_until_ms > 0
    }

    /// The time until which the node may serve, or 0.
    pub(crate) fn serves_until_ms(&self) -> u64 {
        if self.paused_ms.is_some() {
            0
        } else {
            self.lease_until_ms
        }
    }

    /// Records a peer's admission. Only the first one counts, so that the target does not move.
    pub(crate) fn admitted(
        &mut self,
        (by, incarnation): (NodeId, Incarnation),
        round: u64,
        applied: Vec<u64>,
    ) {
        if round == self.number && self.has_lease() && !self.is_admitted_by(by, incarnation) {
            self.admissions.insert(by, (incarnation, applied));
        }
    }

    pub(crate) fn is_admitted_by(&self, peer: NodeId, incarnation: Incarnation) -> bool {
        self.admissions
            .get(&peer)
            .is_some_and(|(known, _)| *known == incarnation)
    }

    pub(crate) fn needs_barrier(&self, peers: &Peers) -> bool {
        self.paused_ms.is_some() && self.has_lease() && self.covered_deaths < Some(peers.deaths)
    }

    /// Records a barrier that was submitted when this many deaths were known.
    pub(crate) fn passed_barrier(&mut self, deaths: u64) {
        self.covered_deaths = self.covered_deaths.max(Some(deaths));
    }

    /// Ends the catch-up if it is complete.
    pub(crate) fn advance(&mut self, peers: &Peers, applied: &[u64]) {
        if self.paused_ms.is_none() {
            // The dead peers waited for this node until their end.
            self.covered_deaths = Some(peers.deaths);
            return;
        }
        let has_reached = |(peer, incarnation)| {
            self.admissions
                .get(&peer)
                .is_some_and(|(known, target)| *known == incarnation && !lacks(applied, target))
        };
        if self.has_lease() && !self.needs_barrier(peers) && peers.live().all(has_reached) {
            self.paused_ms = None;
            self.has_served = true;
        }
    }
}
