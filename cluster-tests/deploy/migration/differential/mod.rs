//! Runs each row of a table on Mosquitto and on a node with the imported configuration. Clients
//! must see the same on both, or the import must name the difference.

mod broker;
mod coverage;
mod scripts;
mod table;

use std::sync::OnceLock;

use super::site::assert_says;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::interop_skipped;
use broker::{Broker, IMPORT, Kind};
use scripts::Script;

/// A configuration, and the scripts that run on it in this order.
struct Row {
    /// Starts on line 3, below a listener on `PORT`, unless it mentions `PORT` itself. Anonymous
    /// clients are allowed, unless it mentions `allow_anonymous`.
    config: &'static str,
    checks: &'static [Check],
}

struct Check {
    script: Script,
    on_mosquitto: &'static str,
    on_node: &'static str,
    /// What the import says about the difference.
    named: Option<&'static str>,
}

const fn same(script: Script, seen: &'static str) -> Check {
    Check {
        script,
        on_mosquitto: seen,
        on_node: seen,
        named: None,
    }
}

const fn differs(
    script: Script,
    on_mosquitto: &'static str,
    on_node: &'static str,
    named: &'static str,
) -> Check {
    Check {
        script,
        on_mosquitto,
        on_node,
        named: Some(named),
    }
}

async fn compare(rows: &[Row]) {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let mut wrong = Vec::new();
    let keys = OnceLock::new();
    for Row { config, checks } in rows {
        for kind in [Kind::Mosquitto, Kind::Node] {
            let (site, port) = broker::prepare(config, &keys);
            if kind == Kind::Node {
                let named: Vec<_> = checks.iter().filter_map(|check| check.named).collect();
                assert_says(&site.try_shell(IMPORT), 0, &named);
            }
            let mut broker = Broker::start(kind, site, port);
            for check in *checks {
                let expected = if kind == Kind::Node {
                    check.on_node
                } else {
                    check.on_mosquitto
                };
                let seen = Box::pin(check.script.run(&mut broker)).await;
                if seen != expected {
                    wrong.push(format!(
                        "{config:?}, {:?} on {kind:?}: {seen:?} instead of {expected:?}",
                        check.script
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn defaults_behave_the_same_or_are_named() {
    compare(table::DEFAULTS).await;
}

#[tokio::test]
async fn queue_options_behave_the_same_or_are_named() {
    compare(table::QUEUES).await;
}

#[tokio::test]
async fn protocol_options_behave_the_same_or_are_named() {
    compare(table::PROTOCOL).await;
}

#[tokio::test]
async fn access_options_behave_the_same_or_are_named() {
    compare(table::ACCESS).await;
}

#[tokio::test]
async fn listener_options_behave_the_same_or_are_named() {
    compare(table::LISTENERS).await;
}

#[tokio::test]
async fn tls_options_behave_the_same_or_are_named() {
    compare(table::TLS).await;
}

#[tokio::test]
async fn revocation_lists_behave_the_same_or_are_named() {
    compare(table::REVOCATION).await;
}

#[tokio::test]
async fn a_shared_subscription_with_a_denied_topic_behaves_the_same() {
    compare(table::SHARED_WITH_DENY).await;
}
