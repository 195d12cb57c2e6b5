//! `EventSource` in Chromium, and the example.

use std::fs;
use std::process::Command;
use std::time::Duration;

use troupemq_mqtt::QoS::AtLeastOnce;

use super::access::{jwt_section, token};
use super::{Reader, address, publisher, section};
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::repository;
use crate::harness::script::{interop_skipped, run};
use crate::interop::javascript::modules;

fn example() -> Node {
    let text = fs::read_to_string(repository().join("config/examples/sse/config.xml")).unwrap();
    let config = ["1883", "8080", "8090"].iter().fold(text, |text, port| text.replace(&format!("<port>{port}<"), "<port>0<"));
    let config = config.replace(
        "</listeners>",
        "<websocket-listener><port>0</port><bind-address>127.0.0.1</bind-address></websocket-listener></listeners>",
    );
    Node::ready(Config { files: Some(Files { config, declared: None }), ..Config::default() })
}

#[tokio::test]
async fn the_example_caches_readings_and_filters_alarms() {
    let _permit = acquire(Weight::Node);
    let node = example();
    let (reader, mut client) = (Reader::of(&node), publisher(&node).await);
    let mut alarms = reader.stream("topic=alarms/%23").await;
    for (topic, value) in [("sensors/kitchen", 21), ("alarms/oven", 30), ("alarms/oven", 31)] {
        client.publish(topic, format!(r#"{{"value": {value}}}"#).as_bytes(), AtLeastOnce).await;
    }
    assert_eq!(alarms.flags().await.0, r#"{"value": 31}"#);
    assert_eq!(reader.json("/mqtt?topic=sensors/kitchen").await.1["payload"], r#"{"value": 21}"#);
}

#[test]
fn event_source_in_a_browser() {
    if interop_skipped("a browser") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let (example, node) = (example(), Node::ready(Config { more: jwt_section() + &section(""), ..Config::default() }));
    let browser = std::env::var("TROUPEMQ_CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".to_owned());
    let mut command = Command::new("node");
    command.env("NODE_PATH", modules()).arg(repository().join("cluster-tests/interop/javascript/event_source_checks.js"));
    command.arg(browser).arg(token("sensors/#", 600));
    command.args([node.mqtt(), address(&node), example.mqtt(), address(&example)].map(|address| address.to_string()));
    let finished = run(&mut command, Duration::from_secs(120));
    assert_eq!(finished.code, Some(0), "{}\n{}", finished.stdout, finished.stderr);
    assert_eq!(finished.stdout.lines().filter(|line| line.starts_with("ok ")).count(), 4, "{}", finished.stdout);
}
