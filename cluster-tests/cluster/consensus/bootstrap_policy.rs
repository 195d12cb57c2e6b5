//! `TROUPEMQ_BOOTSTRAP`: empty nodes do not replace a cluster without an operator.

use std::fs;
use std::time::{Duration, Instant};

use troupemq_mqtt::QoS;

use super::{set_env, wait_voters};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, cluster_id};
use crate::harness::{SOON, http, wait};

/// Longer than the policy `majority` waits for the other nodes.
const PAST_THE_MAJORITY_WAIT: Duration = Duration::from_secs(12);

fn trio(policy: &str) -> Trio {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes
        .iter_mut()
        .for_each(|node| set_env(node, "TROUPEMQ_BOOTSTRAP", policy));
    trio
}

/// Waits until the readiness endpoint gives a reason with these words, and the log names the
/// remedy.
fn wait_waiting(node: &Node, words: &[&str]) {
    wait::until(&format!("{} waits for {words:?}", node.name), SOON, || {
        let (status, body) = http::get(node.http(), "/api/v1/health/readiness")?;
        (status == 503 && words.iter().all(|word| body.contains(word))).then_some(())
    });
    wait::until("the log names the remedy", SOON, || {
        node.stderr()
            .lines()
            .any(|line| line.contains("WARN") && line.contains("accept-loss"))
            .then_some(())
    });
}

#[tokio::test]
async fn two_nodes_that_lost_their_disks_wait_for_the_one_with_the_data() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.start_all();
    wait_voters(&trio.nodes[2], 3);
    let id = cluster_id(&trio.nodes[2]);
    // A node sends SUBACK only when every node has applied the subscription.
    let mut client = Client::connect(trio.mqtt(2), &Options::v5("kept").persistent()).await;
    client.subscribe("kept", QoS::AtLeastOnce).await;
    client.disconnect().await;
    assert!(trio.nodes[2].stop().success());
    trio.nodes[..2].iter_mut().for_each(Node::kill);
    for node in &mut trio.nodes[..2] {
        fs::remove_dir_all(node.data()).unwrap();
        node.launch();
    }

    wait_waiting(
        &trio.nodes[0],
        &[
            "all 3 expected nodes",
            "node1, node2",
            "accept-loss",
            "TROUPEMQ_BOOTSTRAP=majority",
        ],
    );
    let until = Instant::now() + PAST_THE_MAJORITY_WAIT;
    while Instant::now() < until {
        assert_eq!(
            [cluster_id(&trio.nodes[0]), cluster_id(&trio.nodes[1])],
            [None, None]
        );
        tokio::time::sleep(Duration::from_millis(500)).await;
    }

    trio.nodes[2].launch();
    for node in &trio.nodes[..2] {
        wait::until("the empty node finds the cluster", SOON, || {
            (cluster_id(node) == id).then_some(())
        });
    }
    // The command needs the terms that node3 reports a moment later.
    wait::until("the cluster continues with the data of node3", SOON, || {
        trio.nodes[..2]
            .iter()
            .for_each(|node| drop(node.admin(&["accept-loss", "--yes"])));
        trio.nodes.iter().all(Node::is_up).then_some(())
    });
    assert!(
        Client::connect(trio.mqtt(0), &Options::v5("kept").persistent())
            .await
            .session_present()
    );
}

#[test]
fn an_operator_lets_a_majority_bootstrap_but_not_a_minority() {
    let mut trio = trio("all");
    trio.nodes[1].launch();
    wait_waiting(&trio.nodes[1], &["present and empty: node2"]);
    let alone = trio.nodes[1].admin(&["accept-loss", "--yes"]);
    assert_eq!(alone.code, Some(1), "{alone:?}");

    trio.nodes[0].launch();
    trio.nodes[..2]
        .iter()
        .for_each(|node| wait_waiting(node, &["node1, node2"]));
    // node1 collects the votes, so the approval must reach it.
    let accepted = trio.nodes[1].admin(&["accept-loss", "--yes"]);
    assert_eq!(accepted.code, Some(0), "{accepted:?}");
    trio.nodes[..2].iter_mut().for_each(Node::wait_ready);
    trio.nodes[2].launch();
    trio.wait_ready();
}

#[test]
fn with_the_manual_policy_even_all_nodes_wait_for_an_operator() {
    let mut trio = trio("manual");
    trio.nodes.iter_mut().for_each(Node::launch);
    trio.nodes
        .iter()
        .for_each(|node| wait_waiting(node, &["is manual", "node1, node2, node3"]));
    let accepted = trio.nodes[2].admin(&["accept-loss", "--yes"]);
    assert_eq!(accepted.code, Some(0), "{accepted:?}");
    trio.wait_ready();
}

#[test]
fn an_unknown_policy_is_a_configuration_error() {
    let refusal = trio("sometimes").nodes[0].refused();
    assert_eq!(refusal.status.code(), Some(2), "{refusal:?}");
    assert!(
        refusal.stderr.contains("TROUPEMQ_BOOTSTRAP")
            && refusal.stderr.contains("majority, all or manual"),
        "{refusal:?}"
    );
}
