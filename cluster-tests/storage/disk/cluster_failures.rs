//! Tests of full, failing and unusable disks, and of interrupted snapshots.
//!
//! Tests that mount a file system need root. Otherwise they are skipped, and say so.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use troupemq_mqtt::QoS;

use crate::cluster::upgrade::{storage, votes_again};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, several_shards};
use crate::harness::hashes::shard_of;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
pub(crate) use crate::harness::skipped::leave_out;
use crate::harness::trio::Trio;
use crate::harness::{SOON, ports, program, script, wait};

pub(crate) const MIB: usize = 1024 * 1024;
pub(crate) const TOOL: Duration = Duration::from_secs(60);
/// Timeout for the disk to fill up and the node to exit.
const FILLS: Duration = Duration::from_secs(120);

/// A mounted file system; unmounted when dropped.
pub(crate) struct Mount(PathBuf);

impl Mount {
    /// Prints the reason and returns `None` if mounting is not permitted.
    pub(crate) fn new(arguments: &[&str], at: &Path) -> Option<Self> {
        fs::create_dir_all(at).unwrap();
        if !rustix::process::geteuid().is_root() {
            leave_out("mounting a file system needs root");
            return None;
        }
        let finished = script::run(Command::new("mount").args(arguments).arg(at), TOOL);
        if finished.code != Some(0) {
            leave_out(&format!("mount {arguments:?}: {}", finished.stderr.trim()));
            return None;
        }
        Some(Self(at.to_owned()))
    }

