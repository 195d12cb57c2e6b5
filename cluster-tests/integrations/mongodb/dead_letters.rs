//! Refused documents, and their replay.

use std::process::Command;

use serde_json::json;
use troupemq_mqtt::QoS;

use super::connector::{self, logged, node_with};
use super::server::{Mongo, STORED};
use super::{numbers, publish_all, watch_dropped};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Options, user_property};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{large, program, script};

const LETTERS: &str = "mqtt-dead-letter";

fn refuse_bad_topic(mongo: &mut Mongo, collection: &str) {
    mongo.eval(&format!(
        "db.create_collection('{collection}', validator={{'topic': {{'$ne': 's/bad'}}}}).name"
    ));
}

fn accept_all(mongo: &mut Mongo, collection: &str) {
    mongo.eval(&format!(
        "db.command('collMod', '{collection}', validator={{}})"
    ));
}

/// Returns the exit status and the first line.
fn replay(node: &Node, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(program());
    command
        .args(["mongodb", "replay", "--config"])
        .arg(node.data().with_file_name("config.xml"))
        .args(arguments);
    let finished = script::run(&mut command, STORED);
    (
        finished.code.unwrap(),
        finished
            .stdout
            .lines()
            .next()
            .unwrap_or(&finished.stderr)
            .to_owned(),
    )
}

