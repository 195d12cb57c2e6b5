//! The sessions of built-in users after the loss of a node, a restore and a changed attribute.

use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{NotAuthorized, QuotaExceeded};

use super::{ACME, BACKEND, BOLT, MOUNT_POINT};
use crate::access::http_auth::{code, login};
use crate::access::users;
use crate::admin::backup::api as backup;
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const TENANTS: [(&str, &str); 2] = [("ann", ACME), ("bob", BOLT)];

fn enable(config: &mut Config) {
    users::enable_with(config, "");
    users::allow_without_prefix(config, &["backend"]);
    config.listener_options = format!(
        "{MOUNT_POINT}<max-connections-per-mount-point>2</max-connections-per-mount-point>"
    );
}

fn pump(user: &str) -> Options {
    login(user, "pw").named("pump").persistent()
}

async fn resume_pump(node: &Node, user: &str, prefix: &str) -> Client {
    let connect = async || Client::try_connect(node.mqtt(), &pump(user)).await.ok();
    let mut client = wait::until_async("the pump is admitted", SOON, connect).await;
    assert_eq!(client.line().await, format!("in/orders for {prefix}"));
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_stay_separate_after_a_node_is_killed_a_backup_is_restored_and_an_attribute_changes()
 {
    let mut trio = Trio::ready_with(Weight::Cluster, enable);
    let api = Api::of(&trio.nodes[0]);
    api.put(
        "access/roles/all",
        &json!({"permissions": [{"topic": "#"}]}),
    )
    .await;
    api.put(
        "access/roles/device",
        &json!({"permissions": [{"topic": "in/#"}]}),
    )
    .await;
    api.put(
        "access/users/nobody",
        &json!({"password": "pw", "roles": ["all"]}),
    )
    .await;
    for (user, role, prefix) in [
        ("ann", "device", ACME),
        ("bob", "device", BOLT),
        ("backend", "all", BACKEND),
    ] {
        api.put(
            &format!("access/users/{user}"),
            &json!({"password": "pw", "roles": [role], "attributes": {"team": prefix}}),
        )
        .await;
    }
    assert_eq!(
        code(&trio.nodes[0], login("nobody", "pw")).await,
        NotAuthorized
    );
    let mut backend =
        Client::subscribed(trio.mqtt(0), &login("backend", "pw"), &["+/in/will"]).await;
    for (user, prefix) in TENANTS {
        Client::subscribed(trio.mqtt(2), &pump(user), &["in/#"])
            .await
            .disconnect()
            .await;
        backend
            .publish(
                &format!("{prefix}in/orders"),
                format!("for {prefix}").as_bytes(),
                AtLeastOnce,
            )
            .await;
    }
    // The nodes check the stored filters against the changed role.
    api.put(
        "access/roles/device",
        &json!({"permissions": [{"topic": "in/#"}, {"topic": "out/#"}]}),
    )
    .await;
    let file = backup::download(&trio.nodes[0], &backup::create(&trio.nodes[0]));

    let _first = Client::connect(trio.mqtt(1), &login("ann", "pw").named("first")).await;
    let _second = Client::connect(
        trio.mqtt(2),
        &login("ann", "pw")
            .named("second")
            .will("in/will", "gone", 0),
    )
    .await;
    let is_full =
        async || (code(&trio.nodes[0], login("ann", "pw")).await == QuotaExceeded).then_some(());
    wait::until_async(
        "the limit counts the connections of other nodes",
        SOON,
        is_full,
    )
    .await;
    trio.nodes[2].kill();
    assert_eq!(backend.line().await, "acme/in/will gone");
    assert_eq!(
        resume_pump(&trio.nodes[1], "ann", ACME).await.line().await,
        "in/will gone"
    );
    resume_pump(&trio.nodes[1], "bob", BOLT)
        .await
        .nothing()
        .await;
    trio.nodes[..2].iter_mut().for_each(Node::kill);

    let mut config = Config::default();
    enable(&mut config);
    let node = Node::ready(config);
    backup::restore(&node, &backup::upload(&node, &file));
    resume_pump(&node, "bob", BOLT).await;

    let api = Api::of(&node);
    let mut connected = Client::connect(node.mqtt(), &login("ann", "pw")).await;
    api.command(&["user", "set-attributes", "ann", "team=cord/"]);
    assert_eq!(
        api.json("access/users/ann").await["attributes"],
        json!({"team": "cord/"})
    );
    assert_eq!(connected.closed().await, Some(NotAuthorized));
    let mut moved = Client::subscribed(node.mqtt(), &pump("ann"), &["in/#"]).await;
    assert!(!moved.session_present());
    for prefix in [ACME, "cord/"] {
        api.post(
            "mqtt/publish",
            &json!({"topic": format!("{prefix}in/orders"), "payload": prefix, "qos": 1}),
        )
        .await;
    }
    assert_eq!(moved.line().await, "in/orders cord/");
    api.command(&["user", "set-attributes", "ann", "team=acme/"]);
    resume_pump(&node, "ann", ACME).await;
}
