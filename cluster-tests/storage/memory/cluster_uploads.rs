//! Each shard assembles its own copy of a large payload, on every node.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{QuotaExceeded, Success};
use troupemq_mqtt::packet::Publish;

use super::abandoned::abandon;
use crate::harness::client::{Options, publish};
use crate::harness::large;
use crate::harness::memory_limit::MIB;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_fit_wait_for_each_other_and_larger_ones_reach_nobody() {
    const FILES: usize = 4;
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    if !trio.limit_memory(256 * MIB) {
        return;
    }
    trio.start_all();
    abandon(trio.mqtt(0), 30, 0).await;
    let mut publishers = Vec::new();
    for (number, address) in trio.all_mqtt().into_iter().enumerate() {
        publishers.push(large::connect(address, &Options::v5(&number.to_string())).await);
    }
    let small = large::payload(3_000_000);
    for (payload, count, code) in [
        (large::payload(30_000_000), 1, QuotaExceeded),
        (small.clone(), FILES, Success),
    ] {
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
    for _ in 0..3 * FILES {
        large::expect(&mut device, "all", &small).await;
    }
    device.nothing().await;
}
