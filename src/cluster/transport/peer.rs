//! The state of one peer, and the two outgoing links to it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::env::clock::monotonic_ms;
use crate::replica::NodeId;

use super::PeerView;
use super::frame::Class;
use super::handshake::Introduction;
use super::hints::Hints;
use super::link::Link;

/// Maximum addresses per peer. The oldest is evicted, unless it is the one that worked last.
const ADDRESSES_MAX: usize = 4;

/// Identifies a peer's message connection: its `Introduction::process` and the connection number.
pub(super) type Turn = (u64, u64);

pub(super) struct Peer {
    pub id: NodeId,
    pub name: String,
    /// The one that worked last comes first.
    addresses: Mutex<Vec<String>>,
    /// The entry of `addresses` that came from a hint.
    hinted: Mutex<Option<String>>,
    pub hints: watch::Sender<Hints>,
    who: Mutex<Option<Introduction>>,
    contact_ms: AtomicU64,
    known_since_ms: u64,
    /// Closes its links permanently.
    pub cancel: CancellationToken,
    /// The number of open connections from the peer to this node.
    pub dialed_in: AtomicUsize,
    /// The peer's newest message connection.
    turn: Mutex<Option<Turn>>,
    pub consensus: Link,
    pub messages: Link,
}

impl Peer {
    pub(crate) fn new(id: NodeId, name: &str, address: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            addresses: Mutex::new(vec![address.to_owned()]),
            hinted: Mutex::default(),
            hints: watch::Sender::default(),
            who: Mutex::default(),
            contact_ms: AtomicU64::new(0),
            known_since_ms: monotonic_ms(),
            cancel: CancellationToken::new(),
            dialed_in: AtomicUsize::new(0),
            turn: Mutex::default(),
            consensus: Link::default(),
            messages: Link::default(),
        }
    }

    pub(crate) fn add_address(&self, address: &str) {
        let mut addresses = self.addresses.lock();
        if !addresses.iter().any(|known| known == address) {
            addresses.push(address.to_owned());
            if addresses.len() > ADDRESSES_MAX {
                addresses.remove(1);
            }
        }
    }

    /// The address for the n-th attempt, and whether it is the one that worked last.
    pub(crate) fn address(&self, attempt: usize) -> (String, bool) {
        let addresses = self.addresses.lock();
        let at = attempt % addresses.len();
        (addresses[at].clone(), at == 0)
    }

    pub(crate) fn address_worked(&self, address: &str) {
        let mut addresses = self.addresses.lock();
        if let Some(at) = addresses.iter().position(|known| known == address) {
            addresses[..=at].rotate_right(1);
        }
    }

    /// Makes a hint the first address. It replaces the previous hint, which would only delay
    /// dialing.
    pub(crate) fn hint_worked(&self, address: SocketAddr) {
        let address = address.to_string();
        let mut hinted = self.hinted.lock();
        if !self.addresses.lock().contains(&address) {
            if let Some(stale) = hinted.replace(address.clone()) {
                self.addresses
                    .lock()
                    .iter_mut()
                    .filter(|known| **known == stale)
                    .for_each(|known| known.clone_from(&address));
            }
            self.add_address(&address);
        }
        self.address_worked(&address);
    }

    pub(crate) fn link(&self, class: Class) -> &Link {
        match class {
            Class::Consensus => &self.consensus,
            Class::Messages | Class::Relay => &self.messages,
        }
    }

    pub(crate) fn met(&self, who: Introduction) {
        *self.who.lock() = Some(who);
        self.record_contact();
    }

    /// Makes this the peer's current message connection. Returns false if a newer one exists.
    pub(crate) fn takes_over(&self, turn: Turn) -> bool {
        let mut newest = self.turn.lock();
        let is_newer = match *newest {
            Some((process, number)) if process == turn.0 => turn.1 > number,
            // Of two processes, the one from the latest handshake is the live one.
            _ => self.who().is_none_or(|who| who.process == turn.0),
        };
        if is_newer {
            *newest = Some(turn);
        }
        is_newer
    }

    /// Whether this is still the peer's newest message connection.
    pub(crate) fn is_newest(&self, turn: Turn) -> bool {
        *self.turn.lock() == Some(turn)
    }

    pub(crate) fn who(&self) -> Option<Introduction> {
        self.who.lock().clone()
    }

    pub(crate) fn record_contact(&self) {
        self.contact_ms.store(monotonic_ms(), Ordering::Relaxed);
    }

    pub(crate) fn silent_ms(&self) -> Option<u64> {
        match self.contact_ms.load(Ordering::Relaxed) {
            0 => None,
            record_contact => Some(monotonic_ms().saturating_sub(record_contact)),
        }
    }

    /// Whether the peer has no connection and has been silent for `for_ms`.
    pub(crate) fn is_gone(&self, for_ms: u64) -> bool {
        let connected = self.messages.is_up()
            || self.consensus.is_up()
            || self.dialed_in.load(Ordering::Relaxed) > 0;
        let since_ms = self
            .contact_ms
            .load(Ordering::Relaxed)
            .max(self.known_since_ms);
        !connected && monotonic_ms().saturating_sub(since_ms) > for_ms
    }

    /// Whether the peer is connected and had contact within `ms`.
    pub(crate) fn is_active(&self, ms: u64) -> bool {
        let connected = self.messages.is_up()
            || self.consensus.is_up()
            || self.dialed_in.load(Ordering::Relaxed) > 0;
        connected && self.silent_ms().is_some_and(|silent| silent < ms)
    }

    pub(crate) fn view(&self) -> PeerView {
        let who = self.who();
        PeerView {
            id: self.id,
            name: self.name.clone(),
            // Prefer the advertised address, because a seed address may work only from this node.
            address: who
                .as_ref()
                .map_or_else(|| self.address(0).0, |who| who.address.clone()),
            incarnation: who.as_ref().map(|who| who.incarnation),
            cluster_id: who.and_then(|who| who.cluster_id),
            connected: self.messages.is_up(),
            refused: !self.messages.is_up()
                && !self.consensus.is_up()
                && self.dialed_in.load(Ordering::Relaxed) == 0
                && (self.messages.is_refused() || self.consensus.is_refused()),
            silent_ms: self.silent_ms(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_that_worked_is_tried_first_and_kept() {
        let peer = Peer::new(1, "a", "a:0");
        (1..3).for_each(|i| peer.add_address(&format!("a:{i}")));
        peer.address_worked("a:2");
        assert_eq!(peer.address(0), ("a:2".to_owned(), true));
        assert_eq!(peer.address(1), ("a:0".to_owned(), false));
        assert_eq!(peer.address(3), ("a:2".to_owned(), true));
        (3..9).for_each(|i| peer.add_address(&format!("a:{i}")));
        assert_eq!(peer.addresses.lock().len(), ADDRESSES_MAX);
        assert_eq!(peer.address(0).0, "a:2");
        assert_eq!(peer.address(ADDRESSES_MAX - 1).0, "a:8");
    }

    #[test]
    fn a_working_hint_replaces_the_previous_one() {
        let peer = Peer::new(1, "a", "a:0");
        for address in ["10.0.0.1:7", "10.0.0.2:7", "10.0.0.2:7"] {
            peer.hint_worked(address.parse().unwrap());
            assert_eq!(*peer.addresses.lock(), [address, "a:0"]);
        }
    }

    #[test]
    fn a_connection_that_another_followed_is_over() {
        let peer = Peer::new(1, "a", "a:0");
        assert!(peer.takes_over((10, 2)) && peer.is_newest((10, 2)));
        assert!(!peer.takes_over((10, 1)), "it was dialed before");
        assert!(peer.takes_over((10, 3)) && !peer.is_newest((10, 2)));
        let who = Introduction {
            name: "a".to_owned(),
            address: "a:0".to_owned(),
            incarnation: 7,
            cluster_id: None,
            process: 9,
            shards: 1,
            version: 3,
            cluster_version: 0,
            is_encrypted: true,
        };
        peer.met(who);
        assert!(
            peer.takes_over((9, 1)) && !peer.is_newest((10, 3)),
            "the process began anew"
        );
        assert!(!peer.takes_over((10, 4)), "that process has ended");
    }
}
