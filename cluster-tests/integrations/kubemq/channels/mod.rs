//! Tests of KubeMQ's stores and queues as replicated state, and of their `troupemq bench` scenes.
//!
//! The scripts in `clients/` use KubeMQ's Python SDK, and the kit in `../clients`.

mod groups;
mod kills;
mod scenes;

use std::process::Command;
use std::time::Duration;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::repository;
use crate::harness::script::{Finished, interop_skipped, python, run};
use crate::harness::trio::Trio;
use crate::integrations::kubemq::{enable, with_addresses};

const WITHIN: Duration = Duration::from_secs(180);

/// The command that runs a unittest module or class of `clients/` against the nodes.
fn script(tests: &str, nodes: &[Node]) -> Command {
    let mut command = Command::new(python());
    command
        .current_dir(repository().join("cluster-tests/integrations/kubemq/channels/clients"))
        .args(["-B", "-m", "unittest", "-v", tests]);
    with_addresses(&mut command, nodes).env(
        "PYTHONPATH",
        repository().join("cluster-tests/integrations/kubemq/clients"),
    );
    command
}

#[track_caller]
fn assert_passed(finished: &Finished) {
    assert_eq!(
        finished.code,
        Some(0),
        "{}\n{}",
        finished.stdout,
        finished.stderr
    );
    assert!(
        !finished.stderr.contains("Ran 0 tests"),
        "no tests were found"
    );
    print!("{}", finished.stdout);
}

#[test]
fn receivers_groups_transfers_and_reports_span_three_nodes() {
    if interop_skipped("channels") {
        return;
    }
    let trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    assert_passed(&run(
        &mut script("channels_test.Cluster", &trio.nodes),
        WITHIN,
    ));
}

#[test]
fn retention_and_limits_bound_the_stored_messages() {
    if interop_skipped("channels") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let more = "<resources><stored-max-bytes>4MiB</stored-max-bytes></resources>".to_owned();
    let mut config = Config {
        more,
        ..Config::default()
    };
    let limits = "<store><max-age-seconds>3</max-age-seconds><max-messages>5</max-messages><max-bytes>64KiB</max-bytes></store>\
                  <queues><max-messages>10</max-messages></queues>";
    enable(&mut config, limits, "");
    assert_passed(&run(
        &mut script("channels_test.Limits", &[Node::ready(config)]),
        WITHIN,
    ));
}
