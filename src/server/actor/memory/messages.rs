//! The memory that a message needs in stored queues and as a retained message.
//!
//! A queue is *abandoned* once its subscriber has been offline for longer than the grace period.
//! Above the mark, such queues may only grow to a length that falls with the room (`AbandonedLimit`).
//! So they leave memory for the subscribers that are connected or about to return.
//!
//! The node that routes a message decides which queues drop it. Their shards report that, so the
//! report survives the node.

use bytestring::ByteString;

use super::state::transit::{COPY_BYTES, Permit};
use super::state::{MemoryStatus, Need};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::fault_injection::queue_limit;
use crate::mqtt::{GroupId, Message};
use crate::replica::footprint::{ENTRY_BYTES, retained_bytes};
use crate::replica::{Position, ShardId, State, Target, consumer};

/// A connected receiver keeps up while its queue is shorter than this.
const KEEPING_UP_ENTRIES: usize = 1_000;
/// Successive values of a device's state differ in size by about this much.
const VARIATION_BYTES: u64 = 256;
/// Without a grace period, a queue is abandoned after this long.
const ABANDONED_AFTER_S: u32 = 300;

/// The owner of a stored queue.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'a> {
    Session(&'a ByteString),
    Group(&'a GroupId),
}

/// What a further entry means for a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    /// The queue is at its limit, and so does not grow.
    NoGrowth,
    Needs(Need),
    Abandoned {
        len: usize,
    },
}

impl Owner<'_> {
    /// With `is_ample`, the length of a connected receiver's queue does not matter.
    fn entry(self, node: &ServerContext, cluster: &Cluster, is_ample: bool) -> Entry {
        // The simulator's watchers have no limit.
        if matches!(self, Self::Session(client) if queue_limit(client, 0) > 0) {
            return Entry::NoGrowth;
        }
        let after_ms = match node.resources().grace_period_s {
            0 => u64::from(ABANDONED_AFTER_S) * 1000,
            seconds => u64::from(seconds) * 1000,
        };
        let (len, offline_ms) = match self {
            Self::Session(client) => {
                let is_connected = consumer::is_internal(client)
                    || (node.routing.client(client))
                        .is_some_and(|route| route.state().connection.is_some());
                if is_connected && is_ample {
                    return Entry::Needs(Need::Growth);
                }
                let shard = node.shard_of(client);
                // An idle shard has no entry that would advance its time.
                let replica = cluster.local_shards().get(usize::from(shard.0));
                let now_ms = replica.and_then(|it| it.clock.measured_ms()).unwrap_or(0);
                let read = |state: &State| {
                    let offline_ms = (!is_connected).then(|| state.offline_ms(client, now_ms));
                    (state.growing_len(client), offline_ms)
                };
                cluster.read(shard, read).unwrap_or_default()
            }
            Self::Group(group) => {
                // A group without any member is declared, or waits for one.
                let offline_ms = (node.routing.connected_members(group))
                    .map_or(Some(0), |members| {
                        members.empty_for_ms(clock::now().mono_ms)
                    });
                if offline_ms.is_none() && is_ample {
                    return Entry::Needs(Need::Growth);
                }
                let read = |state: &State| state.group_growing_len(group);
                let len = cluster.read(node.shard_of_group(group), read).flatten();
                (len, offline_ms)
            }
        };
        match (len, offline_ms) {
            (None, _) => Entry::NoGrowth,
            (Some(len), Some(offline_ms)) if offline_ms >= after_ms => Entry::Abandoned { len },
            (Some(..KEEPING_UP_ENTRIES), None) => Entry::Needs(Need::Work),
            (Some(_), _) => Entry::Needs(Need::Growth),
        }
    }
}

/// The entries of one message.
#[derive(Debug)]
pub(crate) struct Entries {
    /// The strictest need.
    pub(crate) need: Need,
    /// The queues that grow.
    count: u64,
    /// The abandoned queues that have no memory for the message, by their numbers in `owners`.
    pub(crate) without_memory: Vec<usize>,
}

