//! Gives each kind of file in the data directory each kind of fault, on a single node and on one of
//! three. The kinds come from a listing of the directory, so a new one is tested too.
//!
//! A member must end with all data and no damage. A single node may also name the damage and stop,
//! or give up queued messages and count them. No node may ever deliver an old or wrong value.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use troupemq_mqtt::QoS;

use super::faults::{Fault, allow_bad_sectors, content, find_bytes};
use super::lost_tail::wait_for_three_voters;
use super::refill::{restore, snapshot};
use super::repair::storage_check;
use super::{consumer, create_session, payload, tree};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON, http, ports, program, script, wait};

const QUEUED: usize = 20;
const QUEUED_BYTES: usize = 10_000;
const RETAINED: usize = 60;

/// A number below `end` that depends only on `what` and on `TROUPEMQ_FAULTS_SEED`.
fn draw(what: impl Hash, end: usize) -> usize {
    let seed = std::env::var("TROUPEMQ_FAULTS_SEED").ok();
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, what));
    usize::try_from(hash % end.max(1) as u64).unwrap()
}

/// A retained value. Small ones go to tables and large ones to blob files. The second round replaces
/// or deletes each of the first.
fn retained(number: usize, round: usize) -> Vec<u8> {
    if round == 2 && number.is_multiple_of(5) {
        return Vec::new();
    }
    payload(1_000 * round + number, [3_000, 50_000][number % 2])
}

