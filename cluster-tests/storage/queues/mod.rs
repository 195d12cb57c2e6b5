//! Stored payloads, byte limits and expiry of replicated queues.

mod cluster_broadcasts;
mod cluster_long;
mod cluster_reclaim;
pub(crate) mod cluster_removals;
mod footprint;
mod grace_period;
mod limits;
mod on_disk;

use std::net::SocketAddr;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};
use crate::harness::config::NO_GRACE_PERIOD;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::mqtt::flow::queues;

/// Three nodes with unlimited queues, not started. They have no grace period, which would hide a
/// limit.
pub(crate) fn default_trio(weight: Weight) -> Trio {
    Trio::new(weight, |config| config.mqtt = queues(NO_GRACE_PERIOD).mqtt)
}

/// Kills the last node and starts it again, so that it loads its queues from the disk.
fn restart_last(trio: &mut Trio) {
    trio.nodes[2].kill();
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
}

fn counted_bytes(node: &Node, kind: &str) -> f64 {
    node.metric(&format!("troupemq_memory_counted_bytes{{kind=\"{kind}\"}}"))
}

fn allocated_bytes(node: &Node) -> f64 {
    node.metric("troupemq_memory_allocated_bytes")
}

fn persistent(client_id: &str) -> Options {
    Options::v5(client_id).persistent().expiry(86_400)
}

/// Creates a persistent session with one subscription, and disconnects.
async fn leave_subscribed(address: SocketAddr, client_id: &str, filter: &str) {
    let mut client = Client::connect(address, &persistent(client_id)).await;
    client.subscribe(filter, QoS::ExactlyOnce).await;
    client.disconnect().await;
}

/// The sum of a gauge over the node's shards.
pub(crate) fn of_all_shards(node: &Node, name: &str) -> usize {
    let prefix = format!("troupemq_shard_{name}{{");
    let values: Vec<f64> = node
        .metrics()
        .into_iter()
        .filter(|(key, _)| key.starts_with(&prefix))
        .map(|(_, value)| value)
        .collect();
    assert!(!values.is_empty(), "no gauge {name}");
    values.iter().sum::<f64>() as usize
}
