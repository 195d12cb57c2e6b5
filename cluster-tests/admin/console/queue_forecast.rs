//! The operator learns which queue will be full, and the named command frees its publishers.

use std::cell::Cell;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::{add_api, get};
use crate::admin::monitoring::metrics::FORECAST;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, kit, ports, program, wait};

/// A node on which a queue is full at about 8 MiB, and the address of its API.
fn small_node(more: &str) -> (Node, SocketAddr) {
    let mut config = Config {
        more: format!("<resources><stored-max-bytes>16MiB</stored-max-bytes></resources>{more}"),
        ..Config::default()
    };
    let api = add_api(&mut config, "");
    (Node::ready(config), api)
}

async fn forget(node: &Node, id: &str, filter: &str) {
    let options = Options::v5(id).persistent();
    let client = kit::subscriber(node.mqtt(), &options, filter).await;
    client.disconnect().await;
}

/// Runs a command line in a shell, as an operator who has copied it.
fn typed(node: &Node, line: &str) -> String {
    let arguments = line.strip_prefix("troupemq ").expect("a command");
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("\"$0\" {arguments} --data \"$1\"")]);
    let finished = run(shell.arg(program()).arg(node.data()), SOON);
    assert_eq!(finished.code, Some(0), "{line}: {finished:?}");
    finished.stdout
}

fn first_forecast(api: SocketAddr) -> Option<Value> {
    get(api, "mqtt/queues").pointer("/forecasts/0").cloned()
}

fn gauge(node: &Node) -> Option<(String, f64)> {
    let mut samples = node.metrics().into_iter();
    samples.find(|(name, _)| name.starts_with(FORECAST))
}

/// Every output names the command, and those with sentences say `state`.
fn assert_shown(node: &Node, api: SocketAddr, state: &str, command: &str) {
    for text in [
        get(api, "management/overview")["attention"][0].to_string(),
        typed(node, "troupemq queues"),
        typed(node, "troupemq cluster status"),
    ] {
        assert!(text.contains(state) && text.contains(command), "{text}");
    }
    let status = node.status().expect("a status");
    assert_eq!(status["queue_forecasts"][0]["command"], command);
    assert_eq!(status["queue_forecasts"].get(1), None);
    let (series, _) = gauge(node).expect("a series");
    assert!(series.contains(command), "{series}");
    wait::until("the log has the warning", SOON, || {
        let is_warning = |line: &str| line.contains(state) && line.contains(command);
        node.stderr().lines().any(is_warning).then_some(())
    });
}

/// Publishes to `t` with MQTT 3 until a queue is full, and then runs the command that the node
/// names. The waiting message must be acknowledged.
async fn fill_and_free(node: &Node, api: SocketAddr, kind: &str, command: &str) {
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("waiting")).await;
    let is_last = Cell::new(false);
    let publish = async {
        while !is_last.get() {
            publisher.publish("t", &vec![0; 200_000], AtLeastOnce).await;
        }
    };
    let operate = async {
        let forecast = wait::until_async("a queue is full", SOON, async || {
            first_forecast(api).filter(|it| it["fullInSeconds"] == 0)
        })
        .await;
        assert_eq!(forecast["kind"], kind);
        assert_eq!(forecast["command"], command);
        is_last.set(true);
        assert_shown(node, api, "is full", command);
        typed(node, command);
    };
    tokio::join!(publish, operate);
    wait::until("the warning ends", SOON, || {
        (first_forecast(api).is_none() && gauge(node).is_none()).then_some(())
    });
    assert_eq!(node.status().expect("a status")["warnings"], json!([]));
    let mut other = kit::publisher(node.mqtt()).await;
    let code = other.publish("t", b"x", AtLeastOnce).await;
    assert!(code.byte() < 0x80, "{code:?}");
}

