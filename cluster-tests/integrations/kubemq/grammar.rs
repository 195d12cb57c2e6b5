//! The topic grammar, as MQTT clients see it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use serde_json::{Value, json};
use troupemq_mqtt::packet::{Publish, PublishAck, RetainHandling, SubscriptionOptions};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode};

use super::{enable, grammar_address, single};
use crate::harness::client::{Client, ConnectError, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, wait};

const QOS0: QoS = QoS::AtMostOnce;
const QOS1: QoS = QoS::AtLeastOnce;
const QOS2: QoS = QoS::ExactlyOnce;

async fn v5(node: &Node, client_id: &str) -> Client {
    Client::connect(grammar_address(node), &Options::v5(client_id)).await
}

async fn refusal(address: SocketAddr, options: &Options) -> u8 {
    match Client::try_connect(address, options).await {
        Err(ConnectError::Refused(connack)) => connack.reason_code.byte(),
        other => panic!("{:?}", other.map(|_| "connected")),
    }
}

fn request(topic: &str, response_topic: Option<&str>) -> Publish {
    let mut packet = publish(topic, b"x", QOS1);
    packet.properties.response_topic = response_topic.map(Into::into);
    packet
}

fn tagged(topic: &str, tags: &[(&str, &str)]) -> Publish {
    let mut packet = publish(topic, b"x", QOS1);
    packet.properties.user_properties = tags
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect();
    packet
}

async fn topics(client: &mut Client, count: usize) -> Vec<String> {
    let mut topics = Vec::new();
    for _ in 0..count {
        topics.push(client.message().await.topic.to_string());
    }
    topics.sort();
    topics
}

fn operations(node: &Node, operation: &str, status: &str) -> f64 {
    node.metric(&format!(
        "kubemq_mqtt_operations_total{{operation=\"{operation}\",status=\"{status}\"}}"
    ))
}

