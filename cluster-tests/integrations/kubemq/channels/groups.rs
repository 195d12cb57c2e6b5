//! Runs `clients/groups_test.py`, in which the members of store groups fail.

use std::fs;

use super::{WITHIN, assert_passed, script};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, run, start};
use crate::harness::trio::Trio;
use crate::harness::wait;
use crate::integrations::kubemq::{enable, single};

#[test]
fn a_store_group_loses_no_event_with_a_members_node() {
    if interop_skipped("channels") {
        return;
    }
    let mut trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    let folder = tempfile::tempdir().unwrap();
    let clients =
        start(script("groups_test.Kill", &trio.nodes).env("GROUPS_FOLDER", folder.path()));
    wait::until("the members have joined", WITHIN, || {
        folder.path().join("kill").exists().then_some(())
    });
    trio.nodes[0].kill();
    fs::write(folder.path().join("killed"), "").unwrap();
    assert_passed(&clients.finish(WITHIN));
}

#[test]
fn a_store_group_resumes_restarts_and_shares_a_backlog() {
    if interop_skipped("channels") {
        return;
    }
    let _permit = acquire(Weight::Node);
    assert_passed(&run(
        &mut script("groups_test.OneNode", &[single("")]),
        WITHIN,
    ));
}
