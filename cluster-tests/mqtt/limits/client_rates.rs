//! `<client-rate-limits>`.

use std::assert_matches;
use std::time::{Duration, Instant};

use troupemq_mqtt::Packet;
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce};

use crate::harness::SOON;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::mqtt::flow::expect;

const PAUSES: &str = "troupemq_client_rate_limit_pauses_total";

fn section(inside: &str) -> String {
    format!("<client-rate-limits>{inside}<burst-ms>500</burst-ms></client-rate-limits>")
}

async fn start(inside: &str) -> (Node, Client) {
    let node = Node::ready(Config {
        more: section(inside),
        ..Config::default()
    });
    let mut subscriber = Client::connect(node.mqtt(), &Options::v5("subscriber")).await;
    subscriber.subscribe("#", AtLeastOnce).await;
    (node, subscriber)
}

/// Writes numbered messages of 1,000 bytes without waiting.
async fn flood(client: &mut Client, count: usize, qos: QoS) {
    for number in 0..count {
        client
            .start_publish(publish("t", format!("{number:1000}").as_bytes(), qos))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_ping_behind_a_backlog_is_answered_at_once_and_only_once() {
    let _permit = acquire(Weight::Node);
    let (node, mut subscriber) = start("<messages-per-second>50</messages-per-second>").await;
    let mut fast = Client::connect(node.mqtt(), &Options::v3("fast")).await;
    flood(&mut fast, 60, AtMostOnce).await;
    fast.ping().await;
    fast.start_publish(publish("t", b"60", AtLeastOnce))
        .await
        .unwrap();
    expect(&mut subscriber, 0..61).await;
    assert_matches!(fast.next_packet(SOON).await, Ok(Packet::Puback(_)));

    // These take 100 s, far longer than a ping may.
    flood(&mut fast, 5_000, AtMostOnce).await;
    fast.ping().await;
    expect(&mut subscriber, 0..50).await;
    assert!(node.metric("com_hivemq_messages_incoming_publish_count") < 5_000.0);
}

#[tokio::test]
async fn a_fast_client_is_slowed_down_beyond_its_keep_alive_and_loses_nothing() {
    let _permit = acquire(Weight::Node);
    let (node, mut subscriber) = start("<messages-per-second>50</messages-per-second>").await;
    let mut fast = Client::connect(node.mqtt(), &Options::v3("fast").keep_alive(1)).await;
    let mut other = Client::connect(node.mqtt(), &Options::v5("other")).await;
    let began = Instant::now();
    flood(&mut fast, 150, AtLeastOnce).await;
    other.publish("t", b"other", AtLeastOnce).await;
    let mut texts = Vec::new();
    while texts.len() <= 150 {
        texts.push(subscriber.text().await.trim().to_owned());
    }
    assert!(
        began.elapsed() >= Duration::from_millis(2400),
        "{:?}",
        began.elapsed()
    );
    assert_ne!(texts[150], "other", "the limit applies to each client");
    texts.retain(|text| text != "other");
    assert_eq!(
        texts,
        (0..150)
            .map(|number| number.to_string())
            .collect::<Vec<_>>()
    );
    fast.ping().await;
    assert!(node.metric(PAUSES) > 0.0);
}

#[tokio::test]
async fn bytes_are_limited_and_a_client_may_close_before_its_messages_are_read() {
    let _permit = acquire(Weight::Node);
    let (node, mut subscriber) = start("<bytes-per-second>30000</bytes-per-second>").await;
    let mut fast = Client::connect(node.mqtt(), &Options::v5("fast")).await;
    let began = Instant::now();
    flood(&mut fast, 60, AtMostOnce).await;
    drop(fast);
    expect(&mut subscriber, 0..60).await;
    assert!(
        began.elapsed() >= Duration::from_millis(1400),
        "{:?}",
        began.elapsed()
    );
    let mut large = Client::connect(node.mqtt(), &Options::v5("large")).await;
    large.publish("t", &[b'x'; 1_000_000], AtLeastOnce).await;
    assert_eq!(
        subscriber.text().await.len(),
        1_000_000,
        "a message may exceed the burst"
    );
}

#[tokio::test]
async fn a_takeover_or_a_failed_write_loses_no_waiting_message() {
    let _permit = acquire(Weight::Node);
    let (node, mut subscriber) = start("<messages-per-second>5</messages-per-second>").await;
    let mut old = Client::connect(node.mqtt(), &Options::v5("device")).await;
    flood(&mut old, 40, AtMostOnce).await;
    let _new = Client::connect(node.mqtt(), &Options::v5("device")).await;
    expect(&mut subscriber, 0..40).await;

    // The broker's first answer after the close gets a reset. The client writes once, because its
    // own kernel discards unsent bytes at that point.
    let with_ping = |number: u16| {
        [
            b"\x30\x07\x00\x01t",
            format!("{number:4}").as_bytes(),
            b"\xc0\x00",
        ]
        .concat()
    };
    let qos_1 = |number: u16| {
        [
            b"\x32\x09\x00\x01t",
            &(number + 1).to_be_bytes()[..],
            format!("{number:4}").as_bytes(),
        ]
        .concat()
    };
    for bytes in [
        (0..900).flat_map(with_ping).collect::<Vec<u8>>(),
        (0..900).flat_map(qos_1).collect(),
    ] {
        let mut closing = Client::connect(node.mqtt(), &Options::v3("closing")).await;
        closing.send_bytes(&bytes).await.unwrap();
        drop(closing);
        expect(&mut subscriber, 0..900).await;
    }
}

#[tokio::test]
async fn an_exempt_user_is_not_paused() {
    let _permit = acquire(Weight::Node);
    let rbac = Rbac::new(
        &[User::password("backend", "pw", "r")],
        &[("r", &["#"])],
        "",
    );
    let limits =
        section("<messages-per-second>1</messages-per-second><exempt-user>backend</exempt-user>");
    let node = Node::ready(Config {
        more: format!("<security>{}</security>{limits}", rbac.element()),
        ..Config::default()
    });
    let mut backend = Client::connect(
        node.mqtt(),
        &Options::v5("backend").username("backend").password("pw"),
    )
    .await;
    backend.subscribe("t", AtMostOnce).await;
    flood(&mut backend, 50, AtMostOnce).await;
    expect(&mut backend, 0..50).await;
    assert_eq!(node.metrics()[PAUSES], 0.0);
}
