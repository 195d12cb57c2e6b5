//! Byte limits of the queues of clean sessions. With `max-queue-size`, a full queue drops messages
//! and its client stays connected.

use std::process::Command;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::{Config, QUEUE_LIMIT};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, wait};
use crate::mqtt::flow::queues;

const MIB: usize = 1024 * 1024;
const PAYLOAD: usize = 500_000;
const QOS: QoS = QoS::AtLeastOnce;
const USED: &str = "troupemq_memory_queues_bytes";
const DROPPED: &str = "com_hivemq_messages_dropped_count";

fn node(resources: &str) -> Node {
    Node::ready(Config {
        more: format!("<resources>{resources}</resources>"),
        ..queues(QUEUE_LIMIT)
    })
}

/// A subscriber that takes one message and then acknowledges nothing.
async fn stalled(node: &Node, id: &str, filter: &str) -> Client {
    let mut client = Client::connect(
        node.mqtt(),
        &Options::v5(id).manual_ack().receive_maximum(1),
    )
    .await;
    client.subscribe(filter, QOS).await;
    client
}

/// A subscriber that does not read its socket.
async fn deaf(node: &Node, id: &str, filter: &str) -> Client {
    let mut client = Client::connect(node.mqtt(), &Options::v5(id)).await;
    client.subscribe(filter, QOS).await;
    client
}

#[tokio::test]
async fn stalled_subscribers_stay_within_the_budget_and_a_healthy_one_loses_nothing() {
    const BUDGET: usize = 96 * MIB;
    const SUBSCRIBERS: usize = 10;
    const ROUNDS: usize = 40;
    let _permit = acquire(Weight::Node);
    let node = node("<memory-budget>96MiB</memory-budget>");
    let mut subscribers = Vec::new();
    for number in 0..SUBSCRIBERS {
        subscribers.push(deaf(&node, &format!("deaf{number}"), &format!("t/{number}")).await);
    }
    let mut watcher = deaf(&node, "watcher", "$dropped/t/0").await;
    let mut healthy = deaf(&node, "healthy", "healthy").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let payload = vec![b'x'; PAYLOAD];
    let idle = node.resident_bytes();
    for _ in 0..ROUNDS {
        for number in 0..SUBSCRIBERS {
            publisher
                .publish(&format!("t/{number}"), &payload, QOS)
                .await;
        }
        publisher.publish("healthy", &payload, QOS).await;
        assert_eq!(healthy.message().await.payload.len(), PAYLOAD);
        let used = node.metric(USED) as usize;
        assert!(used <= BUDGET / 3 + 2 * PAYLOAD, "{used} bytes are queued");
    }
    let grown = node.memory_bytes().0.saturating_sub(idle);
    assert!(
        grown < BUDGET * 2 / 3,
        "the peak is {grown} bytes above idle"
    );
    assert!(node.metric("com_hivemq_overload_protection_level") >= 5.0);
    assert_eq!(node.metric("troupemq_addon_signals_lost_total"), 0.0);

    // Stalled queues give memory back, which can leave room in all of them and empty the shortest.
    // So the publisher goes on.
    wait::until_async("most stalled queues are shown as full", SOON, async || {
        for number in 0..SUBSCRIBERS {
            publisher
                .publish(&format!("t/{number}"), &payload, QOS)
                .await;
        }
        (node.metric("troupemq_queues_nearly_full") > (SUBSCRIBERS / 2) as f64).then_some(())
    })
    .await;

    let report = watcher.message().await;
    assert_eq!(
        user_property(&report, "hmq-drop-reason"),
        Some("Client Message Queue Full")
    );
    assert_eq!(
        (
            user_property(&report, "hmq-drop-client"),
            report.payload.len()
        ),
        (Some("deaf0"), PAYLOAD)
    );
    drop((subscribers, watcher));
    wait::until("the memory is released", SOON, || {
        (node.metric(USED) == 0.0).then_some(())
    });
}

#[tokio::test]
async fn a_full_queue_is_shown_and_each_message_is_delivered_or_reported() {
    const SENT: usize = 12;
    /// One in flight, and as many as fit into the limit.
    const KEPT: usize = 1 + 4 * MIB / PAYLOAD;
    let _permit = acquire(Weight::Node);
    let node = node("<memory-queue-max-bytes>4MiB</memory-queue-max-bytes>");
    let mut subscriber = stalled(&node, "slow", "t").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publisher.publish("t", &vec![0; PAYLOAD], QOS).await;
    let mut last = subscriber.message().await;
    wait::until("the first message is written", SOON, || {
        (node.metric(USED) == 0.0).then_some(())
    });
    for number in 1..SENT {
        publisher
            .publish("t", &vec![number as u8; PAYLOAD], QOS)
            .await;
    }
    wait::until("the rest is dropped", SOON, || {
        (node.metric(DROPPED) == (SENT - KEPT) as f64).then_some(())
    });

    let listed = run(
        Command::new(program())
            .args(["queues", "--data"])
            .arg(node.data()),
        SOON,
    )
    .stdout;
    assert_eq!(
        listed.trim(),
        format!(
            "95 %  {KEPT} of 1000  slow  ({} bytes in memory)",
            node.metric(USED)
        )
    );
    assert_eq!(
        node.metric("troupemq_queue_memory_bytes") as usize / PAYLOAD,
        KEPT - 1
    );
    assert_eq!(
        [
            "com_hivemq_messages_queued_count",
            "troupemq_queues_nearly_full"
        ]
        .map(|name| node.metric(name)),
        [KEPT as f64, 1.0]
    );
    wait::until("a warning is logged", SOON, || {
        node.stderr().contains("80 % of its limit").then_some(())
    });

    for number in 1..KEPT {
        subscriber.puback(&last).await;
        last = subscriber.message().await;
        assert_eq!(usize::from(last.payload[0]), number);
    }
    wait::until("no queue is nearly full", SOON, || {
        (node.metric("troupemq_queues_nearly_full") == 0.0).then_some(())
    });
}

#[tokio::test]
async fn a_payload_in_many_queues_counts_once() {
    const SUBSCRIBERS: usize = 30;
    const SENT: usize = 9;
    let _permit = acquire(Weight::Node);
    // Counted for each queue, the messages would need four times the queues' share.
    let node = node("<memory-budget>96MiB</memory-budget>");
    let mut subscribers = Vec::new();
    for number in 0..SUBSCRIBERS {
        subscribers.push(stalled(&node, &format!("slow{number}"), "t").await);
    }
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for _ in 0..SENT {
        publisher.publish("t", &vec![0; PAYLOAD], QOS).await;
    }
    let queued = || node.metric("com_hivemq_messages_queued_count");
    wait::until("all messages are queued", SOON, || {
        (queued() == (SUBSCRIBERS * SENT) as f64).then_some(())
    });
    let used = node.metric(USED) as usize;
    assert!(
        ((SENT - 1) * PAYLOAD..(SENT + 1) * PAYLOAD).contains(&used),
        "{used}"
    );
    assert_eq!(node.metric(DROPPED), 0.0);
}
