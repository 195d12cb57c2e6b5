//! The data of each release opens with two of its three nodes.

use troupemq_mqtt::QoS;

use super::{everything_is_served, lasting, served, six_shards, unpack, upgrade_services};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::integrations::webhook::receiver::Receiver;

/// Starts a fixture without node1. So node3 gets the old log entries that it lacks from node2.
fn without_node1(name: &str, shape: impl Fn(&mut Config)) -> Trio {
    let mut trio = Trio::new(Weight::Cluster, shape);
    for node in &mut trio.nodes[1..] {
        unpack(name, node);
        node.launch();
    }
    trio.nodes[1..].iter_mut().for_each(Node::wait_ready);
    // The clients of node1 get the addresses of node2.
    trio.nodes[0].config = trio.nodes[1].config.clone();
    trio
}

async fn is_served(name: &str) {
    let receiver = Receiver::start(|_| (204, ""));
    let trio = without_node1(name, |config| upgrade_services::enable(config, &receiver));
    everything_is_served(&trio, &receiver, 0).await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_5cd2421() {
    served(&without_node1("protocol-4", six_shards)).await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_f9ac5ac6() {
    is_served("f9ac5ac6").await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_94c5fd8c() {
    is_served("94c5fd8c").await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_c9333376() {
    is_served("c9333376").await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_7343710e() {
    is_served("7343710e").await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_d861e295() {
    is_served("d861e295").await;
}

#[tokio::test]
async fn two_nodes_serve_the_data_of_commit_8f300884() {
    is_served("8f300884").await;
}

#[tokio::test]
async fn old_data_has_a_grace_period_and_shows_the_member_that_its_upgrade_waits_for() {
    const WAITS: &str = "is unfinished: it waits for node1 (not connected);";
    let trio = without_node1("c9333376", |config| {
        config.mqtt = "<queued-messages><max-queue-size>5</max-queue-size><grace-period>300</grace-period></queued-messages>".to_owned();
    });
    let node = &trio.nodes[1];
    let mut backend = Client::connect(node.mqtt(), &lasting("backend")).await;
    backend.subscribe("readings", QoS::AtLeastOnce).await;
    backend.disconnect().await;
    let mut device = Client::connect(node.mqtt(), &Options::v5("device")).await;
    for number in 0..20 {
        device
            .publish("readings", number.to_string().as_bytes(), QoS::AtLeastOnce)
            .await;
    }
    let mut backend = Client::connect(node.mqtt(), &lasting("backend")).await;
    for number in 0..20 {
        assert_eq!(backend.text().await, number.to_string());
    }

    let status = node.status().unwrap();
    assert_eq!(status["cluster_version"], 11);
    assert!(status["warnings"].to_string().contains(WAITS), "{status}");
    let metrics = node.metrics();
    for (name, expected) in [
        ("troupemq_cluster_version", 11.0),
        ("troupemq_cluster_upgrade_unfinished", 1.0),
        ("troupemq_cluster_upgrade_awaited{member=\"node1\"}", 1.0),
        ("troupemq_cluster_upgrade_awaited{member=\"node3\"}", 0.0),
    ] {
        assert_eq!(metrics.get(name), Some(&expected), "{name}");
    }
    wait::until("the log names the member", 3 * SOON, || {
        node.stderr().contains(WAITS).then_some(())
    });
}
