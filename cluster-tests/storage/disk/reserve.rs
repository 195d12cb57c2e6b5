//! Tests of the disk reserve on small volumes.

use std::net::SocketAddr;
use std::process::Command;

use tokio::task::JoinSet;
use troupemq_mqtt::{QoS, ReasonCode};

use super::volume::Volume;
use super::{MIB, consumer, create_session, drain, payload};
use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, program, script, wait};

const FULL: &str = "troupemq_disk_full";
pub(super) const LONG_QUEUES: &str =
    "<queued-messages><max-queue-size>1000000</max-queue-size></queued-messages>";

pub(super) fn disk_health(node: &Node) -> serde_json::Value {
    serde_json::from_str(
        &http::get(node.http(), "/api/v1/health/disk")
            .expect("the node is running")
            .1,
    )
    .unwrap()
}

/// Publishes in bursts until a node has reached its reserve. Returns the acknowledged numbers.
pub(super) async fn fill(
    (mqtt, web): (SocketAddr, SocketAddr),
    topic: String,
    len: usize,
    burst: usize,
) -> Vec<usize> {
    let mut publisher = Client::connect(mqtt, &Options::v5(&format!("publisher-{topic}"))).await;
    let mut acknowledged = Vec::new();
    for first in (0..200 * MIB / len).step_by(burst) {
        let mut sent = Vec::new();
        for number in first..first + burst {
            let id = publisher
                .start_publish(publish(&topic, &payload(number, len), QoS::AtLeastOnce))
                .await
                .unwrap();
            sent.push((number, id.unwrap()));
        }
        let mut is_refused = false;
        for (number, id) in sent {
            while !publisher.session.acknowledged.contains_key(&id) {
                publisher.step(SOON).await.expect("the node stays up");
            }
            match publisher.session.acknowledged.remove(&id).unwrap() {
                ReasonCode::Success => acknowledged.push(number),
                ReasonCode::QuotaExceeded => is_refused = true,
                other => panic!("{other:?}"),
            }
        }
        if is_refused {
            if !http::get(web, "/api/v1/health/disk")
                .expect("the node stays up")
                .1
                .contains("\"full-nodes\":[]")
            {
                return acknowledged;
            }
            // Back off as a real client would.
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }
    panic!("the reserve was never reached");
}

async fn wait_for_code(address: SocketAddr, topic: &str, code: ReasonCode) {
    let mut publisher = Client::connect(address, &Options::v5("probe")).await;
    let has_code = async || {
        (publisher
            .publish_retained(topic, b"probe", QoS::AtLeastOnce)
            .await
            == code)
            .then_some(())
    };
    wait::until_async(
        &format!("a stored message gets {code:?}"),
        2 * SOON,
        has_code,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishers_fill_three_volumes_and_resume_after_a_drain_with_nothing_lost() {
    // Small records, blobs and log segments, each through another node.
    const LOADS: [(&str, usize, usize); 3] = [
        ("small", 3_500, 10),
        ("medium", 20_000, 10),
        ("large", 500_000, 2),
    ];
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.mqtt = LONG_QUEUES.to_owned()
    });
    let Some(_volumes) = trio
        .nodes
        .iter()
        .map(|node| Volume::mount(node, 128))
        .collect::<Option<Vec<_>>>()
    else {
        return;
    };
    trio.start_all();
    let mut publishers = JoinSet::new();
    for (node, (name, len, burst)) in trio.nodes.iter().zip(LOADS) {
        create_session(node.mqtt(), name).await;
        let filling = fill((node.mqtt(), node.http()), name.to_owned(), len, burst);
        publishers.spawn(async move { (name, len, filling.await) });
    }
    let filled = publishers.join_all().await;
    let stored: usize = filled
        .iter()
        .map(|(_, len, numbers)| len * numbers.len())
        .sum();
    println!(
        "{} MiB were acknowledged; {}",
        stored / MIB,
        disk_health(&trio.nodes[0])
    );
    assert!(stored > 40 * MIB, "{stored}");

    trio.nodes[2].kill();
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    for (address, (name, len, numbers)) in trio.all_mqtt().into_iter().zip(filled) {
        drain(address, name, numbers, len).await;
    }
    for node in &trio.nodes {
        wait_for_code(node.mqtt(), "probe", ReasonCode::NoMatchingSubscribers).await;
        wait::until("the space is reclaimed", 2 * SOON, || {
            (node.metric("troupemq_disk_available_bytes") > 60e6).then_some(())
        });
        assert!(!node.stderr().contains("ERROR"), "{}", node.stderr());
    }
}

#[tokio::test]
async fn a_burst_of_large_messages_does_not_overshoot_and_a_small_volume_can_be_refilled() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        mqtt: LONG_QUEUES.to_owned(),
        ..Config::default()
    });
    let Some(_volume) = Volume::mount(&node, 48) else {
        return;
    };
    node.start();
    create_session(node.mqtt(), "queue").await;
    for (len, burst) in [(4 * MIB / 10, 10), (3_500, 10)] {
        let numbers = fill((node.mqtt(), node.http()), "queue".to_owned(), len, burst).await;
        println!(
            "{len} bytes: {} MiB were acknowledged; {}",
            numbers.len() * len / MIB,
            disk_health(&node)
        );
        assert!(numbers.len() * len > 8 * MIB && node.metric("troupemq_disk_free_bytes") > 4e6);
        drain(node.mqtt(), "queue", numbers, len).await;
        wait::until("the space is reclaimed", SOON, || {
            (node.metric("troupemq_disk_available_bytes") > 24e6).then_some(())
        });
    }
    // Ten such messages would fill the volume before the next sample.
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut ids = Vec::new();
    for number in 0..10 {
        ids.extend(
            publisher
                .start_publish(publish(
                    "queue",
                    &payload(number, 5 * MIB),
                    QoS::AtLeastOnce,
                ))
                .await
                .unwrap(),
        );
    }
    while publisher.session.unacknowledged() > 0 {
        publisher.step(SOON).await.expect("the node stays up");
    }
    let accepted: Vec<usize> = (0..10)
        .filter(|number| !publisher.session.acknowledged[&ids[*number]].is_error())
        .collect();
    assert!((1..10).contains(&accepted.len()), "{accepted:?}");
    drain(node.mqtt(), "queue", accepted, 5 * MIB).await;
}

