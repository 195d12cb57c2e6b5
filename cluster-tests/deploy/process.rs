//! Tests of the log output, file modes and signals of a node.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::storage::disk::{consumer, create_session, drain, payload, tree};

fn wait_for_log(node: &Node, text: &str) -> String {
    wait::until(&format!("the log has `{text}`"), SOON, || {
        Some(node.stderr()).filter(|log| log.contains(text))
    })
}

#[tokio::test]
async fn sighup_is_logged_and_disconnects_no_client() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let mut client = Client::connect(node.mqtt(), &Options::v5("client")).await;
    node.signal(Signal::HUP);
    wait_for_log(&node, "received SIGHUP");
    client.ping().await;
    client.disconnect().await;
    assert!(node.stop().success());
}

#[tokio::test]
async fn a_client_id_cannot_forge_a_log_line() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        mqtt: "<queued-messages><max-queue-size>10</max-queue-size></queued-messages>".to_owned(),
        more: "<security><utf8-validation><enabled>false</enabled></utf8-validation></security>"
            .to_owned(),
        ..Config::default()
    });
    let mut client = Client::connect(
        node.mqtt(),
        &consumer("a\nERROR forged\x1b[31m\u{202e}\u{2028}"),
    )
    .await;
    client.subscribe("topic", QoS::AtLeastOnce).await;
    client.disconnect().await;
    // A nearly full queue is logged with its owner.
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for _ in 0..10 {
        publisher.publish("topic", b"x", QoS::AtLeastOnce).await;
    }
    let log = wait_for_log(&node, "forged");
    assert!(
        log.contains(r"a\nERROR forged\u{1b}[31m\u{202e}\u{2028}"),
        "{log:?}"
    );
}

#[tokio::test]
async fn a_background_failure_of_the_engine_is_logged_and_stops_the_node() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    create_session(node.mqtt(), "queue").await;
    assert!(
        !node.stderr().contains("fjall") && !node.stderr().contains("lsm_tree"),
        "{}",
        node.stderr()
    );
    // The next memtable flush fails. It follows when the node is idle again.
    let is_of_shard = |path: &PathBuf| path.ends_with("tables") && !path.ends_with("0/tables");
    tree(&node.data().join("state/keyspaces"))
        .into_iter()
        .filter(is_of_shard)
        .for_each(|path| fs::remove_dir_all(path).unwrap());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..40 {
        // The state has its own copy of a retained message.
        let mut message = publish(
            &format!("retained/{number}"),
            &payload(number, 40_000),
            QoS::AtLeastOnce,
        );
        message.retain = true;
        if publisher.try_publish(message).await.is_err() {
            break;
        }
    }
    assert_eq!(node.wait_ended().code(), Some(1));
    let log = node.stderr();
    assert!(
        log.lines().any(
            |line| line.contains("ERROR fjall::") && line.contains("No such file or directory")
        ),
        "{log}"
    );
    assert!(
        log.lines().last().unwrap().contains("start the node again"),
        "{log}"
    );
}

fn open_to_others(data: &Path) -> Vec<PathBuf> {
    let is_open = |path: &PathBuf| {
        fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o007 != 0)
    };
    tree(data).into_iter().filter(is_open).collect()
}

#[tokio::test]
async fn other_users_cannot_read_a_new_or_an_existing_data_directory() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config::default());
    node.within = ["sh", "-c", "umask 022 && exec \"$0\" \"$@\""]
        .map(str::to_owned)
        .into();
    node.start();
    create_session(node.mqtt(), "queue").await;
    Client::connect(node.mqtt(), &Options::v5("publisher"))
        .await
        .publish("queue", &payload(0, 200_000), QoS::AtLeastOnce)
        .await;
    assert!(node.stop().success());
    assert_eq!(open_to_others(&node.data()), Vec::<PathBuf>::new());
    // The modes of commit 5cd2421.
    for path in tree(&node.data())
        .into_iter()
        .filter(|path| !path.starts_with(node.data().join("log")))
    {
        fs::set_permissions(
            &path,
            Permissions::from_mode(if path.is_dir() { 0o755 } else { 0o644 }),
        )
        .unwrap();
    }
    node.start();
    assert_eq!(open_to_others(&node.data()), Vec::<PathBuf>::new());
    drain(node.mqtt(), "queue", 0..1, 200_000).await;
}
