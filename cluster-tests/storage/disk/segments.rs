//! Tests of queued messages whose only copy is in a segment of the log.

use std::fs;
use std::os::unix::fs::MetadataExt;

use troupemq_mqtt::QoS;

use super::{MIB, create_session, drain, payload, tree};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

pub(crate) fn bytes_in(node: &Node, folder: &str) -> usize {
    let blocks = tree(&node.data().join(folder))
        .into_iter()
        .filter_map(|path| Some(fs::metadata(path).ok()?.blocks()));
    usize::try_from(blocks.sum::<u64>() * 512).unwrap()
}

#[tokio::test]
async fn an_abandoned_queue_does_not_keep_the_log() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    for name in ["abandoned", "drained"] {
        create_session(node.mqtt(), name).await;
    }
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..20 {
        publisher
            .publish("abandoned", &payload(number, 100), QoS::AtLeastOnce)
            .await;
        // It travels in parts.
        publisher
            .publish("drained", &payload(number, 2 * MIB), QoS::AtLeastOnce)
            .await;
    }
    node.kill();
    node.start();
    assert!(
        bytes_in(&node, "wal") > 40 * MIB && bytes_in(&node, "state") < 8 * MIB,
        "the messages are stored once"
    );
    drain(node.mqtt(), "drained", 0..20, 2 * MIB).await;
    wait::until("the segments are deleted", 3 * SOON, || {
        (bytes_in(&node, "wal") < 4 * MIB).then_some(())
    });
    node.kill();
    node.start();
    drain(node.mqtt(), "abandoned", 0..20, 100).await;
}
