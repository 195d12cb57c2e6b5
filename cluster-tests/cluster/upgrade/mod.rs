//! Upgrades: data directories of released versions open, and a cluster upgrades node by node.
//!
//! Each folder of `fixtures/` was written through `make_the_fixture` by the commit that its README
//! names. Fixtures are never regenerated.

mod dead_member;
mod long_queues;
mod upgrade_backlogs;
mod upgrade_copies;
mod upgrade_records;
mod upgrade_services;
mod workers;

use std::assert_matches;
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use troupemq_mqtt::packet::{Publish, PublishAck};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::roamer::Roamer;
use crate::harness::script::{self, Finished};
use crate::harness::trio::{Trio, alive};
use crate::harness::{SOON, program, repository, wait};
use crate::integrations::webhook::receiver::Receiver;

/// A Will Delay Interval in seconds: longer than making the fixture takes, shorter than it is old
/// when it is used.
const WILL_DELAY_S: u32 = 20;
const LARGE_BYTES: usize = 1_500_000;
const QUEUED: usize = 20;
const WORK: usize = 10;
const TOOL: Duration = Duration::from_secs(60);
/// The cluster version rises one minute after the last node was upgraded.
const VERSION_RAISED: Duration = Duration::from_secs(150);
const VOTES_AGAIN: Duration = Duration::from_secs(60);
const BACKUP: &str = "cluster.backup";

pub(crate) fn fixture(name: &str) -> PathBuf {
    repository().join("cluster-tests/fixtures").join(name)
}

/// The shards of the fixtures before `f9ac5ac6`.
pub(crate) fn six_shards(config: &mut Config) {
    config.cluster.as_mut().expect("a cluster").shards = 6;
}

/// A session that outlives the fixture.
pub(crate) fn lasting(client_id: &str) -> Options {
    Options::v5(client_id).clean_start(false).expiry(u32::MAX)
}

/// Compresses to little, and no part of it can be missing unnoticed.
fn large() -> Vec<u8> {
    (0..LARGE_BYTES)
        .map(|at| u8::try_from(at / 1_000 % 251).unwrap())
        .collect()
}

/// What `served` expects, but for what the other half puts on top.
async fn fill_first_half(trio: &Trio) {
    for (node, filter, options) in [
        (0, "kept/#", lasting("keeper")),
        (1, "kept/#", Options::v3("keeper-3").clean_start(false)),
        (2, "$share/crew/work/#", lasting("worker")),
        (0, "wills/#", lasting("watcher")),
        (1, "half/#", lasting("half")),
        (2, "released/#", lasting("released")),
    ] {
        let mut client = Client::connect(trio.mqtt(node), &options).await;
        client.subscribe(filter, QoS::ExactlyOnce).await;
        client.disconnect().await;
    }
    let mut publisher = Client::connect(trio.mqtt(2), &Options::v5("publisher")).await;
    publisher
        .publish_retained("retained/1", b"before", QoS::AtLeastOnce)
        .await;
    publisher
        .publish_retained("retained/gone", b"before", QoS::AtLeastOnce)
        .await;
    publisher
        .publish("kept/first", b"first", QoS::AtLeastOnce)
        .await;
    publisher.disconnect().await;
}

