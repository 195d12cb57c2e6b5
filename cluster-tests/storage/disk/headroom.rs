//! Backups, event logs and traces give way to messages on a small volume.

use std::fs;
use std::ops::Range;

use serde_json::json;
use troupemq_mqtt::{QoS, ReasonCode};

use super::catch_up::recover;
use super::faults::Fault;
use super::reserve::{LONG_QUEUES, fill};
use super::volume::Volume;
use super::{MIB, create_session, drain, payload};
use crate::admin::backup::api::{self, BACKUPS, with_api};
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const SCHEDULE: &str = "<scheduled-backups><interval>1</interval></scheduled-backups>";
const LEN: usize = MIB / 10;

fn node_with(more: &str) -> Node {
    let mut config = Config::default();
    with_api(&mut config);
    config.more += more;
    Node::new(config)
}

async fn start(node: &mut Node) {
    node.start();
    create_session(node.mqtt(), "backend").await;
}

async fn store(node: &Node, numbers: Range<usize>) {
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in numbers {
        let code = publisher
            .publish("backend", &payload(number, LEN), QoS::AtLeastOnce)
            .await;
        assert_eq!(code, ReasonCode::Success, "message {number}");
    }
}

fn stop_and_schedule_weekly(node: &mut Node) {
    node.stop();
    node.config.more = node
        .config
        .more
        .replace("<interval>1<", "<interval>604800<");
}

fn restart_with_a_weekly_schedule(node: &mut Node) {
    stop_and_schedule_weekly(node);
    node.start();
}

fn wait_for_a_backup_after_a_deletion(node: &Node) {
    wait::until("a backup takes the place of an old one", 2 * SOON, || {
        let log = node.stderr();
        let (_, later) =
            log.split_once("deleted an old scheduled backup for lack of disk space")?;
        later.contains("the backup is complete").then_some(())
    });
}

#[tokio::test]
async fn old_scheduled_backups_give_way_to_the_next_one_and_to_messages() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with(SCHEDULE);
    let Some(_volume) = Volume::mount(&node, 96) else {
        return;
    };
    start(&mut node).await;
    store(&node, 0..120).await;
    wait_for_a_backup_after_a_deletion(&node);

    // From here on, only messages ask for space.
    restart_with_a_weekly_schedule(&mut node);
    let list = || api::json(&node, "GET", BACKUPS, b"", 200);
    let newest = list()["schedule"]["lastGoodAt"].take();
    store(&node, 120..480).await;
    drain(node.mqtt(), "backend", 0..480, LEN).await;
    let kept = list()["items"].take();
    let oldest = kept.as_array().unwrap().last().unwrap();
    assert_eq!(oldest["createdAt"], newest, "{kept}");
}

#[tokio::test]
async fn the_newest_good_backup_stays_and_later_damaged_ones_are_deleted() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with(SCHEDULE);
    let Some(volume) = Volume::mount(&node, 96) else {
        return;
    };
    start(&mut node).await;
    // Newest first. A stop can leave a later file that is not recorded.
    let four_recorded = |node: &Node| {
        wait::until("four backups are recorded", 3 * SOON, || {
            let list = api::json(node, "GET", BACKUPS, b"", 200);
            let files: Vec<_> = list["items"]
                .as_array()?
                .iter()
                .skip_while(|backup| backup["createdAt"] != list["schedule"]["lastGoodAt"])
                .filter(|backup| backup["state"] == "COMPLETED")
                .map(|backup| {
                    node.data()
                        .join(format!("backup/{}.backup", api::id_of(backup)))
                })
                .collect();
            files.first_chunk::<4>().cloned()
        })
    };
    four_recorded(&node);
    restart_with_a_weekly_schedule(&mut node);
    let [flipped, cut, good, old] = four_recorded(&node);
    // This is in the checksum, so the file still opens.
    Fault::FlippedBit.apply(&flipped, fs::metadata(&flipped).unwrap().len() - 24);
    Fault::Cut.apply(&cut, 30);

    volume.fill_except(17 * MIB);
    wait::until("the node has deleted all that it may", SOON, || {
        node.stderr()
            .contains("that you no longer need")
            .then_some(())
    });
    assert_eq!(
        [flipped, cut, good, old].map(|path| path.exists()),
        [false, false, true, false]
    );
}

