//! The list of the clients that have trouble, and abandoned sessions.

use std::process::Command;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::api::{self, Api, refused};
use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, NO_MEMBER_WAIT};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, wait};

fn client_command(api: &Api, arguments: &str) -> String {
    let finished = run(
        Command::new(program())
            .arg("client")
            .args(arguments.split(' '))
            .args(["--url", &api.base]),
        SOON,
    );
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
    finished.stdout
}

/// Waits until the list has a finding with this count, and checks its detail.
async fn listed(api: &Api, id: &str, kind: &str, count: u64, detail: &str) {
    let path = format!("mqtt/findings?clientId={id}&kind={kind}");
    let find = async || {
        Some(api.json(&path).await["items"][0]["findings"][0].clone())
            .filter(|it: &Value| it["count"] == count)
    };
    let found = wait::until_async(&path, SOON, find).await;
    assert!(
        found["detail"].as_str().unwrap().contains(detail),
        "{found}"
    );
}

#[tokio::test]
async fn closed_connections_and_discarded_messages_are_listed_with_their_causes() {
    let _permit = acquire(Weight::Node);
    let limit = "<restrictions><per-client><max-subscriptions>1</max-subscriptions></per-client></restrictions>";
    let node = Node::ready(Config {
        mqtt: NO_MEMBER_WAIT.to_owned(),
        more: api::xml("") + limit,
        ..Config::default()
    });
    let api = Api::of(&node);
    let connect = async |options: Options| Client::connect(node.mqtt(), &options).await;
    let _idle = connect(Options::v3("idle").keep_alive(1)).await;
    for (id, packet, detail) in [
        (
            "inverter",
            &b"\x32\x05\0\x01t\0\0"[..],
            "(PUBLISH: packet identifier 0)",
        ),
        (
            "dollar",
            b"\x30\x04\0\x02$t",
            "(PUBLISH: topic of PUBLISH starts with '$')",
        ),
        ("filter", b"\x82\x07\0\x01\0\x02#a\0", "(SUBSCRIBE: "),
        (
            "length",
            b"\x30\xFF\xFF\xFF\xFF\xFF",
            "(PUBLISH: malformed remaining length)",
        ),
    ] {
        for _ in 0..2 {
            let mut client = connect(Options::v3(id)).await;
            client.send_bytes(packet).await.unwrap();
            client.closed().await;
        }
        listed(&api, id, "protocol-error", 2, detail).await;
    }
    assert!(
        Client::try_connect(node.mqtt(), &Options::v3("nameless").password("p"))
            .await
            .is_err()
    );
    listed(
        &api,
        "nameless",
        "refused-connect",
        1,
        "password flag without user name flag",
    )
    .await;

    let mut sleeper = connect(Options::v5("sleeper").persistent()).await;
    sleeper.subscribe("a", AtMostOnce).await;
    sleeper.subscribe("b", AtMostOnce).await;
    api.delete("mqtt/clients/sleeper/connection").await;
    listed(&api, "sleeper", "limit-exceeded", 1, "max-subscriptions").await;
    listed(&api, "sleeper", "disconnected", 1, "an operator").await;
    listed(&api, "sleeper", "qos0-subscription", 1, "to a with QoS 0").await;
    assert!(
        client_command(&api, "check sleeper a")
            .starts_with("Would not receive it. The subscription a matches, but")
    );

    assert!(
        client_command(&api, "check sleeper $SYS/broker/uptime")
            .contains("does not turn this topic on")
    );
    assert!(client_command(&api, "check sleeper $other/t").contains("No client can publish"));
    assert!(
        client_command(&api, "check sleeper $queue/t").contains("Nothing can arrive on $queue/")
    );

    let mut first = connect(Options::v5("first").manual_ack()).await;
    let mut worker = connect(Options::v5("worker").manual_ack()).await;
    first.subscribe("$share/g/jobs", AtLeastOnce).await;
    worker.subscribe("$share/g/jobs", AtLeastOnce).await;
    first.unsubscribe("$share/g/jobs").await;
    for _ in 0..3 {
        first.publish("jobs", b"", AtLeastOnce).await;
    }
    worker.disconnect().await;
    listed(
        &api,
        "worker",
        "dropped",
        3,
        "3 messages on $share/g/jobs were dropped, because the shared subscription ended",
    )
    .await;
    listed(&api, "idle", "keep-alive-timeout", 1, "Keep Alive of 1 s").await;

    let why = client_command(&api, "why --kind protocol-error --limit 2");
    assert!(
        why.contains("malformed remaining length") && why.contains("the latest 2 of 4 clients"),
        "{why}"
    );
    let marked = api.all("mqtt/clients?findings=true").await;
    assert!(marked.contains(&json!({"id": "first"})), "{marked:?}");
    assert!(
        client_command(&api, "list").contains("limit-exceeded, disconnected, qos0-subscription")
    );
}

#[tokio::test]
async fn refusals_of_clients_without_an_id_share_one_row() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    // An unknown authentication method, and an unknown protocol version.
    let with_method = &b"\x10\x11\0\x04MQTT\x05\x02\0\0\x04\x15\0\x01x\0\0"[..];
    for connect in [
        with_method,
        with_method,
        b"\x10\x0C\0\x04MQTT\x09\x02\0\0\0\0",
    ] {
        let mut socket = TcpStream::connect(node.mqtt()).await.unwrap();
        socket.write_all(connect).await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.unwrap();
    }
    let rows = api.all("mqtt/findings").await;
    assert!(
        rows.len() == 1 && rows[0].to_string().contains("(no client id)"),
        "{rows:?}"
    );
    assert_eq!(
        rows[0]["findings"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|it| it["count"].as_u64())
            .sum::<u64>(),
        3
    );
}

#[tokio::test]
async fn abandoned_sessions_are_selected_by_time_offline_and_id() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let mut connected = Client::connect(node.mqtt(), &Options::v5("test-0").persistent()).await;
    for id in ["test-1", "test-2", "my-test-3"] {
        let mut client = Client::connect(node.mqtt(), &Options::v3(id).persistent()).await;
        client.subscribe("t", AtLeastOnce).await;
        client.disconnect().await;
    }
    connected.publish("t", b"", AtLeastOnce).await;
    let path = "mqtt/abandoned-sessions?offlineSeconds=1";
    wait::until_async(path, SOON, async || {
        (api.json(path).await["total"] == 3).then_some(())
    })
    .await;
    refused(
        api.delete("mqtt/abandoned-sessions").await,
        400,
        "offlineSeconds",
    );
    refused(
        api.delete(&format!("{path}&dryrun=true")).await,
        400,
        "dryRun",
    );
    refused(
        api.delete(&format!("{path}&clientId=")).await,
        400,
        "clientId",
    );
    assert_eq!(
        api.delete(&format!("{path}&dryRun=true")).await.1["total"],
        3
    );
    for (arguments, expected) in [
        ("1h --delete", "no abandoned sessions"),
        ("1s", "Add --delete to delete 3 sessions"),
        (
            "1s --client-id test-* --show 1 --delete",
            "and 1 more\n\nDeleted 2 sessions with 2 queued messages.",
        ),
    ] {
        let printed = client_command(&api, &format!("abandoned --offline-for {arguments}"));
        assert!(printed.contains(expected), "{printed}");
    }
    assert_eq!(
        api.texts("mqtt/clients", "id").await,
        ["my-test-3", "test-0"]
    );
    let totals = json!({"sessions": 2, "connected": 1, "subscriptions": 1, "retained": 0, "sharedSubscriptions": 0});
    assert_eq!(api.json("mqtt/totals").await, totals);
}
