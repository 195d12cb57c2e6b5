//! Forwards messages to peers, for their clients that no replicated queue serves.
//!
//! A QoS 1 or 2 message is numbered and resent until the peer acknowledges it, and the publisher's
//! acknowledgement waits for that. So an acknowledged message is on the subscriber's node, even if
//! a link breaks or this node dies. QoS 0 is sent once, and so is everything for a peer before
//! protocol 5.
//!
//! A peer behind a slow link would delay the publishers of all nodes. Its subscribers are then
//! disconnected through the log, after which nothing is owed to them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::actor::context::ServerContext;
use crate::actor::context::peer_streams::{Forwarded, Receivers, ToPeer};
use crate::actor::flow::peer_stream::Outgoing;
use crate::actor::mailbox::clock;
use crate::actor::memory::buffers::Share;
use crate::cluster::{Cluster, PeerMessage, StreamPosition, SubmitError, random};
use crate::mqtt::{Message, QoS, ReasonCode, SubscriptionIds};
use crate::replica::event::Outcome;
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::{Command, Incarnation, NodeId, ShardId};
use crate::routing::{ClientRoute, Matches};
use crate::signal::Receiver;

use super::{connection_of, delivery, is_stored_for, routed_sessions, send_to_node};

/// Limit on the unacknowledged messages for one peer. Their bytes are limited to a quarter of the
/// memory budget. Receiver windows normally slow publishers long before either is reached.
const MESSAGES_MAX: usize = 256 * 1024;
const TICK_MS: u64 = 100;
/// Ticks without an acknowledgement, after which the stream is sent again, in case the
/// acknowledgement was lost. Not while the first copy is on its way, which would lengthen the
/// backlog of a slow link.
const RESEND_TICKS: u32 = 5;
/// The same while a large payload is on its way, which takes longer and costs more to repeat.
const RESEND_LARGE_TICKS: u32 = 100;
/// Ticks without an acknowledgement from a peer that counts as alive, after which its messages are
/// given up.
const GIVE_UP_TICKS: u32 = 300;
/// How long a peer that stays behind may delay an acknowledgement.
const SLOW_PEER_WAIT_MS: u64 = 1_000;

/// Resolves when the peer has the message, or its clients are gone.
type Acknowledged = Pin<Box<dyn Future<Output = Result<Outcome, SubmitError>> + Send>>;

/// Sends a message to a peer. The publisher's acknowledgement must wait for the returned future.
pub(super) fn send(
    node: &ServerContext,
    cluster: &Cluster,
    peer: NodeId,
    message: &Arc<Message>,
    matches: &Matches,
) -> Option<Acknowledged> {
    let is_numbered = message.qos != QoS::AtMostOnce && cluster.has_met(peer);
    if is_numbered
        && let (receivers, incarnation) = receivers_on(peer, message, matches)
        && receivers.iter().any(|(_, qos)| *qos != QoS::AtMostOnce)
    {
        let (done, acknowledged) = oneshot::channel();
        let routed_ms = clock::now().mono_ms;
        push(
            node,
            cluster,
            (peer, incarnation),
            Forwarded {
                message: Arc::clone(message),
                receivers,
                routed_ms,
                done,
            },
        );
        return Some(Box::pin(async {
            acknowledged
                .await
                .unwrap_or(Err(SubmitError::Unknown))
                .map(|()| Outcome::Done)
        }));
    }
    let direct = matches
        .clients
        .iter()
        .filter(|found| message.qos.min(found.qos) == QoS::AtMostOnce);
    let sessions = routed_sessions::on(peer, direct.map(|found| &found.route));
    if !send_to_node(
        node,
        cluster,
        peer,
        PeerMessage::Publish {
            message: Arc::clone(message),
        },
        sessions,
    ) {
        raise_lost(node, message, &receivers_on(peer, message, matches).0);
    }
    None
}

/// The peer's clients that get the message directly, and the newest incarnation they belong to.
fn receivers_on(peer: NodeId, message: &Message, matches: &Matches) -> (Receivers, Incarnation) {
    let mut receivers = Receivers::new();
    let mut newest = 0;
    for found in &matches.clients {
        if let Some(connection) =
            connection_of(found.route.state()).filter(|connection| connection.node == peer)
            && !is_stored_for(message, found)
        {
            receivers.push((Arc::clone(&found.route), message.qos.min(found.qos)));
            newest = newest.max(connection.incarnation);
        }
    }
    (receivers, newest)
}

