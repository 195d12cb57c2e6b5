//! Tests of `mqtt/retained-messages/max-messages` and `max-bytes`, which HiveMQ does not have.

use std::time::Duration;

use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const RETAINED: &str = "com_hivemq_messages_retained_current";
const BYTES: &str = "troupemq_retained_bytes";
/// The bytes counted per message in addition to its payload and topic.
const OVERHEAD: usize = 160;
/// Longer than a correction takes.
const CORRECTION: Duration = Duration::from_secs(2);

fn limited(limits: &str) -> Node {
    Node::ready(Config {
        mqtt: format!("<retained-messages>{limits}</retained-messages>"),
        ..Config::default()
    })
}

async fn retained(node: &Node, filter: &str) -> Vec<String> {
    let mut client = Client::connect(node.mqtt(), &Options::v5("reader")).await;
    client.subscribe(filter, QoS::AtLeastOnce).await;
    client.ping().await;
    let mut found: Vec<String> = Vec::new();
    while let Ok(message) = client.try_message(crate::harness::QUIET).await {
        found.push(format!(
            "{}={}",
            message.topic,
            String::from_utf8_lossy(&message.payload)
        ));
    }
    client.disconnect().await;
    found.sort_unstable();
    found
}

fn wait_gauge(node: &Node, name: &str, expected: usize) {
    wait::until(&format!("{name} is {expected}"), SOON, || {
        (node.metric(name) == expected as f64).then_some(())
    });
}

#[tokio::test]
async fn a_new_topic_beyond_the_limit_is_refused_and_existing_topics_can_change() {
    let _permit = acquire(Weight::Node);
    let node = limited("<max-messages>3</max-messages>");
    let mut live = Client::connect(node.mqtt(), &Options::v5("live")).await;
    live.subscribe("r/+", QoS::ExactlyOnce).await;
    let mut dropped = Client::connect(node.mqtt(), &Options::v5("dropped")).await;
    dropped.subscribe("$dropped/#", QoS::ExactlyOnce).await;
    for kept in [false, true] {
        let options = Options::v5("publisher");
        let options = if kept { options.persistent() } else { options };
        let mut publisher = Client::connect(node.mqtt(), &options).await;
        for (number, qos) in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]
            .into_iter()
            .enumerate()
        {
            assert_eq!(
                publisher
                    .publish_retained(&format!("r/{number}"), b"1", qos)
                    .await,
                ReasonCode::Success
            );
            assert_eq!(live.text().await, "1");
        }
        wait_gauge(&node, RETAINED, 3);
        // The publisher gets an error, and the message has no effect.
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            assert_eq!(
                publisher.publish_retained("r/more", b"refused", qos).await,
                ReasonCode::QuotaExceeded,
                "{qos:?}"
            );
            assert_eq!(
                publisher.publish_retained("r/more", b"refused", qos).await,
                ReasonCode::QuotaExceeded,
                "{qos:?}"
            );
        }
        // The limit does not apply to a message without RETAIN.
        assert_eq!(
            publisher.publish("r/more", b"live", QoS::ExactlyOnce).await,
            ReasonCode::Success
        );
        assert_eq!(live.text().await, "live", "and none that was refused");
        // An existing retained message can be replaced.
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
            assert_eq!(
                publisher.publish_retained("r/1", b"longer", qos).await,
                ReasonCode::Success
            );
            assert_eq!(live.text().await, "longer");
        }
        // Deleting one frees capacity for another.
        assert_eq!(
            publisher
                .publish_retained("r/2", b"", QoS::AtLeastOnce)
                .await,
            ReasonCode::Success
        );
        assert_eq!(live.text().await, "");
        assert_eq!(
            publisher
                .publish_retained("r/more", b"taken", QoS::ExactlyOnce)
                .await,
            ReasonCode::Success
        );
        assert_eq!(live.text().await, "taken");
        wait_gauge(&node, RETAINED, 3);
        assert_eq!(
            retained(&node, "r/+").await,
            ["r/0=1", "r/1=longer", "r/more=taken"]
        );
        for topic in ["r/0", "r/1", "r/more"] {
            publisher
                .publish_retained(topic, b"", QoS::AtLeastOnce)
                .await;
            live.message().await;
        }
        wait_gauge(&node, RETAINED, 0);
        publisher.disconnect().await;
    }
    dropped.nothing().await;
}