#[tokio::test]
async fn each_publish_and_filter_gets_its_documented_code() {
    let _permit = acquire(Weight::Node);
    let node =
        single("<rpc-max-pending>2</rpc-max-pending><rpc-timeout-seconds>2</rpc-timeout-seconds>");
    let mut me = v5(&node, "me").await;
    let capabilities = &me.connack.as_ref().expect("CONNACK").properties;
    assert_eq!(
        (
            capabilities.retain_available,
            capabilities.maximum_packet_size
        ),
        (Some(false), Some(4_194_304))
    );
    let long = "v".repeat(4096);
    let mut packets = vec![
        (request("commands/x", None), 0x83),
        (request("commands/x", Some("$reply/other/in")), 0x83),
        (request("queries/x", Some("events/x")), 0x83),
        (request("commands/x", Some("$reply/me/in")), 0x00),
        (request("queries/x", Some("$reply/me/in")), 0x00),
        (request("commands/x", Some("$reply/me/in")), 0x97),
        (tagged("events/x", &[("k", "v"); 33]), 0x97),
        (tagged("events/x", &[("k", &long)]), 0x97),
        (publish("events//x", b"x", QOS2), 0x90),
        (publish("$SYS/x", b"x", QOS1), 0x87),
        (publish("$reply/other/in", b"x", QOS1), 0x87),
    ];
    packets.extend(
        ["/events/foo", "events//foo", "events/foo/", "events/"]
            .map(|topic| (request(topic, None), 0x90)),
    );
    packets.extend(
        [
            "events/a/b",
            "store/orders/europe",
            "queues/jobs/email",
            "site1/temp",
        ]
        .map(|topic| (request(topic, None), 0x00)),
    );
    for (packet, code) in packets {
        let topic = packet.topic.clone();
        assert_eq!(
            me.try_publish(packet)
                .await
                .expect("the connection stays")
                .byte(),
            code,
            "{topic}"
        );
    }
    for (filter, qos, code) in [
        ("events/+/temp", QOS1, 0x01),
        ("events/#", QOS2, 0x02),
        ("#", QOS1, 0x01),
        ("site1/temp", QOS0, 0x00),
        ("store/demo/s", QOS1, 0x01),
        ("store/#", QOS1, 0xA2),
        ("queues/+/foo", QOS1, 0xA2),
        ("commands/+/svc", QOS1, 0xA2),
        ("queues/jobs/email", QOS1, 0x83),
        ("$share/g1/queues/jobs/other", QOS0, 0x83),
        ("$share/g1/queues/jobs/other", QOS2, 0x01),
        ("$share/g1/events/x", QOS1, 0x83),
        ("$share/g1/site1/temp", QOS1, 0x83),
        ("$share//queues/x", QOS1, 0x8F),
        ("commands/x", QOS1, 0x83),
        ("queries/x", QOS1, 0x83),
        ("$reply/me/inbox", QOS1, 0x01),
        ("$reply/other/inbox", QOS1, 0x83),
        ("$SYS/#", QOS1, 0x87),
        ("events//x", QOS1, 0x8F),
        ("events/", QOS1, 0x8F),
        ("/events/x", QOS1, 0x8F),
    ] {
        assert_eq!(me.subscribe(filter, qos).await.byte(), code, "{filter}");
    }

    // A request over MQTT 3.1.1 goes nowhere, and the connection stays.
    let mut old = Client::connect(grammar_address(&node), &Options::v3("old")).await;
    for topic in ["commands/x", "events//x"] {
        assert_eq!(old.publish(topic, b"x", QOS1).await, ReasonCode::Success);
    }
    assert_eq!(old.subscribe("$share/g/queues/x", QOS1).await.byte(), 0x80);
    me.nothing().await;
    assert_eq!(
        refusal(
            grammar_address(&node),
            &Options::v5("w").will("events/w", "x", 0).retained_will()
        )
        .await,
        0x9A
    );
    assert_eq!(
        refusal(
            grammar_address(&node),
            &Options::v5("w").will("events//w", "x", 0)
        )
        .await,
        0x90
    );
    let unsupported = ReasonCode::UnsupportedProtocolVersion.byte();
    assert_eq!(
        refusal(
            grammar_address(&node),
            &Options::of(ProtocolVersion::V3_1, "older")
        )
        .await,
        unsupported
    );

    wait::until("the requests time out", SOON, || {
        (node.stderr().matches("rpc.timeout").count() == 2).then_some(())
    });
    for line in [
        "publish.error client_id=\"me\"",
        "require MQTT 5",
        "subscription.error",
        "auth.success",
    ] {
        assert!(node.stderr().contains(line), "{line}");
    }
    let counted = [
        ("publish_events", "success"),
        ("publish_queues", "success"),
        ("rpc_command", "dropped"),
    ];
    assert_eq!(
        counted.map(|(operation, status)| operations(&node, operation, status)),
        [2.0, 1.0, 1.0]
    );
    assert_eq!(node.metric("kubemq_mqtt_connections"), 2.0);

    let page: Value = serde_json::from_str(
        &http::get(node.http(), "/api/mqtt/connections")
            .expect("a page")
            .1,
    )
    .expect("JSON");
    let listed = &page["data"]["connections"][0];
    assert_eq!(
        (&page["error"], &page["data"]["total"], &listed["client_id"]),
        (&json!(false), &json!(2), &json!("me"))
    );
    let queue = json!({"filter": "$share/g1/queues/jobs/other", "qos": 1, "pattern": "queues", "channel": "jobs.other", "shared_group": "g1"});
    assert!(
        listed["subscriptions"]
            .as_array()
            .expect("a list")
            .contains(&queue),
        "{listed}"
    );
}

#[tokio::test]
async fn the_default_pattern_routes_or_refuses_topics_without_a_prefix() {
    let _permit = acquire(Weight::Node);
    let node = single("<default-pattern>store</default-pattern>");
    let mut me = v5(&node, "me").await;
    assert_eq!(me.subscribe("#", QOS1).await.byte(), 0xA2);
    me.subscribe("store/site1/temp", QOS1).await;
    me.publish("site1/temp", b"21", QOS1).await;
    assert_eq!(me.message().await.topic, "store/site1/temp");

    let node = single(
        "<default-pattern>none</default-pattern><capabilities><max-clients>1</max-clients></capabilities>",
    );
    let mut me = v5(&node, "me").await;
    assert_eq!(
        (
            me.publish("site1/temp", b"", QOS1).await.byte(),
            me.subscribe("#", QOS1).await.byte()
        ),
        (0x90, 0x8F)
    );
    assert_eq!(
        refusal(grammar_address(&node), &Options::v5("second")).await,
        0x97
    );
}

