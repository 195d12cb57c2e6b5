//! Connections that break during COMMIT, and a crash of the server right after it.

use troupemq_mqtt::QoS;

use super::relay::Relay;
use super::server::Postgres;
use super::{publish_each, section, sink};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::{self, node_with};

#[tokio::test]
async fn a_connection_that_breaks_during_commit_leaves_one_row_for_each_message() {
    let _permit = acquire(Weight::Node);
    let Some(mut postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(
        "CREATE TABLE t (id serial, payload bytea CHECK (payload <> 'refused')); GRANT ALL ON t, t_id_seq TO broker",
    );
    postgres.kill();
    // With these, a crash loses the last commits unless the sink asks for a flush.
    postgres
        .settings
        .extend(["synchronous_commit=off", "wal_writer_delay=10s"].map(String::from));
    postgres.start();
    let relay = Relay::to(&postgres);
    let mut node = node_with(section(
        &relay.url,
        &sink("t", "t", &[("payload", "${payload}")]),
    ));
    let mut expected = Vec::new();

    for case in ["commit lost", "answer lost", "commit late", "node killed"] {
        relay.stop_commit_of(case);
        publish_each(&node, [("t", case)]).await;
        let held = relay.stopped();
        // The repeated batch also has a new message.
        publish_each(&node, [("t", "next")]).await;
        assert_eq!(postgres.payloads("t", 0), expected, "{case}");
        match case {
            "commit lost" => {}
            "commit late" => {
                held.close_client();
                postgres.wait_for_blocked_sink();
                held.commit();
            }
            _ => {
                held.commit();
                postgres.payloads("t", expected.len() + 1);
            }
        }
        if case == "node killed" {
            node.kill();
            node.start();
        }
        drop(held);
        expected.extend([case, "next"]);
        postgres.payloads("t", expected.len());
        connector::wait_for(&node, "backlog_messages", 0);
        assert_eq!(postgres.payloads("t", 0), expected, "{case}");
    }

    relay.stop_commit_of("refused");
    publish_each(&node, [("t", "refused")]).await;
    let held = relay.stopped();
    held.commit();
    postgres.payloads("troupemq_dead_letters", 1);
    node.kill();
    drop(held);
    node.start();
    publish_each(&node, [("t", "last")]).await;
    expected.push("last");
    postgres.payloads("t", expected.len());
    connector::wait_for(&node, "backlog_messages", 0);
    postgres.kill();
    postgres.start();
    assert_eq!(postgres.payloads("t", 0), expected);
    assert_eq!(postgres.payloads("troupemq_dead_letters", 0), ["refused"]);
    let counter = r#"troupemq_connector_left_out_total{connector="postgresql-t",kind="postgresql",reason="dead_letter"}"#;
    assert_eq!(node.metric(counter) as u64, 1);
}

#[tokio::test]
async fn a_message_without_a_row_or_a_dead_letter_is_reported_although_the_node_dies_during_commit()
{
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(
        "CREATE TABLE t (id serial, payload bytea CHECK (payload <> 'refused')); GRANT ALL ON t, t_id_seq TO broker;
         CREATE TABLE troupemq_dead_letters ()",
    );
    let relay = Relay::to(&postgres);
    let mut node = node_with(section(
        &relay.url,
        &sink("t", "t", &[("payload", "${payload}")]),
    ));
    let options = Options::v5("watcher").persistent();
    let mut watcher = Client::connect(node.mqtt(), &options).await;
    watcher.subscribe("$dropped/#", QoS::AtLeastOnce).await;
    watcher.disconnect().await;

    relay.stop_commit_of("refused");
    publish_each(&node, [("t/lost", "refused")]).await;
    let held = relay.stopped();
    node.kill();
    held.commit();
    postgres.rows(
        "SELECT queue FROM troupemq_positions WHERE last_position > 0",
        1,
    );
    drop(held);
    node.start();

    let report = Client::connect(node.mqtt(), &options).await.message().await;
    assert_eq!(&*report.topic, "$dropped/t/lost");
    assert_eq!(
        user_property(&report, "troupemq-drop-detail"),
        Some("the row was refused, and troupemq_dead_letters could not take it")
    );
}