#[tokio::test]
async fn one_full_node_makes_all_refuse_stored_messages_only_until_it_has_space_or_dies() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    let Some(volume) = Volume::mount(&trio.nodes[2], 64) else {
        return;
    };
    trio.start_all();
    let address = trio.mqtt(0);
    create_session(address, "queue").await;
    let mut publisher = Client::connect(address, &Options::v5("publisher").persistent()).await;
    publisher
        .publish("queue", &payload(0, 100), QoS::AtLeastOnce)
        .await;
    publisher
        .publish_retained("old", b"x", QoS::AtLeastOnce)
        .await;
    publisher
        .publish_retained("door", b"locked", QoS::AtLeastOnce)
        .await;
    assert_eq!(disk_health(&trio.nodes[2])["status"], "UP");

    volume.fill_except(14 * MIB);
    wait::until("the node warns", SOON, || {
        (trio.nodes[2].metric("troupemq_disk_low") > 0.0).then_some(())
    });
    assert_eq!(disk_health(&trio.nodes[2])["details"]["state"], "low");
    assert!(
        !publisher
            .publish_retained("probe", b"x", QoS::AtLeastOnce)
            .await
            .is_error()
    );

    volume.fill_except(6 * MIB);
    wait_for_code(address, "probe", ReasonCode::QuotaExceeded).await;
    assert!(trio.nodes[2].metric(FULL) > 0.0 && trio.nodes.iter().all(Node::is_up));
    let health = disk_health(&trio.nodes[0]);
    assert!(
        health["status"] == "DEGRADED"
            && health["details"]["full-nodes"] == serde_json::json!(["node3"]),
        "{health}"
    );
    let mut live = Client::connect(trio.mqtt(2), &Options::v5("live")).await;
    live.subscribe("live", QoS::ExactlyOnce).await;
    for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
        assert_eq!(
            publisher.publish("queue", b"refused", qos).await,
            ReasonCode::QuotaExceeded
        );
        assert_eq!(
            publisher.publish_retained("live", b"refused", qos).await,
            ReasonCode::QuotaExceeded
        );
        assert!(!publisher.publish_retained("old", b"", qos).await.is_error());
        assert_eq!(
            publisher.publish("live", b"unstored", qos).await,
            ReasonCode::Success
        );
        assert_eq!(live.text().await, "unstored");
    }
    // It is not retained, so the older value must go.
    publisher
        .publish_retained("door", b"unlocked", QoS::AtMostOnce)
        .await;
    publisher
        .publish_retained("live", b"not retained", QoS::AtMostOnce)
        .await;
    assert_eq!(live.text().await, "not retained");
    assert!(trio.nodes[0].metric("troupemq_disk_refused_messages_total") >= 6.0);
    live.subscribe("old", QoS::AtLeastOnce).await;
    live.subscribe("door", QoS::AtLeastOnce).await;
    live.subscribe("live", QoS::AtLeastOnce).await;
    live.nothing().await;
    drain(trio.mqtt(2), "queue", 0..1, 100).await;

    volume.remove_filler();
    wait_for_code(address, "probe", ReasonCode::NoMatchingSubscribers).await;
    volume.fill_except(6 * MIB);
    wait_for_code(address, "probe", ReasonCode::QuotaExceeded).await;
    trio.nodes[2].kill();
    wait_for_code(address, "probe", ReasonCode::NoMatchingSubscribers).await;
}

