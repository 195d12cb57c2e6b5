//! Outages and refusals of Kafka.

use rdkafka::types::RDKafkaApiKey;
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, RD_KAFKA_RESP_ERR_NO_ERROR,
    RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
    RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
};
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::front::{self, Front};
use super::servers::{Mock, Reader, Record};
use super::support::{
    Counter, connect, connector_metric, failures_logged, subscriber, wait_drained, wait_failing,
    wait_running,
};
use super::{extension, from_kafka, kafka_file, start, to_kafka};
use crate::admin::rest::api;
use crate::harness::client::{publish, user_property};
use crate::harness::config::Config;
use crate::harness::script::interop_skipped;
use crate::harness::{SOON, ports, wait};
use crate::integrations::mongodb::connector::replay;

#[test]
fn kafka_may_be_away_at_the_start_and_under_load_and_the_counters_add_up() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(3, &[("out", 4)]);
    let reader = Reader::new(&mock.servers, "out");
    mock.down();
    let (node, _extension) = start(&kafka_file(
        &mock.servers,
        "",
        &to_kafka("out", &["n"], "out", ""),
        "",
    ));
    let counter = Counter::start(vec![node.mqtt()], "n");
    wait_failing(&node, "kafka/out", "Connection refused");
    assert_eq!(
        node.metric("troupemq_kafka_connected{mapping=\"out\"}"),
        0.0
    );
    counter.advance(20);
    mock.up();
    reader.numbers(20);
    mock.down();
    counter.advance(50);
    let errors = [
        RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
        RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
    ];
    mock.with(move |cluster| cluster.request_errors(RDKafkaApiKey::Produce, &errors));
    mock.up();
    counter.advance(50);
    let count = counter.finish();
    reader.numbers(count);
    wait_drained(&node, "kafka/out");
    wait_running(&node, "kafka/out");
    assert_eq!(
        node.metric("kafka_extension_topic_mapping_out_success_count"),
        count as f64
    );
    assert_eq!(connector_metric(&node, "kafka/out", "rejected_total"), 0.0);
}

#[tokio::test]
async fn one_large_message_among_small_ones_is_dropped_alone() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("out", 1)]);
    let front = Front::new(&mock);
    let reader = Reader::new(&mock.servers, "out");
    let mapping = to_kafka(
        "out",
        &["n"],
        "out",
        "<kafka-max-request-size-bytes>100000</kafka-max-request-size-bytes>",
    );
    let (node, _extension) = start(&kafka_file(&front.servers, "", &mapping, ""));
    let mut dropped = subscriber(node.mqtt(), "$dropped/#").await;
    let mut client = connect(node.mqtt(), "sensor").await;
    let mut numbers = 0..;
    // The last size is refused by the bridge itself.
    let cases = [
        (50_000, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE),
        (50_001, RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE),
        (100_001, RD_KAFKA_RESP_ERR_NO_ERROR),
    ];
    for (size, error) in cases {
        front.state().limit = Some((10_000, error));
        // Without waiting, so that small messages share a batch with the large one.
        for at in 0..9 {
            let payload = if at == 4 {
                vec![b'x'; size]
            } else {
                numbers.next().unwrap().to_string().into_bytes()
            };
            client
                .start_publish(publish("n", &payload, AtLeastOnce))
                .await
                .unwrap();
        }
        let report = dropped.message().await;
        assert_eq!((&*report.topic, report.payload.len()), ("$dropped/n", size));
        assert_eq!(
            (
                user_property(&report, "hmq-drop-origin"),
                user_property(&report, "hmq-drop-consumer")
            ),
            (Some("consumer"), Some("kafka/out"))
        );
        assert_eq!(reader.numbers(numbers.start).len(), numbers.start);
        client.ping().await;
    }
    dropped.nothing().await;
    assert_eq!(
        node.metric("troupemq_kafka_failed_total{mapping=\"out\",reason=\"too_large\"}"),
        3.0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_record_that_was_too_large_is_replayed_once_the_limit_is_raised() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("out", 1)]);
    let front = Front::new(&mock);
    let reader = Reader::new(&mock.servers, "out");
    front.state().limit = Some((10_000, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE));
    let mapping = to_kafka("out", &["n"], "out", "");
    let extension = extension(&kafka_file(&front.servers, "", &mapping, ""));
    let node = extension.start(Config {
        more: api::xml(""),
        ..Config::default()
    });
    let mut client = connect(node.mqtt(), "sensor").await;
    client.publish("n", &[b'x'; 12_000], AtLeastOnce).await;
    wait_drained(&node, "kafka/out");
    let (_, output) = replay(&node, "kafka/out");
    assert!(output.contains("0 replayed, 1 remain"), "{output}");
    front.state().limit = None;
    front.state().held_above = 10_000;
    front.state().requests.clear();
    let runtime = tokio::runtime::Handle::current();
    let replayed = std::thread::scope(|scope| {
        scope.spawn(|| {
            wait::until("the replay waits for Kafka", SOON, || {
                (front.count(front::PRODUCE) > 0).then_some(())
            });
            runtime.block_on(client.publish("n", b"passes meanwhile", AtLeastOnce));
            wait_drained(&node, "kafka/out");
            front.state().held_above = usize::MAX;
        });
        replay(&node, "kafka/out")
    });
    assert_eq!(replayed, (0, "1 replayed, 0 remain\n".to_owned()));
    reader.until("Kafka has the record", |records| {
        records.iter().any(|record| record.text().len() == 12_000)
    });
}

