//! Runs `config/examples/presence` in Chromium.

use std::fs;
use std::time::Duration;

use troupemq_mqtt::QoS;

use super::address;
use super::browser::script;
use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, Files};
use crate::harness::permit::Weight;
use crate::harness::repository;
use crate::harness::script::{interop_skipped, start};
use crate::harness::trio::Trio;

const WITHIN: Duration = Duration::from_secs(90);

/// The example's configuration, with the ports and the cluster of a test node.
fn use_example(config: &mut Config) {
    let own = config.xml();
    let cluster = &own[own.find("<cluster>").unwrap()..own.find("</cluster>").unwrap()];
    let websocket = format!(
        "<port>{}</port><bind-address>127.0.0.1</bind-address>",
        config.websocket_port
    );
    let text = fs::read_to_string(repository().join("config/examples/presence/config.xml"))
        .unwrap()
        .replace(">1883<", &format!(">{}<", config.mqtt_port))
        .replace(">8080<", &format!(">{}<", config.http_port))
        .replace(">8090<", ">0<")
        .replace(
            "</listeners>",
            &format!(
                "<websocket-listener>{websocket}</websocket-listener></listeners>{cluster}</cluster>"
            ),
        );
    config.files = Some(Files {
        config: text,
        declared: None,
    });
}

#[tokio::test]
async fn the_page_lists_the_connected_clients_after_its_node_is_killed() {
    if interop_skipped("a browser") {
        return;
    }
    let mut trio = Trio::ready_with(Weight::Cluster, use_example);
    let mut killer = Client::connect(trio.mqtt(2), &Options::v5("killer")).await;
    killer.subscribe("kill", QoS::AtMostOnce).await;
    let addresses = trio
        .all_mqtt()
        .into_iter()
        .chain(trio.nodes.iter().map(address));
    let browser =
        start(script("device_list_checks.js").args(addresses.map(|address| address.to_string())));
    if killer.try_message(WITHIN).await.is_ok() {
        trio.nodes[0].kill();
    }
    let finished = browser.finish(WITHIN);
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
