//! The memory and disk that one message for many sessions, and many expired messages, may take.

use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};

use super::{leave_subscribed, of_all_shards, persistent};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::large::{LONG, MIB, connect, payload};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::mqtt::expiry::wall_clock::WallClock;

const SESSIONS: usize = 300;
const FIRMWARE_BYTES: usize = 1_000_000;

fn device(number: usize) -> String {
    format!("device-{number}")
}

fn message(topic: &str, bytes: usize, interval_s: Option<u32>) -> Publish {
    let mut message = Publish {
        payload: payload(bytes),
        ..publish(topic, b"", QoS::AtLeastOnce)
    };
    message.properties.message_expiry_interval = interval_s;
    message
}

/// The bytes that the process has passed to write calls, for files and sockets.
fn written_bytes(node: &Node) -> usize {
    node.proc_file("io")
        .lines()
        .find_map(|line| line.strip_prefix("wchar: "))
        .unwrap()
        .parse()
        .unwrap()
}

/// Asserts that the peak memory is at most `mib` above `idle_bytes`.
#[track_caller]
fn assert_peak(node: &Node, idle_bytes: usize, mib: usize) {
    let above_mib = node.memory_bytes().0.saturating_sub(idle_bytes) / MIB;
    println!("peak: {above_mib} MiB above idle");
    assert!(above_mib <= mib, "the peak is {above_mib} MiB above idle");
}

fn wait_until_nothing_is_stored(node: &Node) {
    let is_empty = || {
        ["stored_bytes", "outbox_bytes", "fetched_bytes"]
            .iter()
            .all(|name| of_all_shards(node, name) == 0)
    };
    wait::until("all payloads are freed", SOON, || is_empty().then_some(()));
}

