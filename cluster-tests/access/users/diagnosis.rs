//! Any node says why a client of another gets no messages.

use std::process::Command;

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::{connack, enable, login, put_role, put_user};
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::kit::queue_full_at;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, wait};

/// Waits for a finding with this count, and checks its detail.
async fn finding(api: &Api, id: &str, (kind, count, detail): (&str, u64, &str)) {
    let is_wanted = |finding: &&Value| finding["kind"] == kind && finding["count"] == count;
    let find = async || {
        api.json(&format!("mqtt/clients/{id}/diagnosis")).await["findings"]
            .as_array()?
            .iter()
            .find(is_wanted)
            .cloned()
    };
    let found = wait::until_async(&format!("{id} has {count} of {kind}"), SOON, find).await;
    assert!(
        found["detail"].as_str().unwrap().contains(detail)
            && found["remedy"].as_str().unwrap().ends_with('.'),
        "{found}"
    );
}

#[tokio::test]
async fn each_ordinary_cause_of_missing_messages_is_named() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        enable(config);
        config.mqtt = queue_full_at(20);
    });
    let api = Api::of(&trio.nodes[0]);
    let address = trio.mqtt(2);
    put_role(&api, "device", &["to/#"]).await;
    put_user(&api, "car", "device").await;
    let car = |id: &str| login("car").named(id);
    let subscriber = async |options: Options| {
        let mut client = Client::connect(address, &options).await;
        client
            .subscribe(&format!("to/{}", options.client_id()), AtLeastOnce)
            .await;
        client
    };
    for node in [1, 2] {
        assert_eq!(
            connack(trio.mqtt(node), &car("typo").password("x")).await,
            ReasonCode::NotAuthorized
        );
    }
    connack(address, &login("stranger")).await;
    connack(address, &car("will").will("$SYS/a", "", 0)).await;
    api.post("mqtt/bans", &json!({"clientId": "banned"})).await;
    connack(address, &car("banned")).await;
    let mut denied = Client::connect(address, &car("denied")).await;
    denied.subscribe("secret/#", AtLeastOnce).await;
    _ = denied
        .try_publish(publish("secret/door", b"", AtLeastOnce))
        .await;
    subscriber(car("full").persistent())
        .await
        .disconnect()
        .await;
    subscriber(car("late").persistent())
        .await
        .disconnect()
        .await;
    let _small = subscriber(car("small").maximum_packet_size(200)).await;
    let _silent = subscriber(car("silent").persistent().manual_ack().receive_maximum(5)).await;
    let mut healthy = subscriber(car("healthy")).await;
    let _twins = [
        Client::connect(address, &car("twin")).await,
        Client::connect(trio.mqtt(1), &car("twin")).await,
    ];
    let mut publisher = Client::connect(trio.mqtt(1), &car("publisher")).await;
    for (topic, count, bytes) in [
        ("to/full", 23, 1),
        ("to/small", 1, 300),
        ("to/silent", 8, 1),
        ("to/healthy", 1, 1),
    ] {
        for _ in 0..count {
            publisher
                .publish(topic, &vec![b'x'; bytes], AtLeastOnce)
                .await;
        }
    }
    api.post(
        "mqtt/publish",
        &json!({"topic": "to/late", "payload": "x", "qos": 1, "messageExpiryInterval": 1}),
    )
    .await;
    healthy.message().await;
    for (id, expected) in [
        (
            "typo",
            ("refused-connect", 2, "wrong password for user car"),
        ),
        ("stranger", ("refused-connect", 1, "unknown user stranger")),
        ("will", ("refused-connect", 1, "")),
        ("banned", ("banned", 1, "banned by an operator")),
        ("denied", ("denied-subscribe", 1, "secret/#")),
        ("denied", ("denied-publish", 1, "secret/door")),
        ("full", ("queue-full", 20, "20 of 20")),
        ("full", ("dropped", 3, "queue was full")),
        ("late", ("expired", 1, "expired")),
        ("small", ("dropped", 1, "Maximum Packet Size")),
        ("silent", ("not-acknowledging", 5, "5 of at most 5")),
        ("twin", ("taken-over", 1, "same client id")),
    ] {
        finding(&api, id, expected).await;
    }
    let list = api.json("mqtt/findings").await;
    for (kind, clients, count) in [
        ("refused-connect", 3, 4),
        ("dropped", 2, 4),
        ("queue-full", 1, 20),
        ("not-acknowledging", 1, 5),
        ("taken-over", 1, 1),
    ] {
        assert!(
            list["kinds"]
                .as_array()
                .unwrap()
                .contains(&json!({"kind": kind, "clients": clients, "count": count})),
            "{list}"
        );
    }
    assert_eq!(api.json("mqtt/totals").await["users"], 1);
    let diagnosis = api.json("mqtt/clients/healthy/diagnosis").await;
    assert_eq!(
        (&diagnosis["findings"], &diagnosis["counters"]["sent"]),
        (&json!([]), &json!(1)),
        "{diagnosis}"
    );
    assert_eq!(diagnosis["permissions"]["rules"][0]["topic"], "to/#");
    assert_eq!(
        api.json("mqtt/clients/publisher/diagnosis").await["counters"]["received"],
        33
    );
    for (id, topic, allowed, matching) in [
        ("healthy", "to/healthy", true, 1),
        ("full", "to/other", true, 0),
        ("full", "secret", false, 0),
    ] {
        let (_, checked) = api
            .post(
                "access/check",
                &json!({"clientId": id, "topic": topic, "activity": "SUBSCRIBE"}),
            )
            .await;
        let found = (
            &checked["allowed"],
            checked["rule"].is_object(),
            checked["matchingSubscriptions"].as_array().unwrap().len(),
        );
        assert_eq!(found, (&json!(allowed), allowed, matching), "{checked}");
    }
    let log = trio.nodes[2].data().join("log/event.log");
    let lines = [
        "was denied a subscription, filter: secret/#, QoS: 1",
        "was denied a publish, topic: secret/door, QoS: 1",
    ];
    wait::until("event.log has the denials", SOON, || {
        std::fs::read_to_string(&log)
            .ok()
            .filter(|log| lines.iter().all(|line| log.contains(line)))
    });

    trio.nodes[1..].iter_mut().for_each(Node::kill);
    let why = run(
        Command::new(program()).args(["client", "why", "full", "--url", &api.base]),
        SOON,
    )
    .stdout;
    assert!(
        why.contains("3 messages on to/full were dropped")
            && why.contains("No answer from node2, node3"),
        "{why}"
    );
}

