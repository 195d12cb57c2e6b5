//! SUBSCRIBEs and UNSUBSCRIBEs that a client sends without waiting share their commits, and keep
//! their meaning.

use std::net::SocketAddr;

use bytes::BytesMut;
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::packet::{
    PacketId, Publish, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
    Unsubscribe,
};
use troupemq_mqtt::{Packet, codec};

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;

const DEVICES: usize = 400;
const PAGE_MESSAGES: usize = 256;
/// A commit for each packet would take at least four times as many.
const ENTRIES_MAX: f64 = 100.0;

fn id(number: usize) -> PacketId {
    PacketId::new(u16::try_from(number + 1).unwrap()).unwrap()
}

fn subscribe(number: usize, filter: &str, qos: QoS) -> Packet {
    let options = SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    Packet::Subscribe(Box::new(Subscribe {
        packet_id: id(number),
        subscription_identifier: None,
        user_properties: Vec::new(),
        filters: vec![SubscriptionRequest {
            filter: filter.into(),
            options,
        }],
    }))
}

fn unsubscribe(number: usize, filter: &str) -> Packet {
    Packet::Unsubscribe(Box::new(Unsubscribe {
        packet_id: id(number),
        user_properties: Vec::new(),
        filters: vec![filter.into()],
    }))
}

fn retained(number: usize, topic: &str, qos: QoS) -> Packet {
    Packet::Publish(Box::new(Publish {
        retain: true,
        packet_id: Some(id(number)),
        ..publish(topic, b"value", qos)
    }))
}

/// Sends the packets in one write.
async fn burst(client: &mut Client, packets: impl IntoIterator<Item = Packet>) {
    let mut bytes = BytesMut::new();
    for packet in packets {
        codec::encode(&packet, client.version, &mut bytes);
    }
    client.send_bytes(&bytes).await.unwrap();
}

async fn next(client: &mut Client) -> Packet {
    client.next_packet(client.patience).await.unwrap()
}

fn log_entries(node: &Node) -> f64 {
    let samples = node.metrics().into_iter();
    let logs = samples.filter(|(name, _)| name.starts_with("troupemq_raft_last_log_index"));
    logs.map(|(_, index)| index).sum()
}

async fn retain_configurations(address: SocketAddr) {
    let mut source = Client::connect(address, &Options::v3("source")).await;
    let configuration = |n| retained(n, &format!("config/{n}"), AtLeastOnce);
    burst(&mut source, (0..DEVICES).map(configuration)).await;
    for _ in 0..DEVICES {
        assert!(matches!(next(&mut source).await, Packet::Puback(_)));
    }
}

/// Subscribes to each configuration, and acknowledges none. Returns the log entries that it took.
async fn subscribe_to_configurations(node: &Node, gateway: &mut Client) -> f64 {
    let before = log_entries(node);
    let one = |n| subscribe(n, &format!("config/{n}"), AtLeastOnce);
    burst(gateway, (0..DEVICES).map(one)).await;
    let mut subacks = 0;
    while subacks < DEVICES {
        match next(gateway).await {
            Packet::Suback(suback) => {
                assert_eq!(suback.packet_id, id(subacks));
                subacks += 1;
            }
            Packet::Publish(message) => {
                let number: usize = message.topic["config/".len()..].parse().unwrap();
                assert!(number < subacks, "{} precedes its SUBACK", message.topic);
            }
            other => panic!("{other:?}"),
        }
    }
    log_entries(node) - before
}

async fn expect_configurations(gateway: &mut Client) {
    for number in 0..DEVICES {
        let message = gateway.message().await;
        assert_eq!(&*message.topic, format!("config/{number}"));
        assert!(message.retain);
    }
    gateway.nothing().await;
}

/// A hub attaches its switches and then detaches them, with a message for each.
async fn announce_switches(node: &Node, listener: SocketAddr) {
    let mut hub = Client::connect(listener, &Options::v3("hub")).await;
    for change in [
        |n, filter: &str| subscribe(n, filter, AtLeastOnce),
        unsubscribe,
    ] {
        let before = log_entries(node);
        let pair = |n| {
            [
                change(n, &format!("switch/{n}/set")),
                retained(DEVICES + n, &format!("switch/{n}"), AtLeastOnce),
            ]
        };
        burst(&mut hub, (0..DEVICES).flat_map(pair)).await;
        let (mut changes, mut pubacks) = (0, 0);
        while pubacks < DEVICES {
            match next(&mut hub).await {
                Packet::Suback(_) | Packet::Unsuback(_) => changes += 1,
                Packet::Puback(puback) => {
                    assert_eq!(puback.packet_id, id(DEVICES + pubacks));
                    pubacks += 1;
                    assert!(changes >= pubacks, "a message overtook an earlier packet");
                }
                other => panic!("{other:?}"),
            }
        }
        let entries = log_entries(node) - before;
        assert!(entries <= ENTRIES_MAX, "{entries} log entries");
    }
}

#[tokio::test]
async fn subscribes_that_find_retained_messages_share_commits_and_survive_a_crash() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    retain_configurations(node.mqtt()).await;
    let options = Options::v5("gateway").persistent();
    // The second round changes no subscription.
    for crashes in [true, false] {
        let mut gateway = Client::connect(node.mqtt(), &options).await;
        let entries = subscribe_to_configurations(&node, &mut gateway).await;
        assert!(entries <= ENTRIES_MAX, "{entries} log entries");
        if crashes {
            node.kill();
            node.start();
        }
        drop(gateway);
        let mut gateway = Client::connect(node.mqtt(), &options).await;
        expect_configurations(&mut gateway).await;
        gateway.disconnect().await;
    }
}

