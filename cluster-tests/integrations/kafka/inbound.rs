//! From Kafka to MQTT.

use std::ops::Range;

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::front::{Front, GARBLED};
use super::servers::{self, Mock, Reader, Record};
use super::support::{
    RECOVERY, connect, subscriber, wait_drained, wait_failing, wait_left_out, wait_logged,
    wait_running,
};
use super::{EARLIEST, extension, from_kafka, kafka_file, start, to_kafka};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::kit::texts;
use crate::harness::script::interop_skipped;
use crate::harness::wait;

#[tokio::test]
async fn placeholders_fill_a_message_and_a_bad_record_does_not_hold_up_its_partition() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("orders-1", 1), ("orders-1-archive", 1)]);
    let fields = "<mqtt-topics><mqtt-topic>${KAFKA_TOPIC}/${KAFKA_KEY}</mqtt-topic></mqtt-topics><mqtt-payload>[${//items[1]/name}]</mqtt-payload>
        <mqtt-publish-fields><qos>${//qos}</qos><retained-flag>true</retained-flag><payload-format-indicator>UTF-8</payload-format-indicator>
        <message-expiry-interval>600</message-expiry-interval><response-topic>re/${KAFKA_TOPIC}</response-topic>
        <correlation-data>${KAFKA_KEY}</correlation-data><content-type>text/plain</content-type>
        <user-properties><user-property><key>from</key><value>${KAFKA_TOPIC}</value></user-property></user-properties></mqtt-publish-fields>";
    let mapping =
        from_kafka("orders", r"orders-\d", fields).replace("kafka-topic>", "kafka-topic-pattern>");
    let (node, _extension) = start(&kafka_file(&mock.servers, "", "", &mapping));
    let mut live = subscriber(node.mqtt(), "#").await;
    wait_running(&node, "kafka/orders");
    let order = r#"{"qos": 0, "items": [{}, {"name": "bolt"}]}"#;
    servers::write(
        &mock.servers,
        "orders-1-archive",
        &[Record::new("other", order)],
    );
    let records = [
        Record::new("a/#", order),
        Record::new("a", "not JSON"),
        Record {
            key: None,
            ..Record::new("", order)
        },
        Record::new("a", order),
    ];
    servers::write(&mock.servers, "orders-1", &records);

    let message = live.message().await;
    assert_eq!(
        (&*message.topic, &message.payload[..], message.qos),
        ("orders-1/a", &b"[bolt]"[..], AtMostOnce)
    );
    let properties = message.properties;
    assert_eq!(
        (
            properties.response_topic.unwrap(),
            properties.content_type.unwrap()
        ),
        ("re/orders-1".into(), "text/plain".into())
    );
    assert_eq!(
        (
            properties.correlation_data.unwrap(),
            properties.payload_format_indicator
        ),
        ("a".into(), Some(true))
    );
    assert!((590..=600).contains(&properties.message_expiry_interval.unwrap()));
    assert_eq!(
        properties.user_properties,
        [("from".into(), "orders-1".into())]
    );
    wait_logged(
        &node,
        "topic orders-1, partition 0, offset 0: the MQTT topic would be",
    );
    servers::wait_committed(
        &mock.servers,
        "orders-1",
        "hivemq-kafka-extension-orders",
        4,
    );
    let skipped = |reason: &str| {
        node.metric(&format!(
            "troupemq_kafka_skipped_total{{mapping=\"orders\",reason=\"{reason}\"}}"
        ))
    };
    assert_eq!(
        (skipped("invalid_topic"), skipped("missing_value")),
        (1.0, 2.0)
    );
    wait_left_out(&node, "kafka/orders", "invalid", 3);
    assert!(
        subscriber(node.mqtt(), "orders-1/a")
            .await
            .message()
            .await
            .retain
    );
    live.nothing().await;
}

