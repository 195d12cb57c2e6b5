//! Reads how full a receiver's queue is: a replicated queue from the local replica, and an
//! in-memory queue through its hub, on any node. A reading includes what this node routed before it
//! asked, except for the few messages of runs that are being collected (`run::share_of_run`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use troupemq_core::backpressure::{Plan, fraction};

use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::{ReceiverWindows, Usage};
use crate::actor::flow::send_ahead;
use crate::actor::mailbox::messages::HubItem;
use crate::cluster::{Cluster, PeerMessage, QueueReading};
use crate::config::Backpressure;
use crate::mqtt::{GroupId, QoS};
use crate::replica::session::{Held, Queue, QueueHead};
use crate::replica::{
    Command, ConnectionRef, NodeId, OutboxEvent, Position, QueueOwner, ShardId, State, consumer,
};
use crate::routing::{ClientRoute, GroupMatch, Matches, RouteState};

use super::{connection_of, forward};

/// How long a reading waits for a peer's answer, or for a shard to consume the outboxes, before it
/// fails.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause before a peer that gave no answer is asked again.
const RETRY: Duration = Duration::from_millis(20);
/// With more waiting events than this, an outbox is not searched for a receiver's messages.
const OUTBOX_SEARCH_MAX: usize = 4096;
/// Added to a group's position, so that reaching the limit never counts as progress.
const BELOW_LIMIT: u64 = 1 << 40;

/// A receiver, with the counter of what this node routed to it.
#[derive(Debug, Clone)]
pub(crate) enum Watched {
    Client(Arc<ClientRoute>),
    Group(GroupId, Arc<AtomicU32>),
}

impl Watched {
    /// The receiver at `index` among a message's clients and then its groups, with the QoS of its
    /// subscription.
    pub(crate) fn at(node: &ServerContext, matches: &Matches, index: usize) -> Option<(Self, QoS)> {
        if let Some(found) = matches.clients.get(index) {
            return Some((Self::Client(Arc::clone(&found.route)), found.qos));
        }
        let GroupMatch { group, qos } = matches.groups.get(index - matches.clients.len())?;
        // A group at QoS 0 has no queue, whose removal would free a counter.
        let counter = if *qos == QoS::AtMostOnce {
            Arc::default()
        } else {
            node.limits.windows.group(group)
        };
        Some((Self::Group(group.clone(), counter), *qos))
    }

    /// Visits the counter of each receiver with a queue.
    pub(crate) fn each_usage(node: &ServerContext, matches: &Matches, visit: impl Fn(Usage<'_>)) {
        for found in &matches.clients {
            visit(Usage(found.route.routed()));
        }
        for found in matches.groups.iter().filter(|it| it.qos != QoS::AtMostOnce) {
            visit(Usage(&node.limits.windows.group(&found.group)));
        }
    }

    pub(crate) fn owner(&self) -> QueueOwner {
        match self {
            Self::Client(route) => QueueOwner::Session(route.client.clone()),
            Self::Group(group, _) => QueueOwner::Group(group.clone()),
        }
    }

    pub(crate) fn usage(&self) -> Usage<'_> {
        match self {
            Self::Client(route) => Usage(route.routed()),
            Self::Group(_, counter) => Usage(counter),
        }
    }

    pub(crate) fn is_connected(&self, node: &ServerContext) -> bool {
        match self {
            Self::Client(route) => route.state().connection.is_some(),
            Self::Group(group, _) => node
                .routing
                .connected_members(group)
                .is_some_and(|connected| !connected.all().is_empty()),
        }
    }

    /// Whether the receiver has a stored queue without a limit.
    pub(crate) fn is_unlimited(&self, node: &ServerContext) -> bool {
        let read = |shard| node.read(shard, |state| state.is_unlimited(&self.owner()));
        self.shard(node).and_then(read) == Some(true)
    }

    /// Whether publishers wait only for the commits of earlier messages, and never for the receiver.
    pub(crate) fn paces_by_commits(&self, node: &ServerContext) -> bool {
        node.resources().backpressure != Backpressure::Always && self.is_unlimited(node)
    }

    /// A group has the default state.
    pub(crate) fn state(&self) -> RouteState {
        match self {
            Self::Client(route) => route.state(),
            Self::Group(..) => RouteState::default(),
        }
    }

    /// Whether a subscription with this QoS gets messages while the receiver is not connected.
    pub(crate) fn queues_offline(&self, qos: QoS) -> bool {
        qos != QoS::AtMostOnce
            || matches!(self, Self::Client(route) if consumer::is_internal(&route.client))
    }

