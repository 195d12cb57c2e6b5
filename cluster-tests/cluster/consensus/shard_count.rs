//! A new cluster has one shard, and a node without data adopts the number of its peers.

use std::fs;

use troupemq_mqtt::QoS;

use super::wait_voters;
use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, SEVERAL_SHARDS, SHARDS, several_shards};
use crate::harness::kit::wait_refusal;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, cluster_id, shards};
use crate::harness::{SOON, ports, wait};

/// Gives a node three shards.
fn configured(node: &mut Node) {
    several_shards(&mut node.config);
}

/// Removes the setting from the node's next start.
fn upgrade(node: &mut Node) {
    set_shards(node, SHARDS);
}

fn set_shards(node: &mut Node, shards: u16) {
    node.config.cluster.as_mut().expect("a cluster").shards = shards;
}

fn in_memory(config: &mut Config) {
    config.more += "<persistence><mode>in-memory</mode></persistence>";
}

fn lose_volume(node: &mut Node) {
    node.kill();
    fs::remove_dir_all(node.data()).unwrap();
}

/// Enough sessions for every shard to have some.
fn sessions() -> impl Iterator<Item = Options> {
    (0..9).map(|number| Options::v5(&format!("kept-{number}")).persistent())
}

/// A running cluster with three shards and the `sessions`. Every node has applied them.
async fn filled(shape: impl Fn(&mut Config)) -> Trio {
    let mut trio = Trio::new(Weight::Cluster, shape);
    trio.nodes.iter_mut().for_each(configured);
    trio.start_all();
    wait_voters(&trio.nodes[2], 3);
    for options in sessions() {
        let mut client = Client::connect(trio.mqtt(2), &options).await;
        client.subscribe("kept", QoS::AtLeastOnce).await;
        client.disconnect().await;
    }
    trio
}

async fn assert_has_the_sessions(node: &Node) {
    assert_eq!(shards(node), Some(SEVERAL_SHARDS));
    for options in sessions() {
        let client = Client::connect(node.mqtt(), &options).await;
        assert!(client.session_present(), "{}", options.client_id());
    }
}

fn has_restarted(node: &Node) -> bool {
    node.stderr().contains("must restart to adopt")
}

/// Launches the first two nodes without data. They wait for the third before they bootstrap.
fn launch_two_upgraded(trio: &mut Trio) {
    for node in &mut trio.nodes[..2] {
        upgrade(node);
        node.launch();
    }
    for node in &trio.nodes[..2] {
        let found = wait::until("the node answers", SOON, || shards(node));
        assert_eq!(found, SHARDS);
    }
}

#[tokio::test]
async fn a_node_with_a_replaced_volume_adopts_the_number_of_its_cluster() {
    let mut trio = filled(|_| {}).await;
    lose_volume(&mut trio.nodes[2]);
    upgrade(&mut trio.nodes[2]);
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    assert_has_the_sessions(&trio.nodes[2]).await;
}

#[tokio::test]
async fn in_memory_nodes_keep_their_number_through_a_rolling_restart() {
    let mut trio = filled(in_memory).await;
    for index in 0..3 {
        let node = &mut trio.nodes[index];
        assert!(node.stop().success());
        upgrade(node);
        node.launch();
        trio.wait_ready_one(index);
        let node = &trio.nodes[index];
        wait::until("the node has caught up", 3 * SOON, || {
            node.stderr()
                .contains("may vote in all groups")
                .then_some(())
        });
        wait_voters(node, 3);
        assert!(!has_restarted(node), "it asks its peers before it starts");
    }
    assert_has_the_sessions(&trio.nodes[0]).await;
}

#[tokio::test]
async fn empty_nodes_adopt_the_number_of_the_last_node_with_data_when_it_returns() {
    let mut trio = filled(|_| {}).await;
    let id = cluster_id(&trio.nodes[2]);
    assert!(trio.nodes[2].stop().success());
    trio.nodes[..2].iter_mut().for_each(lose_volume);
    launch_two_upgraded(&mut trio);

    trio.nodes[2].launch();
    for node in &trio.nodes[..2] {
        wait::until("the empty node finds the cluster", SOON, || {
            (cluster_id(node) == id).then_some(())
        });
        assert!(has_restarted(node));
    }
    wait::until("the cluster continues with the data of node3", SOON, || {
        for node in &trio.nodes[..2] {
            node.admin(&["accept-loss", "--yes"]);
        }
        trio.nodes.iter().all(Node::is_up).then_some(())
    });
    assert_has_the_sessions(&trio.nodes[0]).await;
}

#[test]
fn nodes_without_a_setting_bootstrap_with_the_number_of_a_peer_that_has_one() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    launch_two_upgraded(&mut trio);
    configured(&mut trio.nodes[2]);
    trio.nodes[2].launch();
    trio.wait_ready();
    let found: Vec<_> = trio.nodes.iter().map(shards).collect();
    assert_eq!(found, [Some(SEVERAL_SHARDS); 3]);
}

#[tokio::test]
async fn a_node_adopts_the_number_of_members_that_are_not_among_its_seeds() {
    let mut trio = filled(in_memory).await;
    let node = &mut trio.nodes[2];
    node.kill();
    upgrade(node);
    let cluster = node.config.cluster.as_mut().unwrap();
    cluster.all_ports = vec![ports::reserve(), ports::reserve(), cluster.port];
    node.launch();
    trio.wait_ready_one(2);
    assert!(has_restarted(&trio.nodes[2]));
    assert_has_the_sessions(&trio.nodes[2]).await;
}

/// A client's shard depends on the number of shards. Nodes that disagree on it would give one
/// client two sessions.
#[tokio::test]
async fn empty_nodes_with_another_number_are_refused_and_bootstrap_no_second_cluster() {
    let mut trio = filled(|_| {}).await;
    for node in &mut trio.nodes[..2] {
        lose_volume(node);
        set_shards(node, 2);
        node.launch();
    }
    for node in &trio.nodes[..2] {
        wait_refusal(node, "a running cluster has 3, and this node has 2");
    }
    wait::until("the member says why", SOON, || {
        let log = trio.nodes[2].stderr();
        log.contains("give all nodes the same <shards>")
            .then_some(())
    });
    assert_eq!(trio.nodes[0].admin(&["accept-loss", "--yes"]).code, Some(1));

    // Follow the advice, and keep the directory that the node created.
    let node = &mut trio.nodes[0];
    node.kill();
    upgrade(node);
    node.launch();
    let id = cluster_id(&trio.nodes[2]);
    wait::until("the node finds the cluster", SOON, || {
        (cluster_id(&trio.nodes[0]) == id).then_some(())
    });
}

#[test]
fn a_single_node_has_one_shard_and_refuses_a_setting_that_contradicts_its_data() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    assert_eq!(shards(&node), Some(1));
    assert!(node.stop().success());
    several_shards(&mut node.config);
    let refusal = node.refused();
    assert_eq!(refusal.status.code(), Some(2), "{refusal:?}");
    for words in ["shard count 1", "one with 3", "remove that element"] {
        assert!(refusal.stderr.contains(words), "{refusal:?}");
    }
}
