//! Observes a connector from outside. The tests of the webhooks use this too.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::admin::rest::api::Api;
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::trio::{Trio, leaders};
use crate::harness::{http, program, repository, script, wait};

const CHANGE: Duration = Duration::from_secs(60);

/// A `troupemq_connector_*` metric of the node's only connector.
pub(crate) fn metric(node: &Node, name: &str) -> u64 {
    let prefix = format!("troupemq_connector_{name}{{");
    node.metrics()
        .into_iter()
        .find(|(key, _)| key.starts_with(&prefix))
        .map_or(0, |(_, value)| value as u64)
}

/// The connectors' health details, as text.
pub(crate) fn health(node: &Node) -> String {
    let (status, body) = http::get(node.http(), "/api/v1/health/connectors").unwrap();
    assert_eq!(status, 200);
    serde_json::from_str::<Value>(&body).unwrap().to_string()
}

#[track_caller]
pub(crate) fn wait_for(node: &Node, name: &str, value: u64) {
    wait::until(
        &format!("troupemq_connector_{name} is {value}"),
        CHANGE,
        || (metric(node, name) == value).then_some(()),
    );
}

/// The index of the node that runs the connector.
#[track_caller]
pub(crate) fn runner(trio: &Trio) -> usize {
    wait::until("a node runs the connector", CHANGE, || {
        (0..3).find(|&index| {
            let node = &trio.nodes[index];
            metric(node, "running") == 1 && leads_a_shard(node, index)
        })
    })
}

/// The metric `running` stays 1 for a moment after the node has handed over its leadership.
fn leads_a_shard(node: &Node, index: usize) -> bool {
    let mut groups = leaders(node).into_iter().flatten();
    groups.any(|(group, leader)| group != "meta" && leader == index)
}

/// The log lines that contain `text`.
pub(crate) fn logged(node: &Node, text: &str) -> Vec<String> {
    node.stderr()
        .lines()
        .filter(|line| line.contains(text))
        .map(str::to_owned)
        .collect()
}

/// Runs `troupemq connector replay`. Returns its exit status and its output.
pub(crate) fn replay(node: &Node, name: &str) -> (i32, String) {
    let finished = script::run(
        Command::new(program()).args(["connector", "replay", name, "--url", &Api::of(node).base]),
        CHANGE,
    );
    (finished.code.unwrap(), finished.stdout + &finished.stderr)
}

pub(crate) fn node_with(section: String) -> Node {
    Node::ready(Config {
        more: section,
        ..Config::default()
    })
}

/// Starts a node from a file in `config/examples`, on free ports.
pub(crate) fn example(name: &str, change: impl Fn(String) -> String, env: &[(&str, &str)]) -> Node {
    let text = std::fs::read_to_string(repository().join("config/examples").join(name)).unwrap();
    let config = change(text)
        .replace("1883", "0")
        .replace("</hivemq>", "<http><port>0</port></http></hivemq>");
    let mut node = Node::new(Config {
        files: Some(Files {
            config,
            declared: None,
        }),
        ..Config::default()
    });
    node.env = env
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect();
    node.start();
    node
}
