//! Publishers wait for receivers that make progress, and not for those that stall.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;
use troupemq_mqtt::{ProtocolVersion, QoS};

use super::DROPPED;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const PUBLISHERS: usize = 30;
/// Each publisher sends this many at once. Together that is three times a queue's limit.
const BURST: usize = 100;
const WINDOW: &str =
    "<receive-maximum><server-receive-maximum>100</server-receive-maximum></receive-maximum>";
const TOTAL: usize = PUBLISHERS * BURST;

/// Starts the publishers, spread over `nodes`. Each ends when all its messages are acknowledged.
async fn flood(
    nodes: &[SocketAddr],
    topic: &'static str,
    qos: QoS,
    options: impl Fn(&str) -> Options,
) -> JoinSet<()> {
    let mut clients = Vec::new();
    for number in 0..PUBLISHERS {
        clients.push(
            Client::connect(
                nodes[number % nodes.len()],
                &options(&format!("{topic}-{number}")),
            )
            .await,
        );
    }
    let burst = |(number, mut client): (usize, Client)| async move {
        for count in 0..BURST {
            client
                .start_publish(publish(topic, format!("{number} {count}").as_bytes(), qos))
                .await
                .unwrap();
        }
        while client.session.unacknowledged() > 0 {
            client.step(4 * SOON).await.unwrap();
        }
    };
    clients.into_iter().enumerate().map(burst).collect()
}

/// Receives all messages, and checks that each publisher's arrive once and in order.
async fn receive_all(consumer: &mut Client) {
    let mut next = BTreeMap::<String, usize>::new();
    for _ in 0..TOTAL {
        let text = consumer.text().await;
        let (publisher, count) = text.split_once(' ').unwrap();
        let expected = next.entry(publisher.to_owned()).or_default();
        assert_eq!(
            count.parse::<usize>().unwrap(),
            *expected,
            "publisher {publisher}"
        );
        *expected += 1;
    }
}

/// Floods each kind of queue, whose consumer is on the first node.
async fn every_queue_gets_everything(nodes: &[SocketAddr]) {
    for (topic, filter, persistent, qos, version) in [
        (
            "clean",
            "clean",
            false,
            QoS::AtLeastOnce,
            ProtocolVersion::V5,
        ),
        (
            "stored",
            "stored",
            true,
            QoS::AtLeastOnce,
            ProtocolVersion::V3_1_1,
        ),
        (
            "shared",
            "$share/g/shared",
            false,
            QoS::AtLeastOnce,
            ProtocolVersion::V5,
        ),
        ("once", "once", true, QoS::ExactlyOnce, ProtocolVersion::V5),
    ] {
        let options = if persistent {
            Options::v5(topic).persistent()
        } else {
            Options::v5(topic)
        };
        let mut consumer = Client::connect(nodes[0], &options).await;
        consumer.subscribe(filter, qos).await;
        // A persistent publisher's QoS 2 messages go through the outboxes.
        let publisher = |id: &str| {
            if qos == QoS::ExactlyOnce {
                Options::v5(id).persistent()
            } else {
                Options::of(version, id)
            }
        };
        let publishers = flood(nodes, topic, qos, publisher).await;
        println!("{topic}");
        receive_all(&mut consumer).await;
        publishers.join_all().await;
    }
}

#[tokio::test]
async fn many_publishers_at_full_speed_lose_nothing_on_one_node() {
    let node = Node::ready(Config {
        mqtt: WINDOW.to_owned(),
        ..Config::default()
    });
    every_queue_gets_everything(&[node.mqtt()]).await;
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn many_publishers_at_full_speed_lose_nothing_across_nodes() {
    let trio = Trio::ready_with(Weight::Cluster, |config| config.mqtt = WINDOW.to_owned());
    every_queue_gets_everything(&trio.all_mqtt()).await;
    assert!(trio.nodes.iter().all(|node| node.metric(DROPPED) == 0.0));
}

#[tokio::test]
async fn a_stalled_subscriber_loses_its_messages_and_the_other_gets_all() {
    let node = Node::ready(Config {
        mqtt: WINDOW.to_owned(),
        ..Config::default()
    });
    let mut stalled = Vec::new();
    for options in [Options::v5("clean"), Options::v5("stored").persistent()] {
        let mut client = Client::connect(node.mqtt(), &options.manual_ack()).await;
        client.subscribe("t", QoS::AtLeastOnce).await;
        stalled.push(client);
    }
    let mut healthy = Client::connect(node.mqtt(), &Options::v5("healthy")).await;
    healthy.subscribe("t", QoS::AtLeastOnce).await;
    let publishers = flood(&[node.mqtt()], "t", QoS::AtLeastOnce, Options::v5).await;
    receive_all(&mut healthy).await;
    publishers.join_all().await;
    let lost = 2.0 * (TOTAL - 1000) as f64;
    wait::until("the losses are counted", SOON, || {
        (node.metric(DROPPED) == lost).then_some(())
    });
}

#[tokio::test]
async fn held_messages_are_routed_when_their_publisher_disconnects() {
    let node = Node::ready(Config::default());
    let mut consumer = Client::connect(node.mqtt(), &Options::v5("consumer").manual_ack()).await;
    consumer.subscribe("t", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    // More than publishers may queue without waiting, and fewer than the limit.
    for count in 0..900 {
        publisher
            .start_publish(publish("t", count.to_string().as_bytes(), QoS::AtLeastOnce))
            .await
            .unwrap();
    }
    publisher.disconnect().await;
    for count in 0..900 {
        let message = consumer.message().await;
        assert_eq!(message.payload, count.to_string());
        consumer.puback(&message).await;
    }
}

#[tokio::test]
async fn a_slow_consumer_sets_the_pace() {
    let queue = "<queued-messages><max-queue-size>20</max-queue-size></queued-messages>";
    let node = Node::ready(Config {
        mqtt: queue.to_owned(),
        ..Config::default()
    });
    let mut consumer = Client::connect(
        node.mqtt(),
        &Options::v5("slow").persistent().receive_maximum(1),
    )
    .await;
    consumer.subscribe("t", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    for count in 0..60 {
        publisher
            .start_publish(publish("t", count.to_string().as_bytes(), QoS::AtLeastOnce))
            .await
            .unwrap();
    }
    for count in 0..60 {
        assert_eq!(consumer.text().await, count.to_string());
        // The consumer's work. It takes longer in total than the time after which a queue counts as
        // stalled.
        tokio::time::sleep(Duration::from_millis(70)).await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_client_that_floods_its_own_subscription_gets_everything() {
    let node = Node::ready(Config::default());
    for options in [
        Options::v3("clean"),
        Options::v3("stored").clean_start(false),
    ] {
        let mut client = Client::connect(node.mqtt(), &options).await;
        let topic = options.client_id();
        client.subscribe(topic, QoS::AtLeastOnce).await;
        for count in 0..1_500 {
            client
                .start_publish(publish(
                    topic,
                    count.to_string().as_bytes(),
                    QoS::AtLeastOnce,
                ))
                .await
                .unwrap();
        }
        for count in 0..1_500 {
            assert_eq!(client.text().await, count.to_string());
        }
    }
}
