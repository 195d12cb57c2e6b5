//! Tests of nodes whose Raft log lost acknowledged entries in a crash.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;

use troupemq_mqtt::QoS;

use super::{create_session, drain, payload};
use crate::cluster::upgrade::storage;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

pub(super) const LEN: usize = 100;

pub(super) async fn queue(address: SocketAddr, numbers: Range<usize>) {
    let mut publisher = Client::connect(address, &Options::v5("publisher")).await;
    for number in numbers {
        assert!(
            !publisher
                .publish("queue", &payload(number, LEN), QoS::AtLeastOnce)
                .await
                .is_error()
        );
    }
    publisher.disconnect().await;
}

/// The segment and offset of a message.
fn find_in_log(node: &Node, number: usize) -> Option<(PathBuf, usize)> {
    let find = |path: PathBuf| {
        Some((
            path.clone(),
            memchr::memmem::find(&fs::read(path).ok()?, &payload(number, LEN))?,
        ))
    };
    super::tree(&node.data().join("wal"))
        .into_iter()
        .find_map(find)
}

/// Cuts a killed node's log in the middle of the entry with this message. The summary of the lost
/// batches is lost too.
fn cut_log_at(node: &Node, number: usize) {
    fs::write(node.data().join("log-summary"), "").unwrap();
    let (path, at) = find_in_log(node, number).expect("the message is in the log");
    fs::File::options()
        .write(true)
        .open(path)
        .unwrap()
        .set_len(at as u64)
        .unwrap();
}

/// Waits until `asked` sees three voters in every group.
pub(super) fn wait_for_three_voters(asked: &Node) {
    wait::until("all nodes are voters", 3 * SOON, || {
        let is_whole = |group: &serde_json::Value| {
            group["voters"].as_array().is_some_and(|all| all.len() == 3)
                && group["changing"] != true
        };
        asked.status()?["groups"]
            .as_array()?
            .iter()
            .all(is_whole)
            .then_some(())
    });
}

pub(super) async fn trio_with_a_queue(shape: impl Fn(&mut Config)) -> Trio {
    let trio = Trio::ready_with(Weight::Cluster, shape);
    trio.nodes.iter().for_each(wait_for_three_voters);
    create_session(trio.mqtt(0), "queue").await;
    trio
}

/// Waits until the node has been without a leader for longer than several elections take.
pub(super) fn assert_stays_unready(node: &Node) {
    wait::until("the node answers", SOON, || node.status());
    let began = std::time::Instant::now();
    wait::until("several election timeouts pass", SOON, || {
        assert!(
            !node.is_up(),
            "{} serves without the acknowledged entries",
            node.name
        );
        (began.elapsed().as_secs() >= 5).then_some(())
    });
}

#[tokio::test]
async fn a_member_catches_up_by_itself_and_forms_no_majority_before_that() {
    let mut trio = trio_with_a_queue(|_| {}).await;
    queue(trio.mqtt(0), 0..20).await;
    // Only the first and the third node have the next messages, and the third loses them.
    assert!(trio.nodes[1].stop().success());
    queue(trio.mqtt(2), 20..40).await;
    trio.nodes[2].kill();
    trio.nodes[0].kill();
    cut_log_at(&trio.nodes[2], 25);
    trio.nodes[1].launch();
    trio.nodes[2].launch();
    assert_stays_unready(&trio.nodes[2]);
    assert!(!trio.nodes[1].is_up());

    trio.nodes[0].launch();
    trio.wait_ready();
    wait::until("the node has caught up", SOON, || {
        trio.nodes[2]
            .stderr()
            .contains("may vote in all groups")
            .then_some(())
    });
    trio.nodes.iter().for_each(wait_for_three_voters);
    trio.nodes[0].kill();
    wait::until("two nodes serve", SOON, || {
        trio.nodes[1..].iter().all(Node::is_up).then_some(())
    });
    drain(trio.mqtt(2), "queue", 0..40, LEN).await;
}

