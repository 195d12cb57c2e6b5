//! What one node refuses at and beyond its memory mark, and what keeps working.

use std::assert_matches;
use std::net::SocketAddr;

use troupemq_mqtt::Packet;
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{QuotaExceeded, ServerUnavailable};

use crate::harness::client::{Client, ConnectError, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, numbered, wait};

pub(super) const FULL: &str = "troupemq_memory_full";
/// The options of a listener whose clients all belong to one tenant.
pub(super) const TENANT: &str = "<mount-point>acme/</mount-point>";
const CAUSE: &str = "memory is full";

pub(super) fn mark(value: &str) -> String {
    format!("<resources><memory-mark>{value}</memory-mark></resources>")
}

/// Returns `None` if the CONNECT is refused for lack of memory.
pub(super) async fn connect(address: SocketAddr, options: &Options) -> Option<Client> {
    match Client::try_connect(address, options).await {
        Ok(client) => Some(client),
        Err(ConnectError::Refused(connack)) => {
            assert_eq!(connack.reason_code, QuotaExceeded);
            let reason = connack.properties.reason_string.unwrap();
            assert!(reason.contains(CAUSE), "{reason}");
            None
        }
        Err(other) => panic!("{other:?}"),
    }
}

pub(super) fn counted(node: &Node, kind: &str) -> u64 {
    node.metric(&format!("troupemq_memory_counted_bytes{{kind=\"{kind}\"}}")) as u64
}

fn counted_in_all(node: &Node) -> u64 {
    let metrics = node.metrics().into_iter();
    let parts = metrics.filter(|(name, _)| name.starts_with("troupemq_memory_counted_bytes{"));
    parts.map(|(_, bytes)| bytes as u64).sum()
}

/// Retains messages of this size on `fill/0`, `fill/1` and so on, until the node is full. Returns
/// their number. The publisher must stay connected, because it counts too.
pub(super) async fn fill(node: &Node, publisher: &mut Client, bytes: usize) -> usize {
    let payload = vec![7; bytes];
    let mut count = 0;
    for _ in 0..10_000 {
        let topic = format!("fill/{count}");
        if publisher
            .publish_retained(&topic, &payload, AtLeastOnce)
            .await
            != QuotaExceeded
        {
            count += 1;
        } else if node.metric(FULL) == 1.0 {
            return count;
        }
    }
    panic!("the node is not full after {count} messages");
}

/// Takes the node's memory until a sixteenth is free, as another process would.
pub(super) fn occupy_reserve(node: &Node) -> std::fs::File {
    let bytes = |name: &str| node.metric(&format!("troupemq_memory_{name}_bytes")) as u64;
    let (limit, group) = (bytes("limit"), node.memory_limit());
    let ballast = group.occupy(limit / 16 * 15 - group.anonymous_bytes());
    wait::until("the node measures the ballast", SOON, || {
        (bytes("used") > limit / 64 * 59).then_some(())
    });
    ballast
}

/// A device connects, subscribes, replaces its retained state, publishes and receives.
pub(super) async fn work(address: SocketAddr, options: &Options) {
    let state = format!("state/{}", options.client_id());
    let mut device = Client::connect(address, options).await;
    let own = format!("own/{}", options.client_id());
    assert!(!device.subscribe(&own, ExactlyOnce).await.is_error());
    for (value, qos) in [("on", AtLeastOnce), (&*"off ".repeat(30), ExactlyOnce)] {
        let code = device.publish_retained(&state, value.as_bytes(), qos).await;
        assert!(!code.is_error(), "{code:?}");
        assert!(!device.publish(&own, b"hello", qos).await.is_error());
        assert_eq!(device.text().await, "hello");
    }
    device.ping().await;
    device.disconnect().await;
}

async fn known_devices_work(node: &Node) {
    for options in [
        Options::v5("resumes").persistent(),
        Options::v5("starts clean").persistent().clean_start(true),
        Options::v5("clean"),
        Options::v3("old").persistent(),
    ] {
        work(node.mqtt(), &options).await;
    }
}

