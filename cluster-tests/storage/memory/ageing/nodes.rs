//! Starts, reads and administers nodes that hold much state, and so may answer slowly.

use std::collections::HashMap;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::Scale;
use crate::admin::rest::api::Api;
use crate::harness::node::Node;
use crate::harness::trio::{Trio, alive};
use crate::harness::{http, program, script, wait};
use crate::tools::load::fleet_failover::shipped_cluster;

pub(crate) const WITHIN: Duration = Duration::from_secs(300);

/// `mqtt` has further elements for `<mqtt>`. `None` if the test is skipped.
pub(super) fn start(scale: Scale, mqtt: &str) -> Option<Trio> {
    let mut trio = shipped_cluster(scale.weight);
    for node in &mut trio.nodes {
        let files = node.config.files.as_mut().expect("the node's files");
        files.config = files.config.replace("</mqtt>", &format!("{mqtt}</mqtt>"));
    }
    trio.limit_memory(scale.limit_bytes).then(|| {
        trio.start_all();
        trio
    })
}

/// Waits until the first `count` nodes serve, and see no others.
pub(crate) fn wait_serving(trio: &Trio, count: usize) {
    wait::until(&format!("{count} nodes serve"), WITHIN, || {
        trio.assert_no_oom_kills();
        let serves = |node: &Node| node.is_up() && alive(node) == count as u64;
        trio.nodes[..count].iter().all(serves).then_some(())
    });
}

pub(crate) fn metrics(node: &Node) -> HashMap<String, f64> {
    wait::until("the node serves metrics", WITHIN, || {
        assert_eq!(node.memory_limit().oom_kills(), 0);
        let (status, page) = http::get(node.http(), "/metrics")?;
        (status == 200).then(|| http::samples(&page))
    })
}

/// What the node counts against its mark.
pub(crate) fn counted_bytes(node: &Node) -> u64 {
    metrics(node)
        .iter()
        .filter(|(name, _)| name.starts_with("troupemq_memory_counted_bytes{"))
        .map(|(_, bytes)| *bytes as u64)
        .sum()
}

/// Runs a command against the node's REST API, and returns its output.
pub(crate) fn command(node: &Node, arguments: &str) -> String {
    let mut command = Command::new(program());
    command
        .args(arguments.split_whitespace())
        .args(["--url", &Api::of(node).base]);
    let finished = script::run(&mut command, WITHIN);
    assert_eq!(finished.code, Some(0), "{arguments}: {finished:?}");
    finished.stdout
}

/// The number of offline sessions that `client abandoned` finds with these options.
pub(crate) fn abandoned(node: &Node, options: &str) -> usize {
    let output = command(
        node,
        &format!("client abandoned --offline-for 0s --json {options}"),
    );
    let answer: Value = serde_json::from_str(&output).expect("JSON");
    answer["total"].as_u64().expect("a total") as usize
}