    fn resize(&self, size: &str) {
        let options = format!("remount,size={size}");
        let finished = script::run(
            Command::new("mount").args(["-o", &options]).arg(&self.0),
            TOOL,
        );
        assert_eq!(finished.code, Some(0), "{finished:?}");
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn holder() -> Options {
    Options::v5("holder").persistent()
}

/// An incompressible payload that contains its number.
pub(crate) fn payload(number: usize) -> Vec<u8> {
    let mut state = number as u64 + 1;
    let mut bytes = format!("{number:08} ").into_bytes();
    while bytes.len() < 200_000 {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes
}

async fn hold(address: std::net::SocketAddr) {
    let mut client = Client::connect(address, &holder()).await;
    client.subscribe("held", QoS::AtLeastOnce).await;
    client.disconnect().await;
}

/// Publishes until the node exits. Returns the number of acknowledged messages.
async fn fill(node: &mut Node) -> usize {
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let began = Instant::now();
    let mut acknowledged = 0;
    while let Ok(code) = publisher
        .try_publish(publish("held", &payload(acknowledged), QoS::AtLeastOnce))
        .await
    {
        if code.is_error() {
            break;
        }
        acknowledged += 1;
        assert!(
            began.elapsed() < FILLS,
            "{acknowledged} messages and the disk is not full"
        );
    }
    acknowledged
}

/// Turns off the disk reserve, and with it the ballast file.
const NO_RESERVE: &str = "<resources><disk-reserve>0</disk-reserve></resources>";
/// Messages that are queued before the disk fills.
const QUEUED: usize = 12;

async fn queue(address: std::net::SocketAddr, numbers: std::ops::Range<usize>) {
    let mut publisher = Client::connect(address, &Options::v5("publisher")).await;
    for number in numbers {
        let is_stored = async || {
            (!publisher
                .publish("held", &payload(number), QoS::AtLeastOnce)
                .await
                .is_error())
            .then_some(())
        };
        wait::until_async("the message is stored", SOON, is_stored).await;
    }
}

/// Takes all free space, as another program would, and causes writes until the node exits.
async fn exhaust(node: &mut Node) {
    let mut filler = fs::File::create(node.data().join("filler")).unwrap();
    wait::until_async("the node exits", FILLS, async || {
        std::io::Write::write_all(&mut filler, &vec![1; 48 * MIB]).unwrap_err();
        _ = Client::try_connect(
            node.mqtt(),
            &Options::v5("writer").will("will", &"x".repeat(20_000), 0),
        )
        .await;
        node.has_ended().then_some(())
    })
    .await;
}

async fn holds(address: std::net::SocketAddr, count: usize) {
    let mut client = Client::connect(address, &holder()).await;
    assert!(client.session_present());
    for number in 0..count {
        let message = client.message().await;
        assert!(
            message.payload == payload(number),
            "message {number} of {count}"
        );
    }
}

/// Any write may fail first, and the engine's background writes give a less specific error.
fn tells_of_a_full_disk(said: &str) -> bool {
    said.contains("No space left on device")
        || (said.contains("the disk may be full") && said.contains("KiB are free"))
}

#[tokio::test]
async fn a_full_disk_stops_the_node_with_the_reason_and_loses_no_acknowledged_message() {
    let _permit = acquire(Weight::Cluster);
    let mut node = Node::new(Config {
        mqtt_port: ports::reserve(),
        more: NO_RESERVE.to_owned(),
        ..Config::default()
    });
    let Some(disk) = Mount::new(&["-t", "tmpfs", "-o", "size=48m", "tmpfs"], &node.data()) else {
        return;
    };
    node.start();
    hold(node.mqtt()).await;
    queue(node.mqtt(), 0..QUEUED).await;
    exhaust(&mut node).await;
    let status = node.wait_ended();
    assert_eq!(status.code(), Some(1), "{}", node.stderr());
    assert!(tells_of_a_full_disk(&node.stderr()), "{}", node.stderr());
    assert!(
        node.stderr()
            .lines()
            .last()
            .unwrap()
            .contains("free space on the volume or enlarge it"),
        "{}",
        node.stderr()
    );
    // The next start fails too, or the node exits again at a later write.
    node.launch();
    exhaust(&mut node).await;
    assert!(
        !node.wait_ended().success() && tells_of_a_full_disk(&node.stderr()),
        "{}",
        node.stderr()
    );
    fs::remove_file(node.data().join("filler")).unwrap();
    disk.resize("200m");
    node.start();
    holds(node.mqtt(), QUEUED).await;
    node.kill();
}

#[tokio::test]
async fn a_full_disk_of_one_node_of_three_costs_nothing_acknowledged_and_the_others_go_on() {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.more = NO_RESERVE.to_owned()
    });
    let Some(disk) = Mount::new(
        &["-t", "tmpfs", "-o", "size=48m", "tmpfs"],
        &trio.nodes[2].data(),
    ) else {
        return;
    };
    trio.start_all();
    hold(trio.mqtt(0)).await;
    queue(trio.mqtt(0), 0..QUEUED).await;
    exhaust(&mut trio.nodes[2]).await;
    assert_eq!(trio.nodes[2].wait_ended().code(), Some(1));
    assert!(
        tells_of_a_full_disk(&trio.nodes[2].stderr()),
        "{}",
        trio.nodes[2].stderr()
    );
    queue(trio.mqtt(0), QUEUED..QUEUED + 10).await;
    disk.resize("400m");
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    holds(trio.mqtt(2), QUEUED + 10).await;
    trio.nodes[2].kill();
}

/// The device is smaller than its file system, so writes succeed and the flush fails.
#[tokio::test]
async fn a_failed_flush_ends_the_node_and_nothing_acknowledged_is_lost() {
    let _permit = acquire(Weight::Cluster);
    let mut node = Node::new(Config::default());
    let home = node.data().parent().unwrap().to_owned();
    let Some(disk) = Mount::new(
        &["-t", "tmpfs", "-o", "size=24m", "tmpfs"],
        &home.join("disk"),
    ) else {
        return;
    };
    let image = home.join("disk/image");
    fs::File::create(&image)
        .unwrap()
        .set_len(512 * MIB as u64)
        .unwrap();
    let made = script::run(
        Command::new("mkfs.ext4")
            .args(["-q", "-F", "-E", "lazy_itable_init=1"])
            .arg(&image),
        TOOL,
    );
    if made.code != Some(0) {
        leave_out(&format!("mkfs.ext4: {}", made.stderr.trim()));
        return;
    }
    let image = image.to_string_lossy().into_owned();
    let Some(mounted) = Mount::new(&["-o", "loop", &image], &node.data()) else {
        return;
    };
    node.start();
    hold(node.mqtt()).await;
    let acknowledged = fill(&mut node).await;
    let status = node.wait_ended();
    assert_eq!(status.code(), Some(1), "{}", node.stderr());
    // The flush error depends on the kernel version.
    let said = [
        "Input/output error",
        "Read-only file system",
        "No space left on device",
    ];
    assert!(
        said.iter().any(|said| node.stderr().contains(said)),
        "{}",
        node.stderr()
    );
    assert!(acknowledged > 10, "{acknowledged}");
    drop(mounted);
    disk.resize("700m");
    wait::until("the file system is unmounted", SOON, || {
        script::run(Command::new("e2fsck").args(["-p", &image]), TOOL)
            .code
            .filter(|code| *code < 4)
    });
    let Some(_mounted) = Mount::new(&["-o", "loop", &image], &node.data()) else {
        panic!("it was mounted before")
    };
    node.start();
    println!("{acknowledged} messages of 200 kB were acknowledged before a flush failed");
    holds(node.mqtt(), acknowledged).await;
    node.kill();
}

#[tokio::test]
async fn a_directory_that_may_not_be_used_is_named_with_the_reason_and_left_as_it_is() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    // The directory is in use.
    let home = node.data().parent().unwrap().to_owned();
    let mut second = Node::within(&home, "second", Config::default());
    let refusal = second.refused();
    assert!(
        refusal.stderr.contains("is used by process"),
        "{}",
        refusal.stderr
    );
    for command in [&["check"][..], &["recover", "--yes"]] {
        let finished = storage(command, &node);
        assert!(
            finished.code == Some(2) && finished.stderr.contains("is used by process"),
            "{finished:?}"
        );
    }
    assert!(node.stop().success());
    // The directory belongs to another node.
    let identity = node.data().join("identity");
    let own = fs::read(&identity).unwrap();
    let mut other = Node::within(
        &home,
        "other",
        Config {
            more: "<cluster><node-name>other</node-name></cluster>".to_owned(),
            ..Config::default()
        },
    );
    let refusal = other.refused();
    assert!(
        refusal.stderr.contains("belongs to node") && refusal.stderr.contains("not to node other"),
        "{}",
        refusal.stderr
    );
    // The directory was written by a newer version.
    fs::write(&identity, "troupemq-data 99 00000000\n{}").unwrap();
    let refusal = node.refused();
    assert!(
        refusal.stderr.contains("format version 99")
            && refusal.stderr.contains("run a newer release"),
        "{}",
        refusal.stderr
    );
    let finished = storage(&["recover", "--yes"], &node);
    assert!(
        finished.code == Some(2) && finished.stderr.contains("format version 99"),
        "{finished:?}"
    );
    fs::write(&identity, own).unwrap();
    // The directory belongs to another user.
    if rustix::process::geteuid().is_root() {
        let mut command = Command::new("setpriv");
        command
            .args(["--reuid=65534", "--regid=65534", "--clear-groups"])
            .arg(program());
        let finished = script::run(command.args(["start", "--data"]).arg(node.data()), TOOL);
        assert!(finished.code != Some(0), "{finished:?}");
        let reason = format!("{}{}", finished.stdout, finished.stderr);
        assert!(
            reason.to_lowercase().contains("permission denied"),
            "{finished:?}"
        );
    } else {
        leave_out("the directory of another user needs root");
    }
    // The directory is read-only.
    let data = node.data().to_string_lossy().into_owned();
    if let Some(_mounted) = Mount::new(&["-o", "bind,ro", &data], &node.data()) {
        let refusal = node.refused();
        assert!(
            refusal.stderr.contains("Read-only file system"),
            "{}",
            refusal.stderr
        );
        let checked = storage(&["check"], &node);
        assert!(
            checked.code == Some(0) && checked.stdout.contains("nothing is damaged"),
            "{checked:?}"
        );
    }
    node.start();
}

