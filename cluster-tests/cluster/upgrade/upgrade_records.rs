//! Fixture contents for the records that cluster version 5 added: shared payloads, messages that
//! are shared whole, and the cursor of a subscription's retained messages.

use std::collections::BTreeSet;

use troupemq_mqtt::QoS;

use super::lasting;
use crate::harness::client::{Client, Options, publish};
use crate::harness::trio::Trio;

/// More than there are shards, so that some of them share one.
const SHARING: usize = 12;
/// More than one page.
const RETAINED: usize = 900;
/// The retained messages of one page.
pub(super) const PAGE: usize = 256;

fn payload() -> Vec<u8> {
    b"shared ".repeat(10_000)
}

fn correlation_data() -> Vec<u8> {
    b"large property ".repeat(3_000)
}

pub(super) async fn fill(trio: &Trio) {
    for number in 0..SHARING {
        let mut client = Client::connect(
            trio.mqtt(number % 3),
            &lasting(&format!("sharing-{number}")),
        )
        .await;
        client.subscribe("sharing", QoS::AtLeastOnce).await;
        client.disconnect().await;
    }
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    publisher
        .publish("sharing", &payload(), QoS::AtLeastOnce)
        .await;
    let mut whole = publish("sharing", b"whole", QoS::AtLeastOnce);
    whole.properties.correlation_data = Some(correlation_data().into());
    publisher.try_publish(whole).await.unwrap();
    for number in 0..RETAINED {
        publisher
            .publish_retained(&format!("paged/{number}"), b"value", QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
    let mut paged = Client::connect(trio.mqtt(1), &lasting("paged").manual_ack()).await;
    paged.subscribe("paged/#", QoS::AtLeastOnce).await;
    paged.message().await;
    paged.disconnect().await;
}

/// At most `repeats_max` of the retained messages may arrive twice.
pub(super) async fn served(trio: &Trio, repeats_max: usize) {
    for number in 0..SHARING {
        let mut client = Client::connect(
            trio.mqtt(2 - number % 3),
            &lasting(&format!("sharing-{number}")),
        )
        .await;
        assert!(client.message().await.payload == payload());
        assert!(
            client.message().await.properties.correlation_data == Some(correlation_data().into())
        );
    }
    let mut paged = Client::connect(trio.mqtt(2), &lasting("paged")).await;
    let mut topics = BTreeSet::new();
    for _ in 0..RETAINED + repeats_max {
        if topics.len() < RETAINED {
            topics.insert(paged.message().await.topic);
        }
    }
    assert_eq!(topics.len(), RETAINED);
}
