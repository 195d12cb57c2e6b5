//! Messages for a clean session on another node, while the link between the nodes is cut.

use std::time::Duration;

use troupemq_mqtt::QoS;

use super::islands::Islands;
use super::net::Quality;
use super::shape;
use crate::harness::client::{Client, Options, publish};

/// The cut lasts long enough for the link to be replaced by a relayed one, which discards the bytes
/// in transit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_link_loses_no_acknowledged_message_and_repeats_none() {
    let Some(islands) = tokio::task::block_in_place(|| Islands::ready("cut-forwarding", 1, shape))
    else {
        return;
    };
    let mut subscriber = Client::connect(islands.trio.mqtt(1), &Options::v5("subscriber")).await;
    subscriber.subscribe("t/+", QoS::ExactlyOnce).await;
    let mut publisher = Client::connect(islands.trio.mqtt(0), &Options::v3("publisher")).await;
    for count in 0..60 {
        match count {
            10 => islands.net.set_pair(0, 1, Quality::CUT),
            45 => islands.net.heal(),
            _ => {}
        }
        let qos = if count % 2 == 0 {
            QoS::AtLeastOnce
        } else {
            QoS::ExactlyOnce
        };
        publisher
            .start_publish(publish("t/a", count.to_string().as_bytes(), qos))
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    publisher.publish("t/a", b"60", QoS::AtLeastOnce).await;
    for count in 0..=60 {
        assert_eq!(subscriber.text().await, count.to_string());
    }
}
