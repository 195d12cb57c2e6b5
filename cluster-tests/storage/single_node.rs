//! A single node answers the CONNECT of a clean session before its flush, and nothing else.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use troupemq_mqtt::ProtocolVersion::V5;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::power::Disk;
use crate::cluster::faults::disks::Disks;
use crate::harness::client::{Client, Gone, Options, publish};
use crate::harness::config::Config;
use crate::harness::kit::{before_marker, publisher, subscriber, texts};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{QUIET, SOON, wait};

const TOPIC: &str = "readings";
const DEVICES: usize = 20;

fn backend() -> Options {
    Options::v5("backend").persistent()
}

async fn start_with_offline_backend(node: &mut Node) {
    node.start();
    let backend = subscriber(node.mqtt(), &backend(), TOPIC).await;
    backend.disconnect().await;
}

#[tokio::test]
async fn a_clean_connect_acknowledges_no_message_that_waits_for_its_flush() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let disks = Disks::of_nodes(slice::from_mut(&mut node));
    start_with_offline_backend(&mut node).await;
    let mut device = publisher(node.mqtt()).await;
    device.publish(TOPIC, b"0", AtLeastOnce).await;

    disks.stall(0);
    let message = publish(TOPIC, b"1", AtLeastOnce);
    let id = device.start_publish(message).await.unwrap().unwrap();
    wait::until("the disk blocks a flush", SOON, || {
        (disks.delayed_flushes(0) > 0).then_some(())
    });
    assert_eq!(device.step(QUIET).await, Err(Gone::Timeout));
    let mut visitor = Client::raw(node.mqtt(), V5).await.unwrap();
    let connect = Options::v5("visitor").packet();
    visitor.send(&connect).await.unwrap();
    assert_eq!(device.step(QUIET).await, Err(Gone::Timeout));

    disks.restore(0);
    assert!(!device.acknowledgement(id).await.unwrap().is_error());
    node.kill();
    node.start();
    let mut backend = Client::connect(node.mqtt(), &backend()).await;
    assert_eq!(texts(&mut backend, 2).await, ["0", "1"]);
}

/// Publishes until the node fails, and returns the acknowledged payloads.
async fn send_readings(address: SocketAddr, id: String, total: Arc<AtomicUsize>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let Ok(mut device) = Client::try_connect(address, &Options::v5(&id)).await else {
        return acknowledged;
    };
    loop {
        let reading = format!("{id} {}", acknowledged.len());
        let message = publish(TOPIC, reading.as_bytes(), AtLeastOnce);
        match device.try_publish(message).await {
            Ok(code) if !code.is_error() => acknowledged.push(reading),
            _ => return acknowledged,
        }
        total.fetch_add(1, Ordering::Relaxed);
    }
}

/// Connects new clean sessions until the node fails. They stay connected, because a disconnect is
/// never committed before its flush.
async fn connect_visitors(address: SocketAddr, group: usize) -> usize {
    let mut visitors = Vec::new();
    loop {
        let options = Options::v5(&format!("visitor-{group}-{}", visitors.len()));
        match Client::try_connect(address, &options).await {
            Ok(visitor) => visitors.push(visitor),
            Err(_) => return visitors.len(),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn fleet_through_power_cuts(cuts: usize) {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let Some(mut disk) = Disk::new(&node) else {
        return;
    };
    let flushes = Disks::of_nodes(slice::from_mut(&mut node));
    start_with_offline_backend(&mut node).await;
    let (mut readings, mut connects) = (0, 0);
    for cut in 0..cuts {
        flushes.delay(0, Duration::from_millis(30));
        let (address, total) = (node.mqtt(), Arc::<AtomicUsize>::default());
        let device = |number| send_readings(address, format!("{cut}-{number}"), total.clone());
        let devices: Vec<_> = (0..DEVICES).map(device).map(tokio::spawn).collect();
        let visitors = [0, 1].map(|group| tokio::spawn(connect_visitors(address, group)));
        let has_enough = async || (total.load(Ordering::Relaxed) > 10 * DEVICES).then_some(());
        wait::until_async("readings are acknowledged", 3 * SOON, has_enough).await;
        if !disk.power_fails() {
            return;
        }
        node.kill();
        flushes.restore(0);
        disk.power_is_back();
        node.start();

        let mut backend = Client::connect(node.mqtt(), &backend()).await;
        let mut marker = publisher(node.mqtt()).await;
        let received = before_marker(&mut marker, &mut backend, TOPIC).await;
        let received: HashSet<String> = received.into_iter().collect();
        backend.disconnect().await;
        for device in devices {
            let mut lost = device.await.unwrap();
            readings += lost.len();
            lost.retain(|reading| !received.contains(reading));
            assert!(lost.is_empty(), "power cut {cut} lost {lost:?}");
        }
        for group in visitors {
            connects += group.await.unwrap();
        }
    }
    println!("{cuts} power cuts, {readings} acknowledged readings, {connects} clean connects");
    assert!(connects > cuts);
    node.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet_loses_nothing_in_power_cuts_while_clean_sessions_connect() {
    fleet_through_power_cuts(3).await;
}

mod slow {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_fleet_loses_nothing_in_thirty_power_cuts() {
        super::fleet_through_power_cuts(30).await;
    }
}
