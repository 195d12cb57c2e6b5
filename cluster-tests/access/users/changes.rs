//! A change of a user, a role or a revocation holds on all nodes when it returns.

use reqwest::Method;
use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{self, NotAuthorized, Success};

use super::{connack, enable, enable_with, login, node, put_role, put_user};
use crate::access::authentication::{log_in, try_log_in};
use crate::admin::rest::api::{self, Api, answer, refused};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::script::interop_skipped;
use crate::harness::trio::{Trio, alive};
use crate::harness::{SOON, wait};
use crate::integrations::sse::{self, Reader};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::relay::Way;

#[tokio::test]
async fn a_change_holds_on_every_node_when_it_returns() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        enable(config);
        config.more += &sse::section("");
    });
    let api = Api::of(&trio.nodes[0]);
    assert_eq!(
        connack(trio.mqtt(1), &Options::v5("c")).await,
        ReasonCode::BadUserNameOrPassword
    );
    put_role(&api, "device", &["own/${{username}}/#", "all/#"]).await;
    put_user(&api, "bystander", "device").await;
    let mut bystander = Client::connect(trio.mqtt(2), &login("bystander")).await;
    for (name, change) in [
        ("deleted", None),
        ("disabled", Some(json!({"enabled": false}))),
        ("changed", Some(json!({"password": "new"}))),
    ] {
        put_user(&api, name, "device").await;
        let mut client = Client::connect(trio.mqtt(1), &login(name)).await;
        let stream = Reader::of(&trio.nodes[2])
            .stream(&format!("topic=all/a&username={name}&password=pw"))
            .await;
        // The same password again is no change.
        put_user(&api, name, "device").await;
        client.ping().await;
        let path = format!("access/users/{name}");
        match change {
            Some(change) => _ = api.put(&path, &change).await,
            None => assert_eq!(api.delete(&path).await.0, 204),
        }
        for address in trio.all_mqtt() {
            assert_eq!(
                connack(address, &login(name)).await,
                NotAuthorized,
                "{name}"
            );
        }
        assert_eq!(client.closed().await, Some(NotAuthorized), "{name}");
        stream.ends().await;
        let findings =
            api.json(&format!("mqtt/clients/{name}/diagnosis")).await["findings"].to_string();
        assert!(
            findings.contains(&format!(
                "closed the connection of user {name}, because the"
            )),
            "{findings}"
        );
    }
    assert_eq!(
        connack(trio.mqtt(2), &login("changed").password("new")).await,
        Success
    );

    put_user(&api, "narrowed", "device").await;
    let mut narrowed = Client::connect(trio.mqtt(1), &login("narrowed")).await;
    for filter in ["all/#", "own/narrowed/#"] {
        narrowed.subscribe(filter, AtLeastOnce).await;
    }
    put_role(&api, "device", &["own/#", "all/other"]).await;
    let is_removed =
        async || (api.all("mqtt/clients/narrowed/subscriptions").await.len() == 1).then_some(());
    wait::until_async("the subscription is removed", SOON, is_removed).await;
    bystander
        .publish("all/other", b"withdrawn", AtLeastOnce)
        .await;
    bystander
        .publish("own/narrowed/a", b"kept", AtLeastOnce)
        .await;
    assert_eq!(narrowed.text().await, "kept");

    // An operator may add a subscription only within the permissions, also one that was withdrawn.
    let path = "mqtt/clients/narrowed/subscriptions";
    let all = json!({"topicFilter": "all/#"});
    refused(api.post(path, &all).await, 409, "no permission");
    put_role(&api, "device", &["own/#", "all/#"]).await;
    assert_eq!(api.post(path, &all).await.0, 201);
    assert_eq!(
        api.delete(&format!("{path}?topicFilter=own/narrowed/%23"))
            .await
            .0,
        204
    );
    bystander
        .publish("own/narrowed/a", b"removed", AtLeastOnce)
        .await;
    bystander.publish("all/other", b"added", AtLeastOnce).await;
    assert_eq!(narrowed.text().await, "added");

    // A node that was away knows the change before it admits anyone.
    trio.nodes[2].kill();
    wait::until("two nodes serve", SOON, || {
        (trio.nodes[0].is_up() && alive(&trio.nodes[0]) == 2).then_some(())
    });
    assert_eq!(api.delete("access/users/bystander").await.0, 204);
    trio.nodes[2].start();
    assert_eq!(
        connack(trio.mqtt(2), &login("bystander")).await,
        NotAuthorized
    );
}