#[tokio::test]
async fn only_the_first_of_many_large_messages_needs_a_search_and_other_mappings_do_not_wait() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("out", 1), ("missing", 1)]);
    mock.with(|cluster| {
        cluster
            .topic_error("missing", RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)
            .unwrap()
    });
    let front = Front::new(&mock);
    let reader = Reader::new(&mock.servers, "out");
    front.state().limit = Some((10_000, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE));
    let mappings = ["out", "missing"]
        .map(|topic| to_kafka(topic, &["n"], topic, ""))
        .concat();
    let (node, _extension) = start(&kafka_file(&front.servers, "", &mappings, ""));
    let mut client = connect(node.mqtt(), "sensor").await;
    for number in 0..400 {
        if number % 20 == 0 {
            client.publish("n", &[b'x'; 12_000], AtLeastOnce).await;
        }
        client
            .publish("n", number.to_string().as_bytes(), AtMostOnce)
            .await;
    }
    assert_eq!(reader.numbers(400).len(), 400);
    assert_eq!(connector_metric(&node, "kafka/out", "rejected_total"), 20.0);
    let refused = front
        .state()
        .requests
        .iter()
        .filter(|(_, body)| body.len() > 10_000)
        .count();
    assert!(refused <= 30, "{refused} refused requests");
}

#[tokio::test]
async fn an_idle_connection_may_close_and_only_the_configured_topic_is_requested() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("only-this", 1), ("foreign", 1)]);
    let front = Front::new(&mock);
    let reader = Reader::new(&mock.servers, "only-this");
    let (node, _extension) = start(&kafka_file(
        &front.servers,
        "",
        &to_kafka("out", &["n"], "only-this", ""),
        "",
    ));
    let mut client = connect(node.mqtt(), "sensor").await;
    client.publish("n", b"0", AtLeastOnce).await;
    wait_drained(&node, "kafka/out");
    let before = front.count(front::METADATA);
    assert!(front.disconnect() > 0);
    wait::until("the bridge has probed again", SOON, || {
        (front.count(front::METADATA) > before + 1).then_some(())
    });
    client.publish("n", b"1", AtLeastOnce).await;
    assert_eq!(reader.numbers(2).len(), 2);
    assert_eq!(
        (
            failures_logged(&node, "kafka/out"),
            connector_metric(&node, "kafka/out", "failures_total")
        ),
        (0, 0.0)
    );
    for (key, body) in &front.state().requests {
        assert!(
            [
                front::API_VERSIONS,
                front::METADATA,
                front::INIT_PRODUCER_ID,
                front::PRODUCE
            ]
            .contains(key),
            "API {key}"
        );
        // After the header's tags comes the number of topics plus one. 0 would mean all topics.
        let is_own = body.get(1) == Some(&2) && memchr::memmem::find(body, b"only-this").is_some();
        assert!(
            *key != front::METADATA || body[1] == 1 || is_own,
            "{body:?}"
        );
    }
}