async fn node_with_devices() -> Node {
    let node = Node::ready(Config::default());
    for number in 0..SESSIONS {
        leave_subscribed(node.mqtt(), &device(number), "fw/all").await;
    }
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_message_for_many_sessions_is_stored_and_fetched_once() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with_devices().await;
    let idle_bytes = node.resident_bytes();
    let written = written_bytes(&node);
    let firmware = message("fw/all", FIRMWARE_BYTES, None);
    let mut publisher = connect(node.mqtt(), &Options::v5("publisher")).await;
    assert_eq!(
        publisher.try_publish(firmware.clone()).await,
        Ok(ReasonCode::Success)
    );
    assert_peak(&node, idle_bytes, 50);
    assert!(
        written_bytes(&node) - written <= 20 * MIB + 200 * SESSIONS,
        "{} bytes written",
        written_bytes(&node) - written
    );
    assert!((FIRMWARE_BYTES..4 * FIRMWARE_BYTES).contains(&of_all_shards(&node, "stored_bytes")));

    node.kill();
    node.start();
    // All are connected before the first one reads.
    let mut clients = Vec::new();
    for number in 0..SESSIONS {
        clients.push(connect(node.mqtt(), &persistent(&device(number))).await);
    }
    for mut client in clients {
        assert!(client.message().await.payload == firmware.payload);
        client.disconnect().await;
    }
    assert_peak(&node, idle_bytes, 50);
    wait_until_nothing_is_stored(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reports_of_one_expired_message_share_its_payload() {
    let _permit = acquire(Weight::Node);
    let node = node_with_devices().await;
    leave_subscribed(node.mqtt(), "auditor", "$expired/#").await;
    let idle_bytes = node.resident_bytes();
    let written = written_bytes(&node);
    let firmware = message("fw/all", FIRMWARE_BYTES, Some(2));
    connect(node.mqtt(), &Options::v5("publisher"))
        .await
        .try_publish(firmware.clone())
        .await
        .unwrap();
    let counts = || {
        [
            "com_hivemq_messages_expired_messages",
            "com_hivemq_messages_queued_count",
        ]
        .map(|name| node.metric(name) as usize)
    };
    wait::until("every report is queued", LONG, || {
        (counts() == [SESSIONS; 2]).then_some(())
    });
    assert_peak(&node, idle_bytes, 60);
    assert!(
        written_bytes(&node) - written <= 40 * MIB,
        "{} bytes written",
        written_bytes(&node) - written
    );

    let mut auditor = connect(node.mqtt(), &persistent("auditor")).await;
    for _ in 0..SESSIONS {
        assert!(auditor.message().await.payload == firmware.payload);
    }
    auditor.nothing().await;
    wait_until_nothing_is_stored(&node);
}

const EXPIRING: usize = 800;
const EXPIRING_BYTES: usize = 200_000;

/// 160 MB expire while the node is stopped. Returns the restarted node once it has counted them.
async fn expire_while_stopped(is_audited: bool, peak_mib: usize) -> Option<(Node, WallClock)> {
    let mut node = Node::new(Config::default());
    let clock = WallClock::of(&mut node, 0)?;
    node.start();
    for number in 0..20 {
        leave_subscribed(node.mqtt(), &device(number), &format!("data/{number}")).await;
    }
    if is_audited {
        leave_subscribed(node.mqtt(), "auditor", "$expired/#").await;
    }
    let idle_bytes = node.resident_bytes();
    let mut publisher = connect(node.mqtt(), &Options::v5("publisher")).await;
    let template = message("", EXPIRING_BYTES, Some(3_000));
    for number in 0..EXPIRING {
        publisher
            .try_publish(Publish {
                topic: format!("data/{}", number % 20).into(),
                ..template.clone()
            })
            .await
            .unwrap();
    }
    publisher.disconnect().await;
    node.stop();
    clock.set(3_600);
    node.start();
    let counts = || {
        [
            "com_hivemq_messages_expired_messages",
            "com_hivemq_messages_queued_count",
        ]
        .map(|name| node.metric(name) as usize)
    };
    wait::until("all have expired", LONG, || {
        (counts() == [EXPIRING, if is_audited { EXPIRING } else { 0 }]).then_some(())
    });
    assert_peak(&node, idle_bytes, peak_mib);
    Some((node, clock))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_expires_in_bounded_memory() {
    let _permit = acquire(Weight::Node);
    let Some((node, _clock)) = expire_while_stopped(false, 120).await else {
        return;
    };
    wait_until_nothing_is_stored(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_expires_in_bounded_memory_and_every_report_is_whole() {
    let _permit = acquire(Weight::Node);
    let Some((node, _clock)) = expire_while_stopped(true, 150).await else {
        return;
    };
    let mut auditor = Client::connect(node.mqtt(), &persistent("auditor")).await;
    let expected = payload(EXPIRING_BYTES);
    for _ in 0..EXPIRING {
        assert!(auditor.message().await.payload == expected);
    }
    auditor.nothing().await;
    wait_until_nothing_is_stored(&node);
}

/// Until the cluster version rises, a node can be rolled back, so the previous release must read
/// its shared payloads. That release also leaves the shard's time an hour ahead here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn the_release_before_and_this_one_serve_each_others_data() {
    let old = std::env::var_os("TROUPEMQ_OLD_BIN")
        .expect("TROUPEMQ_OLD_BIN names the program of the release before");
    let mut node = Node::new(Config::default());
    let Some(clock) = WallClock::of(&mut node, 3_600) else {
        return;
    };
    node.program = Some(old.clone().into());
    node.start();
    for number in 0..30 {
        leave_subscribed(node.mqtt(), &device(number), "fw/all").await;
    }
    let messages = [(50_000, None), (200, Some(600)), (50_001, Some(600))]
        .map(|(bytes, interval_s)| message("fw/all", bytes, interval_s));
    let send = async |node: &Node, message: &Publish| {
        connect(node.mqtt(), &Options::v5("publisher"))
            .await
            .try_publish(message.clone())
            .await
            .unwrap();
    };
    let receive = async |node: &Node, numbers: std::ops::Range<usize>| {
        for number in numbers {
            let mut client = connect(node.mqtt(), &persistent(&device(number))).await;
            for message in &messages {
                assert!(client.message().await.payload == message.payload);
            }
            client.disconnect().await;
        }
    };
    send(&node, &messages[0]).await;
    node.stop();

    clock.set(0);
    node.program = None;
    node.start();
    send(&node, &messages[1]).await;
    send(&node, &messages[2]).await;
    receive(&node, 0..10).await;
    node.stop();
    node.program = Some(old.into());
    node.start();
    receive(&node, 10..20).await;
    node.stop();
    node.program = None;
    node.start();
    receive(&node, 20..30).await;
    wait_until_nothing_is_stored(&node);
}
