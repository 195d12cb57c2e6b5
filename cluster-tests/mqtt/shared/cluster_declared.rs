//! Tests of declared shared subscriptions, which queue messages even without members.

use troupemq_mqtt::packet::{RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::{Config, NO_MEMBER_WAIT, several_shards};
use crate::harness::hashes::shard_of;
use crate::harness::kit::{node_with, queue_full_at};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const QUEUED: &str = "com_hivemq_messages_queued_count";

fn declared(config: &mut Config, groups: &[(&'static str, &'static str)]) {
    config.declared = groups.to_vec();
    config.mqtt = queue_full_at(20);
}

fn queued(trio: &Trio) -> f64 {
    trio.nodes.iter().map(|node| node.metric(QUEUED)).sum()
}

async fn texts(client: &mut Client, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    for _ in 0..count {
        texts.push(client.text().await);
    }
    texts
}

/// The nodes' files differ. A declaration on one node applies to the whole cluster.
#[tokio::test]
async fn a_declared_group_queues_without_members_on_every_node_and_over_restarts() {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        let first = config
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.node_name == "node1");
        declared(
            config,
            if first {
                &[("orders", "shop/+")]
            } else {
                &[("audit", "audit/#")]
            },
        );
    });
    trio.start_all();
    let mut dead = Client::connect(trio.mqtt(0), &Options::v5("dead")).await;
    dead.subscribe("$dead/+", QoS::AtLeastOnce).await;
    let mut dropped = Client::connect(trio.mqtt(1), &Options::v5("dropped")).await;
    dropped.subscribe("$dropped/#", QoS::AtLeastOnce).await;
    for node in 0..3 {
        let mut publisher =
            Client::connect(trio.mqtt(node), &Options::v5(&format!("publisher-{node}"))).await;
        for topic in ["shop/a", "audit/x/y"] {
            assert_eq!(
                publisher
                    .publish(topic, node.to_string().as_bytes(), QoS::AtLeastOnce)
                    .await,
                ReasonCode::Success
            );
        }
        assert_eq!(
            publisher.publish("elsewhere", b"", QoS::AtLeastOnce).await,
            ReasonCode::NoMatchingSubscribers
        );
        assert_eq!(
            &*dead.message().await.topic,
            "$dead/elsewhere",
            "and nothing before it"
        );
    }
    wait::until("both groups have what came from each node", SOON, || {
        (queued(&trio) == 6.0).then_some(())
    });
    wait::until("a difference is told", SOON, || {
        trio.nodes[0]
            .stderr()
            .contains("declared by other nodes")
            .then_some(())
    });
    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    wait::until("the queues are back", SOON, || {
        (queued(&trio) == 6.0).then_some(())
    });

    // The limit applies, and drops are reported under the group's name.
    let mut dropped = Client::connect(trio.mqtt(1), &Options::v5("dropped")).await;
    dropped.subscribe("$dropped/#", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(trio.mqtt(2), &Options::v5("publisher")).await;
    for number in 3..21 {
        let code = publisher
            .publish("shop/b", number.to_string().as_bytes(), QoS::AtLeastOnce)
            .await;
        assert_eq!(code, ReasonCode::Success, "message {number}");
    }
    let drop = dropped.message().await;
    assert_eq!(
        (&*drop.topic, &*drop.payload),
        ("$dropped/shop/b", &b"20"[..])
    );
    assert_eq!(
        user_property(&drop, "hmq-drop-shared-subscription"),
        Some("$share/orders/shop/+")
    );

    // A member receives all messages in order, and the group remains after it leaves.
    let mut member = Client::connect(trio.mqtt(1), &Options::v5("member")).await;
    member
        .subscribe("$share/orders/shop/+", QoS::AtLeastOnce)
        .await;
    assert_eq!(
        texts(&mut member, 20).await,
        (0..20).map(|n| n.to_string()).collect::<Vec<_>>()
    );
    member.ping().await;
    member.disconnect().await;
    wait::until("the other group's are left", SOON, || {
        (queued(&trio) == 3.0).then_some(())
    });
    assert_eq!(
        publisher
            .publish("shop/c", b"later", QoS::ExactlyOnce)
            .await,
        ReasonCode::Success
    );
    let mut member = Client::connect(trio.mqtt(0), &Options::v5("member")).await;
    member
        .subscribe("$share/orders/shop/+", QoS::ExactlyOnce)
        .await;
    assert_eq!(member.text().await, "later");
}