/// Uses only the first two nodes.
async fn fill_second_half(trio: &Trio) {
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    for number in 0..QUEUED {
        let qos = if number % 2 == 0 {
            QoS::AtLeastOnce
        } else {
            QoS::ExactlyOnce
        };
        publisher
            .publish("kept/queued", format!("queued {number}").as_bytes(), qos)
            .await;
    }
    publisher
        .publish("kept/large", &large(), QoS::AtLeastOnce)
        .await;
    for number in 0..WORK {
        publisher
            .publish(
                "work/x",
                format!("work {number}").as_bytes(),
                QoS::AtLeastOnce,
            )
            .await;
    }
    publisher
        .publish_retained("retained/1", b"retained 1", QoS::AtLeastOnce)
        .await;
    publisher
        .publish_retained("retained/2", b"retained 2", QoS::ExactlyOnce)
        .await;
    publisher
        .publish_retained("retained/gone", b"", QoS::AtLeastOnce)
        .await;
    publisher
        .publish("half/x", b"unacknowledged", QoS::AtLeastOnce)
        .await;
    publisher
        .publish("released/x", b"released", QoS::ExactlyOnce)
        .await;
    publisher.disconnect().await;

    // Delivered and not acknowledged.
    let mut half = Client::connect(trio.mqtt(1), &lasting("half").manual_ack()).await;
    assert_eq!(half.message().await.packet_id.map(|id| id.get()), Some(1));
    // Received by the client up to PUBREC; it does not answer PUBREL.
    let mut released = Client::connect(trio.mqtt(0), &lasting("released").manual_ack()).await;
    let id = released.message().await.packet_id.expect("QoS 2");
    assert_eq!(id.get(), 1);
    released
        .send(&Packet::Pubrec(PublishAck::new(id, ReasonCode::Success)))
        .await
        .unwrap();
    assert_matches!(released.next_packet(SOON).await, Ok(Packet::Pubrel(_)));
    // Received from the client up to PUBREC; it has sent no PUBREL.
    let mut sender = Client::connect(trio.mqtt(0), &lasting("sender")).await;
    sender
        .start_publish(publish("kept/once", b"once", QoS::ExactlyOnce))
        .await
        .unwrap();
    assert_matches!(sender.next_packet(SOON).await, Ok(Packet::Pubrec(_)));
    // A Will that waits.
    let mortal = Client::connect(
        trio.mqtt(1),
        &lasting("mortal").will("wills/mortal", "died", WILL_DELAY_S),
    )
    .await;
    for client in [half, released, sender, mortal] {
        client.reset();
    }
    // Until the nodes have seen the resets.
    Client::connect(trio.mqtt(0), &Options::v5("last"))
        .await
        .ping()
        .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
}

/// All that was filled in is there, once, and in order. Uses it up.
async fn served(trio: &Trio) {
    for (node, options) in [
        (1, lasting("keeper")),
        (2, Options::v3("keeper-3").clean_start(false)),
    ] {
        let mut client = Client::connect(trio.mqtt(node), &options).await;
        assert!(client.session_present(), "{}", options.client_id());
        let mut expected: Vec<(String, Vec<u8>)> =
            vec![("kept/first".to_owned(), b"first".to_vec())];
        expected.extend((0..QUEUED).map(|number| {
            (
                "kept/queued".to_owned(),
                format!("queued {number}").into_bytes(),
            )
        }));
        expected.push(("kept/large".to_owned(), large()));
        expected.push(("kept/once".to_owned(), b"once".to_vec()));
        for (topic, payload) in expected {
            let message = client.message().await;
            assert!(
                (&*message.topic, &*message.payload) == (&topic, &payload),
                "{topic}: {} bytes of {}",
                message.payload.len(),
                message.topic
            );
        }
        client.nothing().await;
        client.disconnect().await;
    }
    let mut worker = Client::connect(trio.mqtt(0), &lasting("worker")).await;
    let mut work = Vec::new();
    for _ in 0..WORK {
        work.push(worker.text().await);
    }
    assert_eq!(
        work,
        (0..WORK)
            .map(|number| format!("work {number}"))
            .collect::<Vec<_>>()
    );
    worker.disconnect().await;

    let mut late = Client::connect(trio.mqtt(1), &Options::v5("late")).await;
    late.subscribe("retained/#", QoS::ExactlyOnce).await;
    let mut retained = vec![late.text().await, late.text().await];
    retained.sort();
    assert_eq!(retained, ["retained 1", "retained 2"]);
    late.nothing().await;

    let mut half = Client::connect(trio.mqtt(0), &lasting("half")).await;
    let again = half.message().await;
    assert_eq!(
        (
            &*again.payload,
            again.packet_id.map(|id| id.get()),
            again.dup
        ),
        (&b"unacknowledged"[..], Some(1), true)
    );
    half.disconnect().await;

    let mut released = Client::connect(trio.mqtt(2), &lasting("released").manual_ack()).await;
    match released.next_packet(SOON).await {
        Ok(Packet::Pubrel(release)) => assert_eq!(release.packet_id.get(), 1),
        other => panic!("not the PUBREL that was not answered: {other:?}"),
    }
    released.disconnect().await;

    let mut watcher = Client::connect(trio.mqtt(2), &lasting("watcher")).await;
    assert_eq!(watcher.text().await, "died");
    watcher.nothing().await;

    // The message is known: a resend of it is acknowledged and goes to nobody.
    let mut sender = Client::connect(trio.mqtt(2), &lasting("sender")).await;
    assert!(sender.session_present());
    let packet = sender
        .session
        .start(publish("kept/once", b"once", QoS::ExactlyOnce));
    let id = packet.packet_id.expect("QoS 2");
    assert_eq!(id.get(), 1);
    sender
        .send(&Packet::Publish(Box::new(Publish {
            dup: true,
            ..packet
        })))
        .await
        .unwrap();
    assert_matches!(sender.next_packet(SOON).await, Ok(Packet::Pubrec(_)));
    sender
        .send(&Packet::Pubrel(PublishAck::new(id, ReasonCode::Success)))
        .await
        .unwrap();
    assert_matches!(sender.next_packet(SOON).await, Ok(Packet::Pubcomp(_)));
    let mut keeper = Client::connect(trio.mqtt(0), &lasting("keeper")).await;
    keeper.nothing().await;
    keeper.disconnect().await;
}

