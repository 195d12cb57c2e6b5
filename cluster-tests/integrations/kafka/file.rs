//! The Kafka file at a start and at a reload.

use super::servers::{Mock, Reader};
use super::support::{Counter, connector_metric, wait_logged, wait_running};
use super::{extension, kafka_file, start, to_kafka};
use crate::harness::config::Config;
use crate::harness::script::interop_skipped;
use crate::harness::{SOON, wait};

#[test]
fn a_faulty_file_stops_the_start_unless_it_is_disabled() {
    let extension = extension(&kafka_file(
        "127.0.0.1:1",
        "",
        &to_kafka("out", &["a/#/b"], "out", ""),
        "",
    ));
    let mut node = extension.node(Config::default());
    let place = "conf/config.xml:3: <mqtt-to-kafka-mappings/mqtt-to-kafka-mapping/mqtt-topic-filters/mqtt-topic-filter>";
    let refusal = node.refused().stderr;
    assert!(refusal.contains(place), "{refusal}");
    assert!(node.config_check().stderr.contains(place));
    std::fs::write(extension.folder.join("DISABLED"), "").unwrap();
    node.start();
    assert!(!node.metrics().keys().any(|name| name.contains("kafka")));
}

#[test]
fn a_reload_under_load_removes_and_changes_mappings_without_a_loss() {
    if interop_skipped("Kafka") {
        return;
    }
    let mock = Mock::new(1, &[("out", 1)]);
    let reader = Reader::new(&mock.servers, "out");
    let file = |mappings: &[String]| kafka_file(&mock.servers, "", &mappings.concat(), "");
    let kept = to_kafka("kept", &["n"], "out", "");
    let removed = to_kafka("removed", &["n"], "out", "<record-key>none</record-key>");
    let (mut node, extension) = start(&file(&[kept.clone(), removed]));
    let counter = Counter::start(vec![node.mqtt()], "n");
    counter.advance(20);
    let mut reload = |text: &str| {
        extension.write(text);
        node.signal(rustix::process::Signal::HUP);
    };
    reload(&file(&[kept]));
    wait::until("the removed mapping is gone", SOON, || {
        (!node.metrics().keys().any(|name| {
            name.split_once('{')
                .is_some_and(|(_, labels)| labels.contains("removed"))
        }))
        .then_some(())
    });
    extension.write("<kafka-configuration>");
    wait_logged(&node, "the previous settings stay in effect");
    counter.advance(20);
    // Without a signal.
    extension.write(&file(&[to_kafka(
        "kept",
        &["n", "more"],
        "out",
        "<max-queue-size>500000</max-queue-size>",
    )]));
    let is_changed =
        || connector_metric(&node, "kafka/kept", "backlog_limit_messages") == 500_000.0;
    wait::until("the change is in effect", SOON, || {
        is_changed().then_some(())
    });
    wait_running(&node, "kafka/kept");
    counter.advance(20);
    let expected: Vec<String> = (0..counter.finish())
        .map(|number| number.to_string())
        .collect();
    let records = reader.until("the last number", |records| {
        records.last().map(|record| record.text()) == expected.last().map(String::as_str)
    });
    assert_eq!(
        records
            .iter()
            .filter(|record| record.key.is_some())
            .map(|record| record.text())
            .collect::<Vec<_>>(),
        expected
    );
}