#[tokio::test]
async fn the_mark_refuses_new_items_with_their_cause_and_one_setting_moves_it() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config {
        more: mark("512KiB"),
        ..Config::default()
    });
    known_devices_work(&node).await;
    let mut dropped = Client::subscribed(node.mqtt(), &Options::v5("d"), &["$dropped/#"]).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let count = fill(&node, &mut publisher, 16_000).await;
    assert!((24..=34).contains(&count), "{count}");

    let new = Options::v5("new").persistent();
    assert!(connect(node.mqtt(), &new).await.is_none());
    let new_v3 = Options::v3("new").persistent();
    let refused = Client::try_connect(node.mqtt(), &new_v3).await.err();
    assert_matches!(&refused, Some(ConnectError::Refused(it)) if it.reason_code == ServerUnavailable);
    let mut retained = publish("more", b"1", AtLeastOnce);
    retained.retain = true;
    publisher.start_publish(retained).await.unwrap();
    let Ok(Packet::Puback(refusal)) = publisher.next_packet(SOON).await else {
        panic!("there is no PUBACK");
    };
    assert_eq!(refusal.reason_code, QuotaExceeded);
    assert!(refusal.reason_string.unwrap().contains(CAUSE));
    let mut old = Client::connect(node.mqtt(), &Options::v3("cannot be refused")).await;
    old.publish_retained("more", b"1", AtLeastOnce).await;
    let report = dropped.message().await;
    assert_eq!(
        user_property(&report, "hmq-drop-reason"),
        Some("Memory Full")
    );
    known_devices_work(&node).await;
    assert!((node.stdout() + &node.stderr()).contains("retained messages take the most"));

    for (value, has_room) in [("64KiB", false), ("50%", true)] {
        node.stop();
        node.config.more = mark(value);
        node.start();
        wait::until("the retained messages are counted", SOON, || {
            (counted(&node, "retained") > count as u64 * 16_000).then_some(())
        });
        known_devices_work(&node).await;
        assert_eq!(connect(node.mqtt(), &new).await.is_some(), has_room);
    }
}

#[tokio::test]
async fn at_the_mark_a_replaced_worker_learns_that_a_clean_session_gets_the_backlog() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: mark("512KiB"),
        ..Config::default()
    });
    let worker = |id| Options::v5(id).expiry(3_600);
    let filters = ["$share/ingest/readings"];
    let old = Client::subscribed(node.mqtt(), &worker("ingest-7f9c"), &filters).await;
    old.disconnect().await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    fill(&node, &mut publisher, 16_000).await;
    for number in 0..100 {
        let reading = number.to_string();
        let code = publisher.publish("readings", reading.as_bytes(), AtLeastOnce);
        assert!(!code.await.is_error());
    }

    let Err(ConnectError::Refused(refusal)) =
        Client::try_connect(node.mqtt(), &worker("ingest-b41d")).await
    else {
        panic!("a new persistent session is admitted");
    };
    let reason = refusal.properties.reason_string.unwrap();
    assert!(reason.contains("needs no persistent session"), "{reason}");
    let mut new = Client::subscribed(node.mqtt(), &Options::v5("ingest-b41d"), &filters).await;
    for number in 0..100 {
        assert_eq!(new.text().await, number.to_string());
    }
}

#[tokio::test]
async fn with_the_mark_off_a_node_within_its_reserve_refuses_nothing() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        more: mark("off"),
        ..Config::default()
    });
    if !node.limit_memory(320 * MIB) {
        return;
    }
    node.start();
    let _ballast = occupy_reserve(&node);
    known_devices_work(&node).await;
    assert_eq!(
        [FULL, "troupemq_memory_refusals_total"].map(|name| node.metric(name)),
        [0.0; 2]
    );
}