#[tokio::test]
async fn a_narrowed_role_applies_to_an_offline_session() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["a/#", "b/#"]).await;
    put_user(&api, "car", "device").await;
    let options = login("car").persistent();
    let mut car = Client::connect(node.mqtt(), &options).await;
    for filter in ["a/q", "b/q", "$share/g/b/q"] {
        assert!(!car.subscribe(filter, AtLeastOnce).await.is_error());
    }
    car.disconnect().await;
    let is_offline =
        async || (api.json("mqtt/clients/car").await["client"]["connected"] == false).then_some(());
    wait::until_async("the client is offline", SOON, is_offline).await;
    assert_eq!(api.texts("mqtt/clients?topic=b/%23", "id").await, ["car"]);
    let publish = async |topic: &str| {
        api.post(
            "mqtt/publish",
            &json!({"topic": topic, "payload": topic, "qos": 1}),
        )
        .await
        .0
    };
    assert_eq!(publish("b/q").await, 200);
    put_role(&api, "device", &["a/#"]).await;
    assert_eq!(
        api.texts("mqtt/clients/car/subscriptions", "topicFilter")
            .await,
        ["a/q"]
    );
    assert_eq!([publish("b/q").await, publish("a/q").await], [200; 2]);
    assert_eq!(
        api.json("mqtt/clients/car").await["client"]["messageQueueSize"],
        2
    );
    // The message from before the change is not delivered either.
    assert_eq!(
        Client::connect(node.mqtt(), &options).await.text().await,
        "a/q"
    );
}

#[tokio::test]
async fn a_narrowed_role_leaves_a_client_with_many_subscriptions_connected() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["a/#", "kept"]).await;
    put_user(&api, "car", "device").await;
    let mut car = Client::connect(node.mqtt(), &login("car")).await;
    crate::mqtt::limits::subscriptions::subscribe_all(
        &mut car,
        (0..1500).map(|number| format!("a/{number}")),
    )
    .await;
    put_role(&api, "device", &["kept"]).await;
    wait::until("they are removed", SOON, || {
        (node.metric("troupemq_subscriptions_withdrawn_total") == 1500.0).then_some(())
    });
    car.ping().await;
}

#[tokio::test]
async fn a_delayed_will_ends_with_its_user_or_its_permission() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(super::share_sessions);
    for role in ["device", "narrowed"] {
        put_role(&api, role, &["#"]).await;
    }
    let users = [
        ("deleted", "device"),
        ("disabled", "device"),
        ("narrowed", "narrowed"),
        ("bound", "device"),
        ("kept", "device"),
    ];
    for (name, role) in users {
        put_user(&api, name, role).await;
        Client::connect(
            node.mqtt(),
            &login(name).persistent().will("will", name, 250),
        )
        .await
        .reset();
        let is_offline = async || {
            (api.json(&format!("mqtt/clients/{name}")).await["client"]["connected"] == false)
                .then_some(())
        };
        wait::until_async("the client is offline", SOON, is_offline).await;
    }
    assert_eq!(api.delete("access/users/deleted").await.0, 204);
    api.put("access/users/disabled", &json!({"enabled": false}))
        .await;
    put_role(&api, "narrowed", &["other"]).await;
    api.put("access/users/bound", &json!({"clientIds": ["other"]}))
        .await;
    let mut watcher = Client::connect(node.mqtt(), &login("kept").named("watcher")).await;
    watcher.subscribe("will", AtLeastOnce).await;
    // Clean Start ends a session, which publishes its Will without the delay.
    for (name, _) in users {
        assert_eq!(
            connack(node.mqtt(), &login("kept").named(name).clean_start(true)).await,
            Success
        );
    }
    assert_eq!(watcher.text().await, "kept");
    watcher.nothing().await;
}

