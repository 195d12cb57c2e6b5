//! Subscribers that stop reading and acknowledging.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::subscriber::Subscriber;
use super::{queue_of, start};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const CARS: usize = 5;

/// Connects and disconnects the cars in turn. The healthy subscriber must get each change.
async fn reconnect(node: &Node, healthy: &mut Subscriber, username: &str, rounds: usize) {
    for round in 0..rounds {
        let id = format!("car-{}", round % CARS);
        let (options, end) = match round % CARS % 2 {
            0 => (Options::v5(&id), "ended"),
            _ => (Options::v5(&id).persistent(), "offline"),
        };
        let car = Client::connect(node.mqtt(), &options.username(username)).await;
        assert_eq!(healthy.change().await.short(), format!("{id} connected"));
        car.disconnect().await;
        assert_eq!(healthy.change().await.short(), format!("{id} {end}"));
    }
}

/// Reads until the subscriber has the newest state of each car, and returns the number of messages.
async fn catch_up(slow: &mut Subscriber, healthy: &Subscriber) -> usize {
    let before = slow.states.len();
    let cars = (0..CARS).map(|number| format!("car-{number}"));
    while cars
        .clone()
        .any(|id| slow.table.version(&id) != healthy.table.version(&id))
    {
        slow.change().await;
    }
    slow.reach(&healthy.table.sessions()).await;
    assert_eq!(slow.table.versions(), healthy.table.versions());
    slow.states.len() - before
}

#[tokio::test]
async fn a_subscriber_that_stops_reading_skips_states_and_ends_with_the_true_ones() {
    let _permit = acquire(Weight::Node);
    let node = start(Config {
        mqtt: queue_of(5),
        ..Config::default()
    });
    let mut dropped = Client::connect(node.mqtt(), &Options::v5("dropped")).await;
    dropped.subscribe("$dropped/#", AtMostOnce).await;
    let mut slow = Vec::new();
    for (options, qos) in [
        (Options::v5("clean").receive_maximum(2), AtLeastOnce),
        (
            Options::v5("persistent").persistent().receive_maximum(2),
            AtLeastOnce,
        ),
        (Options::v5("qos-0"), AtMostOnce),
        (Options::v3("version-3"), AtLeastOnce),
    ] {
        slow.push(Subscriber::start(node.mqtt(), &options, qos).await);
    }
    let mut healthy = Subscriber::start(node.mqtt(), &Options::v5("healthy"), AtLeastOnce).await;

    // Small messages fill only the windows. The expiry shows that they are more than two seconds
    // old.
    reconnect(&node, &mut healthy, "ann", 30).await;
    Client::connect(node.mqtt(), &Options::v5("clock").expiry(3))
        .await
        .disconnect()
        .await;
    assert_eq!(
        healthy.changes(3).await,
        ["clock connected", "clock offline", "clock ended"]
    );
    for subscriber in &mut slow[..2] {
        let messages = catch_up(subscriber, &healthy).await;
        assert!(messages < 30, "{messages} messages for 60 changes");
    }

    // 24 MB are more than the sockets hold, and than a shard keeps of its changes.
    reconnect(&node, &mut healthy, &"n".repeat(60_000), 200).await;
    for (index, subscriber) in slow.iter_mut().enumerate() {
        let messages = catch_up(subscriber, &healthy).await;
        assert!(
            messages < 400,
            "subscriber {index} got {messages} messages for 400 changes"
        );
    }

    let _last = Client::connect(node.mqtt(), &Options::v5("last")).await;
    assert_eq!(healthy.changes(1).await, ["last connected"]);
    for subscriber in &mut slow {
        subscriber.reach(&healthy.table.sessions()).await;
    }
    dropped.nothing().await;
    assert_eq!(node.metric("com_hivemq_messages_dropped_count"), 0.0);
}
