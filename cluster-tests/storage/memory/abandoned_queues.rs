//! Above the mark, the queues of abandoned sessions leave the memory to the subscribers that are there.

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{QuotaExceeded, Success};

use super::abandoned::abandon;
use super::mark::{TENANT, counted, fill};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const LIMIT: u64 = 256 * MIB;
const SESSIONS: usize = 200;

fn lasting(id: &str) -> Options {
    Options::v5(id).persistent()
}

/// A node whose abandoned queues may only be short. Beside the sessions of `abandon`, it has the
/// offline sessions `valve` and `worker`, and the returned publisher.
async fn full_node(strategy: &str, listener_options: &str) -> Option<(Node, Client)> {
    let mut node = Node::new(Config {
        // Each broadcast causes 200 reports. Their reader's queue must hold all, however late it reads.
        mqtt: format!(
            "<queued-messages><max-queue-size>200000</max-queue-size><strategy>{strategy}</strategy>\
             <grace-period>1</grace-period></queued-messages>"
        ),
        listener_options: listener_options.into(),
        ..Config::default()
    });
    if !node.limit_memory(LIMIT) {
        return None;
    }
    node.start();
    for (id, filter) in [
        ("valve", "valve"),
        ("worker", "$share/g/all"),
        ("live", "all"),
    ] {
        let client = Client::subscribed(node.mqtt(), &lasting(id), &[filter]).await;
        client.disconnect().await;
    }
    abandon(node.mqtt(), SESSIONS, 0).await;
    let mut publisher = Client::connect(node.mqtt(), &lasting("publisher")).await;
    let count = fill(&node, &mut publisher, 500_000).await;
    let larger = vec![7; 1_000_000];
    let mut grown = 0;
    wait::until_async(
        "half of the room above the mark is used",
        6 * SOON,
        async || {
            assert!(grown < count);
            let topic = format!("fill/{grown}");
            let code = publisher
                .publish_retained(&topic, &larger, AtLeastOnce)
                .await;
            grown += usize::from(!code.is_error());
            // A retained message of this size takes half a MiB more.
            (grown == 28).then_some(())
        },
    )
    .await;
    wait::until("the count has the larger messages", SOON, || {
        (counted(&node, "retained") > LIMIT / 2 + 12 * MIB).then_some(())
    });
    Some((node, publisher))
}

/// The numbers that a session finds, up to a last message that it gets once it is connected.
async fn queued(node: &Node, publisher: &mut Client, id: &str) -> Vec<usize> {
    let mut client = Client::connect(node.mqtt(), &lasting(id)).await;
    assert_eq!(publisher.publish("all", b"end", AtLeastOnce).await, Success);
    let mut numbers = Vec::new();
    while let Ok(number) = client.text().await.parse() {
        numbers.push(number);
    }
    numbers
}

#[tokio::test]
async fn long_abandoned_queues_drop_and_report_while_all_others_get_their_messages() {
    let _permit = acquire(Weight::Node);
    let Some((node, mut publisher)) = full_node("discard", TENANT).await else {
        return;
    };
    let mut live = Client::connect(node.mqtt(), &lasting("live")).await;
    let mut reports = Client::connect(node.mqtt(), &Options::v5("reports")).await;
    reports.subscribe("$dropped/all", AtLeastOnce).await;
    // The numbers that the first device and the group have lost.
    let mut lost: [Vec<usize>; 2] = Default::default();
    let mut sent = 0;
    while lost.iter().any(|numbers| numbers.len() < 4) {
        assert!(sent < 900, "the abandoned queues drop nothing");
        // QoS 2 passes through an outbox, whose consumers decide themselves.
        let qos = [AtLeastOnce, ExactlyOnce][sent % 2];
        let code = publisher
            .publish("all", sent.to_string().as_bytes(), qos)
            .await;
        assert_eq!(code, Success, "message {sent}");
        assert_eq!(live.text().await, sent.to_string());
        sent += 1;
        while let Ok(report) = reports.try_message(SOON / 2_000).await {
            note(&report, &mut lost);
        }
    }
    // Only the offline queues of `all` are long.
    for command in ["open", "close"] {
        assert_eq!(
            publisher
                .publish("valve", command.as_bytes(), AtLeastOnce)
                .await,
            Success
        );
    }
    let mut valve = Client::connect(node.mqtt(), &lasting("valve")).await;
    assert_eq!([valve.text().await, valve.text().await], ["open", "close"]);

    for (index, id) in ["device-0000", "worker"].into_iter().enumerate() {
        let mut numbers = queued(&node, &mut publisher, id).await;
        assert!(numbers.len() >= 4, "{id} has {numbers:?}");
        while numbers.len() + lost[index].len() < sent {
            note(&reports.message().await, &mut lost);
        }
        numbers.extend(&lost[index]);
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..sent), "{id}");
    }
    assert_eq!(node.memory_limit().oom_kills(), 0);
}

fn note(report: &troupemq_mqtt::packet::Publish, lost: &mut [Vec<usize>; 2]) {
    assert_eq!(
        user_property(report, "hmq-drop-reason"),
        Some("Memory Full")
    );
    let names = |name: &str| {
        (report.properties.user_properties.iter()).any(|(_, value)| value.contains(name))
    };
    let number = str::from_utf8(&report.payload).unwrap().parse::<usize>();
    for (numbers, name) in lost.iter_mut().zip(["device-0000", "g/all"]) {
        numbers.extend(number.iter().filter(|_| names(name)));
    }
}

#[tokio::test]
async fn with_reject_a_long_abandoned_queue_refuses_the_message_for_all() {
    let _permit = acquire(Weight::Node);
    let Some((node, mut publisher)) = full_node("reject", "").await else {
        return;
    };
    let mut live = Client::connect(node.mqtt(), &lasting("live")).await;
    let mut sent = 0_usize;
    while publisher
        .publish("all", sent.to_string().as_bytes(), AtLeastOnce)
        .await
        != QuotaExceeded
    {
        assert_eq!(live.text().await, sent.to_string());
        sent += 1;
        assert!(sent < 900, "no message is refused");
    }
    live.nothing().await;
    assert_eq!(
        publisher.publish("valve", b"open", AtLeastOnce).await,
        Success
    );
    let mut device = Client::connect(node.mqtt(), &lasting("device-0000")).await;
    for number in 0..sent {
        assert_eq!(device.text().await, number.to_string());
    }
    device.nothing().await;
}
