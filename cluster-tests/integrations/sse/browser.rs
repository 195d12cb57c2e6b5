//! `EventSource` in Chromium, and the example.

use std::fs;
use std::process::Command;
use std::time::Duration;

use troupemq_mqtt::QoS::AtLeastOnce;

use super::access::{jwt_section, token};
use super::{Reader, address, publisher, section};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, run, start};
use crate::harness::trio::Trio;
use crate::harness::{ports, repository, wait};
use crate::mqtt::interop::javascript::modules;

const RECOVERS_WITHIN: Duration = Duration::from_secs(90);

/// A script that takes the browser as its first argument.
pub(super) fn script(name: &str) -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", modules()).arg(
        repository()
            .join("cluster-tests/mqtt/interop/javascript")
            .join(name),
    );
    command
        .arg(std::env::var("TROUPEMQ_CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".to_owned()));
    command
}

fn example() -> Node {
    let text = fs::read_to_string(repository().join("config/examples/sse/config.xml")).unwrap();
    let config = ["1883", "8080", "8090"].iter().fold(text, |text, port| {
        text.replace(&format!("<port>{port}<"), "<port>0<")
    });
    let config = config.replace(
        "</listeners>",
        "<websocket-listener><port>0</port><bind-address>127.0.0.1</bind-address></websocket-listener></listeners>",
    );
    Node::ready(Config {
        files: Some(Files {
            config,
            declared: None,
        }),
        ..Config::default()
    })
}

#[tokio::test]
async fn the_example_caches_readings_and_filters_alarms() {
    let _permit = acquire(Weight::Node);
    let node = example();
    let reader = Reader::of(&node);
    let mut client = publisher(&node).await;
    let mut alarms = reader.stream("topic=alarms/%23").await;
    for (topic, value) in [
        ("sensors/kitchen", 21),
        ("alarms/oven", 30),
        ("alarms/oven", 31),
    ] {
        client
            .publish(
                topic,
                format!(r#"{{"value": {value}}}"#).as_bytes(),
                AtLeastOnce,
            )
            .await;
    }
    assert_eq!(alarms.flags().await.0, r#"{"value": 31}"#);
    assert_eq!(
        reader.json("/mqtt?topic=sensors/kitchen").await.1["payload"],
        r#"{"value": 21}"#
    );
}

#[test]
fn event_source_in_a_browser() {
    if interop_skipped("a browser") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let example = example();
    let node = Node::ready(Config {
        more: jwt_section() + &section(""),
        ..Config::default()
    });
    let mut command = script("event_source_checks.js");
    command.arg(token("sensors/#", 600));
    command.args(
        [
            node.mqtt(),
            address(&node),
            example.mqtt(),
            address(&example),
        ]
        .map(|address| address.to_string()),
    );
    let finished = run(&mut command, Duration::from_secs(120));
    assert_eq!(
        finished.code,
        Some(0),
        "{}\n{}",
        finished.stdout,
        finished.stderr
    );
    assert_eq!(
        finished
            .stdout
            .lines()
            .filter(|line| line.starts_with("ok "))
            .count(),
        4,
        "{}",
        finished.stdout
    );
}

#[tokio::test]
async fn event_source_survives_a_rolling_restart_and_a_loss_of_quorum() {
    if interop_skipped("a browser") {
        return;
    }
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = format!("<sse><port>{}</port></sse>", ports::reserve())
    });
    let browser = start(
        script("event_source_reconnects.js")
            .args(trio.nodes.iter().map(|node| address(node).to_string())),
    );
    let is_counted = |node: &Node, metric: &str| {
        wait::until(
            &format!("{} has {metric}", node.name),
            RECOVERS_WITHIN,
            || node.metrics().remove(metric).filter(|count| *count > 0.0),
        );
    };
    for index in 0..3 {
        is_counted(&trio.nodes[index], "troupemq_sse_open_connections");
        assert!(trio.nodes[index].stop().success());
        trio.nodes[index].start();
        trio.wait_ready();
    }
    is_counted(&trio.nodes[0], "troupemq_sse_open_connections");

    let refusals = |node: &Node| {
        node.metrics()
            .remove("troupemq_sse_requests_refused_total{reason=\"unavailable\"}")
    };
    let before = refusals(&trio.nodes[0]);
    trio.nodes[1..].iter_mut().for_each(Node::kill);
    wait::until("the browser is refused", RECOVERS_WITHIN, || {
        (refusals(&trio.nodes[0]) > before).then_some(())
    });
    trio.nodes[1..].iter_mut().for_each(Node::start);
    trio.wait_ready();
    wait::until_async("a message is retained", RECOVERS_WITHIN, async || {
        let mut message = publish("sensors/a", b"back", AtLeastOnce);
        message.retain = true;
        let mut client = Client::try_connect(trio.mqtt(1), &Options::v5("publisher"))
            .await
            .ok()?;
        client
            .try_publish(message)
            .await
            .ok()
            .filter(|code| !code.is_error())
    })
    .await;
    let finished = browser.finish(RECOVERS_WITHIN);
    assert_eq!(
        (finished.code, finished.stdout.trim()),
        (Some(0), "back back back"),
        "{}",
        finished.stderr
    );
}