#[tokio::test]
async fn a_publisher_that_cannot_be_rejected_is_acknowledged_and_the_drop_is_reported() {
    let _permit = acquire(Weight::Node);
    let node = limited("<max-messages>1</max-messages>");
    let mut live = Client::connect(node.mqtt(), &Options::v5("live")).await;
    live.subscribe("r/+", QoS::ExactlyOnce).await;
    let mut dropped = Client::connect(node.mqtt(), &Options::v5("dropped")).await;
    dropped.subscribe("$dropped/#", QoS::ExactlyOnce).await;
    let mut first = Client::connect(node.mqtt(), &Options::v5("first")).await;
    first
        .publish_retained("r/0", b"kept", QoS::AtLeastOnce)
        .await;
    live.message().await;
    let mut number = 0;
    for options in [
        Options::v3("old"),
        Options::v3("old kept").persistent(),
        Options::v5("new"),
        Options::v5("new kept").persistent(),
    ] {
        let mut publisher = Client::connect(node.mqtt(), &options).await;
        let old = options.version() != troupemq_mqtt::ProtocolVersion::V5;
        let all = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
        for qos in all.into_iter().take(if old { 3 } else { 1 }) {
            number += 1;
            let payload = format!("{} {qos:?} {number}", options.client_id());
            assert_eq!(
                publisher
                    .publish_retained("r/1", payload.as_bytes(), qos)
                    .await,
                ReasonCode::Success
            );
            // The message still reaches current subscribers.
            let message = live.message().await;
            assert_eq!(
                (&message.payload[..], message.retain),
                (payload.as_bytes(), false)
            );
            let drop = dropped.message().await;
            assert_eq!(
                (&*drop.topic, &drop.payload[..]),
                ("$dropped/r/1", payload.as_bytes())
            );
            for (name, value) in [
                ("hmq-drop-reason", "Retained Message Limit Reached"),
                ("hmq-drop-origin", "consumer"),
                ("hmq-drop-consumer", "retained-messages"),
            ] {
                assert_eq!(user_property(&drop, name), Some(value), "{name}");
            }
        }
        publisher.ping().await;
        publisher.disconnect().await;
    }
    // A will cannot be refused with an error either.
    let will = Options::v5("gone").will("r/2", "will", 0).retained_will();
    Client::connect(node.mqtt(), &will).await.reset();
    assert_eq!(live.text().await, "will");
    assert_eq!(&*dropped.message().await.topic, "$dropped/r/2");
    assert_eq!(retained(&node, "r/+").await, ["r/0=kept"]);
    dropped.nothing().await;
}

#[tokio::test]
async fn a_message_that_is_delivered_but_not_retained_removes_the_older_value() {
    let _permit = acquire(Weight::Node);
    let node = limited("<max-bytes>300</max-bytes>");
    let large = "x".repeat(200);
    let mut live = Client::subscribed(node.mqtt(), &Options::v5("live"), &["r/+"]).await;
    for (options, qos) in [
        (Options::v5("new"), QoS::AtMostOnce),
        (Options::v3("old"), QoS::AtLeastOnce),
        (Options::v3("old"), QoS::ExactlyOnce),
        (Options::v3("old kept").persistent(), QoS::ExactlyOnce),
    ] {
        // Without a subscriber, a message takes another path.
        for topic in ["r/0", "unheard"] {
            let mut publisher = Client::connect(node.mqtt(), &options).await;
            publisher
                .publish_retained(topic, b"older", QoS::AtLeastOnce)
                .await;
            wait_gauge(&node, RETAINED, 1);
            let code = publisher
                .publish_retained(topic, large.as_bytes(), qos)
                .await;
            assert_eq!(code, ReasonCode::Success);
            wait_gauge(&node, RETAINED, 0);
            publisher.disconnect().await;
        }
        assert_eq!(live.text().await, "older");
        assert_eq!(live.text().await, large);
    }
    let will = Options::v5("gone").will("r/0", &large, 0).retained_will();
    let mut device = Client::connect(node.mqtt(), &will).await;
    device
        .publish_retained("r/0", b"online", QoS::AtLeastOnce)
        .await;
    // A message that is refused leaves the value.
    let code = device
        .publish_retained("r/0", large.as_bytes(), QoS::AtLeastOnce)
        .await;
    assert_eq!(code, ReasonCode::QuotaExceeded);
    assert_eq!(retained(&node, "#").await, ["r/0=online"]);
    device.reset();
    assert_eq!(live.text().await, "online");
    assert_eq!(live.text().await, large);
    wait_gauge(&node, RETAINED, 0);
    // A subscriber keeps the newer value, and gets no deletion as a correction.
    assert!(live.try_message(CORRECTION).await.is_err());
}

