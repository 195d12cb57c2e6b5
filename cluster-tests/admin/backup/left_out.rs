//! Items that a restore cannot simply add: it keeps them waiting, or names them.

use serde_json::json;
use troupemq_mqtt::QoS;

use super::api::{self, BACKUPS, lone_node};
use super::{leave_subscribed, left_out, persistent, resume, texts};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, ports, wait};
use crate::integrations::mongodb::{connector, numbers, publish_all};

#[tokio::test]
async fn the_queue_of_a_shared_subscription_waits_for_its_first_member() {
    const GROUPS: &str = "/api/v1/mqtt/shared-subscriptions";
    let _permit = acquire(Weight::Cluster);
    let old = lone_node(|_| {});
    let mut new = lone_node(|_| {});
    let mut stalled = Client::connect(old.mqtt(), &Options::v5("worker").manual_ack()).await;
    stalled.subscribe("$share/g/jobs", QoS::AtLeastOnce).await;
    publish_all(&old, "jobs", numbers(0..100)).await;
    let backup = api::upload(&new, &api::download(&old, &api::create(&old)));
    assert_eq!(
        api::restore(&new, &backup)["restored"]["queuedMessages"],
        100
    );
    new.kill();
    new.start();
    assert_eq!(
        api::restore(&new, &backup)["skipped"]["queuedMessages"],
        100
    );
    let listed = api::json(&new, "GET", GROUPS, b"", 200)["items"][0].take();
    assert_eq!(
        [&listed["memberCount"], &listed["messageQueueSize"]],
        [0, 100]
    );

    let mut worker = Client::connect(new.mqtt(), &Options::v5("worker")).await;
    worker.subscribe("$share/g/jobs", QoS::AtLeastOnce).await;
    assert_eq!(texts(&mut worker, 100).await, numbers(0..100));
    worker.unsubscribe("$share/g/jobs").await;
    wait::until("the group ends", SOON, || {
        (api::json(&new, "GET", GROUPS, b"", 200)["items"] == json!([])).then_some(())
    });
}

#[tokio::test]
async fn data_skipped_for_a_clean_session_is_listed_until_it_is_restored() {
    let _permit = acquire(Weight::Node);
    let mut node = lone_node(|_| {});
    leave_subscribed(node.mqtt(), "device", "t").await;
    publish_all(&node, "t", numbers(0..3)).await;
    let backup = api::create(&node);
    let _clean = Client::connect(node.mqtt(), &Options::v5("device")).await;

    let command = api::command(&node, &["restore", api::id_of(&backup)]).finish(SOON);
    assert!(
        command.code == Some(1)
            && command
                .stdout
                .contains("left out: queued message (3): the client is"),
        "{command:?}"
    );
    let expected = json!([
        ["SESSION", "NO_SESSION", 1, ["device"]],
        ["SUBSCRIPTION", "NO_SESSION", 1, ["device: t"]],
        ["QUEUED_MESSAGE", "NO_SESSION", 3, ["device"]],
    ]);
    let before = api::finished(&node, api::id_of(&backup));
    assert_eq!(
        (&before["state"], left_out(&before)),
        (&json!("RESTORE_FAILED"), expected)
    );
    assert_eq!(before["skipped"]["queuedMessages"], 0);
    node.kill();
    node.start();
    assert_eq!(
        api::json(&node, "GET", BACKUPS, b"", 200)["items"],
        json!([before])
    );

    wait::until("the client's connection has ended", SOON, || {
        (api::request(&node, "GET", "/api/v1/mqtt/clients/device", b"").0 == 404).then_some(())
    });
    assert_eq!(api::restore(&node, &backup)["restored"], backup["contents"]);
    assert_eq!(
        texts(&mut resume(node.mqtt(), "device").await, 3).await,
        numbers(0..3)
    );
}

