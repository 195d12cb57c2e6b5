//! The Reason Code and the counter of each refused PUBLISH.

use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{ProtocolVersion, QoS, ReasonCode};

use crate::harness::SOON;
use crate::harness::client::{Client, Gone, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};

fn with_alias(topic: &str, alias: u16) -> Publish {
    let mut packet = publish(topic, b"", QoS::AtMostOnce);
    packet.properties.topic_alias = Some(alias);
    packet
}

#[tokio::test]
async fn invalid_topic_aliases_get_the_codes_of_the_specification() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let table = [
        ("t", 0, ReasonCode::TopicAliasInvalid),
        ("", 0, ReasonCode::TopicAliasInvalid),
        ("", 6, ReasonCode::TopicAliasInvalid),
        ("", 1, ReasonCode::ProtocolError),
    ];
    for (topic, alias, code) in table {
        let mut client = Client::connect(node.mqtt(), &Options::v5("c")).await;
        client
            .start_publish(with_alias(topic, alias))
            .await
            .expect("sent");
        assert_eq!(client.closed().await, Some(code), "{topic:?} {alias}");
    }
}

#[tokio::test]
async fn an_mqtt_3_connect_with_an_invalid_will_topic_gets_no_connack() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    for version in [ProtocolVersion::V3_1, ProtocolVersion::V3_1_1] {
        for topic in ["a/#", "a/+/b", ""] {
            let mut client = Client::raw(node.mqtt(), version).await.expect("a socket");
            client
                .send(&Options::of(version, "c").will(topic, "gone", 0).packet())
                .await
                .expect("sent");
            let answer = client.next_packet(SOON).await;
            assert!(
                matches!(answer, Err(Gone::Closed(_))),
                "{version:?} {topic:?}: {answer:?}"
            );
        }
    }
}

#[tokio::test]
async fn each_refused_publish_is_counted_once_with_its_reason() {
    let _permit = acquire(Weight::Node);
    let files = Rbac::new(
        &[User::password("u", "secret", "some")],
        &[("some", &["t/#"])],
        "",
    );
    let mqtt = "<retained-messages><max-messages>1</max-messages></retained-messages>\
        <packets><max-packet-size>1000</max-packet-size></packets><quality-of-service><max-qos>1</max-qos></quality-of-service>";
    let more = format!(
        "<security>{}<payload-format-validation><enabled>true</enabled></payload-format-validation></security>\
         <restrictions><prevented-messages><inbound><topic-filter>t/no</topic-filter></inbound></prevented-messages></restrictions>",
        files.element()
    );
    let node = Node::ready(Config {
        mqtt: mqtt.to_owned(),
        more,
        ..Config::default()
    });
    let options = |version| Options::of(version, "c").username("u").password("secret");
    Client::connect(node.mqtt(), &options(ProtocolVersion::V5))
        .await
        .publish_retained("t/first", b"x", QoS::AtLeastOnce)
        .await;
    let v5 = ProtocolVersion::V5;
    let v3 = ProtocolVersion::V3_1_1;
    let to = |topic: &str| publish(topic, b"\xFF", QoS::AtLeastOnce);
    let mut not_text = to("t/a");
    not_text.properties.payload_format_indicator = Some(true);
    let table = [
        (v5, to("other"), "not-authorized"),
        (v3, to("other"), "not-authorized"),
        (v5, publish("other", b"", QoS::AtMostOnce), "not-authorized"),
        (
            v5,
            Publish {
                retain: true,
                ..to("t/second")
            },
            "retained-limit",
        ),
        (
            v3,
            Publish {
                retain: true,
                ..to("t/second")
            },
            "retained-limit",
        ),
        (v5, not_text, "payload-format-invalid"),
        (v5, to("t/#"), "topic-invalid"),
        (v5, to("$SYS/a"), "topic-reserved"),
        (v5, with_alias("t/a", 0), "topic-alias-invalid"),
        (v5, with_alias("", 1), "topic-alias-invalid"),
        (
            v5,
            publish("t/a", b"", QoS::ExactlyOnce),
            "qos-not-supported",
        ),
        (
            v3,
            publish("t/a", &[0; 1000], QoS::AtMostOnce),
            "packet-too-large",
        ),
        (v5, to("t/\u{1}"), "malformed"),
        (v5, to("t/no"), "prevented"),
    ];
    let refused = || {
        let mut metrics = node.metrics();
        metrics.retain(|name, _| name.starts_with("troupemq_publishes_refused_total"));
        metrics
    };
    let mut expected = refused();
    for (version, packet, reason) in table {
        let mut client = Client::connect(node.mqtt(), &options(version)).await;
        client.start_publish(packet).await.expect("sent");
        // The PINGRESP or the close follows the refusal.
        _ = client.try_ping().await;
        *expected
            .entry(format!(
                "troupemq_publishes_refused_total{{reason=\"{reason}\"}}"
            ))
            .or_default() += 1.0;
        assert_eq!(refused(), expected, "{version:?} {reason}");
    }
}
