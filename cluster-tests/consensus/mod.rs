//! Leadership, bootstrap and upgrades.

mod bootstrap_policy;
mod quorum;
mod stale_names;
mod transfer;

use crate::harness::node::Node;
use crate::harness::{SOON, wait};

/// Waits until every group has this many voters, and no membership change is in progress.
fn wait_voters(node: &Node, count: usize) {
    wait::until(&format!("{} sees {count} voters in every group", node.name), SOON * 3, || {
        let status = node.status()?;
        let is_settled =
            |group: &serde_json::Value| group["voters"].as_array().map(Vec::len) == Some(count) && group["changing"] == false;
        status["groups"].as_array()?.iter().all(is_settled).then_some(())
    });
}

fn set_env(node: &mut Node, name: &str, value: &str) {
    node.env.push((name.to_owned(), value.to_owned()));
}
