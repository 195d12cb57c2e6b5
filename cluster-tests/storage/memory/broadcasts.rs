//! Broadcasts wait for each other on their way to their receivers.

use rustix::process::Signal;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode;

use super::abandoned::abandon;
use crate::admin::backup::api::lone_node;
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::large;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// Such a message is acknowledged when it is in the outbox, before it is in the queues.
#[tokio::test]
async fn a_qos_2_broadcast_of_a_persistent_session_waits_until_earlier_ones_are_queued() {
    const SESSIONS: usize = 256;
    const MESSAGES: u64 = 100;
    /// An eighth of the budget holds 16 of these broadcasts, and the last may exceed it.
    const ON_THEIR_WAY_MAX: u64 = 17;
    let _permit = acquire(Weight::Node);
    let node = lone_node(|config| {
        config.more += "<resources><memory-budget>16MiB</memory-budget></resources>";
    });
    let api = Api::of(&node);
    abandon(node.mqtt(), SESSIONS, 0).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("backend").persistent()).await;
    let mut ids = Vec::new();
    for number in 0..MESSAGES {
        let packet = publish("all", number.to_string().as_bytes(), ExactlyOnce);
        ids.extend(publisher.start_publish(packet).await.unwrap());
    }
    for (acknowledged, id) in (1_u64..).zip(ids) {
        let code = publisher.acknowledgement(id).await.unwrap();
        assert_eq!(code, ReasonCode::Success);
        if acknowledged.is_multiple_of(25) {
            let device = api.json("mqtt/clients/device-0000").await;
            let queued = device["client"]["messageQueueSize"].as_u64().unwrap();
            assert!(
                queued + ON_THEIR_WAY_MAX >= acknowledged,
                "{queued} of {acknowledged} are queued"
            );
        }
    }
    let mut device = Client::connect(node.mqtt(), &Options::v5("device-0255").persistent()).await;
    for number in 0..MESSAGES {
        assert_eq!(device.text().await, number.to_string());
    }
}

/// Offline sessions get no copy at QoS 0, but each message keeps the list of them until its commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_retained_messages_for_many_subscribers_takes_little_memory() {
    const SESSIONS: usize = 1_500;
    const PUBLISHERS: usize = 16;
    const MESSAGES: usize = 250;
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    if !node.limit_memory(256 * MIB) {
        return;
    }
    node.start();
    abandon(node.mqtt(), SESSIONS, 0).await;
    let (peak_before, _) = node.memory_bytes();
    let mut publishers = Vec::new();
    for number in 0..PUBLISHERS {
        publishers.push(large::connect(node.mqtt(), &Options::v5(&number.to_string())).await);
    }
    // All bursts are in the sockets when the node reads the first.
    node.signal(Signal::STOP);
    for publisher in &mut publishers {
        for _ in 0..MESSAGES {
            let mut packet = publish("all", b"on", AtMostOnce);
            packet.retain = true;
            publisher.start_publish(packet).await.unwrap();
        }
    }
    node.signal(Signal::CONT);
    for publisher in &mut publishers {
        let code = publisher.publish_retained("all", b"off", AtLeastOnce).await;
        assert_eq!(code, ReasonCode::Success);
    }
    let mut reader = Client::subscribed(node.mqtt(), &Options::v5("reader"), &["all"]).await;
    assert_eq!(reader.text().await, "off");
    let grown_mib = (node.memory_bytes().0 - peak_before) / large::MIB;
    assert!(grown_mib < 64, "the peak grew by {grown_mib} MiB");
}
