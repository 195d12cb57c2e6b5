//! Tests that a retained file is uploaded and stored at most once for each shard, however many devices
//! fetch it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinHandle;
use troupemq_mqtt::{QoS, ReasonCode};

use super::volume::Volume;
use super::{MIB, consumer, payload};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::Config;
use crate::harness::large::{self, LONG};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::wait;
use crate::storage::queues::of_all_shards;

const TOPIC: &str = "firmware";
const DISK_ROOM: &str = "troupemq_grace_room_bytes{resource=\"disk\"}";

fn set_shards(config: &mut Config, shards: u16) {
    config.cluster.as_mut().unwrap().shards = shards;
}

async fn retain(trio: &Trio, file: &Bytes) {
    let mut publisher = large::connect(trio.mqtt(0), &Options::v5("release")).await;
    let code = large::publish_large(&mut publisher, TOPIC, file, QoS::AtLeastOnce, true).await;
    assert_eq!(code, ReasonCode::NoMatchingSubscribers);
}

fn options(device: usize) -> Options {
    consumer(&format!("device{device}")).connack_within(LONG)
}

/// Subscribes the devices at the same moment, on all nodes. They read nothing after their SUBACK.
async fn subscribe_all(trio: &Trio, devices: usize) -> Vec<Client> {
    let mut connected = Vec::new();
    for device in 0..devices {
        connected.push(large::connect(trio.mqtt(device % 3), &options(device)).await);
    }
    let subscribe = |mut device: Client| {
        tokio::spawn(async move {
            let code = device.subscribe(TOPIC, QoS::AtLeastOnce).await;
            assert_eq!(code, ReasonCode::GrantedQoS1);
            device
        })
    };
    let mut subscribed = Vec::new();
    for task in connected.into_iter().map(subscribe).collect::<Vec<_>>() {
        subscribed.push(task.await.unwrap());
    }
    subscribed
}

fn appended_bytes(node: &Node) -> f64 {
    node.metric("troupemq_storage_log_appended_bytes_total")
}

/// Asserts that these bytes of a log are at most this many uploads of a file.
#[track_caller]
fn assert_uploads(appended_bytes: f64, file: &Bytes, uploads: u16) {
    let files = appended_bytes / file.len() as f64;
    assert!(files < f64::from(uploads + 1), "{files} uploads");
}

