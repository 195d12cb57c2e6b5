//! Queries on the shared state, and `meta` proposals, used by the tasks of the higher layers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::group::Group;
use crate::protocol::control::Control;
use crate::protocol::ids::group_name;
use crate::raft::Payload;
use crate::raft::type_config::Voters;
use crate::replica::meta::MetaCommand;
use crate::replica::{Command, NodeId};

use super::ClusterState;

/// How long the leader waits for its own `meta` proposal to be applied.
const PROPOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends commands to the leader of `meta`. The caller watches the state and proposes them again
/// until they are applied.
pub(crate) async fn propose_meta(node: &ClusterState, commands: Vec<MetaCommand>) {
    match node.meta_group().view().leader {
        Some(leader) if leader == node.id => write_meta(node, Payload::Meta(commands)).await,
        Some(leader) => {
            if let Some(transport) = &node.transport {
                transport.send_control(leader, Control::Meta(commands));
            }
        }
        None => {}
    }
}

/// Appends an entry without effect to a group. For a shard, returns whether it was applied locally.
pub(crate) async fn commit_no_op(node: &ClusterState, group: &Group) -> bool {
    let Some(shard) = group.shard().and_then(|shard| node.shard(shard)) else {
        propose_meta(node, Vec::new()).await;
        return false;
    };
    let submitted = shard
        .submitter
        .submit(Command::no_op(), &group.view(), None);
    match submitted {
        Ok(outcome) => matches!(outcome.await, Ok(Ok(_))),
        Err(_) => false,
    }
}

/// Appends an entry to the log of `meta`, which this node leads. The entry may be lost.
pub(crate) async fn write_meta(node: &ClusterState, payload: Payload) {
    if let Ok(Err(error)) = timeout(
        PROPOSE_TIMEOUT,
        node.meta_group().raft.client_write(payload),
    )
    .await
    {
        tracing::debug!(%error, "meta proposal failed");
    }
}

/// Describes the groups without a reachable leader. `None` if there are none.
pub(crate) fn leaderless(node: &ClusterState) -> Option<String> {
    let leaderless: Vec<&Arc<Group>> = node
        .groups
        .iter()
        .filter(|group| group.view().reachable_leader().is_none())
        .collect();
    (!leaderless.is_empty()).then(|| {
        format!(
            "no reachable leader for {}: {}",
            names(&leaderless),
            reachability(node)
        )
    })
}

/// Describes which voters are reachable: those of a group without a majority, or else of `meta`.
pub(crate) fn reachability(node: &ClusterState) -> String {
    let voters = voters(
        node.group_without_majority()
            .unwrap_or_else(|| node.meta_group()),
    );
    let (here, gone): (Vec<NodeId>, Vec<NodeId>) = voters
        .iter()
        .partition(|voter| node.is_connected_to(**voter));
    let names = |ids: &[NodeId]| {
        ids.iter()
            .map(|id| node.name_of(*id))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let all = format!("{} of {} voters are reachable", here.len(), voters.len());
    if gone.is_empty() {
        all
    } else {
        format!("{all} (missing: {}); start the missing nodes", names(&gone))
    }
}

/// The voters of a group. During a membership change, these are the old and the new ones.
pub(crate) fn voters(group: &Group) -> BTreeSet<NodeId> {
    group.membership().voters().collect()
}

/// `groups meta, 0 and 3`, or `group 1`.
pub(crate) fn names(groups: &[&Arc<Group>]) -> String {
    let names: Vec<String> = groups.iter().map(|group| group_name(group.index)).collect();
    match names.split_last() {
        None => "no group".to_owned(),
        Some((only, [])) => format!("group {only}"),
        Some((last, others)) => format!("groups {} and {last}", others.join(", ")),
    }
}

impl ClusterState {
    /// The time that messages to and from peers use, minus this node's wall clock. Each side
    /// converts with its own skew, so the two wall clocks need not agree.
    pub(crate) fn link_skew_ms(&self) -> i64 {
        self.shards.first().map_or(0, |shard| shard.clock.skew_ms())
    }
}
