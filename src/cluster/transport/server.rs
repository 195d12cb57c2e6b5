//! Accepts peer connections, executes their RPCs and passes on their messages.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::BufReader;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::env::clock::monotonic_ms;
use crate::env::socket::{Listener, Stream};
use crate::protocol::ids::node_id;
use crate::protocol::peer_message::PeerMessage;

use super::answers::Answers;
use super::bulk::{Assembly, invalid};
use super::frame::{Class, Framing, Outbound, log_damage};
use super::handshake::{self, HandshakeError, Introduction, LinkRefusal};
use super::link::HANDSHAKE_TIMEOUT;
use super::peer::Peer;
use super::refusal::PeerShards;
use super::{Receiver, Transport, hints, relay, tls};

/// Maximum unauthenticated connections, including TLS handshakes. One more evicts the oldest. A
/// real peer needs up to four round trips, so idle connections cannot lock it out.
const HANDSHAKES_MAX: usize = 64;
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// A process with contact within this time is running, so another process with its
/// name is refused.
const ACTIVE_MS: u64 = 1_500;

pub(super) async fn serve(transport: Arc<Transport>, listener: Listener) {
    let handshakes = Arc::<Mutex<Handshakes>>::default();
    let cancel = transport.cancel.clone();
    loop {
        let accepted = tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of file descriptors, or the connection ended early. Both are transient.
                tracing::warn!(%error, "cannot accept a peer");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let pending = Handshake::enter(&handshakes);
        let transport = Arc::clone(&transport);
        let cancel = cancel.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = serve_peer(&transport, stream, address, pending) => {}
            }
        });
    }
}

#[derive(Default)]
struct Handshakes {
    entered: u64,
    /// In order of arrival.
    here: BTreeMap<u64, CancellationToken>,
}

/// Registers an unauthenticated connection until it is dropped.
struct Handshake {
    number: u64,
    cancel: CancellationToken,
    all: Arc<Mutex<Handshakes>>,
}

impl Handshake {
    fn enter(all: &Arc<Mutex<Handshakes>>) -> Self {
        let mut handshakes = all.lock();
        while handshakes.here.len() >= HANDSHAKES_MAX
            && let Some((_, oldest)) = handshakes.here.pop_first()
        {
            oldest.cancel();
        }
        handshakes.entered += 1;
        let number = handshakes.entered;
        let cancel = CancellationToken::new();
        handshakes.here.insert(number, cancel.clone());
        Self {
            number,
            cancel,
            all: Arc::clone(all),
        }
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.all.lock().here.remove(&self.number);
    }
}

async fn serve_peer(
    transport: &Arc<Transport>,
    stream: Stream,
    address: SocketAddr,
    pending: Handshake,
) {
    let _ = stream.set_nodelay();
    let result = tokio::select! {
        biased;
        () = pending.cancel.cancelled() => return,
        met = meet(transport, stream) => met,
    };
    drop(pending);
    let (stream, who, class) = match result {
        Ok(met) => met,
        Err(HandshakeError::Refused(LinkRefusal::Itself)) => return,
        Err(error) => {
            transport.log_refusal(&address.ip().to_string(), Some(address), &error);
            return;
        }
    };
    if class == Class::Relay {
        if let Err(error) = relay::serve(transport, stream).await {
            tracing::debug!(peer = who.name, %error, "relayed connection ended");
        }
        return;
    }
    transport.ensure_peer(&who.name, &who.address);
    let (Some(peer), Some(receiver)) =
        (transport.peer(node_id(&who.name)), transport.receiver.get())
    else {
        return;
    };
    let process = who.process;
    let framing = Framing::Checked;
    let source = hints::from_source(&who.address, address);
    peer.hints
        .send_if_modified(|hints| std::mem::replace(&mut hints.source, source) != source);
    peer.met(who);
    peer.dialed_in.fetch_add(1, Ordering::Relaxed);
    let span = tracing::debug_span!("peer_link", peer = peer.name, ?class, direction = "in");
    let ended = serve_frames(transport, &peer, process, receiver, stream, framing)
        .instrument(span)
        .await;
    log_damage(&peer.name, &ended);
    peer.dialed_in.fetch_sub(1, Ordering::Relaxed);
    let reason = ended.err().map_or_else(String::new, |e| e.to_string());
    tracing::debug!(
        peer = peer.name,
        ?class,
        reason,
        "incoming peer connection ended"
    );
    if class == Class::Consensus {
        receiver.link_down(peer.id);
    }
}

