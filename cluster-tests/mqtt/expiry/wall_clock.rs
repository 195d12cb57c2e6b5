//! Expiry under wall clocks that are or were wrong. libfaketime shifts the clock of each node.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tempfile::TempDir;
use troupemq_mqtt::QoS;
use troupemq_mqtt::packet::Publish;

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::events::{self, Event};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::storage::disk::cluster_failures::leave_out;

/// Enough clients to cover every shard.
const CLIENTS: usize = 12;
const INTERVAL_S: u32 = 600;

/// The wall clock of one node.
pub(crate) struct WallClock(TempDir);

impl WallClock {
    /// Takes effect at the node's next start. Returns `None` if libfaketime is not installed.
    pub(crate) fn of(node: &mut Node, offset_s: i32) -> Option<Self> {
        let library = PathBuf::from(format!(
            "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
            std::env::consts::ARCH
        ));
        if !library.exists() {
            leave_out("libfaketime is not installed");
            return None;
        }
        let clock = Self(tempfile::tempdir().unwrap());
        clock.set(offset_s);
        let file = clock.0.path().join("offset");
        let variables = [
            ("LD_PRELOAD", library.to_str().unwrap()),
            ("FAKETIME_TIMESTAMP_FILE", file.to_str().unwrap()),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        node.env
            .extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        Some(clock)
    }

    pub(crate) fn set(&self, offset_s: i32) {
        let next = self.0.path().join("next");
        fs::write(&next, format!("{offset_s:+}\n")).unwrap();
        fs::rename(next, self.0.path().join("offset")).unwrap();
    }
}

fn expiring(topic: &str, interval_s: u32) -> Publish {
    let mut message = publish(topic, b"payload", QoS::AtLeastOnce);
    message.properties.message_expiry_interval = Some(interval_s);
    message
}

fn options(number: usize) -> Options {
    Options::v5(&format!("device-{number}"))
        .persistent()
        .expiry(INTERVAL_S)
}

async fn subscribe_and_leave(address: SocketAddr) {
    for number in 0..CLIENTS {
        let mut client = Client::connect(address, &options(number)).await;
        client.subscribe("queued/#", QoS::AtLeastOnce).await;
        client.disconnect().await;
    }
}

async fn publish_all(address: SocketAddr, messages: impl IntoIterator<Item = Publish>) {
    let mut publisher = Client::connect(address, &Options::v5("publisher")).await;
    for message in messages {
        publisher.try_publish(message).await.unwrap();
    }
    publisher.disconnect().await;
}

fn assert_fresh(message: &Publish, topic: &str) {
    let left_s = message.properties.message_expiry_interval.unwrap();
    assert_eq!(&*message.topic, topic);
    assert!(
        (INTERVAL_S - 90..=INTERVAL_S).contains(&left_s),
        "{left_s} s are left of {topic}"
    );
}

/// Every session has exactly these messages, with most of their interval left.
async fn assert_queued(addresses: &[SocketAddr], topics: &[&str]) {
    for number in 0..CLIENTS {
        let mut client =
            Client::connect(addresses[number % addresses.len()], &options(number)).await;
        assert!(client.session_present(), "session {number} has expired");
        for topic in topics {
            assert_fresh(&client.message().await, topic);
        }
        client.disconnect().await;
    }
}

async fn assert_retained(address: SocketAddr, topic: &str) {
    let mut client = Client::connect(
        address,
        &Options::v5("reader").persistent().clean_start(true),
    )
    .await;
    client.subscribe(topic, QoS::AtLeastOnce).await;
    assert_fresh(&client.message().await, topic);
    client.disconnect().await;
}

fn skew_s(node: &Node) -> f64 {
    node.metric("troupemq_shard_clock_skew_seconds{shard=\"0\"}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intervals_and_timestamps_are_right_after_a_clock_was_ahead() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let Some(clock) = WallClock::of(&mut node, 3_600) else {
        return;
    };
    node.start();
    subscribe_and_leave(node.mqtt()).await;
    clock.set(0);
    publish_all(
        node.mqtt(),
        [
            expiring("queued/1", INTERVAL_S),
            Publish {
                retain: true,
                ..expiring("kept", INTERVAL_S)
            },
        ],
    )
    .await;
    assert_queued(&[node.mqtt()], &["queued/1"]).await;
    assert_retained(node.mqtt(), "kept").await;

    let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher").persistent()).await;
    watcher
        .subscribe(
            &events::FILTER.replace('#', "all/client-id/mortal"),
            QoS::AtLeastOnce,
        )
        .await;
    watcher.subscribe("will", QoS::AtLeastOnce).await;
    let with_will = Options::v5("mortal")
        .persistent()
        .will("will", "gone", 1)
        .with(|connect| {
            connect
                .will
                .as_mut()
                .unwrap()
                .properties
                .message_expiry_interval = Some(INTERVAL_S);
        });
    drop(Client::connect(node.mqtt(), &with_will).await);
    for _ in ["connected", "disconnected"] {
        let at_ms = Event::of(&watcher.message().await).json["Timestamp"]
            .as_u64()
            .unwrap();
        let now_ms = u64::try_from(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap()
                .as_millis(),
        )
        .unwrap();
        assert!(
            at_ms.abs_diff(now_ms) < 60_000,
            "the event is at {at_ms}, the wall clock at {now_ms}"
        );
    }
    assert_fresh(&watcher.message().await, "will");
    assert!(
        (3_598.0..3_602.0).contains(&skew_s(&node)),
        "{}",
        skew_s(&node)
    );
    assert!(
        node.stderr()
            .contains("the shard's time differs from this node's wall clock")
    );

    // The time that a node is down still counts.
    publish_all(
        node.mqtt(),
        [
            expiring("queued/short", 100),
            expiring("queued/2", INTERVAL_S + 200),
        ],
    )
    .await;
    drop(watcher);
    node.stop();
    clock.set(200);
    node.start();
    assert_queued(&[node.mqtt()], &["queued/2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_forward_expires_nothing_and_expiry_goes_on() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let Some(clock) = WallClock::of(&mut node, 0) else {
        return;
    };
    node.start();
    subscribe_and_leave(node.mqtt()).await;
    publish_all(node.mqtt(), [expiring("queued/before", INTERVAL_S)]).await;
    clock.set(3_600);
    let began = Instant::now();
    publish_all(
        node.mqtt(),
        [
            expiring("queued/short", 2),
            expiring("queued/during", INTERVAL_S),
        ],
    )
    .await;
    let queued = || node.metric("com_hivemq_messages_queued_count");
    wait::until("only the short messages have expired", SOON, || {
        (queued() == (2 * CLIENTS) as f64).then_some(())
    });
    assert!(began.elapsed() >= Duration::from_millis(1_900));
    clock.set(0);
    assert_queued(&[node.mqtt()], &["queued/before", "queued/during"]).await;
    assert_eq!(skew_s(&node), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_three_may_be_ahead() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    let Some(_clock) = WallClock::of(&mut trio.nodes[0], 3_600) else {
        return;
    };
    trio.start_all();
    subscribe_and_leave(trio.mqtt(1)).await;
    let topics = ["queued/0", "queued/1", "queued/2"];
    for (index, topic) in topics.into_iter().enumerate() {
        publish_all(
            trio.mqtt(index),
            [Publish {
                retain: true,
                ..expiring(topic, INTERVAL_S)
            }],
        )
        .await;
    }
    // Every shard gets the node that is ahead as its leader.
    for index in [1, 2] {
        trio.nodes[index].admin(&["transfer-leadership", "--to", "node1"]);
    }
    assert_queued(&trio.all_mqtt(), &topics).await;
    for (index, topic) in topics.into_iter().enumerate() {
        assert_retained(trio.mqtt((index + 1) % 3), topic).await;
    }

    publish_all(trio.mqtt(1), [expiring("queued/last", INTERVAL_S)]).await;
    trio.nodes[0].stop();
    assert_queued(&trio.all_mqtt()[1..], &["queued/last"]).await;
}
