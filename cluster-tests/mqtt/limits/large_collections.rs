//! Operations on large collections, whose cost must not grow with the rest of the collection.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::packet::Publish;

use super::subscriptions::subscribe_all;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

#[tokio::test]
async fn thousands_of_shared_filters_in_one_packet_do_not_stop_the_shard() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut client = Client::subscribed(node.mqtt(), &Options::v5("c"), &["$share/g/jobs"]).await;
    client
        .publish("jobs", b"starts a dispatcher", AtLeastOnce)
        .await;
    client.message().await;
    subscribe_all(
        &mut client,
        (0..10_000).map(|number| format!("$share/g/dev/{number}")),
    )
    .await;
    client.publish("dev/9999", b"served", AtLeastOnce).await;
    assert_eq!(client.text().await, "served");
}

#[tokio::test]
async fn concurrent_retained_searches_continue_after_pages_without_a_match() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    for site in 0..60 {
        let mut sent = Vec::new();
        for device in 0..100 {
            let message = Publish {
                retain: true,
                ..publish(&format!("dev/{site}-{device}/state"), b"on", AtLeastOnce)
            };
            sent.extend(publisher.start_publish(message).await.unwrap());
        }
        for packet_id in sent {
            publisher.acknowledgement(packet_id).await.unwrap();
        }
    }
    let names = ["0", "5", "x", "y", "z"];
    for name in names {
        publisher
            .publish_retained(&format!("dev/{name}/alarm"), name.as_bytes(), AtLeastOnce)
            .await;
    }
    let search = async |options: Options| {
        let mut client = Client::subscribed(node.mqtt(), &options, &["dev/+/alarm"]).await;
        let mut found = Vec::new();
        for _ in names {
            found.push(client.text().await);
        }
        found.sort();
        assert_eq!(found, names);
    };
    tokio::join!(
        search(Options::v5("a")),
        search(Options::v5("b").persistent()),
        search(Options::v3("c"))
    );
}

/// This includes the engine's journal, a sparse file of a fixed length.
fn bytes_read_by_restart(node: &mut Node) -> usize {
    assert!(node.stop().success());
    node.start();
    let counters = node.proc_file("io");
    let read = counters
        .lines()
        .find_map(|line| line.strip_prefix("rchar: "));
    read.unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_start_does_not_read_large_queued_payloads() {
    const QUEUED_BYTES: usize = 60_000_000;
    let _permit = acquire(Weight::Node);
    let baseline = bytes_read_by_restart(&mut Node::ready(Config::default()));
    let mut node = Node::ready(Config::default());
    let options = Options::v5("offline").persistent();
    Client::subscribed(node.mqtt(), &options, &["t"])
        .await
        .disconnect()
        .await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    // The length 131,072 ends with the same byte in the log and in the payload's record.
    let sizes = [131_072, 2_000_000]
        .map(|size| vec![size; QUEUED_BYTES / 2 / size])
        .concat();
    for size in &sizes {
        publisher.publish("t", &vec![7; *size], AtLeastOnce).await;
    }
    publisher.disconnect().await;
    // A start replays the part of the log that is not purged, whatever it holds.
    wait::until("the log is purged", 6 * SOON, || {
        (node.metric("troupemq_storage_log_bytes") < (QUEUED_BYTES / 6) as f64).then_some(())
    });
    let read = bytes_read_by_restart(&mut node);
    assert!(
        read < baseline + QUEUED_BYTES / 4,
        "the start read {read} bytes, and {baseline} without messages"
    );
    let mut client = Client::connect(node.mqtt(), &options).await;
    for size in sizes {
        assert!(client.message().await.payload == vec![7; size]);
    }
}
