//! Tenants in the REST API, the commands and lifecycle events.

use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{AdministrativeAction, Banned, Success};

use super::{ACME, BACKEND, BOLT, MOUNT_POINT, Platform, tenant};
use crate::access::http_auth::code;
use crate::admin::rest::api::{Api, answer, encoded, refused};
use crate::harness::config::Config;
use crate::harness::events;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const KEY: &str = "mount:acme/#pump";

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_full_topics_and_addresses_the_client_of_one_tenant() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let api = Api::of(&platform.node);
    let mut backend = platform
        .connect(tenant(BACKEND, "pump"), &[events::FILTER])
        .await;
    let mut acme = platform
        .connect(tenant(ACME, "pump").username("limited"), &["own/#"])
        .await;
    assert_eq!(
        events::expect(&mut backend, "mount:", 1).await,
        [format!("{KEY}:+")]
    );
    let mut bolt = platform
        .connect(tenant(BOLT, "pump"), &["$share/pool/jobs"])
        .await;
    for prefix in [ACME, "acme/inner/"] {
        platform
            .connect(tenant(prefix, "sleeper").persistent(), &[])
            .await
            .disconnect()
            .await;
    }

    let mut ids = api.texts("mqtt/clients?mountPoint=acme/", "id").await;
    ids.sort();
    assert_eq!(ids, [KEY, "mount:acme/#sleeper"]);
    let table = api.command(&["client", "list", "--mount-point", BOLT]);
    assert!(
        table.matches("pump").count() == 1 && table.contains(BOLT) && !table.contains(ACME),
        "{table}"
    );
    let path = format!("mqtt/clients/{}", encoded(KEY));
    let client = api.json(&path).await["client"].take();
    assert_eq!(
        [&client["id"], &client["mountPoint"], &client["clientId"]],
        [KEY, ACME, "pump"]
    );
    assert!(
        api.json("mqtt/clients/pump").await["client"]
            .get("mountPoint")
            .is_none()
    );

    assert_eq!(
        api.texts(&format!("{path}/subscriptions"), "topicFilter")
            .await,
        ["acme/own/#"]
    );
    assert_eq!(
        api.texts("mqtt/shared-subscriptions", "id").await,
        ["$share/pool/bolt/jobs"]
    );
    for (topic, allowed) in [("own/a", true), ("acme/own/a", false)] {
        let (_, checked) = api
            .post(
                "access/check",
                &json!({"clientId": KEY, "topic": topic, "activity": "SUBSCRIBE"}),
            )
            .await;
        let matching = checked["matchingSubscriptions"].as_array().unwrap().len();
        assert!(
            checked["allowed"] == allowed && matching == usize::from(allowed),
            "{topic}: {checked}"
        );
    }
    assert_eq!(
        api.json(&format!("{path}/diagnosis")).await["findings"],
        json!([])
    );
    api.command(&["client", "subscribe", KEY, "acme/pump"]);
    api.post(
        "mqtt/publish",
        &json!({"topic": "acme/pump", "payload": "start", "qos": 1}),
    )
    .await;
    assert_eq!(acme.line().await, "pump start");
    acme.publish_retained("own/state", b"on", AtLeastOnce).await;
    assert_eq!(
        api.texts("mqtt/retained", "topic").await,
        ["acme/own/state"]
    );

    api.command(&["client", "disconnect", KEY]);
    assert_eq!(acme.closed().await, Some(AdministrativeAction));
    api.post("mqtt/bans", &json!({"clientId": KEY})).await;
    assert_eq!(code(&platform.node, tenant(ACME, "pump")).await, Banned);
    backend.ping().await;
    bolt.ping().await;
    assert_eq!(code(&platform.node, tenant(BOLT, "pump")).await, Success);

    let mut bolt = platform.connect(tenant(BOLT, "pump"), &[]).await;
    let (_, created) = api.post("mqtt/bans", &json!({"clientId": "pump"})).await;
    assert_eq!(created["disconnected"], 2);
    assert_eq!(bolt.closed().await, Some(AdministrativeAction));
    assert_eq!(code(&platform.node, tenant(BOLT, "pump")).await, Banned);
    assert_eq!(code(&platform.node, tenant(BOLT, "valve")).await, Success);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_refuses_a_misspelled_attribute_and_a_missing_tenant() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    crate::access::users::enable_with(&mut config, "");
    config.listener_options += MOUNT_POINT;
    crate::access::users::allow_without_prefix(&mut config, &[]);
    let node = Node::ready(config);
    for (title, cell, cause) in [
        ("ATTR.TEAM", "acme/", "the title attr.team"),
        ("attr.team", "N/A", "a missing value"),
        ("attr.team", "-", "a missing value"),
    ] {
        let request = Api::of(&node)
            .request(reqwest::Method::POST, "access/import")
            .header("Content-Type", "text/csv");
        let file = format!("username,{title},password\nann,{cell},secret\n");
        refused(answer(request.body(file)).await, 400, cause);
    }
}
