//! One node with a stalled disk or a slow link delays the clients of the other nodes once, and none
//! of them is closed.

use std::time::Duration;

use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, sleep_until};
use troupemq_mqtt::{QoS, ReasonCode};

use crate::cluster::faults::degradation::Degradation;
use crate::cluster::faults::islands::Islands;
use crate::cluster::faults::kit::{
    everybody_hears_everybody, key_in_shard, others, place_leaders, texts_within,
};
use crate::cluster::faults::probes::{Probes, leave_subscribed, load};
use crate::cluster::faults::shape;
use crate::harness::QUIET;
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;

const DEGRADED: usize = 2;
/// Long enough for a delay to repeat, and for an acknowledgement to time out.
const FAULT: Duration = Duration::from_secs(12);
/// The documented delay is 2 s. The rest is a margin for a busy machine.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(5);
/// A longer wait counts as a delay.
const UNDELAYED_MAX: Duration = Duration::from_millis(1_500);
const SLOW_LINK: Degradation = Degradation::LowBandwidth { kbit_per_s: 1_000 };
/// 200 kB/s, which the slow link cannot carry.
const BULK_BYTES: usize = 20_000;
const BULK_PACE: Duration = Duration::from_millis(100);

/// `meta` and `shards` name the leaders before the fault. The cluster has as many shards.
fn cluster(scenario: &str, meta: usize, shards: &[usize]) -> Option<Islands> {
    let mut islands = Islands::with_weight(Weight::Whole, scenario, 1, shape)?;
    for node in &mut islands.trio.nodes {
        node.config.cluster.as_mut().expect("a cluster").shards = shards.len() as u16;
    }
    islands.trio.start_all();
    place_leaders(&islands.trio, meta, shards);
    Some(islands)
}

async fn others_are_delayed_once(scenario: &str, how: Degradation, meta: usize, shards: &[usize]) {
    let Some(islands) = block_in_place(|| cluster(scenario, meta, shards)) else {
        return;
    };
    let healthy = others(DEGRADED).map(|node| islands.trio.mqtt(node));
    let bulk = key_in_shard(0, "bulk");
    leave_subscribed(healthy[0], &bulk).await;
    let publisher = Client::connect(healthy[0], &Options::v5("bulk-publisher")).await;
    let probes = Probes::start(&healthy).await;

    block_in_place(|| islands.degrade(DEGRADED, how));
    let until = Instant::now() + FAULT;
    if how == SLOW_LINK {
        load(publisher, bulk, BULK_BYTES, BULK_PACE, until)
            .await
            .expect("the bulk publisher is served");
    } else {
        sleep_until(until).await;
        assert!(
            islands.disks.delayed_flushes(DEGRADED) > 0,
            "the disk did not stall"
        );
    }
    for report in probes.finish(scenario).await {
        assert!(
            report.waits.iter().all(|wait| *wait < FIRST_DELAY_MAX),
            "delayed for too long: {report:?}"
        );
        assert!(
            report
                .second_longest()
                .is_some_and(|wait| wait < UNDELAYED_MAX),
            "delayed again: {report:?}"
        );
    }

    islands.restore();
    block_in_place(|| islands.whole_again()).unwrap();
    everybody_hears_everybody(&islands.trio, scenario).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_stalled_disk_delays_other_clients_once() {
    others_are_delayed_once("stalled-follower", Degradation::StalledDisk, 0, &[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_meta_leader_with_a_stalled_disk_delays_other_clients_once() {
    others_are_delayed_once(
        "stalled-meta-leader",
        Degradation::Lag,
        DEGRADED,
        &[0, 1, DEGRADED],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_behind_a_slow_link_delays_other_clients_once() {
    others_are_delayed_once("slow-leader", SLOW_LINK, DEGRADED, &[0, 1, DEGRADED]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_subscriber_behind_a_slow_link_is_disconnected_and_its_drops_are_reported() {
    let Some(islands) = block_in_place(|| cluster("slow-subscriber", 0, &[0])) else {
        return;
    };
    let trio = &islands.trio;
    let bulk = key_in_shard(0, "bulk");
    leave_subscribed(trio.mqtt(0), &bulk).await;
    let mut watcher = Client::connect(trio.mqtt(1), &Options::v5("watcher").persistent()).await;
    watcher
        .subscribe(&format!("$dropped/{bulk}"), QoS::AtLeastOnce)
        .await;
    let mut subscriber = Client::connect(trio.mqtt(DEGRADED), &Options::v5("clean")).await;
    for topic in [bulk.as_str(), "timed"] {
        subscriber.subscribe(topic, QoS::AtLeastOnce).await;
    }
    let bulk_publisher = Client::connect(trio.mqtt(0), &Options::v5("bulk-publisher")).await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;

    islands.degrade(DEGRADED, SLOW_LINK);
    let until = Instant::now() + FAULT;
    let loading = tokio::spawn(load(
        bulk_publisher,
        bulk.clone(),
        BULK_BYTES,
        BULK_PACE,
        until,
    ));
    let timing = tokio::spawn(async move {
        let mut waits = Vec::new();
        while Instant::now() < until {
            let began = Instant::now();
            assert!(
                !publisher
                    .publish("timed", b"small", QoS::AtLeastOnce)
                    .await
                    .is_error()
            );
            waits.push(began.elapsed());
            sleep(BULK_PACE).await;
        }
        waits
    });
    assert_eq!(subscriber.closed().await, Some(ReasonCode::ServerBusy));
    loading
        .await
        .unwrap()
        .expect("the bulk publisher is served");
    let waits = timing.await.unwrap();
    println!(
        "slow-subscriber: the publisher's longest wait is {:?}",
        waits.iter().max()
    );
    assert!(
        waits.iter().all(|wait| *wait < FIRST_DELAY_MAX),
        "delayed for too long: {waits:?}"
    );
    // The waits grow with the link's queue until the subscriber is disconnected.
    assert!(
        waits.iter().filter(|wait| **wait >= UNDELAYED_MAX).count() <= 2,
        "delayed again: {waits:?}"
    );

    let number = |text: &str| text.trim_end().parse::<usize>().expect("a number");
    let arrived = subscriber
        .session
        .inbox
        .iter()
        .filter(|message| &*message.topic == bulk.as_str());
    let received: Vec<usize> = arrived
        .map(|message| number(&String::from_utf8_lossy(&message.payload)))
        .collect();
    assert_eq!(received, (0..received.len()).collect::<Vec<_>>());
    let first = number(&watcher.text().await);
    let further: Vec<usize> = texts_within(&mut watcher, QUIET)
        .await
        .iter()
        .map(|text| number(text))
        .collect();
    // A message can arrive and be reported too, if its confirmation was still on the link.
    assert!(
        first <= received.len(),
        "{} messages arrived, and the reports begin at {first}",
        received.len()
    );
    assert_eq!(
        further,
        (first + 1..).take(further.len()).collect::<Vec<_>>()
    );
}
