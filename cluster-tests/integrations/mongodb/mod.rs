//! The MongoDB sink against a real server. pymongo reads the results.

pub(crate) mod connector;
mod dead_letters;
mod documents;
mod failover;
pub(crate) mod numbered;
mod outages;
pub(crate) mod server;

use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options};
use crate::harness::node::Node;

/// Publishes the payloads with QoS 1, in order.
pub(crate) async fn publish_all(
    node: &Node,
    topic: &str,
    payloads: impl IntoIterator<Item = impl AsRef<[u8]>>,
) {
    let mut client = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for payload in payloads {
        assert_eq!(
            client
                .publish(topic, payload.as_ref(), QoS::AtLeastOnce)
                .await,
            ReasonCode::Success
        );
    }
    client.disconnect().await;
}

pub(crate) fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// A client that is subscribed to `$dropped`.
pub(crate) async fn watch_dropped(node: &Node) -> Client {
    let mut client = Client::connect(node.mqtt(), &Options::v5("watcher")).await;
    client.subscribe("$dropped/#", QoS::AtLeastOnce).await;
    client
}
