//! Tests of shared subscriptions whose members have different `deny` rules in a Mosquitto ACL.

use std::net::SocketAddr;
use std::path::Path;

use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::numbered::send;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, wait_balanced};
use crate::harness::{SOON, wait};

const GROUP: &str = "$share/workers/jobs/+";
/// Anonymous clients may read everything.
const ACL: &str = "topic #\ntopic read $dropped/#\nuser narrow\ntopic jobs/1\nuser worker\ntopic #\ntopic deny jobs/secret\n";

fn access(acl: &Path) -> String {
    std::fs::write(acl, ACL).unwrap();
    let policy = format!(
        "<acl-file>{}</acl-file><allow-anonymous>true</allow-anonymous>",
        acl.display()
    );
    format!("<mosquitto-access><policy>{policy}</policy></mosquitto-access>")
}

async fn subscribed(address: SocketAddr, options: &Options, filter: &str, qos: QoS) -> Client {
    let mut client = Client::connect(address, options).await;
    assert!(!client.subscribe(filter, qos).await.is_error(), "{filter}");
    client
}

async fn assert_dropped(watcher: &mut Client, payload: &str) {
    let report = watcher.message().await;
    assert_eq!(&*report.payload, payload.as_bytes());
    assert_eq!(
        user_property(&report, "hmq-drop-reason"),
        Some("Permission Withdrawn")
    );
}

async fn members_get_only_authorized_messages([first, second, third]: [SocketAddr; 3]) {
    let mut publisher = Client::connect(third, &Options::v5("publisher")).await;
    let mut watcher = subscribed(
        third,
        &Options::v5("watcher"),
        "$dropped/#",
        QoS::AtLeastOnce,
    )
    .await;
    let mut narrow = Client::connect(first, &Options::v5("narrow").username("narrow")).await;
    assert_eq!(
        narrow.subscribe(GROUP, QoS::AtLeastOnce).await,
        ReasonCode::NotAuthorized
    );
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        for persistent in [false, true] {
            let options = |name: &str| {
                let options = Options::v5(&format!("{name}-{qos:?}-{persistent}"));
                if persistent {
                    options.persistent()
                } else {
                    options
                }
            };
            let mut worker =
                subscribed(first, &options("worker").username("worker"), GROUP, qos).await;
            publisher.publish("jobs/secret", b"no reader", qos).await;
            publisher.publish("jobs/1", b"open", qos).await;
            assert_eq!(worker.text().await, "open");
            assert_dropped(&mut watcher, "no reader").await;

            let mut reader = subscribed(second, &options("reader"), GROUP, qos).await;
            for number in 0..4 {
                publisher
                    .publish("jobs/secret", number.to_string().as_bytes(), qos)
                    .await;
                assert_eq!(
                    reader.text().await,
                    number.to_string(),
                    "{qos:?} {persistent}"
                );
            }
            for mut member in [worker, reader] {
                member.unsubscribe(GROUP).await;
                assert!(member.session.inbox.is_empty());
                member.disconnect().await;
            }
        }
    }
    watcher.nothing().await;
}

#[tokio::test]
async fn members_get_only_authorized_messages_on_one_node() {
    let _permit = acquire(Weight::Node);
    let folder = tempfile::tempdir().unwrap();
    let node = Node::ready(Config {
        more: access(&folder.path().join("acl")),
        ..Config::default()
    });
    members_get_only_authorized_messages([node.mqtt(); 3]).await;
}

#[tokio::test]
async fn members_get_only_authorized_messages_on_three_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let more = access(&folder.path().join("acl"));
    let trio = Trio::ready_with(Weight::Cluster, |config| config.more.clone_from(&more));
    wait_balanced(&trio);
    members_get_only_authorized_messages([0, 1, 2].map(|index| trio.mqtt(index))).await;
}

#[tokio::test]
async fn messages_for_an_offline_member_take_at_most_half_of_the_queue() {
    let _permit = acquire(Weight::Node);
    for strategy in ["discard", "discard-oldest"] {
        let folder = tempfile::tempdir().unwrap();
        let mqtt = format!(
            "<queued-messages><max-queue-size>8</max-queue-size><strategy>{strategy}</strategy></queued-messages>"
        );
        let node = Node::ready(Config {
            mqtt,
            more: access(&folder.path().join("acl")),
            ..Config::default()
        });
        let mut watcher = subscribed(
            node.mqtt(),
            &Options::v5("watcher"),
            "$dropped/#",
            QoS::AtLeastOnce,
        )
        .await;
        let offline = Options::v5("reader").persistent();
        subscribed(node.mqtt(), &offline, GROUP, QoS::AtLeastOnce)
            .await
            .disconnect()
            .await;
        let mut worker = subscribed(
            node.mqtt(),
            &Options::v5("worker").username("worker"),
            GROUP,
            QoS::AtLeastOnce,
        )
        .await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        for number in 0..10 {
            publisher
                .publish(
                    "jobs/secret",
                    number.to_string().as_bytes(),
                    QoS::AtLeastOnce,
                )
                .await;
            publisher.publish("jobs/1", b"open", QoS::AtLeastOnce).await;
            assert_eq!(worker.text().await, "open");
            worker.ping().await;
            if number >= 4 {
                assert_dropped(&mut watcher, &(number - 4).to_string()).await;
            }
        }
        let mut reader = Client::connect(node.mqtt(), &offline).await;
        for number in 6..10 {
            assert_eq!(reader.text().await, number.to_string(), "{strategy}");
        }
    }
}

