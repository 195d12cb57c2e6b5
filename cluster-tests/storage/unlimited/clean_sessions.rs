//! The queue of a clean session has only its limit in bytes, and no gap in it is silent.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::{send, unlimited};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::kit::DROPPED;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::mqtt::flow::{acknowledged, burst};

#[tokio::test]
async fn a_clean_session_that_stalls_keeps_more_than_a_thousand_messages() {
    const COUNT: usize = 1_200;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(unlimited(""));
    let stalled = Options::v5("stalled").manual_ack();
    let mut stalled = Client::subscribed(node.mqtt(), &stalled, &["t"]).await;
    acknowledged(&mut burst(node.mqtt(), "t", COUNT).await).await;
    for number in 0..COUNT {
        let message = stalled.message().await;
        assert_eq!(message.payload, number.to_string());
        stalled.puback(&message).await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_clean_session_that_misses_a_message_is_closed_unless_the_file_sets_a_limit() {
    let _permit = acquire(Weight::Node);
    for limit in ["", "<strategy>discard</strategy>"] {
        let mut config = unlimited("<memory-queue-max-bytes>100kB</memory-queue-max-bytes>");
        let queues = format!("{limit}<backpressure>off</backpressure><grace");
        config.mqtt = config.mqtt.replace("<grace", &queues);
        let node = Node::ready(config);
        let stalled = Options::v5("stalled").manual_ack().receive_maximum(1);
        let mut stalled = Client::subscribed(node.mqtt(), &stalled, &["t"]).await;
        let watcher = Options::v5("watcher");
        let mut watcher = Client::connect(node.mqtt(), &watcher).await;
        watcher
            .subscribe("$dropped/#", troupemq_mqtt::QoS::AtMostOnce)
            .await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        send(&mut publisher, "t", 0..15, AtLeastOnce).await;
        let report = watcher.message().await;
        let reason = user_property(&report, "hmq-drop-reason");
        assert_eq!(reason, Some("Client Message Queue Full"));
        if limit.is_empty() {
            assert_eq!(stalled.closed().await, Some(ReasonCode::QuotaExceeded));
        } else {
            stalled.ping().await;
        }
    }
}