#[tokio::test]
async fn deep_in_the_reserve_new_sessions_are_refused_and_a_retained_file_waits() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let Some(volume) = Volume::mount(&node, 64) else {
        return;
    };
    node.start();
    create_session(node.mqtt(), "device").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let image = payload(0, 4 * MIB);
    let codes = [
        publisher
            .publish_retained("firmware", &image, QoS::AtLeastOnce)
            .await,
        publisher
            .publish("device", b"queued", QoS::AtLeastOnce)
            .await,
    ];
    assert!(!codes.iter().any(|code| code.is_error()));

    // The node then frees its ballast of 1 MiB.
    volume.fill_except(2 * MIB);
    wait::until("the node has a sample of the filled volume", SOON, || {
        (node.metric("troupemq_disk_free_bytes") < 4e6).then_some(())
    });
    let refused = Client::try_connect(node.mqtt(), &consumer("new")).await;
    let Err(ConnectError::Refused(refusal)) = refused else {
        panic!("a new session is admitted");
    };
    assert!(
        refusal
            .properties
            .reason_string
            .unwrap()
            .contains("disk reserve")
    );
    let mut device = Client::connect(node.mqtt(), &consumer("device")).await;
    assert_eq!(device.text().await, "queued");
    device.disconnect().await;
    let mut device = Client::connect(node.mqtt(), &consumer("device").clean_start(true)).await;
    assert!(
        !device
            .subscribe("firmware", QoS::AtLeastOnce)
            .await
            .is_error()
    );
    device.nothing().await;

    volume.remove_filler();
    assert!(device.message().await.payload == image);
    assert!(!node.stderr().contains("ERROR"), "{}", node.stderr());
}

#[tokio::test]
async fn a_node_is_checked_and_started_and_drained_on_a_volume_without_a_free_byte() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    let Some(volume) = Volume::mount(&node, 64) else {
        return;
    };
    node.start();
    create_session(node.mqtt(), "queue").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..100 {
        assert_eq!(
            publisher
                .publish("queue", &payload(number, 200_000), QoS::AtLeastOnce)
                .await,
            ReasonCode::Success
        );
    }
    node.kill();
    // The data directory's parent and the temporary directory are on the full volume too.
    let data = node.data().join("inner");
    std::fs::create_dir(&data).unwrap();
    let parts = ["wal", "state", "identity", "flushed"];
    parts
        .iter()
        .for_each(|part| std::fs::rename(node.data().join(part), data.join(part)).unwrap());
    volume.fill_except(0);
    let checked = script::run(
        Command::new(program())
            .args(["storage", "check", "--data"])
            .arg(&data)
            .env("TMPDIR", node.data()),
        SOON,
    );
    assert!(
        checked.code == Some(0) && checked.stdout.contains("nothing is damaged"),
        "{checked:?}"
    );
    parts
        .iter()
        .for_each(|part| std::fs::rename(data.join(part), node.data().join(part)).unwrap());

    node.start();
    wait_for_code(node.mqtt(), "probe", ReasonCode::QuotaExceeded).await;
    drain(node.mqtt(), "queue", 0..100, 200_000).await;
    wait_for_code(node.mqtt(), "probe", ReasonCode::NoMatchingSubscribers).await;
}
