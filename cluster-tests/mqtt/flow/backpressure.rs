//! Publishers wait for receivers that make progress, and not for those that stall.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;
use troupemq_mqtt::{ProtocolVersion, QoS};

use super::{DROPPED, acknowledged, queues, subscriber, without_grace_period};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, QUEUE_LIMIT};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const NOT_STORED: &str = "troupemq_publishes_refused_total{reason=\"not-stored\"}";
const PUBLISHERS: usize = 30;
/// Each publisher sends this many at once. Together that is three times `QUEUE_LIMIT`.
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
async fn many_publishers_at_full_speed_lose_nothing_across_nodes() {
    let trio = Trio::ready_with(Weight::Cluster, |config| config.mqtt = WINDOW.to_owned());
    every_queue_gets_everything(&trio.all_mqtt()).await;
    assert!(trio.nodes.iter().all(|node| node.metric(DROPPED) == 0.0));
}

#[tokio::test]
async fn many_publishers_at_full_speed_lose_nothing_without_a_grace_period() {
    let mqtt = without_grace_period(QUEUE_LIMIT).mqtt + WINDOW;
    let trio = Trio::ready_with(Weight::Cluster, |config| config.mqtt.clone_from(&mqtt));
    every_queue_gets_everything(&trio.all_mqtt()).await;
    assert!(trio.nodes.iter().all(|node| node.metric(DROPPED) == 0.0));
}

