//! With default settings, queues that have outgrown the volumes stop only their own publishers.

use std::process::Command;

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{QuotaExceeded, Success};

use super::volume::Volume;
use super::{MIB, payload};
use crate::harness::client::{Client, Options, publish};
use crate::harness::kit::{DROPPED, wait_metric};
use crate::harness::node::Node;
use crate::harness::numbered::{self, drain, leave, leave_devices, send};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, script, wait};
use crate::mqtt::expiry::wall_clock::WallClock;
use crate::storage::queues::default_trio;

const READINGS: usize = 3_000;
const WAITING: &str = "com_hivemq_overload_protection_clients_backpressure_active";
/// The counter of refusals for one full queue, in contrast to those for the whole disk.
const REFUSALS: &str = "troupemq_queue_full_refusals_total";

/// Three nodes on volumes of this size, not started.
fn on_volumes(weight: Weight, mib: usize) -> Option<(Vec<Volume>, Trio)> {
    let trio = default_trio(weight);
    let volumes = trio.nodes.iter().map(|node| Volume::mount(node, mib));
    Some((volumes.collect::<Option<_>>()?, trio))
}

/// Publishes to the topics in turn, until a full queue has refused the message for each. Returns
/// the accepted bytes.
async fn fill(node: &Node, topics: &[String], len: usize) -> usize {
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("filler")).await;
    let message = payload(0, len);
    let mut bytes = 0;
    wait::until_async("all queues are full", 30 * SOON, async || {
        let refusals = node.metric(REFUSALS);
        for topic in topics {
            let code = publisher.publish(topic, &message, AtLeastOnce).await;
            assert!([Success, QuotaExceeded].contains(&code), "{code:?}");
            bytes += usize::from(code == Success) * len;
        }
        (node.metric(REFUSALS) - refusals == topics.len() as f64).then_some(())
    })
    .await;
    bytes
}

/// Another backend restarts and misses nothing, while an MQTT 3 publisher of the full queue waits
/// and stays connected. The end of the full queue's session ends that wait.
async fn others_are_served(trio: &Trio, (full_id, full_topic): (&str, &str), len: usize) {
    let mut stopped = Client::connect(trio.mqtt(0), &Options::v3("stopped")).await;
    // The nodes reclaim a little space after a burst, so the first messages may pass.
    let id = wait::until_async("the MQTT 3 publisher waits", 3 * SOON, async || {
        let packet = publish(full_topic, &payload(0, len), AtLeastOnce);
        let id = stopped.start_publish(packet).await.unwrap().unwrap();
        while stopped.session.unacknowledged() > 0 {
            stopped.ping().await;
            if trio.nodes[0].metric(WAITING) > 0.0 {
                return Some(id);
            }
        }
        None
    })
    .await;

    leave(trio.mqtt(1), "backend", "readings").await;
    let mut gateway = Client::connect(trio.mqtt(0), &Options::v3("gateway")).await;
    send(&mut gateway, "readings", 0..READINGS, None).await;
    drain(trio.mqtt(2), "backend", 0..READINGS).await;
    gateway.ping().await;
    stopped.ping().await;
    assert!(trio.nodes.iter().all(|node| node.metric(DROPPED) == 0.0));

    let new_session = numbered::session(full_id).clean_start(true);
    let _successor = Client::connect(trio.mqtt(1), &new_session).await;
    assert_eq!(stopped.acknowledgement(id).await, Ok(Success));
    wait_metric(&trio.nodes[0], WAITING, |count| count == 0.0);
}

async fn one_full_queue(weight: Weight, volume_mib: usize) {
    const LEN: usize = 100_000;
    let Some((_volumes, mut trio)) = on_volumes(weight, volume_mib) else {
        return;
    };
    trio.start_all();
    leave(trio.mqtt(0), "forgotten", "busy").await;
    let topics = vec!["busy".to_owned(); 10];
    let mib = fill(&trio.nodes[0], &topics, LEN).await / MIB;
    assert!(
        (volume_mib / 5..=volume_mib / 2).contains(&mib),
        "the queue is full at {mib} MiB"
    );
    others_are_served(&trio, ("forgotten", "busy"), LEN).await;
}

async fn many_dead_queues(weight: Weight, volume_mib: usize, count: usize, len: usize) {
    let Some((_volumes, mut trio)) = on_volumes(weight, volume_mib) else {
        return;
    };
    // The devices leave two hours ago. A false clock is slow, so the nodes then restart without it.
    let clocks = (trio.nodes.iter_mut()).map(|node| WallClock::of(node, -2 * 3_600));
    let Some(_clocks) = clocks.collect::<Option<Vec<_>>>() else {
        return;
    };
    trio.start_all();
    leave_devices(&trio.all_mqtt(), count, numbered::device_id).await;
    // A device whose disconnect is not yet in the log would count as away only since the restart.
    for node in &trio.nodes {
        wait::until("no device is connected", SOON, || {
            let mut list = Command::new(program());
            list.args(["client", "list", "--connected", "--json", "--data"]);
            let listed = script::run(list.arg(node.data()), SOON);
            let listed: serde_json::Value = serde_json::from_str(&listed.stdout).ok()?;
            listed["items"].as_array()?.is_empty().then_some(())
        });
    }
    for node in &mut trio.nodes {
        node.kill();
        node.env.clear();
    }
    trio.start_all();
    let topics: Vec<String> = (0..count).map(numbered::device_id).collect();
    let mib = fill(&trio.nodes[0], &topics, len).await / MIB;
    assert!(mib > volume_mib / 3, "the queues are full at {mib} MiB");
    others_are_served(&trio, (&topics[0], &topics[0]), len).await;
}

#[tokio::test]
async fn one_full_queue_stops_only_its_own_publishers() {
    one_full_queue(Weight::Cluster, 96).await;
}

#[tokio::test]
async fn many_small_dead_queues_leave_room_for_a_backend() {
    many_dead_queues(Weight::Cluster, 64, 30, 100_000).await;
}

mod slow {
    mod alone {
        use super::super::*;

        #[tokio::test]
        async fn one_full_queue_on_1_gib_stops_only_its_own_publishers() {
            one_full_queue(Weight::Whole, 1_024).await;
        }

        #[tokio::test]
        async fn twenty_thousand_dead_queues_on_1_gib_leave_room_for_a_backend() {
            many_dead_queues(Weight::Whole, 1_024, 20_000, 10_000).await;
        }
    }
}