/// This version opens the data directories that the previous release wrote.
#[tokio::test]
async fn directories_of_the_release_before_are_served() {
    fixture_is_served("format-2").await;
}

#[tokio::test]
async fn directories_of_commit_5cd2421_are_served() {
    fixture_is_served("protocol-4").await;
}

#[tokio::test]
async fn directories_of_protocol_5_are_served() {
    upgrade_records::served(&fixture_is_served("protocol-5").await, 0).await;
}

#[tokio::test]
async fn directories_of_commit_f9ac5ac6_are_served() {
    directories_are_served("f9ac5ac6").await;
}

#[tokio::test]
async fn the_backup_of_commit_f9ac5ac6_is_restored() {
    backup_is_restored("f9ac5ac6").await;
}

#[tokio::test]
async fn directories_of_commit_94c5fd8c_are_served() {
    directories_are_served("94c5fd8c").await;
}

#[tokio::test]
async fn the_backup_of_commit_94c5fd8c_is_restored() {
    backup_is_restored("94c5fd8c").await;
}

#[tokio::test]
async fn directories_of_commit_c9333376_are_served() {
    directories_are_served("c9333376").await;
}

#[tokio::test]
async fn the_backup_of_commit_c9333376_is_restored() {
    backup_is_restored("c9333376").await;
}

#[tokio::test]
async fn directories_of_commit_7343710e_are_served() {
    directories_are_served("7343710e").await;
}

#[tokio::test]
async fn the_backup_of_commit_7343710e_is_restored() {
    backup_is_restored("7343710e").await;
}

#[tokio::test]
async fn directories_of_commit_d861e295_are_served() {
    directories_are_served("d861e295").await;
}

#[tokio::test]
async fn the_backup_of_commit_d861e295_is_restored() {
    backup_is_restored("d861e295").await;
}

#[tokio::test]
async fn directories_of_commit_8f300884_are_served() {
    upgrade_copies::served(&directories_are_served("8f300884").await).await;
}

#[tokio::test]
async fn the_backup_of_commit_8f300884_is_restored() {
    upgrade_copies::served(&backup_is_restored("8f300884").await).await;
}

#[tokio::test]
async fn directories_of_protocol_12_are_served() {
    let trio = directories_are_served("protocol-12").await;
    upgrade_copies::served(&trio).await;
    upgrade_backlogs::served(&trio).await;
}

#[tokio::test]
async fn the_backup_of_protocol_12_is_restored() {
    let trio = backup_is_restored("protocol-12").await;
    upgrade_copies::served(&trio).await;
    upgrade_backlogs::served(&trio).await;
}

#[tokio::test]
async fn directories_of_protocol_11_are_served() {
    upgrade_copies::served(&directories_are_served("protocol-11").await).await;
}

#[tokio::test]
async fn the_backup_of_protocol_11_is_restored() {
    upgrade_copies::served(&backup_is_restored("protocol-11").await).await;
}

#[tokio::test]
async fn directories_of_protocol_8_are_served() {
    directories_are_served("protocol-8").await;
}

#[tokio::test]
async fn the_backup_of_protocol_8_is_restored() {
    backup_is_restored("protocol-8").await;
}

