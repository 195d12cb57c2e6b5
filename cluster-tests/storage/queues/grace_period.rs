//! During the grace period, a queue with a limit takes messages beyond that limit.

use std::cell::Cell;
use std::time::{Duration, Instant};

use troupemq_mqtt::QoS::AtLeastOnce;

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
async fn a_subscriber_that_keeps_falling_behind_uses_its_period_up() {
    let node = Node::ready(queues(
        "<max-queue-size>20</max-queue-size><grace-period>2</grace-period>\
         <backpressure>off</backpressure>",
    ));
    let options = Options::v5("slow").persistent().receive_maximum(1);
    let mut slow = subscriber(node.mqtt(), &options, "t").await;
    wait::until_async("its queue drops messages", SOON, async || {
        acknowledged(&mut burst(node.mqtt(), "t", 10).await).await;
        slow.message().await;
        (node.metric(DROPPED) > 0.0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_lone_slow_worker_loses_nothing_after_its_period() {
    let node = Node::ready(short_queues(4));
    let options = Options::v5("worker").persistent().receive_maximum(1);
    let mut worker = subscriber(node.mqtt(), &options, "t").await;
    // The worker has not begun yet, so no publisher waits for it.
    let mut publisher = burst(node.mqtt(), "t", 100).await;
    acknowledged(&mut publisher).await;
    let began = Instant::now();
    let sent = Cell::new(None);
    let send = async {
        let mut count = 100;
        while began.elapsed() < Duration::from_secs(6) {
            let payload = count.to_string();
            publisher
                .publish("t", payload.as_bytes(), AtLeastOnce)
                .await;
            count += 1;
        }
        sent.set(Some(count));
        publisher.publish("t", b"end", AtLeastOnce).await;
    };
    let work = async {
        let mut next = 0;
        loop {
            let text = worker.text().await;
            if text == "end" {
                return next;
            }
            assert_eq!(text, next.to_string());
            next += 1;
            if sent.get().is_none() {
                tokio::time::sleep(Duration::from_millis(40)).await;
            }
        }
    };
    let ((), received) = tokio::join!(send, work);
    assert_eq!(Some(received), sent.get());
}

#[tokio::test]
async fn no_publisher_waits_for_a_hung_subscriber() {
    let node = Node::ready(short_queues(300));
    let options = Options::v5("hung").persistent();
    let mut hung = subscriber(node.mqtt(), &options, "#").await;
    let mut member = subscriber(node.mqtt(), &Options::v5("member"), "$share/g/t").await;
    acknowledged(&mut burst(node.mqtt(), "t", 300).await).await;
    assert!(!node.stderr().contains("holding publishers back"));
    for client in [&mut hung, &mut member] {
        expect(client, 0..300).await;
    }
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

#[tokio::test]
async fn the_directory_with_grace_periods_is_served() {
    let mut node = Node::new(Config::default());
    unpack("grace-period-1", &node);
    let shards = records::stored(&node);
    for (owner, key, format) in [
        ("backend", &b"\x07"[..], 1),
        ("backend", b"\x1bbackend", 6),
        ("device", b"\x2fdevice", 1),
        ("$share/workers/jobs", b"\x2b\0\0\0\x07workersjobs", 6),
    ] {
        let shard = &shards[usize::from(shard_of(owner))];
        let found = shard.get(key).map(|value| value[0]);
        assert_eq!(found, Some(format), "{key:?}");
    }
    node.start();
    for (id, numbers) in [("backend", 1..6), ("member", 1..6), ("device", 1..2)] {
        let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
        assert!(client.session_present(), "{id}");
        expect(&mut client, numbers).await;
    }
}