/// Runs the TLS handshake, if the dialer starts one, and then the node handshake.
pub(super) async fn meet(
    transport: &Transport,
    stream: Stream,
) -> Result<(Stream, Introduction, Class), HandshakeError> {
    let (mut stream, channel) = tls::accept(transport.tls(), stream).await?;
    let hello = handshake::accept(
        &mut stream,
        &channel,
        transport.introduction(),
        &transport.secret,
        transport.versions(),
        |who| {
            admit(transport, who)?;
            transport.check_name(&channel, &who.name)
        },
    );
    let (who, class) = timeout(HANDSHAKE_TIMEOUT, hello)
        .await
        .map_err(io::Error::from)?
        .map_err(tls::classify_error)?;
    transport
        .peers_cluster_version
        .fetch_max(who.cluster_version, Ordering::AcqRel);
    Ok((stream, who, class))
}

/// Under backpressure, one message delays the next by up to `BACKPRESSURE_POLLS_MAX` of these
/// intervals.
const BACKPRESSURE_POLL_INTERVAL: Duration = Duration::from_millis(1);
const BACKPRESSURE_POLLS_MAX: u32 = 20;

/// Checks that an authenticated peer belongs to this cluster.
fn admit(transport: &Transport, who: &Introduction) -> Result<(), LinkRefusal> {
    if who.process == transport.process {
        return Err(LinkRefusal::Itself);
    }
    let clash = || LinkRefusal::NameClash {
        name: who.name.clone(),
    };
    if who.name == transport.name {
        return Err(clash());
    }
    if let (Some(dialer), Some(acceptor)) = (&who.cluster_id, &*transport.cluster_id.read())
        && dialer != acceptor
    {
        return Err(LinkRefusal::ClusterId {
            dialer: dialer.clone(),
            acceptor: acceptor.clone(),
        });
    }
    if who.shards != transport.shards {
        transport
            .last_refusal
            .record_shards(PeerShards::of(who), monotonic_ms());
        return Err(LinkRefusal::Shards {
            dialer: who.shards,
            acceptor: transport.shards,
        });
    }
    // A process that has ended is disconnected or silent. If the known process is still active, two
    // nodes share this name.
    if let Some(peer) = transport.peer(node_id(&who.name)) {
        let another =
            peer.name != who.name || peer.who().is_some_and(|known| known.process != who.process);
        if another && peer.is_active(ACTIVE_MS) {
            return Err(clash());
        }
    }
    Ok(())
}

async fn serve_frames(
    transport: &Transport,
    peer: &Peer,
    process: u64,
    receiver: &Arc<dyn Receiver>,
    stream: Stream,
    framing: Framing,
) -> io::Result<()> {
    let (read, write) = stream.into_split();
    let read = BufReader::with_capacity(64 * 1024, read);
    let answers = Answers::default();
    let reader = read_frames(transport, peer, process, receiver, read, framing, &answers);
    answers
        .serve(reader, write, framing, &transport.sent_frames)
        .await
}

async fn read_frames(
    transport: &Transport,
    peer: &Peer,
    process: u64,
    receiver: &Arc<dyn Receiver>,
    mut read: impl tokio::io::AsyncRead + Unpin,
    framing: Framing,
    answers: &Answers,
) -> io::Result<()> {
    let mut assembly = None;
    // Those of the next message, and those of the message in `assembly`.
    let mut sessions = Vec::new();
    let mut assembly_sessions = Vec::new();
    let mut turn = None;
    loop {
        let outbound = timeout(transport.silence, framing.read(&mut read))
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the peer is silent"))??;
        peer.record_contact();
        if turn.is_some_and(|turn| !peer.is_newest(turn)) {
            return Err(superseded());
        }
        match outbound {
            Outbound::Call { id, group, request } => {
                let execute = |request| receiver.call(peer.id, group, request);
                answers.add_call(id, request, execute).await;
            }
            Outbound::Sessions(next) => sessions = next,
            Outbound::Message(message) => {
                take_message(peer, receiver, message, std::mem::take(&mut sessions)).await
            }
            Outbound::Large { message, bytes } => {
                assembly = Some(Assembly::begin(message, bytes)?);
                assembly_sessions = std::mem::take(&mut sessions);
            }
            Outbound::Piece(piece) => {
                let begun = assembly
                    .take()
                    .ok_or_else(|| invalid("received a payload piece without a message"))?;
                match begun.take(&piece)? {
                    Ok(message) => {
                        take_message(
                            peer,
                            receiver,
                            message,
                            std::mem::take(&mut assembly_sessions),
                        )
                        .await
                    }
                    Err(unfinished) => assembly = Some(unfinished),
                }
            }
            Outbound::Control(control) => receiver.control(peer.id, control),
            Outbound::Progress(progress) => receiver.progress(peer.id, progress),
            Outbound::Turn(number) => {
                let own = (process, number);
                if !peer.takes_over(own) {
                    return Err(superseded());
                }
                turn = Some(own);
            }
            Outbound::Ping => answers.add_pong(),
        }
    }
}

