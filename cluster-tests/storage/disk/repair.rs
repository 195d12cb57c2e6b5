//! Tests of damaged messages in segments: a peer's copy repairs them, and without one only they are
//! given up.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use troupemq_mqtt::{Packet, QoS};

use super::{MIB, consumer, create_session, drain, payload, tree};
use crate::admin::backup::api;
use crate::cluster::upgrade::unpack;
use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, SEVERAL_SHARDS};
use crate::harness::hashes::shard_of;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::records;
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, script, wait};
use crate::integrations::kubemq;

/// A message that is stored in its queue entry, and one whose payload is stored apart.
const SMALL: usize = 10_000;
const LARGE: usize = 30_000;
/// Together they exceed the size from which an idle node retires its segments.
const NUMBERS: Range<usize> = 0..150;
const FEW: Range<usize> = 0..20;
/// An idle node needs three of its checks to purge and retire.
const PURGE_TIME: Duration = Duration::from_secs(17);

/// Retains a message in each of up to three shards. All nodes have then applied the earlier
/// messages too.
async fn retain_in_each_shard(publisher: &mut Client, payload: &[u8]) {
    for shard in 0..SEVERAL_SHARDS {
        let topic = (0..)
            .map(|number| format!("filler/{number}"))
            .find(|topic| shard_of(topic) == shard);
        publisher
            .publish_retained(&topic.unwrap(), payload, QoS::AtLeastOnce)
            .await;
    }
}

pub(super) async fn stop_when_all_have_applied(trio: &mut Trio) {
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("filler")).await;
    retain_in_each_shard(&mut publisher, b"applied").await;
    publisher.disconnect().await;
    for node in &mut trio.nodes {
        assert!(node.stop().success());
    }
}

async fn fill(node: &Node, topics: &[(&str, usize, QoS)]) {
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in NUMBERS {
        for (topic, len, qos) in topics {
            publisher.publish(topic, &payload(number, *len), *qos).await;
        }
    }
}

async fn fill_two_queues(node: &Node) {
    for name in ["small", "large"] {
        create_session(node.mqtt(), name).await;
    }
    fill(
        node,
        &[
            ("small", SMALL, QoS::AtLeastOnce),
            ("large", LARGE, QoS::AtLeastOnce),
        ],
    )
    .await;
}

/// Waits until only the queues refer to the first messages, and not the Raft log. A log is purged
/// only after it has grown, so the nodes get more entries for as long as one keeps a rest.
async fn wait_until_retired(nodes: &[Node]) {
    let are_retired = || {
        nodes
            .iter()
            .all(|node| node.metric("troupemq_storage_log_bytes") < (3 * MIB) as f64)
    };
    let mut publisher = Client::connect(nodes[0].mqtt(), &Options::v5("filler")).await;
    let mut filled = Instant::now();
    wait::until_async("the segments are retired", 6 * SOON, async || {
        if filled.elapsed() > PURGE_TIME && !are_retired() {
            for _ in 0..2 {
                retain_in_each_shard(&mut publisher, &vec![b'f'; 800_000]).await;
            }
            filled = Instant::now();
        }
        are_retired().then_some(())
    })
    .await;
}

/// The oldest segment that has a payload of exactly this length, and its offset. A newer one can
/// have a moved log entry, to which no queue refers.
fn find(node: &Node, number: usize, len: usize) -> (PathBuf, u64) {
    let wanted = payload(number, len);
    let unit = payload(number, 8);
    let in_file = |path: PathBuf| {
        let bytes = fs::read(&path).ok()?;
        let is_whole =
            |at: &usize| !bytes[..*at].ends_with(&unit) && !bytes[at + len..].starts_with(&unit);
        let at = memchr::memmem::find_iter(&bytes, &wanted).find(is_whole)?;
        Some((path, at as u64))
    };
    let mut segments = tree(&node.data().join("wal"));
    segments.sort();
    segments
        .into_iter()
        .find_map(in_file)
        .expect("the payload is in a segment")
}