/// Samples the space in use on the nodes' volumes, until the task is aborted.
fn watch_peak(trio: &Trio) -> (Arc<AtomicU64>, JoinHandle<()>) {
    let volumes: Vec<_> = trio.nodes.iter().map(Node::data).collect();
    let peak = Arc::new(AtomicU64::new(0));
    let highest = Arc::clone(&peak);
    let sampling = tokio::spawn(async move {
        loop {
            for volume in &volumes {
                let found = rustix::fs::statvfs(volume).unwrap();
                highest.fetch_max((found.f_blocks - found.f_bfree) * found.f_frsize, Relaxed);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    (peak, sampling)
}

/// Slow devices take at most ten times the size of the file, and get it after a restart too.
async fn roll_out(mut trio: Trio, devices: usize, file_bytes: usize, volume_mib: usize) {
    let shards = trio.nodes[0].config.cluster.as_ref().unwrap().shards;
    let mount = |node| Volume::mount(node, volume_mib);
    let Some(_volumes) = trio.nodes.iter().map(mount).collect::<Option<Vec<_>>>() else {
        return;
    };
    trio.start_all();
    let (peak, sampling) = watch_peak(&trio);
    let file = large::payload(file_bytes);
    retain(&trio, &file).await;
    let mut slow = subscribe_all(&trio, devices).await;
    for device in slow.iter_mut().take(3) {
        large::expect(device, TOPIC, &file).await;
    }
    for node in &trio.nodes {
        // The shard of the topic needs only the publisher's upload.
        assert_uploads(appended_bytes(node), &file, shards);
        println!("peak memory: {} MiB", node.memory_bytes().0 / large::MIB);
    }
    drop(slow);

    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    for device in 0..6 {
        let mut device = large::connect(trio.mqtt(device % 3), &options(devices + device)).await;
        device.subscribe(TOPIC, QoS::AtLeastOnce).await;
        large::expect(&mut device, TOPIC, &file).await;
    }
    let mut resumed = large::connect(trio.mqtt(0), &options(devices - 1)).await;
    large::expect(&mut resumed, TOPIC, &file).await;
    for node in &trio.nodes {
        let stored_bytes = of_all_shards(node, "stored_bytes");
        assert!(stored_bytes / file_bytes <= shards.into(), "{stored_bytes}");
    }
    sampling.abort();
    let peak = peak.load(Relaxed);
    println!("peak disk: {} MB", peak / 1_000_000);
    assert!(peak <= 10 * file_bytes as u64, "{peak} bytes");
}

/// Retains a file, and then leaves too little disk space for another upload of it. Returns how many
/// of nine devices get it. All others must be reported, and no device that has received it.
async fn fetch_without_room_for_a_copy(shards: u16) -> Option<usize> {
    let mut trio = Trio::new(Weight::Cluster, |config| set_shards(config, shards));
    let volume = Volume::mount(&trio.nodes[0], 256)?;
    trio.start_all();
    let file = large::payload(12_000_000);
    retain(&trio, &file).await;
    let room = || trio.nodes[0].metric(DISK_ROOM) as usize;
    volume.fill_except(80 * MIB);
    wait::until("the node has sampled the volume", LONG, || {
        (room() < 80 * MIB).then_some(())
    });
    let watcher = Options::v5("reports");
    let mut reports = Client::subscribed(trio.mqtt(1), &watcher, &["$dropped/#"]).await;
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    // A live message takes the file with it from memory, while the upload still waits for room.
    let mut early = Vec::new();
    for number in 9..13 {
        let mut device = large::connect(trio.mqtt(0), &options(number)).await;
        device.subscribe(TOPIC, QoS::AtLeastOnce).await;
        early.push(device);
    }
    publisher.publish(TOPIC, b"live", QoS::AtLeastOnce).await;
    for device in &mut early {
        large::expect(device, TOPIC, &file).await;
        assert_eq!(device.text().await, "live");
    }
    let mut served = 0;
    for number in 0..9 {
        let mut device = large::connect(trio.mqtt(0), &options(number)).await;
        device.subscribe(TOPIC, QoS::AtLeastOnce).await;
        let poll = Duration::from_millis(50);
        wait::until_async("the file arrives or is reported", LONG, async || {
            if let Ok(message) = device.try_message(poll).await {
                assert!(message.payload == file);
                served += 1;
                return Some(());
            }
            let report = reports.try_message(poll).await.ok()?;
            let id = format!("device{number}");
            assert_eq!(user_property(&report, "hmq-drop-client"), Some(&*id));
            assert_eq!(user_property(&report, "hmq-drop-reason"), Some("Disk Full"));
            Some(())
        })
        .await;
        publisher.publish(TOPIC, b"later", QoS::AtLeastOnce).await;
        assert_eq!(device.text().await, "later");
        device.unsubscribe(TOPIC).await;
    }
    Some(served)
}

mod cluster {
    use std::assert_matches;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn one_shard_delivers_a_file_that_has_no_room_for_a_copy() {
        let served = fetch_without_room_for_a_copy(1).await;
        assert_matches!(served, None | Some(9));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_shard_that_has_no_room_for_its_copy_reports_the_file_as_dropped() {
        let served = fetch_without_room_for_a_copy(3).await;
        assert_matches!(served, None | Some(1..9));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_devices_on_three_nodes_share_a_retained_file() {
        let trio = Trio::new(Weight::Cluster, |config| set_shards(config, 3));
        roll_out(trio, 60, 4_000_000, 256).await;
    }

    #[tokio::test]
    async fn a_tenants_devices_fetch_each_value_one_after_the_other_without_a_new_upload() {
        const DEVICES: usize = 20;
        const BYTES: usize = 100_000;
        let trio = Trio::ready_with(Weight::Cluster, |config| {
            set_shards(config, 1);
            config.listener_options = "<mount-point>acme/</mount-point>".to_owned();
        });
        for version in 0..2 {
            let file = Bytes::from(payload(version, BYTES));
            let before = appended_bytes(&trio.nodes[0]);
            retain(&trio, &file).await;
            for device in version * DEVICES..(version + 1) * DEVICES {
                let mut device = large::connect(trio.mqtt(device % 3), &options(device)).await;
                device.subscribe(TOPIC, QoS::AtLeastOnce).await;
                large::expect(&mut device, TOPIC, &file).await;
                device.unsubscribe(TOPIC).await;
            }
            assert_uploads(appended_bytes(&trio.nodes[0]) - before, &file, 2);
        }
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thousand_slow_devices_and_a_file_of_20_mb_take_at_most_200_mb() {
        for shards in [1, 3] {
            let trio = Trio::new(Weight::Whole, |config| set_shards(config, shards));
            roll_out(trio, 1000, 20_000_000, 1024).await;
        }
    }

    #[tokio::test]
    async fn the_copies_of_a_deleted_file_are_gone_after_a_minute() {
        let trio = Trio::ready_with(Weight::Cluster, |config| set_shards(config, 3));
        let file = large::payload(2_000_000);
        retain(&trio, &file).await;
        let mut devices = subscribe_all(&trio, 9).await;
        for device in &mut devices {
            large::expect(device, TOPIC, &file).await;
            device.unsubscribe(TOPIC).await;
        }
        retain(&trio, &Bytes::new()).await;
        let is_empty = |node| of_all_shards(node, "stored_bytes") == 0;
        wait::until("the copies are deleted", LONG, || {
            trio.nodes.iter().all(is_empty).then_some(())
        });
    }
}