#[tokio::test]
async fn events_come_once_for_each_filter_and_meet_plain_listeners() {
    let _permit = acquire(Weight::Node);
    let node = single("");
    let mut me = v5(&node, "me").await;
    let mut sender = v5(&node, "sender").await;
    for (identifier, filter) in
        (1..).zip(["#", "events/#", "events/a.b/c", "a/+/c", "events/a/b/c/#"])
    {
        let options = SubscriptionOptions {
            qos: QOS1,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        };
        me.subscribe_as(filter, options, Some(identifier)).await;
    }
    let mut plain = Client::connect(node.mqtt(), &Options::v5("plain")).await;
    plain.subscribe("#", QOS1).await;

    sender.publish("events/a/b.c", b"x", QOS0).await;
    let mut copies = BTreeSet::new();
    for _ in 0..4 {
        let copy = me.message().await;
        assert_eq!(copy.qos, QOS0);
        copies.insert((
            copy.properties.subscription_identifiers[0],
            copy.topic.to_string(),
        ));
    }
    let expected = [
        (1, "events/a/b/c"),
        (2, "events/a/b/c"),
        (3, "events/a.b/c"),
        (4, "a/b/c"),
    ];
    assert_eq!(
        copies,
        expected
            .map(|(identifier, topic)| (identifier, topic.to_owned()))
            .into()
    );
    assert_eq!(plain.message().await.topic, "events/a/b/c");

    me.unsubscribe("#").await;
    plain.publish("queues/not/a/queue", b"x", QOS1).await;
    plain.publish("events/p", b"x", QOS1).await;
    assert_eq!(me.message().await.topic, "events/p");
    sender
        .try_publish(tagged("t", &[("k", "first"), ("j", "v"), ("k", "last")]))
        .await
        .expect("a PUBACK");
    let last = me.message().await;
    assert_eq!(
        (
            last.properties.user_properties.len(),
            user_property(&last, "k")
        ),
        (2, Some("last"))
    );

    // More copies than the client's window, so that they have to wait.
    let mut slow = Client::connect(
        grammar_address(&node),
        &Options::v5("slow").receive_maximum(1),
    )
    .await;
    for filter in ["n", "events/n", "+"] {
        slow.subscribe(filter, QOS2).await;
    }
    for _ in 0..20 {
        sender.publish("n", b"x", QOS1).await;
    }
    assert_eq!(
        topics(&mut slow, 60).await,
        [vec!["events/n"; 20], vec!["n"; 40]].concat()
    );
    slow.nothing().await;
}

#[tokio::test]
async fn an_event_has_the_lower_qos_of_its_publisher_and_its_subscription() {
    let _permit = acquire(Weight::Node);
    let node = single("");
    let mut me = v5(&node, "me").await;
    let mut sender = v5(&node, "sender").await;
    let mut plain = Client::connect(node.mqtt(), &Options::v5("plain")).await;
    for granted in [QOS0, QOS1, QOS2] {
        me.subscribe("events/q", granted).await;
        plain.subscribe("events/q", granted).await;
        for published in [QOS0, QOS1, QOS2] {
            sender.publish("events/q", b"x", published).await;
            assert_eq!(
                [me.message().await.qos, plain.message().await.qos],
                [published.min(granted); 2]
            );
        }
    }
    // This Will has QoS 1.
    Client::connect(
        grammar_address(&node),
        &Options::v5("lost").will("events/q", "gone", 0),
    )
    .await
    .reset();
    assert_eq!(me.message().await.qos, QOS1);
}

