//! A device cannot take the client id of another.

use reqwest::Method;
use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{NotAuthorized, SessionTakenOver, Success};

use super::{connack, enable_with, login, node, put_role, put_user};
use crate::admin::rest::api::{Api, answer, refused};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::mqtt::presence::split_version;

#[tokio::test]
async fn a_bound_user_connects_only_with_its_client_ids() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["#"]).await;
    put_user(&api, "car", "device").await;
    let mut unbound = Client::connect(node.mqtt(), &login("car").named("other")).await;
    let user = api
        .put(
            "access/users/car",
            &json!({"clientIds": ["gateway", "${{username}}-*"]}),
        )
        .await;
    assert_eq!(
        (&user["roles"], &user["clientIds"]),
        (&json!(["device"]), &json!(["gateway", "${{username}}-*"]))
    );
    assert_eq!(unbound.closed().await, Some(NotAuthorized));
    // Another change keeps the list.
    put_user(&api, "car", "device").await;
    for (id, expected) in [
        ("gateway", Success),
        ("car-1", Success),
        ("car", NotAuthorized),
        ("gateway-2", NotAuthorized),
    ] {
        assert_eq!(
            connack(node.mqtt(), &login("car").named(id)).await,
            expected,
            "{id}"
        );
    }
    let findings = api.json("mqtt/clients/gateway-2/diagnosis").await["findings"].to_string();
    assert!(
        findings.contains("may not use this client id"),
        "{findings}"
    );
    for pattern in ["*-car", "${{clientid}}", "${username}"] {
        let request = api
            .request(Method::PUT, "access/users/car")
            .json(&json!({ "clientIds": [pattern] }));
        refused(answer(request).await, 400, "not a valid pattern");
    }
    api.put("access/users/car", &json!({"clientIds": []})).await;
    assert_eq!(
        connack(node.mqtt(), &login("car").named("other")).await,
        Success
    );
}

#[tokio::test]
async fn a_session_belongs_to_its_user_on_every_node() {
    const SECRET: &str = "a secret that has at least 32 bytes";
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        enable_with(
            config,
            &format!(
                "<jwt><secret>{SECRET}</secret><allow-any-audience>true</allow-any-audience></jwt>"
            ),
        );
    });
    let api = Api::of(&trio.nodes[0]);
    put_role(&api, "device", &["#", "$client-events/#"]).await;
    for name in ["a", "b"] {
        put_user(&api, name, "device").await;
    }
    let mut watcher = Client::connect(trio.mqtt(2), &login("b")).await;
    watcher
        .subscribe("$client-events/all/client-id/car", AtLeastOnce)
        .await;
    let own = login("a")
        .named("car")
        .persistent()
        .user_property("version", "firmware 7");
    let mut car = Client::connect(trio.mqtt(0), &own).await;
    car.subscribe("t", AtLeastOnce).await;
    assert_eq!(
        split_version(&watcher.message().await).0,
        [("version", "firmware 7")]
    );

    // The token verifies no name, so its client only claims to be `a`.
    let nameless = login("a").password(&hs256(
        SECRET,
        &json!({"exp": in_s(600), "roles": ["device"]}),
    ));
    let others = [
        login("b").persistent(),
        login("b").clean_start(true),
        nameless,
    ]
    .map(|options| options.named("car"));
    for (node, options) in others.iter().enumerate() {
        assert_eq!(
            connack(trio.mqtt(node), options).await,
            NotAuthorized,
            "{node}"
        );
    }
    let again = Client::connect(trio.mqtt(1), &own).await;
    assert_eq!(car.closed().await, Some(SessionTakenOver));
    again.disconnect().await;
    watcher.publish("t", b"kept", AtLeastOnce).await;
    for (node, options) in others.iter().enumerate() {
        assert_eq!(
            connack(trio.mqtt(node), options).await,
            NotAuthorized,
            "{node}"
        );
    }
    let findings = api.json("mqtt/clients/car/diagnosis").await["findings"].to_string();
    assert!(findings.contains("a session of another user"), "{findings}");
    let mut car = Client::connect(trio.mqtt(2), &own).await;
    assert_eq!(car.text().await, "kept");
    car.disconnect().await;
    assert!(api.delete("mqtt/clients/car").await.0 < 300);
    assert_eq!(connack(trio.mqtt(0), &others[0]).await, Success);
}

#[tokio::test]
async fn a_mosquitto_policy_replaces_the_client_id_with_the_user_name() {
    let _permit = acquire(Weight::Node);
    let policy = "<allow-anonymous>true</allow-anonymous><use-username-as-clientid>true</use-username-as-clientid>";
    let node = Node::ready(Config {
        more: format!("<mosquitto-access><policy>{policy}</policy></mosquitto-access>"),
        ..Config::default()
    });
    let mut ann = Client::connect(node.mqtt(), &Options::v5("same").username("ann")).await;
    let mut bob = Client::connect(node.mqtt(), &Options::v5("same").username("bob")).await;
    ann.ping().await;
    assert_eq!(
        connack(node.mqtt(), &Options::v5("bob")).await,
        NotAuthorized
    );
    assert_eq!(
        connack(node.mqtt(), &Options::v5("bob").username("ann")).await,
        Success
    );
    assert_eq!(ann.closed().await, Some(SessionTakenOver));
    bob.ping().await;
}
