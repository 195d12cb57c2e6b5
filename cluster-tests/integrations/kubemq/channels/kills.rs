//! Kills the nodes in turn and then all at once, while `clients/kills_test.py` sends, receives and
//! checks the guarantees.

use std::fs;
use std::time::Duration;

use super::{WITHIN, assert_passed, script};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::script::{interop_skipped, start};
use crate::harness::trio::Trio;
use crate::harness::wait;
use crate::integrations::kubemq::enable;

/// The messages that the clients of each running node must complete between two faults.
const PROGRESS: u64 = 10;
const PROGRESS_WITHIN: Duration = Duration::from_secs(60);

fn survives(rounds: usize) {
    if interop_skipped("channels") {
        return;
    }
    let mut trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    let folder = tempfile::tempdir().unwrap();
    let clients = start(script("kills_test", &trio.nodes).env("KILLS_FOLDER", folder.path()));
    let progress = || -> Option<Vec<u64>> {
        serde_json::from_slice(&fs::read(folder.path().join("progress")).ok()?).ok()
    };
    let wait_for_traffic = |down: Option<usize>| {
        let before = wait::until("the clients have started", PROGRESS_WITHIN, progress);
        wait::until(
            &format!("messages flow while node {down:?} is down"),
            PROGRESS_WITHIN,
            || {
                progress().filter(|now| {
                    (0..now.len())
                        .all(|at| Some(at % 3) == down || now[at] >= before[at] + PROGRESS)
                })
            },
        );
    };
    for _ in 0..rounds {
        for index in 0..3 {
            wait_for_traffic(None);
            trio.nodes[index].kill();
            wait_for_traffic(Some(index));
            trio.nodes[index].launch();
            trio.wait_ready_one(index);
        }
        wait_for_traffic(None);
        trio.nodes.iter_mut().for_each(Node::kill);
        trio.start_all();
    }
    wait_for_traffic(None);
    fs::write(folder.path().join("stop"), "").unwrap();
    assert_passed(&clients.finish(WITHIN));
}

#[test]
fn queues_and_stores_keep_their_guarantees() {
    survives(1);
}

mod slow {
    #[test]
    fn queues_and_stores_keep_their_guarantees_for_four_rounds() {
        super::survives(4);
    }
}
