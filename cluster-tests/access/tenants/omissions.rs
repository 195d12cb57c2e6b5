//! A listener or node without the mount point, and `<users-without-prefix>`.

use std::net::SocketAddr;

use serde_json::json;
use troupemq_mqtt::ReasonCode::{NotAuthorized, ServerUnavailable, Success};

use super::streams::query;
use super::{ACME, BACKEND, MOUNT_POINT, Platform, answer, password, tenant};
use crate::access::http_auth::server::Server;
use crate::access::http_auth::{code, login};
use crate::access::users::{self, connack};
use crate::admin::rest::api::Api;
use crate::harness::client::Options;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;
use crate::harness::trio::Trio;
use crate::integrations::sse::{self, Reader};

const SECRET: &str = "a secret of more than thirty-two bytes";

/// SSE and the listener at the returned address lack the mount point.
async fn with_omissions(template: &str) -> (Platform, SocketAddr) {
    let port = ports::reserve();
    let platform = Platform::start_with(|config| {
        config.listener_options = format!("<mount-point>{template}</mount-point>");
        config.listeners += &format!(
            "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address></tcp-listener>"
        );
        config.more = config.more.replace(MOUNT_POINT, "");
    })
    .await;
    (platform, SocketAddr::from(([127, 0, 0, 1], port)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_without_the_mount_point_refuses_tenants_and_is_named_by_the_check() {
    let _permit = acquire(Weight::Node);
    let (platform, unmounted) = with_omissions("t/${{attr.team}}/").await;
    let mounted = platform.node.mqtt();
    for (address, attributes, expected) in [
        (unmounted, json!({"team": "a"}), NotAuthorized),
        (unmounted, json!({"team": ["a"]}), NotAuthorized),
        (unmounted, json!({"team": ""}), Success),
        (unmounted, json!({"site": "a"}), Success),
        (mounted, json!({"team": ""}), Success),
    ] {
        let options = login("user", &attributes.to_string());
        assert_eq!(connack(address, &options).await, expected, "{attributes}");
    }
    let target = format!("/mqtt?{}", query("a", "door"));
    assert_eq!(Reader::of(&platform.node).status(&target).await, 401);
    let checked = format!("{:?}", platform.node.config_check());
    for warning in [
        "tcp-listener>: has no <mount-point>",
        "<sse>: has no <mount-point>",
    ] {
        assert_eq!(checked.matches(warning).count(), 1, "{warning}: {checked}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_listed_users_may_have_no_prefix() {
    let _permit = acquire(Weight::Node);
    let (platform, unmounted) = with_omissions("t/${{attr.team}}/").await;
    let mounted = platform.node.mqtt();
    let (_by_name, beside_names) = with_omissions("${{username}}/").await;
    for (address, user, team, expected) in [
        (mounted, "ann", "a", Success),
        (mounted, "ann", "", NotAuthorized),
        (mounted, "ann", "a/east", NotAuthorized),
        (mounted, "backend", "", Success),
        (unmounted, "ann", "", NotAuthorized),
        (unmounted, "backend", "", Success),
        (unmounted, "backend", "a", NotAuthorized),
        (beside_names, "ann", "", NotAuthorized),
        (beside_names, "backend", "", Success),
    ] {
        let options = login(user, &password(team));
        assert_eq!(
            connack(address, &options).await,
            expected,
            "{user} of {team:?}"
        );
    }
    let target = format!("/mqtt?{}", query("", "door")).replace("username=user", "username=ann");
    assert_eq!(Reader::of(&platform.node).status(&target).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_mount_point_refuses_the_tenants_of_its_peers_from_its_start() {
    let service = Server::start(answer).await;
    let authenticators = format!(
        "<jwt><secret>{SECRET}</secret><allow-any-audience>true</allow-any-audience></jwt><http><url>{}</url></http>",
        service.url
    );
    let mut trio = Trio::new(Weight::Cluster, |config| {
        users::enable_with(config, &authenticators);
        config.more += &sse::section("");
        config.listener_options = MOUNT_POINT.to_owned();
    });
    trio.nodes[2].config.listener_options.clear();
    for node in &mut trio.nodes[..2] {
        users::allow_without_prefix(&mut node.config, &["user", "backend"]);
    }
    trio.start_all();
    let api = Api::of(&trio.nodes[0]);
    let cases = [
        ("ann", ACME, ServerUnavailable),
        ("backend", BACKEND, Success),
    ];
    for (user, team, _) in cases {
        let record = json!({"password": "pw", "attributes": {"team": team}});
        api.put(&format!("access/users/{user}"), &record).await;
    }
    assert!(trio.nodes[2].stop().success());
    trio.nodes[2].start();
    for (user, team, expected) in cases {
        let token = hs256(
            SECRET,
            &json!({"sub": user, "exp": in_s(600), "team": team}),
        );
        for options in [
            tenant(team, "pump"),
            login("holder", &token),
            login(user, "pw"),
        ] {
            assert_eq!(
                code(&trio.nodes[2], options.clone()).await,
                expected,
                "{user}"
            );
            assert_eq!(code(&trio.nodes[0], options).await, Success, "{user}");
        }
    }
    let target = format!("/mqtt?{}", query(ACME, "door"));
    assert_eq!(Reader::of(&trio.nodes[2]).status(&target).await, 503);
    assert!(
        trio.nodes[2]
            .stderr()
            .contains("only other nodes have a mount point")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_list_follows_that_of_its_peers_from_its_start() {
    let mut trio = Trio::new(Weight::Cluster, |config| config.more = sse::section(""));
    for node in &mut trio.nodes[..2] {
        node.config.listener_options = "<mount-point>${{username}}/</mount-point>".to_owned();
        node.config.more += "<security><users-without-prefix><name>backend</name>\
            <name>ops</name></users-without-prefix></security>";
    }
    trio.start_all();
    trio.wait_ready();
    assert!(trio.nodes[2].stop().success());
    trio.nodes[2].start();
    for (options, expected) in [
        (login("ann", ""), ServerUnavailable),
        (Options::v5("nameless"), ServerUnavailable),
        (login("ops", ""), Success),
    ] {
        assert_eq!(code(&trio.nodes[2], options).await, expected);
    }
    assert_eq!(code(&trio.nodes[0], login("ann", "")).await, Success);
    let target = "/mqtt?topic=door&username=ann&password=pw";
    assert_eq!(Reader::of(&trio.nodes[2]).status(target).await, 503);
    let log = trio.nodes[2].stderr();
    assert!(log.contains("users-without-prefix of another node"));
}
