//! Messages of short user properties, which take far more memory than their encoding.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;
use troupemq_mqtt::packet::Publish;

use super::abandoned::abandon;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// Nearly the most that a message can have. They take 350 kB in a packet, and 4 MB in memory.
const PROPERTIES: usize = 50_000;

fn table(topic: &str, properties: usize) -> Publish {
    let mut message = publish(topic, b"x", AtLeastOnce);
    message.properties.user_properties = vec![("k".into(), "v".into()); properties];
    message
}

#[tokio::test]
async fn messages_of_short_user_properties_get_no_node_killed() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        mqtt: "<queued-messages><backpressure>off</backpressure></queued-messages>".into(),
        ..Config::default()
    });
    if !node.limit_memory(192 * MIB) {
        return;
    }
    node.start();
    abandon(node.mqtt(), 30, 0).await;

    let mut exporter = Client::connect(node.mqtt(), &Options::v5("exporter")).await;
    exporter.start_publish(table("all", 700_000)).await.unwrap();
    assert_eq!(exporter.closed().await, Some(ReasonCode::PacketTooLarge));

    let mut exporter = Client::connect(node.mqtt(), &Options::v5("exporter")).await;
    let accepted = table("all", PROPERTIES);
    let code = exporter.try_publish(accepted.clone()).await;
    assert_eq!(code, Ok(ReasonCode::Success));
    let mut device = Client::connect(node.mqtt(), &Options::v5("device-0029").persistent()).await;
    assert!(device.message().await.properties == accepted.properties);

    // All of these would fit into an in-memory queue that counted only their text.
    let stalled = Options::v5("stalled").receive_maximum(1).manual_ack();
    let _stalled = Client::subscribed(node.mqtt(), &stalled, &["live"]).await;
    let live = table("live", PROPERTIES);
    for _ in 0..64 {
        exporter.try_publish(live.clone()).await.unwrap();
    }
    device.ping().await;
    assert_eq!(node.memory_limit().oom_kills(), 0);
}
