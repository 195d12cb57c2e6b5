//! Queues, incomplete packets and sockets share the memory that stored state leaves free.

use std::collections::HashMap;

use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const LIMIT: u64 = 256 * MIB;

fn limited_node() -> Option<Node> {
    let mut node = Node::new(Config {
        more: super::mark::mark("70%"),
        ..Config::default()
    });
    node.limit_memory(LIMIT).then(|| {
        node.start();
        node
    })
}

/// A client whose ID is also its topic. It reads only when the test asks for a message.
async fn subscriber(node: &Node, id: &str) -> Client {
    Client::subscribed(node.mqtt(), &Options::v5(id), &[id]).await
}

/// The bytes in the kernel's send queue of each MQTT connection, by the client's address.
fn unsent_bytes(node: &Node) -> HashMap<String, u64> {
    let port = format!(":{:04X}", node.mqtt().port());
    let unsent = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        fields[1].ends_with(&port).then(|| {
            (
                fields[2].to_owned(),
                u64::from_str_radix(&fields[4][..8], 16).unwrap(),
            )
        })
    };
    node.proc_file("net/tcp")
        .lines()
        .filter_map(unsent)
        .collect()
}

#[tokio::test]
async fn stalled_clients_do_not_get_a_half_full_node_killed_and_a_healthy_one_is_served() {
    let _permit = acquire(Weight::Node);
    let Some(node) = limited_node() else { return };
    let mut healthy = subscriber(&node, "healthy").await;
    let payload = vec![b'x'; 250_000];
    for number in 0..LIMIT / 2 / payload.len() as u64 {
        let topic = format!("state/{number}");
        let code = healthy
            .publish_retained(&topic, &payload, QoS::AtLeastOnce)
            .await;
        assert_ne!(code, ReasonCode::QuotaExceeded, "{topic}");
    }
    // The start of a PUBLISH of 2 MiB.
    let mut incomplete = vec![0x30, 0x80, 0x80, 0x80, 0x01, 0, 1, b't'];
    incomplete.resize(2_000_000, b'x');
    let mut stalled = Vec::new();
    for number in 0..40 {
        let topic = format!("stalled{number}");
        stalled.push(subscriber(&node, &topic).await);
        for _ in 0..36 {
            healthy.publish(&topic, &payload, QoS::AtMostOnce).await;
        }
        healthy
            .publish("healthy", b"served", QoS::AtLeastOnce)
            .await;
        assert_eq!(healthy.text().await, "served");
    }
    let unsent: u64 = unsent_bytes(&node).values().sum();
    for _ in 0..40 {
        let mut client = Client::connect(node.mqtt(), &Options::v5("")).await;
        // The node disconnects most of them.
        _ = client.send_bytes(&incomplete).await;
        stalled.push(client);
        healthy
            .publish("healthy", b"served", QoS::AtLeastOnce)
            .await;
        assert_eq!(healthy.text().await, "served");
    }
    assert_eq!(node.memory_limit().oom_kills(), 0);
    assert!(
        (1..LIMIT / 8).contains(&unsent),
        "{unsent} bytes in sockets"
    );
    assert!(node.metric("com_hivemq_messages_dropped_qos_0_memory_exceeded_count") > 0.0);
}

/// The burst exceeds the usual limit of a queue, but fits with the usual buffer of a socket.
#[tokio::test]
async fn a_late_reader_loses_nothing_of_a_qos_0_burst_although_its_socket_is_limited() {
    const MESSAGES: usize = 7000;
    let _permit = acquire(Weight::Node);
    let Some(node) = limited_node() else { return };
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut stalled = Vec::new();
    for _ in 0..60 {
        stalled.push(Client::subscribed(node.mqtt(), &Options::v5(""), &["stalled"]).await);
    }
    publisher
        .publish("stalled", &vec![0; 8_000_000], QoS::AtMostOnce)
        .await;
    wait::until("the sockets are full", SOON, || {
        (node.metric("com_hivemq_mqtt_connection_not_writable_current") == 60.0).then_some(())
    });
    let others = unsent_bytes(&node);
    let mut reader = subscriber(&node, "reader").await;
    for number in 0..MESSAGES {
        let payload = format!("{number:1000}");
        publisher
            .publish("reader", payload.as_bytes(), QoS::AtMostOnce)
            .await;
    }
    publisher.ping().await;
    let mut unsent = unsent_bytes(&node);
    unsent.retain(|address, _| !others.contains_key(address));
    for number in 0..MESSAGES {
        assert_eq!(reader.text().await.trim(), number.to_string());
    }
    assert!(unsent.values().any(|bytes| *bytes < MIB), "{unsent:?}");
}
