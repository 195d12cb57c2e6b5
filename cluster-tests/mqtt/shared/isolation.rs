//! One shared subscription or member does not affect the others.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::mqtt::flow::{DROPPED, acknowledged, burst, expect, subscriber};

#[tokio::test]
async fn each_group_has_its_own_turn_at_qos_0() {
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for (filters, topics) in [
        (["$share/a/t", "$share/b/t"], &["t"][..]),
        (["$share/a/x", "$share/a/y"], &["x", "y"]),
    ] {
        let mut members = Vec::new();
        for filter in filters.repeat(2) {
            members.push(subscriber(node.mqtt(), &Options::v5(""), filter).await);
        }
        for topic in topics.repeat(30) {
            publisher.publish(topic, b"m", AtMostOnce).await;
        }
        for member in &mut members {
            for _ in 0..15 {
                assert_eq!(member.text().await, "m");
            }
        }
    }
}

#[tokio::test]
async fn a_member_that_keeps_a_large_message_does_not_stop_its_group() {
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut stopped = subscriber(
        node.mqtt(),
        &Options::v5("stopped").manual_ack(),
        "$share/g/t",
    )
    .await;
    publisher
        .publish("t", &vec![b'x'; 5 << 20], AtLeastOnce)
        .await;
    stopped.message().await;
    let mut healthy = subscriber(node.mqtt(), &Options::v5("healthy"), "$share/g/t").await;
    publisher.publish("t", b"next", AtLeastOnce).await;
    assert_eq!(healthy.text().await, "next");
}

#[tokio::test]
async fn members_that_stop_take_no_more_than_the_smallest_window_each() {
    let node = Node::ready(Config::default());
    let mut healthy = subscriber(node.mqtt(), &Options::v5("healthy"), "$share/g/t").await;
    let mut stopped = Vec::new();
    for _ in 0..12 {
        stopped.push(
            subscriber(
                node.mqtt(),
                &Options::v5("").receive_maximum(1000).manual_ack(),
                "$share/g/t",
            )
            .await,
        );
    }
    let _publisher = burst(node.mqtt(), "t", 2_000).await;
    for _ in 0..2_000 - 12 * 50 {
        healthy.message().await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_first_member_that_stops_leaves_a_third_of_the_queue_for_later_ones() {
    let node = Node::ready(Config::default());
    let _stopped = subscriber(
        node.mqtt(),
        &Options::v5("stopped")
            .receive_maximum(u16::MAX)
            .manual_ack(),
        "$share/g/t",
    )
    .await;
    acknowledged(&mut burst(node.mqtt(), "t", 1_000).await).await;
    expect(
        &mut subscriber(node.mqtt(), &Options::v5("healthy"), "$share/g/t").await,
        666..1_000,
    )
    .await;
}