#[tokio::test]
async fn when_all_members_lose_their_tails_they_keep_their_data_and_wait_for_the_operator() {
    let mut trio = trio_with_a_queue(|_| {}).await;
    queue(trio.mqtt(0), 0..40).await;
    for node in &trio.nodes {
        wait::until("the node has the last message", SOON, || {
            find_in_log(node, 39)
        });
    }
    trio.nodes.iter_mut().for_each(Node::kill);
    for (node, number) in trio.nodes.iter_mut().zip([20, 20, 39]) {
        cut_log_at(node, number);
        node.launch();
    }
    assert_stays_unready(&trio.nodes[0]);
    for node in &trio.nodes[1..] {
        wait::until("the node answers", SOON, || node.status());
    }
    // The first two nodes are a majority before the one with the longest log may vote.
    let accept_loss = |node: &Node| println!("{:?}", node.admin(&["accept-loss", "--yes"]));
    trio.nodes[..2].iter().for_each(accept_loss);
    for node in &trio.nodes[..2] {
        wait::until("the node waits or serves", SOON, || {
            (node.stderr().contains("has a longer log") || node.is_up()).then_some(())
        });
    }
    accept_loss(&trio.nodes[2]);
    trio.wait_ready();
    let mut client = Client::connect(trio.mqtt(0), &super::consumer("queue")).await;
    for number in 0..39 {
        assert!(
            client.message().await.payload == payload(number, LEN),
            "message {number}"
        );
    }
}

/// A single node whose session `queue` holds ten messages.
async fn single_node_with_a_queue() -> Node {
    let node = Node::ready(Config::default());
    create_session(node.mqtt(), "queue").await;
    queue(node.mqtt(), 0..10).await;
    wait::until("the node has stored its member list", SOON, || {
        fs::read_to_string(node.data().join("identity"))
            .unwrap()
            .contains("\"others\": []")
            .then_some(())
    });
    node
}

/// Follows the advice of the start and of the commands, and starts the node.
fn recover_tail(node: &mut Node) {
    let checked = storage(&["check"], node);
    assert!(
        checked.code == Some(1)
            && checked.stdout.contains("keeps the other data")
            && !checked.stdout.contains("--lose-all"),
        "{checked:?}"
    );
    let planned = storage(&["recover"], node);
    assert!(
        planned.code == Some(1) && planned.stdout.contains("may be lost"),
        "{planned:?}"
    );
    let refusal = node.refused();
    assert!(
        refusal.status.code() == Some(2)
            && refusal.stderr.contains("`troupemq storage recover`")
            && !refusal.stderr.contains("--lose-all"),
        "{refusal:?}"
    );
    let recovered = storage(&["recover", "--yes"], node);
    assert!(
        recovered.code == Some(0) && recovered.stdout.contains("may be lost"),
        "{recovered:?}"
    );
    node.start();
}

/// The state is newer than the log, and has seen a later term.
#[tokio::test]
async fn a_single_node_with_an_older_copy_of_its_log_keeps_its_data() {
    let _permit = acquire(Weight::Node);
    let mut node = single_node_with_a_queue().await;
    assert!(node.stop().success());
    let wal = node.data().join("wal");
    let segments = super::tree(&wal).into_iter().skip(1);
    let older: Vec<_> = segments.map(|it| (fs::read(&it).unwrap(), it)).collect();
    for number in 10..13 {
        node.start();
        queue(node.mqtt(), number..number + 1).await;
        assert!(node.stop().success());
    }
    fs::remove_dir_all(&wal).unwrap();
    fs::create_dir(&wal).unwrap();
    for (bytes, path) in older {
        fs::write(path, bytes).unwrap();
    }
    fs::write(node.data().join("log-summary"), "").unwrap();
    recover_tail(&mut node);
    assert_keeps(&mut node, 0..10, 13).await;
}

/// Asserts that the queue begins with `kept`, and keeps a further message through a crash. Any
/// message in between must be one of the lost tail that the state has kept.
async fn assert_keeps(node: &mut Node, kept: Range<usize>, next: usize) {
    queue(node.mqtt(), next..next + 1).await;
    node.kill();
    node.start();
    let mut client = Client::connect(node.mqtt(), &super::consumer("queue")).await;
    for number in kept.clone() {
        assert!(
            client.message().await.payload == payload(number, LEN),
            "{number}"
        );
    }
    let mut rest = kept.end..=next;
    loop {
        let received = client.message().await.payload;
        let number = rest.find(|number| received == payload(*number, LEN));
        if number.expect("a later message") == next {
            return;
        }
    }
}

#[tokio::test]
async fn a_single_node_refuses_to_start_and_names_the_command() {
    let _permit = acquire(Weight::Node);
    let mut node = single_node_with_a_queue().await;
    node.kill();
    cut_log_at(&node, 5);
    recover_tail(&mut node);
    assert_keeps(&mut node, 0..5, 10).await;
}