#[tokio::test]
async fn each_subscribe_of_a_burst_gets_its_retained_message_despite_later_packets() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut source = Client::connect(node.mqtt(), &Options::v5("source")).await;
    for (topic, qos) in [("a", AtLeastOnce), ("b", ExactlyOnce), ("c", AtLeastOnce)] {
        source.publish_retained(topic, b"value", qos).await;
    }
    let mut client = Client::connect(node.mqtt(), &Options::v5("client").persistent()).await;
    let filters = ["a", "b", "none", "a", "c"].into_iter().enumerate();
    let subscribes = filters.map(|(n, filter)| subscribe(n, filter, ExactlyOnce));
    burst(&mut client, subscribes.chain([unsubscribe(9, "c")])).await;
    for topic in ["a", "b", "a", "c"] {
        assert_eq!(&*client.message().await.topic, topic);
    }
    client.nothing().await;
}

#[tokio::test]
async fn a_subscription_that_wants_no_retained_messages_gets_none_of_an_earlier_one() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    retain_configurations(node.mqtt()).await;
    let options = Options::v5("gateway").persistent();
    let mut gateway = Client::connect(node.mqtt(), &options).await;
    let first = subscribe(0, "config/#", AtLeastOnce);
    let Packet::Subscribe(mut second) = subscribe(2, "config/#", AtLeastOnce) else {
        panic!("not a SUBSCRIBE");
    };
    second.filters[0].options.retain_handling = RetainHandling::DoNotSend;
    let packets = [first, unsubscribe(1, "config/#"), Packet::Subscribe(second)];
    burst(&mut gateway, packets).await;
    while !matches!(next(&mut gateway).await, Packet::Suback(it) if it.packet_id == id(2)) {}
    drop(gateway);
    let mut gateway = Client::connect(node.mqtt(), &options).await;
    // The first page was queued before the UNSUBSCRIBE was answered.
    for _ in 0..PAGE_MESSAGES {
        assert!(gateway.message().await.retain);
    }
    gateway.nothing().await;
}

#[tokio::test]
async fn changes_of_subscriptions_and_messages_in_turn_share_commits() {
    let _permit = acquire(Weight::Node);
    let port = ports::reserve();
    let listeners = format!(
        "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar></tcp-listener>"
    );
    let node = Node::ready(Config {
        listeners,
        ..Config::default()
    });
    announce_switches(&node, node.mqtt()).await;
    announce_switches(&node, SocketAddr::new(node.mqtt().ip(), port)).await;
}

#[tokio::test]
async fn reading_retained_messages_with_subscribe_and_unsubscribe_shares_commits() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    retain_configurations(node.mqtt()).await;
    let options = Options::v5("gateway").persistent();
    let mut gateway = Client::connect(node.mqtt(), &options).await;
    let before = log_entries(&node);
    let pair = |n| {
        let topic = format!("config/{n}");
        [
            subscribe(2 * n, &topic, AtLeastOnce),
            unsubscribe(2 * n + 1, &topic),
        ]
    };
    burst(&mut gateway, (0..DEVICES).flat_map(pair)).await;
    let mut answers = 0;
    while answers < 2 * DEVICES {
        let answered = match next(&mut gateway).await {
            Packet::Suback(suback) => suback.packet_id,
            Packet::Unsuback(unsuback) => unsuback.packet_id,
            Packet::Publish(_) => continue,
            other => panic!("{other:?}"),
        };
        assert_eq!(answered, id(answers));
        answers += 1;
    }
    let entries = log_entries(&node) - before;
    assert!(entries <= ENTRIES_MAX, "{entries} log entries");
    node.kill();
    node.start();
    expect_configurations(&mut Client::connect(node.mqtt(), &options).await).await;
}

#[tokio::test]
async fn a_client_gets_its_own_message_only_through_an_earlier_subscription() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut client = Client::connect(node.mqtt(), &Options::v5("client")).await;
    let message = |topic: &str| Packet::Publish(Box::new(publish(topic, b"", AtMostOnce)));
    let round = |n: usize| {
        let share = if n.is_multiple_of(2) { "" } else { "$share/g/" };
        [
            subscribe(3 * n, &format!("other/{n}"), AtMostOnce),
            message(&format!("before/{n}")),
            subscribe(3 * n + 1, &format!("after/{n}"), AtMostOnce),
            message(&format!("after/{n}")),
            subscribe(3 * n + 2, &format!("{share}before/{n}/#"), AtMostOnce),
            unsubscribe(100 + n, &format!("other/{n}")),
            message(&format!("other/{n}")),
        ]
    };
    burst(&mut client, (0..20).flat_map(round)).await;
    for number in 0..20 {
        assert_eq!(&*client.message().await.topic, format!("after/{number}"));
    }
    client.nothing().await;
}

mod cluster {
    use super::*;
    use crate::harness::trio::Trio;

    #[tokio::test]
    async fn bursts_share_commits_on_three_nodes() {
        let trio = Trio::ready(Weight::Cluster);
        retain_configurations(trio.mqtt(0)).await;
        let options = Options::v5("gateway").persistent();
        let mut gateway = Client::connect(trio.mqtt(1), &options).await;
        let entries = subscribe_to_configurations(&trio.nodes[1], &mut gateway).await;
        assert!(entries <= ENTRIES_MAX, "{entries} log entries");
        drop(gateway);
        expect_configurations(&mut Client::connect(trio.mqtt(2), &options).await).await;
        announce_switches(&trio.nodes[1], trio.mqtt(1)).await;
    }
}
