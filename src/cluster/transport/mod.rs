//! The node-to-node transport: one TLS connection per peer, class and dialing direction.
//!
//! Peers are identified by name. Their addresses come from the seeds, the handshake and the Raft
//! membership, and are resolved on each connect. `hints` covers names that resolve wrongly. A lost
//! connection is redialed at once, then with backoff.

mod answers;
mod bulk;
pub(crate) mod channel;
mod discovery;
pub(crate) mod frame;
pub(crate) mod handshake;
mod hints;
pub mod linger;
mod link;
mod pauses;
mod peer;
mod pings;
mod redial;
mod refusal;
mod relay;
mod seed;
mod server;
mod shard_count;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::env::clock::monotonic_ms;
use crate::env::random;
use crate::env::socket::{Listener, Stream};
use crate::protocol::control::{Control, PeerAddress, Progress};
use crate::protocol::ids::node_id;
use crate::protocol::peer_message::PeerMessage;
use crate::protocol::version::{ENCRYPTED_LINKS, VERSION_MAX};
use crate::raft::rpc::{Request, Response};
use crate::replica::{Incarnation, NodeId, since};
use crate::settings::Dns;
use crate::telemetry::{PeerLinkSample, RateLimited};

use channel::Channel;
use frame::{Class, Outbound};
use handshake::{HandshakeError, Introduction, LinkRefusal, Versions};
use pauses::Pauses;
use peer::Peer;
use refusal::LastRefusal;
pub(crate) use tls::Tls;

/// How long a non-member is remembered after the last contact.
const NON_MEMBER_MS_MAX: u64 = 60_000;
/// Pings keep a working link from being silent for this long.
pub(crate) const QUIET_MS: u64 = 700;
/// How long `responds` waits.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Minimum time between two identical warnings.
pub(crate) const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Distinct warnings that are tracked. Unauthenticated peers can cause them, so this is bounded.
const WARNINGS_MAX: usize = 256;

/// Why a call has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    #[error("the peer is not connected")]
    Down,
    #[error("the connection was lost or its queue is full")]
    Lost,
    #[error("no answer in time")]
    Timeout,
    #[error("the call cannot be encoded")]
    Encoding,
}

/// Receives incoming traffic and link events from the transport.
pub(crate) trait Receiver: Send + Sync + 'static {
    /// A call to one of this node's replicas.
    fn call(&self, from: NodeId, group: u16, request: Request) -> BoxFuture<'static, Response>;
    /// A message, with the content of the `Outbound::Sessions` that preceded it.
    fn message(&self, from: NodeId, message: PeerMessage, sessions: &[u64]);
    fn control(&self, from: NodeId, control: Control);
    fn progress(&self, from: NodeId, progress: Progress);
    /// Whether to pause reading messages briefly. The peer's bounded queue then fills, which slows
    /// its publishers.
    fn pressed(&self) -> bool {
        false
    }
    /// One of the links to the peer has come up.
    fn link_up(&self, peer: NodeId);
    /// A link to the peer broke.
    fn link_down(&self, peer: NodeId);
}

/// The current state of a peer.
#[derive(Debug, Clone)]
pub(crate) struct PeerView {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    /// From its last handshake.
    pub incarnation: Option<Incarnation>,
    pub cluster_id: Option<String>,
    /// Messages can be sent.
    pub connected: bool,
    /// Its address refuses connections and none remain, so its process appears to be gone.
    pub refused: bool,
    /// Time since the last contact. `None` if there was none.
    pub silent_ms: Option<u64>,
}