/// The number of keyspace folders in the database, which reflects the state generations.
fn keyspaces(node: &Node) -> usize {
    fs::read_dir(node.data().join("state/keyspaces")).map_or(0, Iterator::count)
}

#[tokio::test]
async fn a_snapshot_interrupted_at_either_end_restarts_and_leaves_nothing() {
    // All go to one shard, so that its log is purged by size and the node needs a snapshot.
    const MESSAGES: usize = 100;
    const ROUNDS: usize = 4;
    let topics: Vec<String> = (0..)
        .map(|n| format!("retained/{n}"))
        .filter(|topic| shard_of(topic) == 0)
        .take(MESSAGES)
        .collect();
    let mut trio = Trio::ready_with(Weight::Cluster, several_shards);
    let clean = keyspaces(&trio.nodes[2]);
    assert!(trio.nodes[2].stop().success());
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for _ in 0..ROUNDS {
        for (number, topic) in topics.iter().enumerate() {
            publisher
                .publish_retained(topic, &payload(number), QoS::AtLeastOnce)
                .await;
        }
    }
    let recovered = storage(&["recover", "--yes"], &trio.nodes[2]);
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    // Kill the receiver during the transfer, a little later each time.
    let mut interrupted = 0;
    for round in 0..4 {
        let node = &mut trio.nodes[2];
        node.launch();
        let deadline = Instant::now() + SOON;
        while keyspaces(node) <= clean && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        tokio::time::sleep(Duration::from_millis(40 * round)).await;
        interrupted += usize::from(keyspaces(node) > clean);
        node.kill();
    }
    println!("killed {interrupted} times with a snapshot half received");
    assert!(interrupted > 0);
    // Then kill a sender: the node that leads the most groups.
    trio.nodes[2].launch();
    let deadline = Instant::now() + SOON;
    while keyspaces(&trio.nodes[2]) <= clean && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    trio.nodes[0].kill();
    tokio::time::sleep(Duration::from_secs(1)).await;
    trio.nodes[0].launch();
    wait::until("all serve", FILLS, || {
        trio.nodes.iter().all(Node::is_up).then_some(())
    });
    // The incomplete transfer is discarded after a minute without progress.
    wait::until("what was interrupted is deleted", FILLS, || {
        (keyspaces(&trio.nodes[2]) == clean).then_some(())
    });
    trio.nodes
        .iter()
        .for_each(|asked| votes_again(asked, &trio.nodes[2].name));
    trio.nodes[1].kill();
    let mut late = wait::until_async("the node serves", SOON, async || {
        Client::try_connect(trio.mqtt(2), &Options::v5("late"))
            .await
            .ok()
    })
    .await;
    late.subscribe("retained/#", QoS::AtLeastOnce).await;
    let mut seen = [false; MESSAGES];
    for _ in 0..MESSAGES {
        let message = late.message().await;
        let number = topics
            .iter()
            .position(|topic| *topic == *message.topic)
            .expect("a topic");
        assert!(
            message.payload == payload(number) && !seen[number],
            "{number}"
        );
        seen[number] = true;
    }
}
