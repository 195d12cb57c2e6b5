//! Sparkplug: the certificates of an aware server, and the order of deaths and births.

mod certificates;
mod cluster_edge_client;
mod cluster_new_client_id;
mod cluster_order;

use std::net::SocketAddr;

use troupemq_mqtt::QoS;
use troupemq_mqtt::packet::Publish;

use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, Files};
use crate::harness::trio::Trio;

/// Turns on `<sparkplug-aware>`. Call it after all other changes.
pub(crate) fn make_aware(config: &mut Config) {
    let aware = "<sparkplug-aware><enabled>true</enabled></sparkplug-aware></mqtt-addons>";
    config.files = Some(Files {
        config: config.xml().replace("</mqtt-addons>", aware),
        declared: None,
    });
}

fn topic(kind: &str, edge_node: &str) -> String {
    format!("spBv1.0/plant/{kind}/{edge_node}")
}

fn kind_of(message: &Publish) -> &str {
    message.topic.split('/').nth(2).unwrap()
}

/// A message as `NBIRTH 3`.
fn label(message: &Publish) -> String {
    format!(
        "{} {}",
        kind_of(message),
        String::from_utf8_lossy(&message.payload)
    )
}

/// Connects an edge node with an NDEATH as its Will, and publishes an NBIRTH and an NDATA. Each has
/// `bd_seq` as its payload.
async fn connect_edge(node: SocketAddr, client_id: &str, edge_node: &str, bd_seq: usize) -> Client {
    let payload = bd_seq.to_string();
    let mut edge = Client::connect(
        node,
        &Options::v3(client_id).will(&topic("NDEATH", edge_node), &payload, 0),
    )
    .await;
    for kind in ["NBIRTH", "NDATA"] {
        edge.publish(&topic(kind, edge_node), payload.as_bytes(), QoS::AtMostOnce)
            .await;
    }
    edge
}

/// A subscriber, with a name for failure messages.
struct Host {
    name: String,
    client: Client,
}

impl Host {
    async fn subscribe(node: SocketAddr, options: &Options, filter: &str, qos: QoS) -> Self {
        let mut client = Client::connect(node, options).await;
        assert!(!client.subscribe(filter, qos).await.is_error());
        Self {
            name: options.client_id().to_owned(),
            client,
        }
    }

    /// A clean and a persistent session at QoS 1, and one at QoS 0, on each of these nodes.
    async fn of_each_kind(trio: &Trio, nodes: &[usize], filter: &str) -> Vec<Self> {
        let mut hosts = Vec::new();
        for &node in nodes {
            for (options, qos) in [
                (Options::v5(&format!("clean-{node}")), QoS::AtLeastOnce),
                (
                    Options::v3(&format!("persistent-{node}")).persistent(),
                    QoS::AtLeastOnce,
                ),
                (Options::v3(&format!("qos0-{node}")), QoS::AtMostOnce),
            ] {
                hosts.push(Self::subscribe(trio.mqtt(node), &options, filter, qos).await);
            }
        }
        hosts
    }

    async fn next(&mut self) -> Publish {
        let message = self.client.try_message(self.client.patience).await;
        message.unwrap_or_else(|gone| panic!("{} gets no message: {gone:?}", self.name))
    }
}

/// Asserts that each host gets these messages next.
async fn all_get(hosts: &mut [Host], labels: &[&str]) {
    for host in hosts {
        for expected in labels {
            assert_eq!(
                label(&host.next().await),
                *expected,
                "{} expects {labels:?}",
                host.name
            );
        }
    }
}

/// Asserts that no host has a further message.
async fn all_get_nothing(hosts: &mut [Host]) {
    // Once the first has waited, messages for the others would be in their sockets.
    hosts[0].client.nothing().await;
    for host in hosts {
        host.client.ping().await;
        assert_eq!(
            host.client.session.inbox.front().map(label),
            None,
            "{}",
            host.name
        );
    }
}
