//! Failovers, slow servers and large backlogs.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE, RD_KAFKA_RESP_ERR_NO_ERROR,
};
use rustix::process::Signal;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::front::{self, Front};
use super::servers::{self, Mock, Reader, Record, Tansu};
use super::support::{
    Counter, RECOVERY, connect, connector_metric, count_in_order, failures_logged, runner,
    subscriber, wait_drained, wait_failing, wait_logged, wait_running,
};
use super::{METADATA, extension, from_kafka, kafka_file, start, to_kafka};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::roamer::Roamer;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_the_runner_kafka_and_all_nodes_are_killed() {
    let mock = Mock::new(3, &[("out", 4), ("events", 4)]);
    let reader = Reader::new(&mock.servers, "out");
    let events = Reader::new(&mock.servers, "events");
    let mappings = [
        to_kafka("out", &["n"], "out", METADATA),
        to_kafka("events", &["$client-events/#"], "events", ""),
    ];
    let extension = extension(&kafka_file(&mock.servers, "", &mappings.concat(), ""));
    let mut trio = extension.start_trio();
    let counter = Counter::start(trio.all_mqtt(), "n");
    let mut visitors = 0;
    for connector in ["kafka/out", "kafka/events"] {
        counter.advance(200);
        let victim = runner(&trio, connector);
        for round in 0..2 {
            for _ in 0..10 {
                let options = Options::v5(&format!("visitor-{visitors}"));
                Roamer::connect(trio.all_mqtt(), victim + 1, options).await;
                visitors += 1;
            }
            if round == 0 {
                trio.nodes[victim].kill();
            }
        }
        counter.advance(200);
        trio.nodes[victim].launch();
        trio.wait_ready_one(victim);
    }

    let victim = runner(&trio, "kafka/out");
    mock.down();
    counter.advance(200);
    trio.nodes[victim].kill();
    counter.advance(200);
    mock.up();
    trio.nodes[victim].launch();
    trio.wait_ready_one(victim);
    counter.advance(200);

    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    counter.advance(200);
    let records = reader.numbers(counter.finish());
    let mut numbers_by_id = HashMap::new();
    for record in &records {
        assert_eq!(
            *numbers_by_id
                .entry(record.header("mqtt-message-id"))
                .or_insert(record.text()),
            record.text()
        );
    }
    // The counter repeats a message whose acknowledgement it missed, once for each kill.
    assert!(
        numbers_by_id.len() <= count_in_order(records.iter().map(Record::text)) + 4,
        "a message that is sent again keeps its id"
    );
    events.until("each visitor's connect and disconnect", |records| {
        let distinct: HashSet<_> = records
            .iter()
            .filter(|record| record.key().contains("visitor-"))
            .map(Record::text)
            .collect();
        distinct.len() == visitors * 2
    });
}

#[tokio::test]
async fn a_group_skips_no_record_when_a_node_or_all_nodes_are_killed() {
    let mock = Mock::new(3, &[("in", 3)]);
    let extension = extension(&kafka_file(
        &mock.servers,
        "",
        "",
        &from_kafka(
            "in",
            "in",
            "<mqtt-topics><mqtt-topic>p/${KAFKA_KEY}</mqtt-topic></mqtt-topics>",
        ),
    ));
    let mut trio = extension.start_trio();
    let mut receiver =
        Roamer::connect(trio.all_mqtt(), 1, Options::v5("receiver").persistent()).await;
    receiver.client().await.subscribe("p/#", AtLeastOnce).await;
    let write = |numbers: std::ops::Range<usize>| {
        let of = |partition: i64| {
            numbers.clone().map(move |number| Record {
                partition,
                ..Record::new(&partition.to_string(), number.to_string())
            })
        };
        servers::write(
            &mock.servers,
            "in",
            &(0..3).flat_map(of).collect::<Vec<_>>(),
        );
    };
    let mut received: HashMap<String, Vec<_>> = HashMap::new();
    let mut expect = async |count: usize| {
        while received.len() < 3
            || received
                .values()
                .any(|payloads| count_in_order(payloads) < count)
        {
            let message = receiver
                .message(RECOVERY)
                .await
                .expect("a record is missing");
            received
                .entry(message.topic.to_string())
                .or_default()
                .push(message.payload);
        }
    };
    // No record has been read yet, so only the start offsets are committed.
    servers::wait_committed(&mock.servers, "in", "hivemq-kafka-extension-in", 0);
    trio.nodes.iter_mut().for_each(Node::kill);
    write(0..50);
    trio.start_all();
    expect(50).await;
    write(50..100);
    trio.nodes[0].kill();
    write(100..150);
    expect(150).await;
    servers::wait_committed(&mock.servers, "in", "hivemq-kafka-extension-in", 450);
}

