//! A full queue on three nodes.

use troupemq_mqtt::{QoS, ReasonCode};

use super::{
    FULL_AT, backend, drain, fill, leave_subscribed, payload, small_queues, waiting_publisher,
};
use crate::harness::client::{Client, Options};
use crate::harness::kit::DROPPED;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::mqtt::flow::acknowledged;
use crate::storage::queues::of_all_shards;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_holds_back_the_publishers_of_a_full_queue_also_after_a_restart() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        let small = small_queues();
        (config.mqtt, config.more) = (small.mqtt, small.more);
    });
    leave_subscribed(trio.mqtt(0), &backend(), "t").await;
    let member = Options::v5("member").persistent();
    leave_subscribed(trio.mqtt(0), &member, "$share/g/jobs").await;
    for topic in ["t", "jobs"] {
        fill(trio.mqtt(1), topic).await;
    }
    trio.nodes[2].kill();
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    for node in &trio.nodes {
        wait::until("the node has all messages", SOON, || {
            (of_all_shards(node, "stored_bytes") > 2 * FULL_AT * payload(0).len()).then_some(())
        });
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        for (topic, expected) in [
            ("t", ReasonCode::QuotaExceeded),
            ("jobs", ReasonCode::QuotaExceeded),
            ("other", ReasonCode::NoMatchingSubscribers),
        ] {
            let code = publisher.publish(topic, b"", QoS::AtLeastOnce).await;
            assert_eq!(code, expected, "{topic} on {}", node.name);
        }
        publisher.disconnect().await;
    }
    let mut device = waiting_publisher(&trio.nodes[2], &Options::v3("device"), "t", 20).await;
    drain(trio.mqtt(0), 0..FULL_AT + 20).await;
    acknowledged(&mut device).await;
    assert!(trio.nodes.iter().all(|node| node.metric(DROPPED) == 0.0));
}
