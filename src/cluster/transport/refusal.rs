//! Remembers why this node's connections are refused, for its readiness and its bootstrap.
//!
//! The text comes only from connections that this node opens, so nobody can set it by dialing.

use parking_lot::Mutex;

use super::handshake::{HandshakeError, Introduction, LinkRefusal};

/// Longer than the pause between two attempts at one address.
const MAX_AGE_MS: u64 = 5_000;

struct RefusedLink {
    address: String,
    reason: String,
    is_by_peer: bool,
    at_ms: u64,
}

/// The number of shards of an authenticated peer. Among several peers, the greatest decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PeerShards {
    pub has_cluster: bool,
    pub shards: u16,
}

impl PeerShards {
    pub(crate) fn of(who: &Introduction) -> Self {
        Self {
            has_cluster: who.cluster_id.is_some(),
            shards: who.shards,
        }
    }

    /// Whether a node without data and without a setting takes this number in place of its `own`.
    /// Among such nodes the higher number wins: the default is the lowest, so a higher one is
    /// configured, or the default of an older release.
    pub(crate) fn overrides(self, own: u16) -> bool {
        self.shards > own || (self.has_cluster && self.shards != own)
    }
}

struct OtherShards {
    peer: PeerShards,
    since_ms: u64,
    at_ms: u64,
}

/// Keeps to one address for as long as that refuses, so that the text does not alternate. A
/// refusal by a peer comes first: a node with a wrong certificate also refuses its own address, and
/// cannot tell that from a peer's.
#[derive(Default)]
pub(super) struct LastRefusal {
    last: Mutex<Option<RefusedLink>>,
    /// When any address last had no protocol version in common with this node.
    incompatible_ms: Mutex<Option<u64>>,
    other_shards: Mutex<Option<OtherShards>>,
}

impl LastRefusal {
    /// Records the result of an attempt. `None` is a success.
    pub(crate) fn record(&self, address: &str, error: Option<&HandshakeError>, now_ms: u64) {
        if let Some(
            HandshakeError::Refused(LinkRefusal::Version { .. })
            | HandshakeError::RefusedByPeer(LinkRefusal::Version { .. }),
        ) = error
        {
            *self.incompatible_ms.lock() = Some(now_ms);
        }
        let mut last = self.last.lock();
        match error {
            None => _ = last.take_if(|last| last.address == address),
            Some(HandshakeError::Io(_) | HandshakeError::RefusedByPeer(LinkRefusal::Itself)) => {}
            Some(error) => {
                let is_by_peer = matches!(
                    error,
                    HandshakeError::RefusedByPeer(_) | HandshakeError::OwnCertificate { .. }
                );
                last.take_if(|last| {
                    last.address == address
                        || last.at_ms + MAX_AGE_MS <= now_ms
                        || (is_by_peer && !last.is_by_peer)
                });
                last.get_or_insert_with(|| RefusedLink {
                    address: address.to_owned(),
                    // Parts of the text come from an unauthenticated peer.
                    reason: error.to_string().replace(char::is_control, " "),
                    is_by_peer,
                    at_ms: now_ms,
                });
            }
        }
    }

    pub(crate) fn has_incompatible_peer(&self, now_ms: u64) -> bool {
        self.incompatible_ms
            .lock()
            .is_some_and(|at_ms| now_ms < at_ms + MAX_AGE_MS)
    }

    /// Records a peer whose number of shards differs from this node's.
    pub(crate) fn record_shards(&self, peer: PeerShards, now_ms: u64) {
        let mut other = self.other_shards.lock();
        other.take_if(|other| other.peer < peer || other.at_ms + MAX_AGE_MS <= now_ms);
        let other = other.get_or_insert(OtherShards {
            peer,
            since_ms: now_ms,
            at_ms: now_ms,
        });
        if other.peer == peer {
            other.at_ms = now_ms;
        }
    }