impl Entries {
    /// Decides on the entries for `count` owners, of a message that all shards together store in
    /// `message_bytes`. `receivers` is the number of all its receivers, or 0 if none of them could
    /// get the message without the others.
    pub(crate) fn plan<'a>(
        (node, cluster): (&ServerContext, &Cluster),
        message_bytes: u64,
        (count, owners): (u64, impl Iterator<Item = (usize, Owner<'a>)>),
        receivers: usize,
    ) -> Self {
        let memory = node.memory_admission();
        let bytes = |count: u64| Self::bytes_of(count) + node.resident_bytes(message_bytes);
        let is_ample = memory.is_ample(Need::Growth, bytes(count));
        let mut entries = Self {
            need: Need::Growth,
            count,
            without_memory: Vec::new(),
        };
        if is_ample && memory.abandoned_len_max(bytes(count)) == usize::MAX {
            return entries;
        }
        (entries.need, entries.count) = (Need::Work, 0);
        let mut abandoned = Vec::new();
        for (number, owner) in owners {
            match owner.entry(node, cluster, is_ample) {
                Entry::NoGrowth => {}
                Entry::Needs(need) => entries.add(need),
                Entry::Abandoned { len } => abandoned.push((number, len)),
            }
        }
        // Without any room, a message that only they want is refused, which loses nothing.
        let len_max = if receivers > abandoned.len() && !memory.has_room_for_entries(Need::Growth) {
            0
        } else {
            memory.abandoned_len_max(bytes(abandoned.len() as u64))
        };
        for (number, len) in abandoned {
            if len < len_max {
                entries.add(Need::Growth);
            } else {
                entries.without_memory.push(number);
            }
        }
        entries
    }

    fn add(&mut self, need: Need) {
        self.need = self.need.min(need);
        self.count += 1;
    }

    pub(crate) fn bytes(&self) -> u64 {
        Self::bytes_of(self.count)
    }

    fn bytes_of(count: u64) -> u64 {
        ENTRY_BYTES * (count + 1)
    }
}

impl ServerContext {
    /// Whether a node that has missed a session's connect may drop messages for its queue of this
    /// length. That node's samples can show less room than this one's.
    pub(crate) fn may_seem_too_long(&self, len: usize) -> bool {
        let memory = self.memory_admission();
        !memory.has_room_for_entries(Need::Growth) || len >= memory.abandoned_len_max(0) / 16
    }
}

/// The need and the bytes of a retained message, or `None` if it takes no further memory.
/// `for_topic` applies if its topic has none.
pub(crate) fn retained_item(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    for_topic: Need,
) -> Option<(Need, u64)> {
    if message.payload.is_empty() {
        return None;
    }
    let price = retained_bytes(message);
    if node.memory_admission().is_ample(for_topic, price) {
        return Some((for_topic, price));
    }
    match retained_price(node, cluster, &message.topic) {
        None => Some((for_topic, price)),
        Some(former) if price <= former => None,
        Some(former) if price <= MemoryStatus::ORDINARY_BYTES.min(former + VARIATION_BYTES) => {
            Some((Need::Work, price - former))
        }
        Some(former) => Some((Need::Growth, price - former)),
    }
}

/// The price of a topic's retained message.
pub(crate) fn retained_price(node: &ServerContext, cluster: &Cluster, topic: &str) -> Option<u64> {
    cluster.read(node.shard_of(topic), |state| state.retained_price(topic))?
}

/// Removes and returns the targets that have no memory for a message from an outbox. A message that
/// `is_admitted` was charged for all but the abandoned queues.
pub(crate) fn take_targets_without_memory(
    (node, cluster): (&ServerContext, &Cluster),
    is_admitted: bool,
    targets: &mut Vec<Target>,
) -> Vec<Target> {
    let memory = node.memory_admission();
    let len_max = memory.abandoned_len_max(Entries::bytes_of(targets.len() as u64));
    let has_room = |need| is_admitted || memory.has_room_for_entries(need);
    if (len_max == usize::MAX && has_room(Need::Growth))
        || (is_admitted && node.resources().reject_when_full)
    {
        return Vec::new();
    }
    let lacks_memory = |target: &mut Target| {
        let owner = match &*target {
            Target::Session { client, .. } => Owner::Session(client),
            Target::Group { group, .. } => Owner::Group(group),
            Target::Member { .. } | Target::Returned { .. } => return false,
        };
        match owner.entry(node, cluster, has_room(Need::Growth)) {
            Entry::NoGrowth => false,
            Entry::Needs(need) => !has_room(need),
            Entry::Abandoned { len } => len >= len_max || !has_room(Need::Growth),
        }
    };
    targets.extract_if(.., lacks_memory).collect()
}

/// Whether the outboxes can take this many more reports of drops for lack of memory. A burst of
/// Wills has no publisher to slow down, and each Will can cause thousands of reports.
pub(crate) fn can_store_reports(node: &ServerContext, cluster: &Cluster, reports: usize) -> bool {
    let len = |state: &State| state.outbox_len_after(Position::default());
    let waiting = (0..cluster.shards()).filter_map(|shard| cluster.read(ShardId(shard), len));
    let bytes = (waiting.sum::<usize>() + reports) * COPY_BYTES;
    bytes as u64 <= node.memory_admission().transit_bytes_max()
}

/// Makes later broadcasts wait until the reports of this one have left the outboxes. Otherwise those
/// would fill, which pauses all clients.
pub(crate) fn keep_until_reported(permit: &mut Permit, cluster: &Cluster) {
    let extension = permit.extend();
    let cluster = cluster.clone();
    tokio::spawn(async move {
        let _permit = extension.await;
        let shards = (0..cluster.shards()).map(ShardId);
        let end = |source| Some((source, cluster.read(source, State::outbox_bounds)?.0));
        let ends: Vec<_> = shards.clone().filter_map(end).collect();
        for (source, position) in ends {
            for shard in shards.clone() {
                cluster.consumed(shard, source, position).await;
            }
        }
    });
}
