//! The Will of an ended connection takes effect before anything that the next connection publishes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::task::JoinSet;
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{ProtocolVersion, QoS};

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::frozen_arbiters::FrozenArbiters;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, leader_of};
use crate::harness::{SOON, wait};

const VERSIONS: [ProtocolVersion; 3] = [
    ProtocolVersion::V3_1,
    ProtocolVersion::V3_1_1,
    ProtocolVersion::V5,
];
const LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
/// Each combination of version, QoS, kind of session and kind of ending occurs three times.
const DEVICES: usize = 3 * 3 * 2 * 2 * 3;

#[tokio::test]
async fn the_birth_message_follows_the_old_will_on_one_node() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        addons: false,
        ..Config::default()
    });
    check(&[node.mqtt()]).await;
}

#[tokio::test]
async fn the_birth_message_follows_the_old_will_across_nodes() {
    let trio = Trio::ready(Weight::Cluster);
    check(&trio.all_mqtt()).await;
}

/// A node that lags would otherwise deliver the Will later, also to subscriptions that are made
/// after the birth.
#[tokio::test]
async fn the_birth_message_waits_for_a_lagging_node_even_without_subscribers() {
    let mut trio = Trio::ready(Weight::Cluster);
    let options = Options::v5("plug")
        .persistent()
        .will("state/plug", "Offline", 0);
    let _old = Client::connect(trio.mqtt(0), &options).await;
    let leader = wait::until("the shard has a leader", SOON, || {
        leader_of(&trio.nodes[0], "plug")
    });
    let frozen_at = Instant::now();
    trio.nodes[if leader == 1 { 2 } else { 1 }].signal(Signal::STOP);

    let mut new = Client::connect(trio.mqtt(0), &options).await;
    new.publish("state/plug", b"Online", QoS::AtLeastOnce).await;
    // The metric is counted just after the acknowledgements are released.
    let has_waited = frozen_at.elapsed() >= Duration::from_millis(400);
    assert!(
        has_waited || trio.nodes[0].metric("troupemq_peers_left_out_total") >= 1.0,
        "the frozen node still had its lease"
    );
}

#[tokio::test]
async fn a_message_with_another_qos_follows_the_old_will_at_every_subscriber() {
    let trio = Trio::ready(Weight::Cluster);
    let mut watchers = Vec::new();
    for number in 0..8 {
        let options = Options::v5(&format!("watcher-{number}"));
        let options = options.receive_maximum(if number < 4 { 1 } else { 100 });
        let options = if number % 2 == 0 {
            options.persistent()
        } else {
            options
        };
        watchers.push(Client::subscribed(trio.mqtt(number / 2 % 3), &options, &["state/#"]).await);
    }
    let reconnect = async |(number, nodes): (usize, Vec<SocketAddr>)| {
        let topic = format!("state/{number}");
        let (will_qos, qos) = [(1, 0), (2, 0), (1, 0), (0, 1)][number % 4];
        let plain = Options::v5(&format!("plug-{number}"));
        let with_will = plain.clone().will(&topic, "Offline", 0);
        let with_will = with_will.with(|it| it.will.as_mut().unwrap().qos = LEVELS[will_qos]);
        let _old = Client::connect(nodes[number % 3], &with_will).await;
        let options = if number % 5 == 0 { plain } else { with_will };
        let mut new = Client::connect(nodes[number / 3 % 3], &options).await;
        if number % 7 == 0 {
            new.publish("other", b"first", QoS::AtLeastOnce).await;
        }
        new.publish(&topic, b"Online", LEVELS[qos]).await;
        new
    };
    let devices = (0..DEVICES).map(|number| reconnect((number, trio.all_mqtt())));
    let _devices = devices.collect::<JoinSet<_>>().join_all().await;
    for (number, watcher) in watchers.iter_mut().enumerate() {
        let wrong = out_of_order(watcher).await;
        assert!(wrong.is_empty(), "watcher-{number} saw {wrong:?}");
    }
}

/// The subscriber's replica could have the next message before its queue actor has the Will.
#[tokio::test]
async fn a_will_with_qos_0_comes_first_at_a_subscriber_whose_thread_is_late() {
    let trio = Trio::ready(Weight::Cluster);
    let options = Options::v5("backend").persistent().receive_maximum(1);
    let mut backend = Client::subscribed(trio.mqtt(0), &options.manual_ack(), &["state/#"]).await;
    let plug = Options::v5("plug").will("state/plug", "Offline", 0);
    let plug = plug.with(|it| it.will.as_mut().unwrap().qos = QoS::AtMostOnce);
    let _old = Client::connect(trio.mqtt(1), &plug).await;
    let mut other = Client::connect(trio.mqtt(1), &Options::v5("other")).await;
    for _ in 0..2 {
        other
            .publish("state/other", b"backlog", QoS::AtLeastOnce)
            .await;
    }
    let first = backend.message().await;

    let Some(frozen) = FrozenArbiters::of(&trio.nodes[0]) else {
        return;
    };
    let mut new = Client::connect(trio.mqtt(2), &plug).await;
    let online = publish("state/plug", b"Online", QoS::AtLeastOnce);
    new.start_publish(online).await.unwrap();
    new.nothing().await;
    drop(frozen);

    backend.puback(&first).await;
    let mut states = Vec::new();
    while states.len() < 2 {
        let message = backend.message().await;
        if message.qos != QoS::AtMostOnce {
            backend.puback(&message).await;
        }
        if message.topic == "state/plug" {
            states.push(message.payload);
        }
    }
    assert_eq!(states, ["Offline", "Online"]);
}