#[tokio::test]
async fn superseded_data_is_listed_and_expired_data_is_not() {
    let _permit = acquire(Weight::Node);
    let node = lone_node(|_| {});
    let mut device =
        Client::connect(node.mqtt(), &persistent("device").will("wills", "gone", 0)).await;
    device.subscribe("t", QoS::ExactlyOnce).await;
    for topic in ["same", "state"] {
        device
            .publish_retained(topic, b"old", QoS::AtLeastOnce)
            .await;
    }
    let mut brief = Client::connect(node.mqtt(), &Options::v5("brief").expiry(3)).await;
    brief.subscribe("other", QoS::AtLeastOnce).await;
    brief.disconnect().await;
    let client = || api::request(&node, "GET", "/api/v1/mqtt/clients/brief", b"");
    wait::until("the client is offline", SOON, || {
        (!String::from_utf8_lossy(&client().1).contains("\"connected\":true")).then_some(())
    });
    let backup = api::create(&node);
    device.disconnect().await;
    let mut device = Client::connect(node.mqtt(), &persistent("device").expiry(77)).await;
    device.subscribe("t", QoS::AtLeastOnce).await;
    device
        .publish_retained("state", b"new", QoS::AtLeastOnce)
        .await;
    wait::until("the session has expired", SOON, || {
        (client().0 == 404).then_some(())
    });
    let _new_session = Client::connect(node.mqtt(), &persistent("brief")).await;

    let command = api::command(&node, &["restore", api::id_of(&backup)]).finish(SOON);
    assert!(
        command.code == Some(1) && command.stderr.contains("left out 4 of its items"),
        "{command:?}"
    );
    let result = api::finished(&node, api::id_of(&backup));
    let expected = json!([
        ["SESSION", "SUPERSEDED", 1, ["device"]],
        ["SUBSCRIPTION", "SUPERSEDED", 1, ["device: t"]],
        ["RETAINED_MESSAGE", "SUPERSEDED", 1, ["state"]],
        ["WILL", "SUPERSEDED", 1, ["device"]],
    ]);
    assert_eq!(
        (&result["state"], left_out(&result)),
        (&json!("RESTORE_COMPLETED"), expected)
    );
    assert_eq!(
        [
            &result["skipped"]["retainedMessages"],
            &result["skipped"]["subscriptions"]
        ],
        [1, 1]
    );
}

#[tokio::test]
async fn a_connected_client_gets_its_items_if_the_restore_outlasts_its_expiry_interval() {
    let _permit = acquire(Weight::Cluster);
    let old = lone_node(|_| {});
    let new = lone_node(|_| {});
    for number in 0..30 {
        leave_subscribed(old.mqtt(), &format!("bulk-{number}"), "bulk").await;
    }
    publish_all(&old, "bulk", numbers(0..1000)).await;
    let options = Options::v5("device").persistent().expiry(1);
    let mut before = Client::connect(old.mqtt(), &options).await;
    before.subscribe("t", QoS::AtLeastOnce).await;
    let backup = api::upload(&new, &api::download(&old, &api::create(&old)));

    let _connected = Client::connect(new.mqtt(), &options).await;
    assert_eq!(api::restore(&new, &backup)["restored"]["subscriptions"], 31);
}

#[tokio::test]
async fn a_backlog_beyond_the_byte_limit_of_a_connector_is_named() {
    let _permit = acquire(Weight::Cluster);
    let closed = ports::reserve();
    let with_webhook = |config: &mut Config, bytes: u32| {
        config.more += &format!(
            "<webhooks><webhook><name>w</name><url>http://127.0.0.1:{closed}</url><topic>t</topic>\
             <queue><max-bytes>{bytes}</max-bytes></queue></webhook></webhooks>"
        );
    };
    let old = lone_node(|config| with_webhook(config, 100_000));
    let new = lone_node(|config| with_webhook(config, 25_000));
    publish_all(&old, "t", vec!["x".repeat(10_000); 5]).await;
    publish_all(&new, "t", ["new"]).await;
    let result = api::try_restore(
        &new,
        &api::upload(&new, &api::download(&old, &api::create(&old))),
    );
    assert_eq!(
        left_out(&result),
        json!([["QUEUED_MESSAGE", "QUEUE_FULL", 3, ["connector webhook-w"]]])
    );
    assert_eq!(
        (&result["state"], &result["restored"]["queuedMessages"]),
        (&json!("RESTORE_FAILED"), &json!(2))
    );
    connector::wait_for(&new, "backlog_messages", 3);
}
