//! A firewall in front of one node answers its peers with TCP resets. To them the process seems to
//! have ended, but it keeps serving its clients until its lease ends.

use std::time::Duration;

use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};
use troupemq_mqtt::{QoS, ReasonCode};

use super::degradation::Degradation;
use super::islands::Islands;
use super::kit::{key_in_shard, others, place_leaders, resume, texts_within};
use super::probes::acknowledged_but;
use super::shape;
use crate::harness::QUIET;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, several_shards};

const MESSAGES: usize = 10;
/// The node that leads `meta`.
const META: usize = 0;

async fn nothing_published_after_a_suback_is_lost(firewalled: usize) {
    let with_shards = |config: &mut Config| {
        shape(config);
        several_shards(config);
    };
    let Some(islands) =
        block_in_place(|| Islands::ready(&format!("resets-{firewalled}"), 1, with_shards))
    else {
        return;
    };
    let trio = &islands.trio;
    block_in_place(|| place_leaders(trio, META, &[0, 1, 2]));
    // The subscriber's shard needs no election, so only the firewalled node can delay the SUBACK.
    let [healthy, _] = others(firewalled);
    let id = key_in_shard(u16::try_from(healthy).unwrap(), "subscriber");
    let mut subscriber = Client::connect(trio.mqtt(healthy), &Options::v5(&id).persistent()).await;
    let options = Options::v5("publisher").persistent();
    let mut publisher = Client::connect(trio.mqtt(firewalled), &options).await;

    islands.degrade(firewalled, Degradation::Resets);
    let began = Instant::now();
    assert!(
        !subscriber
            .subscribe("orders", QoS::ExactlyOnce)
            .await
            .is_error()
    );
    println!(
        "resets towards {}: SUBACK after {:?}",
        trio.nodes[firewalled].name,
        began.elapsed()
    );
    for number in 0..MESSAGES {
        // If the node has closed the connection, the session keeps the message for resending.
        _ = publisher
            .start_publish(publish(
                "orders",
                number.to_string().as_bytes(),
                QoS::ExactlyOnce,
            ))
            .await;
        sleep(Duration::from_millis(50)).await;
    }
    while publisher.step(QUIET).await.is_ok() {}
    assert!(
        publisher.session.acknowledged.is_empty(),
        "answered without a majority: {:?}",
        publisher.session.acknowledged
    );

    islands.restore();
    block_in_place(|| islands.whole_again()).unwrap();
    let mut publisher = resume(trio, &[firewalled], &options, publisher.into_session()).await;
    acknowledged_but(&mut publisher, 0).await.unwrap();
    assert_eq!(
        publisher.session.acknowledged.values().collect::<Vec<_>>(),
        [&ReasonCode::Success; MESSAGES]
    );
    for number in 0..MESSAGES {
        assert_eq!(subscriber.text().await, number.to_string());
    }
    assert_eq!(texts_within(&mut subscriber, QUIET).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resets_towards_the_leader_of_meta_lose_no_message() {
    nothing_published_after_a_suback_is_lost(META).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resets_towards_the_second_node_lose_no_message() {
    nothing_published_after_a_suback_is_lost(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resets_towards_the_third_node_lose_no_message() {
    nothing_published_after_a_suback_is_lost(2).await;
}
