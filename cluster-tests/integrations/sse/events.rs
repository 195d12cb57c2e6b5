//! The content of streams: formats, replay, last values and pipelines.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode;
use troupemq_mqtt::packet::PublishProperties;

use super::{ENVELOPE, publisher, section, start};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

fn without_time(mut envelope: Value) -> Value {
    let time = envelope
        .as_object_mut()
        .unwrap()
        .remove("receivedAt")
        .unwrap();
    let shape: String = time
        .as_str()
        .unwrap()
        .chars()
        .map(|c| if c.is_ascii_digit() { '0' } else { c })
        .collect();
    assert_eq!(shape, "0000-00-00T00:00:00.000Z");
    envelope
}

#[tokio::test]
async fn raw_events_carry_any_payload_in_one_frame() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start("");
    let mut stream = reader.stream("").await;
    let mut client = publisher(&node).await;
    let large = "line\n".repeat(100_000);
    let cases: [(&[u8], String); 6] = [
        (b"21.5", "data:21.5\n".into()),
        (b"", "data:\n".into()),
        (
            b"a\r\n\r\nevent:forged\rdata: b",
            "data:a\ndata:\ndata:event:forged\ndata:data: b\n".into(),
        ),
        (b"\xff\xfe", "data://4=\n".into()),
        (b"\xff", "data:/w==\n".into()),
        (large.as_bytes(), "data:line\n".repeat(100_000) + "data:\n"),
    ];
    for (number, (payload, data)) in cases.into_iter().enumerate() {
        client.publish("sensors/t", payload, AtLeastOnce).await;
        let frame = stream.frame().await;
        let (millis, rest) = frame
            .strip_prefix("id:sensors/t-")
            .unwrap()
            .split_once('-')
            .unwrap();
        assert!(
            millis.len() == 13 && millis.parse::<u64>().is_ok(),
            "{millis}"
        );
        assert!(
            rest == format!("{number}\nevent:mqtt-message\n{data}\n"),
            "{number}"
        );
    }
    assert_eq!(
        node.stderr()
            .matches("is sent as base64 without a label")
            .count(),
        1
    );
}

#[tokio::test]
async fn an_envelope_has_the_properties_that_the_publisher_set() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start(ENVELOPE);
    let mut stream = reader.stream("topic=a/%2B&qos=2").await;
    let mut client = publisher(&node).await;
    let mut default_qos = reader.stream("topic=a/b&qos=7").await;
    let mut old = Client::connect(node.mqtt(), &Options::v3("old")).await;
    old.publish("a/b", b"\xff", ExactlyOnce).await;
    let mut expected = json!({"topic": "a/b", "payload": "/w==", "payloadEncoding": "base64", "qos": 2, "replay": false, "retain": false});
    assert_eq!(without_time(stream.envelope().await), expected);
    assert_eq!(default_qos.envelope().await["qos"], 1);

    let mut packet = publish("a/b", "grüße\n".as_bytes(), AtMostOnce);
    packet.properties = PublishProperties {
        payload_format_indicator: Some(true),
        message_expiry_interval: Some(120),
        response_topic: Some("answer".into()),
        correlation_data: Some(vec![0, 255].into()),
        user_properties: [("dup", "first"), ("other", "in-between"), ("dup", "second")]
            .map(|(k, v)| (k.into(), v.into()))
            .into(),
        content_type: Some("text/plain".into()),
        ..PublishProperties::default()
    };
    client.start_publish(packet).await.unwrap();
    let mut found = without_time(stream.envelope().await);
    assert!(
        (100..=120).contains(
            &found["mqtt5"]["messageExpiryInterval"]
                .take()
                .as_u64()
                .unwrap()
        )
    );
    let mqtt5 = json!({
        "userProperties": [{"name": "dup", "value": "first"}, {"name": "other", "value": "in-between"}, {"name": "dup", "value": "second"}],
        "contentType": "text/plain", "correlationData": "AP8=", "responseTopic": "answer", "payloadFormatIndicator": 1,
        "messageExpiryInterval": null,
    });
    expected = json!({"topic": "a/b", "payload": "grüße\n", "payloadEncoding": "text", "qos": 0, "retain": false, "mqtt5": mqtt5});
    assert_eq!(
        found.as_object_mut().unwrap().remove("replay"),
        Some(json!(false))
    );
    assert_eq!(found, expected);

    let (status, last) = reader.json("/mqtt?topic=a/b").await;
    let mut last = without_time(last);
    last["mqtt5"]["messageExpiryInterval"].take();
    assert_eq!((status, last), (200, expected));
}

