//! The byte limits of stored queues, and the queue strategy `reject`.

use std::net::SocketAddr;

use troupemq_mqtt::ReasonCode::{QuotaExceeded, Success};
use troupemq_mqtt::{QoS, ReasonCode};

use super::{leave_subscribed, of_all_shards, persistent};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_GRACE_PERIOD};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::mqtt::flow::queues;

fn node(inside: &str, resources: &str) -> Node {
    Node::ready(Config {
        more: format!("<resources>{resources}</resources>"),
        ..queues(&format!("<max-queue-size>3</max-queue-size>{inside}"))
    })
}

/// Publishes one message of `bytes` for each mark, which fills its payload.
async fn send(
    publisher: &mut Client,
    topic: &str,
    marks: &str,
    bytes: usize,
    qos: QoS,
) -> Vec<ReasonCode> {
    let mut codes = Vec::new();
    for mark in marks.bytes() {
        codes.push(publisher.publish(topic, &vec![mark; bytes], qos).await);
    }
    codes
}

/// Asserts that a session's queue holds exactly these marks, and empties it.
async fn assert_queued(address: SocketAddr, client_id: &str, marks: &str) {
    let mut client = Client::connect(address, &persistent(client_id)).await;
    for mark in marks.bytes() {
        assert_eq!(
            client.message().await.payload[0],
            mark,
            "{client_id} should have {marks}"
        );
    }
    client.nothing().await;
    client.disconnect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_is_limited_in_bytes_under_each_strategy() {
    let _permit = acquire(Weight::Node);
    for (strategy, grace_period, last, kept, lost) in [
        ("discard", "", Success, "ab", b'c'),
        ("discard-oldest", NO_GRACE_PERIOD, Success, "bc", b'a'),
        // In its grace period, a queue removes no message that it took.
        ("discard-oldest", "", Success, "ab", b'c'),
        ("reject", "", QuotaExceeded, "ab", b'c'),
    ] {
        let strategy = format!("<strategy>{strategy}</strategy>{grace_period}");
        let node = node(&strategy, "<queue-max-bytes>100kB</queue-max-bytes>");
        leave_subscribed(node.mqtt(), "away", "t").await;
        let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher")).await;
        watcher.subscribe("$dropped/#", QoS::AtLeastOnce).await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        assert_eq!(
            send(&mut publisher, "t", "abc", 40_000, QoS::AtLeastOnce).await,
            [Success, Success, last],
            "{strategy}"
        );
        assert!(
            watcher.message().await.payload == vec![lost; 40_000],
            "{strategy}"
        );
        assert_queued(node.mqtt(), "away", kept).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reject_refuses_publishers_on_every_node_until_the_queue_has_capacity() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = queues(&format!(
            "<max-queue-size>3</max-queue-size><strategy>reject</strategy>{NO_GRACE_PERIOD}"
        ))
        .mqtt;
    });
    leave_subscribed(trio.mqtt(0), "away", "t/#").await;
    leave_subscribed(trio.mqtt(0), "member", "$share/g/shared").await;
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    assert_eq!(
        send(&mut publisher, "shared", "abcd", 1, QoS::AtLeastOnce).await,
        [Success, Success, Success, QuotaExceeded]
    );
    assert_eq!(
        send(&mut publisher, "t/1", "abc", 1, QoS::AtLeastOnce).await,
        [Success; 3]
    );

    leave_subscribed(trio.mqtt(2), "other", "t/2").await;
    assert_eq!(
        send(&mut publisher, "t/2", "d", 1, QoS::AtLeastOnce).await,
        [QuotaExceeded]
    );
    // No receiver gets these two while the queue is full.
    let mut durable = Client::connect(trio.mqtt(1), &persistent("durable")).await;
    assert_eq!(
        send(&mut durable, "t/2", "e", 1, QoS::ExactlyOnce).await,
        [QuotaExceeded]
    );
    let mut old = Client::connect(trio.mqtt(1), &Options::v3("old")).await;
    let waiting = old.start_publish(publish("t/2", b"f", QoS::AtLeastOnce));
    let id = waiting.await.unwrap().unwrap();
    assert_queued(trio.mqtt(2), "other", "d").await;
    old.ping().await;
    assert_eq!(old.session.unacknowledged(), 1, "MQTT 3 waits");

    assert_queued(trio.mqtt(1), "away", "abcf").await;
    assert_eq!(old.acknowledgement(id).await, Ok(Success));
    assert_eq!(
        send(&mut durable, "t/1", "g", 1, QoS::ExactlyOnce).await,
        [Success]
    );
    assert_queued(trio.mqtt(0), "away", "g").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_queues_together_are_limited_and_accept_again_after_a_drain() {
    let _permit = acquire(Weight::Node);
    let node = node("", "<stored-max-bytes>250kB</stored-max-bytes>");
    leave_subscribed(node.mqtt(), "one", "1").await;
    leave_subscribed(node.mqtt(), "two", "2").await;
    let mut live = Client::connect(node.mqtt(), &Options::v5("live")).await;
    live.subscribe("live", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    assert_eq!(
        send(&mut publisher, "1", "a", 100_000, QoS::AtLeastOnce).await,
        [Success]
    );
    assert_eq!(
        send(&mut publisher, "2", "bc", 100_000, QoS::AtLeastOnce).await,
        [Success, QuotaExceeded]
    );
    assert_eq!(
        send(&mut publisher, "live", "d", 100_000, QoS::AtLeastOnce).await,
        [Success]
    );
    assert_eq!(live.message().await.payload[0], b'd');
    assert_eq!(node.metric("troupemq_stored_limit_refusals_total"), 1.0);

    assert_queued(node.mqtt(), "one", "a").await;
    wait::until("the payload is freed", SOON, || {
        (of_all_shards(&node, "stored_bytes") < 150_000).then_some(())
    });
    assert_eq!(
        send(&mut publisher, "2", "e", 100_000, QoS::AtLeastOnce).await,
        [Success]
    );
    assert_queued(node.mqtt(), "two", "be").await;
}
