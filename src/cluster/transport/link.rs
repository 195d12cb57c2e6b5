//! An outgoing connection to a peer, which is redialed when it breaks.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::env::clock::{aligned_deadline, monotonic_ms, sleep_until_aligned};
use crate::env::socket::{Reading, Stream, Writing};
use crate::protocol::peer_message::PeerMessage;
use crate::raft::rpc::{Request, Response};
use crate::telemetry::PeerLinkSample;

use super::bulk::Bulk;
use super::channel::Channel;
use super::frame::{Class, Framing, Inbound, Outbound, frame, log_damage, message_frames};
use super::handshake::{self, HandshakeError, Introduction};
use super::peer::Peer;
use super::pings::{Pings, RoundTrip};
use super::redial::Redial;
use super::relay::{self, Connection};
use super::{CallError, Transport, hints, tls};

/// Maximum frames queued on one link.
const QUEUE_FRAMES_MAX: usize = 8192;
/// Maximum bytes queued on one link. One frame may exceed it.
const QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Frames written between two flushes.
const WRITE_FRAMES_MAX: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Short, so that a busy node misses many pings before its peers find it silent, and a backlog
/// shows at once.
pub(super) const PING_MS: u64 = 100;
const PING_INTERVAL: Duration = Duration::from_millis(PING_MS);