#[tokio::test]
async fn directories_of_protocol_7_are_served() {
    directories_are_served("protocol-7").await;
}

#[tokio::test]
async fn the_backup_of_protocol_7_is_restored() {
    backup_is_restored("protocol-7").await;
}

#[tokio::test]
async fn directories_with_record_format_4_are_served() {
    directories_are_served("record-4").await;
}

#[tokio::test]
async fn the_backup_of_record_format_4_is_restored() {
    backup_is_restored("record-4").await;
}

#[tokio::test]
async fn directories_with_a_write_ahead_log_are_served() {
    directories_are_served("wal-1").await;
}

#[tokio::test]
async fn the_backup_of_a_write_ahead_log_is_restored() {
    backup_is_restored("wal-1").await;
}

async fn fixture_is_served(name: &str) -> Trio {
    let mut trio = Trio::new(Weight::Cluster, six_shards);
    start_from(name, &mut trio);
    served(&trio).await;
    trio
}

/// The configuration has no number of shards, so the nodes must keep that of the fixture.
async fn directories_are_served(name: &str) -> Trio {
    let receiver = Receiver::start(|_| (204, ""));
    let mut trio = Trio::new(Weight::Cluster, |config| {
        upgrade_services::enable(config, &receiver)
    });
    start_from(name, &mut trio);
    everything_is_served(&trio, &receiver, 0).await;
    trio
}

async fn backup_is_restored(name: &str) -> Trio {
    let receiver = Receiver::start(|_| (204, ""));
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        upgrade_services::enable(config, &receiver)
    });
    tool(
        backup(&program(), &trio.nodes[0])
            .arg("restore")
            .arg(fixture(name).join(BACKUP)),
    );
    // A backup has the queued page of a subscription's retained messages, but not the position of
    // the next.
    everything_is_served(&trio, &receiver, upgrade_records::PAGE).await;
    trio
}

/// Checks all that `make_the_fixture` stores, except for `upgrade_copies` and `upgrade_backlogs`.
async fn everything_is_served(trio: &Trio, receiver: &Receiver, retained_repeats_max: usize) {
    served(trio).await;
    upgrade_records::served(trio, retained_repeats_max).await;
    upgrade_services::served(trio, receiver).await;
}

fn backup(program: &Path, node: &Node) -> Command {
    let mut command = Command::new(program);
    command.args(["backup", "--url", &Api::of(node).base]);
    command
}

/// Starts the nodes on the directories of a fixture.
pub(crate) fn start_from(name: &str, trio: &mut Trio) {
    for node in &trio.nodes {
        unpack(name, node);
        let checked = storage(&["check"], node);
        assert!(
            checked.code == Some(0) && checked.stdout.contains("nothing is damaged"),
            "{checked:?}"
        );
    }
    trio.start_all();
}

pub(crate) fn unpack(name: &str, node: &Node) {
    let archive = fixture(name).join(format!("{}.tar.gz", node.name));
    fs::create_dir_all(node.data()).unwrap();
    tool(
        Command::new("tar")
            .arg("-xzf")
            .arg(&archive)
            .arg("-C")
            .arg(node.data()),
    );
}

/// `troupemq storage ..` for a node that is stopped.
pub(crate) fn storage(arguments: &[&str], node: &Node) -> Finished {
    script::run(
        Command::new(program())
            .arg("storage")
            .args(arguments)
            .arg("--data")
            .arg(node.data()),
        TOOL,
    )
}

/// Waits until a node that was filled again is a voter of every group: until then the others alone
/// make the majorities.
pub(crate) fn votes_again(asked: &Node, name: &str) {
    wait::until(&format!("{name} votes again"), VOTES_AGAIN, || {
        let finished = script::run(
            Command::new(program())
                .args(["cluster", "status", "--json", "--data"])
                .arg(asked.data()),
            TOOL,
        );
        let status: serde_json::Value = serde_json::from_str(&finished.stdout).ok()?;
        let groups = status["groups"].as_array()?;
        let votes = |group: &serde_json::Value| {
            group["voters"]
                .as_array()
                .is_some_and(|all| all.iter().any(|voter| voter == name))
        };
        // Halfway through the change it is among the voters, and the others cannot yet do without
        // one of them.
        (!groups.is_empty()
            && groups
                .iter()
                .all(|group| votes(group) && group["changing"] != true))
        .then_some(())
    });
}

