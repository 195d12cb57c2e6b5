//! Takeover flush: reads a client's old connection to its end before the new one replaces it.
//!
//! A client may send an acknowledgement or DISCONNECT and reconnect at once. Another thread or node
//! may then read those bytes later than the new CONNECT. So the new node asks for the old
//! connection to be read and its commands applied before it submits the connect. This happens only
//! if the client id is already connected, and each flush takes at most `FLUSH_TIMEOUT`.
//!
//! The connect would pass the unsent parts of the client's broadcasts, and so would the Will that it
//! publishes. The flush waits for those too, for up to `BROADCAST_TIMEOUT` more.
//!
//! An old node that does not respond cannot notify its client either. Its connection is therefore
//! reported as lost instead of taken over, even before the node is declared dead.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::timeout;
use bytestring::ByteString;
use futures_util::future::{self, Either, OptionFuture};
use tokio::sync::oneshot;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::HubItem;
use crate::cluster::clock::monotonic_ms;
use crate::cluster::{Cluster, PeerMessage, SubmitError};
use crate::replica::command::TakeOver;
use crate::replica::{Command, ConnectCommand, ConnectionRef, NodeId, Outcome, ShardId, since};

/// How long a CONNECT waits for a flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks that the old node and the old connection still exist.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// If the client reconnects elsewhere this many times during the flush, it is taken over without
/// one.
const OCCUPIED_MAX: usize = 2;

/// The result of a takeover flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flush {
    /// The old connection was read to its end or has ended, or its node is reachable but the
    /// request could not be queued.
    Done,
    /// The old node is unreachable or did not respond in time.
    Unanswered,
}

/// Like `connect`, but fails when the node loses its quorum. The outcome may then stay unknown for
/// long, and the client should try another node.
pub(super) async fn connect_unless_minority(
    node: Arc<ServerContext>,
    shard: ShardId,
    command: Arc<ConnectCommand>,
    window: usize,
) -> Result<Outcome, SubmitError> {
    let Some(cluster) = node.cluster() else {
        return Err(SubmitError::Unavailable);
    };
    let connection = command.connection;
    {
        // Both futures are created in place, so that this one holds each only once.
        let connected = pin!(connect(Arc::clone(&node), shard, command, window));
        let minority = pin!(cluster.minority());
        if let Either::Left((outcome, _)) = future::select(connected, minority).await {
            return outcome;
        }
    }
    Err(if cluster.withdraw_connect(shard, connection) {
        SubmitError::Unavailable
    } else {
        SubmitError::Unknown
    })
}

/// Flushes the client's old connection, then submits the connect. If the outcome reveals a
/// connection that this node did not know yet, that one is flushed and the connect is retried.
pub(crate) async fn connect(
    node: Arc<ServerContext>,
    shard: ShardId,
    mut command: Arc<ConnectCommand>,
    window: usize,
) -> Result<Outcome, SubmitError> {
    let Some(cluster) = node.cluster() else {
        return Err(SubmitError::Unavailable);
    };
    let mut before = present(&node, &command.facts.client_id);
    let mut take_over = match before {
        // Boxed, because the flush is rare and every CONNECT pays for the size of this future.
        Some(present) => {
            Box::pin(flush_and_decide(
                &node,
                cluster,
                shard,
                &command.facts.client_id,
                present,
            ))
            .await
        }
        None => TakeOver::Settled(None),
    };
    for _ in 0..OCCUPIED_MAX {
        Arc::make_mut(&mut command).take_over = take_over;
        match propose(&node, cluster, shard, Arc::clone(&command), window).await {
            Ok(Outcome::Occupied(present)) => {
                before = Some(present);
                take_over = Box::pin(flush_and_decide(
                    &node,
                    cluster,
                    shard,
                    &command.facts.client_id,
                    present,
                ))
                .await;
            }
            outcome => {
                if let Some(before) = before
                    && outcome.is_ok()
                {
                    Box::pin(await_local_close(&node, before)).await;
                }
                return outcome;
            }
        }
    }
    Arc::make_mut(&mut command).take_over = TakeOver::Any;
    Box::pin(propose(&node, cluster, shard, command, window)).await
}

