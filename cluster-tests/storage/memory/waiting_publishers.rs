//! Many publishers at once whose messages wait for a Will, a retained message or their commit.

mod backlogs;
mod for_room;

use rustix::process::Signal;
use tokio::task::JoinSet;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};
use troupemq_mqtt::ReasonCode;
use troupemq_mqtt::packet::Publish;

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::large;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

pub(super) fn limited_node() -> Option<Node> {
    limited(Config::default())
}

fn limited(config: Config) -> Option<Node> {
    let mut node = Node::new(config);
    if !node.limit_memory(256 * MIB) {
        return None;
    }
    node.start();
    Some(node)
}

/// Connects `count` clients, 50 at a time. Each subscribes to `filter`, if there is one.
pub(super) async fn connect(
    node: &Node,
    count: usize,
    options: &Options,
    filter: Option<&'static str>,
) -> Vec<Client> {
    let address = node.mqtt();
    let one = |number: usize| {
        let id = format!("{}-{number}", options.client_id());
        let options = options.clone().named(&id);
        async move {
            let mut client = large::connect(address, &options).await;
            if let Some(filter) = filter {
                client.subscribe(filter, AtLeastOnce).await;
            }
            client
        }
    };
    let mut clients = Vec::new();
    for first in (0..count).step_by(50) {
        let some: JoinSet<Client> = (first..count.min(first + 50)).map(one).collect();
        clients.extend(some.join_all().await);
    }
    clients
}

/// Each publisher sends `packets` and then a QoS 1 message, all before the node reads the first.
/// Returns by how many MiB the node's peak memory grew until the acknowledgements.
async fn burst(node: &mut Node, publishers: &mut [Client], packets: &[Publish]) -> usize {
    let (peak_before, _) = node.memory_bytes();
    let mut ids = Vec::new();
    node.signal(Signal::STOP);
    for publisher in &mut *publishers {
        for packet in packets {
            publisher.start_publish(packet.clone()).await.unwrap();
        }
        let last = publish("unread", b"", AtLeastOnce);
        ids.extend(publisher.start_publish(last).await.unwrap());
    }
    node.signal(Signal::CONT);
    for (publisher, id) in publishers.iter_mut().zip(ids) {
        let code = publisher.acknowledgement(id).await.unwrap();
        assert_eq!(code, ReasonCode::NoMatchingSubscribers);
    }
    node.memory_bytes().0.saturating_sub(peak_before) / large::MIB
}

#[tokio::test(flavor = "multi_thread")]
async fn first_messages_behind_wills_with_many_subscribers_take_little_memory() {
    const CLIENTS: usize = 400;
    let _permit = acquire(Weight::Node);
    let Some(mut node) = limited_node() else {
        return;
    };
    let device = Options::v5("device").will("state", "Offline", 0);
    let device = device.with(|it| it.will.as_mut().unwrap().qos = AtMostOnce);
    drop(connect(&node, CLIENTS, &device, None).await);
    let mut devices = connect(&node, CLIENTS, &device, None).await;
    // Later subscribers count too, and they spare the test the deliveries of the Wills.
    let backend = Options::v5("backend").persistent();
    let _backends = connect(&node, CLIENTS, &backend, Some("state")).await;
    let grown_mib = burst(&mut node, &mut devices, &[]).await;
    assert!(grown_mib < 24, "the peak grew by {grown_mib} MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn bursts_behind_retained_messages_take_little_memory() {
    let _permit = acquire(Weight::Node);
    // With two threads, the peak depends on whether each allocates the whole share in turn.
    let Some(mut node) = limited(Config {
        more: "<resources><threads>1</threads></resources>".into(),
        ..Config::default()
    }) else {
        return;
    };
    let _reader = connect(&node, 1, &Options::v5("reader"), Some("state")).await;
    let mut devices = connect(&node, 120, &Options::v5("device"), None).await;
    let mut packets = vec![publish("unread", b"", AtMostOnce); 250];
    packets[0] = Publish {
        retain: true,
        ..publish("state", b"on", AtMostOnce)
    };
    let grown_mib = burst(&mut node, &mut devices, &packets).await;
    assert!(grown_mib < 48, "the peak grew by {grown_mib} MiB");
}
