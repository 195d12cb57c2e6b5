//! From MQTT to Kafka.

use std::time::{SystemTime, UNIX_EPOCH};

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};

use super::servers::{self, Mock, Reader, Record, Tansu};
use super::support::{
    Extension, RECOVERY, connect, subscriber, wait_drained, wait_failing, wait_running,
};
use super::{EARLIEST, METADATA, from_kafka, kafka_file, start, to_kafka};
use crate::harness::client::{Client, Options, publish};
use crate::harness::script::interop_skipped;
use crate::harness::wait;

/// Java's `Utils.murmur2`.
fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let (words, rest) = data.as_chunks::<4>();
    let mut hash = words
        .iter()
        .fold(0x9747_b28c ^ data.len() as u32, |hash, word| {
            let k = u32::from_le_bytes(*word).wrapping_mul(M);
            hash.wrapping_mul(M) ^ (k ^ (k >> 24)).wrapping_mul(M)
        });
    if !rest.is_empty() {
        hash = rest
            .iter()
            .enumerate()
            .fold(hash, |hash, (at, byte)| {
                hash ^ (u32::from(*byte) << (8 * at))
            })
            .wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// Checks both directions on a server that has the empty topics `out`, with 4 partitions, and
/// `back`.
async fn bytes_and_headers_survive_both_ways(servers: &str, out: &str, back: &str) {
    let all_bytes: Vec<u8> = (0..=255).collect();
    let header = |name: &str, value: Option<&[u8]>| (name.to_owned(), value.map(<[u8]>::to_vec));
    let headers = vec![
        header("a", Some(b"1")),
        header("binary", Some(b"\xff\0")),
        header("b", Some(b"")),
        header("null", None),
        header("a", Some(b"2")),
    ];
    servers::write(
        servers,
        back,
        &[
            Record {
                headers,
                ..Record::new("k", &all_bytes)
            },
            Record::default(),
            Record::new("k", ""),
        ],
    );
    let group = format!("<consumer-group>{back}</consumer-group>{EARLIEST}");
    let outbound = to_kafka("my-out", &["t/#", "t/+"], out, "");
    let (node, extension) = start(&kafka_file(servers, "", &outbound, ""));
    let mut receiver = subscriber(node.mqtt(), back).await;
    extension.write(&kafka_file(
        servers,
        "",
        &outbound,
        &from_kafka("my-in", back, &group),
    ));

    let mut client = connect(node.mqtt(), "sensor").await;
    let now_ms = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_millis() as i64
    };
    let before_ms = now_ms();
    let mut packet = publish("t/bytes", &all_bytes, ExactlyOnce);
    packet.properties.user_properties = [("z", "1"), ("a", ""), ("z", "ü")]
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    client.try_publish(packet).await.unwrap();
    client.publish("t/empty", b"", AtMostOnce).await;
    for number in 0..20 {
        client
            .publish(&format!("t/{}", "x".repeat(number)), b"keyed", AtLeastOnce)
            .await;
    }
    wait_drained(&node, "kafka/my-out");
    let records = Reader::new(servers, out).take(22);
    assert_eq!(
        records.len(),
        22,
        "one record for a message that matches two filters"
    );
    let of = |key: &str| records.iter().find(|record| record.key() == key).unwrap();
    assert_eq!(of("t/bytes").value.as_ref(), Some(&all_bytes));
    assert_eq!(
        of("t/bytes").headers,
        [
            header("z", Some(b"1")),
            header("a", Some(b"")),
            header("z", Some("ü".as_bytes()))
        ]
    );
    assert!((before_ms..=now_ms()).contains(&of("t/bytes").timestamp));
    assert_eq!(of("t/empty").value, Some(Vec::new()), "not a tombstone");
    for record in &records {
        assert_eq!(
            record.partition,
            i64::from((murmur2(record.key().as_bytes()) & 0x7fff_ffff) % 4),
            "{}",
            record.key()
        );
    }

    let first = receiver.message().await;
    assert_eq!(
        (&*first.topic, first.qos, first.retain, &first.payload[..]),
        (back, AtLeastOnce, false, &all_bytes[..])
    );
    assert_eq!(
        first.properties.user_properties,
        [("a", "1"), ("b", ""), ("a", "2")].map(|(name, value)| (name.into(), value.into()))
    );
    assert_eq!([receiver.text().await, receiver.text().await], ["", ""]);
    servers::wait_committed(servers, back, back, 3);
    let metrics = node.metrics();
    for (name, value) in [
        ("kafka_extension_total_success_count", 22.0),
        ("kafka_extension_topic_mapping_my_out_send_count", 22.0),
        ("kafka_extension_topic_mapping_my_out_success_count", 22.0),
        (
            "kafka_extension_kafka_to_mqtt_mapping_my_in_polled_record_count",
            3.0,
        ),
        (
            "kafka_extension_kafka_to_mqtt_mapping_my_in_send_publishes_count",
            3.0,
        ),
        (
            "troupemq_kafka_skipped_total{mapping=\"my-in\",reason=\"invalid_header\"}",
            2.0,
        ),
        ("troupemq_kafka_connected{mapping=\"my-out\"}", 1.0),
        ("troupemq_kafka_queued_messages{mapping=\"my-out\"}", 0.0),
    ] {
        assert_eq!(metrics.get(name), Some(&value), "{name}");
    }
}