#[tokio::test]
async fn a_topic_that_appears_later_is_read_from_its_first_record() {
    let mock = Mock::new(1, &[]);
    let (node, _extension) = start(&kafka_file(
        &mock.servers,
        "",
        "",
        &from_kafka("in", "late-(.)*", "").replace("kafka-topic>", "kafka-topic-pattern>"),
    ));
    let mut receiver = subscriber(node.mqtt(), "#").await;
    receiver.patience = RECOVERY;
    wait_running(&node, "kafka/in");
    mock.create("late-1", 1);
    servers::write(&mock.servers, "late-1", &[Record::new("k", "first")]);
    assert_eq!(receiver.text().await, "first");
}

#[test]
fn a_slow_kafka_gets_no_duplicates_and_no_storm_of_requests() {
    let mock = Mock::new(1, &[("out", 1)]);
    let front = Front::new(&mock);
    let (node, _extension) = start(&kafka_file(
        &front.servers,
        "",
        &to_kafka("out", &["n"], "out", ""),
        "",
    ));
    let counter = Counter::start(vec![node.mqtt()], "n");
    wait_running(&node, "kafka/out");
    mock.with(|cluster| {
        cluster
            .broker_round_trip_time(1, Duration::from_secs(5))
            .unwrap()
    });
    let produced = front.count(front::PRODUCE);
    let connections = front.count(front::API_VERSIONS);
    let memory = node.resident_bytes();
    wait::until("three slow answers", RECOVERY, || {
        (front.count(front::PRODUCE) > produced + 3).then_some(())
    });
    assert!(
        front.count(front::API_VERSIONS) <= connections + 2,
        "at most one more connection, for the probe"
    );
    assert!(node.resident_bytes() < memory + (64 << 20));
    mock.with(|cluster| cluster.broker_round_trip_time(1, Duration::ZERO).unwrap());
    let count = counter.finish();
    wait_drained(&node, "kafka/out");
    assert_eq!(
        Reader::new(&mock.servers, "out").numbers(count).len(),
        count
    );
    assert_eq!(failures_logged(&node, "kafka/out"), 0);
}

#[tokio::test]
async fn delivery_continues_when_partitions_are_missing_for_a_moment_or_the_topic_shrinks() {
    let wide = Mock::new(1, &[("out", 8)]);
    let narrow = Mock::new(1, &[("out", 2)]);
    let front = Front::new(&wide);
    let (node, _extension) = start(&kafka_file(
        &front.servers,
        "",
        &to_kafka("out", &["#"], "out", ""),
        "",
    ));
    let mut client = connect(node.mqtt(), "sensor").await;
    let mut publish_all = async || {
        for key in 0..40 {
            client.publish(&format!("t/{key}"), b"x", AtLeastOnce).await;
        }
    };
    wait_running(&node, "kafka/out");
    // With this error, the metadata lists no partitions.
    wide.with(|cluster| {
        cluster
            .topic_error("out", RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE)
            .unwrap()
    });
    let requests = front.count(front::METADATA);
    wait::until("the bridge has seen the error", SOON, || {
        (front.count(front::METADATA) > requests + 1).then_some(())
    });
    publish_all().await;
    wide.with(|cluster| {
        cluster
            .topic_error("out", RD_KAFKA_RESP_ERR_NO_ERROR)
            .unwrap()
    });
    wait_drained(&node, "kafka/out");
    assert_eq!(Reader::new(&wide.servers, "out").take(40).len(), 40);

    front.state().upstream = narrow.clone();
    front.disconnect();
    publish_all().await;
    wait_drained(&node, "kafka/out");
    assert_eq!(Reader::new(&narrow.servers, "out").take(40).len(), 40);
    assert!(
        failures_logged(&node, "kafka/out") <= 2,
        "{}",
        node.stderr()
    );
}

