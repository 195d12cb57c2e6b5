//! Tests of the add-on topics (`docs/addons.md`) on one node. `mqtt::addons::cluster` and
//! `mqtt::expiry::failover` test them on three.

mod carried;
mod cases;
mod cluster;
pub(crate) mod counters;
mod dropped;
mod expired_and_dead;
mod in_flight;
mod lifecycle;
mod lifecycle_cases;
mod metrics;
mod nesting;
mod prevented;
mod refused;
mod silent;
mod slow_subscriber;
mod sys_topics;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};
use crate::harness::node::Node;

/// Creates an offline persistent session that queues matching messages.
async fn offline_subscriber(node: &Node, id: &str, filter: &str) {
    let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
    client.subscribe(filter, QoS::AtLeastOnce).await;
    client.disconnect().await;
}

/// Connects a client that subscribes with QoS 0, so that the queue size limit does not apply.
async fn live_subscriber(node: &Node, id: &str, filters: &[&str]) -> Client {
    let mut client = Client::connect(node.mqtt(), &Options::v5(id)).await;
    for filter in filters {
        client.subscribe(filter, QoS::AtMostOnce).await;
    }
    client
}
