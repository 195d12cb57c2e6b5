//! Runs each session scenario across several transitions: no change, a reconnect, a move to another
//! node, and kill -9 of one node or of all nodes.
//!
//! A scenario has two halves, separated by a call to `pass`. All scenarios run concurrently. When
//! all have finished their first half, the transition is applied to the nodes once, and they
//! continue.

mod deliveries;
mod limits;
mod scenario;
pub(crate) mod scenarios;
mod shared;
mod subscriptions;
mod time;

use std::net::SocketAddr;

use tokio::sync::{oneshot, watch};
use troupemq_mqtt::ProtocolVersion;

use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use scenario::{After, Stage};

/// The event between the two halves of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    /// The connection stays open.
    SameConnection,
    /// The connection is cut, and the client reconnects to the same node.
    Reconnect,
    /// The client connects to another node, taking over the old connection if it is still open.
    OtherNode,
    /// The client's node is killed, and the client connects to another.
    NodeKilled,
    /// All nodes are killed and restarted.
    AllKilled,
}

const TRANSITIONS: [Transition; 5] = [
    Transition::SameConnection,
    Transition::Reconnect,
    Transition::OtherNode,
    Transition::NodeKilled,
    Transition::AllKilled,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_keep_every_guarantee_in_every_transition() {
    let mut trio = Trio::ready(Weight::Cluster);
    let mut failures = Vec::new();
    for transition in TRANSITIONS {
        failures.extend(run_all(&mut trio, transition).await);
    }
    for node in &trio.nodes {
        assert!(!node.stderr().contains("panicked"), "{}", node.stderr());
    }
    assert!(
        failures.is_empty(),
        "{} scenarios failed, see above: {failures:#?}",
        failures.len()
    );
}

/// Runs all scenarios across one transition. Returns the names of those that failed.
async fn run_all(trio: &mut Trio, transition: Transition) -> Vec<String> {
    let addresses = trio.all_mqtt();
    let (go, gone) = watch::channel(None);
    let mut running = Vec::new();
    let mut arrivals = Vec::new();
    for scenario in scenarios::ALL
        .iter()
        .filter(|scenario| scenario.runs_over(transition))
    {
        for version in [ProtocolVersion::V3_1_1, ProtocolVersion::V5] {
            if version != ProtocolVersion::V5 && scenario.only_v5 {
                continue;
            }
            let (arrived, arrival) = oneshot::channel();
            let stage = Stage::new(
                scenario.name,
                transition,
                version,
                addresses[0],
                arrived,
                gone.clone(),
            );
            let name = format!("{transition:?}, {version:?}: {}", scenario.name);
            running.push((name, tokio::spawn((scenario.run)(stage))));
            arrivals.push(arrival);
        }
    }
    for arrival in arrivals {
        // An error means that the scenario ended before its transition, which is reported below.
        _ = arrival.await;
    }
    let after = tokio::task::block_in_place(|| act(trio, transition));
    _ = go.send(Some(After { address: after }));
    let mut failed = Vec::new();
    for (name, task) in running {
        if let Err(error) = task.await {
            eprintln!("{name}: {error}");
            failed.push(name);
        }
    }
    if transition == Transition::NodeKilled {
        tokio::task::block_in_place(|| {
            trio.nodes[0].launch();
            trio.wait_ready();
        });
    }
    failed
}

/// Applies the transition to the nodes. Returns the address for the second half.
fn act(trio: &mut Trio, transition: Transition) -> SocketAddr {
    match transition {
        Transition::SameConnection | Transition::Reconnect => trio.mqtt(0),
        Transition::OtherNode => trio.mqtt(1),
        Transition::NodeKilled => {
            trio.nodes[0].kill();
            trio.mqtt(1)
        }
        Transition::AllKilled => {
            trio.nodes
                .iter_mut()
                .for_each(crate::harness::node::Node::kill);
            trio.start_all();
            trio.mqtt(0)
        }
    }
}
