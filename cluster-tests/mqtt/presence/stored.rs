//! The data directory and the backup of the first build with presence are served.

use std::fs;

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::enable;
use super::subscriber::Subscriber;
use super::table::sessions;
use crate::admin::backup::api as backups;
use crate::cluster::upgrade::{fixture, pack, unpack};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const FIXTURE: &str = "record-5";
const BACKUP: &str = "cluster.backup";
const STATES: &str = "states.json";

fn lasting(client_id: &str) -> Options {
    Options::v5(client_id).clean_start(false).expiry(u32::MAX)
}

/// The last state of `parked` and of `gone` that the subscriber has read.
fn last_states(subscriber: &Subscriber) -> Value {
    let last = |id: &str| {
        subscriber
            .states
            .iter()
            .rfind(|state| state.client_id == id)
            .map(|state| state.json.clone())
    };
    json!({"parked": last("parked"), "gone": last("gone")})
}

#[tokio::test]
async fn the_directory_and_the_backup_of_record_format_5_are_served() {
    let _permit = acquire(Weight::Node);
    let written: Value =
        serde_json::from_slice(&fs::read(fixture(FIXTURE).join(STATES)).unwrap()).unwrap();
    let mut config = Config::default();
    enable(&mut config);
    let mut old = Node::new(config);
    unpack(FIXTURE, &old);
    old.start();
    let mut backend = Subscriber::new(
        Client::connect(old.mqtt(), &lasting("backend")).await,
        Default::default(),
    );
    backend.read_first_part().await;
    assert_eq!(
        last_states(&backend),
        written,
        "a resumed subscriber gets the stored session and the ended one"
    );
    let _parked = Client::connect(old.mqtt(), &lasting("parked")).await;
    assert_eq!(backend.changes(1).await, ["parked connected"]);

    let empty = backups::lone_node(enable);
    backups::restore(
        &empty,
        &backups::upload(&empty, &fs::read(fixture(FIXTURE).join(BACKUP)).unwrap()),
    );
    let restored = Subscriber::start(empty.mqtt(), &Options::v5("new"), AtLeastOnce).await;
    assert_eq!(
        restored.table.sessions(),
        sessions(&[("backend", false), ("new", true), ("parked", false)])
    );
}

#[tokio::test]
#[ignore = "makes cluster-tests/fixtures"]
async fn make_the_fixture() {
    let folder = fixture(FIXTURE);
    fs::create_dir(&folder).expect("fixtures are never regenerated");
    let mut node = backups::lone_node(enable);
    let mut backend = Subscriber::start(node.mqtt(), &lasting("backend"), AtLeastOnce).await;
    Client::connect(node.mqtt(), &lasting("parked"))
        .await
        .disconnect()
        .await;
    Client::connect(node.mqtt(), &Options::v5("gone"))
        .await
        .disconnect()
        .await;
    backend.changes(4).await;
    fs::write(
        folder.join(STATES),
        format!("{:#}\n", last_states(&backend)),
    )
    .unwrap();
    backend.leave().await;
    fs::write(
        folder.join(BACKUP),
        backups::download(&node, &backups::create(&node)),
    )
    .unwrap();
    assert!(node.stop().success());
    fs::remove_dir_all(node.data().join("backup")).unwrap();
    pack(&node, &folder);
}
