//! Replicates the shared subscriptions that a node declares in its configuration.
//!
//! The cluster keeps every subscription that any node declares, so differing files lose no
//! messages. A node that restarts without a declaration withdraws it. The shard leaders withdraw
//! the declarations of a node that was removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::actor::context::ServerContext;
use crate::cluster::Cluster;
use crate::mqtt::GroupId;
use crate::replica::command::DeclareCommand;
use crate::replica::{Command, NodeId, ShardId, State};

/// Retry interval until the declarations of groups or durable consumers are stored.
pub(crate) const SOON: Duration = Duration::from_millis(20);
/// Interval between checks of the declarations.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// A node counts as removed after it is missing from the members in this many consecutive checks.
const ABSENT_CHECKS: u32 = 3;

/// Declares this node's shared subscriptions, then checks the declarations periodically.
pub async fn run(node: Arc<ServerContext>) {
    let mut absent: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut logged = BTreeSet::new();
    loop {
        let Some(cluster) = node.cluster().filter(|cluster| cluster.is_ready()) else {
            tokio::time::sleep(SOON).await;
            continue;
        };
        if !declare(&node, cluster).await {
            tokio::time::sleep(SOON).await;
            continue;
        }
        node.has_declared.store(true, Ordering::Release);
        withdraw_of_others(&node, cluster, &mut absent).await;
        log_differences(&node, cluster, &mut logged);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Submits this node's declarations where they differ. Returns true if all shards now match the
/// settings.
async fn declare(node: &ServerContext, cluster: &Cluster) -> bool {
    let mut by_shard: BTreeMap<ShardId, Vec<GroupId>> = (0..cluster.shards())
        .map(|shard| (ShardId(shard), Vec::new()))
        .collect();
    for group in &node.settings.declared {
        by_shard
            .entry(node.shard_of_group(group))
            .or_default()
            .push(group.clone());
    }
    let mut done = true;
    for (shard, mut groups) in by_shard {
        groups.sort_unstable();
        if cluster
            .read(shard, |state| of(state, cluster.node()))
            .as_ref()
            != Some(&groups)
        {
            done &= submit(node, cluster, shard, cluster.node(), groups).await;
        }
    }
    done
}

async fn submit(
    node: &ServerContext,
    cluster: &Cluster,
    shard: ShardId,
    of: NodeId,
    groups: Vec<GroupId>,
) -> bool {
    let limits = &node.settings.queue;
    let declare = DeclareCommand {
        node: of,
        groups,
        queue_limit: limits.max_queue_size,
        discard_oldest: limits.discard_oldest,
    };
    let outcome = cluster
        .submit_everywhere(shard, Command::Declare(declare))
        .await;
    if let Err(error) = &outcome {
        tracing::debug!(shard = shard.0, %error, "shared subscriptions are not declared yet");
    }
    outcome.is_ok()
}

/// A node's declarations in one shard, sorted.
fn of(state: &State, node: NodeId) -> Vec<GroupId> {
    state
        .declared()
        .filter(|(_, nodes)| nodes.contains(&node))
        .map(|(group, _)| group.clone())
        .collect()
}

/// Withdraws the declarations of former members, in the shards that this node leads.
async fn withdraw_of_others(
    node: &ServerContext,
    cluster: &Cluster,
    absent: &mut BTreeMap<NodeId, u32>,
) {
    let shards = || (0..cluster.shards()).map(ShardId);
    let declaring: BTreeSet<NodeId> = shards()
        .filter_map(|shard| {
            cluster.read(shard, |state| {
                state
                    .declared()
                    .flat_map(|(_, nodes)| nodes.clone())
                    .collect::<Vec<_>>()
            })
        })
        .flatten()
        .collect();
    if declaring.is_empty() {
        absent.clear();
        return;
    }
    let members: BTreeSet<NodeId> = cluster
        .status()
        .members
        .into_iter()
        .map(|member| member.id)
        .collect();
    // A member list without this node is not loaded yet.
    if !members.contains(&cluster.node()) {
        return;
    }
    absent.retain(|id, _| declaring.contains(id) && !members.contains(id));
    for id in declaring.difference(&members) {
        let checks = absent.entry(*id).or_default();
        *checks += 1;
        if *checks < ABSENT_CHECKS {
            continue;
        }
        for shard in shards().filter(|shard| cluster.leads(*shard)) {
            if cluster.read(shard, |state| !of(state, *id).is_empty()) == Some(true) {
                tracing::warn!(
                    node = format!("{id:016x}"),
                    shard = shard.0,
                    "withdrawing the declared shared subscriptions of a removed node"
                );
                let _ = submit(node, cluster, shard, *id, Vec::new()).await;
            }
        }
    }
}

/// Warns once about shared subscriptions that other nodes declare and this node does not.
fn log_differences(node: &ServerContext, cluster: &Cluster, logged: &mut BTreeSet<GroupId>) {
    let mut elsewhere = BTreeMap::new();
    for shard in (0..cluster.shards()).map(ShardId) {
        let others = |state: &State| {
            let others = state
                .declared()
                .filter(|(_, nodes)| !nodes.contains(&cluster.node()));
            others
                .map(|(group, nodes)| (group.clone(), nodes.clone()))
                .collect::<Vec<_>>()
        };
        elsewhere.extend(cluster.read(shard, others).unwrap_or_default());
    }
    logged.retain(|group| elsewhere.contains_key(group));
    if elsewhere.is_empty() {
        return;
    }
    let names: BTreeMap<NodeId, String> = cluster
        .status()
        .members
        .into_iter()
        .map(|member| (member.id, member.name))
        .collect();
    let new: Vec<_> = elsewhere
        .into_iter()
        .filter(|(group, _)| logged.insert(group.clone()))
        .collect();
    let Some((first, _)) = new.first() else {
        return;
    };
    let declaring: BTreeSet<&str> = new
        .iter()
        .flat_map(|(_, nodes)| nodes)
        .map(|id| names.get(id).map_or("a removed node", String::as_str))
        .collect();
    tracing::warn!(
        subscriptions = new.len(),
        first = %first.full(),
        declared_by = declaring.into_iter().collect::<Vec<_>>().join(", "),
        node = node.id(),
        "shared subscriptions are declared by other nodes but not in this node's declared-shared-subscriptions.xml; they apply to \
         the whole cluster"
    );
}