    /// The shard of the receiver's queue, if that is replicated.
    pub(crate) fn shard(&self, node: &ServerContext) -> Option<ShardId> {
        match self {
            Self::Client(route) => route.state().persistent.then_some(ShardId(route.shard)),
            Self::Group(group, _) => Some(node.shard_of_group(group)),
        }
    }
}

pub(crate) enum Probed {
    Reading(QueueReading),
    /// The receiver is no longer connected, or its node cannot report on it.
    Gone,
    /// The shard or the peer did not answer.
    Failed,
}

/// Reads a receiver's queue. Without `Plan::catch_up`, a replicated queue is read without a round trip,
/// so the reading may lack recent messages.
pub(crate) async fn read(
    node: &ServerContext,
    receiver: &Watched,
    plan: Plan,
    via_outbox: bool,
) -> Probed {
    let Some(cluster) = node.cluster().filter(|_| receiver.is_connected(node)) else {
        return Probed::Gone;
    };
    let shard = receiver.shard(node);
    if plan.catch_up && !reach_queue(node, cluster, receiver, plan, via_outbox).await {
        return Probed::Failed;
    }
    let connection = match receiver {
        Watched::Client(route) if shard.is_none() => connection_of(route.state()),
        _ => return Probed::Reading(stored(node, receiver).unwrap_or_default()),
    };
    match connection {
        Some(connection) if node.is_local(connection.key()) => {
            Probed::Reading(in_memory(node, connection.connection).await)
        }
        Some(ConnectionRef {
            node: peer,
            connection,
            ..
        }) if cluster.has_met(peer) => on_peer(node, cluster, peer, connection)
            .await
            .map_or(Probed::Failed, Probed::Reading),
        _ => Probed::Gone,
    }
}

/// Waits until this node's earlier commands have reached the receiver's queue, or its hub. Returns
/// false if a shard is unavailable.
async fn reach_queue(
    node: &ServerContext,
    cluster: &Cluster,
    receiver: &Watched,
    plan: Plan,
    via_outbox: bool,
) -> bool {
    if receiver.usage().take_delayed() {
        node.retain_order.drained().await;
    }
    let shard = receiver.shard(node);
    // A late view cannot overfill a queue. Only a node that drops messages needs a current one.
    if let Some(shard) = shard.filter(|_| !via_outbox && !plan.needs_limit) {
        // Without new messages, the commit only tells a stalled receiver from a stalled shard.
        // An empty queue is never stalled.
        let is_idle =
            plan.request.seen == 0 && stored(node, receiver).is_none_or(|it| it.messages == 0);
        return is_idle || cluster.earlier_commands_applied(shard).await.is_ok();
    }
    let all = || (0..cluster.shards()).map(ShardId);
    // A no-op that is applied after this node's earlier commands.
    let barrier = |shard| cluster.submit(shard, Command::no_op());
    if try_join_all(
        all()
            .filter(|other| via_outbox || shard == Some(*other))
            .map(barrier),
    )
    .await
    .is_err()
    {
        return false;
    }
    let Some(shard) = shard.filter(|_| via_outbox) else {
        return true;
    };
    let consumed = join_all(all().filter_map(|source| {
        let end = last_event_for(node, receiver, source, shard)?;
        Some(cluster.consumed(shard, source, end))
    }));
    timeout(WAIT_MAX, consumed).await.is_ok()
}

/// The position of the last message for the receiver in the outbox of `source` that `shard` has not
/// consumed. Waiting for other events could take a second, because a shard that matches none of
/// them stores its position late.
fn last_event_for(
    node: &ServerContext,
    receiver: &Watched,
    source: ShardId,
    shard: ShardId,
) -> Option<Position> {
    let cluster = node.cluster()?;
    let taken = cluster.read(shard, |state| state.taken(source))?;
    let (events, (last, _)) = cluster.read(source, |state| {
        (
            state.outbox_after(taken, OUTBOX_SEARCH_MAX),
            state.outbox_bounds(),
        )
    })?;
    if events.len() == OUTBOX_SEARCH_MAX {
        return Some(last);
    }
    let is_for_receiver = |event: &OutboxEvent| {
        let OutboxEvent::Publish { message, .. } = event else {
            return false;
        };
        let matches = node.routing.matches(&message.topic, message.publisher());
        match receiver {
            Watched::Client(route) => matches
                .clients
                .iter()
                .any(|found| Arc::ptr_eq(&found.route, route)),
            Watched::Group(group, _) => matches.groups.iter().any(|found| found.group == *group),
        }
    };
    events
        .iter()
        .rev()
        .find(|(_, event)| is_for_receiver(event))
        .map(|(position, _)| *position)
}

/// Reads a replicated queue from the local replica. Returns `None` if the receiver has none.
pub(crate) fn stored(node: &ServerContext, receiver: &Watched) -> Option<QueueReading> {
    read_stored(node, receiver, false)
}

