//! Every list can be read to its end, and a download has all its bytes.

use reqwest::Method;
use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::api::{self, Api, answer, encoded, refused};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

#[tokio::test]
async fn abandoned_sessions_findings_and_in_memory_queues_have_further_pages() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let ids = ["a", "b", "c", "d", "e"];
    let options = Options::v5("slow").receive_maximum(1).manual_ack();
    let mut slow = Client::subscribed(node.mqtt(), &options, &["t"]).await;
    // A client that closes its socket first would have no finding.
    let mut clients = Vec::new();
    for id in ids {
        let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
        client.publish("t", id.as_bytes(), AtLeastOnce).await;
        api.delete(&format!("mqtt/clients/{id}/connection")).await;
        clients.push(client);
    }
    slow.message().await;
    for (path, field, expected) in [
        (
            "mqtt/abandoned-sessions?offlineSeconds=0&",
            "clientId",
            &ids[..],
        ),
        (
            "mqtt/findings?kind=disconnected&sort=clientId&",
            "clientId",
            &ids,
        ),
        ("mqtt/findings?kind=disconnected&", "clientId", &ids),
        ("mqtt/clients/slow/queue?", "payload", &ids[1..]),
    ] {
        wait::until_async(path, SOON, async || {
            let mut all = api.texts(&format!("{path}limit=2"), field).await;
            all.sort();
            (all == expected).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_large_payload_is_downloaded_whole_from_each_queue_until_it_leaves() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let options = Options::v5("stored").persistent();
    let device = Client::subscribed(node.mqtt(), &options, &["t"]).await;
    device.disconnect().await;
    let slow = |id: &str| Options::v5(id).receive_maximum(1).manual_ack();
    let mut clean = Client::subscribed(node.mqtt(), &slow("memory"), &["t"]).await;
    let _worker = Client::subscribed(node.mqtt(), &slow("worker"), &["$share/g/t"]).await;
    let payload: Vec<u8> = (0..=250).cycle().take(1_100_000).collect();
    let mut camera = Client::connect(node.mqtt(), &Options::v5("camera")).await;
    for payload in [b"1".as_slice(), b"2", &payload] {
        camera.publish("t", payload, AtLeastOnce).await;
    }
    let shared = format!("mqtt/shared-subscriptions/{}/queue", encoded("$share/g/t"));
    for queue in [
        "mqtt/clients/stored/queue",
        "mqtt/clients/memory/queue",
        &shared,
    ] {
        let id = wait::until_async(queue, SOON, async || {
            let last = api.all(queue).await.pop()?;
            last["payloadId"].as_str().map(str::to_owned)
        })
        .await;
        if queue.contains("memory") {
            // The message moves up after it was listed.
            let first = clean.message().await;
            clean.puback(&first).await;
            assert_eq!(clean.text().await, "2");
        }
        let path = format!("{queue}/payload?payloadId={id}");
        let download = api.request(Method::GET, &path).send().await.unwrap();
        assert!(download.bytes().await.unwrap() == payload, "{queue}");
        assert_eq!(api.delete(queue).await.0, 200);
        refused(api.get(&path).await, 404, "no longer in the queue");
    }
}

#[tokio::test]
async fn downloads_have_every_byte_of_a_payload_and_the_log_of_the_broker() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let recording = json!({"traceRecording": {
        "name": "bytes", "startAt": "2020-01-01T00:00:00Z", "endAt": "2999-01-01T00:00:00Z",
        "events": ["MQTT_MESSAGE_PUBLISH"], "clientIdFilters": [{"regex": "camera"}, {"regex": "glob-*"}],
    }});
    let created = api.post("management/trace-recordings", &recording).await.1;
    assert!(
        created["warnings"][0].to_string().contains("glob-*"),
        "{created}"
    );

    let payload: Vec<u8> = (0..=255).rev().cycle().take(1_100_000).collect();
    let mut camera = Client::connect(node.mqtt(), &Options::v5("camera")).await;
    camera
        .publish_retained("image", &payload, AtLeastOnce)
        .await;
    let download = api.request(Method::GET, "mqtt/retained-payload?topic=image");
    assert!(download.send().await.unwrap().bytes().await.unwrap() == payload);

    let stop = api.request(Method::PATCH, "management/trace-recordings/bytes");
    let (_, stopped) = answer(stop.json(&json!({"traceRecording": {"state": "STOPPED"}}))).await;
    assert!(stopped["traceRecording"]["endAt"].as_str().unwrap() < "2999");
    let lines = api
        .texts("management/trace-recordings/bytes/lines", "text")
        .await;
    assert!(lines[0].contains(r#"payload="\xff\xfe\xfd"#), "{lines:?}");

    api.put("management/log-level", &json!({"level": "info"}))
        .await;
    api.put("management/log-level", &json!({"level": "warn"}))
        .await;
    let created = api
        .post("management/diagnostic-archives", &json!({}))
        .await
        .1;
    let id = created["diagnosticArchive"]["id"].as_str().unwrap();
    let files = api
        .unzip(&format!("management/files/diagnostic-archives/{id}"))
        .await;
    let log = files.iter().find(|(name, _)| name.ends_with("/broker.log"));
    assert!(
        log.unwrap()
            .1
            .to_string()
            .contains("changing the log level")
    );

    let base64 = |text| json!({"topic": "t", "payload": text, "payloadEncoding": "base64"});
    assert_eq!(
        api.post("mqtt/publish", &base64("aGVs\nbG8=\n")).await.0,
        200
    );
    refused(
        api.post("mqtt/publish", &base64("a?")).await,
        400,
        "only letters",
    );
}
