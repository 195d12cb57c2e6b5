//! The publisher's node drops a broadcast for full offline queues, and for no others.

use std::net::SocketAddr;
use std::ops::Range;

use troupemq_mqtt::QoS::AtLeastOnce;

use super::{DROPPED, expect, queues, subscriber, without_grace_period};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const EARLY_DROPS: &str = "troupemq_backpressure_early_drops_total";
const SHORT: &str = "<max-queue-size>2</max-queue-size>";
const DEVICES: u32 = 40;

fn device(number: u32) -> Options {
    Options::v5(&format!("device-{number}")).persistent()
}

async fn abandon(node: SocketAddr, numbers: Range<u32>) {
    for number in numbers {
        subscriber(node, &device(number), "all")
            .await
            .disconnect()
            .await;
    }
}

async fn broadcast(publisher: &mut Client, numbers: Range<usize>) {
    for number in numbers {
        publisher
            .publish("all", number.to_string().as_bytes(), AtLeastOnce)
            .await;
    }
}

#[tokio::test]
async fn a_broadcast_is_dropped_early_for_full_queues_unless_its_reports_have_a_subscriber() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = without_grace_period(SHORT).mqtt
    });
    let node = &trio.nodes[0];
    abandon(trio.mqtt(1), 0..DEVICES).await;
    let _other_addon = subscriber(node.mqtt(), &Options::v5("other"), "$expired/#").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    broadcast(&mut publisher, 0..2).await;
    let mut drops = 0;
    wait::until_async("all drops are early", SOON, async || {
        let before = node.metric(EARLY_DROPS);
        broadcast(&mut publisher, 2..3).await;
        drops += DEVICES;
        (node.metric(EARLY_DROPS) - before == f64::from(DEVICES)).then_some(())
    })
    .await;
    wait::until("each drop is counted once", SOON, || {
        let counted: f64 = trio.nodes.iter().map(|node| node.metric(DROPPED)).sum();
        (counted == f64::from(drops)).then_some(())
    });
    wait::until("the drops are logged", SOON, || {
        let log = std::fs::read_to_string(node.data().join("log/event.log")).ok()?;
        log.lines()
            .any(|line| line.contains("device-7") && line.contains("dropped"))
            .then_some(())
    });

    // One queue is new, and one was emptied through another node.
    abandon(trio.mqtt(1), DEVICES..DEVICES + 1).await;
    let mut returned = Client::connect(trio.mqtt(2), &device(0)).await;
    expect(&mut returned, 0..2).await;
    returned.disconnect().await;
    let mut returned = Client::connect(trio.mqtt(2), &device(0)).await;
    broadcast(&mut publisher, 3..4).await;
    expect(&mut returned, 3..4).await;
    let mut new = Client::connect(trio.mqtt(2), &device(DEVICES)).await;
    expect(&mut new, 3..4).await;

    let before = node.metric(EARLY_DROPS);
    let mut reports = subscriber(trio.mqtt(1), &Options::v5("reports"), "$dropped/#").await;
    broadcast(&mut publisher, 4..5).await;
    assert_eq!(reports.message().await.topic, "$dropped/all");
    assert!(node.metric(EARLY_DROPS) == before);
}

#[tokio::test]
async fn a_queue_at_its_limit_gets_a_broadcast_that_it_would_not_drop() {
    let _permit = acquire(Weight::Node);
    for (config, kept) in [
        (queues(SHORT), 0..5),
        (
            without_grace_period(&format!("{SHORT}<strategy>discard-oldest</strategy>")),
            3..5,
        ),
        (
            without_grace_period(&format!("{SHORT}<strategy>reject</strategy>")),
            0..2,
        ),
    ] {
        let node = Node::ready(config);
        abandon(node.mqtt(), 0..DEVICES).await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        broadcast(&mut publisher, 0..5).await;
        assert!(node.metric(EARLY_DROPS) == 0.0, "{}", node.config.mqtt);
        expect(&mut Client::connect(node.mqtt(), &device(0)).await, kept).await;
    }
}
