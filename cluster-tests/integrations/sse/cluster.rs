//! Streams on three nodes.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};

use super::{ENVELOPE, Reader, section};
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::wire::WiredTrio;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn a_stream_on_any_node_sees_a_message_from_any_node_once() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| config.more = section(ENVELOPE));
    let mut streams = Vec::new();
    let mut clients = Vec::new();
    for node in &trio.nodes {
        let reader = Reader::of(node);
        streams.extend([
            reader.stream("topic=a/%23").await,
            reader.stream("topic=a/%2B").await,
        ]);
        clients.push(Client::connect(node.mqtt(), &Options::v5(&node.name).persistent()).await);
    }
    for (index, client) in clients.iter_mut().enumerate() {
        for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
            let payload = format!("{index} {qos:?}");
            client
                .publish_retained("a/b", payload.as_bytes(), qos)
                .await;
            for stream in &mut streams {
                assert_eq!(stream.flags().await, (payload.clone(), false, false));
            }
        }
    }
    let mut events = Reader::of(&trio.nodes[1])
        .stream("topic=$client-events/%23")
        .await;
    let _visitor = Client::connect(trio.mqtt(2), &Options::v5("visitor")).await;
    assert!(
        events.envelope().await["topic"]
            .as_str()
            .unwrap()
            .contains("visitor")
    );
    events.nothing().await;

    trio.nodes[0].kill();
    let mut late = Reader::of(&trio.nodes[1]).stream("topic=%2B/b").await;
    assert_eq!(late.flags().await, ("2 ExactlyOnce".into(), true, false));
    clients[2].publish("a/b", b"after", AtLeastOnce).await;
    for stream in streams[2..].iter_mut().chain([&mut late]) {
        assert_eq!(stream.flags().await, ("after".into(), false, false));
    }
    late.nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_filter_has_no_gap_after_a_retained_message_from_another_node() {
    let trio = Trio::ready_with(Weight::Cluster, |config| config.more = section(""));
    let reader = Reader::of(&trio.nodes[0]);
    // QoS 2 of a persistent session reaches the retained store through an outbox.
    for (topic, qos) in [("direct", AtLeastOnce), ("outbox", ExactlyOnce)] {
        let mut client = Client::connect(trio.mqtt(1), &Options::v5(topic).persistent()).await;
        let publishing = tokio::spawn(async move {
            for number in 0..u64::MAX {
                client
                    .publish_retained(topic, number.to_string().as_bytes(), qos)
                    .await;
            }
        });
        for _ in 0..10 {
            let mut stream = reader.stream(&format!("topic={topic}")).await;
            let first: u64 = stream.data().await.parse().unwrap();
            for step in 1..3 {
                assert_eq!(stream.data().await, (first + step).to_string(), "{topic}");
            }
        }
        publishing.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_ends_its_streams_and_serves_again_later() {
    let wired = WiredTrio::ready(Weight::Cluster, |config| config.more = section("")).await;
    let reader = Reader::of(&wired.trio.nodes[0]);
    let stream = reader.stream("").await;
    wired.set_alone(0, true);
    stream.ends().await;
    assert_eq!(reader.status("/mqtt-sse").await, 503);
    reader.is_told_to_retry("").await;
    wired.set_alone(0, false);
    wait::until_async("the node serves again", 2 * SOON, async || {
        (reader.status("/mqtt-sse").await == 200).then_some(())
    })
    .await;
    let mut stream = reader.stream("").await;
    Client::connect(wired.trio.mqtt(1), &Options::v5("publisher"))
        .await
        .publish("sensors/a", b"back", AtLeastOnce)
        .await;
    assert_eq!(stream.data().await, "back");
}

#[tokio::test]
async fn racing_publishers_leave_each_stream_with_the_retained_value() {
    let trio = Trio::ready_with(Weight::Cluster, |config| config.more = section(""));
    let mut first = Client::connect(trio.mqtt(0), &Options::v5("first")).await;
    let mut second = Client::connect(trio.mqtt(1), &Options::v5("second")).await;
    let mut reader = Client::connect(trio.mqtt(2), &Options::v5("reader")).await;
    let mut streams = Vec::new();
    for number in 0..10 {
        let topic = format!("race/{number}");
        let query = format!("topic={topic}");
        let pair = [
            Reader::of(&trio.nodes[0]).stream(&query).await,
            Reader::of(&trio.nodes[1]).stream(&query).await,
        ];
        tokio::join!(
            first.publish_retained(&topic, b"first", AtLeastOnce),
            second.publish_retained(&topic, b"second", AtLeastOnce),
        );
        reader.subscribe(&topic, AtLeastOnce).await;
        let retained = reader.text().await;
        streams.extend(pair.map(|stream| (stream, retained.clone())));
    }
    for (mut stream, retained) in streams {
        let live = [stream.data().await, stream.data().await];
        if live[1] != retained {
            assert_eq!(stream.data().await, retained);
        }
    }
}