#[track_caller]
fn tool(command: &mut Command) {
    let finished = script::run(command, TOOL);
    assert_eq!(finished.code, Some(0), "{finished:?}");
}

/// Fills three nodes, takes a backup, and kills them. The last node stops halfway, so that it has
/// to apply the release's log entries when it starts. The others keep their logs while it is away.
///
/// Run it once per release: `make fixture NAME=name TROUPEMQ_OLD_BIN=program`.
#[tokio::test]
#[ignore = "makes cluster-tests/fixtures"]
async fn make_the_fixture() {
    let folder = fixture(
        &std::env::var("TROUPEMQ_FIXTURE").expect("TROUPEMQ_FIXTURE names the new fixture"),
    );
    assert!(
        !folder.exists(),
        "{} exists; fixtures are never regenerated",
        folder.display()
    );
    let old = old_program();
    let receiver = Receiver::start(|_| (503, ""));
    let mut trio = Trio::new(Weight::Cluster, |config| {
        upgrade_services::enable(config, &receiver)
    });
    trio.nodes
        .iter_mut()
        .for_each(|node| node.program = Some(old.clone()));
    trio.start_all();
    fill_first_half(&trio).await;
    upgrade_records::fill(&trio).await;
    upgrade_services::fill_first_half(&trio).await;
    upgrade_backlogs::fill_first_half(&trio).await;
    upgrade_backlogs::fill_long_queue(&trio).await;
    upgrade_backlogs::end_long_queue(&trio).await;
    assert!(trio.nodes[2].stop().success());
    let two_serve = || {
        trio.nodes[..2]
            .iter()
            .all(|node| node.is_up() && alive(node) == 2)
            .then_some(())
    };
    wait::until("two nodes serve", SOON, two_serve);
    upgrade_copies::fill(&trio).await;
    upgrade_backlogs::fill_second_half(&trio).await;
    upgrade_services::fill_second_half(&trio).await;
    let _group_member = upgrade_services::join_store_group(&trio);
    let _lease_holder = upgrade_services::lease(&trio).await;
    fill_second_half(&trio).await;
    wait::until("two nodes serve", SOON, two_serve);
    let file = trio.nodes[0].data().join("..").join(BACKUP);
    tool(
        backup(&old, &trio.nodes[0])
            .args(["create", "--output"])
            .arg(&file),
    );
    trio.nodes[..2].iter_mut().for_each(Node::kill);
    fs::remove_dir_all(trio.nodes[0].data().join("backup")).unwrap();
    fs::create_dir_all(&folder).unwrap();
    fs::copy(file, folder.join(BACKUP)).unwrap();
    trio.nodes.iter().for_each(|node| pack(node, &folder));
}

/// Archives the data directory of a node that has ended.
pub(crate) fn pack(node: &Node, folder: &Path) {
    for file in ["lock", "ballast"] {
        let path = node.data().join(file);
        if path.exists() {
            fs::remove_file(path).unwrap();
        }
    }
    let archive = folder.join(format!("{}.tar.gz", node.name));
    tool(
        Command::new("tar")
            .arg("-I")
            .arg("gzip -9n")
            .arg("-cSf")
            .arg(&archive)
            .arg("-C")
            .arg(node.data())
            .arg("."),
    );
}