fn flip(node: &Node, number: usize, len: usize) {
    flip_at(find(node, number, len));
}

fn flip_at((path, at): (PathBuf, u64)) {
    fs::File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(b"x", at + 100)
        .unwrap();
}

/// Flips one bit of these bytes wherever a stopped node has them.
fn flip_every_copy(node: &Node, wanted: &[u8]) {
    for path in tree(&node.data()).into_iter().filter(|path| path.is_file()) {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(path)
            .unwrap();
        // The rest of a journal is unused.
        let mut bytes = Vec::new();
        (&file)
            .take(8 * 1024 * 1024)
            .read_to_end(&mut bytes)
            .unwrap();
        for at in memchr::memmem::find_iter(&bytes, wanted) {
            file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        }
    }
}

pub(super) fn storage_check(node: &Node) -> script::Finished {
    script::run(
        Command::new(program())
            .envs(node.env.iter().cloned())
            .args(["storage", "check", "--data"])
            .arg(node.data()),
        SOON,
    )
}

pub(super) fn wait_for_metric(node: &Node, name: &str, least: f64) {
    wait::until(name, 3 * SOON, || {
        (node.metric(name) >= least).then_some(())
    });
}

#[tokio::test]
async fn damage_on_every_node_is_repaired_while_they_serve_and_only_a_message_without_a_good_copy_is_lost()
 {
    let mut trio = Trio::ready(Weight::Cluster);
    fill_two_queues(&trio.nodes[0]).await;
    wait_until_retired(&trio.nodes).await;
    let mut places = Vec::new();
    for (index, node) in trio.nodes.iter().enumerate() {
        places.extend([find(node, 10 + index, SMALL), find(node, 70, SMALL)]);
        if index > 0 {
            places.extend([find(node, 20, SMALL), find(node, 30, LARGE)]);
        }
    }
    // A background check must not repair one copy before the others are damaged.
    trio.nodes
        .iter_mut()
        .for_each(|node| node.signal(Signal::STOP));
    places.into_iter().for_each(flip_at);
    trio.nodes
        .iter_mut()
        .for_each(|node| node.signal(Signal::CONT));
    drain(
        trio.mqtt(1),
        "small",
        NUMBERS.filter(|number| *number != 70),
        SMALL,
    )
    .await;
    drain(trio.mqtt(2), "large", NUMBERS, LARGE).await;
    wait_for_metric(&trio.nodes[1], "troupemq_storage_repaired_total", 2.0);
    let lost = |node: &Node| node.metric("troupemq_storage_lost_messages_total");
    wait::until("the loss is counted", SOON, || {
        (trio.nodes.iter().map(lost).sum::<f64>() >= 1.0).then_some(())
    });
    assert!(
        trio.nodes
            .iter_mut()
            .all(|node| !node.has_ended() && node.metric("troupemq_storage_poisoned") == 0.0)
    );
}