/// The error for a replaced connection, whose messages would arrive out of order.
fn superseded() -> io::Error {
    io::Error::new(
        io::ErrorKind::ConnectionAborted,
        "the peer has opened a newer connection",
    )
}

async fn take_message(
    peer: &Peer,
    receiver: &Arc<dyn Receiver>,
    message: PeerMessage,
    sessions: Vec<u64>,
) {
    receiver.message(peer.id, message, &sessions);
    // The pause is bounded, because this connection also carries shard commands.
    let mut polls = 0;
    while receiver.pressed() && polls < BACKPRESSURE_POLLS_MAX {
        polls += 1;
        tokio::time::sleep(BACKPRESSURE_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use tokio::io::DuplexStream;

    use super::*;
    use crate::protocol::control::Control;
    use crate::protocol::control::Progress;
    use crate::raft::rpc::{Request, Response};
    use crate::replica::NodeId;
    use crate::transport::frame::write_frame;

    /// Records the tickets of received messages.
    #[derive(Default)]
    struct Tickets(Mutex<Vec<u64>>);

    impl Receiver for Tickets {
        fn call(&self, _: NodeId, _: u16, _: Request) -> BoxFuture<'static, Response> {
            Box::pin(std::future::pending())
        }
        fn message(&self, _: NodeId, message: PeerMessage, _: &[u64]) {
            if let PeerMessage::Settled { ticket } = message {
                self.0.lock().push(ticket);
            }
        }
        fn control(&self, _: NodeId, _: Control) {}
        fn progress(&self, _: NodeId, _: Progress) {}
        fn link_up(&self, _: NodeId) {}
        fn link_down(&self, _: NodeId) {}
    }

    async fn say(to: &mut DuplexStream, what: Outbound) {
        write_frame(to, &what).await.unwrap();
    }

    #[tokio::test]
    async fn messages_on_a_superseded_connection_are_refused() {
        let transport = Transport::new("a", "a:1", 1, 1, "", Duration::from_secs(60), None);
        let peer = Peer::new(2, "b", "b:1");
        let tickets = Arc::<Tickets>::default();
        let receiver: Arc<dyn Receiver> = tickets.clone();
        let (mut old, old_end) = tokio::io::duplex(1024);
        let (mut new, new_end) = tokio::io::duplex(1024);
        let answers = Answers::default();
        let mut old_read = std::pin::pin!(read_frames(
            &transport,
            &peer,
            5,
            &receiver,
            old_end,
            Framing::Unchecked,
            &answers
        ));
        let mut new_read = std::pin::pin!(read_frames(
            &transport,
            &peer,
            5,
            &receiver,
            new_end,
            Framing::Unchecked,
            &answers
        ));
        let settled = |ticket| Outbound::Message(PeerMessage::Settled { ticket });
        say(&mut old, Outbound::Turn(1)).await;
        say(&mut old, settled(1)).await;
        assert!((&mut old_read).now_or_never().is_none());
        say(&mut new, Outbound::Turn(2)).await;
        say(&mut new, settled(3)).await;
        assert!((&mut new_read).now_or_never().is_none());
        say(&mut old, settled(2)).await;
        assert!(old_read.await.is_err());
        say(&mut new, settled(4)).await;
        assert!(new_read.now_or_never().is_none());
        assert_eq!(*tickets.0.lock(), [1, 3, 4]);
    }

    #[test]
    fn idle_handshakes_do_not_block_new_peers() {
        let all = Arc::<Mutex<Handshakes>>::default();
        let mut here: Vec<Handshake> = (0..HANDSHAKES_MAX)
            .map(|_| Handshake::enter(&all))
            .collect();
        assert!(here.iter().all(|pending| !pending.cancel.is_cancelled()));
        drop(here.remove(5));
        here.push(Handshake::enter(&all));
        assert!(!here[0].cancel.is_cancelled(), "there was room");
        let newest = Handshake::enter(&all);
        assert!(
            here[0].cancel.is_cancelled()
                && !here[1].cancel.is_cancelled()
                && !newest.cancel.is_cancelled()
        );
        drop(here);
        assert_eq!(all.lock().here.len(), 1);
    }
}
