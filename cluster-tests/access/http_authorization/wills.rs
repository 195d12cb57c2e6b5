//! A Will is checked when it is due.

use std::collections::BTreeSet;

use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::{Backend, LONG_TIMEOUT, end_session, user, wait_until_offline, watcher};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;

#[tokio::test(flavor = "multi_thread")]
async fn the_service_is_asked_once_more_and_its_outage_loses_no_will() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let mut watcher = watcher(&node).await;
    let mut clients = Vec::new();
    for status in ["403", "404", "429", "500", "204"] {
        let options = user(status).will(&format!("allow/{status}"), status, 0);
        clients.push(Client::connect(node.mqtt(), &options).await);
    }
    backend.topics.respond(|request| {
        (
            request["username"].as_str().unwrap().parse().unwrap(),
            String::new(),
        )
    });
    drop(clients);
    let mut published = [
        watcher.text().await,
        watcher.text().await,
        watcher.text().await,
    ];
    published.sort();
    assert_eq!(published, ["204", "429", "500"]);
    watcher.nothing().await;
    let requests = backend.topics.requests();
    let asked: Vec<_> = requests
        .iter()
        .map(|(_, body)| body)
        .filter(|body| body["username"] == "204")
        .collect();
    assert!(asked.len() == 2 && asked[0] == asked[1], "{asked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_will_that_awaits_its_check_delays_only_the_messages_of_its_client() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let mut config = Config {
        more: backend.sections("", LONG_TIMEOUT),
        ..Config::default()
    };
    crate::access::users::share_sessions(&mut config);
    let node = Node::ready(config);
    let mut watcher = watcher(&node).await;
    let _first = Client::connect(node.mqtt(), &user("ann").will("allow/state", "offline", 0)).await;
    backend.topics.hold(true);
    let mut second = Client::connect(node.mqtt(), &user("root").named("ann")).await;
    second
        .start_publish(publish("allow/state", b"online", AtLeastOnce))
        .await
        .unwrap();
    backend.wait_for_held(1).await;
    Client::connect(
        node.mqtt(),
        &user("root").named("other").will("deny", "other", 0),
    )
    .await
    .reset();
    assert_eq!(watcher.text().await, "other");
    // The service stays silent for longer than a PUBLISH may wait.
    assert_eq!(
        [watcher.text().await, watcher.text().await],
        ["offline", "online"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn wills_are_checked_and_published_once_when_a_node_fails_during_their_checks() {
    let backend = Backend::start().await;
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = backend.sections("", LONG_TIMEOUT)
    });
    let mut watcher = Client::subscribed(trio.mqtt(1), &user("root").persistent(), &["#"]).await;
    let mut clients = Vec::new();
    for number in 0..24 {
        let name = number.to_string();
        let options = user(&name).will(["allow/kept", "allow/secret"][number % 2], &name, 0);
        clients.push(Client::connect(trio.mqtt(0), &options).await);
    }
    backend.deny(&["allow/secret"]);
    backend.topics.hold(true);
    clients.truncate(12);
    backend.wait_for_held(1).await;
    trio.nodes[0].kill();
    backend.topics.hold(false);
    let mut owed: BTreeSet<_> = (0..24).step_by(2).map(|it| it.to_string()).collect();
    while !owed.is_empty() {
        let name = watcher.text().await;
        assert!(owed.remove(&name), "{name}");
    }
    watcher.nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_will_is_checked_against_a_changed_answer() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let may_use = |topics: &[&str]| {
        let permissions: Vec<_> = topics.iter().map(|it| json!({"topic": it})).collect();
        json!({"result": "allow", "client_attrs": {"team": "a"}, "permissions": permissions})
    };
    let with = |name: &str, value| {
        let mut answer = may_use(&["ignore/#", "b"]);
        answer[name] = value;
        answer
    };
    // The authorization service leaves `ignore/#` to the permissions, and denies `deny/#`.
    let cases = [
        ("reordered", "ignore", may_use(&["b", "ignore/#"]), true),
        ("granted", "ignore", may_use(&["ignore/#", "b", "c"]), true),
        (
            "promoted",
            "ignore",
            with("is_superuser", json!(true)),
            true,
        ),
        ("renamed", "ignore", with("username", json!("other")), true),
        ("narrowed", "ignore", may_use(&["b"]), false),
        (
            "moved",
            "ignore",
            with("client_attrs", json!({"team": "b"})),
            false,
        ),
        ("refused", "ignore", json!({"result": "deny"}), false),
        ("demoted", "deny", may_use(&["#"]), false),
    ];
    let root = json!({"result": "allow", "is_superuser": true, "client_attrs": {"team": "a"}});
    let (first, superuser) = (may_use(&["ignore/#", "b"]), root.clone());
    backend.logins.respond(move |request| {
        let is_superuser = request["username"] == "root" || request["username"] == "demoted";
        (
            200,
            if is_superuser { &superuser } else { &first }.to_string(),
        )
    });
    let mut config = Config {
        more: backend.sections("", ""),
        listener_options: "<mount-point>${{attr.team}}/</mount-point>".to_owned(),
        ..Config::default()
    };
    crate::access::users::allow_without_prefix(&mut config, &[]);
    let node = Node::ready(config);
    let api = Api::of(&node);
    let mut watcher = watcher(&node).await;
    let mut connected = Vec::new();
    let mut owed = BTreeSet::new();
    for (name, level, _, is_kept) in &cases {
        let topic = format!("{level}/state");
        let (online, offline) = (format!("{name}-online"), format!("{name}-offline"));
        let options = user(name).named(&online).will(&topic, &online, 0);
        connected.push(Client::connect(node.mqtt(), &options).await);
        let options = user(name).named(&offline).persistent();
        Client::connect(node.mqtt(), &options.will(&topic, &offline, 250))
            .await
            .reset();
        wait_until_offline(&api, &format!("mount:a/#{offline}")).await;
        owed.extend([online, offline].into_iter().filter(|_| *is_kept));
    }
    let answers = cases.clone();
    backend.logins.respond(move |request| {
        let case = answers.iter().find(|case| request["username"] == case.0);
        (200, case.map_or(&root, |case| &case.2).to_string())
    });
    assert_eq!(api.delete("access/cache").await.1["withdrawnLogins"], 8);
    for (name, ..) in &cases {
        end_session(&api, &format!("mount:a/#{name}-offline")).await;
    }
    while !owed.is_empty() {
        let will = watcher.text().await;
        assert!(owed.remove(&will), "{will}");
    }
    watcher.nothing().await;
}

