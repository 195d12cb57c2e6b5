//! The rules of the lease protocol, as one state machine without I/O or a clock.

use std::collections::BTreeMap;

use crate::fault_injection::{ServingFault, is_serving_fault};
use crate::protocol::control::LeaderId;
use crate::protocol::lease::{LeaseReply, LeaseRequest, Phase, RoundAdmission};
use crate::replica::{Incarnation, NodeId};

use super::lag::Lag;
use super::lease::{Gaps, Given, Held};
use super::local::Local;
use super::peers::Peers;
use super::round::Round;

/// For `ServingFault::CatchUpEndsByTimer`.
const INJECTED_CATCH_UP_MS: u64 = 2_000;

/// This node's lease and round, its grants, and its view of the peers.
#[derive(Debug)]
pub(crate) struct Tracker {
    own: NodeId,
    /// The state of the last update.
    local: Local,
    pub peers: Peers,
    round: Round,
    held: Held,
    given: Given,
    lag: Lag,
    /// When the voters last changed.
    voters_changed_ms: u64,
    was_registered: bool,
    /// The incarnation that has given up serving.
    resigned: Incarnation,
    /// This node uses no lease before this time.
    withdrawn_until_ms: u64,
    has_served: bool,
    /// Incarnations whose death this node has proposed, as this leader of `meta`. They are not
    /// admitted until the outcome is known.
    condemned: BTreeMap<(NodeId, Incarnation), LeaderId>,
}