/// Waits until a local connection has handled its takeover, so that `event.log` shows its end
/// before the new connect. Its `Close` was posted before the outcome arrived.
async fn await_local_close(node: &ServerContext, connection: ConnectionRef) {
    if node.is_local(connection.key()) {
        let _ = timeout(FLUSH_TIMEOUT, read_out(node, connection.connection)).await;
    }
}

/// Flushes the current connection if possible, and returns how to take it over.
async fn flush_and_decide(
    node: &ServerContext,
    cluster: &Cluster,
    shard: ShardId,
    client: &ByteString,
    present: ConnectionRef,
) -> TakeOver {
    match flush(node, cluster, shard, client, present).await {
        Flush::Done => TakeOver::Settled(Some(present)),
        Flush::Unanswered => TakeOver::Lost(present),
    }
}

/// Submits the connect. A Clean Start that removes subscriptions waits until all nodes have applied
/// it. So does a session whose queue may have been full.
async fn propose(
    node: &ServerContext,
    cluster: &Cluster,
    shard: ShardId,
    command: Arc<ConnectCommand>,
    window: usize,
) -> Result<Outcome, SubmitError> {
    let ends_subscriptions =
        command.clean_start && node.routing.weight_of(&command.facts.client_id) > 0;
    // The connection leaves no durable state and replaces none.
    let is_volatile = command.session_expiry_interval_s == 0
        && command.will.is_none()
        && node.routing.client(&command.facts.client_id).is_none();
    let resumed = (!command.clean_start).then(|| command.facts.client_id.clone());
    let command = node.skip_unneeded_outbox(Command::connect_within(command, window));
    if ends_subscriptions {
        Box::pin(cluster.submit_everywhere(shard, command)).await
    } else if is_volatile && command.bypasses_outbox() {
        // Only without events: one that a subscriber may have seen must still be true after a
        // crash.
        cluster.submit_volatile(shard, command).await
    } else {
        let outcome = cluster.submit(shard, command).await?;
        if resumed.is_some_and(|client| node.may_seem_full(shard, &client)) {
            // The connect is applied, so a failure must end the connection.
            let announced = Box::pin(node.announce_room(shard)).await;
            announced.map_err(|_| SubmitError::Unknown)?;
        }
        Ok(outcome)
    }
}

/// Waits until the connection's commands are applied, or are ordered before this node's next
/// command.
async fn flush(
    node: &ServerContext,
    cluster: &Cluster,
    shard: ShardId,
    client: &ByteString,
    connection: ConnectionRef,
) -> Flush {
    if node.is_local(connection.key()) {
        // A node's commands apply in the order it sends them.
        let _ = timeout(
            FLUSH_TIMEOUT,
            route_out(node, client, connection.connection),
        )
        .await;
        broadcasts_sent(cluster, client).await;
        return Flush::Done;
    }
    if cluster.node() == connection.node {
        // The connection belonged to this node's previous process.
        return Flush::Unanswered;
    }
    let without = || {
        if cluster.is_connected_to(connection.node) {
            Flush::Done
        } else {
            Flush::Unanswered
        }
    };
    let Some((ticket, response)) = node.pending_takeovers.add() else {
        return without();
    };
    let _request = FlushRequest { node, ticket };
    if cluster.send(
        connection.node,
        PeerMessage::Settle {
            ticket,
            shard,
            client: client.clone(),
            connection,
        },
    ) {
        // The sender signals by being dropped.
        let answered = async { drop(response.await) };
        let answered = pin!(answered);
        let has_ended = pin!(ended(node, cluster, client, connection));
        let mut flushed = future::select(answered, has_ended);
        let mut result = timeout(FLUSH_TIMEOUT, &mut flushed).await;
        if result.is_err() && node.pending_takeovers.is_prolonged(ticket) {
            result = timeout(BROADCAST_TIMEOUT, &mut flushed).await;
        }
        match result {
            Ok(Either::Left(_)) => Flush::Done,
            Ok(Either::Right((result, _))) => result,
            Err(_) => Flush::Unanswered,
        }
    } else {
        without()
    }
}

/// Removes a request to a peer, also if the CONNECT ends before the response.
struct FlushRequest<'a> {
    node: &'a ServerContext,
    ticket: u64,
}