/// Waits until `troupemq client why` prints all the texts.
fn expect_why(node: &Node, id: &str, texts: &[&str]) {
    let url = Api::of(node).base;
    wait::until(
        &format!("the diagnosis of {id} has {texts:?}"),
        SOON,
        || {
            let why = run(
                Command::new(program()).args(["client", "why", id, "--url", &url]),
                SOON,
            )
            .stdout;
            texts.iter().all(|text| why.contains(text)).then_some(())
        },
    );
}

#[tokio::test]
async fn the_advice_fits_a_refused_will_and_a_client_that_can_receive_nothing() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        mqtt: "<quality-of-service><max-qos>1</max-qos></quality-of-service>\
            <retained-messages><enabled>false</enabled></retained-messages>"
            .to_owned(),
        more: crate::admin::rest::api::xml(""),
        addons: false,
        ..Config::default()
    });
    let will = |id| Options::v5(id).will("state", "off", 0);
    let qos2 = will("qos")
        .with(|connect| connect.will.as_mut().unwrap().qos = troupemq_mqtt::QoS::ExactlyOnce);
    for (options, advice) in [
        (qos2, "Lower the QoS of the client's Will"),
        (will("retain").retained_will(), "Clear the Retain flag"),
        (
            Options::v5("topic").will("$SYS/a", "", 0),
            "Change the topic",
        ),
    ] {
        assert!(connack(node.mqtt(), &options).await.is_error());
        expect_why(&node, options.client_id(), &[advice]);
    }

    let mut client = Client::connect(node.mqtt(), &Options::v5("c")).await;
    expect_why(&node, "c", &["The client has no subscription"]);
    client.subscribe("plant/#", AtLeastOnce).await;
    expect_why(&node, "c", &["No problem is known"]);
    client.subscribe("$client-events/#", AtLeastOnce).await;
    client.subscribe("$share/g/$dropped/#", AtLeastOnce).await;
    expect_why(&node, "c", &["/# and 1 more", "Turn the topic on"]);
}

#[tokio::test]
async fn a_refused_login_is_found_under_the_key_of_a_tenant() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    enable(&mut config);
    config.listener_options = "<mount-point>teams/${{username}}/</mount-point>".to_owned();
    super::allow_without_prefix(&mut config, &[]);
    let node = Node::ready(config);
    let api = Api::of(&node);
    put_role(&api, "device", &["#"]).await;
    put_user(&api, "a", "device").await;
    connack(node.mqtt(), &login("a").named("pump").password("x")).await;
    expect_why(
        &node,
        "mount:teams/a/#pump",
        &["wrong password for user a", "The tenant is not known"],
    );
}