#[tokio::test]
async fn the_background_check_restores_a_missing_segment_and_waits_for_a_peer_that_is_away() {
    let mut trio = Trio::ready(Weight::Cluster);
    fill_two_queues(&trio.nodes[0]).await;
    wait_until_retired(&trio.nodes).await;
    trio.nodes[2].stop();
    fs::remove_file(find(&trio.nodes[2], 5, SMALL).0).unwrap();
    let check = storage_check(&trio.nodes[2]);
    let lines: BTreeSet<&str> = check.stdout.lines().collect();
    assert!(
        check.stdout.contains("parts of payloads") && lines.len() == check.stdout.lines().count(),
        "{check:?}"
    );
    // The second node would repair its copy from a running peer.
    trio.nodes[0].stop();
    flip(&trio.nodes[1], 5, SMALL);
    trio.nodes[2].start();
    let node = &trio.nodes[2];
    let is_waiting = || {
        (node.stdout() + &node.stderr())
            .contains("wait for a good copy")
            .then_some(())
    };
    wait::until(
        "the node waits for the only good copy",
        3 * SOON,
        is_waiting,
    );
    wait_for_metric(node, "troupemq_storage_damaged", 1.0);
    assert!(node.metric("troupemq_storage_lost_messages_total") == 0.0);

    trio.nodes[0].start();
    wait_for_metric(&trio.nodes[2], "troupemq_storage_checks_total", 1.0);
    wait::until("all is repaired", 3 * SOON, || {
        (trio.nodes[2].metric("troupemq_storage_damaged") == 0.0).then_some(())
    });
    trio.nodes[2].stop();
    let check = storage_check(&trio.nodes[2]);
    assert_eq!(check.code, Some(0), "{check:?}");
    trio.nodes[2].start();
    drain(trio.mqtt(2), "small", NUMBERS, SMALL).await;
    drain(trio.mqtt(2), "large", NUMBERS, LARGE).await;
}

#[tokio::test]
async fn a_shared_subscription_gets_its_qos_2_backlog_although_each_node_has_damaged_messages() {
    let mut trio = Trio::ready(Weight::Cluster);
    let mut member = Client::connect(trio.mqtt(0), &consumer("member")).await;
    member
        .subscribe("$share/workers/jobs", QoS::ExactlyOnce)
        .await;
    member.disconnect().await;
    // A message that is still assigned to the member would return to the end of the queue. A later
    // SUBACK from the same shard shows that all nodes know of the disconnect.
    let shard = shard_of("member");
    let later = (0..)
        .map(|number| format!("later-{number}"))
        .find(|id| shard_of(id) == shard);
    create_session(trio.mqtt(0), &later.unwrap()).await;
    fill(&trio.nodes[0], &[("jobs", LARGE, QoS::ExactlyOnce)]).await;
    wait_until_retired(&trio.nodes).await;
    trio.nodes
        .iter()
        .enumerate()
        .for_each(|(index, node)| flip(node, 135 + index, LARGE));
    drain(trio.mqtt(1), "member", NUMBERS, LARGE).await;
    assert!(trio.nodes.iter_mut().all(
        |node| !node.has_ended() && node.metric("troupemq_storage_lost_messages_total") == 0.0
    ));
}

#[tokio::test]
async fn a_single_node_gives_up_only_the_damaged_messages_and_takes_a_backup() {
    let _permit = acquire(Weight::Node);
    let mut node = api::lone_node(|_| {});
    fill_two_queues(&node).await;
    wait_until_retired(std::slice::from_ref(&node)).await;
    node.stop();
    flip(&node, 13, SMALL);
    flip(&node, 14, LARGE);
    let check = storage_check(&node);
    let names_both = check
        .stdout
        .contains("message 14 in the queue of client \"small\"")
        && check
            .stdout
            .contains("message 15 in the queue of client \"large\" has a damaged payload");
    assert!(
        check.code == Some(1) && names_both && check.stdout.contains("2 problems found"),
        "{check:?}"
    );

    node.start();
    let backup = api::create(&node);
    assert!(api::download(&node, &backup).len() > (NUMBERS.len() - 1) * (SMALL + LARGE));
    wait_for_metric(&node, "troupemq_storage_lost_messages_total", 2.0);
    for queue in ["small", "large"] {
        wait::until("the log names the queue", SOON, || {
            (node.stdout() + &node.stderr())
                .lines()
                .any(|line| line.contains("damaged") && line.contains(queue))
                .then_some(())
        });
    }
    node.kill();
    node.start();
    drain(
        node.mqtt(),
        "small",
        NUMBERS.filter(|number| *number != 13),
        SMALL,
    )
    .await;
    drain(
        node.mqtt(),
        "large",
        NUMBERS.filter(|number| *number != 14),
        LARGE,
    )
    .await;
}