#[tokio::test]
async fn of_two_stalled_subscribers_only_the_clean_session_loses_messages() {
    let node = Node::ready(Config {
        mqtt: queues(QUEUE_LIMIT).mqtt + WINDOW,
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
    let lost = (TOTAL - 1000) as f64;
    wait::until("the losses are counted", SOON, || {
        (node.metric(DROPPED) == lost).then_some(())
    });
    drop(stalled);
    receive_all(&mut Client::connect(node.mqtt(), &Options::v5("stored").persistent()).await).await;
}

#[tokio::test]
async fn held_messages_are_routed_when_their_publisher_disconnects() {
    let node = Node::ready(Config::default());
    for options in [Options::v3("clean"), Options::v3("stored").persistent()] {
        let topic = options.client_id();
        let mut consumer = subscriber(node.mqtt(), &Options::v5("").manual_ack(), topic).await;
        let mut publisher = Client::connect(node.mqtt(), &options).await;
        // More than publishers may queue without waiting, and fewer than the limit.
        send_numbers(&mut publisher, topic, 900, QoS::AtLeastOnce).await;
        publisher.disconnect().await;
        for count in 0..900 {
            let message = consumer.message().await;
            assert_eq!(message.payload, count.to_string());
            consumer.puback(&message).await;
        }
    }
}

async fn send_numbers(publisher: &mut Client, topic: &str, count: usize, qos: QoS) {
    for number in 0..count {
        let packet = publish(topic, number.to_string().as_bytes(), qos);
        publisher.start_publish(packet).await.unwrap();
    }
}

/// A gateway reconnects while most of its messages wait for a slow worker, and resends those that
/// were not acknowledged.
async fn reconnect_while_held(qos: QoS, closes_first: bool) {
    const COUNT: usize = 100;
    let node = Node::ready(without_grace_period(
        "<max-queue-size>20</max-queue-size><backpressure>always</backpressure>",
    ));
    for (options, topic, filter) in [
        (Options::v5("clean"), "a", "a"),
        (Options::v5("stored").persistent(), "b", "b"),
        (Options::v5("member"), "c", "$share/g/c"),
    ] {
        let (kind, name) = if filter == topic {
            ("client", options.client_id())
        } else {
            ("shared", filter)
        };
        let waiting = format!(
            "troupemq_backpressure_waiting_publishers{{kind=\"{kind}\",receiver=\"{name}\"}}"
        );
        let mut worker = subscriber(node.mqtt(), &options.receive_maximum(1), filter).await;
        let is_back = Cell::new(false);
        let work = async {
            let mut next = 0;
            while next < COUNT {
                let number: usize = worker.text().await.parse().unwrap();
                if number >= next || qos == QoS::ExactlyOnce {
                    assert_eq!(number, next, "{filter}");
                    next += 1;
                }
                if !is_back.get() {
                    // The worker is slow, but not stalled.
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
        };
        let send = async {
            let options = Options::v3(topic).persistent();
            let mut old = Client::connect(node.mqtt(), &options).await;
            send_numbers(&mut old, topic, COUNT, qos).await;
            old.ping().await;
            wait::until_async("the queue is full", SOON, async || {
                (node.metric(&waiting) > 0.0).then_some(())
            })
            .await;
            let session = if closes_first {
                old.reset()
            } else {
                let _next = Client::connect(node.mqtt(), &options).await;
                while old.step(SOON).await.is_ok() {}
                old.into_session()
            };
            let resumed = Client::try_resume(node.mqtt(), &options, session).await;
            is_back.set(true);
            acknowledged(&mut resumed.map_err(|(error, _)| error).unwrap()).await;
        };
        tokio::join!(work, send);
        assert_eq!(node.metric(DROPPED), 0.0, "{filter}");
    }
    assert!(node.metric(NOT_STORED) > 0.0);
}

#[tokio::test]
async fn a_takeover_acknowledges_no_held_message() {
    reconnect_while_held(QoS::AtLeastOnce, false).await;
}

#[tokio::test]
async fn a_takeover_keeps_no_identifier_of_a_held_message() {
    reconnect_while_held(QoS::ExactlyOnce, false).await;
}

#[tokio::test]
async fn a_lost_connection_pushes_no_held_message_into_a_full_queue() {
    reconnect_while_held(QoS::AtLeastOnce, true).await;
}

/// The connection ends before the queue is read, so the node has not yet seen it fill.
#[tokio::test]
async fn a_lost_connection_pushes_no_held_message_into_a_short_queue() {
    let node = Node::ready(without_grace_period("<max-queue-size>20</max-queue-size>"));
    let options = Options::v5("worker").persistent().manual_ack();
    let _worker = subscriber(node.mqtt(), &options, "t").await;
    let options = Options::v3("gateway").persistent();
    let mut gateway = Client::connect(node.mqtt(), &options).await;
    let messages = (1..=100).flat_map(|id| [0x32, 5, 0, 1, b't', 0, id]);
    let malformed = [0, 0];
    let burst: Vec<u8> = messages.chain(malformed).collect();
    gateway.send_bytes(&burst).await.unwrap();
    wait::until("the messages beyond the limit are counted", SOON, || {
        (node.metric(NOT_STORED) + node.metric(DROPPED) >= 80.0).then_some(())
    });
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_lost_connection_keeps_no_identifier_of_a_held_message() {
    reconnect_while_held(QoS::ExactlyOnce, true).await;
}

#[tokio::test]
async fn a_takeover_routes_a_held_message_with_qos_0_before_the_will() {
    let node = Node::ready(queues("<max-queue-size>20</max-queue-size>"));
    let _full = subscriber(node.mqtt(), &Options::v5("full").manual_ack(), "t").await;
    let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher")).await;
    watcher.subscribe("t", QoS::AtMostOnce).await;
    let options = Options::v3("gateway").will("t", "will", 0);
    let mut old = Client::connect(node.mqtt(), &options).await;
    send_numbers(&mut old, "t", 60, QoS::AtLeastOnce).await;
    old.publish_retained("t", b"last", QoS::AtMostOnce).await;
    old.ping().await;
    let _next = Client::connect(node.mqtt(), &options).await;
    let mut routed = 0;
    loop {
        let text = watcher.text().await;
        if text == "last" {
            break;
        }
        assert_eq!(text, routed.to_string());
        routed += 1;
    }
    assert_eq!(watcher.text().await, "will");
    wait::until("the others are counted", SOON, || {
        (node.metric(NOT_STORED) == f64::from(60 - routed)).then_some(())
    });
}

/// A lone persistent session and a lone shared subscription each get 60 messages, which is several
/// times what their queues hold.
async fn slow_consumers_lose_nothing(node: &Node) {
    const COUNT: usize = 60;
    let run = async |options: Options, filter: &str| {
        let topic = options.client_id().to_owned();
        let mut consumer = subscriber(node.mqtt(), &options.receive_maximum(1), filter).await;
        let mut publisher =
            Client::connect(node.mqtt(), &Options::v3(&format!("to-{topic}"))).await;
        let send = async {
            for number in 0..COUNT {
                let payload = format!("{number:<5000}");
                let packet = publish(&topic, payload.as_bytes(), QoS::AtLeastOnce);
                publisher.start_publish(packet).await.unwrap();
            }
        };
        let work = async {
            for number in 0..COUNT {
                assert_eq!(consumer.text().await.trim(), number.to_string(), "{filter}");
                // In total, the work takes longer than the time after which a queue counts as
                // stalled.
                tokio::time::sleep(Duration::from_millis(70)).await;
            }
        };
        tokio::join!(send, work);
    };
    tokio::join!(
        run(Options::v5("a").persistent(), "a"),
        run(Options::v5("b"), "$share/g/b")
    );
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_slow_consumer_sets_the_pace() {
    let short = "<max-queue-size>20</max-queue-size>";
    let small = Config {
        more: "<resources><queue-max-bytes>100kB</queue-max-bytes></resources>".to_owned(),
        ..Config::default()
    };
    let nodes = [queues(short), without_grace_period(short), small].map(Node::ready);
    let [shipped, strict, small] = nodes.each_ref().map(slow_consumers_lose_nothing);
    tokio::join!(shipped, strict, small);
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
