//! An idle node leaves its disk alone.

use std::time::{Duration, Instant};

use super::{create_session, tree};
use crate::admin::rest::api;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const CHECKS: &str = "troupemq_storage_checks_total";

/// Waits until a node has checked its data, and then has changed and checked no file for `time`.
async fn idle_node(time: Duration) -> Node {
    let node = api::node("");
    create_session(node.mqtt(), "away").await;
    let mut last = None;
    let mut since = Instant::now();
    wait::until("the node leaves its files alone", time + 3 * SOON, || {
        let files = tree(&node.data()).into_iter();
        let modified = files
            .filter_map(|file| file.metadata().ok()?.modified().ok())
            .max();
        let checks = node.metric(CHECKS);
        if last.replace((modified, checks)) != Some((modified, checks)) {
            since = Instant::now();
        }
        (checks >= 1.0 && since.elapsed() >= time).then_some(())
    });
    node
}

#[tokio::test]
async fn an_idle_node_changes_no_file() {
    let _permit = acquire(Weight::Node);
    let node = idle_node(Duration::from_secs(8)).await;
    assert!(node.data().join("admin/console-history").exists());
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_idle_node_does_not_repeat_the_check_of_its_data() {
        let _permit = acquire(Weight::Node);
        let node = idle_node(Duration::from_secs(90)).await;
        assert!(node.metric(CHECKS) == 1.0);
    }
}