/// Fills the nodes and stops them.
async fn fill(nodes: &mut [Node]) {
    let node = &nodes[0];
    // A trace recording creates the files of the admin services.
    let trace = serde_json::json!({"traceRecording": {
        "name": "logins", "events": ["MQTT_MESSAGE_CONNECT"],
        "startAt": "2020-01-01T00:00:00Z", "endAt": "2999-01-01T00:00:00Z",
    }});
    let created = Api::of(node)
        .post("management/trace-recordings", &trace)
        .await;
    assert_eq!(created.0, 201, "{created:?}");
    create_session(node.mqtt(), "queue").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for round in [1, 2] {
        for number in 0..RETAINED {
            publisher
                .publish_retained(
                    &format!("kept/{number}"),
                    &retained(number, round),
                    QoS::AtLeastOnce,
                )
                .await;
        }
        wait::until("the idle node has written its tables", 3 * SOON, || {
            find_bytes(&node.data().join("state/keyspaces"), &retained(1, round)).pop()
        });
    }
    for number in 0..QUEUED {
        publisher
            .publish("queue", &payload(number, QUEUED_BYTES), QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
    for node in nodes {
        assert!(node.stop().success());
    }
}

/// The largest file of each kind. Names that differ only in numbers are of one kind, except for
/// those of the engine's own keyspace.
fn files_by_kind(data: &Path) -> BTreeMap<String, PathBuf> {
    let mut files = tree(data);
    files.retain(|path| path.is_file() && !is_old_manifest(path));
    files.sort_by_cached_key(|path| content(path).len());
    let kind = |path: &Path| {
        let name = path.strip_prefix(data).unwrap().to_str().unwrap();
        // The name of a trace ends with a random id.
        let name = name.split_inclusive("logins").next().unwrap();
        name.replace("/0/", "/catalog/")
            .replace(char::is_numeric, "")
    };
    let kinds: BTreeMap<_, _> = files.into_iter().map(|path| (kind(&path), path)).collect();
    for expected in [
        "wal/.seg",
        "state/keyspaces//tables/",
        "state/keyspaces//blobs/",
    ] {
        assert!(kinds.contains_key(expected), "{expected}: {kinds:?}");
    }
    kinds
}

/// Whether this is a manifest that the file `current` no longer names.
fn is_old_manifest(path: &Path) -> bool {
    let current = content(&path.with_file_name("current"));
    current.first_chunk().is_some_and(|id| {
        !path.ends_with("current") && !path.ends_with(format!("v{}", u64::from_le_bytes(*id)))
    })
}

/// Damages the first node in at most `cases_max` ways, each time from the same data.
async fn try_cases(nodes: &mut [Node], faults: &[Fault], cases_max: usize) {
    fill(nodes).await;
    allow_bad_sectors(&mut nodes[0]);
    let kinds = files_by_kind(&nodes[0].data());
    let mut cases: Vec<_> = faults
        .iter()
        .flat_map(|fault| {
            kinds
                .iter()
                .map(move |(kind, path)| (format!("{fault:?} in {kind}"), fault, path))
        })
        .collect();
    // A short sample is drawn from the files that hold messages.
    cases.sort_by_key(|(name, ..)| {
        let holds_messages = [".seg", ".jnl", "tables", "blobs"]
            .iter()
            .any(|it| name.contains(it));
        (!holds_messages, draw((name, nodes.len()), usize::MAX))
    });
    for (name, fault, path) in cases.into_iter().take(cases_max) {
        let copies: Vec<PathBuf> = nodes.iter().map(snapshot).collect();
        let at = draw(&name, content(path).len());
        println!("{name}: byte {at} of {}", path.display());
        fault.apply(path, at as u64);
        match nodes {
            [single] => assert_right_or_refused(single).await,
            _ => assert_repaired(nodes).await,
        }
        for (node, copy) in nodes.iter().zip(copies) {
            restore(node, &copy);
        }
    }
}

async fn assert_right_or_refused(node: &mut Node) {
    let check = storage_check(node);
    node.launch();
    let mut received = BTreeSet::new();
    let has_ended = wait::until_async("the node serves or ends", 3 * SOON, async || {
        if node.has_ended() {
            return Some(true);
        }
        read_all(node, &mut received).await.map(|()| false)
    })
    .await;
    println!(
        "  has ended: {has_ended}, queued messages: {}",
        received.len()
    );
    if has_ended {
        assert!(!node.wait_ended().success());
        let log = node.stderr();
        assert!(
            log.contains(" is damaged at ") && log.contains("troupemq storage "),
            "{log}"
        );
    } else {
        node.kill();
    }
    let is_reported = check.code == Some(1) && check.stdout.contains("damaged");
    let is_harmless = check.code == Some(0) && !has_ended && received.len() == QUEUED;
    assert!(is_reported || is_harmless, "{check:?}");
}

async fn assert_repaired(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::launch);
    let node = &mut nodes[0];
    wait::until("the node is ready and finds no damage", 5 * SOON, || {
        assert!(!node.has_ended());
        let is_checked = metric(node, "checks_total")? >= 1.0 && metric(node, "damaged")? == 0.0;
        (is_checked && node.is_up()).then_some(())
    });
    let mut received = BTreeSet::new();
    assert_eq!(read_all(node, &mut received).await, Some(()));
    assert_eq!(received.len(), QUEUED);
    assert!(node.stop().success());
    let check = storage_check(node);
    assert_eq!(check.code, Some(0), "{check:?}");
    nodes[1..].iter_mut().for_each(Node::kill);
}

/// `None` while the node restarts.
fn metric(node: &Node, name: &str) -> Option<f64> {
    let (_, page) = http::get(node.http(), "/metrics")?;
    http::samples(&page)
        .get(&format!("troupemq_storage_{name}"))
        .copied()
}

/// Asserts that the retained messages are right, and receives each queued message that is not
/// counted as lost. `None` if the node does not serve until the end.
async fn read_all(node: &Node, received: &mut BTreeSet<usize>) -> Option<()> {
    node.is_up().then_some(())?;
    let mut reader = Client::try_connect(node.mqtt(), &Options::v5("reader"))
        .await
        .ok()?;
    // A deleted message that has come back would arrive in place of the next one.
    for number in 0..RETAINED {
        reader
            .try_subscribe(&format!("kept/{number}"), QoS::AtLeastOnce)
            .await
            .ok()?;
        let expected = retained(number, 2);
        assert!(
            expected.is_empty() || reader.try_message(SOON).await.ok()?.payload == expected,
            "kept/{number}"
        );
    }
    let mut client = Client::try_connect(node.mqtt(), &consumer("queue"))
        .await
        .ok()?;
    assert!(client.session_present());
    wait::until_async("each message arrives or is counted", SOON, async || {
        while received.len() < QUEUED
            && let Ok(message) = client.try_message(QUIET).await
        {
            let number = (0..QUEUED).find(|it| message.payload == payload(*it, QUEUED_BYTES));
            received.insert(number.expect("the payload was published"));
        }
        match (client.try_ping().await, metric(node, "lost_messages_total")) {
            (Ok(()), Some(lost)) => (lost >= (QUEUED - received.len()) as f64).then_some(Some(())),
            _ => Some(None),
        }
    })
    .await
}

async fn on_a_single_node(faults: &[Fault], cases_max: usize) {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        mqtt_port: ports::reserve(),
        http_port: ports::reserve(),
        ..Config::default()
    };
    api::enable(&mut config);
    try_cases(&mut [Node::ready(config)], faults, cases_max).await;
}

