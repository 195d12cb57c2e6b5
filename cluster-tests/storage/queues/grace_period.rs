//! A stored queue is limited in bytes only while its subscriber is away or catches up.

use troupemq_mqtt::{QoS, ReasonCode};

use crate::cluster::upgrade::unpack;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::hashes::shard_of;
use crate::harness::node::Node;
use crate::harness::records;
use crate::harness::{SOON, wait};
use crate::mqtt::flow::{DROPPED, acknowledged, burst, expect, queues, subscriber};

fn short_queues(grace_s: u32) -> Config {
    queues(&format!(
        "<max-queue-size>20</max-queue-size><grace-period>{grace_s}</grace-period>"
    ))
}

#[tokio::test]
async fn a_subscriber_that_returns_finds_everything() {
    let mut node = Node::ready(short_queues(300));
    let ids = ["offline", "silent", "member"];
    let options = ids.map(|id| Options::v5(id).persistent());
    subscriber(node.mqtt(), &options[0], "t")
        .await
        .disconnect()
        .await;
    let _silent = subscriber(node.mqtt(), &options[1], "t").await;
    subscriber(node.mqtt(), &options[2], "$share/g/t")
        .await
        .reset();
    acknowledged(&mut burst(node.mqtt(), "t", 300).await).await;
    node.kill();
    node.start();

    let mut returned = Vec::new();
    for options in &options {
        returned.push(Client::connect(node.mqtt(), options).await);
    }
    acknowledged(&mut burst(node.mqtt(), "t", 100).await).await;
    for client in &mut returned {
        expect(client, 0..300).await;
        expect(client, 0..100).await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn an_abandoned_session_stops_growing_and_the_warning_names_the_setting() {
    let node = Node::ready(short_queues(1));
    subscriber(node.mqtt(), &Options::v5("gone").persistent(), "t")
        .await
        .disconnect()
        .await;
    wait::until_async("the queue drops a message", SOON, async || {
        acknowledged(&mut burst(node.mqtt(), "t", 10).await).await;
        let is_warning = |line: &str| {
            line.contains("a full queue is dropping messages") && line.contains("grace-period")
        };
        node.stderr().lines().any(is_warning).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_excess_gives_way_to_other_messages() {
    let node = Node::ready(Config {
        more: "<resources><stored-max-bytes>1MiB</stored-max-bytes></resources>".to_owned(),
        ..short_queues(300)
    });
    for id in ["backlog", "other"] {
        subscriber(node.mqtt(), &Options::v5(id).persistent(), id)
            .await
            .disconnect()
            .await;
    }
    acknowledged(&mut burst(node.mqtt(), "backlog", 1_000).await).await;
    assert_eq!(node.metric(DROPPED), 0.0);

    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..20 {
        let code = publisher
            .publish("other", &vec![number; 50_000], QoS::AtLeastOnce)
            .await;
        assert_eq!(code, ReasonCode::Success, "{number}");
    }
    wait::until("the total is within its limit again", SOON, || {
        (node.metric(DROPPED) > 750.0).then_some(())
    });
    let mut backlog = Client::connect(node.mqtt(), &Options::v5("backlog").persistent()).await;
    expect(&mut backlog, 0..20).await;
}

#[tokio::test]
async fn the_directory_with_queues_beyond_their_limits_is_served() {
    let mut node = Node::new(Config::default());
    unpack("record-6", &node);
    let shards = records::stored(&node);
    for (owner, key, format) in [
        ("backend", &b"\x05"[..], 1),
        ("backend", b"\x06", 1),
        ("backend", b"\x10backend", 6),
        ("backend", b"\x1bbackend", 1),
        ("device", b"\x1fdevice", 1),
        ("$share/workers/jobs", b"\x2b\0\0\0\x07workersjobs", 1),
    ] {
        let shard = &shards[usize::from(shard_of(owner))];
        assert_eq!(
            shard.get(key).map(|value| value[0]),
            Some(format),
            "{key:?}"
        );
    }
    node.start();
    for (id, numbers) in [("backend", 1..6), ("member", 1..6), ("device", 0..0)] {
        let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
        assert!(client.session_present(), "{id}");
        expect(&mut client, numbers).await;
    }
}