#[tokio::test]
async fn a_long_session_is_granted_and_a_job_that_is_rejected_again_and_again_slows_down() {
    let _permit = acquire(Weight::Node);
    let node = single("");
    let options = Options::v5("worker")
        .persistent()
        .expiry(86_400)
        .manual_ack();
    let mut worker = Client::connect(grammar_address(&node), &options).await;
    let granted = &worker.connack.as_ref().expect("CONNACK").properties;
    assert_eq!(granted.session_expiry_interval.unwrap_or(86_400), 86_400);
    worker.subscribe("$share/g/queues/jobs", QOS1).await;
    let mut sender = v5(&node, "sender").await;
    let started = Instant::now();
    sender.publish("queues/jobs", b"job", QOS1).await;
    for _ in 0..6 {
        let id = worker.message().await.packet_id.expect("QoS 1");
        let refused = Packet::Puback(PublishAck::new(id, ReasonCode::UnspecifiedError));
        worker.send(&refused).await.expect("an open connection");
    }
    assert_eq!(worker.text().await, "job");
    // The delays add up to 100 + 200 + 400 + 800 ms.
    let elapsed = started.elapsed();
    assert!(elapsed.as_millis() >= 1_400, "{elapsed:?}");
}

#[tokio::test]
async fn all_groups_share_one_pool_and_unacknowledged_messages_go_to_another_consumer() {
    let _permit = acquire(Weight::Node);
    let node = single("<queue-ack-timeout-seconds>2</queue-ack-timeout-seconds>");
    let mut sender = v5(&node, "sender").await;
    for number in 0..4 {
        sender
            .publish("queues/jobs/a.b", number.to_string().as_bytes(), QOS1)
            .await;
    }
    let holder = async |name: &str, expected: &str| {
        let mut client = Client::connect(
            grammar_address(&node),
            &Options::v5(name).manual_ack().receive_maximum(1),
        )
        .await;
        client
            .subscribe(&format!("$share/{name}/queues/jobs/a/b"), QOS2)
            .await;
        let held = client.message().await;
        assert_eq!(
            (&*held.topic, held.qos, &held.payload[..]),
            ("queues/jobs/a/b", QOS1, expected.as_bytes())
        );
        (client, held)
    };
    let (mut silent, late) = holder("silent", "0").await;
    let (lost, _) = holder("lost", "1").await;
    let (mut refusing, held) = holder("refusing", "2").await;
    refusing
        .unsubscribe("$share/refusing/queues/jobs/a/b")
        .await;
    let refused = PublishAck::new(held.packet_id.expect("QoS 1"), ReasonCode::UnspecifiedError);
    refusing
        .send(&Packet::Puback(refused))
        .await
        .expect("the connection is open");
    lost.reset();

    let mut worker = v5(&node, "worker").await;
    worker.subscribe("$share/other/queues/jobs.a.b", QOS1).await;
    let mut received = BTreeSet::new();
    for _ in 0..4 {
        assert!(received.insert(worker.text().await));
    }
    silent.puback(&late).await;
    silent.nothing().await;
    worker.nothing().await;
    assert_eq!(operations(&node, "deliver_queues", "success"), 4.0);
    let consumers = |group: &str| {
        node.metrics()
            .get(&format!(
                "troupemq_kubemq_queue_consumers{{group=\"{group}\"}}"
            ))
            .copied()
    };
    assert_eq!(
        ["silent", "lost", "refusing", "other"].map(consumers),
        [Some(1.0), None, None, Some(1.0)]
    );
    assert!(
        node.stderr()
            .contains("channel=\"jobs.a.b\" group=\"lost\"")
    );
}

#[tokio::test]
async fn a_message_that_is_too_large_for_a_consumer_waits_for_another() {
    let _permit = acquire(Weight::Node);
    let node = single("");
    let mut sender = v5(&node, "sender").await;
    let large = "x".repeat(500);
    let mut limited = Client::connect(
        grammar_address(&node),
        &Options::v5("limited").maximum_packet_size(200),
    )
    .await;
    limited.subscribe("$share/g/queues/jobs", QOS1).await;
    let began = Instant::now();
    sender.publish("queues/jobs", large.as_bytes(), QOS1).await;
    sender.publish("queues/jobs", b"small", QOS1).await;
    assert_eq!(limited.text().await, "small");
    let failures = wait::until("three deliveries have failed", SOON, || {
        Some(operations(&node, "deliver_queues", "error")).filter(|count| *count >= 3.0)
    });
    assert!(
        failures <= 1.0 + 2.0 * began.elapsed().as_secs_f64(),
        "{failures} deliveries in {:?}",
        began.elapsed()
    );
    assert!(
        node.stderr()
            .contains("exceeds the client's Maximum Packet Size")
    );

    let mut worker = v5(&node, "worker").await;
    worker.subscribe("$share/g/queues/jobs", QOS1).await;
    assert_eq!(worker.text().await, large);
}