/// The shards load in parallel, and shard 0 takes longest because of its subscriptions.
#[tokio::test]
async fn a_declared_group_queues_after_a_restart_in_which_another_shard_loads_last() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        declared: vec![("orders", "shop/+")],
        ..Config::default()
    });
    several_shards(&mut node.config);
    assert_ne!(shard_of("$share/orders/shop/+"), 0);
    node.start();
    let client_id = (0..100)
        .map(|number| format!("c{number}"))
        .find(|id| shard_of(id) == 0)
        .unwrap();
    let mut client = Client::connect(node.mqtt(), &Options::v5(&client_id).persistent()).await;
    let qos = QoS::AtLeastOnce;
    let retain_handling = RetainHandling::Send;
    let options = SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling,
    };
    for round in 0..20 {
        let filters = (0..50)
            .map(|n| SubscriptionRequest {
                filter: format!("x/{round}/{n}").into(),
                options,
            })
            .collect();
        let packet_id = client.session.next_id();
        let subscribe = Subscribe {
            packet_id,
            subscription_identifier: None,
            user_properties: Vec::new(),
            filters,
        };
        client
            .send(&Packet::Subscribe(Box::new(subscribe)))
            .await
            .unwrap();
        client.answer(packet_id).await.unwrap();
    }
    client.disconnect().await;
    assert!(node.stop().success());
    node.start();
    let mut client = Client::connect(node.mqtt(), &Options::v5("client")).await;
    assert_eq!(
        client.publish("shop/a", b"queued", QoS::AtLeastOnce).await,
        ReasonCode::Success
    );
    client
        .subscribe("$share/orders/shop/+", QoS::AtLeastOnce)
        .await;
    assert_eq!(client.text().await, "queued");
}

#[tokio::test]
async fn a_group_is_removed_with_a_warning_only_when_no_node_declares_it() {
    let mut trio = Trio::new(Weight::Cluster, |config| declared(config, &[("g", "t")]));
    trio.start_all();
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    publisher.publish("t", b"kept", QoS::AtLeastOnce).await;
    for node in 0..3 {
        wait::until("the message is there", SOON, || {
            (queued(&trio) == 1.0).then_some(())
        });
        trio.nodes[node].config.declared.clear();
        assert!(trio.nodes[node].stop().success());
        trio.nodes[node].launch();
        trio.wait_ready();
    }
    wait::until("the queue is gone", SOON, || {
        (queued(&trio) == 0.0).then_some(())
    });
    wait::until("somebody says so", SOON, || {
        trio.nodes
            .iter()
            .any(|node| node.stderr().contains("not declared and has no members"))
            .then_some(())
    });
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    assert_eq!(
        publisher.publish("t", b"dead", QoS::AtLeastOnce).await,
        ReasonCode::NoMatchingSubscribers
    );
}

#[tokio::test]
async fn the_messages_that_end_with_the_last_member_of_an_undeclared_group_are_logged() {
    let _permit = acquire(Weight::Node);
    let node = node_with(NO_MEMBER_WAIT);
    let mut member = Client::connect(node.mqtt(), &Options::v5("member").manual_ack()).await;
    member.subscribe("$share/g/t", QoS::AtLeastOnce).await;
    member.publish("t", b"unfinished", QoS::AtLeastOnce).await;
    assert_eq!(member.text().await, "unfinished");
    member.unsubscribe("$share/g/t").await;
    member.disconnect().await;
    wait::until("the warning", SOON, || {
        node.stderr()
            .contains(r#"group="$share/g/t" messages=1"#)
            .then_some(())
    });
}

#[tokio::test]
async fn one_node_declares_and_a_mistake_refuses_its_start() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        declared: vec![("g", "t/#")],
        ..Config::default()
    });
    node.start();
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    assert_eq!(
        publisher.publish("t/1", b"1", QoS::AtLeastOnce).await,
        ReasonCode::Success
    );
    assert_eq!(
        publisher.publish("t/1", b"2", QoS::AtMostOnce).await,
        ReasonCode::Success
    );
    node.kill();
    node.start();
    let mut member = Client::connect(node.mqtt(), &Options::v5("member")).await;
    member.subscribe("$share/g/t/#", QoS::AtLeastOnce).await;
    assert_eq!(member.text().await, "1");
    member.nothing().await;
    assert!(node.stop().success());
    node.config.declared = vec![("g", "t/#/u")];
    let refusal = node.refused();
    assert!(!refusal.status.success());
    let expected = "declared-shared-subscriptions.xml:2: <declared-shared-subscriptions/subscription/topic-filter>: found \"t/#/u\"";
    assert!(refusal.stderr.contains(expected), "{}", refusal.stderr);
}