fn push(
    node: &ServerContext,
    cluster: &Cluster,
    (peer, incarnation): (NodeId, Incarnation),
    forwarded: Forwarded,
) {
    let streams = node.peer_streams.of(peer);
    let mut to = streams.to.lock();
    let own = cluster.incarnation();
    if let Some(mut old) = to.take_if(|stream| stream.own != own || stream.peer < incarnation) {
        let result = if old.own == own {
            Ok(())
        } else {
            Err(SubmitError::Unknown)
        };
        abandon(node, &mut old, result);
    }
    let stream = to.get_or_insert_with(|| {
        let messages = Outgoing::new(random::random::<u64>().max(1));
        ToPeer {
            own,
            peer: incarnation,
            messages,
            epoch: 0,
            idle_ticks: 0,
            large: 0,
            is_blocking: false,
        }
    });
    if incarnation < stream.peer {
        return give_up(node, forwarded, Ok(()));
    }
    if stream.messages.len() >= MESSAGES_MAX
        || stream.messages.bytes() >= node.buffer_limit(Share::PeerStream)
    {
        return give_up(node, forwarded, Err(SubmitError::Overloaded));
    }
    stream.large += usize::from(is_large(&forwarded));
    let bytes = forwarded.message.memory_bytes() + size_of_val(forwarded.receivers.as_slice());
    let publisher = forwarded.message.publisher().cloned();
    stream.messages.push(forwarded, publisher, bytes);
    flush(cluster, peer, stream);
}

fn is_large(forwarded: &Forwarded) -> bool {
    forwarded.message.payload.len() > INLINE_BYTES_MAX
}

/// Passes unsent messages to the link, and all of them if the link has reconnected.
fn flush(cluster: &Cluster, peer: NodeId, stream: &mut ToPeer) {
    let epoch = cluster.link_epoch(peer);
    if std::mem::replace(&mut stream.epoch, epoch) != epoch {
        stream.messages.rewind();
    }
    // Without its lease this node may have been declared dead. Its publishers may then have moved,
    // and these messages would arrive after their newer ones.
    if stream.messages.is_sent() || cluster.is_stale() {
        return;
    }
    let incarnation = stream.peer;
    stream.messages.send(|position, forwarded| {
        let sessions =
            routed_sessions::on(peer, forwarded.receivers.iter().map(|(route, _)| route));
        cluster.send_for(
            peer,
            PeerMessage::Numbered {
                position,
                incarnation,
                message: Arc::clone(&forwarded.message),
            },
            sessions,
        )
    });
}

/// Whether a frame that is sent to the peer now arrives after all messages forwarded so far.
pub(super) fn is_flushed(node: &ServerContext, cluster: &Cluster, peer: NodeId) -> bool {
    let streams = node.peer_streams.of(peer);
    let mut to = streams.to.lock();
    to.as_mut().is_none_or(|stream| {
        flush(cluster, peer, stream);
        stream.messages.is_sent() && stream.large == 0
    })
}

/// Delivers a peer's numbered message to local clients, unless it is a repetition, and acknowledges
/// it. `incarnation` is the one of this node that the message is for.
pub(crate) fn receive(
    node: &Arc<ServerContext>,
    peer: NodeId,
    (position, incarnation): (StreamPosition, Incarnation),
    message: &Arc<Message>,
    sessions: &[u64],
) {
    if node
        .cluster()
        .is_none_or(|cluster| cluster.incarnation() != incarnation)
    {
        return;
    }
    let streams = node.peer_streams.of(peer);
    let mut from = streams.from.lock();
    if from.messages.take(position) {
        routed_sessions::deliver(node, message, sessions);
    }
    if std::mem::replace(&mut from.is_acknowledging, true) {
        return;
    }
    drop(from);
    // A separate task, so that one acknowledgement covers all messages of a read.
    let node = Arc::clone(node);
    tokio::spawn(async move {
        let mut from = streams.from.lock();
        from.is_acknowledging = false;
        let (stream, through, others) = from.messages.acknowledgement();
        // If this is lost, the peer repeats the messages.
        let _ = node.cluster().map(|cluster| {
            cluster.send(
                peer,
                PeerMessage::Received {
                    stream,
                    through,
                    others,
                },
            )
        });
    });
}

/// Completes the messages that a peer has acknowledged.
pub(crate) fn acknowledged(
    node: &ServerContext,
    peer: NodeId,
    id: u64,
    through: u64,
    others: &[u64],
) {
    let Some(cluster) = node.cluster() else {
        return;
    };
    let streams = node.peer_streams.of(peer);
    let mut to = streams.to.lock();
    let Some(stream) = to.as_mut().filter(|stream| stream.messages.id() == id) else {
        return;
    };
    let done = stream.messages.acknowledge(through, others);
    if !done.is_empty() {
        stream.idle_ticks = 0;
    }
    stream.large -= done.iter().filter(|forwarded| is_large(forwarded)).count();
    flush(cluster, peer, stream);
    drop(to);
    for forwarded in done {
        let _ = forwarded.done.send(Ok(()));
    }
}

