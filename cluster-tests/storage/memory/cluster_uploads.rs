//! Each shard assembles its own copy of a large payload, on every node.

use std::time::Duration;

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{self, QuotaExceeded, Success};
use troupemq_mqtt::packet::Publish;

use super::abandoned::abandon;
use crate::cluster::faults::disks::Disks;
use crate::harness::client::{Options, publish};
use crate::harness::large;
use crate::harness::memory_limit::MIB;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_that_fit_are_queued_and_larger_ones_are_not_delivered() {
    let rounds = [(30_000_000, 1, QuotaExceeded), (3_000_000, 4, Success)];
    upload_on_all_nodes(3, &rounds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_shard_takes_larger_files() {
    upload_on_all_nodes(1, &[(20_000_000, 1, Success)]).await;
}

/// In each round, every node gets a number of files of one size, which must have one answer. The
/// flushes are slow, so that the uploads overlap.
async fn upload_on_all_nodes(shards: u16, rounds: &[(usize, usize, ReasonCode)]) {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.cluster.as_mut().unwrap().shards = shards;
    });
    if !trio.limit_memory(256 * MIB) {
        return;
    }
    let disks = Disks::of(&mut trio);
    trio.start_all();
    abandon(trio.mqtt(0), 30, 0).await;
    (0..3).for_each(|node| disks.delay(node, Duration::from_millis(10)));
    let mut publishers = Vec::new();
    for (number, address) in trio.all_mqtt().into_iter().enumerate() {
        publishers.push(large::connect(address, &Options::v5(&number.to_string())).await);
    }
    let mut accepted = Vec::new();
    for &(bytes, count, code) in rounds {
        let payload = large::payload(bytes);
        if code == Success {
            accepted.extend(vec![payload.clone(); 3 * count]);
        }
        let mut running = tokio::task::JoinSet::new();
        for mut publisher in publishers {
            let packet = Publish {
                payload: payload.clone(),
                ..publish("all", b"", AtLeastOnce)
            };
            running.spawn(async move {
                let mut ids = Vec::new();
                for _ in 0..count {
                    ids.extend(publisher.start_publish(packet.clone()).await.unwrap());
                }
                for id in ids {
                    assert_eq!(publisher.acknowledgement(id).await.unwrap(), code);
                }
                publisher
            });
        }
        publishers = running.join_all().await;
        trio.assert_no_oom_kills();
    }
    let options = Options::v5("device-0000").persistent();
    let mut device = large::connect(trio.mqtt(1), &options).await;
    for payload in &accepted {
        large::expect(&mut device, "all", payload).await;
    }
    device.nothing().await;
}
