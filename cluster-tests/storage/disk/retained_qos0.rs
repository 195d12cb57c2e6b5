//! Retained QoS 0 messages on a slow or stalled disk.

use std::slice;
use std::time::Duration;

use tokio::time::{Instant, interval};
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};
use troupemq_mqtt::packet::Publish;

use crate::cluster::faults::disks::Disks;
use crate::harness::client::{Client, Gone, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{QUIET, SOON};

fn single_node() -> (Node, Disks) {
    let mut node = Node::new(Config::default());
    let disks = Disks::of_nodes(slice::from_mut(&mut node));
    node.start();
    (node, disks)
}

async fn value(node: &Node, topic: &str) -> String {
    let mut reader = Client::subscribed(node.mqtt(), &Options::v5("reader"), &[topic]).await;
    reader.text().await
}

#[tokio::test]
async fn a_stalled_disk_neither_delays_nor_disconnects_the_publisher_on_a_single_node() {
    /// Longer than any other command waits for its shard.
    const STALL: Duration = Duration::from_secs(11);
    let _permit = acquire(Weight::Node);
    let (node, disks) = single_node();
    let mut hub = Client::subscribed(node.mqtt(), &Options::v5("hub"), &["heard/#"]).await;
    let mut gateway = Client::connect(node.mqtt(), &Options::v3("gateway")).await;
    let mut other = Client::connect(node.mqtt(), &Options::v3("other")).await;
    disks.stall(0);
    gateway
        .publish_retained("heard/state", b"", AtMostOnce)
        .await;
    assert_eq!(hub.line().await, "heard/state ");
    // It needs a flush, so no later command is applied.
    let durable = Publish {
        retain: true,
        ..publish("durable", b"x", AtLeastOnce)
    };
    other.start_publish(durable).await.expect("sent");
    assert_eq!(other.step(QUIET).await, Err(Gone::Timeout));

    let began = Instant::now();
    let mut ticks = interval(Duration::from_millis(100));
    let mut reading = String::new();
    while began.elapsed() < STALL {
        ticks.tick().await;
        reading = began.elapsed().as_millis().to_string();
        for topic in ["heard/state", "unheard"] {
            gateway
                .publish_retained(topic, reading.as_bytes(), AtMostOnce)
                .await;
        }
        gateway.publish("heard/press", b"x", AtMostOnce).await;
        assert_eq!(hub.line().await, format!("heard/state {reading}"));
        assert_eq!(hub.line().await, "heard/press x");
    }
    gateway.ping().await;
    disks.restore(0);
    for topic in ["heard/state", "unheard"] {
        assert_eq!(value(&node, topic).await, reading);
    }
    gateway.ping().await;
}

#[tokio::test]
async fn five_messages_a_second_take_at_most_one_flush_a_second_on_a_single_node() {
    const MESSAGES: u64 = 60;
    let _permit = acquire(Weight::Node);
    let (mut node, disks) = single_node();
    let mut hub = Client::subscribed(node.mqtt(), &Options::v5("hub"), &["sensor/#"]).await;
    let mut device = Client::connect(node.mqtt(), &Options::v3("device")).await;
    let mut ticks = interval(Duration::from_millis(200));
    let mut send = async |numbers: std::ops::Range<u64>| {
        for number in numbers {
            ticks.tick().await;
            let (topic, reading) = (format!("sensor/{}", number % 10), number.to_string());
            device
                .publish_retained(&topic, reading.as_bytes(), AtMostOnce)
                .await;
            assert_eq!(hub.text().await, reading);
        }
    };
    // The flushes of the start and the SUBSCRIBE end meanwhile.
    send(0..10).await;
    // Only delayed flushes are counted.
    disks.delay(0, Duration::from_millis(1));
    let began = Instant::now();
    send(10..10 + MESSAGES).await;
    let (flushes, seconds) = (disks.delayed_flushes(0), began.elapsed().as_secs());
    assert!((1..=seconds).contains(&flushes), "{flushes} in {seconds} s");

    // The messages reach the disk by themselves.
    node.kill();
    node.start();
    let reading: u64 = value(&node, "sensor/9").await.parse().expect("a number");
    assert!(reading >= MESSAGES / 2, "{reading}");
}

mod cluster {
    use super::*;
    use crate::harness::trio::Trio;
    use crate::harness::wait;

    #[tokio::test]
    async fn a_stalled_node_delivers_what_it_has_read_and_sends_its_clients_away() {
        let mut trio = Trio::new(Weight::Cluster, |_| {});
        let disks = Disks::of(&mut trio);
        trio.start_all();
        let mut hub = Client::subscribed(trio.mqtt(0), &Options::v5("hub"), &["#"]).await;
        let mut gateway = Client::connect(trio.mqtt(2), &Options::v5("gateway")).await;
        disks.stall(2);
        gateway.publish_retained("state", b"on", AtMostOnce).await;
        gateway.publish("press", b"x", AtMostOnce).await;
        // The node falls behind only if there is more to apply.
        wait::until_async("the gateway is sent away", 3 * SOON, async || {
            let reading = Publish {
                retain: true,
                ..publish("reading", b"x", AtMostOnce)
            };
            let _ = gateway.start_publish(reading).await;
            matches!(gateway.step(QUIET).await, Err(Gone::Closed(_))).then_some(())
        })
        .await;
        disks.restore(2);
        assert_eq!(hub.line().await, "state on");
        assert_eq!(hub.line().await, "press x");
    }
}
