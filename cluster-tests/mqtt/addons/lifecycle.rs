//! Tests of `$client-events`: its options and the content of its messages.

use std::collections::HashMap;

use serde_json::json;
use troupemq_mqtt::{ProtocolVersion, QoS, ReasonCode};

use super::live_subscriber;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::events::{self, Event};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::mqtt::presence::split_version;

async fn watcher(node: &Node) -> Client {
    let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher")).await;
    watcher.subscribe(events::FILTER, QoS::ExactlyOnce).await;
    watcher
}

/// An event has every field that HiveMQ documents for a plain connection, and no other.
#[tokio::test]
async fn an_event_has_every_field_that_is_known_and_no_other() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut watcher = watcher(&node).await;
    let mut versions = HashMap::new();
    for (version, name) in [
        (ProtocolVersion::V3_1, "MQTTv3_1"),
        (ProtocolVersion::V3_1_1, "MQTTv3_1_1"),
        (ProtocolVersion::V5, "MQTTv5"),
    ] {
        for (id, username) in [("a/b+c#d%é", None), ("plain", Some("user/1")), ("", None)] {
            if id.is_empty() && version == ProtocolVersion::V3_1 {
                continue; // MQTT 3.1 has no assigned client identifiers.
            }
            let mut options = Options::of(version, id)
                .user_property("site", "1")
                .user_property("site", "2");
            if let Some(username) = username {
                options = options.username(username);
            }
            Client::connect(node.mqtt(), &options)
                .await
                .disconnect()
                .await;
            for connected in [true, false] {
                let message = watcher.message().await;
                let mut event = Event::of(&message).json;
                let object = event.as_object_mut().expect("an object");
                let timestamp = object
                    .remove("Timestamp")
                    .expect("a time")
                    .as_u64()
                    .expect("a number");
                assert!(timestamp > 1_700_000_000_000, "milliseconds: {timestamp}");
                if !connected {
                    let elapsed = object
                        .remove("Time elapsed since connect")
                        .expect("a duration");
                    assert!(elapsed.as_u64().is_some_and(|ms| ms < 60_000), "{elapsed}");
                }
                let client_id = event["Client ID"]
                    .as_str()
                    .expect("always there")
                    .to_owned();
                let mut expected = json!({
                    "Event type": if connected { "CONNECTED" } else { "DISCONNECTED" },
                    "Client IP address": "127.0.0.1",
                    "Client ID": if id.is_empty() { &client_id } else { id },
                    "Was client ID broker-assigned?": id.is_empty(),
                    "Node IP address": "127.0.0.1",
                    "Listener port": node.mqtt().port(),
                    "Is secure connection?": false,
                    "MQTT protocol version": name,
                });
                if !connected {
                    expected["Disconnect initiator"] = json!("CLIENT");
                    expected["Disconnect reason code"] = json!(0);
                }
                if let Some(username) = username {
                    expected["MQTT username"] = json!(username);
                }
                assert_eq!(event, expected);
                // Only these four characters are encoded.
                let encoded = if id.starts_with("a/") {
                    "a%2Fb%2Bc%23d%25é"
                } else {
                    &client_id
                };
                assert_eq!(
                    &*message.topic,
                    format!("$client-events/all/client-id/{encoded}")
                );
                assert!(!client_id.is_empty());
                assert_eq!((message.qos, message.retain), (QoS::AtLeastOnce, false));
                assert_eq!(message.properties.message_expiry_interval, None);
                let (properties, presence_version) = split_version(&message);
                assert!(
                    versions.insert(client_id.clone(), presence_version) < Some(presence_version),
                    "{message:?}"
                );
                let sent: &[(&str, &str)] = if connected && version == ProtocolVersion::V5 {
                    &[("site", "1"), ("site", "2")]
                } else if connected {
                    &[]
                } else {
                    &[("troupemq-cause", "CLIENT"), ("troupemq-node", "node1")]
                };
                assert_eq!(properties, sent);
            }
        }
    }
    // Past events are not replayed.
    watcher.disconnect().await;
    live_subscriber(
        &node,
        "late",
        &[
            "$client-events/all/client-id/plain",
            "$client-events/all/client-id/watcher",
        ],
    )
    .await
    .nothing()
    .await;
}

