//! `troupemq cluster transfer-leadership` to a node that cannot take over.

use rustix::process::Signal;

use super::wait_voters;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

#[test]
fn a_transfer_to_a_node_that_just_fell_silent_is_refused_without_an_election() {
    let mut trio = Trio::ready(Weight::Cluster);
    wait_voters(&trio.nodes[0], 3);
    // This also keeps the balancer from moving the group.
    let moved = trio.nodes[0].admin(&["transfer-leadership", "--to", "node3", "--group", "meta"]);
    assert_eq!(moved.code, Some(0), "{moved:?}");
    let meta = |trio: &Trio| {
        let status = trio.nodes[2].status().expect("a status");
        (
            status["groups"][0]["leader"].clone(),
            status["groups"][0]["term"].clone(),
        )
    };
    let before = wait::until("node3 leads meta", SOON, || {
        Some(meta(&trio)).filter(|(leader, _)| leader == "node3")
    });

    trio.nodes[1].signal(Signal::STOP);
    let refused = trio.nodes[2].admin(&["transfer-leadership", "--to", "node2", "--group", "meta"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert_eq!(meta(&trio), before);
    assert!(
        refused.stderr.contains("node2") && refused.stderr.contains("cannot lead"),
        "{refused:?}"
    );
}
