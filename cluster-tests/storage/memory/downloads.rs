//! Slow downloads take little memory, and delay no other queue.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use crate::harness::client::{Client, Gone, Options};
use crate::harness::config::Config;
use crate::harness::kit::send_ack;
use crate::harness::large::{self, LONG};
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::{self, KINDS};
use crate::storage::queues::of_all_shards;

const FILE_BYTES: usize = 1_200_000;
const BACKLOG: usize = 200;

fn limited(config: Config, bytes: u64) -> Option<Node> {
    let mut node = Node::new(config);
    node.limit_memory(bytes).then(|| {
        node.start();
        node
    })
}

/// Content that differs for each number.
fn file(number: usize, bytes: usize) -> Bytes {
    let mut file = format!("{number:13}").repeat(bytes / 13 + 1).into_bytes();
    file.truncate(bytes);
    file.into()
}

fn options(name: &str) -> Options {
    Options::v5(name).persistent().connack_within(LONG)
}

async fn connect(node: &Node, name: &str) -> Client {
    let mut client = Client::connect(node.mqtt(), &options(name)).await;
    client.patience = LONG;
    client
}

/// Leaves an offline session with one subscription.
async fn register(node: &Node, name: &str, filter: &str, qos: QoS) {
    let mut client = connect(node, name).await;
    assert!(!client.subscribe(filter, qos).await.is_error());
    client.disconnect().await;
}

async fn send(source: &mut Client, topic: &str, payload: &[u8]) {
    let code = source.publish(topic, payload, QoS::AtLeastOnce).await;
    assert_eq!(code, ReasonCode::Success, "{topic}");
}

/// Queues a backlog for a backend, whose topic is its name.
async fn fill(node: &Node, name: &str, filter: &str) {
    register(node, name, filter, QoS::AtLeastOnce).await;
    let mut source = connect(node, "filler").await;
    for number in 0..BACKLOG {
        send(&mut source, name, &file(number, 20_000)).await;
    }
}

async fn drain(node: &Node, name: &str) {
    let began = Instant::now();
    let mut backend = connect(node, name).await;
    for number in 0..BACKLOG {
        assert!(backend.message().await.payload == file(number, 20_000));
    }
    println!("{name} drained in {:?}", began.elapsed());
}

fn fetched_bytes(node: &Node) -> usize {
    of_all_shards(node, "fetched_bytes")
}

fn full_sockets(node: &Node) -> f64 {
    node.metric("com_hivemq_mqtt_connection_not_writable_current")
}

/// Waits until `count` sockets are full, and their payloads have left memory. The
/// runtime goes on meanwhile, for its relays.
async fn wait_until_stalled(node: &Node, count: u32) {
    let is_stalled = async || {
        let is_small = fetched_bytes(node) < 1_000_000;
        (full_sockets(node) == f64::from(count) && is_small).then_some(())
    };
    wait::until_async("the downloads hold little memory", SOON, is_stalled).await;
}

/// Restarts the node, so that all queued messages are on disk only.
fn restart(node: &mut Node) {
    node.stop();
    node.start();
}

#[tokio::test]
async fn a_backend_drains_beside_stalled_downloads_which_then_complete() {
    const DEVICES: usize = 40;
    const BYTES: usize = 3_000_000;
    let _permit = acquire(Weight::Node);
    let Some(mut node) = limited(Config::default(), 256 * MIB) else {
        return;
    };
    let mut source = connect(&node, "source").await;
    for number in 0..DEVICES {
        let name = format!("device{number}");
        register(&node, &name, &name, QoS::AtLeastOnce).await;
        send(&mut source, &name, &file(number, BYTES)).await;
    }
    fill(&node, "backend", "backend").await;
    restart(&mut node);
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        devices.push(connect(&node, &format!("device{number}")).await);
    }
    // The first sockets may take their whole file, before the others lower the allowance.
    let has_begun = || (full_sockets(&node) >= 30.0).then_some(());
    wait::until("the sockets are full", SOON, has_begun);
    drain(&node, "backend").await;
    let is_small = || (fetched_bytes(&node) < 16_000_000).then_some(());
    wait::until("the downloads hold little memory", SOON, is_small);
    for (number, device) in devices.iter_mut().enumerate() {
        assert!(device.message().await.payload == file(number, BYTES));
    }
    assert_eq!(node.memory_limit().oom_kills(), 0);
}

