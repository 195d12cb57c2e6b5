//! Where the prefix is added and removed.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{
    DisconnectWithWillMessage, NotAuthorized, TopicFilterInvalid, TopicNameInvalid,
};
use troupemq_mqtt::{ProtocolVersion, ReasonCode};

use super::{ACME, BACKEND, BOLT, Platform, tenant};
use crate::access::http_auth::code;
use crate::harness::client::{Client, publish};
use crate::harness::permit::{Weight, acquire};

/// The Reason Code of the PUBACK, or else of the DISCONNECT.
async fn answer_to_publish(mut client: Client, topic: &str) -> ReasonCode {
    let answer = client.try_publish(publish(topic, b"m", AtLeastOnce)).await;
    answer.unwrap_or_else(|_| client.disconnect.expect("a DISCONNECT").reason_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wills_and_filters_get_the_prefix_and_the_backend_sees_it() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let mut backend = platform
        .connect(tenant(BACKEND, "backend"), &["+/up/#"])
        .await;
    let mut bolt = platform.connect(tenant(BOLT, "reader"), &["#"]).await;
    for version in [ProtocolVersion::V3_1_1, ProtocolVersion::V5] {
        let mut acme = platform
            .connect(
                tenant(ACME, "reader").with(|connect| connect.protocol = version),
                &["+/a", "last"],
            )
            .await;
        for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
            acme.publish("up/a", b"m", qos).await;
            assert_eq!(
                [acme.line().await, backend.line().await],
                ["up/a m", "acme/up/a m"]
            );
            backend.publish("acme//a", b"m", qos).await;
            assert_eq!(acme.line().await, "/a m");
        }
        acme.unsubscribe("+/a").await;
        for topic in ["acme/down/a", "last", "acme/last"] {
            backend.publish(topic, topic.as_bytes(), AtLeastOnce).await;
        }
        assert_eq!(acme.line().await, "last acme/last");
    }

    let device = platform
        .connect(
            tenant(ACME, "device")
                .will("up/state", "gone", 0)
                .retained_will(),
            &[],
        )
        .await;
    device.disconnect_with(DisconnectWithWillMessage).await;
    assert_eq!(backend.line().await, "acme/up/state gone");
    bolt.publish_retained("up/state", b"", AtLeastOnce).await;
    assert_eq!(
        [bolt.line().await, backend.line().await],
        ["up/state ", "bolt/up/state "]
    );
    assert_eq!(
        platform
            .connect(tenant(ACME, "late"), &["#"])
            .await
            .line()
            .await,
        "up/state gone"
    );

    let mut members = Vec::new();
    for prefix in [ACME, BOLT] {
        members.push((
            prefix,
            platform
                .connect(tenant(prefix, "member"), &["$share/pool/jobs/+"])
                .await,
        ));
    }
    for (prefix, member) in &mut members {
        for qos in [AtMostOnce, AtMostOnce, AtLeastOnce, AtLeastOnce] {
            backend
                .publish(&format!("{prefix}jobs/1"), prefix.as_bytes(), qos)
                .await;
            assert_eq!(member.line().await, format!("jobs/1 {prefix}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aliases_limits_and_permissions_apply_to_the_topic_without_the_prefix() {
    let _permit = acquire(Weight::Node);
    let limits = "<restrictions><max-topic-length>10</max-topic-length><max-client-id-length>7</max-client-id-length></restrictions>";
    let platform = Platform::start_with(|config| config.more += limits).await;
    let mut backend = platform.connect(tenant(BACKEND, "backend"), &["#"]).await;
    let with_aliases =
        tenant(ACME, "aliases").with(|connect| connect.properties.topic_alias_maximum = Some(5));
    let mut device = platform.connect(with_aliases, &["ten/bytes!"]).await;
    let mut received = Vec::new();
    for topic in ["ten/bytes!", "", "", ""] {
        let mut packet = publish(topic, b"m", AtLeastOnce);
        packet.properties.topic_alias = Some(3);
        packet.properties.response_topic = Some("acme/reply".into());
        device.try_publish(packet).await.unwrap();
        let own = device.message().await;
        let full = backend.message().await;
        assert_eq!(full.topic, "acme/ten/bytes!");
        assert_eq!(
            [&own, &full].map(|message| message.properties.response_topic.as_deref()),
            [Some("acme/reply"); 2]
        );
        received.push(own.topic);
    }
    received.dedup();
    assert_eq!(received, ["ten/bytes!", ""]);
    assert_eq!(
        answer_to_publish(device, "eleven/byte").await,
        TopicNameInvalid
    );

    let mut small = platform
        .connect(
            tenant(ACME, "small").maximum_packet_size(100),
            &["t", "$share/g/s"],
        )
        .await;
    for topic in ["acme/t", "acme/s"] {
        // These payloads fill a packet of 100 bytes whose topic has one byte.
        for (qos, fitting) in [(AtMostOnce, 94), (AtLeastOnce, 92)] {
            for len in [fitting + 1, fitting] {
                backend.publish(topic, &vec![0; len], qos).await;
            }
            assert_eq!(
                small.message().await.payload.len(),
                fitting,
                "{topic}, {qos:?}"
            );
        }
    }

    let limited = tenant(ACME, "pump")
        .username("limited")
        .persistent()
        .will("own/will", "gone", 0);
    platform
        .connect(limited.clone(), &["own/#", "pump"])
        .await
        .disconnect()
        .await;
    backend.publish("acme/pump", b"queued", AtLeastOnce).await;
    let mut pump = platform.connect(limited, &[]).await;
    pump.publish("own/a", b"live", AtLeastOnce).await;
    assert_eq!(
        [pump.line().await, pump.line().await],
        ["pump queued", "own/a live"]
    );
    for filter in ["acme/own/#", "$dropped/#"] {
        assert_eq!(
            pump.subscribe(filter, AtLeastOnce).await,
            NotAuthorized,
            "{filter}"
        );
    }
    assert_eq!(answer_to_publish(pump, "acme/own/a").await, NotAuthorized);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_use_dollar_topics_or_exceed_the_longest_topic() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start_with(crate::mqtt::presence::enable).await;
    let connect = async |prefix: &str| platform.connect(tenant(prefix, "device"), &[]).await;
    let mut device = connect(ACME).await;
    for filter in [
        "$client-events/#",
        "$presence/#",
        "$SYS/#",
        "$sparkplug/#",
        "$dead/$client-events/#",
        "$dropped/$expired/#",
    ] {
        for filter in [filter, &format!("$share/g/{filter}")] {
            assert_eq!(
                device.subscribe(filter, AtLeastOnce).await,
                NotAuthorized,
                "{filter}"
            );
        }
    }
    let longest = "t".repeat(usize::from(u16::MAX) - ACME.len());
    let too_long = format!("{longest}t");
    device.subscribe(&longest, AtLeastOnce).await;
    device.publish(&longest, b"m", AtLeastOnce).await;
    assert_eq!(device.message().await.topic.len(), longest.len());
    assert_eq!(
        device.subscribe(&too_long, AtLeastOnce).await,
        TopicFilterInvalid
    );
    assert_eq!(answer_to_publish(device, &too_long).await, TopicNameInvalid);
    assert_eq!(
        code(
            &platform.node,
            tenant(ACME, "device").will(&too_long, "gone", 0)
        )
        .await,
        TopicNameInvalid
    );
    for topic in ["$SYS/a", "$dropped/a", "$delayed/5/a"] {
        let without_prefix = answer_to_publish(connect(BACKEND).await, topic).await;
        assert!(without_prefix.is_error(), "{topic}");
        assert_eq!(
            answer_to_publish(connect(ACME).await, topic).await,
            without_prefix,
            "{topic}"
        );
    }

    // [MQTT-4.7.2-1] holds for live, shared, queued and retained messages.
    let mut readers = Vec::new();
    for filter in ["#", "+/a", "$share/g/#"] {
        readers.push(
            platform
                .connect(tenant(ACME, filter).receive_maximum(1), &[filter])
                .await,
        );
    }
    platform
        .connect(tenant(ACME, "sleeper").persistent(), &["#"])
        .await
        .disconnect()
        .await;
    let mut backend = connect(BACKEND).await;
    for topic in ["acme/$SYS/a", "acme/$dropped/a", "acme/", "acme"] {
        backend.publish(topic, b"hidden", AtMostOnce).await;
        backend
            .publish_retained(topic, b"hidden", AtLeastOnce)
            .await;
    }
    readers.push(
        platform
            .connect(tenant(ACME, "sleeper").persistent(), &[])
            .await,
    );
    readers.push(platform.connect(tenant(ACME, "late"), &["#"]).await);
    backend
        .publish("acme/plain/a", b"visible", AtLeastOnce)
        .await;
    for reader in &mut readers {
        assert_eq!(reader.line().await, "plain/a visible");
    }
}
