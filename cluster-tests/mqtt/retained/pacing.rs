//! All retained messages for a new subscription arrive, at the subscriber's pace.

use std::collections::{HashMap, HashSet};

use bytes::BytesMut;
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, codec};

use crate::harness::client::{Client, Options, Session, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON, wait};

const DROPPED: &str = "com_hivemq_messages_dropped_count";
const QUEUED: &str = "com_hivemq_messages_queued_count";
/// Seven pages of retained messages, and more than a queue holds.
const TOPICS: usize = 1800;

fn topic(number: usize) -> String {
    format!("d/{number}/config")
}

/// Publishes to the topics with these numbers, within the broker's Receive Maximum.
async fn publish_all(
    publisher: &mut Client,
    numbers: impl Iterator<Item = usize>,
    payload: &str,
    qos: QoS,
    retain: bool,
) {
    for number in numbers {
        publisher
            .start_publish(Publish {
                retain,
                ..publish(&topic(number), payload.as_bytes(), qos)
            })
            .await
            .expect("sent");
        while publisher.session.unacknowledged() >= 10 {
            publisher.step(SOON).await.expect("an acknowledgement");
        }
    }
    while publisher.session.unacknowledged() > 0 {
        publisher.step(SOON).await.expect("an acknowledgement");
    }
}

/// Retains `TOPICS` messages with QoS 2, and returns their publisher.
async fn filled(node: &Node) -> Client {
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publish_all(&mut publisher, 0..TOPICS, "old", QoS::ExactlyOnce, true).await;
    publisher
}

/// Receives retained messages until `seen` has `count` topics. None may come twice.
async fn receive(subscriber: &mut Client, seen: &mut HashSet<String>, count: usize, qos: QoS) {
    while seen.len() < count {
        let message = subscriber
            .try_message(SOON)
            .await
            .unwrap_or_else(|gone| panic!("{gone:?} after {}", seen.len()));
        assert_eq!((message.retain, message.qos), (true, qos));
        assert!(
            seen.insert(message.topic.to_string()),
            "{} came twice",
            message.topic
        );
    }
}

#[tokio::test]
async fn more_than_100_000_retained_messages_arrive_and_waiting_subscribers_hold_little() {
    const MANY: usize = 110_000;
    const CHUNK: usize = 2000;
    const WAITING: usize = 20;
    let _permit = acquire(Weight::Cluster);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for first in (0..MANY).step_by(CHUNK) {
        let mut bytes = BytesMut::new();
        for number in first..first + CHUNK {
            let packet = Publish {
                retain: true,
                ..publish(&topic(number), &[b'x'; 100], QoS::AtMostOnce)
            };
            codec::encode(
                &Packet::Publish(Box::new(packet)),
                ProtocolVersion::V5,
                &mut bytes,
            );
        }
        publisher.send_bytes(&bytes).await.expect("sent");
        let retained = || node.metric("com_hivemq_messages_retained_current") as usize;
        wait::until("the messages are retained", SOON, || {
            (retained() >= first).then_some(())
        });
    }
    wait::until("all are retained", SOON, || {
        (node.metric("com_hivemq_messages_retained_current") == MANY as f64).then_some(())
    });

    let mut subscribers = Vec::new();
    let before = node.resident_bytes();
    for number in 0..WAITING {
        let mut subscriber =
            Client::connect(node.mqtt(), &Options::v5(&format!("subscriber{number}"))).await;
        subscriber.subscribe("+/+/config", QoS::AtMostOnce).await;
        subscribers.push(subscriber);
    }
    receive(
        &mut subscribers[0],
        &mut HashSet::new(),
        MANY,
        QoS::AtMostOnce,
    )
    .await;
    let grown = node.resident_bytes().saturating_sub(before);
    assert!(
        grown < WAITING * 1024 * 1024,
        "{grown} bytes for {WAITING} subscribers"
    );
    assert_eq!(
        [DROPPED, "troupemq_addon_signals_lost_total"].map(|name| node.metric(name)),
        [0.0, 0.0]
    );
}