pub(crate) fn old_program() -> PathBuf {
    let path = std::env::var_os("TROUPEMQ_OLD_BIN")
        .map(PathBuf::from)
        .filter(|path| Path::exists(path));
    path.expect("TROUPEMQ_OLD_BIN names the program of a release")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn a_cluster_of_two_releases_loses_nothing_when_its_nodes_are_killed() {
    roll_under_load(&mut Trio::new(Weight::Cluster, |_| {}), async |_| {}, 6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn a_cluster_with_connectors_and_channels_is_rolled_under_load() {
    let mut receiver = Receiver::start(|_| (204, ""));
    receiver.stop();
    let mut trio = Trio::new(Weight::Cluster, |config| {
        upgrade_services::enable(config, &receiver)
    });
    let fill = async |trio: &Trio| {
        upgrade_records::fill(trio).await;
        upgrade_services::fill_first_half(trio).await;
        upgrade_services::fill_second_half(trio).await;
    };
    roll_under_load(&mut trio, fill, 0).await;
    receiver.listen();
    upgrade_records::served(&trio, 0).await;
    upgrade_services::served(&trio, &receiver).await;
}

#[tokio::test]
#[ignore = "needs the program of a release before the previous one in TROUPEMQ_OLD_BIN"]
async fn a_node_among_nodes_that_are_too_old_disturbs_none_and_can_be_rolled_back() {
    const BOTH_WAYS: &str = "upgrade release by release, or stop all nodes";
    let restart = |node: &mut Node, program| {
        assert!(node.stop().success());
        node.program = program;
        node.launch();
    };
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes
        .iter_mut()
        .for_each(|node| node.program = Some(old_program()));
    trio.start_all();
    fill_first_half(&trio).await;
    restart(&mut trio.nodes[2], None);
    wait::until("the new node names both ways", SOON, || {
        let status = trio.nodes[2].status()?;
        let reason = status["waiting_for"]["what"].as_str()?;
        reason.contains(BOTH_WAYS).then_some(())
    });
    let two_serve = |trio: &Trio| {
        trio.nodes[..2]
            .iter()
            .all(|it| it.is_up() && alive(it) == 2)
    };
    wait::until("two nodes serve", SOON, || two_serve(&trio).then_some(()));
    fill_second_half(&trio).await;
    assert!(two_serve(&trio) && !trio.nodes[2].is_up());
    assert!(trio.nodes[2].stderr().contains(BOTH_WAYS));
    let status = trio.nodes[2].status().unwrap().to_string();
    assert!(!status.contains("upgrade and start each"), "{status}");

    restart(&mut trio.nodes[2], Some(old_program()));
    trio.wait_ready_one(2);
    for node in &mut trio.nodes {
        node.kill();
        node.program = None;
    }
    trio.start_all();
    served(&trio).await;
}

/// Upgrades a cluster of a release node by node under load, which continues until the cluster
/// version has risen. `make test-upgrade` builds the releases and runs the tests that call this.
/// If the release has the current node protocol, one node is rolled back instead.
/// The nodes are killed in turn, `kills` times with one new node and `kills` times with two.
async fn roll_under_load(trio: &mut Trio, fill_more: impl AsyncFnOnce(&Trio), kills: usize) {
    let old = old_program();
    trio.nodes
        .iter_mut()
        .for_each(|node| node.program = Some(old.clone()));
    trio.start_all();
    let old_protocol = newest_protocol(&trio.nodes[0]);
    fill_more(trio).await;
    fill_first_half(trio).await;
    fill_second_half(trio).await;
    let mut subscriber = Roamer::connect(trio.all_mqtt(), 0, lasting("roamer")).await;
    subscriber
        .client()
        .await
        .subscribe("load", QoS::AtLeastOnce)
        .await;
    let addresses = trio.all_mqtt();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let load = tokio::spawn(async move { keep_publishing(addresses, stopped).await });
    let count = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&count);
    let wait_traffic = |when: &str| {
        let target = count.load(Ordering::Relaxed) + 100;
        wait::until(&format!("messages arrive {when}"), SOON, || {
            (count.load(Ordering::Relaxed) >= target).then_some(())
        });
    };
    let received = tokio::spawn(async move {
        let mut numbers = Vec::<u64>::new();
        let mut seen = HashSet::new();
        let mut quiet_since = Instant::now();
        while quiet_since.elapsed() < SOON {
            let Some(message) = subscriber.message(Duration::from_secs(1)).await else {
                continue;
            };
            quiet_since = Instant::now();
            let number = String::from_utf8_lossy(&message.payload)
                .parse()
                .expect("a number");
            if number == u64::MAX {
                break;
            }
            if seen.insert(number) {
                numbers.push(number);
                counted.fetch_add(1, Ordering::Relaxed);
            }
        }
        (numbers, seen, subscriber.wrongly_redelivered)
    });
    // Node 2 is rolled back once, while the other two run different releases.
    for (index, program) in [(1, None), (2, None), (2, Some(&old)), (2, None), (0, None)] {
        wait_traffic(&format!("before node {index} changes its program"));
        let node = &mut trio.nodes[index];
        assert!(node.stop().success());
        node.program = program.cloned();
        node.launch();
        trio.wait_ready_one(index);
        println!("node {index} rolled");
        let is_mixed = trio.nodes.iter().any(|node| node.program.is_some());
        for victim in (0..trio.nodes.len())
            .cycle()
            .take(if is_mixed { kills } else { 0 })
        {
            trio.nodes[victim].kill();
            wait_traffic(&format!("while node {victim} is down"));
            trio.nodes[victim].launch();
            trio.wait_ready_one(victim);
            wait_traffic(&format!("after node {victim} has returned"));
        }
    }
    if newest_protocol(&trio.nodes[0]) == old_protocol {
        for program in [Some(old), None] {
            assert!(trio.nodes[1].stop().success());
            trio.nodes[1].program = program;
            trio.nodes[1].launch();
            trio.wait_ready_one(1);
            wait_traffic("after a rollback, and after the next upgrade");
        }
    } else {
        wait::until("the cluster version is raised", VERSION_RAISED, || {
            trio.nodes
                .iter()
                .any(|node| node.stderr().contains("raising the cluster version"))
                .then_some(())
        });
        wait_traffic("after the cluster version was raised");
        // The raise is in effect once the previous release is refused. The restart also replays a
        // log that holds commands of both versions.
        assert!(trio.nodes[1].stop().success());
        let home = tempfile::tempdir().unwrap();
        let mut outdated = Node::within(home.path(), "outdated", trio.nodes[1].config.clone());
        outdated.program = Some(old);
        outdated.launch();
        wait::until("the previous release is refused", SOON, || {
            outdated
                .stderr()
                .contains("refused by the peer: protocol versions")
                .then_some(())
        });
        outdated.kill();
        trio.nodes[1].launch();
        trio.wait_ready_one(1);
        wait_traffic("after a restart with the new cluster version");
    }
    super::node_tls::wait_links_encrypted(trio);
    _ = stop.send(());
    let acknowledged = load.await.unwrap();
    let mut last = Client::connect(trio.mqtt(1), &Options::v5("last")).await;
    last.publish("load", u64::MAX.to_string().as_bytes(), QoS::AtLeastOnce)
        .await;
    let (numbers, seen, wrong) = received.await.unwrap();
    println!(
        "{} messages acknowledged, {} received",
        acknowledged.len(),
        numbers.len()
    );
    assert_eq!(wrong, Vec::<String>::new());
    let missing: Vec<u64> = acknowledged
        .iter()
        .copied()
        .filter(|number| !seen.contains(number))
        .collect();
    assert_eq!(missing, Vec::<u64>::new());
    assert!(numbers.is_sorted(), "in order of their first arrival");
    served(trio).await;
}

/// The highest node protocol that the node supports.
fn newest_protocol(node: &Node) -> u64 {
    wait::until("the node reports its protocol", SOON, || {
        let status = node.status()?;
        let mut members = status["members"].as_array()?.iter();
        members.find(|member| member["name"] == node.name)?["protocol"][1].as_u64()
    })
}

/// Publishes numbers, each until it is acknowledged by some node; returns those that were.
async fn keep_publishing(
    addresses: Vec<std::net::SocketAddr>,
    mut stopped: tokio::sync::oneshot::Receiver<()>,
) -> Vec<u64> {
    let options = Options::v5("load").clean_start(true);
    let mut acknowledged = Vec::new();
    let mut next = 0;
    let mut client = None;
    for number in 0.. {
        loop {
            if client.is_none() {
                next += 1;
                client = Client::try_connect(addresses[next % addresses.len()], &options)
                    .await
                    .ok();
            }
            let Some(connected) = &mut client else {
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let message = publish("load", number.to_string().as_bytes(), QoS::AtLeastOnce);
            match connected.try_publish(message).await {
                Ok(code) if !code.is_error() => break,
                _ => client = None,
            }
        }
        acknowledged.push(number);
        // Slow enough that the previous release's limit holds everything during a reconnect.
        tokio::time::sleep(Duration::from_millis(5)).await;
        if stopped.try_recv().is_ok() {
            break;
        }
    }
    acknowledged
}
