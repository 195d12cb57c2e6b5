//! Slow clients, departed clients, and the limits on streams.

use std::process::Command;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::{address, publisher, start};
use crate::harness::client::publish;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, python, run};
use crate::harness::{QUIET, SOON, repository};

const QUEUE_FULL: &str = "troupemq_sse_dropped_total{reason=\"queue-full\"}";

#[tokio::test]
async fn the_stream_of_a_client_that_does_not_read_ends_without_a_gap() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start(
        "<per-connection-queue-capacity>16</per-connection-queue-capacity><keep-alive-ms>200</keep-alive-ms>",
    );
    let mut slow = reader.stream("").await;
    let mut fast = reader.stream("").await;
    let mut client = publisher(&node).await;
    let payload = |number: usize| format!("{number:06}{}", "x".repeat(100_000));
    let mut sent = 0;
    while node.metric(QUEUE_FULL) == 0.0 {
        for _ in 0..20 {
            client
                .publish("sensors/a", payload(sent).as_bytes(), AtLeastOnce)
                .await;
            assert!(fast.data().await == payload(sent));
            sent += 1;
        }
    }
    client.publish("sensors/a", b"last", AtLeastOnce).await;
    assert_eq!(fast.data().await, "last");
    let numbers: Vec<usize> = (slow.rest().await.iter())
        .map(|data| data[..6].parse().unwrap())
        .collect();
    assert_eq!(numbers, Vec::from_iter(0..numbers.len()));
    assert!((16..sent).contains(&numbers.len()), "{numbers:?}");
    let dropped = sent + 1 - numbers.len();
    assert_eq!(reader.stream("").await.data().await, "last");
    assert_eq!(
        reader.json("/mqtt/stats").await.1["messagesDropped"],
        dropped
    );
    assert_eq!(
        node.stderr()
            .matches("an SSE client reads too slowly")
            .count(),
        1
    );
}

#[tokio::test]
async fn a_client_that_keeps_up_loses_no_burst() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start("");
    let mut stream = reader.stream("").await;
    let mut client = publisher(&node).await;
    let publishing = async {
        for number in 0..10_000 {
            client
                .start_publish(publish(
                    "sensors/a",
                    number.to_string().as_bytes(),
                    AtMostOnce,
                ))
                .await
                .unwrap();
        }
    };
    let reading = async {
        for number in 0..10_000 {
            assert_eq!(stream.data().await, number.to_string());
        }
    };
    tokio::join!(publishing, reading);
}

#[tokio::test]
async fn a_closed_stream_frees_its_place_and_its_subscription() {
    let _permit = acquire(Weight::Node);
    let limits = "<max-connections-per-topic>2</max-connections-per-topic><max-connections>3</max-connections>";
    let (mut node, reader) = start(&format!("{limits}<keep-alive-ms>0</keep-alive-ms>"));
    let first = reader.stream("topic=a").await;
    let second = reader.stream("topic=a").await;
    reader.stream("topic=a").await.ends().await;
    reader.is_told_to_retry("topic=a").await;
    let mut other = reader.stream("topic=%23").await;
    assert_eq!(reader.status("/mqtt-sse?topic=c").await, 503);
    reader.is_told_to_retry("topic=c").await;
    assert_eq!(
        [
            node.metric("troupemq_sse_open_connections"),
            node.metric("troupemq_sse_topic_filters")
        ],
        [3.0, 2.0]
    );
    drop((first, second));
    reader.stat_becomes("topicFilters", 1).await;
    let mut again = reader.stream("topic=a").await;
    publisher(&node)
        .await
        .publish("a", b"once", AtLeastOnce)
        .await;
    for stream in [&mut again, &mut other] {
        assert_eq!(stream.data().await, "once");
        stream.nothing().await;
    }
    assert!(node.stop().success());
    again.ends().await;
}

#[tokio::test]
async fn a_quiet_stream_gets_comments_also_over_http_1_0() {
    let _permit = acquire(Weight::Node);
    let (node, reader) = start("<keep-alive-ms>100</keep-alive-ms>");
    let began = Instant::now();
    let mut stream = reader.stream("").await;
    assert_eq!(
        [stream.frame().await, stream.frame().await],
        [":\n\n", ":\n\n"]
    );
    assert!(began.elapsed() >= Duration::from_millis(190));
    let mut socket = TcpStream::connect(address(&node)).await.unwrap();
    let mut received = Vec::new();
    socket
        .write_all(b"GET /mqtt-sse HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    while !received.ends_with(b"\n\n") {
        assert_ne!(
            tokio::time::timeout(SOON, socket.read_buf(&mut received))
                .await
                .unwrap()
                .unwrap(),
            0
        );
    }
    assert!(
        String::from_utf8(received)
            .unwrap()
            .contains("\r\n\r\n:\n\n")
    );
}

#[test]
fn a_client_that_vanishes_is_freed_within_two_periods() {
    if interop_skipped("Python") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let (node, _) = start("<keep-alive-ms>3000</keep-alive-ms>");
    let script = repository().join("cluster-tests/integrations/sse/vanish.py");
    let finished = run(
        Command::new(python())
            .arg(script)
            .arg(address(&node).port().to_string()),
        2 * SOON,
    );
    let seconds: f64 = finished.stdout.trim().parse().expect(&finished.stderr);
    assert!((2.0..=6.0).contains(&seconds), "{seconds}");
}

#[tokio::test]
async fn the_live_rate_limit_drops_for_streams_but_not_for_the_cache() {
    let _permit = acquire(Weight::Node);
    let (node, reader) =
        start("<max-inflight-messages-per-second>5</max-inflight-messages-per-second>");
    let mut stream = reader.stream("").await;
    let mut client = publisher(&node).await;
    for number in 0..200 {
        client
            .start_publish(publish(
                "sensors/a",
                number.to_string().as_bytes(),
                AtMostOnce,
            ))
            .await
            .unwrap();
    }
    reader.stat_becomes("messagesReceived", 200).await;
    let mut delivered = 0;
    while stream.try_data(QUIET).await.is_some() {
        delivered += 1;
    }
    assert!((5..100).contains(&delivered), "{delivered}");
    reader
        .stat_becomes("messagesDropped", 200 - delivered)
        .await;
    assert_eq!(
        reader.json("/mqtt?topic=sensors/a").await.1["payload"],
        "199"
    );
}
