//! The stored documents: types, properties, order, identity and routing.

use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::connector::{self, example, node_with};
use super::server::Mongo;
use super::{numbers, publish_all};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

fn milliseconds(date: &Value) -> u64 {
    date["$date"]["$numberLong"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

/// Removes the fields that differ between runs, after checking their types.
fn fixed_part(mut document: Value) -> Value {
    let fields = document.as_object_mut().unwrap();
    assert!(fields.remove("_id").unwrap()["$oid"].is_string());
    assert!(milliseconds(&fields.remove("receivedAt").unwrap()) > 1_700_000_000_000);
    let nanos: u32 = fields.remove("receivedAtNanos").unwrap()["$numberInt"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    assert!(nanos < 1_000_000);
    document
}

#[tokio::test]
async fn documents_have_bson_types_and_keep_their_order() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let sinks = [
        ("s/#", "all"),
        ("s/+", "all"),
        ("s/binary", "binary"),
        ("burst", "burst"),
    ];
    let node = node_with(mongo.section(&sinks, ""));
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    client
        .publish("s/json", br#"{"value":21.5}"#, QoS::AtMostOnce)
        .await;
    client
        .publish_retained("s/binary", &[0xff, 0, 1], QoS::ExactlyOnce)
        .await;
    client.publish("s/empty", b"", QoS::AtLeastOnce).await;
    client
        .publish("other", b"not stored", QoS::AtLeastOnce)
        .await;
    let mut packet = publish("s/properties", "a\0ä".as_bytes(), QoS::AtLeastOnce);
    let properties = &mut packet.properties;
    properties.user_properties = [("dup", "first"), ("other", "in-between"), ("dup", "second")]
        .map(|(k, v)| (k.into(), v.into()))
        .into();
    properties.content_type = Some("text/plain".into());
    properties.response_topic = Some("reply".into());
    properties.correlation_data = Some("id".into());
    properties.payload_format_indicator = Some(true);
    properties.message_expiry_interval = Some(120);
    client.try_publish(packet).await.unwrap();

    let documents = mongo.documents("all", 4);
    let expires_at = json!({ "$date": { "$numberLong": (milliseconds(&documents[3]["receivedAt"]) + 120_000).to_string() } });
    let int = |n: u8| json!({ "$numberInt": n.to_string() });
    let binary = |text| json!({ "$binary": { "base64": text, "subType": "00" } });
    let mqtt5 = json!({
        "userProperties": [{ "name": "dup", "value": "first" }, { "name": "other", "value": "in-between" }, { "name": "dup", "value": "second" }],
        "contentType": "text/plain", "responseTopic": "reply", "correlationData": binary("aWQ="), "payloadFormatIndicator": int(1),
        "messageExpiryInterval": { "$numberLong": "120" }, "expiresAt": expires_at,
    });
    let expected = [
        json!({ "topic": "s/json", "payload": r#"{"value":21.5}"#, "qos": int(0), "retain": false }),
        json!({ "topic": "s/binary", "payload": binary("/wAB"), "qos": int(1), "retain": false }),
        json!({ "topic": "s/empty", "payload": "", "qos": int(1), "retain": false }),
        json!({ "topic": "s/properties", "payload": "a\0ä", "qos": int(1), "retain": false, "mqtt5": mqtt5 }),
    ];
    assert_eq!(
        documents.into_iter().map(fixed_part).collect::<Vec<_>>(),
        expected
    );
    assert_eq!(
        fixed_part(mongo.documents("binary", 1).remove(0)),
        expected[1]
    );

    for number in numbers(0..1_000) {
        client
            .start_publish(publish("burst", number.as_bytes(), QoS::AtMostOnce))
            .await
            .unwrap();
    }
    assert_eq!(mongo.payloads("burst", 1_000), numbers(0..1_000));
    assert!(
        mongo
            .eval("len(db.burst.distinct('receivedAt'))")
            .as_u64()
            .unwrap()
            < 1_000,
        "some share a millisecond"
    );
}

#[tokio::test]
async fn received_at_with_its_nanos_lies_between_the_publish_and_its_acknowledgement() {
    const EDGE_NS: u128 = 50_000;
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let node = node_with(mongo.section(&[("t", "c")], ""));
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    let now_ns = || std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    let mut spans = Vec::new();
    for number in numbers(0..50) {
        let before_ns = now_ns();
        client
            .publish("t", number.as_bytes(), QoS::AtLeastOnce)
            .await;
        spans.push(before_ns - EDGE_NS..now_ns() + EDGE_NS);
    }
    for (document, span) in mongo.documents("c", 50).iter().zip(spans) {
        let nanos: u128 = document["receivedAtNanos"]["$numberInt"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        let at_ns = u128::from(milliseconds(&document["receivedAt"])) * 1_000_000 + nanos;
        assert!(span.contains(&at_ns), "{at_ns} is outside {span:?}");
    }
}

#[tokio::test]
async fn payload_field_converges_and_counts_its_fallbacks() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    mongo.eval("db.unique.create_index('topic', unique=True)");
    let node = node_with(mongo.section(
        &[("t", "c"), ("u", "unique")],
        "<id-strategy>payload-field</id-strategy>",
    ));
    let with_ids = [
        r#"{"messageId":"m1","v":1}"#,
        r#"{"messageId":7}"#,
        r#"{"messageId":"m1","v":2}"#,
    ];
    let without = [
        &b"{\"other\":1}"[..],
        b"{\"messageId\":null}",
        b"not json",
        b"\xff",
    ];
    publish_all(
        &node,
        "t",
        with_ids.map(str::as_bytes).into_iter().chain(without),
    )
    .await;
    // As a filter, this id would match "m1".
    publish_all(&node, "t", [r#"{"messageId":{"$ne":0}}"#]).await;
    publish_all(&node, "u", [r#"{"messageId":1}"#, r#"{"messageId":2}"#]).await;
    connector::wait_for(&node, "backlog_messages", 0);
    connector::wait_for(&node, "delivered_total", 8);

    let documents = mongo.documents("c", 6);
    assert_eq!(documents[0]["_id"], json!({ "$numberInt": "7" }));
    assert_eq!(
        (&documents[1]["_id"], &documents[1]["payload"]),
        (&json!("m1"), &json!(with_ids[2]))
    );
    assert!(
        documents[2..]
            .iter()
            .all(|document| document["_id"]["$oid"].is_string())
    );
    assert_eq!(
        mongo.payloads("mqtt-dead-letter", 1),
        [r#"{"messageId":{"$ne":0}}"#]
    );
    assert_eq!(mongo.count("unique"), 1);
    for reason in ["duplicate_key", "dead_letter"] {
        crate::integrations::kafka::support::wait_left_out(&node, "mongodb", reason, 1);
    }
    assert_eq!(
        (
            node.metric("troupemq_mongodb_id_fallbacks_total"),
            node.metric("troupemq_mongodb_duplicates_total")
        ),
        (4.0, 1.0)
    );
}

#[tokio::test]
async fn a_value_that_was_retained_before_the_sink_existed_is_stored_once_with_retain() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let mut node = Node::ready(Config {
        more: "<mongodb/>".to_owned(),
        ..Config::default()
    });
    Client::connect(node.mqtt(), &Options::v5("sensor"))
        .await
        .publish_retained("s/1", b"old", QoS::AtLeastOnce)
        .await;
    node.config.more = mongo.section(&[("s/#", "c"), ("s/+", "c")], "");
    for _ in 0..2 {
        node.stop();
        node.start();
        connector::wait_for(&node, "running", 1);
    }
    Client::connect(node.mqtt(), &Options::v5("sensor"))
        .await
        .publish_retained("s/2", b"new", QoS::AtLeastOnce)
        .await;
    let stored: Vec<_> = mongo
        .documents("c", 2)
        .iter()
        .map(|document| json!([document["payload"], document["retain"]]))
        .collect();
    assert_eq!(stored, [json!(["old", true]), json!(["new", false])]);
}

#[tokio::test]
async fn an_added_entry_gets_the_retained_values_that_its_collection_lacks() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let mut node = node_with(mongo.section(&[("s/a", "first")], ""));
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    for topic in ["s/a", "s/b"] {
        client
            .publish_retained(topic, topic.as_bytes(), QoS::AtLeastOnce)
            .await;
    }
    client.disconnect().await;
    connector::wait_for(&node, "delivered_total", 1);
    connector::wait_for(&node, "backlog_messages", 0);

    // This value stays in the queue, because its batch is not full.
    let lingering = "<drain><flush-interval-ms>3600000</flush-interval-ms></drain>";
    node.config.more = mongo.section(&[("s/a", "first"), ("queued", "first")], lingering);
    node.stop();
    node.start();
    Client::connect(node.mqtt(), &Options::v5("sensor"))
        .await
        .publish_retained("queued", b"queued", QoS::AtLeastOnce)
        .await;

    let entries = [
        ("s/a", "first"),
        ("queued", "first"),
        ("s/#", "first"),
        ("s/+", "second"),
        ("#", "second"),
    ];
    node.config.more = mongo.section(&entries, "");
    for _ in 0..2 {
        node.stop();
        node.start();
        connector::wait_for(&node, "running", 1);
        connector::wait_for(&node, "backlog_messages", 0);
    }
    let mut stored = |collection: &str| {
        mongo.eval(&format!(
            "sorted([d['topic'], d['retain']] for d in db['{collection}'].find())"
        ))
    };
    assert_eq!(
        stored("first"),
        json!([["queued", false], ["s/a", false], ["s/b", true]])
    );
    assert_eq!(
        stored("second"),
        json!([["queued", false], ["s/a", true], ["s/b", true]])
    );
}

#[tokio::test]
async fn an_added_entry_s_retained_value_replaces_only_an_older_document() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let by_payload = "<id-strategy>payload-field</id-strategy>";
    let lingering =
        format!("{by_payload}<drain><flush-interval-ms>3600000</flush-interval-ms></drain>");
    let mut node = node_with(mongo.section(&[("live", "c")], by_payload));
    let send = async |node: &Node, topic: &str, id: u32| {
        let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
        client
            .publish_retained(
                topic,
                format!(r#"{{"messageId":{id}}}"#).as_bytes(),
                QoS::AtLeastOnce,
            )
            .await;
        client.disconnect().await;
        // The next message gets a later `receivedAt`.
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    };
    for (topic, id) in [("added/1", 1), ("live", 1), ("live", 2), ("added/2", 2)] {
        send(&node, topic, id).await;
    }
    mongo.documents("c", 2);

    // This live message stays in the queue, because its batch is not full.
    node.config.more = mongo.section(&[("live", "c")], &lingering);
    node.stop();
    node.start();
    send(&node, "live", 3).await;
    send(&node, "added/3", 3).await;

    node.config.more = mongo.section(&[("live", "c"), ("added/#", "c")], by_payload);
    node.stop();
    node.start();
    send(&node, "live", 4).await;
    mongo.documents("c", 4);
    let topics = mongo.eval("[d['topic'] for d in db['c'].find().sort('_id')]");
    assert_eq!(topics, json!(["live", "added/2", "added/3", "live"]));
}

#[tokio::test]
async fn the_example_stores_readings_and_connection_events() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let uri = if mongo.uri.contains('?') {
        format!("{}&retryReads=true", mongo.uri)
    } else {
        mongo.uri.clone()
    };
    let own_database = |text: String| text.replace(">iot<", &format!(">{}<", mongo.database));
    let node = example("mongodb.xml", own_database, &[("MONGODB_URI", &uri)]);
    publish_all(&node, "sensors/temperature", ["21.5"]).await;
    assert_eq!(mongo.payloads("readings", 1), ["21.5"]);
    assert!(
        mongo
            .payloads("connections", 2)
            .iter()
            .all(|event| event.contains("publisher"))
    );
}

#[test]
fn a_faulty_entry_stops_the_start_and_is_named() {
    let entries = "<mongo-sink><topic>a</topic><database>d</database><collection>c</collection></mongo-sink>\
                   <mongo-sink><topic>b</topic><database>d</database></mongo-sink>";
    let more = format!("<mongodb><uri>mongodb://ann:hun/ter2@127.0.0.1</uri>{entries}</mongodb>");
    let refusal = Node::new(Config {
        more,
        ..Config::default()
    })
    .refused();
    assert_eq!(refusal.status.code(), Some(2));
    let text = refusal.stderr;
    assert!(
        text.contains("entry 2 has no <collection>")
            && text.contains("percent-encode")
            && !text.contains("ter2"),
        "{text}"
    );
}