/// Resends or gives up the messages that peers have not acknowledged. Call it every 0.1 s.
pub(crate) fn tick(node: &ServerContext) {
    let Some(cluster) = node.cluster() else {
        return;
    };
    for (peer, streams) in node.peer_streams.all() {
        let mut to = streams.to.lock();
        let Some(stream) = to.as_mut() else { continue };
        stream.is_blocking = (stream.is_blocking || is_overdue(stream)) && cluster.is_slow(peer);
        if stream.messages.len() == 0 {
            continue;
        }
        stream.idle_ticks += 1;
        if stream.own != cluster.incarnation() || stream.idle_ticks >= GIVE_UP_TICKS {
            abandon(node, stream, Err(SubmitError::Unknown));
        } else if cluster.has_ended(peer, stream.peer)
            || (stream.is_blocking && disconnect_receivers(node, cluster, peer, stream))
        {
            // The subscribers' connections have ended, so nothing is owed to them.
            abandon(node, stream, Ok(()));
        } else {
            if stream.idle_ticks.is_multiple_of(if stream.large > 0 {
                RESEND_LARGE_TICKS
            } else {
                RESEND_TICKS
            }) && stream.messages.is_sent()
                && cluster.has_read(peer, u64::from(stream.idle_ticks - 1) * TICK_MS)
            {
                stream.messages.rewind();
            }
            flush(cluster, peer, stream);
        }
    }
}

/// Whether the oldest message has waited too long. A large payload takes long on a healthy link
/// too.
fn is_overdue(stream: &ToPeer) -> bool {
    let is_old = |oldest: &Forwarded| {
        clock::now().mono_ms.saturating_sub(oldest.routed_ms) >= SLOW_PEER_WAIT_MS
    };
    stream.large == 0 && stream.messages.items().next().is_some_and(is_old)
}

/// Disconnects the peer's clients that are owed the stream's messages. Returns true once that is
/// applied.
fn disconnect_receivers(
    node: &ServerContext,
    cluster: &Cluster,
    peer: NodeId,
    stream: &ToPeer,
) -> bool {
    let receivers = stream
        .messages
        .items()
        .flat_map(|forwarded| &forwarded.receivers);
    let owed = receivers.filter(|(_, qos)| *qos != QoS::AtMostOnce);
    let mut clients: BTreeMap<_, _> = owed
        .map(|(route, _)| (&route.client, ShardId(route.shard)))
        .collect();
    let connection = |client: &str| connection_of(node.routing.client(client)?.state());
    clients
        .retain(|client, _| connection(client).is_some_and(|connection| connection.node == peer));
    for (client, shard) in &clients {
        // A refused command is submitted again at the next tick.
        let kick = Command::Kick {
            client: (*client).clone(),
            reason_code: ReasonCode::ServerBusy.byte(),
            will: true,
        };
        let on_peer = cluster.read(*shard, |state| {
            state.connection_identity(client, |it| it.node == peer)
        });
        if let Some(identity) = on_peer.flatten() {
            let _ = cluster.submit_nowait(*shard, identity.guard(kick));
        }
    }
    clients.is_empty()
}

fn abandon(node: &ServerContext, stream: &mut ToPeer, result: Result<(), SubmitError>) {
    stream.idle_ticks = 0;
    stream.large = 0;
    for forwarded in stream.messages.abandon() {
        give_up(node, forwarded, result);
    }
    assert_eq!(
        (stream.messages.len(), stream.messages.bytes()),
        (0, 0),
        "every message is acknowledged or reported"
    );
}

/// Reports a message as lost. With an error as `result`, the publisher is not acknowledged.
fn give_up(node: &ServerContext, forwarded: Forwarded, result: Result<(), SubmitError>) {
    node.metrics.own.peer_messages_lost_total.inc();
    raise_lost(node, &forwarded.message, &forwarded.receivers);
    let _ = forwarded.done.send(result);
}

fn raise_lost(node: &ServerContext, message: &Arc<Message>, receivers: &[(Arc<ClientRoute>, QoS)]) {
    let now_ms = clock::wall_ms();
    for (route, qos) in receivers {
        let lost = delivery(message, *qos, false, SubscriptionIds::new());
        node.signals
            .node_lost(&lost, Receiver::Client(route.client.clone()), now_ms);
    }
}