/// A refused connection means that the peer has ended only if there was contact within this time.
/// After a longer silence, a firewall may be refusing.
const ENDED_MS: u64 = 1_500;
/// Time allowed to drain a relayed connection when the link switches back to a direct one.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// The sending end of a link, up or down.
#[derive(Default)]
pub(super) struct Link {
    queue: Mutex<Option<mpsc::Sender<Vec<u8>>>>,
    queued_bytes: Arc<AtomicUsize>,
    /// Messages with large payloads, and those that must not overtake them.
    bulk: Mutex<Bulk>,
    bulk_notify: Notify,
    calls: Mutex<BTreeMap<u64, oneshot::Sender<Response>>>,
    next_call: AtomicU64,
    epoch: AtomicU64,
    refused: AtomicBool,
    relayed: AtomicBool,
    encrypted: AtomicBool,
    contact_ms: AtomicU64,
    heard_ms: AtomicU64,
    pub(super) round_trip: RoundTrip,
    /// Bytes written since the process started.
    sent_bytes: AtomicU64,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        self.queue.lock().is_some()
    }

    /// Whether the link is up and not relayed.
    pub(crate) fn is_direct(&self) -> bool {
        self.is_up() && !self.relayed.load(Ordering::Relaxed)
    }

    /// Up, and without TLS.
    pub(crate) fn is_plain(&self) -> bool {
        self.is_up() && !self.encrypted.load(Ordering::Relaxed)
    }

    /// Time since anything was received on this connection.
    pub(crate) fn silent_ms(&self) -> u64 {
        monotonic_ms().saturating_sub(self.contact_ms.load(Ordering::Relaxed))
    }

    /// The send time of the newest ping that the peer answered, or 0.
    pub(crate) fn heard_ms(&self) -> u64 {
        self.heard_ms.load(Ordering::Acquire)
    }

    /// The last attempt to connect found nothing listening.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Relaxed)
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// A sample for metrics.
    pub(crate) fn sample(&self, peer: &str, class: &'static str) -> PeerLinkSample {
        PeerLinkSample {
            peer: peer.to_owned(),
            class,
            up: self.is_up(),
            encrypted: self.is_up() && !self.is_plain(),
            connects: self.epoch(),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            queue_bytes: (self.queued_bytes.load(Ordering::Relaxed) + self.bulk.lock().bytes())
                as u64,
        }
    }

    /// Queues a frame. Returns false if the link is down or full.
    pub(crate) fn send(&self, what: &Outbound) -> bool {
        if !self.is_up() {
            return false;
        }
        match frame(what) {
            Ok(bytes) => self.send_bytes(bytes),
            Err(error) => {
                tracing::error!(%error, "cannot encode a peer message");
                false
            }
        }
    }

    /// Queues a message, in order, and splits a large payload into pieces. Returns false if the
    /// link is down or full.
    pub(crate) fn send_message(&self, mut message: PeerMessage, sessions: Vec<u64>) -> bool {
        if !self.is_up() {
            return false;
        }
        let payload = message.take_payload();
        let mut bulk = self.bulk.lock();
        let queued = if bulk.concerns(&payload, message.publisher()) {
            let queued = bulk.push(message, payload, sessions);
            drop(bulk);
            self.bulk_notify.notify_one();
            queued
        } else {
            drop(bulk);
            message_frames(&Outbound::Message(message), sessions)
                .map(|bytes| self.send_bytes(bytes))
        };
        queued.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot encode a peer message");
            false
        })
    }

    fn send_bytes(&self, bytes: Vec<u8>) -> bool {
        if self.queued_bytes.load(Ordering::Relaxed) > QUEUE_BYTES_MAX {
            return false;
        }
        let size = bytes.len();
        let queue = self.queue.lock();
        self.queued_bytes.fetch_add(size, Ordering::Relaxed);
        let sent = queue
            .as_ref()
            .is_some_and(|queue| queue.try_send(bytes).is_ok());
        if !sent {
            self.unqueued(size);
        }
        sent
    }

    pub(crate) async fn call(
        &self,
        group: u16,
        request: Request,
        limit: Duration,
    ) -> Result<Response, CallError> {
        if !self.is_up() {
            return Err(CallError::Down);
        }
        let id = self.next_call.fetch_add(1, Ordering::Relaxed);
        let bytes = frame(&Outbound::Call { id, group, request }).map_err(|error| {
            tracing::error!(%error, "cannot encode a Raft RPC");
            CallError::Encoding
        })?;
        let (answer, answered) = oneshot::channel();
        self.calls.lock().insert(id, answer);
        // Forgets the call when this future ends or is dropped.
        let _forget = Forget { link: self, id };
        if !self.send_bytes(bytes) {
            return Err(CallError::Lost);
        }
        match timeout(limit, answered).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) => Err(CallError::Lost),
            Err(_) => Err(CallError::Timeout),
        }
    }

    /// Saturates, because the counter is reset when the link goes down or up.
    fn unqueued(&self, bytes: usize) {
        let less = |queued: usize| Some(queued.saturating_sub(bytes));
        let _ = self
            .queued_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }

    fn answered(&self, id: u64, response: Response) {
        if let Some(caller) = self.calls.lock().remove(&id) {
            let _ = caller.send(response);
        }
    }

    /// With `sends_number`, the first frame is the connection's number.
    fn up(&self, relayed: bool, encrypted: bool, sends_number: bool) -> mpsc::Receiver<Vec<u8>> {
        let (sender, receiver) = mpsc::channel(QUEUE_FRAMES_MAX);
        let mut queue = self.queue.lock();
        self.queued_bytes.store(0, Ordering::Relaxed);
        *self.bulk.lock() = Bulk::default();
        // Their answers would come on the previous connection, so their callers must not wait for
        // them.
        self.calls.lock().clear();
        let epoch = self.epoch.fetch_add(1, Ordering::Release) + 1;
        if sends_number && let Ok(turn) = frame(&Outbound::Turn(epoch)) {
            self.queued_bytes.store(turn.len(), Ordering::Relaxed);
            let _ = sender.try_send(turn);
        }
        *queue = Some(sender);
        self.refused.store(false, Ordering::Relaxed);
        self.relayed.store(relayed, Ordering::Relaxed);
        self.encrypted.store(encrypted, Ordering::Relaxed);
        self.contact_ms.store(monotonic_ms(), Ordering::Relaxed);
        receiver
    }

    fn down(&self) {
        *self.queue.lock() = None;
        self.round_trip.reset();
        *self.bulk.lock() = Bulk::default();
        self.queued_bytes.store(0, Ordering::Relaxed);
        self.calls.lock().clear();
    }
}