async fn on_one_node_of_three(faults: &[Fault], cases_max: usize) {
    let mut trio = Trio::ready_with(Weight::Cluster, api::enable);
    trio.nodes.iter().for_each(wait_for_three_voters);
    try_cases(&mut trio.nodes, faults, cases_max).await;
}

#[tokio::test]
async fn a_single_node_with_a_damaged_file_serves_right_values_or_names_the_damage() {
    on_a_single_node(&Fault::ALL, 6).await;
}

#[tokio::test]
async fn a_member_with_a_damaged_file_ends_with_all_data() {
    on_one_node_of_three(&Fault::ALL, 1).await;
}

#[tokio::test]
async fn a_log_that_ends_in_a_bad_sector_continues_in_a_new_file() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    node.stop();
    let log = node.data().join("log/event.log");
    fs::create_dir_all(log.parent().unwrap()).unwrap();
    fs::write(&log, "an earlier line\n").unwrap();
    Fault::BadSector.apply(&log, 0);
    allow_bad_sectors(&mut node);
    node.start();
    create_session(node.mqtt(), "later-client").await;
    wait::until("the event is logged", SOON, || {
        memchr::memmem::find(&content(&log), b"later-client")
    });
    assert!(log.with_file_name("event-1.log").exists());
}

#[test]
fn the_offline_check_does_not_take_a_lack_of_permission_for_damage() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    node.stop();
    let segment = tree(&node.data().join("wal")).into_iter().max().unwrap();
    let others = ["flushed", "state/version", "state/keyspaces/0/tables"];
    for path in others
        .map(|name| node.data().join(name))
        .iter()
        .chain([&segment])
    {
        let before = fs::metadata(path).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o000)).unwrap();
        let mut command = Command::new("env");
        if before.uid() == 0 {
            command.args(["setpriv", "--bounding-set=-all", "--inh-caps=-all"]);
        }
        command.arg(program()).args(["storage", "check", "--data"]);
        let check = script::run(command.arg(node.data()), SOON);
        fs::set_permissions(path, before.permissions()).unwrap();
        let expected = format!("{}: Permission denied", path.display());
        assert!(
            check.code == Some(2) && check.stderr.contains(&expected),
            "{check:?}"
        );
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn each_fault_in_each_file_of_a_single_node() {
        on_a_single_node(&Fault::ALL, usize::MAX).await;
    }

    #[tokio::test]
    async fn a_flipped_bit_in_each_file_of_a_member() {
        on_one_node_of_three(&[Fault::FlippedBit], usize::MAX).await;
    }

    #[tokio::test]
    async fn a_zeroed_sector_in_each_file_of_a_member() {
        on_one_node_of_three(&[Fault::ZeroedSector], usize::MAX).await;
    }

    #[tokio::test]
    async fn a_bad_sector_in_each_file_of_a_member() {
        on_one_node_of_three(&[Fault::BadSector], usize::MAX).await;
    }

    #[tokio::test]
    async fn a_cut_of_each_file_of_a_member() {
        on_one_node_of_three(&[Fault::Cut], usize::MAX).await;
    }

    #[tokio::test]
    async fn the_deletion_of_each_file_of_a_member() {
        on_one_node_of_three(&[Fault::Deletion], usize::MAX).await;
    }
}