#[tokio::test]
async fn lifecycle_events_follow_the_configured_identifier_and_triggers() {
    let _permit = acquire(Weight::Node);
    let config = |lifecycle: &str| Config {
        lifecycle: lifecycle.to_owned(),
        mqtt: "<message-expiry><max-interval>300</max-interval></message-expiry>".to_owned(),
        ..Config::default()
    };
    {
        let triggers = "<triggers><client-disconnected><session-taken-over/><server/></client-disconnected></triggers>";
        let node = Node::ready(config(&format!(
            "<identifier><username/></identifier>{triggers}"
        )));
        let mut watcher = watcher(&node).await;
        for (username, topic) in [(Some("me/too"), "username/me%2Ftoo"), (None, "client-id/x")] {
            let options = match username {
                Some(username) => Options::v5("x").username(username),
                None => Options::v5("x"),
            };
            // Disconnects that the configuration excludes, and those that it selects.
            Client::connect(node.mqtt(), &options)
                .await
                .disconnect()
                .await;
            Client::connect(node.mqtt(), &options).await.reset();
            let mut first = Client::connect(node.mqtt(), &options).await;
            let mut second = Client::connect(node.mqtt(), &options).await;
            first.closed().await;
            second.send_bytes(&[0, 0]).await.expect("sent");
            second.closed().await;
            for expected in ["-SESSION_TAKEN_OVER/142", "-SERVER/129"] {
                let message = watcher.message().await;
                assert_eq!(Event::of(&message).short(), expected);
                assert_eq!(&*message.topic, format!("$client-events/all/{topic}"));
                // The event has no expiry interval of its own, so the broker's maximum applies.
                let left = message
                    .properties
                    .message_expiry_interval
                    .expect("the maximum");
                assert!((290..=300).contains(&left), "{left}");
            }
        }
        watcher.nothing().await;
    }
    for (triggers, expected) in [
        ("<client-connected/>", &["x:+"][..]),
        ("<client-disconnected/>", &["x:-CLIENT/4"]),
        (
            "<client-connected/><client-disconnected><unspecified/></client-disconnected>",
            &["x:+"],
        ),
    ] {
        let node = Node::ready(config(&format!("<triggers>{triggers}</triggers>")));
        let mut watcher = watcher(&node).await;
        Client::connect(node.mqtt(), &Options::v5("x"))
            .await
            .disconnect_with(ReasonCode::DisconnectWithWillMessage)
            .await;
        assert_eq!(
            events::expect(&mut watcher, "x", 1).await,
            expected,
            "{triggers}"
        );
        watcher.nothing().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_list_of_triggers_prevents_the_start_even_if_the_add_on_is_off() {
    let _permit = acquire(Weight::Node);
    for addons in [false, true] {
        let mut node = Node::new(Config {
            addons,
            lifecycle: "<triggers/>".to_owned(),
            ..Config::default()
        });
        let refusal = tokio::task::block_in_place(|| node.refused());
        assert!(!refusal.status.success());
        assert!(
            refusal
                .stderr
                .contains("client-lifecycle-topic/triggers>: found no trigger"),
            "{}",
            refusal.stderr
        );
    }
}

#[tokio::test]
async fn times_and_versions_rise_through_takeovers_and_restarts_in_memory() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        more: "<persistence><mode>in-memory</mode></persistence>".to_owned(),
        ..Config::default()
    });
    let mut last = (0, 0);
    for _ in 0..2 {
        node.start();
        let filter = "$client-events/all/client-id/car";
        let mut watcher = Client::subscribed(node.mqtt(), &Options::v5("w"), &[filter]).await;
        let mut connections = Vec::new();
        for options in [Options::v5("car"), Options::v5("car").persistent()] {
            for _ in 0..3 {
                connections.push(Client::connect(node.mqtt(), &options).await);
            }
        }
        for _ in 0..2 * connections.len() - 1 {
            let message = watcher.message().await;
            let time = Event::of(&message).json["Timestamp"].as_u64().unwrap();
            let next = (time, split_version(&message).1);
            assert!(last.0 < next.0 && last.1 < next.1, "{last:?}, {next:?}");
            last = next;
        }
        node.kill();
    }
    assert!(last.1 < 1 << f64::MANTISSA_DIGITS);
}