struct Forget<'a> {
    link: &'a Link,
    id: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.link.calls.lock().remove(&self.id);
    }
}

/// Keeps one link to the peer connected until the transport stops.
pub(super) async fn keep(transport: Arc<Transport>, peer: Arc<Peer>, class: Class) {
    let cancel = transport.cancel.clone();
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = peer.cancel.cancelled() => {}
        () = keep_up(&transport, &peer, class) => {}
    }
    peer.link(class).down();
}

async fn keep_up(transport: &Transport, peer: &Peer, class: Class) {
    let mut redial = Redial::FIRST;
    loop {
        let mut next = Some(tokio::select! {
            biased;
            connection = dial(transport, peer, class, &mut redial) => connection,
            (connection, address) = hints::dial(transport, peer, class) => {
                peer.hint_worked(address);
                connection
            }
        });
        let mut up = Instant::now();
        while let Some(connection) = next {
            up = Instant::now();
            next = serve_link(transport, peer, class, connection).await;
        }
        redial.connection_ended(up.elapsed()).await;
    }
}

/// Tries the peer's known addresses in turn, and relays, until one works.
async fn dial(transport: &Transport, peer: &Peer, class: Class, redial: &mut Redial) -> Connection {
    loop {
        let (address, worked_last) = peer.address(redial.attempt);
        match connect(transport, &address, class).await {
            Ok(direct) if direct.1.name == peer.name => {
                peer.address_worked(&address);
                return Connection::direct(direct);
            }
            Ok((_, who)) => tracing::debug!(
                expected = peer.name,
                found = who.name,
                "another peer answered"
            ),
            Err(error) => {
                // A refusal from a stale address says nothing about the peer.
                if worked_last {
                    let refused = matches!(&error, HandshakeError::Io(e) if e.kind() == io::ErrorKind::ConnectionRefused)
                        && (peer.link(class).is_refused()
                            || peer.silent_ms().is_none_or(|silent| silent < ENDED_MS));
                    peer.link(class).refused.store(refused, Ordering::Relaxed);
                    if refused {
                        notify_down(transport, peer);
                    }
                }
                transport.log_refusal(&peer.name, None, &error);
                // Try a relay even after a refusal: it may come from a firewall, and a peer that
                // has ended is unreachable for relays too. Skip the first attempt and unknown
                // peers: a starting peer answers soon, and a node with a relayed link cannot relay
                // for others.
                if matches!(error, HandshakeError::Io(_))
                    && redial.attempt > 0
                    && peer.silent_ms().is_some()
                    && let Some(relayed) = relay::find(transport, peer, class).await
                {
                    return relayed;
                }
            }
        }
        redial.pause().await;
    }
}

/// Resolves the address, connects and runs the handshake.
pub(super) async fn connect(
    transport: &Transport,
    address: &str,
    class: Class,
) -> Result<(Stream, Introduction), HandshakeError> {
    let mut met = introduce(transport, open(address).await?, class, true).await;
    if transport.falls_back_to_plain(&met) {
        met = introduce(transport, open(address).await?, class, false).await;
    }
    transport
        .last_refusal
        .record(address, met.as_ref().err(), monotonic_ms());
    met
}

async fn open(address: &str) -> io::Result<Stream> {
    let stream = timeout(CONNECT_TIMEOUT, Stream::connect(address)).await??;
    stream.set_nodelay()?;
    Ok(stream)
}

/// Runs the TLS handshake if `encrypts`, and then the node handshake.
pub(super) async fn introduce(
    transport: &Transport,
    stream: Stream,
    class: Class,
    encrypts: bool,
) -> Result<(Stream, Introduction), HandshakeError> {
    let (mut stream, channel) = if encrypts {
        tls::dial(transport.tls(), stream).await?
    } else {
        (stream, Channel::Plain)
    };
    let hello = handshake::dial(
        &mut stream,
        &channel,
        transport.introduction(),
        class,
        &transport.secret,
        transport.versions(),
    );
    // In TLS 1.3, the peer checks this node's certificate after the handshake has finished locally.
    let who = timeout(HANDSHAKE_TIMEOUT, hello)
        .await
        .map_err(io::Error::from)?
        .map_err(tls::classify_error)?;
    transport
        .check_name(&channel, &who.name)
        .map_err(HandshakeError::Refused)?;
    Ok((stream, who))
}

