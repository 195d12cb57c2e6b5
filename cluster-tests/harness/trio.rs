//! A cluster of three nodes.

use std::collections::HashSet;
use std::net::SocketAddr;

use tempfile::TempDir;

use super::config::{ClusterConfig, Config, SECRET, SHARDS};
use super::hashes::shard_among;
use super::node::Node;
use super::permit::{Permit, Weight, acquire};
use super::{SOON, http, ports, wait};

pub(crate) struct Trio {
    pub nodes: Vec<Node>,
    _home: TempDir,
    /// Declared last, so that it is released after the nodes have exited.
    _permit: Permit,
}

impl Trio {
    /// Three nodes, not started.
    pub(crate) fn new(weight: Weight, shape: impl Fn(&mut Config)) -> Self {
        let permit = acquire(weight);
        let home = tempfile::Builder::new()
            .prefix("troupemq-")
            .tempdir()
            .expect("a temporary directory");
        let all_ports: Vec<u16> = (0..3).map(|_| ports::reserve()).collect();
        let nodes = (0..3)
            .map(|index| {
                let name = format!("node{}", index + 1);
                let cluster = ClusterConfig {
                    node_name: name.clone(),
                    port: all_ports[index],
                    all_ports: all_ports.clone(),
                    secret: SECRET.to_owned(),
                    shards: SHARDS,
                    external_port: None,
                    transport: String::new(),
                    more: String::new(),
                };
                let mut config = Config {
                    mqtt_port: ports::reserve(),
                    websocket_port: ports::reserve(),
                    http_port: ports::reserve(),
                    cluster: Some(cluster),
                    ..Config::default()
                };
                shape(&mut config);
                Node::within(&home.path().join(&name), &name, config)
            })
            .collect();
        Self {
            nodes,
            _home: home,
            _permit: permit,
        }
    }

    /// Three nodes, started at the same moment, all ready.
    pub(crate) fn ready(weight: Weight) -> Self {
        Self::ready_with(weight, |_| {})
    }

    pub(crate) fn ready_with(weight: Weight, shape: impl Fn(&mut Config)) -> Self {
        let mut trio = Self::new(weight, shape);
        trio.start_all();
        trio
    }

    /// [`Node::limit_memory`] for each node.
    #[must_use]
    pub(crate) fn limit_memory(&mut self, bytes: u64) -> bool {
        self.nodes.iter_mut().all(|node| node.limit_memory(bytes))
    }

    #[track_caller]
    pub(crate) fn assert_no_oom_kills(&self) {
        for node in &self.nodes {
            let kills = node.memory_limit().oom_kills();
            assert_eq!(kills, 0, "the kernel killed {} at its limit", node.name);
        }
    }

    pub(crate) fn start_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::launch);
        self.wait_ready();
    }

    /// Waits until all nodes have printed their addresses, report ready, and see three live nodes.
    pub(crate) fn wait_ready(&mut self) {
        self.nodes.iter_mut().for_each(Node::wait_ready);
        for node in &self.nodes {
            wait::until(
                &format!("{} is up and sees three nodes", node.name),
                SOON,
                || (node.is_up() && alive(node) == 3).then_some(()),
            );
        }
    }

    /// Waits until one launched node is ready, and all nodes see three live nodes.
    pub(crate) fn wait_ready_one(&mut self, index: usize) {
        self.nodes[index].wait_ready();
        for node in &self.nodes {
            wait::until(
                &format!("{} is up and sees three nodes", node.name),
                SOON,
                || (node.is_up() && alive(node) == 3).then_some(()),
            );
        }
    }

    pub(crate) fn mqtt(&self, index: usize) -> SocketAddr {
        self.nodes[index].mqtt()
    }

    pub(crate) fn all_mqtt(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(Node::mqtt).collect()
    }
}

/// The number of live nodes, as `node` sees it.
pub(crate) fn alive(node: &Node) -> u64 {
    cluster_details(node)
        .and_then(|details| details["cluster-size"].as_u64())
        .unwrap_or(0)
}

/// Waits until the nodes lead the groups in turn. The balancer then moves no more leadership.
pub(crate) fn wait_balanced(trio: &Trio) {
    wait::until("leadership is balanced", 2 * SOON, || {
        let led: Vec<usize> = leaders(&trio.nodes[0])?
            .into_iter()
            .map(|(_, leader)| leader)
            .collect();
        let are_distinct =
            |nodes: &[usize]| nodes.iter().collect::<HashSet<_>>().len() == nodes.len();
        let in_turn = led.len() == usize::from(shards(&trio.nodes[0])?) + 1
            && led.windows(led.len().min(3)).all(are_distinct);
        in_turn.then_some(())
    });
}

/// The id of the cluster, as a node sees it.
pub(crate) fn cluster_id(node: &Node) -> Option<String> {
    Some(cluster_details(node)?["cluster-id"].as_str()?.to_owned())
}

fn cluster_details(node: &Node) -> Option<serde_json::Value> {
    let (_, body) = http::get(node.http(), "/api/v1/health/cluster")?;
    let mut component: serde_json::Value = serde_json::from_str(&body).ok()?;
    Some(component["details"].take())
}

/// The index of the node that leads the key's shard, as `node` sees it.
pub(crate) fn leader_of(node: &Node, key: &str) -> Option<usize> {
    let shard = shard_among(key, shards(node)?);
    leaders(node)?
        .into_iter()
        .find_map(|(group, leader)| (group == shard.to_string()).then_some(leader))
}

/// The number of shards that a running node has.
pub(crate) fn shards(node: &Node) -> Option<u16> {
    u16::try_from(group_rows(node)?.len()).ok()?.checked_sub(1)
}

/// The row of each Raft group on the status page.
fn group_rows(node: &Node) -> Option<Vec<String>> {
    let (_, page) = http::get_as(node.http(), "/", "text/html")?;
    let (_, groups) = page.split_once("Raft groups")?;
    let (rows, _) = groups.split_once("</table>")?;
    Some(rows.split("<tr><td>").skip(1).map(str::to_owned).collect())
}

/// Each group (`meta` or a shard number) that has a leader, with the index of that node.
pub(crate) fn leaders(node: &Node) -> Option<Vec<(String, usize)>> {
    let leader = |row: &String| {
        let (group, rest) = row.split_once("</td><td>")?;
        let (leader, _) = rest.split_once("</td>")?;
        Some((
            group.to_owned(),
            leader.strip_prefix("node")?.parse::<usize>().ok()? - 1,
        ))
    };
    Some(group_rows(node)?.iter().filter_map(leader).collect())
}