#[tokio::test]
async fn at_the_disk_reserve_stores_and_queues_refuse_messages_but_can_be_drained() {
    let _permit = acquire(Weight::Node);
    let mut node = single("");
    assert_eq!(
        v5(&node, "sender")
            .await
            .publish("queues/jobs", b"earlier", QOS1)
            .await
            .byte(),
        0x00
    );
    node.stop();
    node.config.more += "<resources><disk-reserve>1000000GiB</disk-reserve></resources>";
    node.start();
    wait::until("the node has sampled its disk", SOON, || {
        node.stderr()
            .contains("the disk reserve is reached")
            .then_some(())
    });

    let mut sender = v5(&node, "sender").await;
    let is_refused =
        async || (sender.publish("store/probe", b"x", QOS1).await.byte() == 0x97).then_some(());
    wait::until_async("the sample is in effect", SOON, is_refused).await;
    assert_eq!(
        sender.publish("queues/jobs", b"later", QOS1).await.byte(),
        0x97
    );
    assert_eq!(node.metric("troupemq_disk_refused_messages_total"), 2.0);
    assert!(
        node.stderr()
            .contains("a node has reached its disk reserve")
    );

    let mut worker = v5(&node, "worker").await;
    worker.subscribe("$share/g/queues/jobs", QOS1).await;
    assert_eq!(worker.text().await, "earlier");
    worker.nothing().await;
    worker.subscribe("events/live", QOS1).await;
    assert_eq!(
        sender.publish("events/live", b"event", QOS1).await.byte(),
        0x00
    );
    assert_eq!(worker.text().await, "event");
}

#[test]
fn kubemqs_port_settings_point_to_listeners() {
    let _permit = acquire(Weight::Node);
    let mut node = single("<enable>true</enable><port>0</port><tls-port/><ws-port>0</ws-port>");
    for listener in ["tcp-listener", "tls-tcp-listener", "websocket-listener"] {
        assert!(
            node.stderr()
                .contains(&format!("opens no port; use a <{listener}>")),
            "{}",
            node.stderr()
        );
    }
    node.stop();
    node.config.more = node.config.more.replace("<enable>true", "<enable>false");
    let said = node.refused().stderr;
    assert!(
        said.contains("<kubemq/enable>: cannot turn the topic grammar off"),
        "{said}"
    );
}

#[tokio::test]
async fn a_session_resumes_on_another_node_and_wills_reach_their_channels() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    let options = Options::v5("me").persistent();
    let mut me = Client::connect(grammar_address(&trio.nodes[0]), &options).await;
    for filter in [
        "site/+",
        "events/site/a",
        "store/log",
        "$share/g/queues/jobs",
        "$reply/me/in",
    ] {
        assert_eq!(
            me.subscribe(filter, QOS1).await,
            ReasonCode::GrantedQoS1,
            "{filter}"
        );
    }
    me.disconnect().await;
    let mut sender = v5(&trio.nodes[1], "sender").await;
    for topic in ["events/site/a", "store/log", "queues/jobs"] {
        assert_eq!(
            sender.publish(topic, b"offline", QOS1).await,
            ReasonCode::Success
        );
    }

    let mut me = Client::connect(grammar_address(&trio.nodes[2]), &options).await;
    assert!(me.session_present());
    // Events wait in the session, and queue messages and stored events in their channels.
    assert_eq!(
        topics(&mut me, 4).await,
        ["events/site/a", "queues/jobs", "site/a", "store/log"]
    );
    me.publish("$reply/me/in", b"own", QOS1).await;
    assert_eq!(me.text().await, "own");
    sender.publish("store/log", b"new", QOS2).await;
    assert_eq!(me.text().await, "new");

    let mut doomed = Vec::new();
    for topic in ["queues/jobs", "store/log", "site.b"] {
        doomed.push(
            Client::connect(
                grammar_address(&trio.nodes[0]),
                &Options::v5(topic).will(topic, "gone", 0),
            )
            .await,
        );
    }
    trio.nodes[0].kill();
    assert_eq!(
        topics(&mut me, 3).await,
        ["queues/jobs", "site/b", "store/log"]
    );
}