impl Drop for FlushRequest<'_> {
    fn drop(&mut self) {
        self.node.pending_takeovers.remove(self.ticket);
    }
}

/// Resolves when the connection's end is applied here, which includes its node's earlier commands,
/// or when that node is unreachable. A stopping node submits the end before its client reconnects,
/// so this is often faster than its response.
async fn ended(
    node: &ServerContext,
    cluster: &Cluster,
    client: &ByteString,
    connection: ConnectionRef,
) -> Flush {
    loop {
        if !is_present(node, client, connection) {
            return Flush::Done;
        }
        if !cluster.is_connected_to(connection.node) {
            return Flush::Unanswered;
        }
        actix_rt::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the client's connect would first wait for a flush of its old connection.
pub(super) fn needs_flush(node: &ServerContext, client: &ByteString) -> bool {
    let Some((old, cluster)) = present(node, client).zip(node.cluster()) else {
        return false;
    };
    node.is_local(old.key()) || cluster.is_connected_to(old.node)
}

fn is_present(node: &ServerContext, client: &ByteString, connection: ConnectionRef) -> bool {
    present(node, client).is_some_and(|present| present == connection)
}

/// The client's current connection, according to the local routing table.
fn present(node: &ServerContext, client: &ByteString) -> Option<ConnectionRef> {
    let (node, incarnation, connection) = node.routing.client(client)?.state().connection?;
    Some(ConnectionRef {
        node,
        incarnation,
        connection,
    })
}

/// Flushes a local connection at a peer's request, and responds.
pub(crate) fn for_peer(
    node: &Arc<ServerContext>,
    from: NodeId,
    ticket: u64,
    shard: ShardId,
    client: ByteString,
    connection: ConnectionRef,
) {
    let Some(arbiter) = node.arbiter(usize::try_from(ticket).unwrap_or(0)) else {
        return;
    };
    let node = Arc::clone(node);
    arbiter.spawn(async move {
        let Some(cluster) = node.cluster() else {
            return;
        };
        let is_local = node.is_local(connection.key());
        if !is_local && cluster.node() == connection.node {
            return; // no response: the connection ended with this node's previous process
        }
        if is_local {
            let _ = timeout(
                FLUSH_TIMEOUT,
                route_out(&node, &client, connection.connection),
            )
            .await;
            if has_broadcast(cluster, &client, u64::MAX)
                && cluster.cluster_version() >= since::BROADCAST_PARTS
            {
                // Without this notice, the peer would take the connection for lost.
                let _ = cluster.send(from, PeerMessage::Settling { ticket });
                broadcasts_sent(cluster, &client).await;
            }
            // The connection has submitted its commands by now. The peer submits the connect after
            // the response, so the connect follows them in the log.
            cluster.flush_client(shard, client, connection).await;
        }
        if !cluster.send(from, PeerMessage::Settled { ticket }) {
            tracing::debug!(
                from,
                "cannot answer a takeover flush request: the peer is unreachable"
            );
        }
    });
}

fn has_broadcast(cluster: &Cluster, client: &ByteString, until_ms: u64) -> bool {
    let mut shards = cluster.local_shards().iter();
    shards.any(|shard| shard.submitter.has_broadcast(client, until_ms))
}

/// Waits until this node has sent all parts of the broadcasts that the client has now.
async fn broadcasts_sent(cluster: &Cluster, client: &ByteString) {
    let now_ms = monotonic_ms();
    let sent = async {
        while has_broadcast(cluster, client, now_ms) {
            actix_rt::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(BROADCAST_TIMEOUT, sent).await;
}

/// Like `read_out`, and also waits until the client's messages are routed.
async fn route_out(node: &ServerContext, client: &ByteString, connection: u64) {
    read_out(node, connection).await;
    OptionFuture::from(node.retain_order.routed(client)).await;
}

/// Resolves when the client actor has read all input and run its effects, or has stopped.
async fn read_out(node: &ServerContext, connection: u64) {
    let (done, flushed) = oneshot::channel();
    if let Some(hub) = node.hub_of(connection) {
        hub.post(HubItem::Settle { connection, done });
        // The sender signals by being dropped.
        let _ = flushed.await;
    }
}
