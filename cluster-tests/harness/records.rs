//! Reads the state records of a stopped node.
//!
//! The program `print_records` opens the directory, so that these tests need not link the storage.

use std::collections::BTreeMap;
use std::process::Command;

use super::node::Node;
use super::repository;

/// Values by key.
pub(crate) type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// The records of each shard, as they are on disk.
pub(crate) fn stored(node: &Node) -> Vec<Records> {
    read(node, "stored")
}

/// The records of each shard, after the state machine has loaded them and encoded them again.
pub(crate) fn loaded(node: &Node) -> Vec<Records> {
    read(node, "loaded")
}

fn read(node: &Node, form: &str) -> Vec<Records> {
    // A single node has the default name.
    let name = if node.config.cluster.is_some() {
        node.name.as_str()
    } else {
        "node1"
    };
    let output = Command::new(repository().join("target/debug/examples/print_records"))
        .arg(node.data())
        .args([name, form])
        .output()
        .expect("print_records runs; build it with `make test-build`");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let shards: Vec<Vec<(Vec<u8>, Vec<u8>)>> = serde_json::from_slice(&output.stdout).unwrap();
    shards.into_iter().map(Records::from_iter).collect()
}
