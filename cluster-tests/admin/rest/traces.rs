//! Trace recordings.

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::api::{self, Api, answer, refused};
use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const TRACES: &str = "management/trace-recordings";

fn recording(name: &str, more: &Value) -> Value {
    let events =
        ["CONNECT", "CONNACK", "SUBSCRIBE", "PUBLISH"].map(|event| format!("MQTT_MESSAGE_{event}"));
    let mut recording = json!({"name": name, "startAt": "2020-01-01T00:00:00.000Z", "endAt": "2999-01-01T00:00:00.000Z", "events": events});
    recording
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    json!({"traceRecording": recording})
}

#[tokio::test]
async fn all_nodes_record_the_selected_packets_without_secrets() {
    let trio = Trio::ready_with(Weight::Cluster, api::enable);
    let api = Api::of(&trio.nodes[0]);
    let other = Api::of(&trio.nodes[1]);
    let filters =
        json!({"clientIdFilters": [{"regex": "car-.*"}], "topicFilters": [{"regex": "cars/.*"}]});
    let (status, created) = api.post(TRACES, &recording("cars", &filters)).await;
    assert_eq!(
        (status, &created["traceRecording"]["state"]),
        (201, &json!("IN_PROGRESS")),
        "{created}"
    );
    assert_eq!(
        other.json(TRACES).await["items"][0],
        created["traceRecording"]
    );

    let options = Options::v5("car-1")
        .username("ann")
        .password("s3cret")
        .user_property("Authorization", "s3cret");
    let mut sender = Client::connect(trio.mqtt(1), &options).await;
    let mut receiver = Client::connect(trio.mqtt(2), &Options::v5("car-2")).await;
    let mut untraced = Client::connect(trio.mqtt(2), &Options::v5("my-car-3")).await;
    receiver.subscribe("cars/#", QoS::AtLeastOnce).await;
    untraced
        .publish("cars/3", b"from-untraced", QoS::AtLeastOnce)
        .await;
    sender
        .publish("buses/1", b"other-topic", QoS::AtLeastOnce)
        .await;
    for (topic, payload) in [("cars/1", "{\"token\":\"s3cret\"}\nline"), ("", "by-alias")] {
        let mut aliased = publish(topic, payload.as_bytes(), QoS::AtLeastOnce);
        aliased.properties.topic_alias = Some(1);
        sender.try_publish(aliased).await.unwrap();
    }
    for _ in 0..3 {
        receiver.message().await;
    }
    let stop = other
        .request(Method::PATCH, &format!("{TRACES}/cars"))
        .json(&json!({"traceRecording": {"state": "STOPPED"}}));
    assert_eq!(answer(stop).await.1["traceRecording"]["state"], "STOPPED");
    sender
        .publish("cars/1", b"after-the-end", QoS::AtLeastOnce)
        .await;

    let files = api.unzip("management/files/trace-recordings/cars").await;
    let texts: Vec<&str> = files.values().map(|text| text.as_str().unwrap()).collect();
    assert_eq!(
        texts
            .iter()
            .map(|text| text.lines().count())
            .collect::<Vec<_>>(),
        [0, 4, 6],
        "{texts:#?}"
    );
    let sent = texts[1];
    assert!(
        sent.contains("received CONNECT clientId=\"car-1\"")
            && sent.contains("username=\"ann\" password=***"),
        "{sent}"
    );
    assert!(
        sent.lines()
            .last()
            .is_some_and(|line| line.contains("topic=\"cars/1\"") && line.contains("by-alias")),
        "{sent}"
    );
    assert!(
        ["s3cret", "other-topic", "after-the-end", "my-car-3"]
            .iter()
            .all(|text| !texts.concat().contains(text)),
        "{texts:#?}"
    );

    assert_eq!(other.delete(&format!("{TRACES}/cars")).await.0, 204);
    refused(
        api.get("management/files/trace-recordings/cars").await,
        404,
        "cars",
    );
    let folder = trio.nodes[2].data().join("admin/traces");
    wait::until("the file is removed", SOON, || {
        (std::fs::read_dir(&folder).unwrap().count() == 0).then_some(())
    });
}

#[tokio::test]
async fn a_recording_is_aborted_at_its_size_limit() {
    let _permit = acquire(Weight::Node);
    let node = api::node("<trace-max-bytes>8KiB</trace-max-bytes>");
    let api = Api::of(&node);
    assert_eq!(api.post(TRACES, &recording("all", &json!({}))).await.0, 201);
    let later = api
        .post(
            TRACES,
            &recording("later", &json!({"startAt": "2998-01-01T00:00:00Z"})),
        )
        .await;
    assert_eq!(later.1["traceRecording"]["state"], "SCHEDULED");
    let mut client = Client::connect(node.mqtt(), &Options::v5("busy")).await;
    for _ in 0..100 {
        client
            .publish("t", &vec![b'x'; 100_000], QoS::AtMostOnce)
            .await;
    }
    let is_aborted =
        async || (api.texts(TRACES, "state").await == ["ABORTED", "SCHEDULED"]).then_some(());
    wait::until_async("the recording is aborted", SOON, is_aborted).await;
    let files = api.unzip("management/files/trace-recordings/all").await;
    let text = files.values().next().unwrap().as_str().unwrap();
    assert!(
        (7000..=8192).contains(&text.len()) && text.ends_with("was aborted.\n"),
        "{}: {text}",
        text.len()
    );

    for (name, more, cause) in [
        ("all", json!({}), "already exists"),
        ("ab", json!({}), "'name'"),
        ("../up", json!({}), "'name'"),
        (
            "valid",
            json!({"events": null}),
            "The fields {name, events, startAt, endAt} must be specified at creation",
        ),
        (
            "valid",
            json!({"events": ["CONNECT"]}),
            "MQTT_MESSAGE_CONNECT",
        ),
        ("valid", json!({"endAt": "2019-01-01T00:00:00Z"}), "'endAt'"),
        ("valid", json!({"endAt": "tomorrow"}), "not a time"),
        (
            "valid",
            json!({"topicFilters": [{"regex": "a("}]}),
            "unclosed group",
        ),
        (
            "valid",
            json!({"clientIdFilters": [{"regex": "(a{999}){999}"}]}),
            "size limit",
        ),
    ] {
        refused(api.post(TRACES, &recording(name, &more)).await, 400, cause);
    }
}