const SECRETS: usize = 1_600;
const WITHDRAWN: &str = "troupemq_messages_removed_total{reason=\"permission-withdrawn\"}";

/// Leaves more messages for an offline member than the dispatcher keeps in memory. Returns a member
/// that may not read them, and their publisher.
async fn leave_secrets(node: &Node, offline: &Options) -> (Client, Client) {
    let qos = QoS::AtLeastOnce;
    let reader = subscribed(node.mqtt(), offline, GROUP, qos).await;
    reader.disconnect().await;
    let options = Options::v5("worker").username("worker");
    let mut worker = subscribed(node.mqtt(), &options, GROUP, qos).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    for first in (0..SECRETS).step_by(200) {
        send(&mut publisher, "jobs/secret", first..first + 200, None).await;
        publisher.publish("jobs/1", b"open", qos).await;
        assert_eq!(worker.text().await, "open");
    }
    worker.ping().await;
    (worker, publisher)
}

#[tokio::test]
async fn an_unlimited_queue_keeps_all_messages_for_an_offline_member_and_serves_the_others() {
    let _permit = acquire(Weight::Node);
    let keyed = "<shared-subscriptions><strategy>hash_topic</strategy></shared-subscriptions>";
    for mqtt in ["", keyed] {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::ready(Config {
            mqtt: mqtt.to_owned(),
            more: access(&folder.path().join("acl")),
            ..Config::default()
        });
        let offline = Options::v5("reader").persistent();
        let (mut worker, mut publisher) = leave_secrets(&node, &offline).await;
        // A new member that may not read them gets the next message.
        worker.unsubscribe(GROUP).await;
        let options = Options::v5("successor").username("worker");
        let mut successor = subscribed(node.mqtt(), &options, GROUP, QoS::AtLeastOnce).await;
        publisher.publish("jobs/1", b"next", QoS::AtLeastOnce).await;
        assert_eq!(successor.text().await, "next");
        successor.ping().await;

        let mut reader = Client::connect(node.mqtt(), &offline).await;
        send(&mut publisher, "jobs/secret", SECRETS..SECRETS + 100, None).await;
        for number in 0..SECRETS + 100 {
            assert_eq!(reader.text().await.parse(), Ok(number), "{mqtt}");
        }
        reader.nothing().await;
    }
}

#[tokio::test]
async fn messages_for_an_offline_member_are_dropped_when_its_session_ends() {
    let _permit = acquire(Weight::Node);
    let folder = tempfile::tempdir().unwrap();
    let node = Node::ready(Config {
        more: access(&folder.path().join("acl")),
        ..Config::default()
    });
    let offline = Options::v5("reader").persistent();
    let _clients = leave_secrets(&node, &offline).await;
    let _clean = Client::connect(node.mqtt(), &Options::v5("reader").clean_start(true)).await;
    wait::until("all messages are dropped", 2 * SOON, || {
        (node.metric(WITHDRAWN) == SECRETS as f64).then_some(())
    });
}

#[tokio::test]
async fn a_reload_that_narrows_the_rules_applies_to_waiting_messages() {
    let _permit = acquire(Weight::Node);
    let folder = tempfile::tempdir().unwrap();
    let acl = folder.path().join("acl");
    let mut node = Node::new(Config {
        more: access(&acl),
        ..Config::default()
    });
    node.log = Some("info");
    node.start();
    let mut watcher = subscribed(
        node.mqtt(),
        &Options::v5("watcher"),
        "$dropped/#",
        QoS::AtLeastOnce,
    )
    .await;
    let options = Options::v5("worker")
        .username("worker")
        .manual_ack()
        .receive_maximum(1);
    let mut worker = subscribed(node.mqtt(), &options, GROUP, QoS::AtLeastOnce).await;
    // The message of this subscription fills the window, so the group's messages wait in the
    // broker.
    worker.subscribe("first", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publisher.publish("first", b"first", QoS::AtLeastOnce).await;
    let first = worker.message().await;
    publisher
        .publish("jobs/2", b"denied later", QoS::AtLeastOnce)
        .await;
    publisher.publish("jobs/1", b"open", QoS::AtLeastOnce).await;

    let next = folder.path().join("next");
    std::fs::write(&next, format!("{ACL}topic deny jobs/2\n")).unwrap();
    std::fs::rename(next, &acl).unwrap();
    wait::until("the ACL is reloaded", SOON, || {
        node.stderr()
            .contains("reloaded the password")
            .then_some(())
    });
    // The log line precedes the turn in which the connection takes the new rules.
    worker.ping().await;
    worker.puback(&first).await;
    let open = worker.message().await;
    assert_eq!(open.topic, "jobs/1");
    worker.puback(&open).await;
    assert_dropped(&mut watcher, "denied later").await;
}
