//! Charges the memory that a message takes in stored queues and as a retained message.

use std::sync::Arc;

use bytestring::ByteString;

use super::backpressure::Offer;
use super::{is_stored_for, retain_first};
use crate::actor::context::ServerContext;
use crate::actor::flow::broadcasts::{COPY_BYTES, Permit, QUEUES_MIN};
use crate::actor::flow::disk_budget::Charge;
use crate::actor::flow::memory_room::{Need, ORDINARY_BYTES};
use crate::actor::flow::receiver_window::Wait;
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::mqtt::{GroupId, Message, QoS};
use crate::replica::footprint::{ENTRY_BYTES, retained_bytes};
use crate::replica::{ShardId, State, Target, consumer};
use crate::routing::Matches;
use crate::signal::shortage::Shortage;
use crate::signal::{DropReason, Dropped, Receiver, RenderedOnce};

/// A connected receiver keeps up while its queue is shorter than this.
const KEEPING_UP_ENTRIES: usize = 1_000;
/// Successive values of a device's state differ in size by about this much.
const VARIATION_BYTES: u64 = 256;

/// The cluster has no memory for the message.
pub(super) struct Full;

/// The owner of a stored queue.
#[derive(Clone, Copy)]
pub(super) enum Owner<'a> {
    Session(&'a ByteString),
    Group(&'a GroupId),
}

impl Owner<'_> {
    /// What a further entry needs. `None` if the queue is at its limit, and so does not grow.
    fn need(self, node: &ServerContext, cluster: &Cluster) -> Option<Need> {
        let (entries, is_present) = match self {
            Self::Session(client) => (
                cluster.read(node.shard_of(client), |state| state.growing_len(client)),
                consumer::is_internal(client)
                    || node
                        .routing
                        .client(client)
                        .is_some_and(|route| route.state().connection.is_some()),
            ),
            Self::Group(group) => (
                cluster.read(node.shard_of_group(group), |state| {
                    state.group_growing_len(group)
                }),
                node.routing
                    .connected_members(group)
                    .is_some_and(|members| !members.all().is_empty()),
            ),
        };
        Some(if entries?? < KEEPING_UP_ENTRIES && is_present {
            Need::Transient
        } else {
            Need::Backlog
        })
    }
}

/// Makes a broadcast wait for earlier ones. Any other message needs no permit.
#[inline]
pub(super) fn admit_broadcast(
    node: &ServerContext,
    message: &Message,
    matches: &Matches,
    offer: Option<Offer<'_>>,
) -> Result<Option<Box<Permit>>, Wait> {
    if matches.clients.len() + matches.groups.len() < QUEUES_MIN {
        return Ok(None);
    }
    let sessions = matches
        .clients
        .iter()
        .filter(|found| is_stored_for(message, found));
    let queues = (message.qos != QoS::AtMostOnce)
        .then(|| sessions.count() + matches.groups.len())
        .filter(|queues| *queues >= QUEUES_MIN);
    let may_wait = message.retain || retain_first::is_behind(node, message);
    let bytes = queues.unwrap_or(0) * COPY_BYTES + usize::from(may_wait) * list_bytes(matches);
    let has_turn = offer.map(|offer| offer.has_turn);
    (bytes > 0)
        .then(|| node.limits.broadcasts.admit(bytes, has_turn).map(Box::new))
        .transpose()
}

/// The size of the list of receivers that a waiting message keeps.
pub(super) fn list_bytes(matches: &Matches) -> usize {
    size_of_val(matches.clients.as_slice()) + size_of_val(matches.groups.as_slice())
}

/// Keeps the charge of a broadcast in the outbox of `source` until all shards have queued it.
pub(super) async fn keep_until_queued(_charge: Charge, cluster: Cluster, source: ShardId) {
    let (position, _) = cluster
        .read(source, State::outbox_bounds)
        .unwrap_or_default();
    for shard in (0..cluster.shards()).map(ShardId) {
        cluster.consumed(shard, source, position).await;
    }
}

/// Charges an entry in the queue of each of `count` owners.
pub(super) fn reserve_entries<'a>(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    count: u64,
    owners: impl Iterator<Item = Owner<'a>>,
) -> Result<Charge, Full> {
    let room = node.memory_room();
    let payload_bytes = if node.disk.is_absent() {
        message.size_bytes() as u64 * count.min(cluster.shards().into())
    } else {
        0
    };
    let bytes = |entries: u64| ENTRY_BYTES * (entries + 1) + payload_bytes;
    if let Some(charge) = room.admit_if_ample(Need::Backlog, bytes(count)) {
        return Ok(charge);
    }
    let mut strictest = Need::Transient;
    let mut entries = 0;
    for need in owners.filter_map(|owner| owner.need(node, cluster)) {
        entries += 1;
        if need == Need::Backlog {
            strictest = need;
        }
    }
    room.admit(strictest, bytes(entries)).ok_or(Full)
}

/// Charges what a message adds to the retained ones. `for_topic` applies if its topic has none.
pub(super) fn reserve_retained(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    for_topic: Need,
) -> Result<Option<Charge>, Full> {
    if message.payload.is_empty() {
        return Ok(None);
    }
    let room = node.memory_room();
    let price = retained_bytes(message);
    if let Some(charge) = room.admit_if_ample(for_topic, price) {
        return Ok(Some(charge));
    }
    let (need, bytes) = match retained_price(node, cluster, &message.topic) {
        None => (for_topic, price),
        Some(former) if price <= former => return Ok(None),
        Some(former) if price <= ORDINARY_BYTES.min(former + VARIATION_BYTES) => {
            (Need::Transient, price - former)
        }
        Some(former) => (Need::Growth, price - former),
    };
    room.admit(need, bytes).map(Some).ok_or(Full)
}

/// The price of a topic's retained message.
pub(super) fn retained_price(node: &ServerContext, cluster: &Cluster, topic: &str) -> Option<u64> {
    cluster.read(node.shard_of(topic), |state| state.retained_price(topic))?
}

/// Removes the targets that have no memory for a message without a publisher to refuse, such as a
/// Will, and adds their reports to `dropped`.
pub(super) fn remove_targets_without_room(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Arc<Message>,
    targets: &mut Vec<Target>,
    dropped: &mut Vec<Dropped>,
) {
    let room = node.memory_room();
    if targets.is_empty() || room.has_room(Need::Backlog) {
        return;
    }
    let marked = Shortage::Memory.mark(message);
    targets.retain(|target| {
        let (owner, qos) = match target {
            Target::Session { client, qos, .. } => (Owner::Session(client), *qos),
            Target::Group { group, .. } => (Owner::Group(group), message.qos),
            Target::Member { .. } | Target::Returned { .. } => return true,
        };
        if owner
            .need(node, cluster)
            .is_none_or(|need| room.has_room(need))
        {
            return true;
        }
        dropped.push(Dropped {
            message: Arc::clone(&marked),
            qos,
            receiver: match owner {
                Owner::Session(client) => consumer::reported(Receiver::Client(client.clone())),
                Owner::Group(group) => Receiver::SharedSubscription(group.full()),
            },
            reason: DropReason::ClientMessageQueueFull,
            at_ms: clock::wall_ms(),
            rendered: RenderedOnce::default(),
        });
        false
    });
}
