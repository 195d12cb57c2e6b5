//! The data that node protocol 6 adds: the queues of connectors, and KubeMQ's stores and queues.

use std::fs;

use troupemq_mqtt::QoS;

use super::upgrade::{fixture, pack, unpack};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::kubemq;
use crate::rest::api::{self, Api};
use crate::webhook::receiver::Receiver;

const FIXTURE: &str = "protocol-6";
const MESSAGES: usize = 10;

fn trio(receiver: &Receiver) -> Trio {
    Trio::new(Weight::Cluster, |config| {
        kubemq::enable(config, "", "");
        api::enable(config);
        let url = receiver.url();
        config.more += &format!("<webhooks><webhook><name>hook</name><url>{url}</url><topic>hook/#</topic></webhook></webhooks>");
    })
}

async fn publish(node: &Node, numbers: std::ops::Range<usize>) {
    let mut plain = Client::connect(node.mqtt(), &Options::v5("plain")).await;
    let mut patterns = Client::connect(kubemq::grammar_address(node), &Options::v5("patterns")).await;
    for number in numbers {
        let payload = number.to_string();
        plain.publish("hook/a", payload.as_bytes(), QoS::AtLeastOnce).await;
        patterns.publish("queues/jobs", payload.as_bytes(), QoS::AtLeastOnce).await;
    }
}

/// Half of the messages are in the state, and the rest follow a restart and end with a kill.
#[tokio::test]
#[ignore = "makes cluster-tests/fixtures"]
async fn make_the_fixture_of_protocol_6() {
    assert!(!fixture(FIXTURE).exists(), "fixtures are never regenerated");
    let receiver = Receiver::start(|_| (503, ""));
    let mut trio = trio(&receiver);
    trio.start_all();
    publish(&trio.nodes[0], 0..MESSAGES / 2).await;
    let mut store = Client::connect(kubemq::grammar_address(&trio.nodes[0]), &Options::v5("store")).await;
    store.publish("store/log", b"stored", QoS::AtLeastOnce).await;
    trio.nodes.iter_mut().for_each(Node::terminate);
    trio.nodes.iter_mut().for_each(|node| assert!(node.wait_ended().success()));
    trio.start_all();
    publish(&trio.nodes[1], MESSAGES / 2..MESSAGES).await;
    trio.nodes.iter_mut().for_each(Node::kill);
    fs::create_dir_all(fixture(FIXTURE)).unwrap();
    trio.nodes.iter().for_each(|node| pack(node, &fixture(FIXTURE)));
}

#[tokio::test]
async fn directories_of_protocol_6_are_served() {
    let receiver = Receiver::start(|_| (204, ""));
    let mut trio = trio(&receiver);
    trio.nodes.iter().for_each(|node| unpack(FIXTURE, node));
    trio.start_all();
    let numbers: Vec<String> = (0..MESSAGES).map(|number| number.to_string()).collect();
    assert_eq!(receiver.payloads(MESSAGES)[..MESSAGES], numbers);
    let api = Api::of(&trio.nodes[2]);
    assert_eq!(api.texts("kubemq/channels/queues/jobs/messages", "payload").await, numbers);
    // A store keeps its events for a limited time, but never reuses a sequence number.
    let mut store = Client::connect(kubemq::grammar_address(&trio.nodes[0]), &Options::v5("store")).await;
    store.publish("store/log", b"next", QoS::AtLeastOnce).await;
    let events = api.all("kubemq/channels/events_store/log/messages").await;
    assert_eq!(events.last().map(|event| &event["sequence"]), Some(&2.into()), "{events:?}");
}
