//! An NBIRTH keeps its place between the deaths of its edge node. That needs no setting.

use std::net::SocketAddr;

use tokio::task::JoinSet;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::{Host, all_get, all_get_nothing, connect_edge, label, topic};
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;

const EDGE_NODES: usize = 6;
const TAKEOVERS: usize = 12;

#[tokio::test]
async fn a_birth_waits_behind_a_death_while_the_send_window_is_full() {
    let trio = Trio::ready(Weight::Cluster);
    // The window, and the number of QoS 1 messages before the death.
    for (window, earlier) in [(1, 1), (1, 3), (8, 8)] {
        let edge_node = format!("line-{window}-{earlier}");
        let filter = topic("+", &edge_node);
        let mut hosts = Vec::new();
        let mut witnesses = Vec::new();
        for node in [0, 1] {
            let named = |kind: &str| Options::v5(&format!("{kind}-{node}-{edge_node}"));
            for options in [named("clean"), named("persistent").persistent()] {
                let options = options.receive_maximum(window).manual_ack();
                hosts.push(Host::subscribe(trio.mqtt(node), &options, &filter, AtLeastOnce).await);
            }
            witnesses.push(
                Host::subscribe(trio.mqtt(node), &named("witness"), &filter, AtMostOnce).await,
            );
        }
        let mut old = connect_edge(trio.mqtt(0), &edge_node, &edge_node, 0).await;
        all_get(&mut hosts, &["NBIRTH 0", "NDATA 0"]).await;
        all_get(&mut witnesses, &["NBIRTH 0", "NDATA 0"]).await;
        for _ in 0..earlier {
            old.publish(&topic("NCMD", &edge_node), b"0", AtLeastOnce)
                .await;
            all_get(&mut witnesses, &["NCMD 0"]).await;
        }
        let mut withheld = Vec::new();
        for host in &mut hosts {
            let mut messages = Vec::new();
            for _ in 0..window {
                messages.push(host.next().await);
            }
            withheld.push(messages);
        }

        let _second = connect_edge(trio.mqtt(0), &edge_node, &edge_node, 1).await;
        all_get(&mut witnesses, &["NDEATH 0", "NBIRTH 1", "NDATA 1"]).await;
        let third = connect_edge(trio.mqtt(0), &edge_node, &edge_node, 2).await;
        all_get(&mut witnesses, &["NDEATH 1", "NBIRTH 2", "NDATA 2"]).await;
        // A host that got this death before the waiting birth would take the edge node for online.
        drop(third);
        all_get(&mut witnesses, &["NDEATH 2"]).await;
        all_get_nothing(&mut hosts).await;

        let mut expected = vec!["NCMD 0"; usize::from(earlier - window)];
        expected.extend([
            "NDEATH 0", "NBIRTH 1", "NDATA 1", "NDEATH 1", "NBIRTH 2", "NDATA 2", "NDEATH 2",
        ]);
        for (host, messages) in hosts.iter_mut().zip(withheld) {
            host.client.auto_ack = true;
            for message in &messages {
                host.client.puback(message).await;
            }
            let mut seen = Vec::new();
            for _ in &expected {
                seen.push(label(&host.next().await));
            }
            // A death may pass data, since they differ in QoS.
            for kind in ["NDATA", "NDEATH"] {
                let is_other = |label: &&str| !label.starts_with(kind);
                let is_ordered = seen
                    .iter()
                    .map(String::as_str)
                    .filter(is_other)
                    .eq(expected.iter().copied().filter(is_other));
                assert!(is_ordered, "{} saw {seen:?}", host.name);
            }
        }
    }
}

#[tokio::test]
async fn a_death_precedes_the_next_birth_through_takeovers_and_a_node_kill() {
    let mut trio = Trio::ready(Weight::Cluster);
    let mut hosts = Host::of_each_kind(&trio, &[0, 1, 2], "spBv1.0/#").await;
    let taking_over = (0..EDGE_NODES)
        .map(|number| take_over(trio.all_mqtt(), number))
        .collect::<JoinSet<_>>();
    let _edges = taking_over.join_all().await;
    for host in &mut hosts {
        let mut seen = Vec::new();
        for _ in 0..EDGE_NODES * (3 * TAKEOVERS + 2) {
            seen.push(host.next().await);
        }
        for number in 0..EDGE_NODES {
            let own: Vec<String> = seen
                .iter()
                .filter(|it| it.topic.ends_with(&format!("/line-{number}")))
                .map(label)
                .collect();
            for round in 1..=TAKEOVERS {
                let ordered = [
                    format!("NDEATH {}", round - 1),
                    format!("NBIRTH {round}"),
                    format!("NDATA {round}"),
                ];
                assert!(
                    own.iter()
                        .filter(|label| ordered.contains(label))
                        .eq(&ordered),
                    "{} saw {own:?}",
                    host.name
                );
            }
        }
    }

    // `line-0` is the only edge node whose last connection is on the first node.
    hosts.retain(|host| !host.name.ends_with("-0"));
    trio.nodes[0].kill();
    let _moved = connect_edge(trio.mqtt(1), "line-0", "line-0", TAKEOVERS + 1).await;
    all_get(&mut hosts, &["NDEATH 12", "NBIRTH 13", "NDATA 13"]).await;
    all_get_nothing(&mut hosts).await;
}

/// Replaces an edge node's connection repeatedly, on the same node and on others. Returns all
/// connections.
async fn take_over(nodes: Vec<SocketAddr>, number: usize) -> Vec<Client> {
    let name = format!("line-{number}");
    let mut connections = Vec::new();
    for round in 0..=TAKEOVERS {
        let node = if round == TAKEOVERS {
            number.min(2)
        } else {
            (number + round * number) % nodes.len()
        };
        let mut edge = connect_edge(nodes[node], &name, &name, round).await;
        // The birth has been routed when a later message is acknowledged.
        edge.publish("routed", b"", AtLeastOnce).await;
        connections.push(edge);
    }
    connections
}