#[tokio::test]
async fn a_limit_on_queues_holds_an_mqtt_3_message_back_even_if_it_cannot_be_retained() {
    const WAITING: &str = "com_hivemq_overload_protection_clients_backpressure_active";
    let _permit = acquire(Weight::Node);
    let one_message = "<queued-messages><max-queue-size>1</max-queue-size>\
        <strategy>reject</strategy><grace-period>0</grace-period></queued-messages>";
    let few_bytes = "<resources><stored-max-bytes>1MiB</stored-max-bytes></resources>";
    let payload = vec![b'x'; 600_000];
    for (queues, more) in [(one_message, ""), ("", few_bytes)] {
        let node = Node::ready(Config {
            mqtt: format!(
                "<retained-messages><max-bytes>300</max-bytes></retained-messages>{queues}"
            ),
            more: more.to_owned(),
            ..Config::default()
        });
        let mut first = Client::connect(node.mqtt(), &Options::v5("first")).await;
        first
            .publish_retained("r/0", b"older", QoS::AtLeastOnce)
            .await;
        let mut away = Client::connect(node.mqtt(), &Options::v5("away").persistent()).await;
        away.subscribe("r/0", QoS::ExactlyOnce).await;
        away.message().await;
        away.ping().await;
        away.disconnect().await;
        let code = first.publish("r/0", &payload, QoS::AtLeastOnce).await;
        assert_eq!(code, ReasonCode::Success);
        wait::until_async("the queue is full", SOON, async || {
            let code = first.publish("r/0", &payload, QoS::AtLeastOnce).await;
            (code == ReasonCode::QuotaExceeded).then_some(())
        })
        .await;
        for options in [Options::v3("old"), Options::v3("old kept").persistent()] {
            for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
                for retain in [false, true] {
                    let mut publisher = Client::connect(node.mqtt(), &options).await;
                    let packet = Publish {
                        retain,
                        ..publish("r/0", &payload, qos)
                    };
                    publisher.start_publish(packet).await.unwrap();
                    wait::until("the publisher waits", SOON, || {
                        (node.metric(WAITING) > 0.0).then_some(())
                    });
                    publisher.ping().await;
                    assert_eq!(publisher.session.unacknowledged(), 1, "{qos:?} {retain}");
                    publisher.reset();
                    wait_gauge(&node, WAITING, 0);
                }
            }
        }
        assert_eq!(retained(&node, "r/0").await, ["r/0=older"]);
        let unretained = r#"troupemq_publishes_refused_total{reason="retained-limit"}"#;
        assert_eq!(node.metric(unretained), 0.0);
    }
}

