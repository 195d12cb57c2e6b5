//! Bytes that change on their way between nodes.

use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::wire::{FRAGILE_BYTES, WiredTrio};
use crate::harness::{SOON, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_that_is_damaged_between_nodes_is_sent_again() {
    let wired = WiredTrio::ready(Weight::Cluster, |_| {}).await;
    let trio = &wired.trio;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    let payload = vec![b'x'; FRAGILE_BYTES];
    // The first message goes straight to the subscriber's node, and the second through the Raft
    // log.
    for (topic, options) in [
        ("direct", Options::v5("direct")),
        ("stored", Options::v5("stored").persistent()),
    ] {
        let mut subscriber = Client::connect(trio.mqtt(1), &options).await;
        subscriber.subscribe(topic, QoS::AtLeastOnce).await;
        wired.damage(2);
        assert_eq!(
            publisher.publish(topic, &payload, QoS::AtLeastOnce).await,
            ReasonCode::Success
        );
        assert_eq!(subscriber.message().await.payload, payload, "{topic}");
        assert_eq!(wired.damage(0), 0, "{topic}: two copies were damaged");
    }
    wait::until("the receiver logs the damage", SOON, || {
        trio.nodes[1]
            .stderr()
            .contains("arrived damaged")
            .then_some(())
    });
}