/// The messages are few, so the Raft log still has them.
async fn fill_the_log(node: &Node) {
    create_session(node.mqtt(), "small").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in FEW {
        publisher
            .publish("small", &payload(number, SMALL), QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
}

#[tokio::test]
async fn a_single_node_starts_with_a_damaged_message_in_its_log() {
    let _permit = acquire(Weight::Node);
    let mut node = api::lone_node(|_| {});
    fill_the_log(&node).await;
    assert!(node.stop().success());
    flip(&node, 13, SMALL);
    let check = storage_check(&node);
    assert!(
        check.code == Some(1)
            && check
                .stdout
                .contains("message 14 in the queue of client \"small\""),
        "{check:?}"
    );
    node.start();
    drain(
        node.mqtt(),
        "small",
        FEW.filter(|number| *number != 13),
        SMALL,
    )
    .await;
    wait_for_metric(&node, "troupemq_storage_lost_messages_total", 1.0);
}

#[tokio::test]
async fn a_qos_2_message_that_is_given_up_gets_a_pubrel_only_if_it_was_sent() {
    let _permit = acquire(Weight::Node);
    let mut node = api::lone_node(|_| {});
    let mut client = Client::connect(node.mqtt(), &consumer("once").receive_maximum(1)).await;
    client.subscribe("once", QoS::ExactlyOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 1..=3 {
        publisher
            .publish("once", &payload(number, SMALL), QoS::ExactlyOnce)
            .await;
    }
    let Ok(Packet::Publish(sent)) = client.next_packet(SOON).await else {
        panic!("no PUBLISH")
    };
    client.disconnect().await;
    assert!(node.stop().success());
    (1..=2).for_each(|number| flip_every_copy(&node, &payload(number, SMALL)));
    node.start();

    let mut client = Client::connect(node.mqtt(), &consumer("once")).await;
    assert_matches!(client.next_packet(SOON).await, Ok(Packet::Pubrel(release)) if Some(release.packet_id) == sent.packet_id);
    assert_matches!(client.next_packet(SOON).await, Ok(Packet::Publish(next)) if next.payload == payload(3, SMALL));
}

#[tokio::test]
async fn a_single_node_starts_with_flipped_bits_in_retained_messages() {
    let _permit = acquire(Weight::Node);
    let mut node = api::lone_node(|_| {});
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publisher
        .publish_retained("kept/in-state", b"a small value", QoS::AtLeastOnce)
        .await;
    publisher
        .publish_retained(
            "kept/in-segment",
            &[b"a large value".to_vec(), vec![7; 1_100_000]].concat(),
            QoS::AtLeastOnce,
        )
        .await;
    publisher.disconnect().await;
    assert!(node.stop().success());
    flip_every_copy(&node, b"a small value");
    flip_every_copy(&node, b"a large value");
    // Two bits in one payload cannot be corrected.
    flip_every_copy(&node, b"large value");
    node.start();

    let mut client = Client::subscribed(node.mqtt(), &Options::v5("reader"), &["kept/#"]).await;
    assert_eq!(client.text().await, "a small value");
    wait_for_metric(
        &node,
        "troupemq_messages_removed_total{reason=\"damaged\"}",
        1.0,
    );
    wait_for_metric(&node, "troupemq_storage_lost_messages_total", 1.0);
    assert!(
        node.stderr().contains("corrected a flipped bit")
            && node.stderr().contains("kept/in-segment")
    );
}

#[tokio::test]
async fn two_nodes_with_flipped_bits_in_retained_messages_need_no_refill() {
    let mut trio = Trio::ready(Weight::Cluster);
    let large = [b"a large value".to_vec(), vec![7; 1_100_000]].concat();
    let retained = [("small", b"a small value".to_vec()), ("large", large)];
    let mut publisher = Client::connect(trio.mqtt(2), &Options::v5("publisher")).await;
    for (topic, value) in &retained {
        publisher
            .publish_retained(topic, value, QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
    for node in &mut trio.nodes {
        assert!(node.stop().success());
    }
    for node in &trio.nodes[..2] {
        flip_every_copy(node, b"a small value");
        flip_every_copy(node, b"a large value");
    }
    trio.start_all();
    for node in &trio.nodes[..2] {
        for (topic, value) in &retained {
            let mut client = Client::subscribed(node.mqtt(), &Options::v5(topic), &[*topic]).await;
            assert!(client.message().await.payload == *value, "{topic}");
        }
        assert!(node.stderr().contains("corrected a flipped bit"));
    }
}

#[tokio::test]
async fn three_nodes_with_damaged_logs_start_together_and_lose_nothing() {
    let mut trio = Trio::ready(Weight::Cluster);
    fill_the_log(&trio.nodes[0]).await;
    stop_when_all_have_applied(&mut trio).await;
    flip(&trio.nodes[0], 3, SMALL);
    flip(&trio.nodes[1], 4, SMALL);
    fs::remove_file(find(&trio.nodes[2], 5, SMALL).0).unwrap();
    trio.start_all();
    drain(trio.mqtt(2), "small", FEW, SMALL).await;
    assert!(
        trio.nodes[..2]
            .iter()
            .all(|node| node.stderr().contains("rebuilt the log"))
    );
    assert!(
        trio.nodes
            .iter()
            .all(|node| node.metric("troupemq_storage_lost_messages_total") == 0.0)
    );
}

#[tokio::test]
async fn a_kubemq_message_without_a_good_copy_is_given_up_on_every_node_and_counted_once() {
    let mut trio = Trio::new(Weight::Cluster, |config| kubemq::enable(config, "", ""));
    trio.start_all();
    let mut publisher = Client::connect(
        kubemq::grammar_address(&trio.nodes[0]),
        &Options::v5("publisher"),
    )
    .await;
    for number in FEW {
        publisher
            .publish("queues/jobs", &payload(number, SMALL), QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
    stop_when_all_have_applied(&mut trio).await;
    trio.nodes.iter().for_each(|node| flip(node, 3, SMALL));
    trio.start_all();
    // A node that is behind may get the empty message with a snapshot, and gives up nothing itself.
    let is_done = |node: &Node| {
        node.metric("troupemq_storage_checks_total") >= 1.0
            && node.metric("troupemq_storage_damaged") == 0.0
    };
    wait::until("no node has damage left", 3 * SOON, || {
        trio.nodes.iter().all(is_done).then_some(())
    });
    let removed = |node: &Node| node.metric("troupemq_messages_removed_total{reason=\"damaged\"}");
    wait::until("the loss is counted once", SOON, || {
        (trio.nodes.iter().map(removed).sum::<f64>() == 1.0).then_some(())
    });
}

/// Starts a node from a fixture, and checks that it loads a record of the shared queue's shard.
fn start_with_record(fixture: &str, record: &[u8]) -> Node {
    let mut node = Node::new(Config::default());
    unpack(fixture, &node);
    let shard = usize::from(shard_of("$share/workers/jobs"));
    assert_eq!(
        records::stored(&node)[shard][record],
        records::loaded(&node)[shard][record]
    );
    node.start();
    node
}

#[tokio::test]
async fn the_directory_with_the_epoch_of_a_shared_queue_is_served() {
    let _permit = acquire(Weight::Node);
    let node = start_with_record("group-epoch-1", b"\x29\0\0\0\x07workersjobs");
    drain(node.mqtt(), "member", [1, 3], SMALL).await;
}

#[tokio::test]
async fn the_directory_with_a_shared_queue_that_was_created_again_is_served() {
    let _permit = acquire(Weight::Node);
    let node = start_with_record("first-group-seq-1", b"\x2A");
    drain(node.mqtt(), "member", [2], SMALL).await;
}
