//! A server that is down, refuses the login, or loses its answer.

use std::time::Duration;

use troupemq_mqtt::QoS;

use super::connector::{self, logged, node_with};
use super::server::{Mongo, STORED};
use super::{numbers, publish_all, watch_dropped};
use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::permit::{Weight, acquire};
use crate::harness::wait;

#[tokio::test]
async fn the_backlog_of_an_outage_follows_the_buffer_strategy_and_makes_no_dead_letter() {
    let _permit = acquire(Weight::Cluster);
    let Some(mut mongo) = Mongo::own(&[]) else {
        return;
    };
    mongo.kill();
    mongo.use_uri(format!(
        "{}&serverSelectionTimeoutMS=200&heartbeatFrequencyMS=500",
        mongo.uri
    ));
    // A message counts with 160 bytes beside its topic and payload.
    let cases = [
        ("blocking", "<capacity>4</capacity>", 0..10, 0..0),
        (
            "ring",
            "<strategy>ring-buffer</strategy><capacity>4</capacity>",
            6..10,
            0..6,
        ),
        (
            "incoming",
            "<strategy>drop-incoming</strategy><max-bytes>500</max-bytes>",
            0..3,
            3..10,
        ),
        (
            "waiting",
            "<capacity>4</capacity><max-wait-ms>200</max-wait-ms>",
            0..4,
            4..10,
        ),
    ];
    let mut nodes = Vec::new();
    for (collection, buffer, kept, dropped) in cases.clone() {
        let node =
            node_with(mongo.section(&[("t", collection)], &format!("<buffer>{buffer}</buffer>")));
        let mut watcher = watch_dropped(&node).await;
        publish_all(&node, "t", numbers(0..10)).await;
        for expected in numbers(dropped) {
            let report = watcher.message().await;
            assert_eq!(
                (&*report.payload, user_property(&report, "hmq-drop-origin")),
                (expected.as_bytes(), Some("consumer")),
                "{collection}"
            );
        }
        connector::wait_for(&node, "backlog_messages", kept.len() as u64);
        nodes.push(node);
    }
    let node = &nodes[0];
    wait::until("more failures than max-retries", STORED, || {
        (connector::metric(node, "failures_total") > 4).then_some(())
    });
    assert!(
        node.is_up() && connector::health(node).contains("Connection refused"),
        "{}",
        connector::health(node)
    );
    assert_eq!(
        logged(node, "cannot reach a MongoDB primary").len(),
        1,
        "{}",
        node.stderr()
    );

    mongo.start();
    for (collection, _, kept, _) in cases {
        assert_eq!(
            mongo.payloads(collection, kept.len() as u64),
            numbers(kept),
            "{collection}"
        );
    }
    assert_eq!(mongo.count("mqtt-dead-letter"), 0);
}

#[tokio::test]
async fn an_archive_keeps_expired_messages_through_an_outage_and_a_restart() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::own(&[]) else {
        return;
    };
    mongo.kill();
    let mut node = node_with(mongo.section(
        &[("t", "c")],
        "<queue><keep-expired>true</keep-expired></queue>",
    ));
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    for interval_s in [0_u32, 1] {
        let mut packet = publish("t", interval_s.to_string().as_bytes(), QoS::AtLeastOnce);
        packet.properties.message_expiry_interval = Some(interval_s);
        assert!(!client.try_publish(packet).await.unwrap().is_error());
    }
    client.disconnect().await;
    node.kill();
    node.start();
    // The first failure takes the 3 s of the server selection, in which both messages expire.
    wait::until("a failure", STORED, || {
        (connector::metric(&node, "failures_total") > 0).then_some(())
    });
    mongo.start();
    assert_eq!(mongo.payloads("c", 2), ["0", "1"]);
    let lifetimes = mongo
        .eval("sorted((d['mqtt5']['expiresAt'] - d['receivedAt']).seconds for d in db.c.find())");
    assert_eq!(lifetimes, serde_json::json!([0, 1]));
}

