//! One node with a stalled disk or a slow link delays the clients of the other nodes once, and none
//! of them is closed.

use std::time::Duration;

use tokio::task::block_in_place;
use tokio::time::{Instant, sleep_until};

use super::campaign::shape;
use super::degradation::Degradation;
use super::islands::Islands;
use super::kit::{everybody_hears_everybody, key_in_shard, others, place_leaders};
use super::probes::{Probes, leave_subscribed, load};
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;

const DEGRADED: usize = 2;
/// Long enough for a delay to repeat, and for an acknowledgement to time out.
const FAULT: Duration = Duration::from_secs(12);
/// The documented delay is 2 s. The rest is a margin for a busy machine.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(5);
/// A longer wait counts as a delay.
const UNDELAYED_MAX: Duration = Duration::from_millis(1_500);
const SLOW_LINK: Degradation = Degradation::LowBandwidth { kbit_per_s: 5_000 };

/// `meta` and `shards` name the leaders before the fault.
async fn others_are_delayed_once(scenario: &str, how: Degradation, meta: usize, shards: &[usize]) {
    let Some(mut islands) = block_in_place(|| Islands::with_weight(Weight::Whole, scenario, 1, shape)) else { return };
    block_in_place(|| {
        islands.trio.start_all();
        place_leaders(&islands.trio, meta, shards);
    });
    let healthy = others(DEGRADED).map(|node| islands.trio.mqtt(node));
    let bulk = key_in_shard(0, "bulk");
    leave_subscribed(healthy[0], &bulk).await;
    let publisher = Client::connect(healthy[0], &Options::v5("bulk-publisher")).await;
    let probes = Probes::start(&healthy).await;

    block_in_place(|| islands.degrade(DEGRADED, how));
    let until = Instant::now() + FAULT;
    if how == SLOW_LINK {
        // 1 MB/s of stored messages, which the link cannot carry.
        load(publisher, bulk, 50_000, Duration::from_millis(50), until).await.expect("the bulk publisher is served");
    } else {
        sleep_until(until).await;
        assert!(islands.disks.delayed_flushes(DEGRADED) > 0, "the disk did not stall");
    }
    for report in probes.finish(scenario).await {
        assert!(report.waits.iter().all(|wait| *wait < FIRST_DELAY_MAX), "delayed for too long: {report:?}");
        assert!(report.second_longest().is_some_and(|wait| wait < UNDELAYED_MAX), "delayed again: {report:?}");
    }

    islands.restore();
    block_in_place(|| islands.whole_again()).unwrap();
    everybody_hears_everybody(&islands.trio, scenario).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_stalled_disk_delays_other_clients_once() {
    others_are_delayed_once("stalled-follower", Degradation::StalledDisk, 0, &[0, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_cannot_store_its_votes_delays_other_clients_once() {
    others_are_delayed_once("lagging-follower", Degradation::Lag, 0, &[0, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_leader_with_a_stalled_disk_delays_other_clients_once() {
    others_are_delayed_once("stalled-shard-leader", Degradation::StalledDisk, 0, &[0, 1, DEGRADED]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_meta_leader_with_a_stalled_disk_delays_other_clients_once() {
    others_are_delayed_once("stalled-meta-leader", Degradation::Lag, DEGRADED, &[0, 1, DEGRADED]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_a_slow_link_delays_other_clients_once() {
    others_are_delayed_once("slow-follower", SLOW_LINK, 0, &[0, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_behind_a_slow_link_delays_other_clients_once() {
    others_are_delayed_once("slow-leader", SLOW_LINK, DEGRADED, &[0, 1, DEGRADED]).await;
}