#[tokio::test]
async fn replay_and_retain_are_separate_flags() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start(ENVELOPE);
    let mut client = publisher(&node).await;
    client
        .publish_retained("sensors/a", b"stored", AtLeastOnce)
        .await;
    let mut first = reader.stream("").await;
    assert_eq!(first.flags().await, ("stored".into(), false, true));
    let mut second = reader.stream("").await;
    assert_eq!(second.flags().await, ("stored".into(), true, true));

    client.publish("sensors/b", b"plain", AtLeastOnce).await;
    client
        .publish_retained("sensors/a", b"new", AtLeastOnce)
        .await;
    for stream in [&mut first, &mut second] {
        assert_eq!(
            [stream.flags().await, stream.flags().await],
            [("plain".into(), false, false), ("new".into(), false, false)]
        );
    }
    let mut third = reader.stream("topic=%23").await;
    assert_eq!(
        [third.flags().await, third.flags().await],
        [("plain".into(), true, false), ("new".into(), true, false)]
    );
    third.nothing().await;

    client.publish_retained("sensors/a", b"", AtLeastOnce).await;
    assert_eq!(third.flags().await, (String::new(), false, false));
    assert_eq!(reader.status("/mqtt?topic=sensors/a").await, 404);

    drop((first, second, third));
    wait::until_async("the filters are gone", SOON, async || {
        (client.publish("sensors/probe", b"", AtLeastOnce).await
            == ReasonCode::NoMatchingSubscribers)
            .then_some(())
    })
    .await;
    client
        .publish_retained("sensors/b", b"later", AtLeastOnce)
        .await;
    let mut fourth = reader.stream("").await;
    assert_eq!(fourth.flags().await, ("later".into(), false, true));
    fourth.nothing().await;
}

#[tokio::test]
async fn a_last_value_is_forgotten_with_the_last_filter_that_matches_it() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start("<subscriptions><topic>kept</topic></subscriptions>");
    let mut client = publisher(&node).await;
    let mut all = reader.stream("topic=%23").await;
    let _kept = reader.stream("topic=kept").await;
    for topic in ["door", "window", "kept"] {
        client.publish(topic, b"locked", AtLeastOnce).await;
        assert_eq!(all.data().await, "locked");
    }
    let _window = reader.stream("topic=window").await;
    drop(all);
    wait::until_async("the filter is gone", SOON, async || {
        (client.publish("door", b"open", AtLeastOnce).await == ReasonCode::NoMatchingSubscribers)
            .then_some(())
    })
    .await;
    assert_eq!(reader.status("/mqtt?topic=door").await, 404);
    for topic in ["window", "kept"] {
        let (_, last) = reader.json(&format!("/mqtt?topic={topic}")).await;
        assert_eq!(last["payload"], "locked", "{topic}");
    }
    let mut door = reader.stream("topic=door").await;
    client.publish("door", b"live", AtLeastOnce).await;
    assert_eq!(door.data().await, "live");
}

#[tokio::test]
async fn without_the_cache_every_stream_gets_all_retained_messages() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start(&format!(
        "{ENVELOPE}<last-message-cache>false</last-message-cache>"
    ));
    let mut client = publisher(&node).await;
    for number in 0..1000 {
        client
            .publish_retained(
                &format!("sensors/{number}"),
                number.to_string().as_bytes(),
                AtMostOnce,
            )
            .await;
    }
    wait::until("all are retained", SOON, || {
        (node.metric("com_hivemq_messages_retained_current") == 1000.0).then_some(())
    });
    for _ in 0..2 {
        let mut stream = reader.stream("").await;
        let mut numbers = Vec::new();
        while numbers.len() < 1000 {
            let (payload, replay, retain) = stream.flags().await;
            assert!(retain && !replay);
            numbers.push(payload.parse::<u32>().unwrap());
        }
        numbers.sort_unstable();
        assert_eq!(numbers, (0..1000).collect::<Vec<_>>());
    }
    assert_eq!(reader.status("/mqtt?topic=sensors/1").await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_opens_during_traffic_has_no_gap_and_no_duplicate() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start(&format!(
        "{ENVELOPE}<subscriptions><topic>n/#</topic></subscriptions>"
    ));
    let mut client = publisher(&node).await;
    let publishing = tokio::spawn(async move {
        for number in 0..u64::MAX {
            let mut packet = publish("n/1", number.to_string().as_bytes(), AtLeastOnce);
            packet.retain = number % 64 < 8;
            client.try_publish(packet).await.unwrap();
        }
    });
    reader.stat_becomes("cachedMessages", 1).await;
    for filter in ["n/1", "n/%2B", "%23", "n/%23"].repeat(8) {
        let mut stream = reader.stream(&format!("topic={filter}")).await;
        let (first, replay, _) = stream.flags().await;
        assert!(replay, "{filter}");
        for step in 1..30 {
            assert_eq!(
                stream.flags().await,
                (
                    (first.parse::<u64>().unwrap() + step).to_string(),
                    false,
                    false
                ),
                "{filter}"
            );
        }
    }
    publishing.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retained_message_is_followed_by_its_direct_successor() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start("<last-message-cache>false</last-message-cache>");
    let mut client = publisher(&node).await;
    let publishing = tokio::spawn(async move {
        for number in 0..u64::MAX {
            client
                .publish_retained("n", number.to_string().as_bytes(), AtLeastOnce)
                .await;
        }
    });
    for _ in 0..30 {
        let mut stream = reader.stream("topic=n").await;
        let first: u64 = stream.data().await.parse().unwrap();
        for step in 1..4 {
            assert_eq!(stream.data().await, (first + step).to_string());
        }
    }
    publishing.abort();
}