#[tokio::test]
async fn bytes_and_headers_survive_both_ways_with_the_mock() {
    // A value from Kafka's own test of murmur2.
    assert_eq!(murmur2(b"foobar") as i32, -790_332_482);
    if !interop_skipped("Kafka") {
        let mock = Mock::new(3, &[("out", 4), ("back", 1)]);
        bytes_and_headers_survive_both_ways(&mock.servers, "out", "back").await;
    }
}

#[tokio::test]
async fn bytes_and_headers_survive_both_ways_with_tansu() {
    let Some(tansu) = (!interop_skipped("Kafka")).then(Tansu::new).flatten() else {
        return;
    };
    servers::create(&tansu.servers, "out", 4);
    servers::create(&tansu.servers, "back", 1);
    bytes_and_headers_survive_both_ways(&tansu.servers, "out", "back").await;
}

#[tokio::test]
async fn bytes_and_headers_survive_both_ways_with_a_real_cluster() {
    let Ok(servers) = std::env::var("TROUPEMQ_TEST_KAFKA") else {
        return eprintln!("skipped, because TROUPEMQ_TEST_KAFKA is not set");
    };
    let run = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_micros();
    let topics = servers::Scratch::new(
        &servers,
        &[
            (format!("troupemq-test-{run}-out"), 4),
            (format!("troupemq-test-{run}-back"), 1),
        ],
    );
    bytes_and_headers_survive_both_ways(&servers, &topics.names[0], &topics.names[1]).await;
}

#[tokio::test]
async fn a_mapping_chooses_key_metadata_and_acknowledgements() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("out", 1)]);
    let mappings = [
        to_kafka(
            "full",
            &["full"],
            "out",
            &format!("<record-key>client-id</record-key><kafka-acks>ONE</kafka-acks>{METADATA}"),
        ),
        to_kafka(
            "bare",
            &["bare"],
            "out",
            "<record-key>none</record-key><kafka-acks>ZERO</kafka-acks>",
        ),
    ];
    let compression = "<properties><property><key>compression.type</key><value>zstd</value></property></properties>";
    let (node, _extension) = start(&kafka_file(
        &mock.servers,
        compression,
        &mappings.concat(),
        "",
    ));
    let reader = Reader::new(&mock.servers, "out");
    let mut client = connect(node.mqtt(), "sensor").await;
    let mut packet = publish("full", b"1", AtLeastOnce);
    packet.retain = true;
    packet.properties.user_properties = vec![("own".into(), "x".into())];
    packet.properties.response_topic = Some("reply".into());
    packet.properties.content_type = Some("text/plain".into());
    packet.properties.correlation_data = Some("42".into());
    client.try_publish(packet).await.unwrap();
    let full = reader.take(1).remove(0);
    let timestamp = full.timestamp.to_string();
    let id = full.header("mqtt-message-id");
    let expected = [
        ("own", "x"),
        ("mqtt-topic", "full"),
        ("mqtt-qos", "1"),
        ("mqtt-retain", "true"),
        ("mqtt-client-id", "sensor"),
        ("mqtt-response-topic", "reply"),
        ("mqtt-content-type", "text/plain"),
        ("mqtt-correlation-data", "42"),
        ("mqtt-timestamp", &timestamp),
        ("mqtt-message-id", id),
    ];
    assert_eq!(
        full.headers,
        expected.map(|(name, value)| (name.to_owned(), Some(value.into())))
    );
    assert_eq!(full.key(), "sensor");

    client.publish("bare", b"2", AtLeastOnce).await;
    let bare = reader.take(2).remove(1);
    assert_eq!(
        (bare.text(), &bare.key, bare.headers.len()),
        ("2", &None, 0)
    );
}

