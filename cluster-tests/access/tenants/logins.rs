//! How a login chooses the prefix. `failover` has built-in users, and `integrations::postgresql::logins` has
//! columns.

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{NotAuthorized, QuotaExceeded, Success};

use super::{ACME, BACKEND, BOLT, MOUNT_POINT, Platform, password, tenant};
use crate::access::http_auth::{code, login};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const SECRET: &str = "a secret of more than thirty-two bytes";

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_invalid_attribute_refuses_the_login() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let longest = "a".repeat(255) + "/";
    let mut backend = platform.connect(tenant(BACKEND, "backend"), &["#"]).await;
    for prefix in [ACME, "ff/v1/7/c/", "a/${{username}}/", &longest, BACKEND] {
        let mut device = platform
            .connect(tenant(prefix, "device").user_property("team", BOLT), &[])
            .await;
        device.publish("door", b"open", AtLeastOnce).await;
        assert_eq!(backend.line().await, format!("{prefix}door open"));
    }
    assert!(
        !platform
            .node
            .stderr()
            .contains("client_attrs that nothing uses")
    );

    let invalid = [
        "acme",
        "+/",
        "a/#/",
        "a\0/",
        "$SYS/",
        "$share/g/",
        &format!("a{longest}"),
    ]
    .map(password);
    let missing = [
        json!(null),
        json!({"other": "acme/"}),
        json!({"team": null}),
        json!({"team": []}),
    ]
    .map(|value| value.to_string());
    for (number, attributes) in invalid.iter().chain(&missing).enumerate() {
        let options = login(&format!("user{number}"), attributes).user_property("team", ACME);
        assert_eq!(
            code(&platform.node, options).await,
            NotAuthorized,
            "{attributes}"
        );
    }
}

#[tokio::test]
async fn a_token_gives_the_user_name_and_the_attribute() {
    let _permit = acquire(Weight::Node);
    let more = format!(
        "<security><authentication><jwt><secret>{SECRET}</secret><allow-any-audience>true</allow-any-audience></jwt></authentication>\
         <users-without-prefix/></security>{}",
        api::xml("")
    );
    let listener_options = "<mount-point>${{attr.team}}/${{username}}/</mount-point>".to_owned();
    let node = Node::ready(Config {
        listener_options,
        more,
        ..Config::default()
    });
    let with_token = |mut claims: Value| {
        claims["exp"] = json!(in_s(600));
        claims["permissions"] = json!([{"topic": "#"}]);
        login("unverified", &hs256(SECRET, &claims))
    };
    for claims in [
        json!({"sub": "ann", "team": "acme"}),
        json!({"sub": "bob", "client_attrs": {"team": "bolt"}}),
    ] {
        Client::connect(node.mqtt(), &with_token(claims))
            .await
            .publish_retained("door", b"open", AtLeastOnce)
            .await;
    }
    assert_eq!(
        Api::of(&node).texts("mqtt/retained", "topic").await,
        ["acme/ann/door", "bolt/bob/door"]
    );
    for claims in [
        json!({"sub": "cat"}),
        json!({"sub": "ann/inner", "team": "acme"}),
    ] {
        assert_eq!(code(&node, with_token(claims)).await, NotAuthorized);
    }
}

#[test]
fn a_template_that_gives_no_valid_prefix_is_a_configuration_error() {
    for (template, expected) in [
        ("${{username}}", "must end in /"),
        ("a/+/", "must not contain +"),
        ("${{clientid}}/", "unknown placeholder"),
    ] {
        let listener_options = MOUNT_POINT.replace("${{attr.team}}", template);
        let refusal = Node::new(Config {
            listener_options,
            ..Config::default()
        })
        .refused();
        assert!(
            refusal.status.code() == Some(2) && refusal.stderr.contains(expected),
            "{template}: {refusal:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mount_point_has_its_own_connection_limit() {
    let _permit = acquire(Weight::Node);
    let limit = "<max-connections-per-mount-point>2</max-connections-per-mount-point>";
    let platform = Platform::start_with(|config| config.listener_options += limit).await;
    let mut clients = Vec::new();
    for prefix in [BACKEND, BOLT, ACME] {
        // A takeover needs no further place.
        for id in ["first", "second", "second"] {
            clients.push(platform.connect(tenant(prefix, id).persistent(), &[]).await);
        }
        let expected = if prefix == BACKEND {
            Success
        } else {
            QuotaExceeded
        };
        assert_eq!(
            code(&platform.node, tenant(prefix, "third")).await,
            expected,
            "{prefix}"
        );
    }
    assert!(
        code(
            &platform.node,
            Options::v3("third")
                .username("user")
                .password(&password(ACME))
        )
        .await
        .is_error()
    );
    clients.pop().unwrap().disconnect().await;
    let connect = async || {
        Client::try_connect(platform.node.mqtt(), &tenant(ACME, "third"))
            .await
            .ok()
    };
    wait::until_async("an offline session does not count", SOON, connect).await;
}