#[tokio::test]
async fn a_forgotten_subscriber_is_named_early_and_its_command_frees_the_publishers() {
    let _permit = acquire(Weight::Node);
    let (node, api) = small_node("");
    forget(&node, "old backend", "t").await;
    let mut publisher = kit::publisher(node.mqtt()).await;
    let mut forecast = None;
    while forecast.is_none() {
        // A refusal means that the queue became full without a warning.
        let code = publisher.publish("t", &vec![0; 20_000], AtLeastOnce).await;
        assert_eq!(code, ReasonCode::Success);
        tokio::time::sleep(Duration::from_millis(100)).await;
        forecast = first_forecast(api);
    }
    let forecast = forecast.expect("the loop has ended");
    assert_eq!(forecast["name"], "old backend");
    assert!(forecast["fullInSeconds"].as_u64() > Some(0), "{forecast}");
    let item = get(api, "mqtt/queues")["items"][0].take();
    assert_eq!(item["maxMessages"], 0);
    assert!(item["percent"].as_u64() < Some(100), "{item}");
    let history = node.data().join("admin/queue-history.json");
    wait::until("the history is saved", SOON, || {
        history.exists().then_some(())
    });
    let command = "troupemq client delete 'old backend'";
    fill_and_free(&node, api, "session", command).await;
}

#[tokio::test]
async fn a_warning_of_days_goes_on_after_a_restart() {
    let _permit = acquire(Weight::Node);
    let (mut node, api) = small_node("");
    forget(&node, "old", "t").await;
    let mut publisher = kit::publisher(node.mqtt()).await;
    publisher.publish("t", &vec![0; 2 << 20], AtLeastOnce).await;
    let bytes = get(api, "mqtt/queues")["items"][0]["bytes"].take();
    node.kill();
    // The queue has taken a day for its 2 MiB. It is 12 MiB from its limit, which approaches as fast.
    let day = json!([[0, 0], [86_400_000, bytes]]);
    let history =
        json!({"now_ms": 86_400_000, "stored": day, "queues": [[{"Session": "old"}, day]]});
    let folder = node.data().join("admin");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("queue-history.json"), history.to_string()).unwrap();
    node.start();
    let (_, seconds) = wait::until("the forecast is back", SOON, || gauge(&node));
    assert!((2.8..3.2).contains(&(seconds / 86_400.0)), "{seconds}");
    assert_shown(
        &node,
        api,
        "will be full in about",
        "troupemq client delete old",
    );
}

#[tokio::test]
async fn a_full_shared_subscription_is_named_and_freed() {
    let _permit = acquire(Weight::Node);
    let (node, api) = small_node("");
    forget(&node, "worker", "$share/g/t").await;
    let command = "troupemq shared purge '$share/g/t'";
    fill_and_free(&node, api, "shared-subscription", command).await;
}

#[tokio::test]
async fn a_full_backlog_is_named_once_and_its_command_spares_other_sessions() {
    let _permit = acquire(Weight::Node);
    let (node, api) = small_node("");
    for number in 0..10 {
        forget(&node, &format!("device-{number}"), "t").await;
    }
    forget(&node, "bystander", "other").await;
    let command = "troupemq client abandoned --subscription=t --offline-for 0s --delete";
    fill_and_free(&node, api, "backlog", command).await;
    let left = get(api, "mqtt/abandoned-sessions?offlineSeconds=0");
    assert_eq!(left["total"], 1, "{left}");
    assert_eq!(left["items"][0]["clientId"], "bystander");
}

#[tokio::test]
async fn a_full_connector_is_named_and_freed() {
    let _permit = acquire(Weight::Node);
    let closed = ports::reserve();
    let (node, api) = small_node(&format!(
        "<webhooks><webhook><name>erp</name><url>http://127.0.0.1:{closed}/</url><topic>t</topic></webhook></webhooks>"
    ));
    let command = "troupemq connector purge webhook-erp";
    fill_and_free(&node, api, "connector", command).await;
}