#[tokio::test]
async fn the_example_forwards_telemetry_commands_and_all_add_on_topics() {
    if interop_skipped("Kafka") {
        return;
    }
    let topics = [
        "telemetry",
        "commands",
        "expired-kafka-topic",
        "dropped-kafka-topic",
        "dead-kafka-topic",
        "client-events-kafka-topic",
    ];
    let mock = Mock::new(1, &topics.map(|topic| (topic, 1)));
    // A new group starts at the end.
    servers::write(&mock.servers, "commands", &[Record::new("d1", "stale")]);
    let (node, _extension) = Extension::start_example("kafka", "127.0.0.1:9092", &mock.servers);
    let first = |topic| Reader::new(&mock.servers, topic).take(1).remove(0);

    let mut device = connect(node.mqtt(), "d1").await;
    device.subscribe("devices/d1/commands", AtLeastOnce).await;
    wait_running(&node, "kafka/commands");
    servers::write(
        &mock.servers,
        "commands",
        &[Record::new("d1", "reboot"), Record::new("absent", "hello")],
    );
    device
        .publish("devices/d1/telemetry", b"21", AtLeastOnce)
        .await;

    let mut offline = Client::connect(node.mqtt(), &Options::v5("offline").persistent()).await;
    offline.subscribe("door", AtLeastOnce).await;
    offline.disconnect().await;
    let mut packet = publish("door", b"unlock", AtLeastOnce);
    packet.properties.message_expiry_interval = Some(1);
    device.try_publish(packet).await.unwrap();
    device
        .publish("devices/d1/telemetry", &vec![b'x'; 2 << 20], AtLeastOnce)
        .await;
    let mut small =
        Client::connect(node.mqtt(), &Options::v5("small").maximum_packet_size(100)).await;
    small.subscribe("large", AtLeastOnce).await;
    device.publish("large", &[b'x'; 200], AtLeastOnce).await;

    assert_eq!(first("telemetry").text(), "21");
    let event = first("client-events-kafka-topic");
    assert_eq!(event.key(), "$client-events/all/client-id/d1");
    assert!(
        serde_json::from_str::<serde_json::Value>(event.text())
            .unwrap()
            .is_object()
    );
    let expired = first("expired-kafka-topic");
    assert_eq!(
        (
            expired.key(),
            expired.text(),
            expired.header("hmq-exp-client")
        ),
        ("$expired/door", "unlock", "offline")
    );
    let dropped = first("dropped-kafka-topic");
    assert_eq!(
        (dropped.key(), dropped.header("hmq-drop-client")),
        ("$dropped/large", "small")
    );
    assert_eq!(device.text().await, "reboot");
    // The telemetry had no subscriber but its mapping, and is not dead.
    let dead = first("dead-kafka-topic");
    assert_eq!(
        (dead.key(), dead.text(), dead.header("hmq-dead-origin")),
        ("$dead/devices/absent/commands", "hello", "extension")
    );
}

#[tokio::test]
async fn only_a_message_creates_a_missing_topic_unless_a_property_forbids_it() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[]);
    let forbidding = "<properties><property><key>allow.auto.create.topics</key><value>false</value></property></properties>";
    let nodes = [("", "created"), (forbidding, "absent")].map(|(properties, topic)| {
        let mapping = to_kafka("out", &["n"], topic, "");
        start(&kafka_file(&mock.servers, properties, &mapping, ""))
    });
    for (node, _) in &nodes {
        wait_failing(node, "kafka/out", "does not exist");
        let mut client = connect(node.mqtt(), "sensor").await;
        client.publish("n", b"0", AtLeastOnce).await;
    }
    let [(creating, _), (waiting, _)] = &nodes;
    wait_running(creating, "kafka/out");
    assert_eq!(Reader::new(&mock.servers, "created").numbers(1).len(), 1);
    let sent = "kafka_extension_topic_mapping_out_send_count";
    wait::until("the record is sent again", RECOVERY, || {
        (waiting.metric(sent) > 1.0).then_some(())
    });
    assert_eq!(waiting.metric("kafka_extension_total_success_count"), 0.0);
    wait_failing(waiting, "kafka/out", "does not exist");
}
