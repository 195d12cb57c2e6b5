//! One packet or one item of a backup that is large for the node's memory.

use std::fs;

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::packet::Unsubscribe;
use troupemq_mqtt::{Packet, ReasonCode};

use crate::admin::backup::api::{self, FILES};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::large;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

fn node_with(memory_mib: u64) -> Option<Node> {
    let mut config = Config::default();
    api::with_api(&mut config);
    let mut node = Node::new(config);
    node.limit_memory(memory_mib * MIB).then(|| {
        node.start();
        node
    })
}

#[tokio::test]
async fn a_node_takes_a_large_message_and_refuses_one_above_a_quarter_of_its_memory_unread() {
    let _permit = acquire(Weight::Cluster);
    let Some(node) = node_with(256) else { return };
    let device = Options::v5("device").persistent();
    Client::subscribed(node.mqtt(), &device, &["file"])
        .await
        .disconnect()
        .await;
    let mut publisher = large::connect(node.mqtt(), &Options::v5("publisher")).await;
    let announced = publisher.connack.as_ref().unwrap();
    assert_eq!(announced.properties.maximum_packet_size, Some(64 << 20));
    // The limit on incomplete packets falls with the free memory, so the whole quarter may not fit.
    let payload = large::payload((48 << 20) - 100);
    let code = large::publish_large(&mut publisher, "file", &payload, AtLeastOnce, false).await;
    assert_eq!(code, ReasonCode::Success);
    let header_of_64_mib = [0x30, 0x80, 0x80, 0x80, 0x20];
    publisher.send_bytes(&header_of_64_mib).await.unwrap();
    assert_eq!(publisher.closed().await, Some(ReasonCode::PacketTooLarge));
    let backup = api::download(&node, &api::create(&node));
    assert_eq!(node.memory_limit().oom_kills(), 0);
    drop(node);

    let small = node_with(128).unwrap();
    let remedy = "at least 192 MiB of memory";
    let refusal = api::json(&small, "POST", FILES, &backup, 413).to_string();
    assert!(refusal.contains(remedy), "{refusal}");
    fs::write(small.data().join("backup/copied.backup"), &backup).unwrap();
    api::start_restore(&small, "copied");
    let failed = api::finished(&small, "copied").to_string();
    assert!(
        failed.contains(remedy) && failed.contains("nothing was changed"),
        "{failed}"
    );
    assert_eq!(small.memory_limit().oom_kills(), 0);
    drop(small);

    let equal = node_with(256).unwrap();
    api::restore(&equal, &api::upload(&equal, &backup));
    large::expect(
        &mut large::connect(equal.mqtt(), &device).await,
        "file",
        &payload,
    )
    .await;
    assert_eq!(equal.memory_limit().oom_kills(), 0);
}

#[tokio::test]
async fn an_unsubscribe_of_very_many_filters_takes_little_memory() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut client = Client::subscribed(node.mqtt(), &Options::v5("c"), &["a"]).await;
    let packet_id = client.session.next_id();
    let unsubscribe = |count| {
        Packet::Unsubscribe(Box::new(Unsubscribe {
            packet_id,
            user_properties: Vec::new(),
            filters: vec!["a".into(); count],
        }))
    };
    client.send(&unsubscribe(100_000)).await.unwrap();
    let Packet::Unsuback(answer) = client.answer(packet_id).await.unwrap() else {
        panic!("no UNSUBACK")
    };
    assert_eq!(answer.reason_codes.len(), 100_000);
    client.send(&unsubscribe(340_000)).await.unwrap();
    assert_eq!(client.closed().await, Some(ReasonCode::PacketTooLarge));
}
