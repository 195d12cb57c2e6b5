//! MQTT 3 publishers that wait for a full queue.

use std::net::SocketAddr;

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::{
    FULL_AT, WAITING, backend, drain, fill, leave_subscribed, payload, small_queues, unlimited,
    waiting_publisher,
};
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::kit::{DROPPED, QUEUED, wait_metric};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;
use crate::mqtt::flow::acknowledged;

async fn with_full_queue(node: Node) -> Node {
    leave_subscribed(node.mqtt(), &backend(), "t").await;
    fill(node.mqtt(), "t").await;
    node
}

#[tokio::test]
async fn a_waiting_publisher_is_still_read_and_continues_in_order() {
    let _permit = acquire(Weight::Node);
    let node = with_full_queue(Node::ready(small_queues())).await;
    let mut other = Client::subscribed(node.mqtt(), &Options::v5("other"), &["live"]).await;
    let mut device = Client::subscribed(node.mqtt(), &Options::v3("device"), &["commands"]).await;
    super::send(&mut device, "t", FULL_AT..FULL_AT + 20, AtLeastOnce).await;
    wait_metric(&node, WAITING, |it| it == 1.0);

    device.publish("live", b"on", AtMostOnce).await;
    assert_eq!(other.text().await, "on");
    // These are more than its window, so its acknowledgements are read.
    for _ in 0..120 {
        other.publish("commands", b"go", AtLeastOnce).await;
        assert_eq!(device.text().await, "go");
    }
    assert_eq!(device.session.unacknowledged(), 20);
    let why = Api::of(&node).command(&["client", "why", "device"]);
    assert!(
        why.contains("a subscriber's queue is full: backend"),
        "{why}"
    );

    drain(node.mqtt(), 0..FULL_AT + 20).await;
    acknowledged(&mut device).await;
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn no_end_of_a_connection_routes_a_waiting_message() {
    let _permit = acquire(Weight::Node);
    let node = with_full_queue(Node::ready(small_queues())).await;
    let device = Options::v3("device");
    let none_waits = || wait_metric(&node, WAITING, |it| it == 0.0);
    waiting_publisher(&node, &device, "t", 3)
        .await
        .disconnect()
        .await;
    none_waits();
    waiting_publisher(&node, &device, "t", 3).await.reset();
    none_waits();
    let mut silent = waiting_publisher(&node, &device.clone().keep_alive(2), "t", 3).await;
    silent.closed().await;
    none_waits();
    let mut former = waiting_publisher(&node, &device, "t", 3).await;
    let _successor = Client::connect(node.mqtt(), &device).await;
    former.closed().await;
    for closed in [silent, former] {
        assert_eq!(closed.session.unacknowledged(), 3);
    }
    drain(node.mqtt(), 0..FULL_AT).await;
}

#[tokio::test]
async fn deleting_the_session_ends_the_wait() {
    let _permit = acquire(Weight::Node);
    let node = with_full_queue(Node::ready(small_queues())).await;
    let mut device = waiting_publisher(&node, &Options::v3("device"), "t", 3).await;
    Client::connect(node.mqtt(), &Options::v5("backend"))
        .await
        .disconnect()
        .await;
    acknowledged(&mut device).await;
    wait_metric(&node, QUEUED, |it| it == 0.0);
}

#[tokio::test]
async fn beyond_the_budget_only_the_largest_holder_is_closed() {
    let _permit = acquire(Weight::Node);
    // Waiting messages may take 2 MiB.
    let resources = "<queue-max-bytes>75kB</queue-max-bytes><memory-budget>16MiB</memory-budget>";
    let node = with_full_queue(Node::ready(unlimited(resources))).await;
    let mut small = waiting_publisher(&node, &Options::v3("small"), "t", 3).await;
    let mut large = Client::connect(node.mqtt(), &Options::v3("large")).await;
    let mut sent = 0;
    while sent < 400 {
        sent += 1;
        let packet = publish("t", &payload(0), AtLeastOnce);
        if large.start_publish(packet).await.is_err() {
            break;
        }
    }
    large.closed().await;
    assert_eq!(large.session.unacknowledged(), sent);
    small.ping().await;
    drain(node.mqtt(), 0..FULL_AT + 3).await;
    acknowledged(&mut small).await;
}

#[tokio::test]
async fn a_tenant_is_not_told_the_name_of_another_tenants_client() {
    let _permit = acquire(Weight::Node);
    let port = ports::reserve();
    let mut config = small_queues();
    config.listeners = format!(
        "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address>\
         <mount-point>acme/</mount-point></tcp-listener>"
    );
    let node = Node::ready(config);
    leave_subscribed(node.mqtt(), &backend(), "acme/t").await;
    fill(node.mqtt(), "acme/t").await;
    let acme = SocketAddr::from(([127, 0, 0, 1], port));
    let mut device = Client::connect(acme, &Options::v3("device")).await;
    super::send(&mut device, "t", FULL_AT..FULL_AT + 1, AtLeastOnce).await;
    wait_metric(&node, WAITING, |it| it == 1.0);
    let why = Api::of(&node).command(&["client", "why", "mount:acme/#device"]);
    assert!(
        why.contains("queue is full.") && !why.contains("backend"),
        "{why}"
    );
    drain(node.mqtt(), 0..FULL_AT + 1).await;
    acknowledged(&mut device).await;
}
