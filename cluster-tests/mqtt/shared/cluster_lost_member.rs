//! A shared subscription waits for a member that goes without DISCONNECT while all nodes are healthy.

use troupemq_mqtt::QoS::AtLeastOnce;

use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::storage::queues::cluster_removals::{counted, fill};

#[tokio::test]
async fn a_backlog_survives_a_lost_connection_and_a_takeover_with_clean_start() {
    let trio = Trio::ready(Weight::Cluster);
    let mut publisher =
        Client::subscribed(trio.mqtt(0), &Options::v5("publisher"), &["wills"]).await;
    for (options, is_taken_over) in [
        (Options::v3("lost-3"), false),
        (Options::v5("lost-5"), false),
        (Options::v3("replaced-3"), true),
        (Options::v5("replaced-5").expiry(600), true),
    ] {
        let topic = options.client_id();
        let filter = format!("$share/workers/{topic}");
        let first = options.clone().manual_ack().will("wills", topic, 0);
        let old = Client::subscribed(trio.mqtt(1), &first, &[&filter]).await;
        fill(&mut publisher, topic, 0..10).await;
        if !is_taken_over {
            drop(old);
            assert_eq!(publisher.text().await, topic);
        }
        let mut new = Client::connect(trio.mqtt(2), &options).await;
        assert!(!new.session_present());
        if is_taken_over {
            assert_eq!(publisher.text().await, topic);
        }
        fill(&mut publisher, topic, 10..20).await;
        new.subscribe(&filter, AtLeastOnce).await;
        for number in 0..20 {
            assert_eq!(new.text().await, number.to_string(), "{topic}");
        }
    }
    assert_eq!(counted(&trio.nodes, "shared-subscription-ended"), 0);
}
