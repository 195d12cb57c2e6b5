//! The time in which a planned stop keeps clients away does not count towards their deadlines.

use std::time::Duration;

use tokio::time::sleep;
use troupemq_mqtt::QoS::AtLeastOnce;

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::storage::queues::cluster_removals::{GROUP, fill};

/// The Session Expiry Interval, the Will Delay Interval and `member-wait`.
const DEADLINE_S: u32 = 6;

fn configure(config: &mut Config) {
    config.mqtt = format!(
        "<shared-subscriptions><member-wait>{DEADLINE_S}</member-wait></shared-subscriptions>"
    );
}

fn device(id: &str) -> Options {
    Options::v5(id)
        .persistent()
        .expiry(DEADLINE_S)
        .will("wills", id, DEADLINE_S)
        .manual_ack()
}

async fn reconnect(node: &Node, options: &Options) -> Client {
    wait::until_async("the node accepts the client", SOON, async || {
        Client::try_connect(node.mqtt(), options).await.ok()
    })
    .await
}

/// Stops `nodes` at once for longer than the deadlines, and starts the last `restarted` of them.
async fn clients_find_everything_after_a_stop(nodes: &mut [Node], restarted: usize) {
    let first = nodes[0].mqtt();
    let watcher = Options::v5("watcher").persistent();
    let mut publisher = Client::subscribed(first, &watcher, &["wills"]).await;
    let ids: Vec<String> = (0..6).map(|number| format!("device-{number}")).collect();
    let mut connected = vec![
        Client::subscribed(first, &Options::v3("worker").manual_ack(), &[GROUP]).await,
        Client::connect(first, &device("never-returns")).await,
    ];
    for (id, node) in ids.iter().zip(nodes.iter().cycle()) {
        connected.push(Client::subscribed(node.mqtt(), &device(id), &["jobs"]).await);
    }
    Client::connect(first, &device("left-before"))
        .await
        .disconnect()
        .await;
    fill(&mut publisher, "jobs", 0..10).await;

    nodes.iter_mut().for_each(Node::terminate);
    assert!(nodes.iter_mut().all(|node| node.wait_ended().success()));
    drop(connected);
    sleep(Duration::from_secs(DEADLINE_S.into())).await;
    let (_, nodes) = nodes.split_at_mut(nodes.len() - restarted);
    nodes.iter_mut().for_each(Node::launch);
    nodes.iter_mut().for_each(Node::wait_ready);

    let node = &nodes[0];
    let mut worker = reconnect(node, &Options::v3("worker")).await;
    worker.subscribe(GROUP, AtLeastOnce).await;
    let mut returned = vec![worker];
    for id in &ids {
        let client = reconnect(node, &device(id)).await;
        assert!(client.session_present(), "{id}");
        returned.push(client);
    }
    assert!(
        !reconnect(node, &Options::v5("left-before").persistent())
            .await
            .session_present()
    );
    for client in &mut returned {
        for number in 0..10 {
            assert_eq!(client.text().await, number.to_string());
        }
    }
    let mut watcher = reconnect(node, &watcher).await;
    assert_eq!(watcher.text().await, "never-returns");
    watcher.nothing().await;
}

#[tokio::test]
async fn deadlines_start_again_after_the_stop_of_a_single_node() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    configure(&mut config);
    clients_find_everything_after_a_stop(&mut [Node::ready(config)], 1).await;
}

#[tokio::test]
async fn deadlines_start_again_when_two_of_three_stopped_nodes_return() {
    let mut trio = Trio::ready_with(Weight::Cluster, configure);
    clients_find_everything_after_a_stop(&mut trio.nodes, 2).await;
}

#[tokio::test]
async fn deadlines_start_again_when_a_running_node_regains_its_majority() {
    let mut trio = Trio::ready_with(Weight::Cluster, configure);
    clients_find_everything_after_a_stop(&mut trio.nodes[..2], 1).await;
}

#[tokio::test]
async fn a_session_does_not_expire_while_the_only_node_is_stopping() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config {
        more: format!("<shutdown><delay>{}</delay></shutdown>", DEADLINE_S + 1),
        ..Config::default()
    });
    let client = Client::connect(node.mqtt(), &device("device")).await;
    node.terminate();
    // A load balancer closes the connection once the node is not ready.
    wait::until("the node is not ready", SOON, || {
        (!node.is_up()).then_some(())
    });
    drop(client);
    assert!(node.wait_ended().success());
    node.start();
    assert!(reconnect(&node, &device("device")).await.session_present());
}