#[tokio::test]
async fn every_kind_of_session_gets_each_message_once_at_every_qos() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    filled(&node).await;
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        for options in [
            Options::v5("clean"),
            Options::v3(&format!("persistent{qos:?}")).persistent(),
        ] {
            let mut subscriber = Client::connect(node.mqtt(), &options).await;
            subscriber.subscribe("d/#", qos).await;
            receive(&mut subscriber, &mut HashSet::new(), TOPICS, qos).await;
        }
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn no_retained_message_follows_a_newer_live_one() {
    const UPDATED: usize = 600;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = filled(&node).await;
    // The live messages that replace the retained ones come last.
    for (retain, persistent) in [(false, false), (false, true), (true, false), (true, true)] {
        let live = format!("retain {retain}, persistent {persistent}");
        let options = Options::v5(&live).manual_ack();
        let mut subscriber = Client::connect(
            node.mqtt(),
            &if persistent {
                options.persistent()
            } else {
                options
            },
        )
        .await;
        subscriber.subscribe("d/#", QoS::AtLeastOnce).await;
        publish_all(
            &mut publisher,
            (0..TOPICS).step_by(TOPICS / UPDATED),
            &live,
            QoS::AtLeastOnce,
            retain,
        )
        .await;
        let mut is_live = HashMap::new();
        let mut live_count = 0;
        while is_live.len() < TOPICS || live_count < UPDATED {
            let message = subscriber.message().await;
            subscriber.puback(&message).await;
            assert_eq!(
                message.retain,
                message.payload != live.as_bytes(),
                "{live}: {message:?}"
            );
            let before = is_live.insert(message.topic.to_string(), !message.retain);
            assert!(
                before.is_none() || (before == Some(false) && !message.retain),
                "{live}: {message:?} came late or twice"
            );
            assert!(
                before.is_some() || message.retain || retain,
                "{live}: {} lost its retained message",
                message.topic
            );
            live_count += usize::from(!message.retain);
        }
        subscriber.nothing().await;
        subscriber.unsubscribe("d/#").await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_slow_subscriber_has_little_queued_and_unsubscribe_ends_the_rest() {
    /// A page and a half, and the messages in flight.
    const AHEAD_MAX: usize = 256 + 128 + 50;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    filled(&node).await;
    for options in [Options::v5("clean"), Options::v5("persistent").persistent()] {
        let mut subscriber = Client::connect(node.mqtt(), &options.manual_ack()).await;
        subscriber.subscribe("d/#", QoS::AtLeastOnce).await;
        subscriber.unsubscribe("d/#").await;
        assert!(node.metric(QUEUED) <= AHEAD_MAX as f64);
        let mut received = 0;
        while let Ok(message) = subscriber
            .try_message(if received == 0 { SOON } else { QUIET })
            .await
        {
            subscriber.puback(&message).await;
            received += 1;
        }
        assert!((1..=AHEAD_MAX).contains(&received), "{received}");
    }
}

#[tokio::test]
async fn a_persistent_session_continues_after_a_disconnect_and_after_the_loss_of_its_node() {
    const QOS: QoS = QoS::ExactlyOnce;
    async fn resume(node: &Node, options: &Options, session: Session) -> Client {
        let mut session = Some(session);
        wait::until_async("the session resumes", SOON, async || {
            let resumed = Client::try_resume(node.mqtt(), options, session.take()?).await;
            resumed.map_err(|(_, kept)| session = Some(kept)).ok()
        })
        .await
    }
    let mut trio = Trio::ready(Weight::Cluster);
    filled(&trio.nodes[0]).await;
    let options = Options::v5("subscriber").persistent();
    let mut seen = HashSet::new();
    let mut subscriber = Client::connect(trio.mqtt(0), &options).await;
    subscriber.subscribe("d/#", QOS).await;
    receive(&mut subscriber, &mut seen, 600, QOS).await;

    let mut subscriber = resume(&trio.nodes[1], &options, subscriber.reset()).await;
    receive(&mut subscriber, &mut seen, 1200, QOS).await;

    trio.nodes[1].kill();
    let mut subscriber = resume(&trio.nodes[2], &options, subscriber.into_session()).await;
    receive(&mut subscriber, &mut seen, TOPICS, QOS).await;
    subscriber.nothing().await;
}