/// Serves a connection until it ends. Returns its replacement, if a better one was found.
async fn serve_link(
    transport: &Transport,
    peer: &Peer,
    class: Class,
    connection: Connection,
) -> Option<Connection> {
    let Connection {
        stream,
        who,
        relayed,
        queue,
        ..
    } = connection;
    let numbered = class == Class::Messages;
    let framing = Framing::Checked;
    let encrypted = who.is_encrypted;
    peer.met(who);
    let link = peer.link(class);
    let mut queue = queue.unwrap_or_else(|| link.up(relayed, encrypted, numbered));
    tracing::info!(
        peer = peer.name,
        ?class,
        relayed,
        encrypted,
        "peer link is up"
    );
    if let Some(receiver) = transport.receiver.get() {
        receiver.link_up(peer.id);
    }
    let (read, write) = stream.into_split();
    let mut wire = Wire {
        read,
        write,
        framing,
    };
    let (ended, mut next) =
        use_connection(transport, peer, class, &mut wire, &mut queue, relayed).await;
    log_damage(&peer.name, &ended);
    // Switching from a working relay to a direct connection.
    let in_order = next.as_ref().is_some_and(|next| !next.replaces_silent);
    if in_order && let Some(next) = next.as_mut() {
        next.queue = Some(link.up(next.relayed, next.who.is_encrypted, numbered));
        // Data in flight must arrive before data on the new connection.
        let _ = timeout(FINISH_MAX, finish(&mut wire, &mut queue)).await;
        tracing::info!(
            peer = peer.name,
            ?class,
            "switched from a relay to a direct connection"
        );
    } else {
        link.down();
    }
    if !in_order && next.is_some() {
        // Unsent data on this connection must not arrive after data on the new one.
        if let Err(error) = wire.write.discard_unsent() {
            tracing::debug!(
                %error,
                "cannot discard unsent data on a silent connection; it may arrive late"
            );
        }
    }
    let reason = ended.err().map_or_else(String::new, |e| e.to_string());
    tracing::info!(peer = peer.name, ?class, reason, "peer link is down");
    notify_down(transport, peer);
    next
}

/// The two halves of a connection, and its negotiated framing.
struct Wire {
    read: Reading,
    write: Writing,
    framing: Framing,
}

/// Reads and writes until the connection ends, or until a better one exists and this one is
/// drained.
async fn use_connection(
    transport: &Transport,
    peer: &Peer,
    class: Class,
    Wire {
        read,
        write,
        framing,
    }: &mut Wire,
    queue: &mut mpsc::Receiver<Vec<u8>>,
    relayed: bool,
) -> (io::Result<()>, Option<Connection>) {
    let link = peer.link(class);
    let leave = Notify::new();
    let pings = Pings::default();
    let mut next = None;
    let mut reading = std::pin::pin!(read_answers(transport, peer, link, read, *framing, &pings));
    let mut writing = std::pin::pin!(write_frames(
        transport,
        (link, class),
        queue,
        write,
        *framing,
        &leave,
        &pings
    ));
    let mut better = std::pin::pin!(relay::better(transport, peer, class, relayed));
    let mut late = std::pin::pin!(tokio::time::sleep(Duration::MAX));
    loop {
        tokio::select! {
            biased;
            ended = &mut reading => return (ended, next),
            ended = &mut writing => return (ended, next),
            () = &mut late, if next.is_some() => return (Ok(()), next),
            connection = &mut better, if next.is_none() => {
                if connection.replaces_silent {
                    return (Ok(()), Some(connection));
                }
                next = Some(connection);
                leave.notify_one();
                late.as_mut().reset(Instant::now() + FINISH_MAX);
            }
        }
    }
}

