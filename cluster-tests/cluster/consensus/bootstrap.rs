//! Tests of cluster bootstrap, and of nodes without a majority.

use troupemq_mqtt::{QoS, ReasonCode};

use super::set_env;
use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::{Config, SHARDS, several_shards};
use crate::harness::kit::wait_refusal;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, alive, cluster_id};
use crate::harness::{SOON, http, ports, wait};

fn assert_one_cluster(trio: &Trio) {
    let ids: Vec<_> = trio.nodes.iter().map(cluster_id).collect();
    assert!(
        ids[0].is_some() && ids.iter().all(|id| *id == ids[0]),
        "{ids:?}"
    );
}

/// Lets two of the nodes create the cluster without the third.
fn allow_majority(trio: &mut Trio) {
    for node in &mut trio.nodes {
        set_env(node, "TROUPEMQ_BOOTSTRAP", "majority");
    }
}

#[test]
fn three_nodes_started_at_once_bootstrap_one_cluster() {
    let trio = Trio::ready(Weight::Cluster);
    assert_one_cluster(&trio);
    for node in &trio.nodes {
        assert_eq!(
            node.metric("com_hivemq_cluster_nodes_count"),
            3.0,
            "{}",
            node.name
        );
    }
}

#[tokio::test]
async fn three_nodes_started_one_by_one_bootstrap_one_cluster() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    allow_majority(&mut trio);
    trio.nodes[2].launch();
    let first = &trio.nodes[2];
    wait::until("the first node serves HTTP", SOON, || {
        http::get(first.http(), "/api/v1/health/liveness")
    });
    let (status, body) = http::get(first.http(), "/api/v1/health/readiness").expect("an answer");
    assert_eq!(status, 503, "one of three is not ready: {body}");
    assert_refused_as_unavailable(first).await;

    trio.nodes[0].launch();
    trio.nodes[2].wait_ready();
    trio.nodes[0].wait_ready();
    let mut client = Client::connect(trio.mqtt(0), &Options::v5("early").persistent()).await;
    client.subscribe("early", QoS::AtLeastOnce).await;
    client.disconnect().await;

    trio.nodes[1].launch();
    trio.wait_ready();
    assert_one_cluster(&trio);
    let client = Client::connect(trio.mqtt(1), &Options::v5("early").persistent()).await;
    assert!(
        client.session_present(),
        "the last node knows what the first two agreed on"
    );
}

/// Two nodes that each list only the other must not bootstrap two clusters.
#[test]
fn nodes_that_do_not_list_themselves_bootstrap_one_cluster() {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        if let Some(cluster) = &mut config.cluster {
            cluster.all_ports.retain(|port| *port != cluster.port);
        }
    });
    trio.nodes[0].launch();
    let first = &trio.nodes[0];
    wait::until("the first node serves HTTP", SOON, || {
        http::get(first.http(), "/api/v1/health/liveness")
    });
    assert!(!first.is_up(), "one of three, of which it lists two");
    trio.nodes[1].launch();
    trio.nodes[2].launch();
    trio.wait_ready();
    assert_one_cluster(&trio);
}

/// As behind NAT, the first node cannot connect to the address at which the list has it. It must
/// not take that address for a fourth node, and wait for it.
#[test]
fn a_node_that_cannot_reach_its_own_address_bootstraps_with_the_others() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    let cluster = trio.nodes[0].config.cluster.as_mut().unwrap();
    let closed = ports::reserve();
    cluster.all_ports[0] = closed;
    cluster.external_port = Some(closed);
    trio.start_all();
    assert_one_cluster(&trio);
}

#[tokio::test]
async fn a_minority_refuses_clients_until_a_majority_is_back() {
    let mut trio = Trio::ready(Weight::Cluster);
    let mut old = Client::connect(trio.mqtt(0), &Options::v5("old").persistent()).await;
    old.subscribe("t", QoS::AtLeastOnce).await;
    trio.nodes[1].kill();
    trio.nodes[2].kill();
    let first = &trio.nodes[0];
    wait::until("a node alone is not ready", SOON, || {
        (!first.is_up()).then_some(())
    });
    assert_refused_as_unavailable(first).await;
    assert_eq!(
        http::get(first.http(), "/api/v1/health/liveness").map(|(status, _)| status),
        Some(200)
    );

    trio.nodes[2].launch();
    trio.nodes[2].wait_ready();
    wait::until("two of three are ready", SOON, || {
        trio.nodes[0].is_up().then_some(())
    });
    let mut old = Client::connect(trio.mqtt(2), &Options::v5("old").persistent()).await;
    assert!(old.session_present());
    old.publish("t", b"again", QoS::AtLeastOnce).await;
    assert_eq!(old.text().await, "again");
}

