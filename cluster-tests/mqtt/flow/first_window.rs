//! A resumed session gets its first window before the answer to any later packet.

use std::assert_matches;

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};
use troupemq_mqtt::{Packet, codec};

use crate::harness::SOON;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

async fn leave_session(node: &Node, options: &Options) {
    let mut device = Client::connect(node.mqtt(), options).await;
    device.subscribe("command", AtLeastOnce).await;
    device.disconnect().await;
}

#[tokio::test]
async fn a_device_that_sleeps_at_its_puback_gets_its_waiting_command() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let options = Options::v3("valve").persistent();
    leave_session(&node, &options).await;
    let mut office = Client::connect(node.mqtt(), &Options::v5("office")).await;
    for wake in 0..40_u8 {
        office.publish("command", &[wake], AtLeastOnce).await;
        let mut valve = Client::connect(node.mqtt(), &options).await;
        valve.publish("reading", b"1", AtLeastOnce).await;
        assert_eq!(
            valve.session.inbox.back().map(|command| command.payload[0]),
            Some(wake)
        );
        valve.disconnect().await;
    }
}

#[tokio::test]
async fn a_ping_behind_the_connect_is_answered_after_a_whole_window_from_disk() {
    const WINDOW: u16 = 20;
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let options = Options::v5("valve").persistent().receive_maximum(WINDOW);
    leave_session(&node, &options).await;
    let mut office = Client::connect(node.mqtt(), &Options::v5("office")).await;
    // The window takes more than one batch of the queue actor.
    for number in 0..30 {
        office
            .publish("command", &vec![number; 20_000], AtLeastOnce)
            .await;
    }
    office.disconnect().await;
    assert!(node.stop().success());
    node.start();

    let mut bytes = bytes::BytesMut::new();
    for packet in [options.packet(), Packet::Pingreq] {
        codec::encode(&packet, options.version(), &mut bytes);
    }
    let mut valve = Client::raw(node.mqtt(), options.version()).await.unwrap();
    valve.send_bytes(&bytes).await.unwrap();
    assert_matches!(valve.next_packet(SOON).await, Ok(Packet::Connack(_)));
    for number in 0..WINDOW {
        assert!(
            matches!(valve.next_packet(SOON).await, Ok(Packet::Publish(_))),
            "message {number}"
        );
    }
    assert_matches!(valve.next_packet(SOON).await, Ok(Packet::Pingresp));
}

#[tokio::test]
async fn a_device_that_leaves_during_a_large_first_window_has_all_its_packets_read() {
    /// More than one turn handles.
    const READINGS: usize = 600;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let options = Options::v3("valve").persistent();
    leave_session(&node, &options).await;
    let mut office = Client::connect(node.mqtt(), &Options::v5("office")).await;
    office.subscribe("valve/#", AtMostOnce).await;
    // The window exceeds the socket's buffers.
    for number in 0..20 {
        office
            .publish("command", &vec![number; 500_000], AtLeastOnce)
            .await;
    }
    let mut bytes = bytes::BytesMut::new();
    for _ in 0..READINGS {
        codec::encode(
            &Packet::Publish(publish("valve/reading", b"1", AtMostOnce).into()),
            options.version(),
            &mut bytes,
        );
    }
    // DISCONNECT
    bytes.extend_from_slice(&[0xE0, 0]);
    let mut valve = Client::connect(node.mqtt(), &options.will("valve/will", "gone", 0)).await;
    valve.send_bytes(&bytes).await.unwrap();
    valve.reset();
    for _ in 0..READINGS {
        assert_eq!(office.message().await.topic, "valve/reading");
    }
    office.nothing().await;
}
