//! Tests of extreme but legal input: long names, large packets, and clients that do not read.

use std::time::Duration;

use troupemq_mqtt::packet::{Publish, PublishProperties};
use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// The longest MQTT string.
const LONGEST: usize = 65_535;

/// Names of this length must not produce record keys that the storage engine refuses. That would
/// stop the node at the same log entry on every start.
#[tokio::test]
async fn the_longest_names_work_and_survive_kill_and_restart() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let client_id = "c".repeat(LONGEST);
    let topic = "t".repeat(LONGEST);
    let shared = format!("$share/g/{}", "s".repeat(LONGEST - "$share/g/".len()));
    let options = Options::v5(&client_id).persistent();
    let mut sleeper = Client::connect(node.mqtt(), &options).await;
    sleeper.subscribe(&topic, QoS::ExactlyOnce).await;
    sleeper.subscribe(&shared, QoS::AtLeastOnce).await;
    sleeper.disconnect().await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publisher.publish(&topic, b"one", QoS::AtLeastOnce).await;
    publisher.publish(&topic, b"two", QoS::ExactlyOnce).await;
    publisher
        .publish(&shared["$share/g/".len()..], b"three", QoS::AtLeastOnce)
        .await;
    publisher
        .publish_retained(&topic, b"four", QoS::AtLeastOnce)
        .await;

    node.kill();
    node.start();
    let mut sleeper = Client::connect(node.mqtt(), &options).await;
    assert!(sleeper.session_present());
    let mut texts = Vec::new();
    for _ in 0..4 {
        texts.push(sleeper.text().await);
    }
    texts.sort();
    assert_eq!(texts, ["four", "one", "three", "two"]);
    let mut fresh = Client::connect(node.mqtt(), &Options::v5("fresh")).await;
    fresh.subscribe(&topic, QoS::AtLeastOnce).await;
    assert_eq!(fresh.text().await, "four");
}

/// [MQTT-3.1.2-5]: an expiry of 0 ends the session with *this* connection, so its queued messages
/// are still delivered.
#[tokio::test]
async fn a_session_resumed_with_expiry_0_gets_its_queued_messages() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut sleeper = Client::connect(node.mqtt(), &Options::v5("sleeper").persistent()).await;
    sleeper.subscribe("t", QoS::ExactlyOnce).await;
    sleeper.disconnect().await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for text in ["1", "2", "3"] {
        publisher
            .publish("t", text.as_bytes(), QoS::ExactlyOnce)
            .await;
    }
    let mut sleeper =
        Client::connect(node.mqtt(), &Options::v5("sleeper").persistent().expiry(0)).await;
    assert!(sleeper.session_present());
    for text in ["1", "2", "3"] {
        assert_eq!(sleeper.text().await, text);
    }
    publisher.publish("t", b"live", QoS::AtLeastOnce).await;
    assert_eq!(sleeper.text().await, "live");
    sleeper.disconnect().await;
    let sleeper = Client::connect(node.mqtt(), &Options::v5("sleeper").persistent()).await;
    assert!(!sleeper.session_present());
}

/// Only the fixed header is sent, so the refusal comes before any memory is spent.
#[tokio::test]
async fn a_packet_over_1_mib_is_refused_at_its_header_unless_it_is_a_publish() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    for (options, code) in [
        (Options::v5("greedy"), Some(ReasonCode::PacketTooLarge)),
        (Options::v3("greedy"), None),
    ] {
        // SUBSCRIBE, UNSUBSCRIBE and PUBACK.
        for first_byte in [0x82, 0xA2, 0x40] {
            let mut greedy = Client::connect(node.mqtt(), &options).await;
            greedy
                .send_bytes(&[first_byte, 0x80, 0x80, 0x40])
                .await
                .unwrap();
            assert_eq!(greedy.closed().await, code);
        }
    }
    let mut other = Client::connect(node.mqtt(), &Options::v5("other").persistent()).await;
    other.subscribe("t", QoS::AtLeastOnce).await;
    other.publish("t", b"served", QoS::AtLeastOnce).await;
    assert_eq!(other.text().await, "served");
}

/// The retained messages exceed the bytes that a node buffers for one shard. None may be dropped.
#[tokio::test]
async fn a_persistent_subscriber_gets_all_retained_messages_however_large() {
    const MESSAGES: usize = 90;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let payload = vec![b'x'; 1024 * 1024];
    for number in 0..MESSAGES {
        publisher
            .publish_retained(&format!("large/{number}"), &payload, QoS::AtLeastOnce)
            .await;
    }
    let mut subscriber =
        Client::connect(node.mqtt(), &Options::v5("subscriber").persistent()).await;
    subscriber.subscribe("large/+", QoS::AtLeastOnce).await;
    let mut topics = std::collections::BTreeSet::new();
    while topics.len() < MESSAGES {
        let message = subscriber.message().await;
        assert_eq!(message.payload.len(), payload.len());
        topics.insert(message.topic.to_string());
    }
}