#[tokio::test]
async fn a_download_from_disk_is_intact_on_each_transport_and_keeps_its_place() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let mut config = transports::config(&pki, "NONE", SOON);
    config.listeners = config.listeners.replace(">true</proxy", ">false</proxy");
    let Some(mut node) = limited(config, 256 * MIB) else {
        return;
    };
    let mut source = connect(&node, "source").await;
    let content = large::payload(12_000_000 + KINDS.len());
    let qos = [QoS::AtLeastOnce, QoS::ExactlyOnce];
    for (number, kind) in KINDS.into_iter().enumerate() {
        register(&node, kind, kind, qos[number % 2]).await;
        for payload in [b"before", &content[number..], b"after"] {
            source.publish(kind, payload, QoS::ExactlyOnce).await;
        }
    }
    restart(&mut node);
    let mut devices = Vec::new();
    for kind in KINDS {
        let way = transports::way(kind, &pki, None);
        let address = way.relay(transports::address(&node, kind)).await;
        devices.push(Client::connect(address, &options(kind)).await);
    }
    wait_until_stalled(&node, 4).await;
    for (number, device) in devices.iter_mut().enumerate() {
        device.patience = LONG;
        device.send(&Packet::Pingreq).await.unwrap();
        assert_eq!(device.text().await, "before");
        assert!(device.message().await.payload == content[number..]);
        assert_eq!(device.text().await, "after");
    }
}

