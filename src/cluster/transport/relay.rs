//! Relaying. If two nodes cannot reach each other but a third reaches both, it forwards their
//! bytes.
//!
//! The handshake runs end to end, so the two nodes authenticate each other as on a direct
//! connection, and higher layers see no difference. A link has at most one relay.
//!
//! A silent link looks for a relay before it is closed. A relayed link switches back once the
//! direct route works again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::env::clock::{monotonic_ms, sleep_aligned};
use crate::env::socket::Stream;
use crate::protocol::ids::node_id;

use super::frame::{Class, read_handshake_frame, write_frame};
use super::handshake::{HandshakeError, Introduction};
use super::link::{HANDSHAKE_TIMEOUT, connect, introduce};
use super::peer::Peer;
use super::{Transport, hints};

/// Maximum connections that this node relays at once. Each has two sockets and two small buffers.
pub(super) const RELAYED_MAX: usize = 64;
/// Timeout of one attempt, which includes two connects.
const ATTEMPT: Duration = Duration::from_millis(1_500);
/// Silence after which a link looks for a relay. Consensus resends lost data, and must switch
/// before the two nodes lag enough to lose their serving leases. Messages wait longer, because
/// switching may lose some that a short outage would only delay.
const SUSPECT_CONSENSUS_MS: u64 = 500;
const SUSPECT_MESSAGES_MS: u64 = 1_500;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Once the peer answers through a relay, a working link answers a ping within this time.
const CONFIRM_CONSENSUS: Duration = Duration::from_millis(300);
const CONFIRM_MESSAGES: Duration = Duration::from_millis(600);
/// Delay after a relay that was not needed, and between direct attempts while a relay is silent.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Delay between attempts to switch back to a direct connection.
const BACK: Duration = Duration::from_secs(3);
const BUFFER_BYTES: usize = 16 * 1024;

/// The target that the dialer of a `Class::Relay` connection asks for.
#[derive(Debug, Serialize, Deserialize)]
struct Wanted {
    name: String,
}

/// Whether the relay has connected to the target.
#[derive(Debug, Serialize, Deserialize)]
enum Verdict {
    Through,
    OutOfReach,
}

/// A connection to a peer, direct or relayed.
pub(super) struct Connection {
    pub stream: Stream,
    pub who: Introduction,
    pub relayed: bool,
    /// The connection that it replaces is silent, so draining that one would only delay it.
    pub replaces_silent: bool,
    /// Frames already queued for it, if it replaces another connection.
    pub queue: Option<mpsc::Receiver<Vec<u8>>>,
}

impl Connection {
    pub(crate) fn direct((stream, who): (Stream, Introduction)) -> Self {
        Self {
            stream,
            who,
            relayed: false,
            replaces_silent: false,
            queue: None,
        }
    }
}

/// Tries to reach a peer through each other peer in turn.
pub(super) async fn find(transport: &Transport, peer: &Peer, class: Class) -> Option<Connection> {
    let others: Vec<Arc<Peer>> = transport.peers.read().values().cloned().collect();
    for via in others
        .iter()
        .filter(|other| other.id != peer.id && other.consensus.is_direct())
    {
        match timeout(ATTEMPT, dial(transport, via, peer, class)).await {
            Ok(Ok((stream, who))) if who.name == peer.name => {
                tracing::debug!(peer = peer.name, via = via.name, ?class, "found a relay");
                return Some(Connection {
                    stream,
                    who,
                    relayed: true,
                    replaces_silent: false,
                    queue: None,
                });
            }
            Ok(Ok(_)) | Err(_) => {}
            Ok(Err(error)) => {
                tracing::debug!(peer = peer.name, via = via.name, %error, "relay attempt failed")
            }
        }
    }
    None
}

async fn dial(
    transport: &Transport,
    via: &Peer,
    peer: &Peer,
    class: Class,
) -> Result<(Stream, Introduction), HandshakeError> {
    let met = introduce(transport, through(transport, via, peer).await?, class, true).await;
    if transport.falls_back_to_plain(&met) {
        return introduce(
            transport,
            through(transport, via, peer).await?,
            class,
            false,
        )
        .await;
    }
    met
}

/// Opens a relayed stream to the peer. TLS runs end to end, so the relay cannot read it.
async fn through(transport: &Transport, via: &Peer, peer: &Peer) -> Result<Stream, HandshakeError> {
    let (mut stream, _) = connect(transport, &via.address(0).0, Class::Relay).await?;
    write_frame(
        &mut stream,
        &Wanted {
            name: peer.name.clone(),
        },
    )
    .await?;
    match read_handshake_frame(&mut stream).await? {
        Verdict::Through => Ok(stream),
        Verdict::OutOfReach => Err(HandshakeError::Io(io::ErrorKind::HostUnreachable.into())),
    }
}