#[tokio::test]
async fn an_old_scheduled_backup_gives_way_to_the_refill_of_an_empty_replica() {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.mqtt = LONG_QUEUES.to_owned();
        config.more += SCHEDULE;
    });
    let volumes = trio.nodes.iter().map(|node| Volume::mount(node, 48));
    let Some(volumes) = volumes.collect::<Option<Vec<_>>>() else {
        return;
    };
    trio.start_all();
    let backups = |node: &Node| {
        let mut files: Vec<_> = fs::read_dir(node.data().join("backup"))
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_some_and(|it| it == "backup"))
            .collect();
        files.sort();
        files
    };
    // The last file may not be recorded yet.
    let owner = wait::until("a node has three backups", 3 * SOON, || {
        trio.nodes.iter().position(|node| backups(node).len() >= 3)
    });
    trio.nodes.iter_mut().for_each(stop_and_schedule_weekly);
    trio.start_all();
    trio.nodes[owner].stop();
    let peer = &trio.nodes[(owner + 1) % 3];
    create_session(peer.mqtt(), "large").await;
    fill((peer.mqtt(), peer.http()), "large".to_owned(), 100_000, 4).await;

    let node = &mut trio.nodes[owner];
    recover(node, &["--delete"]);
    let files = backups(node);
    // The oldest file leaves more than the reserve and the headroom, but less than the snapshot.
    volumes[owner].fill_except(22 * MIB);
    fs::rename(node.data().join("filler"), &files[0]).unwrap();
    node.launch();
    trio.wait_ready_one(owner);
    assert!(!files[0].exists() && files.last().unwrap().exists());
}

#[tokio::test]
async fn the_schedule_goes_on_when_its_own_volume_is_full() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with(SCHEDULE);
    let Some(_volume) = Volume::mount_at(node.data().join("backup"), 5) else {
        return;
    };
    start(&mut node).await;
    store(&node, 0..20).await;
    wait_for_a_backup_after_a_deletion(&node);
}

#[tokio::test]
async fn event_logs_give_way_to_messages_and_the_files_of_the_operator_stay() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with("");
    let Some(_volume) = Volume::mount(&node, 96) else {
        return;
    };
    start(&mut node).await;
    let backup = api::create(&node);
    let kept = [
        "log/audit-1.log",
        "log/event-notes.log",
        "set-aside-1/flushed",
    ];
    let logs = ["log/event.log", "log/event-1.log", "log/event-2.log"];
    for (names, len) in [(kept, 1), (logs, 18 * MIB)] {
        for path in names.map(|name| node.data().join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![b'\n'; len]).unwrap();
        }
    }
    let exists = |name: &str| node.data().join(name).exists();
    store(&node, 0..200).await;
    wait::until("only the oldest log is deleted", SOON, || {
        (logs.map(exists) == [true, true, false]).then_some(())
    });
    store(&node, 200..700).await;
    wait::until("the log names the set-aside data", SOON, || {
        node.stderr().contains("set-aside-1").then_some(())
    });
    assert_eq!(kept.map(exists), [true; 3]);
    api::download(&node, &backup);
}

#[tokio::test]
async fn a_backup_and_a_trace_stop_before_messages_are_refused() {
    const TRACES: &str = "management/trace-recordings";
    let _permit = acquire(Weight::Node);
    let mut node = node_with("");
    let Some(volume) = Volume::mount(&node, 96) else {
        return;
    };
    start(&mut node).await;
    store(&node, 0..140).await;
    // Until two samples of the volume have included them, these messages count twice.
    node.stop();
    node.start();
    // The reserve is 12 MiB, so the backup would fit only by taking a part of it.
    volume.fill_except(24 * MIB);
    let started = api::json(&node, "POST", BACKUPS, b"", 200)["backup"].take();
    let backup = api::finished(&node, api::id_of(&started));
    assert!(
        backup["failReason"]
            .to_string()
            .contains("that messages need"),
        "{backup}"
    );

    volume.fill_except(17 * MIB);
    let rest = Api::of(&node);
    let trace = json!({"traceRecording": {
        "name": "all",
        "startAt": "2020-01-01T00:00:00.000Z",
        "endAt": "2999-01-01T00:00:00.000Z",
        "events": ["MQTT_MESSAGE_PUBLISH"],
    }});
    assert_eq!(rest.post(TRACES, &trace).await.0, 201);
    store(&node, 140..141).await;
    let is_aborted = async || (rest.texts(TRACES, "state").await == ["ABORTED"]).then_some(());
    wait::until_async("the recording is aborted", SOON, is_aborted).await;
    assert!(!node.stderr().contains("the disk reserve is reached"));
}

#[test]
fn the_sender_of_a_large_upload_learns_why_it_is_refused() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with("");
    let Some(volume) = Volume::mount(&node, 96) else {
        return;
    };
    node.start();
    let backup = api::download(&node, &api::create(&node));
    volume.fill_except(20 * MIB);
    let path = node.data().with_file_name("large.backup");
    for (start, cause) in [
        (backup, "that messages need"),
        (Vec::new(), "not a TroupeMQ backup"),
    ] {
        fs::write(&path, [start, vec![1; 32 * MIB]].concat()).unwrap();
        let command = api::command(&node, &["restore", path.to_str().unwrap()]).finish(3 * SOON);
        assert!(command.stderr.contains(cause), "{command:?}");
    }
}