#[tokio::test]
async fn tansu_may_be_killed_and_come_back_empty() {
    let Some(mut tansu) = Tansu::new() else {
        return;
    };
    servers::create(&tansu.servers, "out", 2);
    let (mut node, _extension) = start(&kafka_file(
        &tansu.servers,
        "",
        &to_kafka("out", &["n"], "out", ""),
        "",
    ));
    connect(node.mqtt(), "sensor")
        .await
        .publish("n", b"before", AtLeastOnce)
        .await;
    wait_drained(&node, "kafka/out");
    // The mapping shows its first error, and a dying server would reset a connect, not refuse it.
    node.signal(Signal::STOP);
    tansu.kill();
    node.signal(Signal::CONT);
    let counter = Counter::start(vec![node.mqtt()], "n");
    wait_failing(&node, "kafka/out", "Connection refused");
    counter.advance(100);
    tansu.start();
    let count = counter.finish();
    wait_drained(&node, "kafka/out");
    Reader::new(&tansu.servers, "out").numbers(count);
}

#[test]
fn nodes_whose_files_differ_log_the_difference() {
    let mock = Mock::new(1, &[("one", 1), ("other", 1)]);
    let [one, other] = ["one", "other"].map(|topic| {
        extension(&kafka_file(
            &mock.servers,
            "",
            &to_kafka("out", &["n"], topic, ""),
            "",
        ))
    });
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes
        .iter_mut()
        .zip([&one, &one, &other])
        .for_each(|(node, extension)| extension.attach(node));
    trio.start_all();
    trio.nodes
        .iter()
        .for_each(|node| wait_logged(node, "differs from that of another node"));
    assert!(
        !trio.nodes[0]
            .stderr()
            .lines()
            .any(|line| line.contains("differs from") && line.contains("node2"))
    );
}

async fn flood(client: &mut Client, count: usize, bytes: usize) {
    for number in 0..count {
        while client.session.unacknowledged() >= 500 {
            client.step(RECOVERY).await.unwrap();
        }
        client
            .start_publish(publish(
                "n",
                format!("{number:0bytes$}").as_bytes(),
                AtLeastOnce,
            ))
            .await
            .unwrap();
    }
    while client.session.unacknowledged() > 0 {
        client.step(RECOVERY).await.unwrap();
    }
}

#[tokio::test]
async fn a_backlog_waits_on_disk_and_drains_by_itself() {
    backlog_drains(5_000, 100).await;
}

mod slow {
    /// The backlog has more entries than any cache or batch. `TROUPEMQ_TEST_BACKLOG` sets their
    /// number.
    #[tokio::test]
    async fn a_large_backlog_waits_on_disk_and_drains_by_itself() {
        let count =
            std::env::var("TROUPEMQ_TEST_BACKLOG").map_or(200_000, |count| count.parse().unwrap());
        super::backlog_drains(count, 500).await;
    }
}

async fn backlog_drains(count: usize, bytes: usize) {
    let mock = Mock::new(3, &[("out", 4)]);
    mock.down();
    let extension = extension(&kafka_file(
        &mock.servers,
        "",
        &to_kafka("out", &["n"], "out", ""),
        "",
    ));
    let shape = |config: &mut Config| {
        config.mqtt = "<receive-maximum><server-receive-maximum>1000</server-receive-maximum></receive-maximum>".to_owned()
    };
    let mut trio = Trio::new(Weight::Cluster, shape);
    trio.nodes
        .iter_mut()
        .for_each(|node| extension.attach(node));
    trio.start_all();
    let mut bystander = subscriber(trio.mqtt(1), "other").await;
    let mut client = connect(trio.mqtt(0), "sensor").await;
    flood(&mut client, count, bytes).await;
    assert_eq!(
        connector_metric(&trio.nodes[0], "kafka/out", "backlog_messages"),
        count as f64
    );
    client.publish("other", b"unaffected", AtLeastOnce).await;
    assert_eq!(bystander.text().await, "unaffected");
    mock.up();
    let written = || {
        trio.nodes
            .iter()
            .map(|node| node.metric("kafka_extension_total_success_count"))
            .sum::<f64>()
    };
    wait::until("the backlog drains", SOON * 30, || {
        (written() >= count as f64).then_some(())
    });
    wait_drained(&trio.nodes[0], "kafka/out");
    for node in &trio.nodes {
        assert!(
            node.memory_bytes().0 < 512 << 20,
            "{} had {} bytes",
            node.name,
            node.memory_bytes().0
        );
    }
}