impl Tracker {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            local: Local::default(),
            peers: Peers::default(),
            round: Round::first(0),
            held: Held::default(),
            given: Given::new(u64::MAX),
            lag: Lag::default(),
            voters_changed_ms: 0,
            was_registered: false,
            resigned: 0,
            withdrawn_until_ms: 0,
            has_served: false,
            condemned: BTreeMap::new(),
        }
    }

    /// Takes this node's present state. Must precede every other change.
    pub(crate) fn update(&mut self, local: Local) {
        let now_ms = local.now_ms;
        assert!(
            now_ms >= self.local.now_ms && local.incarnation >= self.local.incarnation,
            "updates arrive in order"
        );
        if self.local.lease_ms == 0 {
            self.given = Given::new(now_ms + local.lease_ms);
        }
        if local.incarnation != self.local.incarnation {
            self.peers = Peers::default();
            self.round = Round::first(now_ms);
            self.held = Held::default();
            self.was_registered = false;
        }
        if local.voters.id != self.local.voters.id {
            self.voters_changed_ms = now_ms;
            self.peers
                .all
                .values_mut()
                .for_each(|peer| peer.gaps = Gaps::default());
        }
        if self.was_registered && !local.is_registered {
            self.resigned = local.incarnation;
        }
        self.was_registered |= local.is_registered;
        self.condemned
            .retain(|_, by| local.meta_leader.is_none_or(|leader| leader <= *by));
        self.peers.update(&local);
        self.local = local;
        self.refresh();
    }

    /// Recomputes the lease and the round.
    fn refresh(&mut self) {
        let local = &self.local;
        if local.may_vote {
            self.held.record(self.own, local.now_ms, local.lease_ms);
        }
        let until_ms = if self.is_active() && local.now_ms >= self.withdrawn_until_ms {
            self.held.until_ms(&local.voters)
        } else {
            0
        };
        self.round.set_lease(until_ms, local.now_ms);
        self.round.advance(&self.peers, &local.applied);
        self.has_served |= self.is_serving();
        assert!(
            !self.is_serving() || self.is_active(),
            "only a registered incarnation serves"
        );
    }

    /// Whether this incarnation is registered and has not resigned.
    fn is_active(&self) -> bool {
        self.local.is_registered && self.resigned < self.local.incarnation
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.local.incarnation
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.serves_until_ms() > 0
    }

    /// The time until which this node may serve, or 0.
    pub(crate) fn serves_until_ms(&self) -> u64 {
        let is_late = |paused_ms| self.local.now_ms - paused_ms > INJECTED_CATCH_UP_MS;
        if is_serving_fault(ServingFault::CatchUpEndsByTimer)
            && self.is_active()
            && self.paused_ms().is_some_and(is_late)
        {
            return self.local.now_ms + self.local.lease_ms;
        }
        self.round.serves_until_ms()
    }

    /// Since when the clients of this incarnation have been paused. `None` if it serves, has not
    /// served yet or has ended.
    pub(crate) fn paused_ms(&self) -> Option<u64> {
        self.round
            .paused_ms
            .filter(|_| self.round.has_served && self.is_active())
    }

    /// Whether the peers would let this node serve. It registers only then.
    pub(crate) fn has_grants(&self) -> bool {
        self.held.until_ms(&self.local.voters) >= self.local.now_ms
    }

    /// Whether the catch-up can make progress.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.round.paused_ms.is_some() && self.round.has_lease()
    }

    /// Ends the service of this incarnation for good.
    pub(crate) fn resign(&mut self) {
        self.resigned = self.local.incarnation;
        self.refresh();
    }

    /// Ends the round, so that the peers need not wait for the lease to lapse. The next one begins
    /// two leases later. By then the peers have found out whether this node lags.
    pub(crate) fn withdraw(&mut self) {
        self.withdrawn_until_ms = self.local.now_ms + 2 * self.local.lease_ms;
        self.refresh();
    }

    /// The barrier to submit, as the incarnation and the deaths that it covers.
    pub(crate) fn wanted_barrier(&self) -> Option<(Incarnation, u64)> {
        self.round
            .needs_barrier(&self.peers)
            .then_some((self.local.incarnation, self.peers.deaths))
    }

    pub(crate) fn passed_barrier(&mut self, (incarnation, deaths): (Incarnation, u64)) {
        if incarnation == self.local.incarnation {
            self.round.passed_barrier(deaths);
            self.refresh();
        }
    }

    /// This node's phase, as reported to a peer.
    pub(crate) fn phase(&self, to: NodeId) -> Phase {
        if self.resigned >= self.local.incarnation {
            Phase::Ended
        } else if !self.local.is_registered {
            Phase::Unregistered
        } else if self.round.paused_ms.is_none() {
            Phase::Serving
        } else {
            let awaits = self
                .peers
                .live()
                .find(|(id, _)| *id == to)
                .map_or(0, |(_, incarnation)| incarnation);
            Phase::Paused {
                round: self.round.number,
                awaits,
                has_lease: self.round.has_lease(),
            }
        }
    }

    pub(crate) fn request(&self, to: NodeId, is_link_whole: bool) -> LeaseRequest {
        let local = &self.local;
        let is_suspect = |id: &NodeId| self.given.until_ms(*id) < local.now_ms + local.lease_ms / 2;
        LeaseRequest {
            incarnation: local.incarnation,
            sent_ms: local.now_ms,
            phase: self.phase(to),
            voters: local.voters.id,
            meta_index: local.meta_index,
            applied: local.applied.clone(),
            is_link_whole,
            needs_majority: true,
            has_served: self.has_served,
            is_disk_slow: local.is_disk_slow,
            awaited: local.awaited.clone(),
            suspects: self.peers.all.keys().copied().filter(is_suspect).collect(),
        }
    }

    /// Answers a request. The caller fills in the positions of an admission, once acknowledgements
    /// wait for the peer.
    pub(crate) fn on_request(&mut self, from: NodeId, request: &LeaseRequest) -> LeaseReply {
        self.lag.record(from, request, self.local.now_ms);
        let ignores_lag = is_serving_fault(ServingFault::LaggingNodeNotExcluded);
        let is_lagging = self.lag.is_lagging(from, &self.local) && !ignores_lag;
        // A node that is paused may itself be the slow one, so it refuses nobody a lease.
        let refuses = is_lagging && self.is_serving();
        let may_admit =
            self.is_active() && !self.condemned.contains_key(&(from, request.incarnation));
        let local = &self.local;
        let mut admission = None;
        if let Some(peer) = self.peers.on_request(from, request, local)
            && let Phase::Paused {
                round,
                awaits,
                has_lease,
            } = request.phase
            && awaits == local.incarnation
        {
            peer.knows_this_node(local.now_ms);
            if !ignores_lag {
                peer.begins_round(round);
            }
            if has_lease && may_admit && !is_lagging && !peer.is_admitted(round) {
                peer.admit(round, local.now_ms);
            }
            admission = peer.is_admitted(round).then(|| RoundAdmission {
                round,
                applied: Vec::new(),
            });
        }
        let grants = local.may_vote
            && request.voters >= local.voters.id
            && !refuses
            && !local.is_dead(from, request.incarnation);
        if grants {
            self.given.give(from, local.now_ms, local.lease_ms);
        }
        let unleased = |id: &NodeId| Some((*id, self.given.unleased_ms(*id, local.now_ms)?));
        LeaseReply {
            to: request.incarnation,
            sent_ms: request.sent_ms,
            from: local.incarnation,
            voters: local.voters.id,
            lease_ms: if grants { local.lease_ms } else { 0 },
            unleased_ms: request
                .suspects
                .iter()
                .filter(|id| local.may_vote && **id != self.own)
                .filter_map(unleased)
                .collect(),
            admission,
        }
    }

    pub(crate) fn on_reply(&mut self, from: NodeId, reply: LeaseReply) {
        let now_ms = self.local.now_ms;
        if reply.to != self.local.incarnation || reply.sent_ms > now_ms {
            return;
        }
        self.lag.answered(from, reply.sent_ms);
        if reply.lease_ms > 0 {
            self.held.record(from, reply.sent_ms, reply.lease_ms);
        }
        if let Some(RoundAdmission { round, applied }) = reply.admission {
            self.admitted((from, reply.from), round, applied);
        }
        for (id, unleased_ms) in reply
            .unleased_ms
            .into_iter()
            .filter(|_| reply.voters <= self.local.voters.id)
        {
            if let Some(peer) = self.peers.all.get_mut(&id) {
                peer.gaps.record(from, unleased_ms, (reply.sent_ms, now_ms));
            }
        }
        self.find_lapses();
        self.refresh();
    }

    fn admitted(&mut self, by: (NodeId, Incarnation), round: u64, applied: Vec<u64>) {
        if let Some(peer) = self
            .peers
            .all
            .get_mut(&by.0)
            .filter(|peer| peer.incarnation == by.1)
        {
            peer.knows_this_node(self.local.now_ms);
            self.round.admitted(by, round, applied);
        }
    }

    /// Samples the lag of the peers, and excludes those whose lease has lapsed.
    pub(crate) fn tick(&mut self, is_silent: impl Fn(NodeId) -> bool) {
        self.lag.sample(&self.local, is_silent);
        self.find_lapses();
    }

    fn find_lapses(&mut self) {
        let local = &self.local;
        let trusted_ms = self.voters_changed_ms + local.lease_ms;
        for (id, peer) in &mut self.peers.all {
            if let Some(unleased_ms) = self
                .given
                .unleased_ms(*id, local.now_ms)
                .filter(|_| local.may_vote)
            {
                peer.gaps
                    .record(self.own, unleased_ms, (local.now_ms, local.now_ms));
            }
            if let Some(at_ms) = peer
                .gaps
                .lapsed_at_ms(&local.voters)
                .filter(|at_ms| *at_ms >= trusted_ms)
            {
                peer.lapsed(at_ms);
            }
        }
    }

    /// The peers that stay behind, each with the time at which that was found. Empty while this
    /// node is paused.
    pub(crate) fn slow_peers(&self) -> Vec<(NodeId, u64)> {
        let judges = self.is_serving() && !is_serving_fault(ServingFault::LaggingNodeNotExcluded);
        self.lag.slow().filter(|_| judges).collect()
    }

    /// Stops renewing the lease of a leader that a majority finds congested.
    pub(crate) fn mark_slow(&mut self, peer: NodeId) {
        self.lag.mark_slow(peer, self.local.now_ms);
    }

    /// See [`Lag::answers`].
    pub(crate) fn answers(&self) -> Vec<(NodeId, u64)> {
        self.lag.answers().collect()
    }

    /// See [`Lag::is_serving`].
    pub(crate) fn is_peer_serving(&self, peer: NodeId) -> bool {
        self.lag.is_serving(peer)
    }

    pub(crate) fn has_serving_peer(&self) -> bool {
        self.lag.has_serving_peer()
    }

    /// Whether a node, which may be this one, lags or has a slow disk.
    pub(crate) fn is_lagging(&self, node: NodeId) -> bool {
        if node == self.own {
            return self.local.is_disk_slow;
        }
        self.lag.is_unfit_to_lead(node, &self.local)
    }

    /// Whether the peer has said that this incarnation will never serve again.
    pub(crate) fn has_ended(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.peers
            .all
            .get(&node)
            .is_some_and(|peer| peer.incarnation == incarnation && peer.has_ended)
    }

    /// Stops admitting an incarnation, so that `leader` can declare it dead. Returns false if it
    /// may be serving.
    pub(crate) fn condemn(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        leader: LeaderId,
    ) -> bool {
        let local = &self.local;
        let Some(peer) = self
            .peers
            .all
            .get(&node)
            .filter(|peer| peer.incarnation == incarnation)
        else {
            return false;
        };
        let has_stopped = peer.has_stopped(local.now_ms.saturating_sub(local.lease_ms / 2));
        if has_stopped {
            self.condemned.insert((node, incarnation), leader);
        }
        self.condemned
            .retain(|(node, incarnation), _| !local.is_dead(*node, *incarnation));
        has_stopped
    }

    pub(crate) fn is_condemned(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.condemned.contains_key(&(node, incarnation))
    }
}

#[cfg(test)]
#[path = "tracker_test.rs"]
mod tests;
