//! Server-sent events for tenants.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::{ACME, BACKEND, BOLT, Platform, password, tenant};
use crate::admin::rest::api::encoded;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::sse::Reader;

pub(super) fn query(prefix: &str, topic: &str) -> String {
    format!(
        "topic={}&username=user&password={}",
        encoded(topic),
        encoded(&password(prefix))
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_and_last_values_have_the_prefix_of_the_login() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let reader = Reader::of(&platform.node);
    let mut backend = platform.connect(tenant(BACKEND, "backend"), &[]).await;
    for topic in ["door", "acme/$hidden", "acme/door", "bolt/door"] {
        backend
            .publish_retained(
                topic,
                format!("retained {topic:.1}").as_bytes(),
                AtLeastOnce,
            )
            .await;
    }
    // The first two streams have the same full filter.
    let mut streams = Vec::new();
    for (prefix, filter, topic, initial) in [
        (BACKEND, "bolt/#", "bolt/door", 'b'),
        (BOLT, "#", "door", 'b'),
        (ACME, "#", "door", 'a'),
    ] {
        let mut stream = reader.stream(&query(prefix, filter)).await;
        let envelope = stream.envelope().await;
        assert_eq!(
            [&envelope["topic"], &envelope["payload"]],
            [topic, &format!("retained {initial}")]
        );
        streams.push((stream, prefix, filter, topic, format!("live {initial}")));
    }
    for topic in ["door", "acme/$hidden", "acme/", "acme/door", "bolt/door"] {
        backend
            .publish(topic, format!("live {topic:.1}").as_bytes(), AtLeastOnce)
            .await;
    }
    for (stream, prefix, filter, topic, payload) in &mut streams {
        let frame = stream.frame().await;
        let parts = [
            format!("id:{topic}-"),
            format!("\"topic\":\"{topic}\""),
            payload.clone(),
        ];
        assert!(
            parts.iter().all(|part| frame.contains(part)),
            "{prefix}: {frame}"
        );
        let replayed = reader.stream(&query(prefix, filter)).await.envelope().await;
        let (_, last_value) = reader
            .json(&format!("/mqtt?{}", query(prefix, topic)))
            .await;
        for envelope in [replayed, last_value] {
            assert_eq!(
                [&envelope["topic"], &envelope["payload"]],
                [*topic, payload.as_str()]
            );
        }
    }
    for (path, prefix, topic, expected) in [
        ("/mqtt", ACME, "bolt/door", 404),
        ("/mqtt", ACME, "$hidden", 403),
        ("/mqtt-sse", ACME, "$client-events/#", 403),
        ("/mqtt/stats", ACME, "", 403),
        ("/mqtt-sse", "+/", "#", 401),
    ] {
        assert_eq!(
            reader
                .status(&format!("{path}?{}", query(prefix, topic)))
                .await,
            expected,
            "{path}, {prefix}, {topic}"
        );
    }
}