/// All links of this node.
pub(crate) struct Transport {
    id: NodeId,
    name: String,
    address: String,
    process: u64,
    shards: u16,
    incarnation: AtomicU64,
    versions: Mutex<Versions>,
    peers_cluster_version: AtomicU16,
    cluster_id: RwLock<Option<String>>,
    secret: String,
    /// `None` if this node has no certificate.
    tls: Option<Arc<Tls>>,
    /// A connection that is silent for this long is closed.
    silence: Duration,
    pub pauses: Pauses,
    /// Frames written to all peers, in both directions.
    pub sent_frames: AtomicU64,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    receiver: OnceLock<Arc<dyn Receiver>>,
    /// Peers learned before `start`.
    early: Mutex<Vec<Arc<Peer>>>,
    /// Limits the connections that this node relays for others.
    relayed: Semaphore,
    cancel: CancellationToken,
    /// Limits each distinct warning, by its text.
    warnings: Mutex<BTreeMap<String, RateLimited>>,
    /// Limits how often a full `warnings` is cleared.
    warnings_reset: RateLimited,
    /// Seeds other than the advertised address, and how many of them turned out to be this node.
    seeds: AtomicUsize,
    own_seeds: AtomicUsize,
    /// The last DNS answer held only this node's addresses.
    resolves_to_self: AtomicBool,
    /// The cluster id of an authenticated peer that belongs to another cluster.
    foreign_cluster: OnceLock<String>,
    last_refusal: LastRefusal,
}