#[tokio::test]
async fn a_ban_ends_the_wills_of_anonymous_clients_while_it_lasts() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let mut watcher = Client::subscribed(node.mqtt(), &Options::v5("watcher"), &["will"]).await;
    let _connected = Client::connect(
        node.mqtt(),
        &Options::v3("connected").will("will", "connected", 0),
    )
    .await;
    for id in ["offline", "unbanned"] {
        Client::connect(
            node.mqtt(),
            &Options::v5(id).persistent().will("will", id, 250),
        )
        .await
        .reset();
        wait_until_offline(&api, id).await;
    }
    for id in ["connected", "offline", "unbanned"] {
        assert!(api.post("mqtt/bans", &json!({"clientId": id})).await.0 < 300);
    }
    api.command(&["ban", "remove", "--client-id", "unbanned"]);
    for id in ["offline", "unbanned"] {
        end_session(&api, id).await;
    }
    assert_eq!(watcher.text().await, "unbanned");
    watcher.nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_decisions_of_a_withdrawal_after_a_restart_stand_in_an_outage() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let mut node = backend.node("");
    let options = |name: &str, topic: &str| user(name).persistent().will(topic, name, 250);
    for (name, topic) in [("offline", "allow/secret"), ("kept", "allow/kept")] {
        Client::connect(node.mqtt(), &options(name, topic))
            .await
            .reset();
        wait_until_offline(&Api::of(&node), name).await;
    }
    node.kill();
    node.start();
    let api = Api::of(&node);
    let mut watcher = watcher(&node).await;
    let _connected = Client::connect(node.mqtt(), &options("connected", "allow/secret")).await;
    backend.deny(&["allow/secret"]);
    assert_eq!(api.delete("access/cache").await.1["uncheckedLogins"], 2);
    backend.topics.always(503, "");
    assert_eq!(api.delete("access/cache?username=kept").await.0, 503);
    for name in ["connected", "offline", "kept"] {
        end_session(&api, name).await;
    }
    assert_eq!(watcher.text().await, "kept");
    watcher.nothing().await;
}