#[tokio::test]
async fn growth_ends_before_the_limit_and_known_devices_and_broadcasts_keep_working() {
    const LIMIT: u64 = 256 * MIB;
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    if !node.limit_memory(LIMIT) {
        return;
    }
    node.start();
    known_devices_work(&node).await;
    for number in 0..400 {
        let options = Options::v5(&format!("abandoned {number}")).persistent();
        Client::subscribed(node.mqtt(), &options, &["all"])
            .await
            .disconnect()
            .await;
    }
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let count = fill(&node, &mut publisher, 500_000).await;

    let larger = vec![7; 1_000_000];
    let mut grown = 0;
    let started = std::time::Instant::now();
    while counted_in_all(&node) < LIMIT / 8 * 5 {
        assert!(started.elapsed() < 6 * SOON && grown < count);
        let topic = format!("fill/{grown}");
        let code = publisher
            .publish_retained(&topic, &larger, AtLeastOnce)
            .await;
        grown += usize::from(!code.is_error());
    }
    // Queues still get a sixteenth of the memory.
    numbered::send(&mut publisher, "all", 0..200, None).await;
    let topic = format!("fill/{grown}");
    assert_eq!(
        publisher
            .publish_retained(&topic, &larger, AtLeastOnce)
            .await,
        QuotaExceeded
    );
    let mut known = Client::connect(node.mqtt(), &Options::v5("resumes").persistent()).await;
    assert_eq!(known.subscribe("further", AtLeastOnce).await, QuotaExceeded);
    known.disconnect().await;
    let large_will = Options::v5("will").will("gone", &"x".repeat(60_000), 0);
    assert!(connect(node.mqtt(), &large_will).await.is_none());
    known_devices_work(&node).await;

    // A Will reaches connected and offline subscribers.
    let options = Options::v5("starts clean").persistent().clean_start(true);
    let mut present = Client::subscribed(node.mqtt(), &options, &["all"]).await;
    Client::connect(node.mqtt(), &Options::v5("gone").will("all", "gone", 0))
        .await
        .reset();
    assert_eq!(present.text().await, "gone");
    let mut returned = Client::connect(node.mqtt(), &Options::v5("abandoned 0").persistent()).await;
    for number in 0..200 {
        assert_eq!(returned.text().await.parse(), Ok(number));
    }
    assert_eq!(returned.text().await, "gone");

    for number in 0..count {
        let topic = format!("fill/{number}");
        assert!(
            !publisher
                .publish_retained(&topic, b"", AtLeastOnce)
                .await
                .is_error()
        );
    }
    wait::until("the node has room", SOON, || {
        (node.metric(FULL) == 0.0).then_some(())
    });
    assert!(
        !publisher
            .publish("all", b"news", AtLeastOnce)
            .await
            .is_error()
    );
    assert_eq!(node.memory_limit().oom_kills(), 0);
}

#[tokio::test]
async fn a_flood_of_connections_is_refused_and_a_known_device_still_connects() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    if !node.limit_memory(192 * MIB) {
        return;
    }
    node.start();
    let known = Options::v5("known").persistent();
    work(node.mqtt(), &known).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    fill(&node, &mut publisher, 500_000).await;

    let flood = flood(&node, 0, 6_000).await;
    assert!(flood.len() > 500, "{}", flood.len());
    work(node.mqtt(), &known).await;

    survives_the_end_of(&node, flood).await;
}

#[tokio::test]
async fn large_wills_that_are_due_together_get_no_node_killed() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    if !node.limit_memory(160 * MIB) {
        return;
    }
    node.start();
    let mut clients = Vec::new();
    // Connects on their way count too, so the first refusal can come early.
    wait::until_async("the memory is full", 3 * SOON, async || {
        let more = flood(&node, clients.len(), 60_000).await;
        clients.extend(more);
        (node.metric(FULL) == 1.0).then_some(())
    })
    .await;
    survives_the_end_of(&node, clients).await;
}

/// Connects clean sessions with Wills of this size until one is refused.
async fn flood(node: &Node, first: usize, will_bytes: usize) -> Vec<Option<Client>> {
    let files = rustix::process::Resource::Nofile;
    let mut limit = rustix::process::getrlimit(files);
    limit.current = limit.maximum;
    rustix::process::setrlimit(files, limit).unwrap();
    let will = "x".repeat(will_bytes);
    let mut flood = Vec::new();
    while flood.iter().all(Option::is_some) {
        assert!(flood.len() < 10_000, "no connection is refused");
        let mut connects = tokio::task::JoinSet::new();
        for number in (first + flood.len()..).take(32) {
            let options = Options::v5(&number.to_string())
                .keep_alive(0)
                .will("gone", &will, 0);
            let address = node.mqtt();
            connects.spawn(async move { connect(address, &options).await });
        }
        flood.extend(connects.join_all().await);
    }
    flood
}

async fn survives_the_end_of(node: &Node, flood: Vec<Option<Client>>) {
    drop(flood);
    wait::until("the connections have ended", 3 * SOON, || {
        (counted(node, "wills") == 0).then_some(())
    });
    wait::until_async("the node serves a new client", 3 * SOON, async || {
        Client::try_connect(node.mqtt(), &Options::v5("later"))
            .await
            .ok()
    })
    .await;
    assert_eq!(node.memory_limit().oom_kills(), 0);
}