#[tokio::test]
async fn permissions_apply_to_the_canonical_topic_and_follow_the_file() {
    let _permit = acquire(Weight::Node);
    let users = [User::password("ann", "secret", "own")];
    let files = Rbac::new(&users, &[("own", &["events/own/#", "queues/own/#"])], "");
    let mut config = Config {
        more: format!("<security>{}</security>", files.element()),
        ..Config::default()
    };
    enable(&mut config, "", "");
    let node = Node::ready(config);
    let address = grammar_address(&node);
    assert_eq!(refusal(address, &Options::v5("ann")).await, 0x86);
    assert_eq!(
        refusal(
            address,
            &Options::v5("ann").username("ann").password("wrong")
        )
        .await,
        0x86
    );
    let options = Options::v5("ann")
        .username("ann")
        .password("secret")
        .persistent();
    assert_eq!(
        refusal(address, &options.clone().will("queues/other", "x", 0)).await,
        0x87
    );

    let mut ann = Client::connect(address, &options).await;
    for (filter, code) in [
        ("own.a", 0x01),
        ("$share/g/queues/own/a", 0x01),
        ("$reply/ann/in", 0x01),
        ("#", 0x87),
        ("store/own/a", 0x87),
    ] {
        assert_eq!(ann.subscribe(filter, QOS1).await.byte(), code, "{filter}");
    }
    ann.disconnect().await;
    let mut ann = Client::connect(address, &options.will("queues/own/will", "x", 0)).await;
    for (topic, code) in [
        ("other/a", 0x87),
        ("store/own/a", 0x87),
        ("own/a", 0x00),
        ("queues/own.a", 0x00),
    ] {
        assert_eq!(ann.publish(topic, b"x", QOS1).await.byte(), code, "{topic}");
    }
    assert_eq!(topics(&mut ann, 2).await, ["own.a", "queues/own/a"]);
    assert!(node.stderr().contains("auth.failure client_id=\"ann\""));

    files.write(&users, &[("own", &["queues/own/will"])]);
    let subscriptions = || {
        let page: Value =
            serde_json::from_str(&http::get(node.http(), "/api/mqtt/connections")?.1).ok()?;
        page["data"]["connections"][0]["subscriptions"]
            .as_array()
            .map(Vec::len)
    };
    wait::until("only the reply subscription is left", SOON, || {
        (subscriptions() == Some(1)).then_some(())
    });
    ann.ping().await;
}

#[tokio::test]
async fn a_message_with_retain_is_delivered_and_not_retained() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    enable(&mut config, "", "");
    let node = Node::ready(config);
    let address = grammar_address(&node);
    let mut reader = Client::connect(address, &Options::v5("reader")).await;
    for filter in ["events/x", "store/x", "$share/g/queues/x"] {
        reader.subscribe(filter, QOS1).await;
    }
    for options in [Options::v3("old").persistent(), Options::v5("new")] {
        let mut publisher = Client::connect(address, &options).await;
        for topic in ["events/x", "store/x", "queues/x"] {
            for qos in [QOS0, QOS1, QOS2] {
                let code = publisher.publish_retained(topic, b"state", qos).await;
                assert_eq!(code, ReasonCode::Success);
                let message = reader.message().await;
                assert_eq!(
                    (&*message.topic, &message.payload[..], message.retain),
                    (topic, &b"state"[..], false)
                );
            }
        }
    }
    let mut late = Client::subscribed(node.mqtt(), &Options::v5("late"), &["#"]).await;
    late.nothing().await;
}