/// Like `stored`, for a receiver that is not finishing any messages.
pub(crate) fn stored_for_silent(node: &ServerContext, receiver: &Watched) -> Option<QueueReading> {
    read_stored(node, receiver, true)
}

fn read_stored(node: &ServerContext, receiver: &Watched, is_silent: bool) -> Option<QueueReading> {
    let bytes_max = node.resources().queue_max_bytes;
    let owner = receiver.owner();
    // A queue beyond its limit drops once it has outgrown the room, so its publishers wait before.
    let room_bytes = node.room_bytes().unwrap_or(u64::MAX);
    let is_scarce = |bytes: u64| bytes > room_bytes / 2;
    let paces_by_commits = receiver.paces_by_commits(node);
    let reading =
        |state: &State, queue: &Queue, head: &QueueHead, held: Held, uncounted, position| {
            let messages = u32::try_from(queue.len())
                .unwrap_or(u32::MAX)
                .saturating_sub(queue.retained_count + held.entries)
                .saturating_sub(state.exempt_entries(&owner));
            if paces_by_commits {
                // The ceiling is two windows, so half a window always fits. A queue without messages
                // is neither slow nor stalled.
                let fill_max = node.limits.windows.window().unchecked(true) / 2 * 3;
                return QueueReading {
                    fill: fraction(messages.into(), head.limit.into()).min(fill_max),
                    messages: 0,
                    position,
                };
            }
            let grace = state.grace(&owner);
            let counted = match grace {
                None => messages,
                // A hung member's backlog is exempted in steps, for which publishers would wait.
                Some(grace) if held.entries >= head.limit && grace.can_grow => 0,
                Some(grace) => messages.saturating_sub(grace.beyond_limit.max(uncounted)),
            };
            let mut fill = fraction(counted.into(), head.limit.into());
            // Publishers do not wait for a queue that takes the message anyway, if its subscriber
            // hangs or works off a backlog. Its monitor stays, and notices when that ends.
            if grace.is_some_and(|it| it.can_grow && (it.is_recovering || is_silent))
                && !is_scarce(queue.bytes())
            {
                fill = fill.min(node.limits.windows.window().monitored());
            }
            let fill = fill.max(fraction(queue.bytes() - held.bytes, bytes_max));
            QueueReading {
                fill,
                messages,
                position,
            }
        };
    let removed = |queue: &Queue, head: &QueueHead| {
        head.next_seq.saturating_sub(1 + queue.entries.len() as u64)
    };
    // The position must not advance when the shard discards or expires entries. Those that may be
    // in flight are protected from both.
    let read = |state: &State| match receiver {
        Watched::Client(route) => state.stored_session(&route.client).map(|session| {
            let queue = &session.queue;
            let head = &session.queue_head;
            let window = session.window();
            let last = queue.entries.get(window.saturating_sub(1));
            reading(
                state,
                queue,
                head,
                Held::default(),
                send_ahead::uncounted_entries(window, head.limit),
                last.map_or(removed(queue, head) + window as u64, |last| last.seq()),
            )
        }),
        Watched::Group(id, _) => state.group(id).map(|group| {
            let queue = &group.queue;
            let head = &group.queue_head;
            let held = state.held(id);
            // The end of the reservation moves in large steps, so it serves only while the queue
            // may discard.
            let is_at_limit = queue.entries.len() - held.entries as usize >= head.limit as usize
                || queue.bytes() - held.bytes > bytes_max / 8 * 7;
            reading(
                state,
                queue,
                head,
                held,
                0,
                if head.discard_oldest && is_at_limit {
                    head.sent_seq
                } else {
                    removed(queue, head) + BELOW_LIMIT
                },
            )
        }),
    };
    node.read(receiver.shard(node)?, read)?
}

/// When the last entry of the local replica of a receiver's shard was made, by the wall clock. 0 if
/// it has none.
pub(crate) fn last_entry_ms(node: &ServerContext, receiver: &Watched) -> u64 {
    receiver
        .shard(node)
        .and_then(|shard| node.read(shard, State::last_at_local_ms))
        .unwrap_or(0)
}

/// The limit of a receiver's queue, if the queue discards each new message beyond it.
pub(crate) fn discards_beyond(node: &ServerContext, receiver: &Watched) -> Option<u32> {
    let head = |state: &State| {
        let head = match receiver {
            Watched::Client(route) => &state.stored_session(&route.client)?.queue_head,
            Watched::Group(group, _) => &state.group(group)?.queue_head,
        };
        let owner = receiver.owner();
        (state.grace(&owner).is_none() && !state.is_unlimited(&owner))
            .then_some((head.limit, head.discard_oldest))
    };
    let (limit, discards_oldest) = match receiver.shard(node) {
        Some(shard) => node.read(shard, head)??,
        None if node.resources().has_unlimited_queues => return None,
        None => (
            node.settings.queue.max_queue_size,
            node.settings.queue.discard_oldest,
        ),
    };
    (!discards_oldest && !node.resources().reject_when_full).then_some(limit)
}

