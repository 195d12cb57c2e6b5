//! Broadcasts wait for each other on their way into stored queues.

use troupemq_mqtt::QoS::ExactlyOnce;
use troupemq_mqtt::ReasonCode;

use super::abandoned::abandon;
use crate::admin::backup::api::lone_node;
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::{Weight, acquire};

/// Such a message is acknowledged when it is in the outbox, before it is in the queues.
#[tokio::test]
async fn a_qos_2_broadcast_of_a_persistent_session_waits_until_earlier_ones_are_queued() {
    const SESSIONS: usize = 256;
    const MESSAGES: u64 = 100;
    /// An eighth of the budget holds 16 of these broadcasts, and the last may exceed it.
    const ON_THEIR_WAY_MAX: u64 = 17;
    let _permit = acquire(Weight::Node);
    let node = lone_node(|config| {
        config.more += "<resources><memory-budget>16MiB</memory-budget></resources>";
    });
    let api = Api::of(&node);
    abandon(node.mqtt(), SESSIONS, 0).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("backend").persistent()).await;
    let mut ids = Vec::new();
    for number in 0..MESSAGES {
        let packet = publish("all", number.to_string().as_bytes(), ExactlyOnce);
        ids.extend(publisher.start_publish(packet).await.unwrap());
    }
    for (acknowledged, id) in (1_u64..).zip(ids) {
        let code = publisher.acknowledgement(id).await.unwrap();
        assert_eq!(code, ReasonCode::Success);
        if acknowledged.is_multiple_of(25) {
            let device = api.json("mqtt/clients/device-0000").await;
            let queued = device["client"]["messageQueueSize"].as_u64().unwrap();
            assert!(
                queued + ON_THEIR_WAY_MAX >= acknowledged,
                "{queued} of {acknowledged} are queued"
            );
        }
    }
    let mut device = Client::connect(node.mqtt(), &Options::v5("device-0255").persistent()).await;
    for number in 0..MESSAGES {
        assert_eq!(device.text().await, number.to_string());
    }
}