#[tokio::test]
async fn bad_requests_get_a_status_and_a_reason() {
    let _permit = acquire(Weight::Node);
    let (_node, reader) = start("");
    let long = format!("/mqtt-sse?topic={}", "a".repeat(5000));
    let huge = format!("/mqtt-sse?topic={}", "a".repeat(40_000));
    let cases = [
        ("/mqtt-sse?topic=a/%23/b", 400),
        ("/mqtt-sse?topic=", 400),
        ("/mqtt-sse?topic=a%00", 400),
        ("/mqtt-sse?topic=$share/g/a", 400),
        (&long, 400),
        (&huge, 431),
        ("/mqtt", 400),
        ("/mqtt?topic=a/%23", 400),
        ("/mqtt?topic=unknown", 404),
        ("/mqtt-sseX", 404),
    ];
    for (target, expected) in cases {
        let (status, body) = reader.json(target).await;
        assert!(
            status == expected && body["error"].is_string(),
            "{target:.40}: {status} {body}"
        );
    }
    assert_eq!(
        reader
            .request(Method::POST, "/mqtt?topic=a")
            .body("x")
            .send()
            .await
            .unwrap()
            .status(),
        405
    );
    assert_eq!(
        reader
            .request(Method::HEAD, "/mqtt-sse")
            .send()
            .await
            .unwrap()
            .status(),
        200
    );
    assert_eq!(reader.status("/mqtt-sse/anything").await, 200);
    reader.stat_becomes("topicFilters", 0).await;
    let zero = json!({"topicFilters": 0, "totalListeners": 0, "cachedMessages": 0, "messagesReceived": 0, "messagesDropped": 0});
    assert_eq!(reader.json("/mqtt/stats").await, (200, zero));
}

#[tokio::test]
async fn each_stream_runs_its_own_pipeline_on_live_messages() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start(
        "<pipeline><topic>p/#</topic><stages>\
           <stage><type>filter</type><jsonpath>$.v</jsonpath><condition>&gt; 30</condition><topic-regex>p/[a-z]</topic-regex></stage>\
           <stage><type>map</type><extract-field>$.v</extract-field></stage></stages></pipeline>\
         <pipeline><topic>p/sum</topic>\
           <stages><type>sliding-window</type><window-size>2</window-size><function>sum</function><field>$.v</field></stages></pipeline>\
         <pipeline><topic>count</topic><stages><type>tumbling-window</type><window-ms>300</window-ms></stages></pipeline>",
    );
    let mut hot = reader.stream("topic=p/%2B").await;
    let mut client = publisher(&node).await;
    for (topic, payload) in [
        ("p/a", r#"{"v":20}"#),
        ("p/a", "text"),
        ("p/sum", r#"{"v":50}"#),
        ("p/a", r#"{"v":31.5}"#),
    ] {
        client.publish(topic, payload.as_bytes(), AtLeastOnce).await;
    }
    assert_eq!(hot.data().await, "31.5");
    let mut sum = reader.stream("topic=p/sum").await;
    assert_eq!(
        sum.data().await,
        r#"{"v":50}"#,
        "a replay skips the pipeline"
    );
    for value in [1, 2, 4] {
        client
            .publish(
                "p/sum",
                format!(r#"{{"v":{value}}}"#).as_bytes(),
                AtLeastOnce,
            )
            .await;
    }
    assert_eq!([sum.data().await, sum.data().await], ["3.0", "6.0"]);
    let mut count = reader.stream("topic=count").await;
    client.publish("count", b"x", AtLeastOnce).await;
    assert_eq!(
        count.data().await,
        "1",
        "a window ends without a further message"
    );
    assert_eq!(count.try_data(Duration::from_millis(500)).await, None);
}

#[test]
fn mistakes_in_the_section_stop_the_start() {
    let _permit = acquire(Weight::Node);
    let inside = "<default-qos>3</default-qos><subscriptions><topic>a</topic><qos>high</qos></subscriptions><acl><admin>#</admin></acl>\
                  <pipeline><stages><type>median</type></stages><stages><type>sliding-window</type><function>avg</function></stages></pipeline>";
    let stderr = Node::new(Config {
        more: section(inside),
        ..Config::default()
    })
    .refused()
    .stderr;
    for expected in [
        "<sse/default-qos>: found \"3\"",
        "<sse/subscriptions/qos>: found \"high\"",
        "<sse/acl>: is not supported",
        "<sse/pipeline>: the element <topic> is missing",
        "<sse/pipeline/stages/type>: found \"median\"",
        "<sse/pipeline/stages>: the element <field> is missing",
    ] {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
}
