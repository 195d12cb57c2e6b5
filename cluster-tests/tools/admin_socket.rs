//! The commands that reach a node through its admin socket.

use std::process::Command;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Finished, run};
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, wait};

fn command(node: &Node, arguments: &[&str]) -> Finished {
    let mut command = Command::new(program());
    run(command.args(arguments).arg("--data").arg(node.data()), SOON)
}

#[test]
fn a_node_that_has_never_been_ready_answers() {
    let mut trio = Trio::new(Weight::Node, |_| {});
    let node = &mut trio.nodes[0];
    node.launch();
    let status = wait::until("the socket is open", SOON, || node.status());
    assert_eq!(status["ready"], false);
    for (arguments, code, text) in [
        (&["cluster", "status"][..], 1, "ready    no"),
        (&["cluster", "accept-loss", "--yes"], 1, "nothing was done"),
        (&["queues"], 0, "all queues are empty"),
        (&["ban", "list"], 0, "no bans"),
    ] {
        let finished = command(node, arguments);
        let output = format!("{}{}", finished.stdout, finished.stderr);
        assert!(
            finished.code == Some(code) && output.contains(text),
            "{arguments:?}: {finished:?}"
        );
    }
}

#[test]
fn a_drain_prints_its_progress_and_is_audited() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let drained = command(&node, &["cluster", "drain"]);
    assert!(
        drained.code == Some(0)
            && drained.stdout.starts_with("drained: ")
            && drained.stderr.starts_with("clients left: 0, groups led: "),
        "{drained:?}"
    );
    assert_eq!(command(&node, &["cluster", "forget", "x"]).code, Some(1));
    let audit = command(&node, &["audit", "--json"]);
    let audit: serde_json::Value = serde_json::from_str(&audit.stdout).unwrap();
    let status_of = |path: &str| {
        let mut entries = audit["items"].as_array().unwrap().iter();
        entries.find(|entry| entry["path"] == path)?["status"].as_u64()
    };
    // 202 shows that the response began before the drain had ended.
    assert_eq!(status_of("/api/v1/cluster/drain"), Some(202), "{audit}");
    assert_eq!(status_of("/api/v1/cluster/forget?member=x"), Some(409));
}
