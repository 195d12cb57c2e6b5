//! Tests that flapping clients are reported and, if configured, banned.

use std::process::Command;

use troupemq_mqtt::{ProtocolVersion, QoS, ReasonCode};

use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::Config;
use crate::harness::events;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, wait};

const BANS: &str = "<security><unstable-clients><connects>4</connects><takeovers>3</takeovers>\
                    <ban><enabled>true</enabled><duration>300</duration></ban></unstable-clients></security>";

/// Runs an admin command. Returns its output and exit status.
fn operator(node: &Node, arguments: &[&str]) -> (String, Option<i32>) {
    let finished = run(
        Command::new(program())
            .args(arguments)
            .arg("--data")
            .arg(node.data()),
        SOON,
    );
    (finished.stdout, finished.code)
}

#[track_caller]
fn told(node: &Node, line: &str) {
    let log = node.data().join("log/event.log");
    wait::until(&format!("the event log says {line:?}"), SOON, || {
        std::fs::read_to_string(&log)
            .unwrap_or_default()
            .contains(line)
            .then_some(())
    });
}

/// Makes the connect that triggers a ban. The client is accepted and then disconnected.
async fn banned_by_connecting(node: &Node, options: &Options) {
    let code = Client::connect(node.mqtt(), options).await.closed().await;
    assert_eq!(
        code,
        options
            .version()
            .is_v5()
            .then_some(ReasonCode::AdministrativeAction)
    );
}

async fn refusal(node: &Node, options: &Options) -> (ReasonCode, Option<String>) {
    match Client::try_connect(node.mqtt(), options).await {
        Err(ConnectError::Refused(connack)) => (
            connack.reason_code,
            connack
                .properties
                .reason_string
                .map(|text| text.to_string()),
        ),
        other => panic!("{} is not refused: {:?}", options.client_id(), other.err()),
    }
}

#[tokio::test]
async fn a_flapping_client_is_banned_until_it_is_unbanned() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: BANS.to_owned(),
        ..Config::default()
    });
    assert_eq!(
        operator(&node, &["ban", "list"]),
        ("no bans\n".to_owned(), Some(0))
    );
    for version in [
        ProtocolVersion::V3_1,
        ProtocolVersion::V3_1_1,
        ProtocolVersion::V5,
    ] {
        let id = format!("restless {version:?}");
        let options = Options::of(version, &id);
        for _ in 0..3 {
            let mut client = Client::connect(node.mqtt(), &options).await;
            client.ping().await;
            client.disconnect().await;
        }
        banned_by_connecting(&node, &options).await;
        told(
            &node,
            &format!(
                "Client ID: {id}, IPs: 127.0.0.1 connected 4 times within 60 s. It is banned for 300 s."
            ),
        );
        let (code, reason) = refusal(&node, &options).await;
        match version.is_v5() {
            true => {
                assert_eq!(code, ReasonCode::Banned);
                let reason = reason.expect("a Reason String");
                assert!(
                    reason.starts_with("banned for ") && reason.contains("more seconds"),
                    "{reason}"
                );
            }
            false => assert_eq!(code, ReasonCode::NotAuthorized),
        }
        Client::connect(node.mqtt(), &Options::of(version, "calm"))
            .await
            .ping()
            .await;
        // An operator lists the ban and removes it.
        let (list, _) = operator(&node, &["ban", "list"]);
        assert!(
            list.contains(&format!("client id {id}  connected too often, ")),
            "{list}"
        );
        assert_eq!(
            operator(&node, &["ban", "remove", "--client-id", &id]).1,
            Some(0)
        );
        assert_eq!(
            operator(&node, &["ban", "remove", "--client-id", &id]).1,
            Some(1),
            "there is none"
        );
        Client::connect(node.mqtt(), &options).await.ping().await;
    }
    assert_eq!(
        node.metric("troupemq_unstable_clients_total{cause=\"flapping\"}"),
        3.0
    );
    assert!(node.metric("troupemq_login_failures_total{cause=\"banned\"}") >= 3.0);
    assert!(
        node.stderr().contains("unstable client detected"),
        "{}",
        node.stderr()
    );
}

/// The connect that triggers the ban takes effect: it is accepted, has its events, and its will is
/// published as for any server-side disconnect. Later connects are refused without any effect.
#[tokio::test]
async fn the_lifecycle_event_of_a_banned_client_has_its_disconnect_reason() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: BANS.to_owned(),
        ..Config::default()
    });
    let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher")).await;
    watcher.subscribe("will/#", QoS::AtMostOnce).await;
    let mut lifecycle = Client::connect(node.mqtt(), &Options::v5("lifecycle")).await;
    lifecycle.subscribe(events::FILTER, QoS::AtLeastOnce).await;
    for version in [ProtocolVersion::V3_1_1, ProtocolVersion::V5] {
        let id = format!("restless {version:?}");
        let options = Options::of(version, &id).will(&format!("will/{id}"), "gone", 0);
        for _ in 0..3 {
            Client::connect(node.mqtt(), &options)
                .await
                .disconnect()
                .await;
        }
        banned_by_connecting(&node, &options).await;
        assert_eq!(watcher.message().await.topic, format!("will/{id}"));
        assert!(refusal(&node, &options).await.0.is_error());
        let told = events::expect(&mut lifecycle, &id, 8).await;
        assert_eq!(told[6..], [format!("{id}:+"), format!("{id}:-SERVER/152")]);
    }
    lifecycle.nothing().await;
    watcher.nothing().await;
}

#[tokio::test]
async fn repeated_takeovers_of_one_client_id_are_reported_and_banned() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: BANS.to_owned(),
        ..Config::default()
    });
    let options = Options::v5("wanted").persistent();
    let mut last = Client::connect(node.mqtt(), &options).await;
    last.subscribe("t", QoS::AtLeastOnce).await;
    for _ in 0..2 {
        let next = Client::connect(node.mqtt(), &options).await;
        assert_eq!(last.closed().await, Some(ReasonCode::SessionTakenOver));
        last = next;
    }
    banned_by_connecting(&node, &options).await;
    assert_eq!(last.closed().await, Some(ReasonCode::SessionTakenOver));
    told(
        &node,
        "Client ID: wanted, IPs: 127.0.0.1 took its connection over from others 3 times within 60 s. It is banned for 300 s.",
    );
    assert_eq!(refusal(&node, &options).await.0, ReasonCode::Banned);
    assert_eq!(
        node.metric("troupemq_unstable_clients_total{cause=\"fight\"}"),
        1.0
    );
    // The session survives the ban.
    assert_eq!(
        operator(&node, &["ban", "remove", "--client-id", "wanted"]).1,
        Some(0)
    );
    assert!(
        Client::connect(node.mqtt(), &options)
            .await
            .session_present()
    );
}

#[tokio::test]
async fn without_bans_a_flapping_client_is_reported_and_served() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    for _ in 0..16 {
        Client::connect(node.mqtt(), &Options::v5("restless"))
            .await
            .disconnect()
            .await;
    }
    told(
        &node,
        "Client ID: restless, IPs: 127.0.0.1 connected 15 times within 60 s.\n",
    );
    assert_eq!(
        node.metric("troupemq_unstable_clients_total{cause=\"flapping\"}"),
        1.0
    );
    assert_eq!(
        node.metric("troupemq_login_failures_total{cause=\"banned\"}"),
        0.0
    );
}