#[tokio::test]
async fn retained_bytes_are_limited_and_can_be_freed() {
    let _permit = acquire(Weight::Node);
    let size = |payload: usize| OVERHEAD + "r/0".len() + payload;
    let node = limited(&format!("<max-bytes>{}</max-bytes>", 2 * size(100)));
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut put = async |topic: &str, length: usize| {
        publisher
            .publish_retained(topic, &vec![b'x'; length], QoS::AtLeastOnce)
            .await
    };
    let no_subscriber = ReasonCode::NoMatchingSubscribers;
    assert_eq!(put("r/0", 100).await, no_subscriber);
    assert_eq!(put("r/1", 101).await, ReasonCode::QuotaExceeded);
    assert_eq!(put("r/1", 100).await, no_subscriber);
    wait_gauge(&node, BYTES, 2 * size(100));
    assert_eq!(put("r/2", 1).await, ReasonCode::QuotaExceeded);
    assert_eq!(
        put("r/1", 101).await,
        ReasonCode::QuotaExceeded,
        "a larger one instead"
    );
    assert_eq!(put("r/1", 100).await, no_subscriber);
    assert_eq!(put("r/1", 90).await, no_subscriber, "a smaller one instead");
    assert_eq!(
        put("r/0", 110).await,
        no_subscriber,
        "and the room is another's"
    );
    assert_eq!(put("r/0", 0).await, no_subscriber);
    wait_gauge(&node, BYTES, size(90));
    assert_eq!(put("r/3", 110).await, no_subscriber);
}

#[tokio::test]
async fn an_expired_message_frees_its_quota_without_a_read() {
    let _permit = acquire(Weight::Node);
    let mut node = limited("<max-messages>2</max-messages>");
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for topic in ["r/0", "r/1"] {
        let mut packet = Publish {
            retain: true,
            ..publish(topic, b"short", QoS::AtLeastOnce)
        };
        packet.properties.message_expiry_interval = Some(1);
        publisher.try_publish(packet).await.expect("acknowledged");
    }
    assert_eq!(
        publisher
            .publish_retained("r/2", b"x", QoS::AtLeastOnce)
            .await,
        ReasonCode::QuotaExceeded
    );
    wait_gauge(&node, RETAINED, 0);
    wait_gauge(&node, BYTES, 0);
    assert_eq!(
        publisher
            .publish_retained("r/2", b"x", QoS::AtLeastOnce)
            .await,
        ReasonCode::NoMatchingSubscribers
    );
    assert_eq!(retained(&node, "#").await, ["r/2=x"]);
    // The limit includes the messages stored before a restart.
    publisher
        .publish_retained("r/3", b"x", QoS::AtLeastOnce)
        .await;
    node.kill();
    node.start();
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    assert_eq!(
        publisher
            .publish_retained("r/4", b"x", QoS::AtLeastOnce)
            .await,
        ReasonCode::QuotaExceeded
    );
}

/// On a single node, an immediate stop keeps the QoS 0 messages that were read.
#[tokio::test]
async fn a_stop_loses_no_retained_qos_0_message_that_was_read() {
    const TOPICS: usize = 500;
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..TOPICS {
        let packet = Publish {
            retain: true,
            ..publish(&format!("r/{number}"), b"x", QoS::AtMostOnce)
        };
        publisher.start_publish(packet).await.expect("sent");
    }
    publisher.ping().await;
    assert!(node.stop().success());
    node.start();
    wait_gauge(&node, RETAINED, TOPICS);
}

/// All messages of a burst are in flight at once.
#[tokio::test]
async fn a_burst_does_not_exceed_the_limit() {
    const LIMIT: usize = 50;
    let _permit = acquire(Weight::Node);
    let node = limited(&format!("<max-messages>{LIMIT}</max-messages>"));
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..1000 {
        let packet = Publish {
            retain: true,
            ..publish(&format!("r/{number}"), b"x", QoS::AtMostOnce)
        };
        publisher.start_publish(packet).await.expect("sent");
    }
    publisher
        .publish_retained("r/0", b"x", QoS::AtLeastOnce)
        .await;
    wait::until("something is retained", SOON, || {
        (node.metric(RETAINED) >= 1.0).then_some(())
    });
    assert!(node.metric(RETAINED) <= LIMIT as f64);
    // The remaining capacity can be used completely.
    let mut refused = None;
    for number in 1000..1000 + LIMIT + 1 {
        if publisher
            .publish_retained(&format!("r/{number}"), b"x", QoS::AtLeastOnce)
            .await
            == ReasonCode::QuotaExceeded
        {
            refused = Some(number);
            break;
        }
    }
    assert!(refused.is_some());
    wait_gauge(&node, RETAINED, LIMIT);
}