#[tokio::test]
async fn a_password_works_for_scram_and_is_never_shown() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "r", &["#"]).await;
    let user = api
        .put(
            "access/users/carol",
            &json!({"password": "pencil", "roles": ["r"]}),
        )
        .await;
    assert_eq!(
        user,
        json!({"name": "carol", "roles": ["r"], "enabled": true, "mechanisms": ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]})
    );
    assert_eq!(api.put("access/users/carol", &user).await, user);
    for method in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        log_in(&node, "c", method).await.ping().await;
    }
    api.put("access/users/carol", &json!({"password": "other"}))
        .await;
    assert_eq!(try_log_in(&node, "c", "SCRAM-SHA-256").await, NotAuthorized);
    let detail = &api.json("mqtt/clients/c/diagnosis").await["findings"][0]["detail"];
    assert_eq!(
        detail,
        "1 connect was refused: wrong password for user carol."
    );
    let put = async |path: &str, body| {
        answer(
            api.request(Method::PUT, &format!("access/{path}"))
                .json(&body),
        )
        .await
    };
    refused(
        put("users/a", json!({"password": "x", "roles": ["missing"]})).await,
        400,
        "no role \"missing\"",
    );
    refused(
        put("users/a", json!({"roles": ["r"]})).await,
        400,
        "password is missing",
    );
    refused(
        put("users/a%2B", json!({"password": "x"})).await,
        400,
        "wildcard",
    );
    refused(
        put("users/a", json!({"passwordHash": "plain"})).await,
        400,
        "hash is invalid",
    );
    // A misspelled or mistyped condition must not widen a permission.
    refused(
        put(
            "roles/r",
            json!({"permissions": [{"topic": "a", "activty": "PUBLISH"}]}),
        )
        .await,
        400,
        "activty",
    );
    refused(
        put(
            "roles/r",
            json!({"permissions": [{"topic": "a", "qos": 1}]}),
        )
        .await,
        400,
        "expected a string",
    );
    let number = json!({"password": 4_711_081_599_u64});
    for (status, body) in [
        put("users/a", number).await,
        put("users/a", json!({"enabled": "4711081599"})).await,
    ] {
        assert!(
            status == 400
                && body.to_string().contains("expected a")
                && !body.to_string().contains("4711081599"),
            "{body}"
        );
    }
    refused(
        put(
            "roles/r",
            json!({"permissions": vec![json!({"topic": "#/invalid"}); 3000]}),
        )
        .await,
        400,
        "split the role",
    );
    assert!(
        put("users/a%2Fcmd", json!({"password": "x"})).await.1["warnings"][0]
            .as_str()
            .unwrap()
            .contains("its own topics")
    );
    let audit = api.json("management/audit-log").await.to_string();
    assert!(
        audit.contains("access/users/carol") && !audit.contains("pencil"),
        "{audit}"
    );
    refused(
        Api::of(&api::node("")).get("access/users").await,
        409,
        "Built-in users are off",
    );
}

#[tokio::test]
async fn built_in_users_come_before_those_of_a_file() {
    let _permit = acquire(Weight::Node);
    let files = Rbac::new(
        &[
            User::password("ann", "file", "r"),
            User::password("bob", "file", "r"),
        ],
        &[("r", &["#"])],
        "",
    );
    let mut config = Config::default();
    enable_with(
        &mut config,
        &files
            .element()
            .replace("<authentication>", "")
            .replace("</authentication>", ""),
    );
    let node = Node::ready(config);
    Api::of(&node)
        .put("access/users/ann", &json!({"password": "pw"}))
        .await;
    for (name, password, expected) in [
        ("ann", "pw", Success),
        ("ann", "file", NotAuthorized),
        ("bob", "file", Success),
    ] {
        assert_eq!(
            connack(node.mqtt(), &login(name).password(password)).await,
            expected,
            "{name} {password}"
        );
    }
}

