//! Tests of queued messages whose only copy is in a segment of the log.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};

use troupemq_mqtt::QoS;

use super::{MIB, consumer, create_session, drain, payload, tree};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

pub(super) fn bytes_in(node: &Node, folder: &str) -> usize {
    let blocks = tree(&node.data().join(folder)).into_iter().filter_map(|path| Some(fs::metadata(path).ok()?.blocks()));
    usize::try_from(blocks.sum::<u64>() * 512).unwrap()
}

#[tokio::test]
async fn an_abandoned_queue_does_not_keep_the_log() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    node.wait_for_segments();
    for name in ["abandoned", "drained"] {
        create_session(node.mqtt(), name).await;
    }
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..20 {
        publisher.publish("abandoned", &payload(number, 100), QoS::AtLeastOnce).await;
        // It travels in parts.
        publisher.publish("drained", &payload(number, 2 * MIB), QoS::AtLeastOnce).await;
    }
    node.kill();
    node.start();
    assert!(bytes_in(&node, "wal") > 40 * MIB && bytes_in(&node, "state") < 8 * MIB, "the messages are stored once");
    drain(node.mqtt(), "drained", 0..20, 2 * MIB).await;
    wait::until("the segments are deleted", 3 * SOON, || (bytes_in(&node, "wal") < 4 * MIB).then_some(()));
    node.kill();
    node.start();
    drain(node.mqtt(), "abandoned", 0..20, 100).await;
}

#[tokio::test]
async fn a_damaged_message_is_not_delivered_and_peers_refill_its_node() {
    const LEN: usize = 10_000;
    let trio = Trio::ready(Weight::Cluster);
    trio.nodes.iter().for_each(Node::wait_for_segments);
    create_session(trio.mqtt(0), "queue").await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for number in 0..200 {
        publisher.publish("queue", &payload(number, LEN), QoS::AtLeastOnce).await;
    }
    // The state is written after each MiB, so this node has the first message only in the log.
    wait::until("the node has the last message", SOON, || find(&trio.nodes[2], &payload(199, LEN)));
    let (segment, at) = find(&trio.nodes[2], &payload(0, LEN)).unwrap();
    segment.write_all_at(b"x", at + 100).unwrap();
    if let Ok(mut client) = Client::try_connect(trio.mqtt(2), &consumer("queue")).await {
        assert!(client.try_message(SOON).await.is_err());
    }
    let node = &trio.nodes[2];
    wait::until("the node is refilled", 3 * SOON, || node.stderr().contains("may vote in all groups").then_some(()));
    assert!(node.stderr().contains(".seg is damaged at byte"), "{}", node.stderr());
    wait::until("the node serves", SOON, || node.is_up().then_some(()));
    drain(trio.mqtt(2), "queue", 0..200, LEN).await;
}

/// The segment that has these bytes, and their offset.
fn find(node: &Node, bytes: &[u8]) -> Option<(fs::File, u64)> {
    tree(&node.data().join("wal")).into_iter().find_map(|path| {
        let at = memchr::memmem::find(&fs::read(&path).ok()?, bytes)?;
        Some((fs::File::options().write(true).open(path).ok()?, at as u64))
    })
}