/// Unread responses must not pile up, so the broker stops reading from the client.
#[tokio::test]
async fn a_client_that_does_not_read_is_not_read() {
    const FLOOD_BYTES: usize = 64 * 1024 * 1024;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut deaf = Client::connect(node.mqtt(), &Options::v5("deaf")).await;
    let pings = [0xC0, 0x00].repeat(32 * 1024);
    let flood = async {
        for _ in 0..FLOOD_BYTES / pings.len() {
            if deaf.send_bytes(&pings).await.is_err() {
                return;
            }
        }
        panic!("{FLOOD_BYTES} bytes of requests were read, and their answers kept");
    };
    let _ = tokio::time::timeout(Duration::from_secs(3), flood).await;
    let mut other = Client::connect(node.mqtt(), &Options::v5("other")).await;
    other.ping().await;
}

/// Above `max-connections`, an MQTT 5 client is refused with Quota Exceeded, as in HiveMQ.
#[tokio::test]
async fn above_max_connections_a_client_gets_quota_exceeded() {
    let _permit = acquire(Weight::Node);
    let more = "<restrictions><max-connections>2</max-connections></restrictions>".to_owned();
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let first = Client::connect(node.mqtt(), &Options::v5("1")).await;
    let _second = Client::connect(node.mqtt(), &Options::v5("2")).await;
    match Client::try_connect(node.mqtt(), &Options::v5("3")).await {
        Err(ConnectError::Refused(connack)) => {
            assert_eq!(connack.reason_code, ReasonCode::QuotaExceeded)
        }
        Err(other) => panic!("{other:?}"),
        Ok(_) => panic!("a third client was let in"),
    }
    first.disconnect().await;
    wait::until("a place is free", SOON, || {
        (node.metric("com_hivemq_networking_connections_current") < 2.0).then_some(())
    });
    let mut tries = 0;
    while let Err(error) = Client::try_connect(node.mqtt(), &Options::v5("3")).await {
        tries += 1;
        assert!(tries < 100, "{error:?}");
    }
}

/// Legal Topic Names that are easy to misinterpret.
const ODD_NAMES: [&str; 12] = [
    "/",
    "//",
    "a//b",
    "/a/",
    " ",
    "a b/ c ",
    "a/$b/c$",
    "a$",
    "\u{e4}/\u{6f22}\u{5b57}",
    "\u{1f980}/\u{1d11e}/\u{10fffd}",
    "\u{feff}x",
    "a/\u{301}",
];

#[tokio::test]
async fn names_of_any_legal_bytes_work_everywhere_and_survive_kill_and_restart() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let mut live = Client::connect(node.mqtt(), &Options::v5("live")).await;
    live.subscribe("#", QoS::AtMostOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher").persistent()).await;
    for name in ODD_NAMES {
        let mut sleeper = Client::connect(node.mqtt(), &Options::v5(name).persistent()).await;
        sleeper.subscribe(name, QoS::ExactlyOnce).await;
        sleeper
            .subscribe(
                &format!("$share/g{}/{name}", name.replace('/', "")),
                QoS::AtLeastOnce,
            )
            .await;
        sleeper.disconnect().await;
        publisher.publish(name, b"once", QoS::AtLeastOnce).await;
        publisher.publish(name, b"exactly", QoS::ExactlyOnce).await;
        publisher
            .publish_retained(name, b"kept", QoS::AtLeastOnce)
            .await;
        let willing =
            Client::connect(node.mqtt(), &Options::v5("willing").will(name, "will", 0)).await;
        drop(willing);
        let mut texts = Vec::new();
        for _ in 0..4 {
            let message = live.message().await;
            assert_eq!(&*message.topic, name);
            texts.push(String::from_utf8_lossy(&message.payload).into_owned());
        }
        texts.sort();
        assert_eq!(texts, ["exactly", "kept", "once", "will"], "{name:?}");
    }
    node.kill();
    node.start();
    for name in ODD_NAMES {
        let mut sleeper = Client::connect(node.mqtt(), &Options::v5(name).persistent()).await;
        assert!(sleeper.session_present(), "{name:?}");
        let mut texts = Vec::new();
        // Each message arrives through the client's own subscription and through the shared one.
        for _ in 0..8 {
            let message = sleeper.message().await;
            assert_eq!(&*message.topic, name);
            texts.push(String::from_utf8_lossy(&message.payload).into_owned());
        }
        texts.sort();
        texts.dedup();
        assert_eq!(texts, ["exactly", "kept", "once", "will"], "{name:?}");
        sleeper.disconnect().await;
        let mut fresh = Client::connect(node.mqtt(), &Options::v5("fresh")).await;
        fresh.subscribe(name, QoS::AtLeastOnce).await;
        let kept = fresh.message().await;
        assert_eq!((&*kept.topic, &*kept.payload), (name, &b"kept"[..]));
        // Delete it, so that the next filter matches only its own message.
        fresh.publish_retained(name, b"", QoS::AtLeastOnce).await;
    }
}