#[tokio::test]
async fn a_message_that_expires_during_an_outage_is_reported_and_not_sent() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("out", 1)]);
    let reader = Reader::new(&mock.servers, "out");
    let (node, _extension) = start(&kafka_file(
        &mock.servers,
        "",
        &to_kafka("out", &["n"], "out", ""),
        "",
    ));
    let mut expired = subscriber(node.mqtt(), "$expired/#").await;
    let mut client = connect(node.mqtt(), "sensor").await;
    wait_running(&node, "kafka/out");
    mock.down();
    // The first is already in the producer when it expires, and the second is still in the queue.
    for payload in ["first", "second"] {
        let mut packet = publish("n", payload.as_bytes(), AtLeastOnce);
        packet.properties.message_expiry_interval = Some(1);
        client.try_publish(packet).await.unwrap();
    }
    client.publish("n", b"lasting", AtLeastOnce).await;
    let mut reports = [expired.message().await, expired.message().await];
    reports.sort_by_key(|report| report.payload.clone());
    for (report, payload) in reports.iter().zip(["first", "second"]) {
        assert_eq!(
            (&report.payload[..], user_property(report, "hmq-exp-origin")),
            (payload.as_bytes(), Some("consumer"))
        );
    }
    mock.up();
    assert_eq!(
        reader.take(1).iter().map(Record::text).collect::<Vec<_>>(),
        ["lasting"]
    );
}

#[tokio::test]
async fn a_full_queue_on_dropped_does_not_feed_itself() {
    let away = format!("127.0.0.1:{}", ports::reserve());
    let small = |id, filter| to_kafka(id, &[filter], id, "<max-queue-size>2</max-queue-size>");
    let (node, _extension) = start(&kafka_file(
        &away,
        "",
        &[small("data", "n"), small("drops", "$dropped/#")].concat(),
        "",
    ));
    let mut dropped = subscriber(node.mqtt(), "$dropped/#").await;
    let mut client = connect(node.mqtt(), "sensor").await;
    for _ in 0..10 {
        client.publish("n", b"x", AtLeastOnce).await;
    }
    for _ in 0..8 {
        assert_eq!(dropped.message().await.topic, "$dropped/n");
    }
    dropped.nothing().await;
    assert_eq!(
        node.metric("troupemq_kafka_queued_messages{mapping=\"drops\"}"),
        2.0
    );
}

#[test]
fn each_reason_why_nothing_arrives_is_one_log_line_and_a_state() {
    let mock = Mock::new(1, &[("out", 1), ("missing", 1)]);
    mock.with(|cluster| {
        cluster
            .topic_error("missing", RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)
            .unwrap()
    });
    let astray = Front::new(&mock);
    let guarded = Front::new(&mock);
    let closed_port = ports::reserve();
    astray.state().advertised_port = closed_port;
    guarded.state().requires_login = true;
    let login = "<authentication><plain><username>bridge</username><password>not-the-password</password></plain></authentication>";
    let closed = format!("127.0.0.1:{closed_port}");
    let cases = [
        ("port", &closed, "", "out", "Connection refused".to_owned()),
        (
            "advertised",
            &astray.servers,
            "",
            "out",
            format!("127.0.0.1:{closed_port}"),
        ),
        (
            "topic",
            &mock.servers,
            "",
            "missing",
            "the Kafka topic missing does not exist".to_owned(),
        ),
        (
            "password",
            &guarded.servers,
            login,
            "out",
            "Invalid username or password".to_owned(),
        ),
    ];
    let nodes = cases.iter().map(|(id, servers, cluster, topic, _)| {
        start(&kafka_file(
            servers,
            cluster,
            &to_kafka(id, &["n"], topic, ""),
            &from_kafka("in", topic, ""),
        ))
    });
    let nodes: Vec<_> = nodes.collect();
    for ((node, _), (id, .., cause)) in nodes.iter().zip(&cases) {
        for connector in [&format!("kafka/{id}"), "kafka/in"] {
            wait_failing(node, connector, cause);
        }
    }
    for ((node, _), (id, .., cause)) in nodes.iter().zip(&cases) {
        let connector = format!("kafka/{id}");
        wait::until("the bridge has retried", SOON, || {
            (connector_metric(node, &connector, "failures_total") > 3.0).then_some(())
        });
        let log = node.stderr();
        assert_eq!(
            (
                failures_logged(node, &connector),
                failures_logged(node, "kafka/in")
            ),
            (1, 1),
            "{log}"
        );
        assert_eq!(
            log.lines().filter(|line| line.contains(cause)).count(),
            2,
            "{log}"
        );
        assert!(
            !format!("{log}{}{:?}", node.stdout(), node.config_check())
                .contains("not-the-password")
        );
    }
}
