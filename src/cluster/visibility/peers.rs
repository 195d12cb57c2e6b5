//! The peers that may serve clients, and which of them this node's acknowledgements wait for.
//!
//! A peer is *counted* from its admission to a round until there is proof that this round has
//! ended: its own word, a newer incarnation, or a lapse of its lease. No timeout excludes a peer.

use std::collections::BTreeMap;

use crate::fault_injection::{ServingFault, is_serving_fault};
use crate::protocol::lease::{LeaseRequest, Phase};
use crate::replica::{Incarnation, NodeId};

use super::lease::Gaps;
use super::local::Local;

/// One incarnation of a peer.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    pub incarnation: Incarnation,
    /// If this node learned of the incarnation from the peer: an index of `meta` that covers its
    /// registration. 0 once the local replica lists it.
    registered_by: u64,
    /// `meta` does not list it as alive.
    pub is_dead: bool,
    /// It will never serve again.
    pub has_ended: bool,
    /// Since when acknowledgements wait for it. `None` while it is excluded.
    pub counted_ms: Option<u64>,
    /// The last round to which this node admitted it.
    round: u64,
    /// It does not resume without this incarnation's admission. Until then it may do so unnoticed.
    awaits_admission: bool,
    /// See `LeaseRequest`.
    pub has_served: bool,
    pub gaps: Gaps,
    /// The latest moment at which it provably had no lease.
    pub lapsed_ms: Option<u64>,
}

impl Peer {
    /// Records that the peer knows this incarnation. An earlier exclusion is void, because the peer
    /// may have resumed since.
    pub(crate) fn knows_this_node(&mut self, now_ms: u64) {
        if !std::mem::replace(&mut self.awaits_admission, true) && !self.has_ended {
            self.counted_ms = Some(now_ms);
        }
    }

    /// Records that the peer's rounds before this one have ended.
    pub(crate) fn begins_round(&mut self, round: u64) {
        if round > self.round {
            self.counted_ms = None;
        }
    }

    /// Whether the peer was admitted to this round, and is still counted.
    pub(crate) fn is_admitted(&self, round: u64) -> bool {
        self.counted_ms.is_some() && self.round == round
    }

    pub(crate) fn admit(&mut self, round: u64, now_ms: u64) {
        assert!(
            !self.has_ended,
            "an incarnation that has ended is never admitted"
        );
        if round >= self.round {
            self.round = round;
            self.counted_ms = Some(now_ms);
        }
    }

    pub(crate) fn lapsed(&mut self, at_ms: u64) {
        self.lapsed_ms = Some(at_ms);
        self.counted_ms = self.counted_ms.filter(|counted_ms| at_ms < *counted_ms);
    }

    fn end(&mut self) {
        self.has_ended = true;
        self.counted_ms = None;
    }

    /// Whether the peer does not serve, and cannot resume without this node's admission. A peer
    /// that does not know this node must have had no lease since `recent_ms`.
    pub(crate) fn has_stopped(&self, recent_ms: u64) -> bool {
        self.counted_ms.is_none()
            && (self.has_ended || self.awaits_admission || self.lapsed_ms >= Some(recent_ms))
    }
}

/// The peers of one incarnation of this node.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub all: BTreeMap<NodeId, Peer>,
    /// How many of their incarnations have died.
    pub deaths: u64,
    /// `meta` has listed this node, so peers that register later know it.
    is_registered: bool,
}

impl Peers {
    /// Follows `meta`.
    pub(crate) fn update(&mut self, local: &Local) {
        if local.is_registered && !self.is_registered {
            // These peers may have served all along.
            self.all
                .values_mut()
                .filter(|peer| !peer.has_ended)
                .for_each(|peer| peer.counted_ms = Some(local.now_ms));
        }
        for (id, (incarnation, _)) in local.members.iter().filter(|(_, (_, is_alive))| *is_alive) {
            if let Some(peer) = self.insert(*id, *incarnation, local) {
                peer.registered_by = 0;
            }
        }
        self.is_registered |= local.is_registered;
        for (id, peer) in self.all.iter_mut().filter(|(_, peer)| !peer.is_dead) {
            let is_listed = local.members.get(id) == Some(&(peer.incarnation, true));
            peer.is_dead = !is_listed
                && (local.meta_applied >= peer.registered_by
                    || local.is_dead(*id, peer.incarnation));
            self.deaths += u64::from(peer.is_dead);
        }
        // Each node checks for itself that the lease of a dead peer has lapsed.
        let checks_lease = !is_serving_fault(ServingFault::RefusalEndsLease);
        self.all
            .retain(|_, peer| !peer.is_dead || (checks_lease && peer.counted_ms.is_some()));
    }

    /// Returns the entry of the request's incarnation, if that is registered and alive.
    pub(crate) fn on_request(
        &mut self,
        from: NodeId,
        request: &LeaseRequest,
        local: &Local,
    ) -> Option<&mut Peer> {
        self.end(
            from,
            request
                .incarnation
                .saturating_sub(u64::from(request.phase != Phase::Ended)),
        );
        let is_known = self
            .all
            .get(&from)
            .is_some_and(|known| known.incarnation == request.incarnation);
        // A peer whose registration this replica has not applied must be able to serve all the
        // same.
        let is_new = !is_known
            && self.is_registered
            && matches!(request.phase, Phase::Paused { .. } | Phase::Serving)
            && local.meta_applied < request.meta_index
            && !local.is_dead(from, request.incarnation);
        let peer = if is_known || is_new {
            self.insert(from, request.incarnation, local)?
        } else {
            return None;
        };
        if is_new {
            peer.registered_by = request.meta_index;
        }
        peer.has_served |= request.has_served;
        Some(peer).filter(|peer| !peer.is_dead && !peer.has_ended)
    }

    /// The entry of this incarnation. `None` if a newer one is known.
    fn insert(&mut self, id: NodeId, incarnation: Incarnation, local: &Local) -> Option<&mut Peer> {
        let known = self
            .all
            .get(&id)
            .map(|peer| (peer.incarnation, peer.is_dead));
        if known.is_none_or(|(known, _)| known < incarnation) {
            self.deaths += u64::from(known.is_some_and(|(_, is_dead)| !is_dead));
            let awaits_admission = self.is_registered;
            let counted_ms = (!awaits_admission).then_some(local.now_ms);
            self.all.insert(
                id,
                Peer {
                    incarnation,
                    counted_ms,
                    awaits_admission,
                    ..Peer::default()
                },
            );
        }
        self.all
            .get_mut(&id)
            .filter(|peer| peer.incarnation == incarnation)
    }

    /// The peers that acknowledgements wait for.
    pub(crate) fn counted(&self) -> impl Iterator<Item = NodeId> {
        self.all
            .iter()
            .filter(|(_, peer)| peer.counted_ms.is_some())
            .map(|(id, _)| *id)
    }

    /// Records that an incarnation will never serve again.
    pub(crate) fn end(&mut self, id: NodeId, incarnation: Incarnation) {
        self.all
            .get_mut(&id)
            .into_iter()
            .filter(|peer| peer.incarnation <= incarnation)
            .for_each(Peer::end);
    }

    /// The peers whose admission this node needs.
    pub(crate) fn live(&self) -> impl Iterator<Item = (NodeId, Incarnation)> {
        self.all
            .iter()
            .filter(|(_, peer)| !peer.is_dead)
            .map(|(id, peer)| (*id, peer.incarnation))
    }
}
