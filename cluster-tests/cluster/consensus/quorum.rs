//! Dead voters: the quorum margin in `cluster status`, and their demotion.

use serde_json::json;
use troupemq_mqtt::{QoS, ReasonCode};

use super::{set_env, start_nodes, wait_voters};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// Five ready voters, which demote a dead voter after this many seconds.
fn five_nodes(demote_after: &str) -> Vec<Node> {
    let nodes = start_nodes(5, |node, _| {
        set_env(node, "TROUPEMQ_DEMOTE_DEAD_VOTERS_AFTER", demote_after)
    });
    wait_voters(&nodes[0], 5);
    nodes
}

fn wait_quorum(node: &Node, expected: &serde_json::Value) {
    wait::until(&format!("the quorum is {expected}"), SOON, || {
        (node.status()?["quorum"] == *expected).then_some(())
    });
}

async fn assert_stores_messages(node: &Node) {
    wait::until("the node is ready", SOON, || node.is_up().then_some(()));
    let mut client = Client::connect(node.mqtt(), &Options::v5("client").persistent()).await;
    client.subscribe("t", QoS::AtLeastOnce).await;
    assert_eq!(
        client.publish("t", b"stored", QoS::AtLeastOnce).await,
        ReasonCode::Success
    );
    assert_eq!(client.text().await, "stored");
}

#[tokio::test]
async fn dead_voters_are_demoted_and_vote_again_when_they_return() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = five_nodes("1");
    nodes[3..].iter_mut().for_each(Node::kill);
    wait_voters(&nodes[0], 3);
    wait_quorum(
        &nodes[0],
        &json!({"voters": 3, "reachable": 3, "margin": 1, "unreachable": []}),
    );
    nodes[2].kill();
    wait_quorum(
        &nodes[0],
        &json!({"voters": 3, "reachable": 2, "margin": 0, "unreachable": ["node3"]}),
    );
    assert_stores_messages(&nodes[0]).await;

    nodes[2..].iter_mut().for_each(Node::launch);
    wait_voters(&nodes[0], 5);
    wait_quorum(
        &nodes[0],
        &json!({"voters": 5, "reachable": 5, "margin": 2, "unreachable": []}),
    );
    assert_eq!(nodes[0].metric("troupemq_cluster_quorum_margin"), 2.0);
}

#[tokio::test]
async fn dead_voters_are_shown_and_demoted_at_once_when_a_needed_voter_stops() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = five_nodes("3600");
    for node in &mut nodes[3..] {
        assert!(node.stop().success());
    }
    wait_quorum(
        &nodes[0],
        &json!({"voters": 5, "reachable": 3, "margin": 0, "unreachable": ["node4", "node5"]}),
    );
    let metrics = nodes[0].metrics();
    assert_eq!(
        (
            metrics["troupemq_cluster_quorum_margin"],
            metrics["troupemq_cluster_unreachable_voters"]
        ),
        (0.0, 2.0)
    );
    let table = wait::until("the status names the dead members", SOON, || {
        Some(nodes[0].admin(&["status"]).stdout)
            .filter(|table| table.contains("warning  dead members: node4, node5;"))
    });
    assert!(
        table.contains("quorum   3 of 5 voters reachable, margin 0")
            && table.contains("cluster forget"),
        "{table}"
    );

    assert!(nodes[2].stop().success());
    wait_quorum(
        &nodes[0],
        &json!({"voters": 3, "reachable": 2, "margin": 0, "unreachable": ["node3"]}),
    );
    assert_stores_messages(&nodes[0]).await;
}
