//! Conformance with the normative statements of MQTT 3.1.1 and 5.0.
//!
//! `manifest` maps each statement to its proofs. The checks of `normative.py` run against one node,
//! a restricted node and three nodes. The other modules cover what those checks leave out.

pub(crate) mod checks;
mod connect;
mod flow;
mod limited;
pub(crate) mod manifest;
mod subscribe;
mod three_nodes;
mod transitions;

use checks::{Outcome, Target, Which};
use manifest::VERSIONS;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{PASS_ON, Rbac, User};

/// Checks that need a broker with optional features turned off.
const LIMITED: &str = "*/will-qos-above-maximum,*/will-retain-not-available,*/features-not-available,*/client-packet-too-large,\
                       */maximum-qos-sent,*/all-requested-qos-accepted";

/// Checks that run against a broker with an enhanced authentication method.
const ENHANCED: &str = "*MQTT-4.12.*,*MQTT-3.15.*,*MQTT-3.1.2-30*,*MQTT-3.1.4-*,*/connect-*";
const METHOD: &[&str] = &[
    "--auth-method",
    "SCRAM-SHA-256",
    "--auth-data",
    "n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
];

/// Every check that the manifest names as a proof must pass. Only checks listed in
/// `known_failures.txt` may fail, and that list should be empty.
#[test]
fn normative_statements_hold() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let Outcome {
        mut passed,
        skipped,
    } = checks::run_checks(target(&node), Which::All);
    let limited = Node::ready(limited::config());
    passed.extend(checks::run_checks(target(&limited), Which::Only(LIMITED)).passed);
    let files = Rbac::new(
        &[User::scram("user", "pencil", "all")],
        &[("all", &["#"])],
        PASS_ON,
    );
    // Checks without an authentication method connect anonymously.
    let anonymous = "<allow-anonymous><enabled>true</enabled></allow-anonymous>";
    let more = format!("<security>{}{anonymous}</security>", files.element());
    let enhanced = Node::ready(Config {
        more,
        ..Config::default()
    });
    passed.extend(
        checks::run_checks(
            Target {
                arguments: METHOD,
                ..target(&enhanced)
            },
            Which::Only(ENHANCED),
        )
        .passed,
    );
    for node in [&node, &limited, &enhanced] {
        assert!(node.is_up(), "the node has lived through it");
        assert!(!node.stderr().contains("panicked"), "{}", node.stderr());
    }

    let mut wrong = Vec::new();
    for version in &VERSIONS {
        for statement in version.statements() {
            for check in statement
                .normative
                .iter()
                .filter(|check| !passed.contains(*check))
            {
                wrong.push(format!(
                    "{check} is called a proof and did not run: {:?}",
                    skipped.get(check)
                ));
            }
            let own = format!("{}/{}/", version.prefix, statement.id);
            let shows = passed
                .iter()
                .filter(|check| check.starts_with(&own) && !statement.normative.contains(check));
            wrong.extend(shows.map(|check| format!("{check} passed and is not in the manifest")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    checks::report(
        "1-one-node.txt",
        &format!("one node: {} checks of normative.py passed\n", passed.len()),
    );
}

fn target(node: &Node) -> Target {
    let addresses = node.addresses();
    Target {
        mqtt: addresses.mqtt,
        websocket: addresses.websocket,
        arguments: &[],
    }
}
