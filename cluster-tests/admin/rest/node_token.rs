//! An API without users on a node whose MQTT clients must log in.

use std::fs;
use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};

use super::access::log_in;
use super::api::{self, Api, answer, refused};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Finished, run};
use crate::harness::{SOON, program};

const LOGINS: &str = "<security><authentication><built-in/></authentication></security>";

fn node_with_logins(inside: &str) -> Node {
    Node::ready(Config {
        more: api::xml(inside) + LOGINS,
        ..Config::default()
    })
}

fn without_token(node: &Node) -> Api {
    Api {
        token: None,
        ..Api::of(node)
    }
}

/// Runs a command outside the node's directory.
fn troupemq(api: &Api, line: &str) -> Finished {
    let mut command = Command::new(program());
    command.args(line.split(' ')).env("TROUPEMQ_URL", &api.base);
    run(command.current_dir("/"), SOON)
}

#[tokio::test]
async fn a_caller_on_loopback_needs_the_token_which_survives_a_restart() {
    let _permit = acquire(Weight::Node);
    let mut node = node_with_logins("");
    let token = node.api_token().expect("a token");
    let file = node.data().join("api-token").display().to_string();
    let api = without_token(&node);
    refused(api.get("mqtt/retained").await, 401, &file);
    refused(api.post("management/backups", &json!({})).await, 401, &file);
    refused(
        api.with_token("wrong").get("mqtt/retained").await,
        401,
        &file,
    );
    refused(api.get("auth/local-node").await, 401, &file);
    assert_eq!(api.get("health/liveness").await.0, 200);

    // Only the socket tells the token, and only loopback learns the path.
    assert_eq!(api.with_token(&token).get("auth/local-node").await.0, 404);
    let request = api.request(Method::GET, "auth/session");
    let remote = request.header("x-forwarded-for", "192.0.2.1");
    let remote = remote.send().await.unwrap();
    assert!(!remote.headers().contains_key("troupemq-local-node"));
    assert!(!remote.text().await.unwrap().contains(&file));
    assert!(!(node.stdout() + &node.stderr()).contains(&token));

    node.stop();
    node.start();
    let api = without_token(&node).with_token(&token);
    assert_eq!(api.json("auth/session").await["role"], "operator");

    node.stop();
    node.config.more = api::xml(&api::auth("anns-password")) + LOGINS;
    node.start();
    let api = without_token(&node).with_token(&token);
    refused(api.get("auth/session").await, 401, "unknown");
}

#[tokio::test]
async fn commands_work_if_they_can_open_the_socket_and_print_a_link_to_the_console() {
    let _permit = acquire(Weight::Node);
    let node = node_with_logins("");
    let api = without_token(&node);
    for (line, expected) in [
        ("role set device --topic a/#", "device"),
        ("pub a/b on --retain --qos 1", "published"),
        ("retained list", "a/b"),
        ("top --once", api.base.as_str()),
        ("ban add --client-id c", "banned c"),
        ("cluster status", "ready    yes"),
    ] {
        let finished = troupemq(&api, line);
        assert!(finished.stdout.contains(expected), "{line}: {finished:?}");
    }

    let link = troupemq(&api, "console").stdout;
    let (page, token) = link.trim().split_once("#token=").expect("a token");
    assert_eq!(page, format!("{}/console/", api.base));
    let (_, login) = log_in(&api, "(node token)", token).await;
    let cookie = format!("troupemq_login={}", login["token"].as_str().unwrap());
    let request = api.request(Method::GET, "auth/session");
    let (_, session) = answer(request.header("cookie", cookie)).await;
    assert_eq!(session["role"], "operator");

    // Another account cannot open the socket either.
    fs::remove_file(node.data().join("admin.sock")).unwrap();
    for line in ["retained list", "console"] {
        let finished = troupemq(&api, line);
        assert!(
            finished.code == Some(1) && finished.stderr.contains("as the node's user"),
            "{line}: {finished:?}"
        );
    }
}

#[tokio::test]
async fn the_anonymous_role_applies_to_loopback_and_an_open_node_has_no_token() {
    let _permit = acquire(Weight::Node);
    let anonymous = |role: &str| format!("<auth><anonymous-role>{role}</anonymous-role></auth>");
    for (node, role) in [
        (node_with_logins(&anonymous("viewer")), "viewer"),
        (node_with_logins(&anonymous("operator")), "operator"),
        (api::node(""), "operator"),
    ] {
        let api = without_token(&node);
        assert_eq!(api.json("auth/session").await["role"], role);
        assert_eq!(node.api_token().is_some(), role == "viewer");
        assert_eq!(troupemq(&api, "ban add --client-id c").code, Some(0));
        let link: Value = serde_json::from_str(&troupemq(&api, "console --json").stdout).unwrap();
        let link = link["url"].as_str().unwrap();
        assert_eq!(link.ends_with("/console/"), role == "operator", "{link}");
    }
}

/// In a container, the command is on loopback, and the browser is not.
#[tokio::test]
async fn the_link_has_the_token_if_the_api_of_an_open_node_listens_outside_loopback() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: api::xml("").replace("</port>", "</port><bind-address>0.0.0.0</bind-address>"),
        ..Config::default()
    });
    let token = node.api_token().expect("a token");
    let link = troupemq(&without_token(&node), "console").stdout;
    assert!(link.trim().ends_with(&format!("#token={token}")), "{link}");
}