#[tokio::test]
async fn a_record_never_returns_to_its_topic() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("both", 1), ("copy", 1)]);
    let outbound = [
        to_kafka("all", &["#"], "both", ""),
        to_kafka("twin", &["both"], "both", ""),
        to_kafka("copy", &["both"], "copy", ""),
    ];
    let (node, _extension) = start(&kafka_file(
        &mock.servers,
        "",
        &outbound.concat(),
        &from_kafka("back", "both", ""),
    ));
    let mut receiver = subscriber(node.mqtt(), "both").await;
    let mut client = connect(node.mqtt(), "sensor").await;
    wait_running(&node, "kafka/back");
    for payload in ["1", "2"] {
        client.publish("t", payload.as_bytes(), AtLeastOnce).await;
        assert_eq!(receiver.text().await, payload);
    }
    assert_eq!(
        Reader::new(&mock.servers, "copy").take(2).len(),
        2,
        "another topic does get it"
    );
    wait_drained(&node, "kafka/twin");
    wait_left_out(&node, "kafka/twin", "loop", 2);
    receiver.nothing().await;
    assert_eq!(node.metric("kafka_extension_total_success_count"), 4.0);
}

#[tokio::test]
async fn a_header_whose_name_is_not_utf_8_is_left_out() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("in", 1)]);
    let front = Front::new(&mock);
    let (node, _extension) = start(&kafka_file(
        &front.servers,
        "",
        "",
        &from_kafka("in", "in", EARLIEST),
    ));
    let mut receiver = subscriber(node.mqtt(), "in").await;
    let headers = [GARBLED, "valid"]
        .map(|name| (name.to_owned(), Some(b"1".to_vec())))
        .into();
    servers::write(
        &mock.servers,
        "in",
        &[
            Record {
                headers,
                ..Record::new("k", "first")
            },
            Record::new("k", "second"),
        ],
    );
    assert_eq!(
        receiver.message().await.properties.user_properties,
        [("valid".into(), "1".into())]
    );
    assert_eq!(receiver.text().await, "second");
    wait_left_out(&node, "kafka/in", "invalid_header", 1);
}

#[tokio::test]
async fn a_refused_mapping_shows_its_lag_and_publishes_each_record_once_after_a_rebalance() {
    if interop_skipped("Kafka") {
        return;
    }
    const CONNECTOR: &str = "kafka/in";
    let mock = Mock::new(1, &[("in", 1)]);
    let write = |numbers: Range<u32>| {
        let records: Vec<_> = numbers.map(|it| Record::new("k", it.to_string())).collect();
        servers::write(&mock.servers, "in", &records);
    };
    let mapping = from_kafka("in", "in|later", "").replace("kafka-topic>", "kafka-topic-pattern>");
    let extension = extension(&kafka_file(&mock.servers, "", "", &mapping));
    let node = extension.start(Config {
        mqtt: "<queued-messages><max-queue-size>10</max-queue-size><strategy>reject</strategy>\
               <grace-period>0</grace-period></queued-messages>"
            .into(),
        ..Config::default()
    });
    let options = Options::v5("backend").persistent();
    let mut backend = Client::subscribed(node.mqtt(), &options, &["in", "later"]).await;
    wait_running(&node, CONNECTOR);
    write(0..1);
    assert_eq!(backend.text().await, "0");
    backend.ping().await;
    backend.disconnect().await;

    let wait_lag = |lag: f64| {
        wait::until(&format!("the lag is {lag}"), RECOVERY, || {
            (node.metric("troupemq_kafka_consumer_lag{mapping=\"in\"}") == lag).then_some(())
        });
    };
    write(1..31);
    wait_failing(&node, CONNECTOR, "storage limit");
    write(31..51);
    wait_lag(40.0);
    // The new topic revokes the partition, and assigns it again.
    mock.create("later", 1);
    servers::write(&mock.servers, "later", &[Record::new("k", "later")]);
    wait_lag(41.0);

    let mut backend = Client::connect(node.mqtt(), &options).await;
    backend.patience = RECOVERY;
    let mut received = texts(&mut backend, 51).await;
    received.retain(|text| text != "later");
    assert_eq!(received, Vec::from_iter((1..51).map(|it| it.to_string())));
    wait_lag(0.0);
    backend.nothing().await;
}
