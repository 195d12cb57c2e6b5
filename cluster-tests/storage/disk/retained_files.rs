//! Tests that a retained file is uploaded and stored once for each shard, however many devices
//! fetch it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinHandle;
use troupemq_mqtt::{QoS, ReasonCode};

use super::volume::Volume;
use super::{consumer, payload};
use crate::harness::client::{Client, Options};
use crate::harness::config::SHARDS;
use crate::harness::large::{self, LONG};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::wait;
use crate::storage::queues::of_all_shards;

const TOPIC: &str = "firmware";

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

/// Asserts that these bytes of a log are the publisher's upload of a file, and one for each shard.
#[track_caller]
fn assert_uploaded_once(appended_bytes: f64, file: &Bytes) {
    let files = appended_bytes / file.len() as f64;
    assert!(files < f64::from(SHARDS) + 2.0, "{files} uploads");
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
async fn roll_out(weight: Weight, devices: usize, file_bytes: usize, volume_mib: usize) {
    let mut trio = Trio::new(weight, |_| {});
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
        assert_uploaded_once(appended_bytes(node), &file);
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
        assert!(stored_bytes / file_bytes <= SHARDS.into(), "{stored_bytes}");
    }
    sampling.abort();
    let peak = peak.load(Relaxed);
    println!("peak disk: {} MB", peak / 1_000_000);
    assert!(peak <= 10 * file_bytes as u64, "{peak} bytes");
}

mod cluster {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_devices_on_three_nodes_share_a_retained_file() {
        roll_out(Weight::Cluster, 60, 4_000_000, 256).await;
    }

    #[tokio::test]
    async fn a_tenants_devices_fetch_each_value_one_after_the_other_without_a_new_upload() {
        const DEVICES: usize = 20;
        const BYTES: usize = 100_000;
        let trio = Trio::ready_with(Weight::Cluster, |config| {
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
            assert_uploaded_once(appended_bytes(&trio.nodes[0]) - before, &file);
        }
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thousand_slow_devices_and_a_file_of_20_mb_take_at_most_200_mb() {
        roll_out(Weight::Whole, 1000, 20_000_000, 1024).await;
    }

    #[tokio::test]
    async fn the_copies_of_a_deleted_file_are_gone_after_a_minute() {
        let trio = Trio::ready(Weight::Cluster);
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