    /// The decisive one of the recently recorded peers, and when it was first recorded.
    pub(crate) fn peer_shards(&self, now_ms: u64) -> Option<(PeerShards, u64)> {
        let other = self.other_shards.lock();
        other
            .as_ref()
            .filter(|other| now_ms < other.at_ms + MAX_AGE_MS)
            .map(|other| (other.peer, other.since_ms))
    }

    /// The address and the reason of a recent refusal.
    pub(crate) fn get(&self, now_ms: u64) -> Option<(String, String)> {
        let last = self.last.lock();
        last.as_ref()
            .filter(|last| now_ms < last.at_ms + MAX_AGE_MS)
            .map(|last| (last.address.clone(), last.reason.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(has_cluster: bool, shards: u16) -> PeerShards {
        PeerShards {
            has_cluster,
            shards,
        }
    }

    #[test]
    fn a_cluster_sets_the_number_of_shards_and_an_empty_peer_can_only_raise_it() {
        for (has_cluster, shards, own, overrides) in [
            (true, 3, 1, true),
            (true, 1, 3, true),
            (true, 3, 3, false),
            (false, 3, 1, true),
            (false, 1, 3, false),
        ] {
            let peer = peer(has_cluster, shards);
            assert_eq!(peer.overrides(own), overrides, "{peer:?} {own}");
        }
    }

    #[test]
    fn the_shards_of_a_cluster_outrank_those_of_an_empty_peer_until_it_is_gone() {
        let last = LastRefusal::default();
        let (member, empty) = (peer(true, 2), peer(false, 6));
        last.record_shards(empty, 0);
        last.record_shards(member, 1);
        last.record_shards(member, 2);
        last.record_shards(empty, 3);
        assert_eq!(last.peer_shards(MAX_AGE_MS + 1), Some((member, 1)));
        assert_eq!(last.peer_shards(MAX_AGE_MS + 2), None);
        last.record_shards(empty, MAX_AGE_MS + 2);
        assert_eq!(
            last.peer_shards(MAX_AGE_MS + 2),
            Some((empty, MAX_AGE_MS + 2))
        );
    }

    #[test]
    fn an_incompatible_peer_is_known_beside_another_refusal_until_it_is_gone() {
        let last = LastRefusal::default();
        last.record(
            "a",
            Some(&HandshakeError::RefusedByPeer(LinkRefusal::Secret)),
            0,
        );
        assert!(!last.has_incompatible_peer(0));
        let too_old = HandshakeError::Refused(LinkRefusal::Version {
            theirs_min: 8,
            theirs_max: 8,
            ours_min: 9,
            ours_max: 10,
        });
        last.record("b", Some(&too_old), 0);
        assert!(last.has_incompatible_peer(1) && !last.has_incompatible_peer(MAX_AGE_MS));
    }

    #[test]
    fn a_refusal_stays_until_its_address_accepts_or_it_expires() {
        let last = LastRefusal::default();
        let address = |now_ms| last.get(now_ms).map(|(address, _)| address);
        let secret = HandshakeError::RefusedByPeer(LinkRefusal::Secret);
        let itself = HandshakeError::RefusedByPeer(LinkRefusal::Itself);
        last.record("own", Some(&itself), 0);
        assert_eq!(address(0), None);
        last.record(
            "own",
            Some(&HandshakeError::Refused(LinkRefusal::Secret)),
            0,
        );
        last.record("a", Some(&secret), 0);
        last.record("b", Some(&secret), 1);
        last.record("c", None, 1);
        assert_eq!(address(1).as_deref(), Some("a"));
        assert_eq!(address(MAX_AGE_MS), None);
        last.record("b", Some(&secret), MAX_AGE_MS);
        assert_eq!(address(MAX_AGE_MS).as_deref(), Some("b"));
        last.record("b", None, MAX_AGE_MS);
        assert_eq!(address(MAX_AGE_MS), None);
    }
}