/// Until the node notices that it is alone, an attempt may also get no response.
async fn assert_refused_as_unavailable(node: &Node) {
    wait::until_async(
        "CONNECT is refused with 0x88",
        SOON,
        async || match Client::try_connect(node.mqtt(), &Options::v5("refused")).await {
            Err(ConnectError::Refused(connack)) => {
                assert_eq!(connack.reason_code, ReasonCode::ServerUnavailable);
                Some(())
            }
            Err(ConnectError::Socket(_)) => None,
            Ok(_) => panic!("a node without a majority accepted a client"),
        },
    )
    .await;
}

#[test]
fn a_restarted_node_rejoins() {
    let mut trio = Trio::ready(Weight::Cluster);
    let id = cluster_id(&trio.nodes[0]);
    for kill in [true, false] {
        if kill {
            trio.nodes[1].kill();
        } else {
            assert!(trio.nodes[1].stop().success());
        }
        let first = &trio.nodes[0];
        wait::until("the others see two nodes", SOON, || {
            (alive(first) == 2).then_some(())
        });
        trio.nodes[1].launch();
        trio.wait_ready();
        assert_eq!(cluster_id(&trio.nodes[1]), id);
    }
}

#[test]
fn a_node_with_another_secret_stays_outside() {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        if let Some(cluster) = config
            .cluster
            .as_mut()
            .filter(|cluster| cluster.node_name == "node3")
        {
            cluster.secret = "this-is-not-the-secret-of-the-others".to_owned();
        }
    });
    allow_majority(&mut trio);
    trio.nodes.iter_mut().for_each(Node::launch);
    trio.nodes[0].wait_ready();
    trio.nodes[1].wait_ready();
    let first = &trio.nodes[0];
    let third = &trio.nodes[2];
    wait::until("both logs name the secret", SOON, || {
        [first, third]
            .iter()
            .all(|node| node.stderr().contains("secret"))
            .then_some(())
    });
    assert!(!third.is_up());
    assert_eq!(alive(first), 2);
    assert!(
        !third.stderr().contains("this-is-not") && !first.stderr().contains("this-is-not"),
        "secrets are not logged"
    );
    wait_refusal(third, "refused by the peer: the cluster secrets differ");
    assert!(first.status().unwrap()["waiting_for"].is_null());
}

#[test]
fn a_member_with_another_secret_gives_the_refusal_as_its_reason() {
    const NEW_SECRET: &str = "a-new-secret-for-the-cluster";
    let mut trio = Trio::ready(Weight::Cluster);
    let third = &mut trio.nodes[2];
    third.kill();
    third.config.cluster.as_mut().unwrap().secret = NEW_SECRET.to_owned();
    third.launch();
    wait_refusal(third, "refused by the peer: the cluster secrets differ");

    trio.nodes[..2].iter_mut().for_each(Node::kill);
    wait::until("the refusal is no longer the reason", SOON, || {
        let reason = &trio.nodes[2].status()?["waiting_for"]["what"];
        (reason == "a majority of the nodes to be reachable").then_some(())
    });

    // The secret changes once all nodes have it.
    for node in &mut trio.nodes[..2] {
        node.config.cluster.as_mut().unwrap().secret = NEW_SECRET.to_owned();
        node.launch();
    }
    trio.wait_ready();
}

#[test]
fn data_of_another_cluster_is_refused() {
    let mut trio = Trio::ready_with(Weight::Cluster, several_shards);
    // Let node3 bootstrap a cluster of its own. That it has one shard must not hide the cause.
    trio.nodes[2].kill();
    trio.nodes[2].config.cluster.as_mut().unwrap().shards = SHARDS;
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut alone = trio.nodes[2].config.clone();
    if let Some(cluster) = &mut alone.cluster {
        // Use a port that the other two do not know, or they would add node3 to their cluster.
        cluster.port = ports::reserve();
        cluster.all_ports = vec![cluster.port];
    }
    let shared: Config = trio.nodes[2].config.clone();
    let mut stray = Node::within(home.path(), "stray", alone);
    stray.start();
    assert!(stray.stop().success());
    stray.config = shared;
    let refusal = stray.refused();
    assert_eq!(refusal.status.code(), Some(2), "{refusal:?}");
    let says = |log: &str| {
        log.lines()
            .any(|line| line.contains("refused") && line.matches("cluster").count() > 1)
    };
    assert!(
        refusal.stderr.contains("--data") && says(&refusal.stderr),
        "{}",
        refusal.stderr
    );
    wait::until("the others say it too", SOON, || {
        trio.nodes[..2]
            .iter()
            .any(|node| says(&node.stderr()))
            .then_some(())
    });
    assert!(trio.nodes[0].is_up() && trio.nodes[1].is_up());
}
