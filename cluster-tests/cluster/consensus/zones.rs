//! Seven nodes in three zones: the loss of each zone, and of one group's majority.

use std::collections::BTreeSet;

use serde_json::Value;
use troupemq_mqtt::{QoS, ReasonCode};

use super::{set_env, start_nodes, wait_voters};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options, publish};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// The zone of each node.
const ZONES: [&str; 7] = ["a", "a", "a", "b", "b", "c", "c"];

/// Sets the zone in the file on some nodes, and in the environment on the others.
fn set_zone(node: &mut Node, index: usize) {
    match &mut node.config.cluster {
        Some(cluster) if index.is_multiple_of(2) => {
            cluster.more = format!("<zone>{}</zone>", ZONES[index])
        }
        _ => set_env(node, "TROUPEMQ_ZONE", ZONES[index]),
    }
}

fn voters(group: &Value) -> BTreeSet<&str> {
    group["voters"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}

/// Waits until all nodes are ready and the cluster knows their zones. Returns the first one's
/// status.
fn wait_complete(nodes: &[Node]) -> Value {
    wait::until("all nodes are ready, with their zones", SOON * 3, || {
        let status = nodes[0]
            .status()
            .filter(|_| nodes.iter().all(Node::is_up))?;
        let has_zones = nodes
            .iter()
            .zip(ZONES)
            .all(|(node, zone)| status["zones"][&node.name] == zone);
        let has_leaders = status["groups"]
            .as_array()?
            .iter()
            .all(|group| group["leader"].is_string());
        (has_zones && has_leaders && status["warnings"].as_array()?.is_empty()).then_some(status)
    })
}

/// Three voters of a shard without which its leader runs on, and `meta` keeps its majority.
fn majority_of_a_shard_only(status: &Value) -> Vec<&str> {
    let (meta, shards) = status["groups"]
        .as_array()
        .and_then(|groups| groups.split_first())
        .expect("groups");
    let of_shard = shards.iter().find_map(|shard| {
        let mut followers: Vec<&str> = voters(shard)
            .into_iter()
            .filter(|voter| shard["leader"] != *voter)
            .collect();
        followers.sort_by_key(|voter| voters(meta).contains(voter));
        followers.truncate(3);
        (!voters(meta).contains(followers[0])).then_some(followers)
    });
    of_shard.unwrap_or_else(|| panic!("every follower of a shard is a voter of meta: {status}"))
}

async fn connect(node: &Node, options: &Options) -> Client {
    wait::until_async("a connection", SOON * 3, async || {
        Client::try_connect(node.mqtt(), options).await.ok()
    })
    .await
}

/// Publishes with QoS 1. Like any client, it resends if its connection ends before the
/// acknowledgement.
async fn store(node: &Node, text: &str) {
    let what = format!("{text:?} is acknowledged");
    let answer = wait::until_async(&what, SOON * 3, async || {
        let mut client = Client::try_connect(node.mqtt(), &Options::v5("publisher"))
            .await
            .ok()?;
        client
            .try_publish(publish("t", text.as_bytes(), QoS::AtLeastOnce))
            .await
            .ok()
    });
    assert_eq!(answer.await, ReasonCode::Success, "{text}");
}

#[tokio::test]
async fn seven_nodes_survive_the_loss_of_each_zone_and_none_is_ready_without_a_majority() {
    let _permit = acquire(Weight::Cluster);
    let mut nodes = start_nodes(ZONES.len(), |node, index| {
        api::enable(&mut node.config);
        set_zone(node, index);
    });
    wait_complete(&nodes);
    wait_voters(&nodes[0], 5);
    let table = nodes[0].admin(&["status"]).stdout;
    assert!(
        table
            .lines()
            .any(|line| line.starts_with("node7 ") && line.ends_with("  c")),
        "{table}"
    );
    let api = Api::of(&nodes[0]);
    assert_eq!(api.texts("cluster/nodes", "zone").await, ZONES);
    assert_eq!(api.json("cluster?node=node2").await["zones"]["node4"], "b");
    let subscriber = Options::v5("subscriber").persistent();
    let mut client = connect(&nodes[0], &subscriber).await;
    client.subscribe("t", QoS::AtLeastOnce).await;
    client.disconnect().await;

    for zone in ["a", "b", "c"] {
        let (mut lost, survivors): (Vec<_>, Vec<_>) = nodes
            .iter_mut()
            .zip(ZONES)
            .partition(|(_, of_node)| *of_node == zone);
        store(lost[0].0, &format!("before {zone}")).await;
        for (node, _) in &mut lost {
            node.kill();
        }

        store(survivors[0].0, &format!("without {zone}")).await;
        wait::until("the survivors are ready", SOON * 3, || {
            survivors.iter().all(|(node, _)| node.is_up()).then_some(())
        });
        let status = survivors[0].0.status().expect("a status");
        assert_eq!(
            status["zones"][&lost[0].0.name], zone,
            "the zone of a dead member is known: {status}"
        );
        for (node, _) in &mut lost {
            node.launch();
        }
        for (node, _) in &mut lost {
            node.wait_ready();
        }
        wait_complete(&nodes);
    }
    let mut client = connect(&nodes[6], &subscriber).await;
    let mut received: Vec<String> = Vec::new();
    while received.last().is_none_or(|last| last != "without c") {
        let text = client.text().await;
        // A resent message may arrive twice.
        if !received.contains(&text) {
            received.push(text);
        }
    }
    assert_eq!(
        received,
        [
            "before a",
            "without a",
            "before b",
            "without b",
            "before c",
            "without c"
        ]
    );

    let status = wait_complete(&nodes);
    let lost = majority_of_a_shard_only(&status);
    let (lost, survivors): (Vec<_>, Vec<_>) = nodes
        .iter_mut()
        .partition(|node| lost.contains(&node.name.as_str()));
    lost.into_iter().for_each(Node::kill);
    for node in &survivors {
        let waits = |status: &Value| {
            status["waiting_for"]["what"]
                .as_str()
                .is_some_and(|what| what.contains("voters of group"))
        };
        wait::until(
            &format!("{} waits for the majority of a shard", node.name),
            SOON,
            || node.status().filter(waits),
        );
    }
    assert!(!survivors.iter().any(|node| node.is_up()));
}
