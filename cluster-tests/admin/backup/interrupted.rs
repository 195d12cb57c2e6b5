//! A node that fails during or after a restore.

use serde_json::json;
use troupemq_mqtt::QoS;

use super::api::{self, BACKUPS, lone_node, with_api};
use super::{leave_subscribed, resume, texts};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::integrations::mongodb::{numbers, publish_all};

/// The disk reserve holds the restore until the node is killed.
#[tokio::test]
async fn a_killed_restore_is_shown_as_interrupted_until_the_next_completes_it() {
    const RESERVE: &str = "<resources><disk-reserve>1000000GiB</disk-reserve></resources>";
    let _permit = acquire(Weight::Node);
    let mut node = lone_node(|_| {});
    leave_subscribed(node.mqtt(), "device", "t").await;
    publish_all(&node, "t", numbers(0..3)).await;
    let transient =
        Client::connect(node.mqtt(), &Options::v5("transient").will("t", "will", 0)).await;
    let backup = api::create(&node);
    let id = api::id_of(&backup);
    transient.disconnect().await;
    assert_eq!(
        api::request(&node, "DELETE", "/api/v1/mqtt/clients/device", b"").0,
        204
    );
    node.stop();
    node.config.more += RESERVE;
    node.start();
    let mut probe = Client::connect(node.mqtt(), &Options::v5("probe")).await;
    let is_refused = async || {
        probe
            .publish_retained("probe", b"x", QoS::AtLeastOnce)
            .await
            .is_error()
            .then_some(())
    };
    wait::until_async("the reserve is in effect", SOON, is_refused).await;

    let waiting = api::command(&node, &["restore", id]);
    wait::until("the restore has begun", SOON, || {
        let backup = api::json(&node, "GET", &format!("{BACKUPS}/{id}"), b"", 200)["backup"].take();
        (backup["progress"]["phase"] == "RESTORING").then_some(())
    });
    node.kill();
    assert_eq!(waiting.finish(SOON).code, Some(1));
    node.config.more = node.config.more.replace(RESERVE, "");
    node.start();
    let shown = api::finished(&node, id);
    assert!(
        shown["state"] == "RESTORE_FAILED"
            && shown["failReason"]
                .as_str()
                .unwrap()
                .contains("interrupted"),
        "{shown}"
    );
    let listed = api::command(&node, &["list"]).finish(SOON).stdout;
    assert!(
        listed.contains("restore failed") && listed.contains("interrupted"),
        "{listed}"
    );

    assert_eq!(api::restore(&node, &backup)["restored"], backup["contents"]);
    node.kill();
    node.start();
    assert_eq!(api::finished(&node, id)["state"], "RESTORE_COMPLETED");
    assert_eq!(
        api::restore(&node, &backup)["skipped"],
        backup["contents"],
        "the Will is not published again"
    );
    assert_eq!(
        texts(&mut resume(node.mqtt(), "device").await, 4).await,
        ["0", "1", "2", "will"]
    );
}

#[test]
fn the_list_names_a_node_whose_backups_it_lacks() {
    let mut trio = Trio::ready_with(Weight::Cluster, with_api);
    let backup = api::create(&trio.nodes[0]);
    trio.nodes[0].kill();
    assert_eq!(
        api::json(&trio.nodes[1], "GET", BACKUPS, b"", 200),
        json!({ "items": [], "missingNodes": ["node1"] })
    );
    assert_eq!(
        api::command(&trio.nodes[1], &["list"]).finish(SOON).stdout,
        "no backups on the nodes that answered\n"
    );
    api::json(
        &trio.nodes[1],
        "GET",
        &format!("{BACKUPS}/{}", api::id_of(&backup)),
        b"",
        503,
    );
}
