//! Tests of faults on several nodes, which leave one good copy of some data.

use rustix::process::Signal;
use troupemq_mqtt::QoS;

use super::faults::{Fault, allow_bad_sectors, find_bytes};
use super::refill::{REFILLS, restore, snapshot_while_running, trio, wait_for_log};
use super::repair::{stop_when_all_have_applied, wait_for_metric};
use super::{drain, payload};
use crate::cluster::upgrade::storage;
use crate::harness::client::{Client, Options};
use crate::harness::config::SHARDS;
use crate::harness::node::Node;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

/// Messages of this size are only in segments.
const MESSAGE_BYTES: usize = 10_000;
const IN_JOURNAL: &[u8] = b"the middle of a retained message";

/// Stores `IN_JOURNAL` in a sector of its own in each node's journal, and then queues ten messages.
async fn filled_trio() -> Trio {
    let trio = trio().await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    let retained = [&[7; 5_000], IN_JOURNAL, &[7; 5_000]].concat();
    publisher
        .publish_retained("kept", &retained, QoS::AtLeastOnce)
        .await;
    for node in &trio.nodes {
        wait::until("the node has written its state", SOON, || {
            find_bytes(&node.data().join("state"), IN_JOURNAL).pop()
        });
    }
    for number in 0..10 {
        publisher
            .publish("queue", &payload(number, MESSAGE_BYTES), QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
    trio
}

/// Damages a sector that holds no other message.
fn damage_message(node: &Node, number: usize, fault: Fault) {
    let places = find_bytes(&node.data().join("wal"), &payload(number, MESSAGE_BYTES));
    assert!(!places.is_empty());
    for (path, at) in places {
        fault.apply(&path, at + MESSAGE_BYTES as u64 / 2);
    }
}

#[tokio::test]
async fn a_node_that_needs_a_refill_first_gives_its_peers_the_last_good_copy() {
    let mut trio = filled_trio().await;
    stop_when_all_have_applied(&mut trio).await;
    trio.nodes.iter_mut().for_each(allow_bad_sectors);
    for node in &trio.nodes[..2] {
        damage_message(node, 3, Fault::BadSector);
    }
    Fault::BadSector.apply_to_bytes(&trio.nodes[2].data().join("state"), IN_JOURNAL);
    trio.start_all();
    wait_for_metric(&trio.nodes[2], REFILLS, 1.0);
    drain(trio.mqtt(2), "queue", 0..10, MESSAGE_BYTES).await;
}

/// The peers keep running. If one of them needed a snapshot, there would be no majority to give up
/// the message, which `docs/internals/storage-faults.md` lists as a limit.
#[tokio::test]
async fn a_refill_does_not_wait_for_a_message_without_a_good_copy() {
    let mut trio = filled_trio().await;
    // After a restart, no node has a good copy in memory.
    stop_when_all_have_applied(&mut trio).await;
    trio.start_all();
    assert!(trio.nodes[2].stop().success());
    // A background check must not repair one copy before the other is damaged.
    trio.nodes[..2]
        .iter_mut()
        .for_each(|node| node.signal(Signal::STOP));
    trio.nodes
        .iter()
        .for_each(|node| damage_message(node, 7, Fault::ZeroedSector));
    trio.nodes[..2]
        .iter_mut()
        .for_each(|node| node.signal(Signal::CONT));
    Fault::ZeroedSector.apply_to_bytes(&trio.nodes[2].data().join("state"), IN_JOURNAL);
    trio.nodes[2].launch();
    trio.wait_ready();
    drain(
        trio.mqtt(2),
        "queue",
        (0..10).filter(|number| *number != 7),
        MESSAGE_BYTES,
    )
    .await;
}

#[tokio::test]
async fn two_running_nodes_replace_their_damaged_journals_before_a_start_needs_them() {
    let mut trio = filled_trio().await;
    for node in &mut trio.nodes[1..] {
        // The background check begins soon after the data is open, even if the node is not ready.
        assert!(node.stop().success());
        node.launch();
        wait::until("the node has loaded its groups", SOON, || {
            node.status()?["groups"].get(0).map(drop)
        });
        Fault::ZeroedSector.apply_to_bytes(&node.data().join("state"), IN_JOURNAL);
        node.wait_ready();
    }
    for node in &trio.nodes[1..] {
        wait::until("the journal is replaced", 5 * SOON, || {
            (node.metric("troupemq_storage_repaired_total") >= 1.0).then_some(())
        });
    }
    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    assert!(trio.nodes.iter().all(|node| node.metric(REFILLS) == 0.0));
    drain(trio.mqtt(2), "queue", 0..10, MESSAGE_BYTES).await;
}

/// Only the first node keeps `IN_JOURNAL`. After `end` has ended it, the second node returns with an
/// old volume, and serves with the third.
async fn diverged_trio(end: impl FnOnce(&mut Trio)) -> Trio {
    let mut trio = trio().await;
    trio.nodes[2].kill();
    let copy = snapshot_while_running(&mut trio.nodes[1]);
    wait::until("two nodes serve", SOON, || {
        trio.nodes[..2].iter().all(Node::is_up).then_some(())
    });
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    publisher
        .publish_retained("kept", IN_JOURNAL, QoS::AtLeastOnce)
        .await;
    let state = trio.nodes[0].data().join("state");
    wait::until("the node has written its state", SOON, || {
        find_bytes(&state, IN_JOURNAL).pop()
    });
    end(&mut trio);
    trio.nodes[1].kill();
    restore(&trio.nodes[1], &copy);
    trio.nodes[1..].iter_mut().for_each(Node::launch);
    trio.nodes[1..].iter_mut().for_each(Node::wait_ready);
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    publisher
        .publish_retained("kept", b"later", QoS::AtLeastOnce)
        .await;
    trio
}

/// Asserts that the launched first node exits with its data, and that the others keep theirs.
async fn assert_only_the_first_node_exits(trio: &mut Trio) {
    let holder = &mut trio.nodes[0];
    wait_for_log(holder, "this node holds acknowledged data of group");
    assert!(!holder.wait_ended().success());
    assert!(!find_bytes(&holder.data().join("state"), IN_JOURNAL).is_empty());
    for node in &mut trio.nodes[1..] {
        assert_serves_the_later_value(node).await;
    }
}

async fn assert_serves_the_later_value(node: &mut Node) {
    node.wait_ready();
    wait::until("the node serves", SOON, || node.is_up().then_some(()));
    let mut reader = Client::connect(node.mqtt(), &Options::v5("reader")).await;
    reader.subscribe("kept", QoS::AtLeastOnce).await;
    assert_eq!(&reader.message().await.payload[..], b"later");
}

#[tokio::test]
async fn a_node_says_that_it_holds_acknowledged_data_that_the_cluster_lacks() {
    let mut trio = diverged_trio(|trio| trio.nodes[0].kill()).await;
    trio.nodes[0].launch();
    assert_only_the_first_node_exits(&mut trio).await;
    assert_eq!(storage(&["recover", "--yes"], &trio.nodes[0]).code, Some(0));
    trio.nodes[0].launch();
    assert_serves_the_later_value(&mut trio.nodes[0]).await;
}

#[tokio::test]
async fn a_node_with_data_that_the_cluster_lacks_does_not_stop_the_others_after_a_planned_stop() {
    let mut trio = diverged_trio(|trio| {
        // This history gets the higher term in every group, so it would win each election.
        for to in ["node2", "node1"].repeat(3) {
            for group in (0..SHARDS)
                .map(|shard| shard.to_string())
                .chain(["meta".to_owned()])
            {
                wait::until("the leadership moves", SOON, || {
                    let moved = trio.nodes[0].admin(&[
                        "transfer-leadership",
                        "--to",
                        to,
                        "--group",
                        &group,
                    ]);
                    (moved.code == Some(0)).then_some(())
                });
            }
        }
        assert!(trio.nodes[0].stop().success());
    })
    .await;
    trio.nodes[0].launch();
    assert_only_the_first_node_exits(&mut trio).await;
}

#[tokio::test]
async fn two_nodes_with_diverged_data_wait_for_the_third() {
    let mut trio = diverged_trio(|trio| assert!(trio.nodes[0].stop().success())).await;
    for node in &mut trio.nodes[1..] {
        assert!(node.stop().success());
    }
    trio.nodes[..2].iter_mut().for_each(Node::launch);
    for node in &trio.nodes[..2] {
        wait_for_log(node, "each hold committed entries that the other lacks");
    }
    trio.nodes[2].launch();
    assert_only_the_first_node_exits(&mut trio).await;
}
