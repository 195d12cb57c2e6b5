//! Cluster commands, the log level, diagnostic archives and bad requests.

use reqwest::Method;
use serde_json::json;
use troupemq_mqtt::ReasonCode;

use super::api::{self, Api, OPERATOR_TOKEN, answer, refused};
use crate::harness::client::{Client, Options};
use crate::harness::config::SECRET;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn one_node_manages_the_others() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more += &api::xml(&api::auth("anns-password"))
    });
    let api = Api::of(&trio.nodes[0]).with_token(OPERATOR_TOKEN);
    let names: Vec<String> = trio.nodes.iter().map(|node| node.name.clone()).collect();
    let command =
        async |query: String| answer(api.request(Method::POST, &format!("cluster/{query}"))).await;
    let status = api.json(&format!("cluster?node={}", names[1])).await;
    assert_eq!(
        (&status["node"], &status["quorum"]["margin"]),
        (&json!(names[1]), &json!(1))
    );
    let keys = |report: &serde_json::Value| {
        report
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(keys(&status), keys(&trio.nodes[1].status().unwrap()));
    assert_eq!(api.texts("cluster/nodes", "name").await, names);

    let level = json!({"level": "warn,troupemq_server::actor::queue=trace", "node": names[2]});
    assert_eq!(
        answer(
            api.request(Method::PUT, "management/log-level")
                .json(&level)
        )
        .await
        .0,
        200
    );
    let levels = api.texts("management/log-level", "level").await;
    assert!(
        levels[2] == level["level"] && levels[0] != levels[2],
        "{levels:?}"
    );
    let mut client = Client::connect(trio.mqtt(2), &Options::v5("moved")).await;
    client.subscribe("t", troupemq_mqtt::QoS::AtLeastOnce).await;
    client
        .publish("t", b"", troupemq_mqtt::QoS::AtLeastOnce)
        .await;
    wait::until("a line of the new level", SOON, || {
        trio.nodes[2]
            .stderr()
            .contains("queue starts")
            .then_some(())
    });

    let created = answer(api.request(Method::POST, "management/diagnostic-archives"))
        .await
        .1;
    let path = format!(
        "management/files/diagnostic-archives/{}",
        created["diagnosticArchive"]["id"].as_str().unwrap()
    );
    let files = Api::of(&trio.nodes[1])
        .with_token(OPERATOR_TOKEN)
        .unzip(&path)
        .await;
    assert!(
        files[&format!("{}/metrics.txt", names[2])]
            .as_str()
            .unwrap()
            .contains("troupemq_"),
        "{:?}",
        files.keys()
    );
    let all = serde_json::to_string(&files).unwrap();
    assert!(
        [SECRET, OPERATOR_TOKEN, "anns-password"]
            .iter()
            .all(|secret| !all.contains(secret))
    );

    refused(
        command(format!("drain?nod={}", names[2])).await,
        400,
        "'nod'",
    );
    refused(command("drain?node=nobody".to_owned()).await, 404, "nobody");
    refused(
        command(format!("leave?node={}", names[2])).await,
        400,
        "'confirm' is missing",
    );
    refused(
        command(format!("forget?member={}", names[2])).await,
        409,
        "cannot remove",
    );
    let (status, drained) = command(format!("drain?node={}", names[2])).await;
    assert!(
        status == 200 && drained["message"].as_str().unwrap().starts_with("drained"),
        "{drained}"
    );
    assert_eq!(client.closed().await, Some(ReasonCode::ServerShuttingDown));
    assert_eq!(command(format!("undrain?node={}", names[2])).await.0, 200);
    let (status, left) = command(format!("leave?node={}&confirm=true", names[2])).await;
    assert_eq!(status, 200, "{left}");
    assert!(trio.nodes[2].wait_ended().success());

    trio.nodes[1].kill();
    let refuses = async || Some(api.get("mqtt/clients").await).filter(|(status, _)| *status != 200);
    refused(
        wait::until_async("no majority", SOON, refuses).await,
        503,
        "no majority",
    );
    assert_eq!(
        api.json("management/log-level").await["missingNodes"],
        json!([names[1]])
    );
    assert_eq!(
        super::access::log_in(&api, "ann", "anns-password").await.0,
        200
    );
}

