//! Tests of KubeMQ's topic grammar and gRPC service.
//!
//! `sdk` runs the scripts in `clients/`, which use KubeMQ's SDKs, grpcurl and paho. The other
//! modules use the harness's MQTT client.

mod channels;
mod grammar;
mod sdk;
mod sessions;
mod slow_clients;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::script::{python, run};
use crate::harness::{ports, repository};

/// Adds a listener with the grammar and a gRPC port. `settings` go into `<kubemq>`, and `grpc` into
/// `<grpc>`. The first tier's program has no gRPC, so its nodes get only the listener.
pub(crate) fn enable(config: &mut Config, settings: &str, grpc: &str) {
    let mqtt_port = ports::reserve();
    let grpc_port = ports::reserve();
    if config.mqtt_port == 0 {
        config.mqtt_port = ports::reserve();
    }
    config.listeners += &format!(
        "<tcp-listener><name>kubemq</name><port>{mqtt_port}</port><bind-address>127.0.0.1</bind-address>\
         <topic-grammar>kubemq</topic-grammar>\
         <connect-overload-protection><enabled>false</enabled></connect-overload-protection></tcp-listener>"
    );
    let grpc = if cfg!(feature = "grpc") {
        format!("<grpc><port>{grpc_port}</port>{grpc}</grpc>")
    } else {
        String::new()
    };
    config.more += &format!("<kubemq>{settings}{grpc}</kubemq>");
}

/// A single node with [`enable`].
pub(crate) fn single(settings: &str) -> Node {
    let mut config = Config::default();
    enable(&mut config, settings, "");
    Node::ready(config)
}

fn port_after(xml: &str, start: &str) -> SocketAddr {
    let port = xml
        .split_once(start)
        .and_then(|(_, rest)| rest.split_once('<')?.0.parse().ok());
    SocketAddr::from(([127, 0, 0, 1], port.expect("a configuration from `enable`")))
}

/// The node's listener with the grammar.
pub(crate) fn grammar_address(node: &Node) -> SocketAddr {
    port_after(&node.config.listeners, "<name>kubemq</name><port>")
}

pub(crate) fn grpc_address(node: &Node) -> SocketAddr {
    port_after(&node.config.more, "<grpc><port>")
}

/// Gives a script the nodes' addresses, as `clients/kit.py` reads them.
pub(crate) fn with_addresses<'a>(command: &'a mut Command, nodes: &[Node]) -> &'a mut Command {
    let all = |address: fn(&Node) -> SocketAddr| {
        nodes
            .iter()
            .map(|node| address(node).to_string())
            .collect::<Vec<_>>()
            .join(",")
    };
    command
        .env("KUBEMQ_GRPC", all(grpc_address))
        .env("KUBEMQ_MQTT", all(grammar_address));
    command
        .env("KUBEMQ_PLAIN", all(Node::mqtt))
        .env("KUBEMQ_HTTP", all(Node::http))
}

/// Runs the unittest module or class `tests` of `clients/` against the nodes.
pub(crate) fn passes(tests: &str, nodes: &[Node], variables: &[(&str, String)]) {
    let mut command = Command::new(python());
    command
        .current_dir(repository().join("cluster-tests/integrations/kubemq/clients"))
        .args(["-B", "-m", "unittest", "-v", tests]);
    with_addresses(&mut command, nodes).envs(variables.iter().cloned());
    let finished = run(&mut command, Duration::from_secs(240));
    assert_eq!(
        finished.code,
        Some(0),
        "{tests}:\n{}\n{}",
        finished.stdout,
        finished.stderr
    );
    assert!(
        !finished.stderr.contains("Ran 0 tests"),
        "{tests} has no tests"
    );
}
