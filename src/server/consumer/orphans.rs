//! Retires the durable consumers that no node has configured any more.
//!
//! Such a consumer loses its filters, so that its queue stops growing. Its messages stay until the
//! connector is configured again or an operator purges them.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::dead_letters::connector_of;
use super::durable::{self, submit};
use super::status::ConnectorState;
use crate::actor::shared::declared::INTERVAL;
use crate::cluster::Cluster;
use crate::internal_client::InternalClient;
use crate::replica::consumer::{ConsumerAction, ConsumerState};
use crate::replica::{ShardId, State};

pub(super) async fn run(client: InternalClient) {
    let mut logged = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(cluster) = client.node().cluster().filter(|cluster| cluster.is_ready()) else {
            continue;
        };
        client.remove_stale_live_filters();
        for queue in empty_dead_letters(cluster) {
            let _ = submit(cluster, &queue, ConsumerAction::RemoveIfUnused).await;
        }
        let unconfigured = unconfigured_here(&client, cluster);
        logged.retain(|name| unconfigured.iter().any(|(other, _)| other == name));
        if unconfigured.is_empty() {
            continue;
        }
        // A member that does not answer may have the connector configured.
        let members = cluster.status().members;
        let answers = join_all(members.iter().map(|member| client.connectors_of(member.id))).await;
        let Some(answers) = answers.into_iter().collect::<Option<Vec<_>>>() else {
            continue;
        };
        for (name, queue) in unconfigured {
            let configured = answers
                .iter()
                .flatten()
                .find(|status| status.name == name && status.state != ConnectorState::Unconfigured);
            let is_new = logged.insert(name.clone());
            if let Some(status) = configured {
                if is_new {
                    tracing::warn!(
                        connector = name,
                        configured_on = status.node,
                        "this node should run the connector, but its configuration lacks it; messages are queued until \
                         all nodes have the same configuration"
                    );
                }
                continue;
            }
            if is_new && queue.messages > 0 {
                tracing::warn!(
                    connector = name,
                    messages = queue.messages,
                    "no node has this connector configured; its queue takes no new messages, and is kept until the \
                     connector is configured again or the queue is purged"
                );
            }
            // After a failure, the next round tries again.
            if durable::remove_filters(cluster, &name).await {
                let _ = submit(cluster, &name, ConsumerAction::RemoveIfUnused).await;
            }
        }
    }
}

/// The empty queues of dead letters in the shards that this node leads.
fn empty_dead_letters(cluster: &Cluster) -> Vec<String> {
    let empty = |state: &State| {
        let names = state.consumer_names().filter(|name| {
            connector_of(name).is_some() && state.consumer(name).is_some_and(|it| it.messages == 0)
        });
        names.map(str::to_owned).collect::<Vec<_>>()
    };
    let led = (0..cluster.shards())
        .map(ShardId)
        .filter(|shard| cluster.leads(*shard));
    led.filter_map(|shard| cluster.read(shard, empty))
        .flatten()
        .collect()
}

/// The consumers in the shards that this node leads, for which it has no configuration.
fn unconfigured_here(client: &InternalClient, cluster: &Cluster) -> Vec<(String, ConsumerState)> {
    let leads = |shard: ShardId| cluster.leads(shard);
    let unconfigured = client
        .connectors()
        .into_iter()
        .filter(|status| status.state == ConnectorState::Unconfigured);
    unconfigured
        .filter(|status| leads(durable::shard_of(cluster, &status.name)))
        .filter_map(|status| durable::read(cluster, &status.name).map(|queue| (status.name, queue)))
        .collect()
}
