//! `TROUPEMQ_MAJORITY_WAIT`: a node delays its stop while the majority needs it.

use rustix::process::Signal;
use troupemq_mqtt::{QoS, ReasonCode};

use super::{set_env, start_nodes, wait_voters};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// Longer than any test waits for a node to end.
const LONG: &str = "3600";

fn nodes(count: usize, limit: &str) -> Vec<Node> {
    let nodes = start_nodes(count, |node, _| {
        set_env(node, "TROUPEMQ_MAJORITY_WAIT", limit)
    });
    nodes.iter().for_each(|node| wait_voters(node, count));
    nodes
}

fn shows_wait(node: &Node, waiting: &str, missing: &str) -> bool {
    node.admin(&["status"]).stdout.contains(&format!(
        "warning  {waiting} delays its stop, because the majority needs it: it waits for {missing}\n"
    ))
}

fn wait_shown(node: &Node, waiting: &str, missing: &str) {
    wait::until(&format!("{waiting} waits for {missing}"), SOON, || {
        shows_wait(node, waiting, missing).then_some(())
    });
}

/// A persistent session that subscribes to its own name.
async fn connect(node: &Node) -> Client {
    wait::until("the node is ready", SOON, || node.is_up().then_some(()));
    let mut client = Client::connect(node.mqtt(), &Options::v5(&node.name).persistent()).await;
    client.subscribe(&node.name, QoS::AtLeastOnce).await;
    client
}

async fn assert_served(client: &mut Client, node: &Node) {
    let code = client.publish(&node.name, b"m", QoS::AtLeastOnce).await;
    assert_eq!(code, ReasonCode::Success);
    assert_eq!(client.text().await, "m");
}

#[tokio::test]
async fn a_needed_node_serves_until_the_missing_one_votes_again() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = nodes(3, LONG);
    for loses_data in [false, true] {
        nodes[0].kill();
        if loses_data {
            std::fs::remove_dir_all(nodes[0].data()).unwrap();
        }
        nodes[2].terminate();
        for node in &nodes[1..] {
            wait_shown(node, "node3", "node1");
        }
        assert!(nodes[2].stderr().contains("the majority needs this node"));
        assert_served(&mut connect(&nodes[2]).await, &nodes[2]).await;
        let mut staying = connect(&nodes[1]).await;

        nodes[0].launch();
        assert!(nodes[2].wait_ended().success());
        assert_served(&mut staying, &nodes[1]).await;
        assert_eq!(nodes[1].status().unwrap()["quorum"]["voters"], 3);
        nodes[2].launch();
        nodes[2].wait_ready();
    }
}

#[test]
fn a_peer_that_froze_just_before_the_signal_is_waited_for() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = nodes(3, LONG);
    nodes[0].signal(Signal::STOP);
    nodes[2].terminate();
    wait_shown(&nodes[2], "node3", "node1");
    nodes[0].signal(Signal::CONT);
    assert!(nodes[2].wait_ended().success());
}

#[tokio::test]
async fn of_two_signalled_nodes_one_waits_until_the_third_is_signalled_too() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = nodes(3, LONG);
    let mut client = connect(&nodes[0]).await;
    nodes[1..].iter_mut().for_each(Node::terminate);
    let (waiting, ended) = wait::until("one waits for the other", SOON, || {
        [(1, 2), (2, 1)]
            .into_iter()
            .find(|(a, b)| shows_wait(&nodes[0], &nodes[*a].name, &nodes[*b].name))
    });
    assert!(nodes[ended].wait_ended().success());
    assert_served(&mut client, &nodes[0]).await;
    assert!(nodes[0].stop().success());
    assert!(nodes[waiting].wait_ended().success());
}

#[test]
fn nodes_that_all_stop_or_are_too_few_for_a_failure_do_not_wait() {
    let _permit = acquire(Weight::Cluster);
    let mut three = nodes(3, LONG);
    three.iter_mut().for_each(Node::terminate);
    for node in &mut three {
        assert!(node.wait_ended().success());
    }
    for node in &mut nodes(2, LONG) {
        assert!(node.stop().success());
    }
}

#[test]
fn the_limit_a_second_signal_or_a_lost_majority_ends_the_wait() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = start_nodes(3, |node, index| {
        let limit = if index == 2 { "1" } else { LONG };
        set_env(node, "TROUPEMQ_MAJORITY_WAIT", limit);
    });
    nodes.iter().for_each(|node| wait_voters(node, 3));
    nodes[0].kill();
    assert!(nodes[2].stop().success());
    assert!(nodes[2].stderr().contains("the wait has reached its limit"));

    for (stopped, is_signalled_twice) in [(2, true), (1, false)] {
        nodes[stopped].launch();
        nodes[stopped].wait_ready();
        wait::until("node2 is ready", SOON, || nodes[1].is_up().then_some(()));
        nodes[1].terminate();
        wait_shown(&nodes[1], "node2", "node1");
        if is_signalled_twice {
            nodes[1].terminate();
        } else {
            nodes[2].kill();
        }
        assert!(nodes[1].wait_ended().success());
    }
}