async fn finish(
    Wire {
        read,
        write,
        framing,
    }: &mut Wire,
    queue: &mut mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    while let Ok(bytes) = queue.try_recv() {
        framing.write(write, &bytes).await?;
    }
    write.shutdown().await?;
    tokio::io::copy(read, &mut tokio::io::sink()).await?;
    Ok(())
}

fn notify_down(transport: &Transport, peer: &Peer) {
    if let Some(receiver) = transport.receiver.get() {
        receiver.link_down(peer.id);
    }
}

async fn read_answers(
    transport: &Transport,
    peer: &Peer,
    link: &Link,
    read: impl AsyncRead + Unpin,
    framing: Framing,
    pings: &Pings,
) -> io::Result<()> {
    let mut read = BufReader::with_capacity(16 * 1024, read);
    loop {
        let inbound = timeout(transport.silence, framing.read(&mut read))
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the peer is silent"))??;
        peer.record_contact();
        link.contact_ms.store(monotonic_ms(), Ordering::Relaxed);
        match inbound {
            Inbound::Answer { id, response } => link.answered(id, response),
            Inbound::Pong => {
                if let Some((sent_ms, round_trip)) = pings.answer() {
                    link.heard_ms.fetch_max(sent_ms, Ordering::AcqRel);
                    link.round_trip.observe(round_trip);
                }
            }
        }
    }
}

/// Writes until the queue is closed, or until it is empty and `leave` is notified.
async fn write_frames(
    transport: &Transport,
    (link, class): (&Link, Class),
    queue: &mut mpsc::Receiver<Vec<u8>>,
    write: impl AsyncWrite + Unpin,
    framing: Framing,
    leave: &Notify,
    pings: &Pings,
) -> io::Result<()> {
    let mut write = BufWriter::with_capacity(64 * 1024, write);
    let ping = frame(&Outbound::Ping)?;
    let mut ping_at = Instant::now() + PING_INTERVAL;
    let mut ping_due = std::pin::pin!(sleep_until_aligned(ping_at));
    let mut frames = Vec::with_capacity(WRITE_FRAMES_MAX);
    loop {
        let bulk_waits = !link.bulk.lock().is_empty();
        tokio::select! {
            biased;
            count = queue.recv_many(&mut frames, WRITE_FRAMES_MAX) => {
                if count == 0 {
                    return Ok(());
                }
            }
            () = std::future::ready(()), if bulk_waits => {}
            () = link.bulk_notify.notified() => {}
            () = leave.notified() => return Ok(()),
            () = &mut ping_due => {
                // The lease request is due at the same time, and shares the write.
                tokio::task::yield_now().await;
                frames.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(WRITE_FRAMES_MAX));
            }
        }
        // A ping for messages measures the backlog, which includes the frames that are queued
        // during these writes.
        let taken_ms = (class == Class::Messages).then(monotonic_ms);
        let mut sent_frames = frames.len() as u64;
        for bytes in frames.drain(..) {
            let written = framing.write(&mut write, &bytes).await?;
            link.unqueued(bytes.len());
            link.sent_bytes.fetch_add(written as u64, Ordering::Relaxed);
        }
        let piece = link.bulk.lock().next_frame()?;
        if let Some(bytes) = piece {
            sent_frames += 1;
            let written = framing.write(&mut write, &bytes).await?;
            link.sent_bytes.fetch_add(written as u64, Ordering::Relaxed);
        }
        if Instant::now() >= ping_at {
            ping_at = aligned_deadline(PING_INTERVAL);
            ping_due.set(sleep_until_aligned(ping_at));
            if pings.record(taken_ms.unwrap_or_else(monotonic_ms)) {
                sent_frames += 1;
                framing.write(&mut write, &ping).await?;
            }
        }
        transport
            .sent_frames
            .fetch_add(sent_frames, Ordering::Relaxed);
        write.flush().await?;
    }
}
