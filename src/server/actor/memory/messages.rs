//! The memory that a retained message needs, and the reports of a message that queues drop.

use super::state::transit::{COPY_BYTES, Permit};
use super::state::{MemoryStatus, Need};
use crate::actor::context::ServerContext;
use crate::cluster::Cluster;
use crate::mqtt::Message;
use crate::replica::footprint::retained_bytes;
use crate::replica::{Position, ShardId, State};

/// Successive values of a device's state differ in size by about this much.
const VARIATION_BYTES: u64 = 256;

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

/// Whether the outboxes can take this many more reports of drops for lack of room. A burst of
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
