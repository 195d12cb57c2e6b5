//! Gateways that all send their stored messages at once, as after an outage.

use bytes::BytesMut;
use rustix::process::Signal;
use tokio::task::JoinSet;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::{Packet, ReasonCode, codec};

use super::connect;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::large::{self, MIB};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// A node that plans with 32 MiB, of which messages that are not stored yet may take 4 MiB.
fn small_node() -> Node {
    Node::ready(Config {
        more: "<resources><memory-budget>32MiB</memory-budget></resources>".into(),
        ..Config::default()
    })
}

/// Sends the messages in one write.
async fn send_backlog(gateway: &mut Client, messages: usize, payload: &[u8]) {
    let mut bytes = BytesMut::new();
    for _ in 0..messages {
        let packet = gateway.session.start(publish("logs", payload, AtLeastOnce));
        codec::encode(&Packet::Publish(packet.into()), gateway.version, &mut bytes);
    }
    gateway.send_bytes(&bytes).await.unwrap();
}

/// The node gets all backlogs at the same moment. Every message must be acknowledged, and so must
/// the pictures of a camera that waits for each acknowledgement.
async fn are_stored_within_the_budget(gateways: usize, messages: usize, payload_bytes: usize) {
    let _permit = acquire(Weight::Node);
    let mut node = small_node();
    let backend = Options::v5("backend").persistent();
    let backend = Client::subscribed(node.mqtt(), &backend, &["logs", "pictures"]).await;
    backend.disconnect().await;
    let mut camera = large::connect(node.mqtt(), &Options::v5("camera")).await;
    let mut gateways = connect(&node, gateways, &Options::v3("gateway"), None).await;
    let (peak_before, _) = node.memory_bytes();
    let payload = vec![0; payload_bytes];
    node.signal(Signal::STOP);
    for gateway in &mut gateways {
        send_backlog(gateway, messages, &payload).await;
    }
    node.signal(Signal::CONT);

    let acknowledged = |mut gateway: Client| async move {
        while gateway.session.unacknowledged() > 0 {
            let step = gateway.step(large::LONG).await;
            step.expect("the gateway stays connected");
        }
    };
    let mut waiting: JoinSet<()> = gateways.into_iter().map(acknowledged).collect();
    while !waiting.is_empty() {
        let code = camera.publish("pictures", &[0; 20_000], AtLeastOnce).await;
        assert_eq!(code, ReasonCode::Success);
        std::iter::from_fn(|| waiting.try_join_next()).for_each(Result::unwrap);
    }
    let grown_mib = node.memory_bytes().0.saturating_sub(peak_before) / MIB;
    println!("the peak grew by {grown_mib} MiB");
    assert!(grown_mib < 32, "the peak grew by {grown_mib} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn many_backlogs_at_once_take_little_memory() {
    are_stored_within_the_budget(800, 30, 1_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_large_message_of_each_gateway_takes_little_memory() {
    are_stored_within_the_budget(800, 1, 60_000).await;
}
