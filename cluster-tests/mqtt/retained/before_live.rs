//! A new subscription gets its retained messages before its live ones.

use std::assert_matches;
use std::time::Duration;

use troupemq_mqtt::Packet;
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce};
use troupemq_mqtt::packet::Publish;

use crate::harness::SOON;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// Several pages.
const TOPICS: usize = 700;

async fn retain_topics(node: &Node) -> Client {
    let mut meter = Client::connect(node.mqtt(), &Options::v5("meter")).await;
    for number in 1..=TOPICS {
        meter
            .start_publish(Publish {
                retain: true,
                ..publish(&format!("home/{number}"), b"state", AtLeastOnce)
            })
            .await
            .unwrap();
        while number % 10 == 0 && meter.session.unacknowledged() > 0 {
            meter.step(SOON).await.unwrap();
        }
    }
    meter
}

/// Each kind of session with each QoS.
fn subscribers(round: usize) -> impl Iterator<Item = (Options, QoS)> {
    [AtMostOnce, AtLeastOnce].into_iter().flat_map(move |qos| {
        let options = |kind| Options::v5(&format!("{kind} {qos:?} {round}"));
        [
            (options("clean"), qos),
            (options("persistent").persistent(), qos),
        ]
    })
}

async fn states_before_the_first_live_message(subscriber: &mut Client) -> usize {
    let mut states = 0;
    loop {
        let message = subscriber.message().await;
        if !message.retain {
            return states;
        }
        states += usize::from(message.payload == "state");
    }
}

#[tokio::test]
async fn a_busy_topic_does_not_overtake_the_retained_messages() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut meter = retain_topics(&node).await;
    let readings = tokio::spawn(async move {
        for retain in [false, true].into_iter().cycle() {
            meter
                .start_publish(Publish {
                    retain,
                    ..publish("home/meter", b"1", AtMostOnce)
                })
                .await
                .unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    for (options, qos) in (0..3).flat_map(subscribers) {
        let mut subscriber = Client::connect(node.mqtt(), &options).await;
        subscriber.subscribe("home/#", qos).await;
        assert_eq!(
            states_before_the_first_live_message(&mut subscriber).await,
            TOPICS,
            "{}",
            options.client_id()
        );
    }
    readings.abort();
}

#[tokio::test]
async fn a_message_to_itself_shows_a_client_the_end_of_the_retained_messages() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    retain_topics(&node).await;
    for (options, qos) in subscribers(0) {
        let mut subscriber = Client::connect(node.mqtt(), &options).await;
        subscriber.subscribe("home/#", qos).await;
        subscriber
            .start_publish(publish("home/end", b"end", AtMostOnce))
            .await
            .unwrap();
        assert_eq!(
            states_before_the_first_live_message(&mut subscriber).await,
            TOPICS,
            "{}",
            options.client_id()
        );
    }
}

#[tokio::test]
async fn a_client_that_acknowledges_no_retained_message_still_gets_live_messages() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut meter = Client::connect(node.mqtt(), &Options::v5("meter")).await;
    for topic in ["home/1", "home/2"] {
        meter.publish_retained(topic, b"state", AtLeastOnce).await;
    }
    let mut subscriber =
        Client::connect(node.mqtt(), &Options::v5("subscriber").receive_maximum(1)).await;
    subscriber.subscribe("home/#", AtLeastOnce).await;
    assert_matches!(subscriber.next_packet(SOON).await, Ok(Packet::Publish(first)) if first.retain);
    meter
        .start_publish(publish("home/live", b"1", AtMostOnce))
        .await
        .unwrap();
    assert_matches!(subscriber.next_packet(SOON).await, Ok(Packet::Publish(live)) if live.topic == "home/live");
}
