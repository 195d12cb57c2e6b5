//! Where a mapping from Kafka continues after a restart.

use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::front::Front;
use super::servers::{self, Mock, Record};
use super::support::{Extension, RECOVERY, left_out, wait_failing, wait_logged};
use super::{from_kafka, kafka_file, start};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::script::interop_skipped;
use crate::harness::wait;

const CONNECTOR: &str = "kafka/in";
const GROUP: &str = "hivemq-kafka-extension-in";

/// A mapping that publishes the keys of the topic `a`, and of the elements in `more`.
fn file(servers: &str, more: &str) -> String {
    // The mock waits nearly this long for a former member.
    let short_session = "<properties><property><key>session.timeout.ms</key><value>4000</value></property></properties>";
    let mapping = from_kafka("in", "a", "<mqtt-payload>${KAFKA_KEY}</mqtt-payload>");
    kafka_file(
        servers,
        short_session,
        "",
        &mapping.replace("</kafka-topics>", &format!("{more}</kafka-topics>")),
    )
}

fn write(mock: &Mock, topic: &str, partition: i64, keys: &[&str]) {
    servers::write(
        &mock.servers,
        topic,
        &keys
            .iter()
            .map(|key| Record {
                partition,
                ..Record::new(key, "")
            })
            .collect::<Vec<_>>(),
    );
}

async fn receiver(node: &Node) -> Client {
    let mut client = Client::connect(node.mqtt(), &Options::v5("receiver").persistent()).await;
    client.patience = RECOVERY;
    client
}

async fn start_with_session(text: &str) -> (Node, Extension) {
    let (node, extension) = start(text);
    let mut client = receiver(&node).await;
    client.subscribe("#", AtLeastOnce).await;
    client.disconnect().await;
    (node, extension)
}

/// Asserts that these keys are the next messages, in any order.
async fn expect(client: &mut Client, keys: &[&str]) {
    let mut missing = keys.to_vec();
    while !missing.is_empty() {
        let key = client.text().await;
        missing.remove(
            missing
                .iter()
                .position(|expected| *expected == key)
                .unwrap_or_else(|| panic!("{key} arrived")),
        );
    }
}

#[tokio::test]
async fn start_at_applies_to_an_added_topic_but_not_to_one_that_was_created_during_a_restart() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("a", 1), ("added", 1)]);
    write(&mock, "a", 0, &["before the mapping"]);
    let topics = "<kafka-topic>b</kafka-topic><kafka-topic-pattern>p-.*</kafka-topic-pattern>";
    let (mut node, extension) = start_with_session(&file(&mock.servers, topics)).await;
    wait_failing(&node, CONNECTOR, "the Kafka topic b does not exist");
    node.kill();
    mock.create("b", 1);
    mock.create("p-1", 1);
    for (topic, keys) in [
        ("b", &["b0", "b1", "b2"][..]),
        ("p-1", &["p0"]),
        ("a", &["a1"]),
        ("added", &["before it was added"]),
    ] {
        write(&mock, topic, 0, keys);
    }
    extension.write(&file(
        &mock.servers,
        &format!("{topics}<kafka-topic>added</kafka-topic>"),
    ));
    node.start();
    let mut client = receiver(&node).await;
    expect(&mut client, &["b0", "b1", "b2", "p0", "a1"]).await;
    write(&mock, "added", 0, &["added1"]);
    expect(&mut client, &["added1"]).await;
}

#[tokio::test]
async fn the_consumer_group_protocol_starts_at_the_end_and_continues_after_a_restart() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("a", 1)]);
    write(&mock, "a", 0, &["before the mapping"]);
    let protocol = "<properties><property><key>group.protocol</key><value>consumer</value></property></properties>";
    let mapping = from_kafka("in", "a", "<mqtt-payload>${KAFKA_KEY}</mqtt-payload>");
    let (mut node, _extension) =
        start_with_session(&kafka_file(&mock.servers, protocol, "", &mapping)).await;
    servers::wait_committed(&mock.servers, "a", GROUP, 1);
    write(&mock, "a", 0, &["first"]);
    servers::wait_committed(&mock.servers, "a", GROUP, 2);
    assert!(node.stop().success());
    write(&mock, "a", 0, &["during the restart"]);
    node.start();
    expect(&mut receiver(&node).await, &["first", "during the restart"]).await;
}

#[tokio::test]
async fn a_start_offset_that_was_never_committed_survives_a_restart() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("a", 1)]);
    write(&mock, "a", 0, &["before the mapping"]);
    let refusals = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED; 100];
    mock.with(move |cluster| cluster.request_errors(RDKafkaApiKey::OffsetCommit, &refusals));
    let (mut node, _extension) = start_with_session(&file(&mock.servers, "")).await;
    wait_failing(&node, CONNECTOR, "commit the start offsets");
    node.kill();
    mock.with(|cluster| cluster.clear_request_errors(RDKafkaApiKey::OffsetCommit));
    write(&mock, "a", 0, &["during the restart"]);
    node.start();
    expect(&mut receiver(&node).await, &["during the restart"]).await;
}

#[tokio::test]
async fn a_topic_that_is_recreated_without_offsets_and_with_more_partitions_is_read_whole() {
    if interop_skipped("Kafka") {
        return;
    }
    let old = Mock::new(1, &[("a", 1)]);
    let new = Mock::new(1, &[("a", 2)]);
    write(&old, "a", 0, &["old0", "old1"]);
    let front = Front::new(&old);
    let (mut node, _extension) = start_with_session(&file(&front.servers, "")).await;
    servers::wait_committed(&old.servers, "a", GROUP, 2);
    write(&old, "a", 0, &["old2"]);
    servers::wait_committed(&old.servers, "a", GROUP, 3);
    assert!(node.stop().success());
    front.state().upstream = new.clone();
    write(&new, "a", 0, &["new0", "new1", "new2", "new3"]);
    write(&new, "a", 1, &["second partition"]);
    node.start();
    expect(
        &mut receiver(&node).await,
        &["old2", "new0", "new1", "new2", "new3", "second partition"],
    )
    .await;
    wait_logged(&node, "is read again from an earlier offset");
}

#[tokio::test]
async fn records_that_retention_deleted_before_they_were_read_are_counted_and_logged() {
    const WRITTEN: u32 = 12;
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("a", 1)]);
    let (mut node, _extension) = start_with_session(&file(&mock.servers, "")).await;
    servers::wait_committed(&mock.servers, "a", GROUP, 0);
    assert!(node.stop().success());
    // More than the mock keeps.
    let records: Vec<_> = (0..WRITTEN)
        .map(|number| Record::new(&number.to_string(), vec![0; 600_000]))
        .collect();
    servers::write(&mock.servers, "a", &records);
    node.start();
    let mut client = receiver(&node).await;
    let deleted: u32 = client.text().await.parse().unwrap();
    assert!(deleted > 0);
    for number in deleted + 1..WRITTEN {
        assert_eq!(client.text().await, number.to_string());
    }
    wait::until("the loss is counted", RECOVERY, || {
        (left_out(&node, CONNECTOR, "deleted") > 0.0).then_some(())
    });
    assert_eq!(left_out(&node, CONNECTOR, "deleted"), f64::from(deleted));
    wait_logged(
        &node,
        &format!(
            "topic a, partition 0, offsets 0 to {}: Kafka deleted the records",
            deleted - 1
        ),
    );
}