#[tokio::test]
async fn a_refused_document_becomes_a_dead_letter_and_can_be_replayed() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    refuse_bad_topic(&mut mongo, "one");
    refuse_bad_topic(&mut mongo, "two");
    let node = node_with(
        mongo.section(
            &[("s/#", "one"), ("s/#", "two")],
            "<id-strategy>payload-field</id-strategy>",
        ) + &api::xml(""),
    );
    publish_all(&node, "s/bad", [r#"{"messageId":"m1"}"#; 2]).await;
    publish_all(&node, "s/good", [r#"{"messageId":"m2"}"#]).await;
    connector::wait_for(&node, "backlog_messages", 0);
    connector::wait_for(&node, "delivered_total", 1);

    assert_eq!(mongo.payloads("one", 1), [r#"{"messageId":"m2"}"#]);
    let letter = mongo.eval("db['mqtt-dead-letter'].find_one({'_id': 'm1'})");
    assert_eq!(
        (&letter["topic"], &letter["_deadLetter"]["collection"]),
        (&json!("s/bad"), &json!("one"))
    );
    assert!(
        letter["_deadLetter"]["reason"]
            .as_str()
            .unwrap()
            .contains("validation")
            && letter["_deadLetter"]["at"]["$date"].is_string()
    );
    assert_eq!(
        mongo.eval(
            "db['mqtt-dead-letter'].distinct('_deadLetter.id', {'_deadLetter.collection': 'two'})"
        ),
        json!(["m1"])
    );
    assert!(logged(&node, "stored a dead letter")[0].contains("failed validation"));
    assert!(connector::health(&node).contains("failed validation"));

    assert_eq!(
        replay(&node, &["--dry-run"]),
        (0, "3 to replay, 0 cannot be replayed".to_owned())
    );
    accept_all(&mut mongo, "two");
    assert_eq!(
        replay(&node, &[]),
        (1, "1 replayed, 1 already stored, 1 remain".to_owned())
    );
    let (status, output) = connector::replay(&node, "mongodb");
    assert!(
        status == 1
            && output.starts_with("0 replayed, 1 remain")
            && output.contains("failed validation"),
        "{output}"
    );
    let destination = Api::of(&node)
        .texts("connectors", "destination")
        .await
        .remove(0);
    assert!(
        destination.starts_with("mongodb://") && destination.contains(".two"),
        "{destination}"
    );
    accept_all(&mut mongo, "one");
    assert_eq!(
        replay(&node, &["--collection", "one"]),
        (0, "1 replayed, 0 already stored, 0 remain".to_owned())
    );
    assert_eq!(mongo.count(LETTERS), 0);
    assert_eq!(mongo.documents("one", 2)[0]["_id"], "m1");
    assert_eq!(
        mongo.eval("db.two.count_documents({'_id': 'm1', '_deadLetter': {'$exists': False}})"),
        1
    );
}

#[tokio::test]
async fn a_message_stays_queued_while_its_dead_letter_is_refused_too() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    refuse_bad_topic(&mut mongo, "c");
    refuse_bad_topic(&mut mongo, LETTERS);
    let node = node_with(mongo.section(&[("s/#", "c")], ""));
    publish_all(&node, "s/bad", ["kept"]).await;
    connector::wait_for(&node, "failing", 1);
    publish_all(&node, "s/good", ["later"]).await;
    assert_eq!(mongo.payloads("c", 1), ["later"]);
    connector::wait_for(&node, "backlog_messages", 1);
    assert!(connector::health(&node).contains("did not take its dead letter"));

    accept_all(&mut mongo, LETTERS);
    assert_eq!(mongo.payloads(LETTERS, 1), ["kept"]);
    connector::wait_for(&node, "backlog_messages", 0);

    publish_all(&node, "s/bad", numbers(0..20)).await;
    connector::wait_for(&node, "backlog_messages", 0);
    connector::wait_for(&node, "failing", 1);
    accept_all(&mut mongo, "c");
    assert_eq!(
        replay(&node, &[]),
        (0, "21 replayed, 0 already stored, 0 remain".to_owned())
    );
    connector::wait_for(&node, "running", 1);
}

#[tokio::test]
async fn a_message_above_the_size_limit_leaves_a_dead_letter_without_payload() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let node = node_with(mongo.section(&[("s/#", "c")], ""));
    let mut watcher = watch_dropped(&node).await;
    watcher.patience = large::LONG;
    let mut client = large::connect(node.mqtt(), &Options::v5("camera")).await;
    for (topic, bytes) in [
        ("s/too-large", 16 * large::MIB),
        ("s/largest", 16 * large::MIB - 1024),
    ] {
        large::publish_large(
            &mut client,
            topic,
            &vec![0xff; bytes].into(),
            QoS::AtLeastOnce,
            false,
        )
        .await;
    }
    let report = watcher.message().await;
    assert_eq!(
        (
            report.payload.len(),
            user_property(&report, "hmq-drop-reason")
        ),
        (16 * large::MIB, Some("Maximum Packet Size Exceeded"))
    );
    connector::wait_for(&node, "backlog_messages", 0);
    assert_eq!(
        mongo.eval("[[d['topic'], len(d['payload'])] for d in db.c.find()]"),
        json!([["s/largest", 16 * large::MIB - 1024]])
    );
    let letter = mongo.documents(LETTERS, 1).remove(0);
    assert_eq!(
        (
            &letter["payload"],
            &letter["_deadLetter"]["omittedPayloadBytes"]["$numberLong"]
        ),
        (&json!(null), &json!("16777216"))
    );
}

#[tokio::test]
async fn later_documents_pass_those_that_wait_for_a_retry() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    refuse_bad_topic(&mut mongo, "c");
    let drain = "<drain><batch-size>2</batch-size><flush-interval-ms>10</flush-interval-ms><retry-delay-ms>600000</retry-delay-ms></drain>";
    let node = node_with(mongo.section(&[("s/#", "c")], drain));
    publish_all(&node, "s/bad", numbers(0..5)).await;
    publish_all(&node, "s/good", numbers(0..20)).await;
    assert_eq!(mongo.payloads("c", 20), numbers(0..20));
    connector::wait_for(&node, "backlog_messages", 5);
    assert_eq!(mongo.count(LETTERS), 0);
}

#[tokio::test]
async fn a_retry_does_not_replace_a_later_document() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    refuse_bad_topic(&mut mongo, "strict");
    let more = "<id-strategy>payload-field</id-strategy><drain><flush-interval-ms>10</flush-interval-ms><max-retries>1000</max-retries></drain>";
    let node = node_with(mongo.section(&[("s/#", "strict"), ("s/#", "lax")], more));
    for topic in ["s/bad", "s/good"] {
        publish_all(&node, topic, [r#"{"messageId":1}"#]).await;
    }
    mongo.documents("strict", 1);
    accept_all(&mut mongo, "strict");
    connector::wait_for(&node, "backlog_messages", 0);
    for (collection, topic) in [("strict", "s/good"), ("lax", "s/good"), (LETTERS, "s/bad")] {
        assert_eq!(
            mongo.documents(collection, 1)[0]["topic"],
            topic,
            "{collection}"
        );
    }
}

#[tokio::test]
async fn a_missing_privilege_for_one_collection_does_not_hold_up_the_others() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::replica_set() else {
        return;
    };
    let failure = "{'failCommands': ['insert'], 'namespace': db.name + '.closed', 'errorCode': 13}";
    mongo.eval(&format!(
        "client.admin.command('configureFailPoint', 'failCommand', mode='alwaysOn', data={failure})"
    ));
    let node = node_with(mongo.section(&[("closed", "closed"), ("open", "open")], ""));
    publish_all(&node, "closed", numbers(0..5)).await;
    connector::wait_for(&node, "failing", 1);
    publish_all(&node, "open", numbers(0..5)).await;
    assert_eq!(mongo.payloads("open", 5), numbers(0..5));
    mongo.eval("client.admin.command('configureFailPoint', 'failCommand', mode='off')");
    assert_eq!(mongo.payloads("closed", 5), numbers(0..5));
    assert_eq!(mongo.count(LETTERS), 0);
}
