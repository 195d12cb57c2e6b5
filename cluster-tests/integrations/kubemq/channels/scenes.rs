//! The KubeMQ scenes of `troupemq bench`.

use std::process::Command;

use serde_json::Value;

use super::WITHIN;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Finished, run};
use crate::harness::trio::Trio;
use crate::harness::{ports, program};
use crate::integrations::kubemq::{enable, grammar_address, grpc_address, single};

const SHORT: &str = "--warm-up 100ms --duration 400ms --drain 20";

fn bench(arguments: &str) -> Finished {
    run(
        Command::new(program())
            .arg("bench")
            .args(arguments.split_whitespace())
            .args(["--quiet", "--json", "-"]),
        WITHIN,
    )
}

/// Runs a scene that must succeed, and returns its figures.
#[track_caller]
fn figures(nodes: &[Node], arguments: &str) -> Value {
    let servers: Vec<String> = nodes
        .iter()
        .map(|node| grammar_address(node).to_string())
        .collect();
    let finished = bench(&format!("{arguments} {}", servers.join(",")));
    assert_eq!(finished.code, Some(0), "{arguments}: {}", finished.stderr);
    serde_json::from_str::<Value>(&finished.stdout).unwrap()["figures"].take()
}

#[test]
fn each_scenario_delivers_every_message_once_across_nodes() {
    let trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    let grpc = grpc_address(&trio.nodes[2]);
    let closed = ports::reserve();
    for scene in [
        "queue --publishers 6 --members 4 --queues 2 --until-received".to_owned(),
        "store --pairs 4 --until-received".to_owned(),
        format!("rpc --clients 4 --in-flight 4 --responders 2 --grpc 127.0.0.1:{closed},{grpc}"),
    ] {
        let figures = figures(&trio.nodes, &format!("{scene} {SHORT}"));
        assert!(
            figures["sent"].as_f64() > Some(0.0) && figures["received"] == figures["sent"],
            "{scene}: {figures}"
        );
        assert_eq!(figures["doubled"], 0.0, "{scene}");
    }
    assert_eq!(
        figures(&trio.nodes, &format!("replay --events 5000 --grpc {grpc}"))["out_of_order"],
        0.0
    );
}

#[test]
fn a_replay_reports_the_events_that_retention_removed() {
    let _permit = acquire(Weight::Node);
    let node = single("<store><max-messages>10</max-messages></store>");
    let finished = bench(&format!(
        "replay {} --events 100 --grpc {}",
        grammar_address(&node),
        grpc_address(&node)
    ));
    assert!(
        finished.code == Some(1) && finished.stderr.contains("gaps or repeats in the replay"),
        "{finished:?}"
    );
}

mod slow {
    use super::*;

    /// 300 MB of events pass through a node that never holds half of that.
    #[test]
    fn a_store_stays_on_disk_while_it_is_written_and_replayed() {
        let _permit = acquire(Weight::Cluster);
        let node = single("");
        figures(
            std::slice::from_ref(&node),
            &format!(
                "replay --events 150000 --payload 2000 --grpc {}",
                grpc_address(&node)
            ),
        );
        let anonymous_kib = node.proc_file("status").lines().find_map(|line| {
            line.strip_prefix("RssAnon:")?
                .split_whitespace()
                .next()?
                .parse::<u64>()
                .ok()
        });
        assert!(anonymous_kib.unwrap() < 150_000, "{anonymous_kib:?} KiB");
    }
}