/// A hub on any node. It is addressed by a connection number that its arbiter never assigns, so the
/// hub itself answers a request for a reading.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HubRef(ConnectionRef);

impl HubRef {
    pub(crate) fn of(at: ConnectionRef) -> Self {
        let connection = ConnectionRef::number(u64::MAX, at.arbiter());
        Self(ConnectionRef { connection, ..at })
    }

    /// Waits until the hub has passed on what its node has posted to it so far, or that node has
    /// fallen silent.
    pub(crate) async fn reach(self, node: &ServerContext, cluster: &Cluster) {
        let Self(at) = self;
        if node.is_local(at.key()) {
            in_memory(node, at.connection).await;
            return;
        }
        while at.node != cluster.node()
            && cluster.is_responsive(at.node)
            && ask_peer(node, cluster, at.node, at.connection)
                .await
                .is_none()
        {
            sleep(RETRY).await;
        }
    }
}

/// Reads a local connection's in-memory queue, after everything that was posted to its hub so far.
fn in_memory(node: &ServerContext, connection: u64) -> impl Future<Output = QueueReading> {
    let (seen, waiting) = oneshot::channel();
    if let Some(hub) = node.hub_of(connection) {
        hub.post(HubItem::Barrier { connection, seen });
    }
    async move {
        let _ = waiting.await;
        node.limits
            .windows
            .readings
            .lock()
            .get(&connection)
            .copied()
            .unwrap_or_default()
    }
}

async fn on_peer(
    node: &ServerContext,
    cluster: &Cluster,
    peer: NodeId,
    connection: u64,
) -> Option<QueueReading> {
    if !forward::is_flushed(node, cluster, peer) {
        return None;
    }
    ask_peer(node, cluster, peer, connection).await
}

async fn ask_peer(
    node: &ServerContext,
    cluster: &Cluster,
    peer: NodeId,
    connection: u64,
) -> Option<QueueReading> {
    let send = |ticket| cluster.send(peer, PeerMessage::ReadQueue { ticket, connection });
    ask(&node.limits.windows, send).await
}

/// Waits for the answer to the request that `send` makes with a new ticket.
async fn ask(windows: &ReceiverWindows, send: impl FnOnce(u64) -> bool) -> Option<QueueReading> {
    let ticket = windows.next_probe.fetch_add(1, Ordering::Relaxed);
    let (sender, answer) = oneshot::channel();
    windows.probes.lock().insert(ticket, sender);
    let _pending = Pending(windows, ticket);
    if !send(ticket) {
        return None;
    }
    timeout(WAIT_MAX, answer).await.ok()?.ok()
}

/// Forgets a request when its caller stops waiting.
struct Pending<'a>(&'a ReceiverWindows, u64);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.probes.lock().remove(&self.1);
    }
}

/// Answers a peer's request for a reading, unless too many wait for the hub. The peer then asks
/// again.
pub(crate) fn for_peer(node: &Arc<ServerContext>, peer: NodeId, ticket: u64, connection: u64) {
    let permits = node
        .hub_of(connection)
        .map(|hub| Arc::clone(&hub.peer_probes));
    let Ok(permit) = permits.map(Semaphore::try_acquire_owned).transpose() else {
        return;
    };
    let node = Arc::clone(node);
    tokio::spawn(async move {
        let reading = in_memory(&node, connection).await;
        drop(permit);
        // If this is lost, the peer asks again.
        let _ = node
            .cluster()
            .map(|cluster| cluster.send(peer, PeerMessage::QueueRead { ticket, reading }));
    });
}

/// Passes a peer's reading to the task that asked for it.
pub(crate) fn from_peer(node: &ServerContext, ticket: u64, reading: QueueReading) {
    if let Some(asked) = node.limits.windows.probes.lock().remove(&ticket) {
        let _ = asked.send(reading);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_cancelled_or_unsent_request_leaves_no_ticket() {
        let windows = ReceiverWindows::default();
        let mut asking = Box::pin(ask(&windows, |_| true));
        assert!(asking.as_mut().now_or_never().is_none());
        assert!(ask(&windows, |_| false).await.is_none());
        assert_eq!(windows.probes.lock().len(), 1);
        drop(asking);
        assert!(windows.probes.lock().is_empty());
    }
}