/// A member gets several files at a time, of which only the first is in its write buffer.
#[tokio::test]
async fn stalled_members_of_a_shared_subscription_do_not_stop_another_one() {
    const MEMBERS: usize = 24;
    const FILES: usize = 4 * MEMBERS;
    let _permit = acquire(Weight::Node);
    let Some(mut node) = limited(Config::default(), 256 * MIB) else {
        return;
    };
    for number in 0..MEMBERS {
        let name = format!("member{number}");
        register(&node, &name, "$share/fleet/files", QoS::AtLeastOnce).await;
    }
    let mut source = connect(&node, "source").await;
    for number in 0..FILES {
        send(&mut source, "files", &file(number, FILE_BYTES)).await;
    }
    fill(&node, "backend", "$share/backends/backend").await;
    restart(&mut node);
    let mut members = Vec::new();
    for number in 0..MEMBERS {
        members.push(connect(&node, &format!("member{number}")).await);
    }
    let has_begun = || (full_sockets(&node) >= 20.0).then_some(());
    wait::until("the sockets are full", SOON, has_begun);
    drain(&node, "backend").await;
    let is_small = || (fetched_bytes(&node) < 24_000_000).then_some(());
    wait::until("the members hold little memory", SOON, is_small);

    let (received, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
    for mut member in members {
        let received = received.clone();
        tokio::spawn(async move {
            while let Ok(message) = member.try_message(LONG).await {
                _ = received.send(message.payload);
            }
        });
    }
    drop(received);
    let mut missing: BTreeSet<usize> = (0..FILES).collect();
    while !missing.is_empty() {
        let payload = arrivals.recv().await.expect("a further file");
        let number = str::from_utf8(&payload[..13]).unwrap().trim();
        let number = number.parse().unwrap();
        assert!(payload == file(number, FILE_BYTES) && missing.remove(&number));
    }
}

/// The client must not get a packet whose rest is wrong.
#[tokio::test]
async fn a_client_whose_download_is_deleted_is_disconnected_and_gets_later_messages() {
    let _permit = acquire(Weight::Node);
    let Some(mut node) = limited(Config::default(), 256 * MIB) else {
        return;
    };
    register(&node, "device", "file", QoS::AtLeastOnce).await;
    let mut source = connect(&node, "source").await;
    send(&mut source, "file", &file(0, 20_000_000)).await;
    restart(&mut node);
    let mut device = connect(&node, "device").await;
    wait_until_stalled(&node, 1).await;
    // The first entry of a queue has this Packet Identifier.
    send_ack(&mut device, Packet::Puback, 1).await;
    wait::until("the message is deleted", SOON, || {
        (of_all_shards(&node, "stored_bytes") < 1_000_000).then_some(())
    });
    assert_matches!(device.try_message(SOON).await, Err(Gone::Closed(_)));
    send(&mut connect(&node, "source").await, "file", b"later").await;
    assert_eq!(connect(&node, "device").await.text().await, "later");
}

mod slow {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::time::Duration;

    use super::*;
    use crate::harness::client::publish;

    const DEVICES: usize = 5000;
    /// What a device reads in a second.
    const RATE_BYTES: usize = 10_000;

    #[derive(Clone, Copy, PartialEq)]
    enum Rollout {
        /// Each device has its own file, which was queued while it was offline.
        Queued,
        /// The same, but the file is published while the device is connected.
        Live,
        /// Each device has its own backlog of small messages.
        Small,
        Broadcast,
        Retained,
    }

    #[derive(Default)]
    struct Progress {
        /// The devices that have read their first three seconds' worth.
        begun: AtomicUsize,
        closed: AtomicUsize,
    }

    async fn download(mut device: Client, progress: Arc<Progress>) {
        let mut reads = 0;
        loop {
            match device.read_some(RATE_BYTES, LONG).await {
                Ok(_) => reads += 1,
                Err(Gone::Timeout) => continue,
                Err(Gone::Closed(_)) => break,
            }
            progress.begun.fetch_add(usize::from(reads == 3), Relaxed);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        progress.closed.fetch_add(1, Relaxed);
    }

    async fn prepare(node: &Node, source: &mut Client, rollout: Rollout, devices: usize) {
        for number in 0..devices {
            let name = format!("device{number}");
            match rollout {
                Rollout::Retained => {}
                Rollout::Broadcast => register(node, &name, "all", QoS::AtLeastOnce).await,
                _ => register(node, &name, &name, QoS::AtLeastOnce).await,
            }
            if rollout == Rollout::Queued {
                send(source, &name, &file(number, FILE_BYTES)).await;
            } else if rollout == Rollout::Small {
                for _ in 0..30 {
                    let packet = publish(&name, &file(number, 12_000), QoS::AtLeastOnce);
                    source.start_publish(packet).await.unwrap();
                }
                crate::mqtt::flow::acknowledged(source).await;
            }
        }
        let content = file(0, FILE_BYTES);
        if rollout == Rollout::Broadcast {
            send(source, "all", &content).await;
        } else if rollout == Rollout::Retained {
            source
                .publish_retained("all", &content, QoS::AtLeastOnce)
                .await;
        }
    }

    async fn run(rollout: Rollout, devices: usize) {
        let _permit = acquire(Weight::Whole);
        let Some(node) = limited(Config::default(), 1024 * MIB) else {
            return;
        };
        let mut source = Client::connect(node.mqtt(), &Options::v3("source")).await;
        source.patience = LONG;
        for name in ["alone", "beside"] {
            fill(&node, name, name).await;
        }
        prepare(&node, &mut source, rollout, devices).await;
        drain(&node, "alone").await;
        let progress = Arc::new(Progress::default());
        for number in 0..devices {
            let name = format!("device{number}");
            let device = if rollout == Rollout::Retained {
                let mut device = Client::connect(node.mqtt(), &Options::v5(&name)).await;
                let qos = [QoS::AtMostOnce, QoS::AtLeastOnce][number % 2];
                device.subscribe("all", qos).await;
                device
            } else {
                connect(&node, &name).await
            };
            if rollout == Rollout::Live {
                send(&mut source, &name, &file(number, FILE_BYTES)).await;
            }
            tokio::spawn(download(device, Arc::clone(&progress)));
        }
        let have_begun = async || (progress.begun.load(Relaxed) == devices).then_some(());
        wait::until_async("all devices download", LONG, have_begun).await;
        drain(&node, "beside").await;
        let peak_mib = node.memory_bytes().0 / large::MIB;
        println!("{} full sockets, peak {peak_mib} MiB", full_sockets(&node));
        assert!(peak_mib < 768, "the peak is {peak_mib} MiB");
        assert_eq!(node.memory_limit().oom_kills(), 0);
        assert_eq!(progress.closed.load(Relaxed), 0);
    }

    mod alone {
        use super::{DEVICES, Rollout, run};

        #[tokio::test(flavor = "multi_thread")]
        async fn five_thousand_devices_fetch_their_own_queued_files_within_1_gib() {
            run(Rollout::Queued, DEVICES).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn connected_devices_get_their_own_files_within_1_gib() {
            run(Rollout::Live, DEVICES / 4).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn five_thousand_devices_fetch_small_messages_within_1_gib() {
            run(Rollout::Small, DEVICES).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn five_thousand_devices_fetch_one_broadcast_within_1_gib() {
            run(Rollout::Broadcast, DEVICES).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn five_thousand_devices_fetch_one_retained_file_within_1_gib() {
            run(Rollout::Retained, DEVICES).await;
        }
    }
}