#[tokio::test]
async fn only_a_message_that_could_pass_a_will_waits_for_the_backlog() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let options = Options::v5("backend").persistent();
    let backend = Client::subscribed(node.mqtt(), &options, &["state/#", "reply"]).await;
    backend.disconnect().await;
    let plug = Options::v5("plug").will("state/plug", "Offline", 0);
    let mut old = Client::connect(node.mqtt(), &plug).await;
    old.publish("state/plug", b"first", QoS::AtLeastOnce).await;
    let mut new = Client::connect(node.mqtt(), &plug).await;
    let service = Options::v5("service").will("services/state", "Offline", 0);
    let mut service = Client::connect(node.mqtt(), &service).await;

    let mut backend = Client::connect(node.mqtt(), &options.receive_maximum(1).manual_ack()).await;
    let first = backend.message().await;
    service.publish("reply", b"reply", QoS::AtMostOnce).await;
    assert_eq!(backend.text().await, "reply");
    new.publish("state/plug", b"Online", QoS::AtMostOnce).await;
    backend.nothing().await;
    backend.puback(&first).await;
    assert_eq!(backend.text().await, "Offline");
    assert_eq!(backend.text().await, "Online");
}

/// Reads two messages of each device, and returns those that are not a Will and then a birth.
async fn out_of_order(watcher: &mut Client) -> BTreeMap<String, Vec<String>> {
    let mut seen: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for _ in 0..2 * DEVICES {
        let message = watcher.message().await;
        seen.entry(message.topic.to_string())
            .or_default()
            .push(String::from_utf8_lossy(&message.payload).into_owned());
    }
    seen.retain(|_, states| *states != ["Offline", "Online"]);
    seen
}

async fn check(nodes: &[SocketAddr]) {
    let mut watchers = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        for options in [
            Options::v5(&format!("clean-{index}")),
            Options::v3(&format!("kept-{index}")).persistent(),
        ] {
            let mut watcher = Client::connect(*node, &options).await;
            watcher.subscribe("state/#", QoS::ExactlyOnce).await;
            watchers.push((options.client_id().to_owned(), watcher));
        }
    }
    let devices = (0..DEVICES)
        .map(|number| reconnect(nodes.to_vec(), number))
        .collect::<JoinSet<_>>()
        .join_all()
        .await;
    for (name, watcher) in &mut watchers {
        let seen = out_of_order(watcher).await;
        assert!(seen.is_empty(), "{name} saw {seen:?}");
    }
    // Nothing acknowledges a retained QoS 0 message, so it may still be on its way.
    wait::until_async("all devices are retained as Online", SOON, async || {
        let mut dashboard = Client::connect(nodes[0], &Options::v5("dashboard")).await;
        dashboard.subscribe("state/#", QoS::AtMostOnce).await;
        for _ in 0..DEVICES {
            (&*dashboard.try_message(SOON / 10).await.ok()?.payload == b"Online").then_some(())?;
        }
        Some(())
    })
    .await;
    drop(devices);
}

/// Connects twice with a retained Will, and publishes the birth message on the second connection.
async fn reconnect(nodes: Vec<SocketAddr>, number: usize) -> Client {
    let version = VERSIONS[number % 3];
    let qos = LEVELS[number / 3 % 3];
    let round = number / 36;
    let is_persistent = (number / 9).is_multiple_of(2);
    let is_taken_over = (number / 18).is_multiple_of(2);
    let topic = format!("state/{number}");
    let options = Options::of(version, &format!("plug-{number}"))
        .will(&topic, "Offline", 0)
        .retained_will();
    let options = options.with(|connect| connect.will.as_mut().expect("a Will").qos = qos);
    let options = if is_persistent {
        options.persistent()
    } else {
        options
    };
    let old = Client::connect(nodes[number % nodes.len()], &options).await;
    let old = is_taken_over.then_some(old);
    let mut new = Client::connect(nodes[(number + round) % nodes.len()], &options).await;
    new.try_publish(Publish {
        retain: true,
        ..publish(&topic, b"Online", qos)
    })
    .await
    .expect("acknowledged");
    drop(old);
    new
}