impl Transport {
    pub(crate) fn new(
        name: &str,
        address: &str,
        incarnation: Incarnation,
        shards: u16,
        secret: &str,
        silence: Duration,
        tls: Option<Tls>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id: node_id(name),
            name: name.to_owned(),
            address: address.to_owned(),
            process: random::random(),
            shards,
            incarnation: AtomicU64::new(incarnation),
            versions: Mutex::new(Versions {
                min: since::BASELINE,
                max: VERSION_MAX,
            }),
            peers_cluster_version: AtomicU16::new(0),
            cluster_id: RwLock::default(),
            secret: secret.to_owned(),
            tls: tls.map(Arc::new),
            silence,
            pauses: Pauses::default(),
            sent_frames: AtomicU64::new(0),
            peers: RwLock::default(),
            receiver: OnceLock::new(),
            early: Mutex::default(),
            relayed: Semaphore::new(relay::RELAYED_MAX),
            cancel: CancellationToken::new(),
            warnings: Mutex::default(),
            warnings_reset: RateLimited::new(WARNING_INTERVAL),
            seeds: AtomicUsize::new(0),
            own_seeds: AtomicUsize::new(0),
            resolves_to_self: AtomicBool::new(false),
            foreign_cluster: OnceLock::new(),
            last_refusal: LastRefusal::default(),
        })
    }

    /// Starts accepting and dialing.
    pub(crate) fn start(
        self: &Arc<Self>,
        listener: Listener,
        seeds: &[String],
        dns: Option<Dns>,
        receiver: Arc<dyn Receiver>,
    ) {
        if self.receiver.set(receiver).is_err() {
            return;
        }
        tokio::spawn(server::serve(Arc::clone(self), listener));
        if let Some(tls) = &self.tls {
            tokio::spawn(tls::watch(Arc::clone(tls), self.cancel.clone()));
        }
        let others = seeds.iter().filter(|seed| **seed != self.address);
        self.seeds.store(others.count(), Ordering::Relaxed);
        for seed in seeds {
            tokio::spawn(seed::watch(Arc::clone(self), seed.clone()));
        }
        if let Some(dns) = dns {
            tokio::spawn(discovery::run(Arc::clone(self), dns));
        }
        let early = std::mem::take(&mut *self.early.lock());
        early.into_iter().for_each(|peer| self.spawn_links(&peer));
    }

    /// Closes everything; no call or message goes through afterwards.
    pub(crate) fn stop(&self) {
        self.cancel.cancel();
    }

    /// Sets the protocol versions for new connections.
    pub(crate) fn set_versions(&self, min: u16, max: u16) {
        *self.versions.lock() = Versions { min, max };
    }

    /// The highest cluster version that a peer knew when it dialed this node.
    pub(crate) fn peers_cluster_version(&self) -> u16 {
        self.peers_cluster_version.load(Ordering::Acquire)
    }

    fn versions(&self) -> Versions {
        *self.versions.lock()
    }

    /// Sets the identity that later handshakes send.
    pub(crate) fn set_identity(&self, incarnation: Incarnation, cluster_id: Option<String>) {
        self.incarnation.store(incarnation, Ordering::Relaxed);
        *self.cluster_id.write() = cluster_id;
    }

    /// Registers a peer, or another address for it, and starts dialing it.
    pub(crate) fn ensure_peer(self: &Arc<Self>, name: &str, address: &str) {
        let id = node_id(name);
        if id == self.id {
            return;
        }
        if let Some(peer) = self.peers.read().get(&id) {
            peer.add_address(address);
            return;
        }
        let mut peers = self.peers.write();
        if let Some(peer) = peers.get(&id) {
            peer.add_address(address);
            return;
        }
        let peer = Arc::new(Peer::new(id, name, address));
        peers.insert(id, Arc::clone(&peer));
        if self.receiver.get().is_some() {
            self.spawn_links(&peer);
        } else {
            self.early.lock().push(peer);
        }
    }

    /// The directly connected peers that advertise a host name but were dialed by IP address.
    pub(crate) fn ip_addresses(&self) -> Vec<PeerAddress> {
        let address = |peer: &Arc<Peer>| {
            let advertised = peer
                .who()
                .map(|who| who.address)
                .filter(|address| address.parse::<SocketAddr>().is_err())?;
            Some(PeerAddress {
                name: peer.name.clone(),
                advertised,
                reached_at: peer.address(0).0.parse().ok()?,
            })
        };
        self.peers
            .read()
            .values()
            .filter(|peer| peer.consensus.is_direct())
            .filter_map(address)
            .collect()
    }

    /// Registers a peer that another node reaches, and tries that address too.
    pub(crate) fn add_hint(self: &Arc<Self>, address: &PeerAddress) {
        self.ensure_peer(&address.name, &address.advertised);
        if let Some(peer) = self.peer(node_id(&address.name)) {
            peer.hints.send_if_modified(|hints| {
                hints.reported.replace(address.reached_at) != Some(address.reached_at)
            });
        }
    }

    /// Meets the node to which a load balancer forwards this connection. That node dials back, and
    /// so reveals its own address.
    pub(crate) async fn meet_behind(self: &Arc<Self>, balancer: &str) {
        match link::connect(self, balancer, Class::Messages).await {
            Ok((_, who)) => self.ensure_peer(&who.name, &who.address),
            Err(HandshakeError::RefusedByPeer(LinkRefusal::Itself)) => {}
            Err(error) => {
                self.learn_shards(balancer, &error).await;
                self.log_refusal(balancer, None, &error);
            }
        }
    }

    /// Whether the consensus link to a peer is up and not relayed.
    pub(crate) fn reaches_directly(&self, node: NodeId) -> bool {
        self.peer(node)
            .is_some_and(|peer| peer.consensus.is_direct())
    }

    /// Calls a peer's replica. The future may be dropped at any time: a late answer is discarded by
    /// its id.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        group: u16,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let peer = self.peer(node).ok_or(CallError::Down)?;
        peer.consensus.call(group, request, timeout).await
    }

    /// Like `call`, in the same order, but without an answer. The request may be lost.
    pub(crate) fn notify(&self, node: NodeId, group: u16, request: Request) {
        if let Some(peer) = self.peer(node) {
            let id = frame::UNANSWERED;
            peer.consensus.send(&Outbound::Call { id, group, request });
        }
    }

    /// Sends a message, in order. Returns false if the link is down or full.
    pub(crate) fn send(&self, node: NodeId, message: PeerMessage) -> bool {
        self.send_for(node, message, Vec::new())
    }

    /// Like `send`, with the message's `Outbound::Sessions`.
    pub(crate) fn send_for(&self, node: NodeId, message: PeerMessage, sessions: Vec<u64>) -> bool {
        self.peer(node)
            .is_some_and(|peer| peer.messages.send_message(message, sessions))
    }

    pub(crate) fn send_control(&self, node: NodeId, control: Control) -> bool {
        self.send_control_on(Class::Messages, node, control)
    }

    /// Like `send_control`, but on the consensus link, so that it does not wait behind commands and
    /// messages.
    pub(crate) fn send_urgent_control(&self, node: NodeId, control: Control) -> bool {
        self.send_control_on(Class::Consensus, node, control)
    }

    fn send_control_on(&self, class: Class, node: NodeId, control: Control) -> bool {
        self.peer(node).is_some_and(|peer| {
            peer.who().is_some() && peer.link(class).send(&Outbound::Control(control))
        })
    }

    /// For how long a pong on the message link is overdue. `None` if a link to the peer is down,
    /// relayed or may be broken, so that only a backlog counts.
    pub(crate) fn message_delay_ms(&self, node: NodeId) -> Option<u64> {
        let peer = self
            .peer(node)
            .filter(|peer| peer.consensus.is_direct() && peer.messages.is_direct())?;
        let answered_ms = peer.messages.heard_ms();
        (answered_ms > 0 && peer.consensus.silent_ms() <= link::PING_MS * 5 / 2)
            .then(|| monotonic_ms().saturating_sub(answered_ms + link::PING_MS))
    }

    /// The time up to which the peer has read what this node queued on the message link, or 0.
    pub(crate) fn messages_read_ms(&self, node: NodeId) -> u64 {
        self.peer(node).map_or(0, |peer| peer.messages.heard_ms())
    }

    /// Sends on the consensus link. Returns false if it is down or full.
    pub(crate) fn send_progress(&self, node: NodeId, progress: Progress) -> bool {
        self.peer(node)
            .is_some_and(|peer| peer.consensus.send(&Outbound::Progress(progress)))
    }

    /// Sends to all connected peers.
    pub(crate) fn broadcast_control(&self, control: &Control) {
        let peers: Vec<_> = self.peers.read().values().cloned().collect();
        for peer in peers {
            peer.messages.send(&Outbound::Control(control.clone()));
        }
    }

    /// Whether messages to a peer may be getting lost while the consensus link works: one of the
    /// two links is relayed, and the message link is silent.
    pub(crate) fn messages_are_behind(&self, node: NodeId) -> bool {
        let long_way = |link: &link::Link| link.is_up() && !link.is_direct();
        let is_silent = |link: &link::Link| !link.is_up() || link.silent_ms() > QUIET_MS;
        self.peer(node).is_some_and(|peer| {
            (long_way(&peer.consensus) || long_way(&peer.messages)) && is_silent(&peer.messages)
        })
    }

    /// The number of times the message link has connected. Messages sent in an earlier epoch may be
    /// lost.
    pub(crate) fn link_epoch(&self, node: NodeId) -> u64 {
        self.peer(node).map_or(0, |peer| peer.messages.epoch())
    }

    pub(crate) fn connected(&self, node: NodeId) -> bool {
        self.peer(node).is_some_and(|peer| peer.messages.is_up())
    }

    /// Time since anything was received from a peer. `None` if nothing ever was.
    pub(crate) fn silent_ms(&self, node: NodeId) -> Option<u64> {
        self.peer(node)?.silent_ms()
    }

    /// How long a peer has been silent since this process was last paused. 0 if nothing was ever
    /// received from it.
    pub(crate) fn observed_silence_ms(&self, node: NodeId) -> u64 {
        self.silent_ms(node)
            .unwrap_or(0)
            .min(self.pauses.running_ms(monotonic_ms()))
    }

    /// Monotonic time at or after which the peer received something from this node, or 0.
    pub(crate) fn heard_by_ms(&self, node: NodeId) -> u64 {
        self.peer(node).map_or(0, |peer| peer.consensus.heard_ms())
    }

    /// Waits for new traffic from a peer. Returns false if none arrives. A link to a paused or cut
    /// off peer stays up for seconds, so `connected` does not prove that the peer is running.
    pub(crate) async fn responds(&self, node: NodeId) -> bool {
        let begun = tokio::time::Instant::now();
        // Frames that were sent before the call may still be in flight.
        tokio::time::sleep(RESPONSE_POLL_INTERVAL).await;
        let since = tokio::time::Instant::now();
        while self.connected(node) && begun.elapsed() < RESPONSE_TIMEOUT {
            tokio::time::sleep(RESPONSE_POLL_INTERVAL).await;
            if self
                .silent_ms(node)
                .is_some_and(|silent| Duration::from_millis(silent) < since.elapsed())
            {
                return true;
            }
        }
        false
    }

    pub(crate) fn peer_ids(&self) -> Vec<NodeId> {
        self.peers.read().keys().copied().collect()
    }

    pub(crate) fn peers(&self) -> Vec<PeerView> {
        self.peers.read().values().map(|peer| peer.view()).collect()
    }

    /// Both links to every peer, for metrics.
    pub(crate) fn links(&self) -> Vec<PeerLinkSample> {
        let peers = self.peers.read();
        let of = |peer: &Arc<Peer>| {
            [
                peer.consensus.sample(&peer.name, "consensus"),
                peer.messages.sample(&peer.name, "messages"),
            ]
        };
        peers.values().flat_map(of).collect()
    }

    /// The round trip of each consensus link that is up, by the peer's name. The pings of a message
    /// link wait behind its messages.
    pub(crate) fn round_trips(&self) -> BTreeMap<String, Duration> {
        let of = |peer: &Arc<Peer>| Some((peer.name.clone(), peer.consensus.round_trip.get()?));
        self.peers.read().values().filter_map(of).collect()
    }

    /// Stops dialing non-members that have been silent for `NON_MEMBER_MS_MAX`.
    pub(crate) fn forget_non_members(&self, members: &BTreeSet<NodeId>) {
        let is_gone = |peer: &Peer| !members.contains(&peer.id) && peer.is_gone(NON_MEMBER_MS_MAX);
        if self.peers.read().values().any(|peer| is_gone(peer)) {
            self.peers.write().retain(|_, peer| {
                let gone = is_gone(peer);
                if gone {
                    tracing::info!(
                        peer = peer.name,
                        "stopped dialing a silent peer that is not a member"
                    );
                    peer.cancel.cancel();
                }
                !gone
            });
        }
    }

    pub(crate) fn name_of(&self, node: NodeId) -> Option<String> {
        self.peer(node).map(|peer| peer.name.clone())
    }

    fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.read().get(&node).cloned()
    }

    fn introduction(&self) -> Introduction {
        Introduction {
            name: self.name.clone(),
            address: self.address.clone(),
            incarnation: self.incarnation.load(Ordering::Relaxed),
            cluster_id: self.cluster_id.read().clone(),
            process: self.process,
            shards: self.shards,
            version: 0,
            cluster_version: 0,
            is_encrypted: false,
        }
    }

    /// This process's random id.
    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    /// The protocol version negotiated with a peer. 0 before the first handshake.
    pub(crate) fn version(&self, node: NodeId) -> u16 {
        self.peer(node)
            .and_then(|peer| peer.who())
            .map_or(0, |who| who.version)
    }

    /// Whether this process has completed a handshake with the peer.
    pub(crate) fn has_met(&self, node: NodeId) -> bool {
        self.version(node) > 0
    }

    fn spawn_links(self: &Arc<Self>, peer: &Arc<Peer>) {
        for class in [Class::Consensus, Class::Messages] {
            let span =
                tracing::debug_span!("peer_link", peer = peer.name, ?class, direction = "out");
            tokio::spawn(link::keep(Arc::clone(self), Arc::clone(peer), class).instrument(span));
        }
    }

    /// The number of seeds that may be other nodes. A seed counts until this node finds itself
    /// there. The advertised address never counts, because a node behind NAT may not reach it.
    pub(crate) fn other_seeds(&self) -> usize {
        self.seeds
            .load(Ordering::Relaxed)
            .saturating_sub(self.own_seeds.load(Ordering::Relaxed))
    }

    /// Whether the cluster's DNS name resolves only to this node.
    pub(crate) fn resolves_to_self_only(&self) -> bool {
        self.resolves_to_self.load(Ordering::Acquire)
    }

    /// The cluster id of a peer that shares the secret but belongs to another cluster.
    pub(crate) fn foreign_cluster(&self) -> Option<&str> {
        self.foreign_cluster.get().map(String::as_str)
    }

    /// An address at which the handshake has recently been refused, and the reason.
    pub(crate) fn refusal(&self) -> Option<(String, String)> {
        self.last_refusal.get(monotonic_ms())
    }

    /// Whether a node that this one dials runs a release that is too old or too new.
    pub(crate) fn has_incompatible_peer(&self) -> bool {
        self.last_refusal.has_incompatible_peer(monotonic_ms())
    }

    /// Whether to redial without TLS after this failed attempt. Anyone on the network can forge the
    /// refusal, so the node handshake then checks that the peer really is of the previous release.
    fn falls_back_to_plain(&self, met: &Result<(Stream, Introduction), HandshakeError>) -> bool {
        matches!(met, Err(HandshakeError::RefusedByPeer(LinkRefusal::Tls)))
            && self.versions().min < ENCRYPTED_LINKS
            && self.tls().is_none_or(Tls::is_optional)
    }

    /// Checks that the peer's certificate, if it needs one, is for its name.
    fn check_name(&self, channel: &Channel, peer: &str) -> Result<(), LinkRefusal> {
        match (&self.tls, channel.peer_names()) {
            (Some(tls), Some(shown)) => tls.check_name(shown, peer),
            _ => Ok(()),
        }
    }

    #[cfg(test)]
    pub(crate) fn is_direct(&self) -> bool {
        self.peers
            .read()
            .values()
            .all(|peer| peer.messages.is_direct() && peer.consensus.is_direct())
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.tls.as_deref()
    }

    /// Peers of the previous release to which a link is not encrypted.
    pub(crate) fn plain_peers(&self) -> Vec<String> {
        let is_plain = |peer: &&Arc<Peer>| peer.messages.is_plain() || peer.consensus.is_plain();
        self.peers
            .read()
            .values()
            .filter(is_plain)
            .map(|peer| peer.name.clone())
            .collect()
    }

    /// Whether to log this warning now. Uses tokio's clock, which the simulator controls.
    fn may_warn(&self, text: String) -> bool {
        let now = tokio::time::Instant::now().into_std();
        let mut warnings = self.warnings.lock();
        if warnings.len() >= WARNINGS_MAX && !warnings.contains_key(&text) {
            if self.warnings_reset.admit(now).is_none() {
                return false;
            }
            warnings.clear();
        }
        warnings
            .entry(text)
            .or_insert_with(|| RateLimited::new(WARNING_INTERVAL))
            .admit(now)
            .is_some()
    }

    /// Logs why a connection with a peer failed. Warnings are rate-limited.
    fn log_refusal(&self, peer: &str, address: Option<SocketAddr>, reason: &HandshakeError) {
        // This refusal follows authentication, so it cannot be forged without the secret.
        if let HandshakeError::Refused(LinkRefusal::ClusterId { dialer, .. }) = reason {
            let _ = self.foreign_cluster.set(dialer.clone());
        }
        if matches!(reason, HandshakeError::Io(_)) {
            tracing::debug!(
                peer,
                address = address.map(tracing::field::display),
                %reason,
                "peer connection failed"
            );
        } else if self.may_warn(format!("{peer} {reason}")) {
            tracing::warn!(
                peer,
                address = address.map(tracing::field::display),
                %reason,
                "peer connection refused"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_distinct_warning_is_logged_once_per_interval() {
        let transport = Transport::new("a", "a:1", 1, 1, "", Duration::from_secs(60), None);
        let may_warn = |text: &str| transport.may_warn(text.to_owned());
        assert_eq!(["a", "a", "b"].map(may_warn), [true, false, true]);
        tokio::time::advance(WARNING_INTERVAL).await;
        assert_eq!(["a", "a"].map(may_warn), [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_distinct_warnings_is_bounded() {
        let transport = Transport::new("a", "a:1", 1, 1, "", Duration::from_secs(60), None);
        let logged = (0..WARNINGS_MAX * 10)
            .filter(|number| transport.may_warn(number.to_string()))
            .count();
        assert_eq!(
            (logged, transport.warnings.lock().len()),
            (WARNINGS_MAX * 2, WARNINGS_MAX)
        );
        tokio::time::advance(WARNING_INTERVAL).await;
        assert!(transport.may_warn("later".to_owned()));
    }
}
