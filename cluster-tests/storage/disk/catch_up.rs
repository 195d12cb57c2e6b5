//! Tests that a node catches up while the queues fill the volumes of its peers to the reserve.

use std::process::Command;

use serde_json::json;
use troupemq_mqtt::{QoS, ReasonCode};

use super::reserve::{LONG_QUEUES, disk_health, fill};
use super::segments::bytes_in;
use super::volume::Volume;
use super::{MIB, create_session, drain, payload};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::Finished;
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, script, wait};

/// The name, message size and length of each queue beside the one that fills the volumes.
const OTHER_QUEUES: [(&str, usize, usize); 3] = [
    ("small", 100, 100),
    ("medium", 5_000, 100),
    ("apart", 30_000, 100),
];
/// A node refuses much larger messages shortly before it reaches its reserve.
const LEN: usize = 100_000;
const DROPPED: &str = "deleted this node's outdated copy";

/// Three nodes on small volumes, with the `OTHER_QUEUES` and the empty queue `large`.
async fn small_cluster() -> Option<(Vec<Volume>, Trio)> {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.mqtt = LONG_QUEUES.to_owned()
    });
    let volumes = trio
        .nodes
        .iter()
        .map(|node| Volume::mount(node, 48))
        .collect::<Option<Vec<_>>>()?;
    trio.start_all();
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for (name, len, count) in OTHER_QUEUES {
        create_session(trio.mqtt(0), name).await;
        for number in 0..count {
            assert_eq!(
                publisher
                    .publish(name, &payload(number, len), QoS::AtLeastOnce)
                    .await,
                ReasonCode::Success
            );
        }
    }
    create_session(trio.mqtt(0), "large").await;
    Some((volumes, trio))
}

/// Fills the volumes to the reserve, and returns the numbers of the messages.
async fn fill_large(trio: &Trio) -> Vec<usize> {
    let numbers = fill(
        (trio.mqtt(0), trio.nodes[0].http()),
        "large".to_owned(),
        LEN,
        4,
    )
    .await;
    assert!(
        numbers.len() * LEN > 20 * MIB,
        "a second copy does not fit: {}",
        numbers.len()
    );
    numbers
}

fn assert_has_the_room_of_its_peers(trio: &Trio) {
    let free = |index: usize| trio.nodes[index].metric("troupemq_disk_free_bytes");
    wait::until("node3 has the room of its peers", 2 * SOON, || {
        (free(2) > 0.9 * free(0).min(free(1))).then_some(())
    });
    assert!(
        bytes_in(&trio.nodes[2], "wal") > 20 * MIB,
        "its messages need no working space"
    );
}

/// Waits until the status and the log of a node name a lack of space. Returns the status text and
/// its number.
fn wait_for_shortage(node: &Node) -> (String, usize) {
    let reason = wait::until("the status names the missing space", 3 * SOON, || {
        let reason = node.status()?["waiting_for"]["what"].as_str()?.to_owned();
        (reason.starts_with("disk space") && node.stderr().contains("missing_bytes"))
            .then_some(reason)
    });
    assert!(
        !node.stderr().contains("all nodes refuse"),
        "{}",
        node.stderr()
    );
    let missing_bytes = reason
        .split(' ')
        .find_map(|word| word.parse().ok())
        .unwrap();
    (reason, missing_bytes)
}

pub(super) fn recover(node: &Node, options: &[&str]) -> Finished {
    let finished = script::run(
        Command::new(program())
            .args(["storage", "recover", "--yes", "--data"])
            .arg(node.data())
            .args(options),
        SOON,
    );
    assert_eq!(finished.code, Some(0), "{finished:?}");
    finished
}

/// A node delivers from its own disk.
async fn drain_from_node3(trio: &Trio, numbers: Vec<usize>) {
    drain(trio.mqtt(2), "large", numbers, LEN).await;
    for (name, len, count) in OTHER_QUEUES {
        drain(trio.mqtt(2), name, 0..count, len).await;
    }
}

#[tokio::test]
async fn a_node_that_was_away_drops_its_old_copy_and_catches_up_after_a_crash_without_it() {
    let Some((volumes, mut trio)) = small_cluster().await else {
        return;
    };
    trio.nodes[2].stop();
    let numbers = fill_large(&trio).await;
    // The volume is too small, so the node stays without a copy until it is killed.
    volumes[2].fill_except(10 * MIB);
    trio.nodes[2].launch();
    wait_for_shortage(&trio.nodes[2]);
    // Missed entries can be refused first, before the leader has purged its log.
    wait::until("the node drops its copy", SOON, || {
        trio.nodes[2].stderr().contains(DROPPED).then_some(())
    });
    trio.nodes[2].kill();
    volumes[2].remove_filler();
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    assert_has_the_room_of_its_peers(&trio);

    // This time the node's own copy takes the room.
    trio.nodes[2].stop();
    drain(trio.mqtt(0), "large", numbers, LEN).await;
    for node in &trio.nodes[..2] {
        wait::until("the space is reclaimed", 2 * SOON, || {
            (node.metric("troupemq_disk_available_bytes") > 24e6).then_some(())
        });
    }
    wait::until("node1 has its peer's report of that", SOON, || {
        (disk_health(&trio.nodes[0])["details"]["full-nodes"] == json!([])).then_some(())
    });
    let numbers = fill_large(&trio).await;
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    assert_has_the_room_of_its_peers(&trio);
    drain_from_node3(&trio, numbers).await;
}

#[tokio::test]
async fn a_recovered_or_wiped_node_is_refilled_or_says_how_much_space_is_missing() {
    let Some((_volumes, mut trio)) = small_cluster().await else {
        return;
    };
    let numbers = fill_large(&trio).await;
    trio.nodes[2].stop();
    let warning = recover(&trio.nodes[2], &[]).stderr;
    assert!(
        warning.contains("will not fit beside the old one"),
        "{warning}"
    );
    trio.nodes[2].launch();
    let (reason, missing_bytes) = wait_for_shortage(&trio.nodes[2]);
    assert!(
        reason.contains("set-aside") && (10 * MIB..40 * MIB).contains(&missing_bytes),
        "{reason}"
    );
    trio.nodes[2].kill();
    assert!(
        recover(&trio.nodes[2], &["--delete"])
            .stdout
            .contains("deleted")
    );
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    assert_has_the_room_of_its_peers(&trio);

    trio.nodes[2].kill();
    for entry in std::fs::read_dir(trio.nodes[2].data()).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            std::fs::remove_dir_all(path)
        } else {
            std::fs::remove_file(path)
        }
        .unwrap();
    }
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    assert_has_the_room_of_its_peers(&trio);
    drain_from_node3(&trio, numbers).await;
}

#[test]
fn the_recovery_of_a_single_node_warns_that_a_restore_will_not_fit() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let Some(volume) = Volume::mount(&node, 48) else {
        return;
    };
    node.start();
    node.stop();
    volume.fill_except(10 * MIB);
    let warning = recover(&node, &["--lose-all"]).stderr;
    assert!(warning.contains("will not fit"), "{warning}");
}