#[tokio::test]
async fn a_wrong_password_is_logged_once_and_never_printed() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::own(&["--auth"]) else {
        return;
    };
    let port = mongo.port();
    mongo.eval("client.admin.command('createUser', 'ann', pwd='first', roles=['root'])");
    mongo.use_uri(format!("mongodb://ann:hunter2@127.0.0.1:{port}"));
    let node = node_with(mongo.section(&[("t", "c")], ""));
    publish_all(&node, "t", ["waits"]).await;
    wait::until("several failures", STORED, || {
        (connector::metric(&node, "failures_total") > 2).then_some(())
    });
    assert_eq!(
        logged(&node, "MongoDB authentication failed").len(),
        1,
        "{}",
        node.stderr()
    );
    let shown = [
        node.stderr(),
        node.stdout(),
        node.config_check().stdout,
        connector::health(&node),
    ];
    assert!(
        shown[3].contains("authentication failed")
            && shown.iter().all(|text| !text.contains("hunter2")),
        "{shown:?}"
    );

    mongo.use_uri(format!("mongodb://ann:first@127.0.0.1:{port}"));
    mongo.eval("client.admin.command('updateUser', 'ann', pwd='hunter2')");
    mongo.use_uri(format!("mongodb://ann:hunter2@127.0.0.1:{port}"));
    assert_eq!(mongo.payloads("c", 1), ["waits"]);

    mongo.eval("client.admin.command('updateUser', 'ann', roles=['readAnyDatabase'])");
    publish_all(&node, "t", ["private"]).await;
    wait::until("the missing privilege is shown", STORED, || {
        connector::health(&node)
            .contains("not authorized")
            .then_some(())
    });
    assert!(!connector::health(&node).contains("private") && !node.stderr().contains("private"));
}

#[tokio::test]
async fn a_write_waits_for_majority_and_journal_and_its_repetition_adds_nothing() {
    let _permit = acquire(Weight::Node);
    let Some(mut mongo) = Mongo::replica_set() else {
        return;
    };
    mongo.eval("db.command('profile', 2)");
    // The server stores the documents, and then reports an error.
    let failure =
        "{'failCommands': ['insert'], 'writeConcernError': {'code': 64, 'errmsg': 'timed out'}}";
    mongo.eval(&format!(
        "client.admin.command('configureFailPoint', 'failCommand', mode={{'times': 2}}, data={failure})"
    ));
    mongo.use_uri(format!("{}&journal=false", mongo.uri));
    let node = node_with(mongo.section(&[("t", "c")], ""));
    publish_all(&node, "t", numbers(0..20)).await;
    connector::wait_for(&node, "delivered_total", 20);
    assert_eq!(mongo.payloads("c", 20), numbers(0..20));
    assert!(node.metric("troupemq_mongodb_duplicates_total") > 0.0);
    let concerns = mongo.eval(
        "list({(p['command']['writeConcern']['w'], p['command']['writeConcern']['j']) for p in db.system.profile.find({'op': 'insert'})})",
    );
    assert_eq!(concerns, serde_json::json!([["majority", true]]));
}

#[tokio::test]
async fn without_the_secondary_beside_an_arbiter_w_1_continues_and_the_default_names_the_cause() {
    let _permit = acquire(Weight::Cluster);
    let member = || Mongo::own(&["--replSet", "psa"]);
    let (Some(mut primary), Some(mut secondary), Some(arbiter)) = (member(), member(), member())
    else {
        return;
    };
    let members = serde_json::json!([
        { "_id": 0, "host": format!("127.0.0.1:{}", primary.port()) },
        { "_id": 1, "host": format!("127.0.0.1:{}", secondary.port()), "priority": 0 },
        { "_id": 2, "host": format!("127.0.0.1:{}", arbiter.port()), "arbiterOnly": 1 },
    ]);
    primary.eval(&format!(
        "client.admin.command('replSetInitiate', {{'_id': 'psa', 'members': {members}}})['ok']"
    ));
    wait::until("the first member is primary", STORED, || {
        (primary.eval("client.admin.command('hello')['isWritablePrimary']") == true).then_some(())
    });
    secondary.kill();

    let waiting = node_with(primary.section(&[("t", "majority")], ""));
    primary.use_uri(format!("{}&w=1", primary.uri));
    let continuing = node_with(primary.section(&[("t", "one")], ""));
    for node in [&waiting, &continuing] {
        publish_all(node, "t", numbers(0..20)).await;
    }
    connector::wait_for(&continuing, "delivered_total", 20);
    assert_eq!(primary.payloads("one", 20), numbers(0..20));
    wait::until("the cause is shown", Duration::from_secs(20), || {
        connector::health(&waiting)
            .contains("did not confirm the write on enough members")
            .then_some(())
    });
    assert_eq!(connector::metric(&waiting, "backlog_messages"), 20);
}
