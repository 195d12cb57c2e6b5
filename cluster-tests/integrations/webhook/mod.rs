//! Webhooks against an HTTP server on loopback.

mod dead_letters;
mod failover;
pub(crate) mod receiver;
mod refusals;

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, script, wait};
use crate::integrations::kafka::support::wait_left_out;
use crate::integrations::mongodb::connector::{self, example, logged, node_with};
use crate::integrations::mongodb::{numbers, publish_all, watch_dropped};
use receiver::{Receiver, Request};

const SECRET: &str = "whsec_b25seS1mb3ItdGVzdHMtb24tbG9vcGJhY2s=";

fn section(receiver: &Receiver, more: &str) -> String {
    let retry =
        "<retry><initial-delay-ms>20</initial-delay-ms><max-delay-ms>200</max-delay-ms></retry>";
    format!(
        "<webhooks><webhook><name>hook</name><url>{}</url><topic>t/#</topic>{retry}{more}</webhook></webhooks>",
        receiver.url()
    )
}

/// Whether the reference library of Standard Webhooks accepts the request.
fn is_signed(request: &Request, secret: &str) -> bool {
    let names = ["webhook-id", "webhook-timestamp", "webhook-signature"];
    let headers: Value = names
        .into_iter()
        .map(|name| (name, request.header(name).unwrap()))
        .collect();
    let verify = "import json, sys, standardwebhooks; standardwebhooks.Webhook(sys.argv[1]).verify(sys.argv[2], json.loads(sys.argv[3]))";
    let finished = script::run(
        Command::new(script::python()).args([
            "-c",
            verify,
            secret,
            &request.body,
            &headers.to_string(),
        ]),
        SOON,
    );
    assert!(
        finished.code == Some(0) || finished.stderr.contains("WebhookVerificationError"),
        "{}",
        finished.stderr
    );
    finished.code == Some(0)
}

#[tokio::test]
async fn the_example_posts_signed_connection_events() {
    if script::interop_skipped("webhook") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let receiver = Receiver::start(|_| (204, ""));
    let node = example(
        "webhook.xml",
        |text| text,
        &[("WEBHOOK_URL", &receiver.url()), ("WEBHOOK_SECRET", SECRET)],
    );
    Client::connect(node.mqtt(), &Options::v5("pump-7"))
        .await
        .disconnect()
        .await;
    assert!(
        receiver
            .payloads(2)
            .iter()
            .all(|event| event.contains("pump-7"))
    );
    let request = receiver.requests().remove(0);
    assert!(is_signed(&request, SECRET));
    assert!(!is_signed(&request, &SECRET.replace("b25", "c25")));
}

#[tokio::test]
async fn a_batch_carries_each_message_with_its_id_and_properties() {
    let _permit = acquire(Weight::Node);
    let receiver = Receiver::start(|_| (200, ""));
    let more = "<header><name>Authorization</name><value>Bearer abc</value></header>\
                <batch><max-messages>2</max-messages><linger-ms>60000</linger-ms></batch>";
    let node = node_with(section(&receiver, more));
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    client
        .publish_retained("t/\"text\"", b"line 1\nline 2", QoS::AtLeastOnce)
        .await;
    let mut packet = publish("t/binary", &[0xff, 0, 1], QoS::AtMostOnce);
    packet.properties.user_properties = vec![("k".into(), "1".into()), ("k".into(), "2".into())];
    packet.properties.correlation_data = Some("id".into());
    client.try_publish(packet).await.unwrap();
    receiver.payloads(2);

    let [request] = &receiver.requests()[..] else {
        panic!("one request: {:?}", receiver.requests())
    };
    assert_eq!(request.head[0], "POST /hook?token=hunter2 HTTP/1.1");
    assert_eq!(
        (
            request.header("authorization"),
            request.header("content-type")
        ),
        (Some("Bearer abc"), Some("application/json"))
    );
    assert_eq!(request.header("webhook-signature"), None);
    let mut messages = request.messages();
    for (message, position) in messages.iter_mut().zip(["/1", "/2"]) {
        let mut take = |name| {
            message
                .as_object_mut()
                .unwrap()
                .remove(name)
                .unwrap()
                .as_str()
                .unwrap()
                .to_owned()
        };
        assert!(
            take("id").ends_with(position)
                && take("receivedAt").len() == "2020-07-20T14:59:50.580Z".len()
        );
    }
    let mqtt5 = json!({ "userProperties": [{ "name": "k", "value": "1" }, { "name": "k", "value": "2" }], "correlationData": "aWQ=" });
    let expected = [
        json!({ "topic": "t/\"text\"", "payload": "line 1\nline 2", "payloadEncoding": "text", "qos": 1, "retain": true }),
        json!({ "topic": "t/binary", "payload": "/wAB", "payloadEncoding": "base64", "qos": 0, "retain": false, "mqtt5": mqtt5 }),
    ];
    assert_eq!(messages, expected);
}