#[tokio::test]
async fn a_revoked_certificate_is_disconnected_and_refused() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let mut config = crate::mqtt::transports::config(&pki, "REQUIRED", SOON);
    enable_with(&mut config, "<client-certificate/>");
    let node = Node::ready(config);
    let api = Api::of(&node);
    let broker = crate::mqtt::transports::address(&node, "TCP Listener with TLS");
    api.put("access/users/car", &json!({})).await;
    // Two certificates of one user.
    let way = async || {
        Way {
            tls: Some(pki.client(Some(("car", &[])))),
            ..Way::default()
        }
        .relay(broker)
        .await
    };
    let stolen = way().await;
    let other = way().await;
    let mut clients = [
        Client::connect(stolen, &Options::v5("a")).await,
        Client::connect(other, &Options::v5("b")).await,
    ];
    let sha256 = api.json("mqtt/clients/a/diagnosis").await["certificateSha256"]
        .as_str()
        .unwrap()
        .to_uppercase();
    let path = format!("access/revoked-certificates/{sha256}");
    api.put(&path, &json!({})).await;
    assert_eq!(clients[0].closed().await, Some(NotAuthorized));
    clients[1].ping().await;
    assert_eq!(connack(stolen, &Options::v5("a")).await, NotAuthorized);
    assert_eq!(
        api.texts("access/revoked-certificates", "sha256").await,
        [sha256.to_lowercase()]
    );
    assert_eq!(api.delete(&path).await.0, 204);
    assert_eq!(connack(stolen, &Options::v5("a")).await, Success);
}

#[tokio::test]
async fn a_grpc_stream_ends_with_its_user_and_dead_letters_go_back() {
    if interop_skipped("kubemq") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let small_batches = "<queues><max-number-of-messages>3</max-number-of-messages></queues>";
    let (node, api) = node(|config| crate::integrations::kubemq::enable(config, small_batches, ""));
    put_role(&api, "all", &["#"]).await;
    let token = api.token.unwrap();
    let variables = [("KUBEMQ_API", api.base), ("KUBEMQ_API_TOKEN", token)];
    crate::integrations::kubemq::passes("operator_test", &[node], &variables);
}

#[tokio::test]
async fn a_change_of_one_user_or_role_checks_only_its_offline_sessions() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    enable_with(&mut config, "");
    let mut node = Node::new(config);
    node.log = Some("info,troupemq::admin::service=debug");
    node.start();
    let api = Api::of(&node);
    for (name, sessions) in [("ann", 1), ("bob", 2), ("eve", 4)] {
        put_role(&api, name, &["t"]).await;
        put_user(&api, name, name).await;
        for number in 0..sessions {
            let id = format!("{name}{number}");
            Client::subscribed(node.mqtt(), &login(name).named(&id).persistent(), &["t"])
                .await
                .disconnect()
                .await;
            crate::access::http_authorization::wait_until_offline(&api, &id).await;
        }
    }
    api.put("access/users/ann", &json!({"roles": []})).await;
    put_role(&api, "bob", &["other"]).await;
    for (id, left) in [("ann0", 0), ("bob0", 0), ("bob1", 0), ("eve0", 1)] {
        assert_eq!(
            api.all(&format!("mqtt/clients/{id}/subscriptions"))
                .await
                .len(),
            left,
            "{id}"
        );
    }
    let checked = wait::until("both passes are logged", SOON, || {
        let log = node.stderr();
        let counts = log.lines().filter_map(|line| {
            line.split_once("checking offline sessions sessions=")?
                .1
                .parse()
                .ok()
        });
        Some(counts.collect::<Vec<usize>>()).filter(|counts| counts.len() >= 2)
    });
    assert_eq!(checked, [1, 2]);
}