#[test]
fn cluster_status_finds_nearby_nodes_and_gives_a_single_node_no_address() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    assert_eq!(node.status().unwrap()["members"][0]["address"], "");
    let mut command = std::process::Command::new(crate::harness::program());
    let above = crate::harness::script::run(
        command
            .args(["cluster", "status", "--data"])
            .arg(node.data().parent().unwrap()),
        SOON,
    );
    assert!(
        above
            .stderr
            .contains(&format!("try --data {}", node.data().display())),
        "{above:?}"
    );
}

#[tokio::test]
async fn a_bad_request_gets_a_4xx_with_the_cause() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    for (path, status, cause) in [
        (
            "mqtt/clients?limit=49",
            400,
            "Query parameter 'limit' is invalid: it must be between 50 and 2500",
        ),
        ("mqtt/clients?limit=2501", 400, "'limit'"),
        ("mqtt/clients?limit=-1", 400, "'limit'"),
        ("mqtt/clients?cursor=garbage", 400, "'cursor'"),
        ("mqtt/clients?connected=maybe", 400, "'connected'"),
        ("mqtt/clients?address=host", 400, "'address'"),
        ("mqtt/clients?topic=a/%23/b", 400, "'topic'"),
        ("mqtt/clients/%00rest-api", 404, "not found"),
        ("mqtt/retained?filter=a%23", 400, "'filter'"),
        ("mqtt/retained/a/%2B", 400, "'topic'"),
        (
            "mqtt/retained?maxPayloadBytes=99999999",
            400,
            "'maxPayloadBytes'",
        ),
        ("mqtt/shared-subscriptions/plain", 400, "$share"),
        ("kubemq/channels/topics/a", 400, "events_store"),
        (
            "management/files/diagnostic-archives/..%2F..%2Fidentity",
            404,
            "not found",
        ),
        ("data-hub/schemas", 404, "not found"),
        ("mqtt/publish", 405, "allowed: POST"),
    ] {
        refused(api.get(path).await, status, cause);
    }
    refused(
        api.delete("mqtt/retained").await,
        400,
        "Required URL parameter 'filter' is missing",
    );
    refused(
        api.delete("mqtt/clients/x?preventWillMessage=1").await,
        400,
        "'preventWillMessage'",
    );
    for (path, body, cause) in [
        ("mqtt/publish", json!({}), "missing field `topic`"),
        ("mqtt/publish", json!(["t"]), "JSON object"),
        ("mqtt/publish", json!({"topic": "a/#"}), "'topic'"),
        (
            "mqtt/publish",
            json!({"topic": "$dropped/a"}),
            "start with $",
        ),
        ("mqtt/publish", json!({"topic": "a", "qos": 3}), "'qos'"),
        (
            "mqtt/publish",
            json!({"topic": "a", "retained": true}),
            "unknown field `retained`",
        ),
        (
            "mqtt/publish",
            json!({"topic": "a", "payload": "?", "payloadEncoding": "base64"}),
            "base64",
        ),
        (
            "mqtt/publish",
            json!({"topic": "a", "contentType": "\0"}),
            "control character",
        ),
        (
            "mqtt/bans",
            json!({"clientId": "a", "address": "192.0.2.1"}),
            "either",
        ),
        ("mqtt/bans", json!({"address": "192.0.2.0/33"}), "'address'"),
    ] {
        refused(api.post(path, &body).await, 400, cause);
    }
    let publish = || api.request(Method::POST, "mqtt/publish");
    refused(answer(publish()).await, 400, "The request has no body");
    refused(
        answer(publish().body(r#"{"topic":"a"}"#)).await,
        415,
        "application/json",
    );
    refused(
        answer(publish().json(&json!({"topic": "a", "payload": "x".repeat(3_000_000)}))).await,
        413,
        "2097152 bytes",
    );
    refused(
        answer(
            api.request(Method::PUT, "management/log-level")
                .json(&json!({"level": "loud"})),
        )
        .await,
        400,
        "not a level",
    );
    assert_eq!(api.json("connectors").await, json!({"items": []}));
}
