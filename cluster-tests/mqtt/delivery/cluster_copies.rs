//! Subscriptions with different identifiers get a copy each, for clients that read one identifier.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::packet::Publish;

use crate::admin::backup::api::{self, lone_node};
use crate::harness::client::{Client, Options};
use crate::harness::config::NO_GRACE_PERIOD;
use crate::harness::kit::{node_with, publisher, subscribe_as};
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;

const TOPIC: &str = "hall/button";

/// The identifier 3 stands for two subscriptions.
async fn with_inputs(address: SocketAddr, options: &Options) -> Client {
    let mut client = Client::connect(address, options).await;
    for (filter, qos, identifier) in [
        (TOPIC, AtMostOnce, 1),
        ("#", AtLeastOnce, 2),
        ("hall/+", AtMostOnce, 3),
        ("+/button", ExactlyOnce, 3),
    ] {
        subscribe_as(&mut client, filter, qos, Some(identifier)).await;
    }
    client
}

fn identifier(copy: &Publish) -> u32 {
    let identifiers = &copy.properties.subscription_identifiers;
    assert_eq!(identifiers.len(), 1, "{copy:?}");
    identifiers[0]
}

/// Expects exactly these copies, by identifier and QoS.
async fn receives(client: &mut Client, payload: &str, expected: &[(u32, QoS)]) {
    let mut copies = Vec::new();
    for _ in expected {
        let copy = client.message().await;
        assert_eq!(copy.payload, payload);
        copies.push((identifier(&copy), copy.qos));
    }
    copies.sort_unstable();
    assert_eq!(copies, expected, "{payload}");
    client.ping().await;
    assert!(client.session.inbox.is_empty(), "{payload}");
}

const ALL: [(u32, QoS); 3] = [(1, AtMostOnce), (2, AtLeastOnce), (3, ExactlyOnce)];

#[tokio::test]
async fn each_identifier_gets_a_copy_with_its_own_qos_on_every_node() {
    let trio = Trio::ready(Weight::Cluster);
    let mut clients = Vec::new();
    for node in [0, 1] {
        let kept = Options::v5(&format!("kept-{node}")).persistent();
        for options in [Options::v5(&format!("clean-{node}")), kept] {
            clients.push(with_inputs(trio.mqtt(node), &options).await);
        }
    }
    // QoS 2 of a persistent session passes an outbox.
    for options in [Options::v5("clean"), Options::v5("kept").persistent()] {
        let mut source = Client::connect(trio.mqtt(0), &options).await;
        for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
            let payload = format!("{} {qos:?}", options.client_id());
            source.publish(TOPIC, payload.as_bytes(), qos).await;
            let expected = ALL.map(|(identifier, granted)| (identifier, granted.min(qos)));
            for client in &mut clients {
                receives(client, &payload, &expected).await;
            }
        }
    }
}

#[tokio::test]
async fn queued_copies_survive_a_backup_and_a_restart() {
    let _permit = acquire(Weight::Cluster);
    let old = lone_node(|_| {});
    let mut new = lone_node(|_| {});
    let options = Options::v5("kept").persistent();
    with_inputs(old.mqtt(), &options).await.disconnect().await;
    // The copies of a large message share one stored payload.
    let payloads = ["small".to_owned(), "large".repeat(10_000)];
    let mut source = publisher(old.mqtt()).await;
    for payload in &payloads {
        source.publish(TOPIC, payload.as_bytes(), ExactlyOnce).await;
    }
    let backup = api::upload(&new, &api::download(&old, &api::create(&old)));
    assert_eq!(api::restore(&new, &backup)["restored"]["queuedMessages"], 4);
    new.kill();
    new.start();
    let mut client = Client::connect(new.mqtt(), &options).await;
    for payload in &payloads {
        for expected in [(3, ExactlyOnce), (2, AtLeastOnce)] {
            let copy = client.message().await;
            assert_eq!((identifier(&copy), copy.qos), expected);
            assert!(copy.payload == *payload);
        }
    }
    let mut source = publisher(new.mqtt()).await;
    source.publish(TOPIC, b"live", ExactlyOnce).await;
    receives(&mut client, "live", &ALL).await;
}

/// The queue has room for three of the four copies.
#[tokio::test]
async fn the_identifier_whose_copy_was_dropped_gets_a_correction() {
    let _permit = acquire(Weight::Node);
    let node = node_with(&format!(
        "<queued-messages><max-queue-size>3</max-queue-size><backpressure>off</backpressure>\
         {NO_GRACE_PERIOD}</queued-messages>"
    ));
    let options = Options::v5("kept").persistent().manual_ack();
    let mut client = Client::connect(node.mqtt(), &options.receive_maximum(1)).await;
    subscribe_as(&mut client, TOPIC, AtLeastOnce, Some(1)).await;
    subscribe_as(&mut client, "#", AtLeastOnce, Some(2)).await;
    let mut source = publisher(node.mqtt()).await;
    for value in ["old", "new"] {
        source
            .publish_retained(TOPIC, value.as_bytes(), AtLeastOnce)
            .await;
    }
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for _ in 0..4 {
        let copy = client.message().await;
        client.puback(&copy).await;
        let value = format!("{} {}", String::from_utf8_lossy(&copy.payload), copy.retain);
        values.entry(identifier(&copy)).or_default().push(value);
    }
    assert_eq!(values[&1], ["old false", "new false"]);
    assert_eq!(values[&2], ["old false", "new true"]);
    client.nothing().await;
}