#[tokio::test]
async fn a_failed_request_is_repeated_unchanged_with_back_off_and_retry_after() {
    let _permit = acquire(Weight::Node);
    let mut failures = [
        (500, ""),
        (404, ""),
        (307, "location: /other\r\n"),
        (429, "retry-after: 1\r\n"),
    ]
    .into_iter();
    let receiver = Receiver::start(move |_| failures.next().unwrap_or((200, "")));
    let node = node_with(section(&receiver, ""));
    publish_all(&node, "t", numbers(0..20)).await;
    assert_eq!(receiver.payloads(20), numbers(0..20));

    let requests = receiver.requests();
    for (pair, pause_ms) in requests.windows(2).zip([20, 40, 80, 1_000]) {
        assert_eq!(
            (&pair[0].body, pair[0].header("webhook-id")),
            (&pair[1].body, pair[1].header("webhook-id"))
        );
        assert!(
            pair[1].at - pair[0].at >= Duration::from_millis(pause_ms),
            "{pause_ms} ms"
        );
    }
    assert!(
        requests
            .iter()
            .all(|request| request.head[0].starts_with("POST /hook")),
        "no redirect is followed"
    );
}

#[tokio::test]
async fn a_batch_is_split_to_find_the_message_that_is_refused_for_good() {
    let _permit = acquire(Weight::Node);
    let mut receiver = Receiver::start(|request| match request.payloads() {
        payloads if payloads.len() > 4 => (413, ""),
        payloads if payloads.contains(&"5".to_owned()) => (422, ""),
        _ => (200, ""),
    });
    receiver.stop();
    let node = node_with(section(&receiver, "<drop-statuses>422</drop-statuses>"));
    let mut watcher = watch_dropped(&node).await;
    publish_all(&node, "t", numbers(0..20)).await;
    wait::until("several failures", SOON, || {
        (connector::metric(&node, "failures_total") > 2).then_some(())
    });
    assert_eq!(
        logged(&node, "Connection refused").len(),
        1,
        "{}",
        node.stderr()
    );
    assert!(node.is_up() && connector::health(&node).contains("cannot connect"));
    assert!(!node.stderr().contains("hunter2") && !connector::health(&node).contains("hunter2"));

    receiver.listen();
    assert_eq!(
        receiver.payloads(19),
        [numbers(0..5), numbers(6..20)].concat()
    );
    let report = watcher.message().await;
    assert_eq!(
        (&*report.payload, user_property(&report, "hmq-drop-origin")),
        (&b"5"[..], Some("consumer"))
    );
    assert_eq!(
        [
            "hmq-drop-consumer",
            "hmq-drop-reason",
            "troupemq-drop-detail"
        ]
        .map(|name| user_property(&report, name)),
        [
            "webhook-hook",
            "Internal Error",
            "the server answered 422 Unprocessable Entity to a single message"
        ]
        .map(Some)
    );
    wait_left_out(&node, "webhook-hook", "refused", 1);
}

#[tokio::test]
async fn losses_in_the_queue_are_counted_and_logged_once() {
    let _permit = acquire(Weight::Node);
    let mut receiver = Receiver::start(|_| (200, ""));
    receiver.stop();
    let mut node = node_with(section(
        &receiver,
        "<queue><max-messages>2</max-messages></queue>",
    ));
    let mut packet = publish("t", b"expires", QoS::AtLeastOnce);
    packet.properties.message_expiry_interval = Some(1);
    Client::connect(node.mqtt(), &Options::v5("sensor"))
        .await
        .try_publish(packet)
        .await
        .unwrap();
    wait_left_out(&node, "webhook-hook", "expired", 1);
    publish_all(&node, "t", numbers(0..5)).await;
    wait_left_out(&node, "webhook-hook", "queue_full", 3);

    // The start replays the log.
    node.kill();
    node.start();
    publish_all(&node, "t", numbers(5..6)).await;
    wait_left_out(&node, "webhook-hook", "queue_full", 1);
}

#[tokio::test]
async fn a_qos_0_message_that_a_storage_limit_refuses_is_counted_and_logged() {
    let _permit = acquire(Weight::Node);
    let mut receiver = Receiver::start(|_| (200, ""));
    receiver.stop();
    let node = node_with(
        section(&receiver, "")
            + "<resources><stored-max-bytes>250kB</stored-max-bytes></resources>",
    );
    let mut sensor = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    let payload = vec![b'x'; 150_000];
    assert!(
        !sensor
            .publish("t", &payload, QoS::AtLeastOnce)
            .await
            .is_error()
    );
    assert!(
        sensor
            .publish("t", &payload, QoS::AtLeastOnce)
            .await
            .is_error(),
        "its publisher gets an error, so it is not counted"
    );
    for _ in 0..3 {
        sensor.publish("t", &payload, QoS::AtMostOnce).await;
    }
    wait_left_out(&node, "webhook-hook", "not_stored", 3);
}
