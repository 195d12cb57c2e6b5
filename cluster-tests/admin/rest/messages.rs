//! Queues, shared subscriptions, retained messages, publishing and channels.

use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::api::{self, Api, encoded, refused};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

async fn publish_numbers(publisher: &mut Client, topic: &str, count: usize, qos: QoS) {
    for number in numbers(0..count) {
        publisher.publish(topic, number.as_bytes(), qos).await;
    }
}

#[tokio::test]
async fn a_stored_queue_is_read_from_disk_and_a_purge_outlasts_a_restart() {
    let _permit = acquire(Weight::Node);
    let mut node = api::node("");
    let options = Options::v5("away").persistent();
    let mut away = Client::connect(node.mqtt(), &options).await;
    away.subscribe("t", QoS::AtLeastOnce).await;
    away.disconnect().await;
    publish_numbers(
        &mut Client::connect(node.mqtt(), &Options::v5("publisher")).await,
        "t",
        300,
        QoS::AtLeastOnce,
    )
    .await;
    node.stop();
    node.start();
    let api = Api::of(&node);
    assert_eq!(
        api.texts("mqtt/clients/away/queue?limit=70", "payload")
            .await,
        numbers(0..300)
    );
    let fullest = &api.json("mqtt/queues").await["items"][0];
    assert_eq!(
        ["owner", "messages", "maxMessages"].map(|key| &fullest[key]),
        [&json!("away"), &json!(300), &json!(0)]
    );
    assert_eq!(
        api.delete("mqtt/clients/away/queue").await,
        (200, json!({"removed": 300}))
    );
    assert_eq!(
        api.post(
            "mqtt/publish",
            &json!({"topic": "t", "payload": "after", "qos": 1})
        )
        .await,
        (200, json!({"matched": true}))
    );
    node.kill();
    node.start();
    let mut back = Client::connect(node.mqtt(), &options).await;
    assert_eq!(back.text().await, "after");
    back.nothing().await;
}

#[tokio::test]
async fn a_purge_keeps_messages_in_flight_and_delivery_goes_on() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    // A stored queue lists the messages in flight, and an in-memory queue does not.
    for (options, listed) in [
        (Options::v5("stored").persistent(), 0..20),
        (Options::v5("memory"), 2..20),
    ] {
        let id = options.client_id().to_owned();
        let mut slow = Client::connect(node.mqtt(), &options.receive_maximum(2).manual_ack()).await;
        slow.subscribe(&id, QoS::AtLeastOnce).await;
        publish_numbers(&mut publisher, &id, 20, QoS::AtLeastOnce).await;
        let in_flight = [slow.message().await, slow.message().await];
        let path = format!("mqtt/clients/{id}");
        wait::until_async("20 queued", SOON, async || {
            (api.json(&path).await["client"]["messageQueueSize"] == 20).then_some(())
        })
        .await;
        assert_eq!(
            api.texts(&format!("{path}/queue"), "payload").await,
            numbers(listed)
        );
        assert_eq!(
            api.delete(&format!("{path}/queue")).await,
            (200, json!({"removed": 18})),
            "{id}"
        );
        publisher.publish(&id, b"after", QoS::AtLeastOnce).await;
        for message in &in_flight {
            slow.puback(message).await;
        }
        assert_eq!(slow.text().await, "after", "{id}");
    }
}

#[tokio::test]
async fn a_shared_subscription_shows_its_members_and_its_queue() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let options = Options::v5("worker").persistent();
    let mut worker = Client::connect(node.mqtt(), &options).await;
    worker
        .subscribe("$share/pool/jobs/#", QoS::AtLeastOnce)
        .await;
    assert_eq!(api.delete("mqtt/clients/worker/connection").await.0, 204);
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publish_numbers(&mut publisher, "jobs/1", 5, QoS::AtLeastOnce).await;
    assert_eq!(
        api.texts("mqtt/shared-subscriptions", "id").await,
        ["$share/pool/jobs/#"]
    );
    let path = format!(
        "mqtt/shared-subscriptions/{}",
        encoded("$share/pool/jobs/#")
    );
    let shown = &api.json(&path).await["sharedSubscription"];
    assert_eq!(
        (&shown["members"], &shown["messageQueueSize"]),
        (
            &json!([{"clientId": "worker", "qos": "AT_LEAST_ONCE"}]),
            &json!(5)
        )
    );
    assert_eq!(
        api.texts(&format!("{path}/queue?limit=2"), "payload").await,
        numbers(0..5)
    );
    assert_eq!(
        api.delete(&format!("{path}/queue")).await,
        (200, json!({"removed": 5}))
    );
    publisher
        .publish("jobs/1", b"after", QoS::AtLeastOnce)
        .await;
    assert_eq!(
        Client::connect(node.mqtt(), &options).await.text().await,
        "after"
    );
    refused(
        api.get(&format!(
            "mqtt/shared-subscriptions/{}",
            encoded("$share/none/x")
        ))
        .await,
        404,
        "$share/none/x",
    );
}

