//! The conformance checks and third-party clients, as two tenants at once with equal client ids and
//! topics.

use std::net::SocketAddr;
use std::thread;

use super::{ACME, BOLT};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;
use crate::harness::script::interop_skipped;
use crate::mqtt::conformance::checks::{Target, Which, run_checks};
use crate::mqtt::interop::python::passes;

/// The checks of takeover, Wills, PUBLISH, SUBSCRIBE, UNSUBSCRIBE, topics and shared subscriptions.
const OF_TOPICS: &str =
    "*MQTT-3.1.4-*,*will*,*MQTT-3.3.*,*MQTT-3.8.*,*MQTT-3.10.*,*MQTT-4.7.*,*MQTT-4.8.*";

fn as_two_tenants<T: Send>(run: impl Fn(Target) -> T + Sync) -> [T; 2] {
    let mut config = Config::default();
    let targets = [ACME, BOLT].map(|prefix| {
        let [mqtt, websocket] = ["tcp-listener", "websocket-listener"].map(|kind| {
            let port = ports::reserve();
            config.listeners += &format!(
                "<{kind}><port>{port}</port><bind-address>127.0.0.1</bind-address>\
                 <mount-point>{prefix}</mount-point></{kind}>"
            );
            SocketAddr::from(([127, 0, 0, 1], port))
        });
        Target {
            mqtt,
            websocket,
            arguments: &["--fixed-names"],
        }
    });
    let node = Node::ready(config);
    let run = &run;
    let results = thread::scope(|scope| {
        targets
            .map(|target| scope.spawn(move || run(target)))
            .map(|run| run.join().unwrap())
    });
    assert!(
        node.is_up() && !node.stderr().contains("panicked"),
        "{}",
        node.stderr()
    );
    results
}

#[test]
fn the_normative_statements_about_topics_hold_for_two_tenants() {
    let _permit = acquire(Weight::Cluster);
    let [acme, bolt] = as_two_tenants(|target| run_checks(target, Which::Only(OF_TOPICS)).passed);
    assert!(
        acme.len() > 100 && acme == bolt,
        "{} and {} checks passed",
        acme.len(),
        bolt.len()
    );
}

mod slow {
    use super::*;

    #[test]
    fn two_tenants_pass_every_check_that_a_client_without_a_prefix_passes() {
        let _permit = acquire(Weight::Cluster);
        let node = Node::ready(Config::default());
        let plain = run_checks(
            Target {
                mqtt: node.mqtt(),
                websocket: node.addresses().websocket,
                arguments: &[],
            },
            Which::All,
        );
        for outcome in as_two_tenants(|target| run_checks(target, Which::All)) {
            let missing: Vec<_> = plain.passed.difference(&outcome.passed).collect();
            assert!(missing.is_empty(), "{missing:?}");
        }
    }

    #[test]
    fn each_python_client_works_for_two_tenants_in_both_versions() {
        if interop_skipped("paho-mqtt, gmqtt and aiomqtt") {
            return;
        }
        let _permit = acquire(Weight::Node);
        for version in ["3.1.1", "5"] {
            let port = |target: Target| target.mqtt.port().to_string();
            as_two_tenants(|target| {
                passes(
                    "paho_checks.py",
                    &["tcp".into(), version.into(), port(target)],
                )
            });
            as_two_tenants(|target| passes("gmqtt_checks.py", &[port(target), version.into()]));
            as_two_tenants(|target| passes("aiomqtt_checks.py", &[version.into(), port(target)]));
        }
    }
}
