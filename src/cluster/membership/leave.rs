//! Removes this node from its cluster while it runs.
//!
//! The node transfers leadership, ends its incarnation and asks a peer to remove it. The peer
//! reports the result, because a removed node receives no more entries. The data directory is
//! marked last, so a node that stops partway is a member again when it restarts.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio::time::timeout;

use crate::env::blocking::blocking;
use crate::group::Group;
use crate::leadership::drain;
use crate::protocol::control::Control;
use crate::protocol::ids::group_name;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::replica::meta::MetaCommand;
use crate::state::queries::{propose_meta, reachability};
use crate::state::{ClusterState, members};

/// Delay between attempts to leave, or to remove a node. Leaders may change in between.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const HAND_OVER: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);
const LEADER_WAIT: Duration = Duration::from_secs(10);

/// Why a node cannot leave, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeaveError {
    #[error("this node has not joined a cluster yet; just stop it")]
    NoCluster,
    #[error(
        "this node is the only member of its cluster and holds all data; stop it, and remove its data directory if the data \
         is not needed"
    )]
    Alone,
    #[error("group {group} has no reachable leader: {reach}")]
    Leaderless { group: String, reach: String },
    #[error(
        "the remaining voters of group {group} would be {voters} (reachable: {alive}): no majority, so the cluster would \
         stop; start the missing nodes, or remove them first with `troupemq cluster forget NODE`"
    )]
    Majority {
        group: String,
        voters: String,
        alive: String,
    },
    #[error(
        "this node is the only voter of group {group}; wait until other nodes have caught up and become voters (see \
         `troupemq cluster status`)"
    )]
    OnlyVoter { group: String },
    #[error(
        "peers are too old to remove a running node; stop this node, then run `troupemq cluster forget NODE` on a peer"
    )]
    Release,
    #[error(
        "this node has not left yet: {0}; it remains a member without clients until you repeat the command or restart it"
    )]
    Unfinished(String),
    #[error(
        "this node has left the cluster, but its data directory could not be marked: {0}; do not start a node with that \
         directory again"
    )]
    Mark(String),
}

/// Checks that the other nodes can continue without this one. Changes nothing.
fn check(node: &ClusterState) -> Result<(), LeaveError> {
    if node.cluster_id().is_none() {
        return Err(LeaveError::NoCluster);
    }
    if node.transport.is_none() || node.raft_members().keys().eq([&node.id]) {
        return Err(LeaveError::Alone);
    }
    node.groups
        .iter()
        .try_for_each(|group| check_group(node, group))
}

/// Like `check`, but waits out the gap between two leaders.
pub(crate) async fn wait_check(node: &ClusterState) -> Result<(), LeaveError> {
    let until = Instant::now() + LEADER_WAIT;
    loop {
        match check(node) {
            Err(LeaveError::Leaderless { .. }) if Instant::now() < until => {
                tokio::time::sleep(RETRY_INTERVAL / 5).await
            }
            checked => return checked,
        }
    }
}

fn check_group(node: &ClusterState, group: &Group) -> Result<(), LeaveError> {
    let name = || group_name(group.index);
    let metrics = group.metrics();
    let known = members(&metrics);
    if group.view().reachable_leader().is_none() {
        return Err(LeaveError::Leaderless {
            group: name(),
            reach: reachability(node),
        });
    }
    let voters: Vec<NodeId> = metrics
        .membership_config
        .voters()
        .filter(|voter| *voter != node.id)
        .collect();
    if voters.is_empty() {
        // This includes a group that no other node has joined yet.
        return Err(if known.len() == 1 {
            LeaveError::Alone
        } else {
            LeaveError::OnlyVoter { group: name() }
        });
    }
    let is_here = |voter: &NodeId| {
        node.is_connected_to(*voter) && node.meta.member(*voter).is_some_and(|member| member.alive)
    };
    let alive: Vec<NodeId> = voters.iter().copied().filter(is_here).collect();
    if alive.len() * 2 > voters.len() {
        return Ok(());
    }
    let names = |ids: &[NodeId]| match ids {
        [] => "none".to_owned(),
        ids => ids
            .iter()
            .map(|id| node.name_of(*id))
            .collect::<Vec<_>>()
            .join(", "),
    };
    Err(LeaveError::Majority {
        group: name(),
        voters: names(&voters),
        alive: names(&alive),
    })
}

/// Leaves the cluster. The node must have no clients. Resolves when it is removed and its data
/// directory is marked.
pub(crate) async fn leave(
    node: &Arc<ClusterState>,
    report: impl Fn(String),
) -> Result<(), LeaveError> {
    wait_check(node).await?;
    let removed = depart(node, &report).await;
    if let Err(error) = removed {
        node.operator.set_leaving(false);
        return Err(error);
    }
    let storage = Arc::clone(&node.storage);
    match blocking(move || storage.set_left()).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(LeaveError::Mark(error.to_string())),
        Err(error) => Err(LeaveError::Mark(error.to_string())),
    }
}

async fn depart(node: &Arc<ClusterState>, report: &impl Fn(String)) -> Result<(), LeaveError> {
    let until = Instant::now() + TIMEOUT;
    node.operator.set_leaving(true);
    *node.operator.forgotten.lock() = None;
    report("transferring leadership".to_owned());
    let _ = timeout(HAND_OVER, drain::hand_over(node)).await;
    // End the incarnation, so that no peer waits for this node and its remaining connections end.
    while node.meta.member(node.id).is_some_and(|own| own.alive) {
        if Instant::now() >= until {
            return Err(LeaveError::Unfinished(format!(
                "the end of its incarnation was not committed: {}",
                reachability(node)
            )));
        }
        let down = MetaCommand::NodeDown {
            node: node.id,
            incarnation: node.incarnation(),
        };
        propose_meta(node, vec![down]).await;
        tokio::time::sleep(RETRY_INTERVAL / 5).await;
    }
    let mut last = "no peer is reachable".to_owned();
    while Instant::now() < until {
        match helper(node) {
            Some((peer, name)) => {
                report(format!("is being removed from all groups by {name}"));
                last = format!("{name} has not finished");
                if let Some(transport) = &node.transport {
                    transport.send_control(peer, Control::Forget { node: node.id });
                }
            }
            None => report(format!("waiting for a peer: {}", reachability(node))),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        match node.operator.forgotten.lock().take() {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => last = error,
            None => {}
        }
    }
    Err(LeaveError::Unfinished(last))
}

/// Picks the peer that removes this node: the leader of `meta` if possible, or else any live peer.
fn helper(node: &ClusterState) -> Option<(NodeId, String)> {
    let transport = node.transport.as_ref()?;
    let leader = node
        .meta_group()
        .view()
        .reachable_leader()
        .filter(|leader| *leader != node.id);
    let members = node.meta.members().into_iter();
    let alive: Vec<NodeId> = members
        .filter(|(id, member)| *id != node.id && member.alive && transport.connected(*id))
        .map(|(id, _)| id)
        .collect();
    let chosen = leader
        .filter(|leader| alive.contains(leader))
        .or(alive.first().copied());
    chosen.map(|peer| (peer, node.name_of(peer)))
}