/// Resolves with a better connection: a relay if the current one is silent, or a direct one if it
/// is relayed. The two searches run side by side, because either can wait seconds for a timeout.
pub(super) async fn better(
    transport: &Transport,
    peer: &Peer,
    class: Class,
    relayed: bool,
) -> Connection {
    tokio::select! {
        biased;
        direct = find_direct(transport, peer, class), if relayed => {
            Connection { replaces_silent: is_silent(transport, peer, class), ..direct }
        }
        relay = replace_when_silent(transport, peer, class) => Connection { replaces_silent: true, ..relay },
    }
}

fn is_silent(transport: &Transport, peer: &Peer, class: Class) -> bool {
    let suspect_ms = if class == Class::Consensus {
        SUSPECT_CONSENSUS_MS
    } else {
        SUSPECT_MESSAGES_MS
    };
    // A node that is short of CPU reads late itself, and relays would add to its work.
    let is_running = transport.pauses.running_ms(monotonic_ms()) >= suspect_ms;
    peer.link(class).silent_ms()
        >= if is_running {
            suspect_ms
        } else {
            SUSPECT_MESSAGES_MS
        }
}

async fn replace_when_silent(transport: &Transport, peer: &Peer, class: Class) -> Connection {
    loop {
        sleep_aligned(POLL_INTERVAL).await;
        if !is_silent(transport, peer, class) {
            continue;
        }
        // A failed search is repeated at the next poll. A relay refuses while its own link is
        // switching back to the direct route, and a longer pause would end a serving lease.
        if let Some(connection) = find(transport, peer, class).await {
            // The peer is running, so a link that is merely slow will respond in this time.
            tokio::time::sleep(if class == Class::Consensus {
                CONFIRM_CONSENSUS
            } else {
                CONFIRM_MESSAGES
            })
            .await;
            if is_silent(transport, peer, class) {
                tracing::info!(peer = peer.name, ?class, "switched to a relay");
                return connection;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Tries the direct route every `BACK`, and without that pause while the relay is silent.
async fn find_direct(transport: &Transport, peer: &Peer, class: Class) -> Connection {
    let mut attempt = 0;
    loop {
        let due = Instant::now() + BACK;
        tokio::time::sleep(if attempt == 0 {
            POLL_INTERVAL
        } else {
            RETRY_INTERVAL
        })
        .await;
        while Instant::now() < due && !is_silent(transport, peer, class) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if let Some((direct, address)) = hints::dial_once(transport, peer, class).await {
            peer.hint_worked(address);
            return direct;
        }
        if let Some(direct) = back(transport, peer, class, attempt).await {
            return direct;
        }
        attempt += 1;
    }
}

async fn back(
    transport: &Transport,
    peer: &Peer,
    class: Class,
    attempt: usize,
) -> Option<Connection> {
    let (address, _) = peer.address(attempt);
    let direct = match connect(transport, &address, class).await {
        Ok(direct) => direct,
        Err(error) => {
            tracing::debug!(peer = peer.name, ?class, %error, "direct connection still fails");
            return None;
        }
    };
    if direct.1.name != peer.name {
        return None;
    }
    peer.address_worked(&address);
    Some(Connection::direct(direct))
}

/// Relays bytes between a peer and its target, until either closes the connection or it is silent
/// for too long.
pub(super) async fn serve(transport: &Transport, mut from: Stream) -> io::Result<()> {
    let wanted: Wanted = timeout(HANDSHAKE_TIMEOUT, read_handshake_frame(&mut from)).await??;
    let Some(_permit) = transport.relayed.try_acquire().ok() else {
        return write_frame(&mut from, &Verdict::OutOfReach).await;
    };
    let peer = transport
        .peer(node_id(&wanted.name))
        .filter(|peer| peer.consensus.is_direct());
    let to = match peer {
        Some(peer) => {
            let address = peer.address(0).0;
            timeout(ATTEMPT, Stream::connect(&address))
                .await
                .ok()
                .and_then(Result::ok)
        }
        None => None,
    };
    let Some(to) = to else {
        return write_frame(&mut from, &Verdict::OutOfReach).await;
    };
    to.set_nodelay()?;
    write_frame(&mut from, &Verdict::Through).await?;
    tracing::info!(to = wanted.name, "relaying a connection between two nodes");
    let (from_read, from_write) = from.into_split();
    let (to_read, to_write) = to.into_split();
    let silence = transport.silence;
    tokio::try_join!(
        pass(from_read, to_write, silence),
        pass(to_read, from_write, silence)
    )?;
    Ok(())
}

async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    silence: Duration,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = timeout(silence, from.read(&mut buffer)).await??;
        if count == 0 {
            return to.shutdown().await;
        }
        timeout(
            silence,
            to.write_all(buffer.get(..count).unwrap_or_default()),
        )
        .await??;
        // The sender may wait for a reply to these bytes.
        timeout(silence, to.flush()).await??;
    }
}