/// Topics of 65,535 bytes, with one level and with 65,536, work with wildcards, as wills, in shared
/// subscriptions and as dead messages.
#[tokio::test]
async fn the_longest_topics_match_wildcards_and_are_wills_and_shared() {
    let _permit = acquire(Weight::Node);
    let more = "<restrictions><per-client><max-topic-levels>65536</max-topic-levels></per-client></restrictions>".to_owned();
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let plain = format!("{}/x", "t".repeat(LONGEST - 2));
    let slashes = "/".repeat(LONGEST);
    let cases = [(&plain, "+/x"), (&slashes, "/+/#"), (&slashes, "#")];
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher").persistent()).await;
    for (number, (topic, filter)) in cases.into_iter().enumerate() {
        let mut live = Client::connect(node.mqtt(), &Options::v5("live")).await;
        let mut kept = Client::connect(
            node.mqtt(),
            &Options::v5(&format!("kept-{number}")).persistent(),
        )
        .await;
        let mut member = Client::connect(node.mqtt(), &Options::v5("member")).await;
        let mut others = [&mut live, &mut kept];
        for client in &mut others {
            client.subscribe(filter, QoS::ExactlyOnce).await;
        }
        member
            .subscribe(&format!("$share/g/{filter}"), QoS::AtLeastOnce)
            .await;
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            publisher.publish(topic, b"text", qos).await;
            for client in others
                .iter_mut()
                .map(|client| &mut **client)
                .chain([&mut member])
            {
                let message = client.message().await;
                assert!(
                    message.topic == *topic,
                    "another topic of {} bytes",
                    message.topic.len()
                );
            }
        }
        drop(Client::connect(node.mqtt(), &Options::v5("willing").will(topic, "will", 0)).await);
        for client in others
            .iter_mut()
            .map(|client| &mut **client)
            .chain([&mut member])
        {
            assert_eq!(client.text().await, "will");
        }
        kept.unsubscribe(filter).await;
    }
    // The topic is too long for the `$dead/` prefix, so no dead message is published.
    publisher.publish(&plain, b"nobody", QoS::AtLeastOnce).await;
    publisher.ping().await;
}

/// One client's retained messages must not break other clients.
#[tokio::test]
async fn unusual_retained_messages_reach_compatible_clients_and_close_no_connection() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("fuzzer")).await;
    let retained = |topic: &str, payload: &[u8], properties: PublishProperties| Publish {
        retain: true,
        properties,
        ..publish(topic, payload, QoS::AtLeastOnce)
    };
    let longest = "t".repeat(LONGEST);
    let many = (0..1000)
        .map(|n| (format!("{n:030}").into(), format!("{n:030}").into()))
        .collect();
    let packets = [
        retained(&longest, b"long topic", PublishProperties::default()),
        retained(
            "empty",
            b"",
            PublishProperties {
                content_type: Some("c".into()),
                ..PublishProperties::default()
            },
        ),
        retained(
            "many",
            b"properties",
            PublishProperties {
                user_properties: many,
                ..PublishProperties::default()
            },
        ),
        retained(
            "format",
            b"\xff\xfe",
            PublishProperties {
                payload_format_indicator: Some(true),
                ..PublishProperties::default()
            },
        ),
        retained(
            "response",
            b"r",
            PublishProperties {
                response_topic: Some("r".repeat(LONGEST).into()),
                ..PublishProperties::default()
            },
        ),
        retained("small", b"small", PublishProperties::default()),
    ];
    for packet in packets {
        let reason_code = publisher
            .try_publish(packet)
            .await
            .expect("an acknowledgement");
        assert!(!reason_code.is_error(), "{reason_code:?}");
    }
    let all = ["format", "many", "response", "small", &*longest];
    let cases = [
        (Options::v3("v3"), &all[..]),
        (Options::v5("v5"), &all[..]),
        (
            Options::v5("limited").maximum_packet_size(100),
            &["format", "small"],
        ),
        (
            Options::v5("limited-kept")
                .persistent()
                .maximum_packet_size(100),
            &["format", "small"],
        ),
    ];
    for (options, expected) in cases {
        let mut client = Client::connect(node.mqtt(), &options).await;
        client.subscribe("#", QoS::AtLeastOnce).await;
        let mut topics = Vec::new();
        while topics.len() < expected.len() {
            topics.push(client.message().await.topic.to_string());
        }
        topics.sort();
        assert_eq!(topics, expected, "{}", options.client_id());
        client
            .publish("after", options.client_id().as_bytes(), QoS::AtLeastOnce)
            .await;
        assert_eq!(client.text().await, options.client_id());
        client.disconnect().await;
    }
}
