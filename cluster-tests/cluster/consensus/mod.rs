//! Leadership, quorum and bootstrap.

mod bootstrap;
mod bootstrap_policy;
mod majority_wait;
mod quorum;
mod stale_names;
mod transfer;
mod zones;

use crate::harness::config::{ClusterConfig, Config, SECRET};
use crate::harness::node::Node;
use crate::harness::ports;
use crate::harness::trio::wait_voters;

/// Starts `node1` and so on with two shards, and waits until they are ready. `prepare` gets each
/// node and its index first.
fn start_nodes(count: usize, prepare: impl Fn(&mut Node, usize)) -> Vec<Node> {
    let all_ports: Vec<u16> = (0..count).map(|_| ports::reserve()).collect();
    let launch = |(index, port): (usize, &u16)| {
        let name = format!("node{}", index + 1);
        let cluster = ClusterConfig {
            node_name: name.clone(),
            port: *port,
            all_ports: all_ports.clone(),
            external_port: None,
            secret: SECRET.to_owned(),
            shards: 2,
            transport: String::new(),
            more: String::new(),
        };
        let mut node = Node::new(Config {
            cluster: Some(cluster),
            ..Config::default()
        });
        node.name = name;
        prepare(&mut node, index);
        node.launch();
        node
    };
    let mut nodes: Vec<Node> = all_ports.iter().enumerate().map(launch).collect();
    nodes.iter_mut().for_each(Node::wait_ready);
    nodes
}

fn set_env(node: &mut Node, name: &str, value: &str) {
    node.env.push((name.to_owned(), value.to_owned()));
}