#[tokio::test]
async fn retained_messages_are_listed_as_a_tree_and_deleted() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let many: Vec<String> = (0..1500)
        .map(|number| format!("b/{number:04}/state"))
        .collect();
    for topic in &many {
        publisher
            .publish_retained(topic, b"on", QoS::AtMostOnce)
            .await;
    }
    for topic in ["/x", "a", "a/1", "a-b", "c"] {
        publisher
            .publish_retained(topic, b"\xFF\x00", QoS::AtLeastOnce)
            .await;
    }
    wait::until_async("all are stored", SOON, async || {
        (api.all("mqtt/retained?limit=2500").await.len() == 1505).then_some(())
    })
    .await;
    assert!(
        api.texts("mqtt/retained?filter=b/%2B/state&limit=400", "topic")
            .await
            == many
    );
    let level = |item: &Value| {
        json!([
            item["name"],
            item["hasMessage"],
            item["descendants"],
            item["descendantsCapped"]
        ])
    };
    let expected = json!([
        ["", false, 1, false],
        ["a", true, 1, false],
        ["a-b", true, 0, false],
        ["b", false, 1000, true],
        ["c", true, 0, false]
    ]);
    for limit in [1, 100] {
        assert_eq!(
            api.all(&format!("mqtt/retained-tree?limit={limit}"))
                .await
                .iter()
                .map(level)
                .collect::<Value>(),
            expected
        );
    }
    assert_eq!(
        api.texts("mqtt/retained-tree?parent=", "topic").await,
        ["/x"]
    );
    assert_eq!(
        api.all("mqtt/retained-tree?parent=b&limit=700").await.len(),
        1500
    );
    let message = &api.json("mqtt/retained/a/1").await["message"];
    assert_eq!(
        [
            &message["payload"],
            &message["payloadEncoding"],
            &message["publisher"]
        ],
        ["/wA=", "base64", "publisher"]
    );

    assert_eq!(api.delete("mqtt/retained/a%2F1").await.0, 204);
    refused(api.delete("mqtt/retained/a%2F1").await, 404, "a/1");
    assert_eq!(
        api.delete("mqtt/retained?filter=b/%23").await,
        (200, json!({"removed": 1500}))
    );
    assert_eq!(
        api.texts("mqtt/retained", "topic").await,
        ["/x", "a", "a-b", "c"]
    );
    publisher.subscribe("+/1/#", QoS::AtLeastOnce).await;
    publisher.nothing().await;
}

#[tokio::test]
async fn a_published_message_keeps_its_properties() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let message = json!({"topic": "a/b", "payload": "AP8=", "payloadEncoding": "base64", "qos": 2, "retain": true, "contentType": "x/y",
        "responseTopic": "r", "correlationData": "aWQ=", "userProperties": [{"name": "k", "value": "v"}], "messageExpiryInterval": 600});
    assert_eq!(
        Api::of(&node).post("mqtt/publish", &message).await,
        (200, json!({"matched": false}))
    );
    let mut subscriber = Client::connect(node.mqtt(), &Options::v5("subscriber")).await;
    subscriber.subscribe("a/+", QoS::ExactlyOnce).await;
    let got = subscriber.message().await;
    assert_eq!(
        (
            &got.payload[..],
            got.qos,
            got.retain,
            user_property(&got, "k")
        ),
        (&b"\x00\xFF"[..], QoS::ExactlyOnce, true, Some("v"))
    );
    let properties = &got.properties;
    assert_eq!(
        (
            properties.content_type.as_deref(),
            properties.correlation_data.as_deref()
        ),
        (Some("x/y"), Some(&b"id"[..]))
    );
    assert!(
        properties
            .message_expiry_interval
            .is_some_and(|left| left <= 600)
    );
}

#[tokio::test]
async fn channels_are_created_read_purged_and_deleted() {
    let _permit = acquire(Weight::Node);
    let port = crate::harness::ports::reserve();
    let listeners = format!(
        "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar></tcp-listener>"
    );
    let node = crate::harness::node::Node::ready(crate::harness::config::Config {
        listeners,
        more: api::xml(""),
        ..Default::default()
    });
    let api = Api::of(&node);
    for (kind, name) in [
        ("queues", "jobs"),
        ("events", "b"),
        ("events", "a"),
        ("events_store", "log"),
    ] {
        assert_eq!(
            api.post("kubemq/channels", &json!({"type": kind, "name": name}))
                .await
                .0,
            201
        );
    }
    assert_eq!(
        api.texts("kubemq/channels?limit=1", "name").await,
        ["a", "b", "log", "jobs"]
    );
    assert_eq!(
        api.texts("kubemq/channels?type=queues&search=ob", "name")
            .await,
        ["jobs"]
    );
    let mut sender = Client::connect(([127, 0, 0, 1], port).into(), &Options::v5("sender")).await;
    publish_numbers(&mut sender, "queues/jobs", 3, QoS::AtLeastOnce).await;
    publish_numbers(&mut sender, "store/log", 2, QoS::AtLeastOnce).await;
    assert_eq!(
        api.texts("kubemq/channels/queues/jobs/messages?limit=2", "payload")
            .await,
        numbers(0..3)
    );
    assert_eq!(
        api.texts(
            "kubemq/channels/events_store/log/messages?limit=1",
            "payload"
        )
        .await,
        numbers(0..2)
    );
    assert_eq!(
        api.delete("kubemq/channels/queues/jobs/messages").await,
        (200, json!({"removed": 3}))
    );
    assert_eq!(api.delete("kubemq/channels/queues/jobs").await.0, 204);
    refused(api.get("kubemq/channels/queues/jobs").await, 404, "jobs");
    refused(
        api.post("kubemq/channels", &json!({"type": "events", "name": "a b"}))
            .await,
        400,
        "white spaces",
    );
}
