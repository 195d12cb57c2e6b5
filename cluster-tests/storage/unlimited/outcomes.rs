//! What happens to a message for a queue that is long, and for one that is full.

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::{Packet, ReasonCode};

use super::{
    FULL_AT, WAITING, backend, drain, fill, leave_subscribed, payload, send, small_queues,
    unlimited,
};
use crate::admin::rest::api::Api;
use crate::harness::SOON;
use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::kit::{DROPPED, wait_metric};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::mqtt::flow::{acknowledged, burst, expect};

#[tokio::test]
async fn an_offline_session_and_a_hung_member_keep_all_messages_and_delay_nobody() {
    const COUNT: usize = 1_500;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(unlimited(""));
    leave_subscribed(node.mqtt(), &backend(), "t").await;
    let member = Options::v5("member").manual_ack();
    let mut member = Client::subscribed(node.mqtt(), &member, &["$share/g/t"]).await;
    acknowledged(&mut burst(node.mqtt(), "t", COUNT).await).await;
    assert_eq!(node.metric("troupemq_backpressure_releases_total"), 0.0);
    drain(node.mqtt(), 0..COUNT).await;
    for number in 0..COUNT {
        let message = member.message().await;
        assert_eq!(message.payload, number.to_string());
        member.puback(&message).await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn mqtt_5_is_refused_and_only_qos_1_reaches_the_other_subscribers() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(small_queues());
    leave_subscribed(node.mqtt(), &backend(), "t").await;
    fill(node.mqtt(), "t").await;
    let others = [Options::v5("clean"), Options::v5("stored").persistent()];
    for other in others {
        let mut other = Client::subscribed(node.mqtt(), &other, &["t"]).await;
        for options in [Options::v5("p"), Options::v5("p").persistent()] {
            let mut publisher = Client::connect(node.mqtt(), &options).await;
            let code = publisher.publish("t", b"two", ExactlyOnce).await;
            assert_eq!(code, ReasonCode::QuotaExceeded);
            let one = publish("t", b"one", AtLeastOnce);
            publisher.start_publish(one).await.unwrap();
            let Ok(Packet::Puback(ack)) = publisher.next_packet(SOON).await else {
                panic!("no PUBACK")
            };
            assert_eq!(
                (ack.reason_code, ack.reason_string.as_deref()),
                (
                    ReasonCode::QuotaExceeded,
                    Some("a subscriber's queue is full")
                )
            );
            assert_eq!(other.text().await, "one");
            publisher.disconnect().await;
        }
        other.disconnect().await;
    }
    assert_eq!(node.metric("troupemq_queue_full_refusals_total"), 8.0);
    assert_eq!(node.metric(DROPPED), 0.0);
    drain(node.mqtt(), 0..FULL_AT).await;
}

#[tokio::test]
async fn client_why_explains_a_full_queue_for_its_subscriber_and_a_refused_publisher() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(small_queues());
    leave_subscribed(node.mqtt(), &backend(), "t").await;
    fill(node.mqtt(), "t").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let code = publisher.publish("t", b"late", AtLeastOnce).await;
    assert_eq!(code, ReasonCode::QuotaExceeded);
    publisher.ping().await;
    let api = Api::of(&node);
    for (command, expected) in [
        (&["client", "why", "backend"][..], "Its queue is full"),
        (&["client", "why", "publisher"][..], "`troupemq queues`"),
        (&["client", "why"][..], "backend"),
    ] {
        let why = api.command(command);
        let words = Vec::from_iter(why.split_whitespace()).join(" ");
        assert!(words.contains(expected), "{why}");
    }
}

#[tokio::test]
async fn mqtt_5_waits_for_its_only_receiver_while_that_acknowledges() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(small_queues());
    let mut slow = Client::subscribed(node.mqtt(), &backend().manual_ack(), &["t"]).await;
    fill(node.mqtt(), "t").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let waiting = publish("t", &payload(FULL_AT), AtLeastOnce);
    let id = publisher.start_publish(waiting).await.unwrap().unwrap();
    publisher.ping().await;
    let first = slow.message().await;
    slow.puback(&first).await;
    assert_eq!(publisher.acknowledgement(id).await, Ok(ReasonCode::Success));

    // The queue is full again, and its subscriber acknowledges no more.
    let code = publisher.publish("t", b"", AtLeastOnce).await;
    assert_eq!(code, ReasonCode::QuotaExceeded);
    expect(&mut slow, 1..FULL_AT + 1).await;
    slow.nothing().await;
}

#[tokio::test]
async fn wills_are_queued_up_to_twice_the_size_and_then_reported() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(small_queues());
    leave_subscribed(node.mqtt(), &backend(), "t").await;
    fill(node.mqtt(), "t").await;
    let filters = ["t", "$dropped/#"];
    let mut watcher = Client::subscribed(node.mqtt(), &Options::v5("watcher"), &filters).await;
    let queued = crate::harness::kit::QUEUED;
    // Fifteen messages exceed twice the size.
    for number in FULL_AT..=15 {
        wait_metric(&node, queued, |it| it == number as f64);
        let will = String::from_utf8(payload(number)).unwrap();
        let device = Options::v5("device").will("t", &will, 0);
        drop(Client::connect(node.mqtt(), &device).await);
    }
    let report = loop {
        let message = watcher.message().await;
        if message.topic != "t" {
            break message;
        }
    };
    assert_eq!(report.payload, payload(15));
    let reason = user_property(&report, "hmq-drop-reason");
    assert_eq!(reason, Some("Client Message Queue Full"));
    drain(node.mqtt(), 0..15).await;
}

#[tokio::test]
async fn mqtt_3_waits_for_a_queue_that_rejects_and_at_stored_max_bytes() {
    let _permit = acquire(Weight::Node);
    for (limit, resources) in [
        (
            "<max-queue-size>8</max-queue-size><strategy>reject</strategy>",
            "",
        ),
        (
            "<max-queue-size>99</max-queue-size>",
            "<stored-max-bytes>85kB</stored-max-bytes>",
        ),
    ] {
        let mut config = unlimited(resources);
        config.mqtt = config.mqtt.replace("<grace", &format!("{limit}<grace"));
        let node = Node::ready(config);
        leave_subscribed(node.mqtt(), &backend(), "t").await;
        fill(node.mqtt(), "t").await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v3("old")).await;
        send(&mut publisher, "t", FULL_AT..FULL_AT + 1, AtLeastOnce).await;
        wait_metric(&node, WAITING, |it| it == 1.0);
        drain(node.mqtt(), 0..FULL_AT + 1).await;
        acknowledged(&mut publisher).await;
    }
}
