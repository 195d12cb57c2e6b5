//! Removes a member permanently, on an explicit command. The member must be stopped or have ended
//! its incarnation. A node that merely stops stays a member.

use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::{Instant, timeout};

use super::CHANGE_TIMEOUT;
use super::leave::RETRY_INTERVAL;
use crate::group::Group;
use crate::protocol::control::Control;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::replica::meta::MetaCommand;
use crate::state::queries::{leaderless, names, propose_meta, reachability};
use crate::state::{ClusterState, members};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A silent node is declared dead within this time.
const DECLARED: Duration = Duration::from_secs(10);

/// Why a node is not removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    #[error("no such member")]
    NotAMember,
    #[error("the node is alive: stop it first, or run `troupemq cluster leave` on it")]
    Alive,
    /// Describes the obstacle. Repeating the request resumes the removal.
    #[error("{0}; fix that and repeat the command to resume the removal")]
    Timeout(String),
}

/// Removes a stopped node from all groups, then from the member list in `meta`. A repeated call
/// resumes the removal. It needs a majority of the other nodes, so it never costs the quorum.
pub(crate) async fn remove(
    node: &Arc<ClusterState>,
    id: NodeId,
    report: impl Fn(String),
) -> Result<(), RemoveError> {
    wait_declared(node, id).await;
    match node.meta.member(id) {
        None if !is_anywhere(node, id) => return Err(RemoveError::NotAMember),
        // It is about to join, or is left over from an earlier membership.
        None if node.is_connected_to(id) => return Err(RemoveError::Alive),
        Some(member) if member.alive && node.is_connected_to(id) => return Err(RemoveError::Alive),
        // It is silent, but there is no leader to declare it dead.
        Some(member) if member.alive => return Err(RemoveError::Timeout(obstacle(node, id))),
        _ if node.is_minority() => return Err(RemoveError::Timeout(obstacle(node, id))),
        _ => {}
    }
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let holding: Vec<&Arc<Group>> = node
            .groups
            .iter()
            .filter(|group| holds(group, id))
            .collect();
        if !holding.is_empty() {
            report(format!("removing it from {}", names(&holding)));
            if let Some(transport) = &node.transport {
                transport.broadcast_control(&Control::Remove { node: id });
            }
            remove_from_led(node, id);
        } else if node.meta.member(id).is_some() {
            report("removing it from the member list".to_owned());
            propose_meta(node, vec![MetaCommand::NodeRemoved { node: id }]).await;
        } else {
            return Ok(());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        if node.meta.member(id).is_some_and(|member| member.alive) {
            return Err(RemoveError::Alive);
        }
    }
    Err(RemoveError::Timeout(obstacle(node, id)))
}

/// Waits until a node that just stopped is declared dead. Without a majority that never happens.
async fn wait_declared(node: &ClusterState, id: NodeId) {
    let until = Instant::now() + DECLARED;
    let may_be_declared = || {
        node.meta.member(id).is_some_and(|member| member.alive)
            && !node.is_connected_to(id)
            && !node.is_minority()
    };
    while may_be_declared() && Instant::now() < until {
        tokio::time::sleep(RETRY_INTERVAL / 5).await;
    }
}

/// Whether some group has it as a member.
fn is_anywhere(node: &ClusterState, id: NodeId) -> bool {
    node.groups.iter().any(|group| holds(group, id))
}

/// Whether the node may be a member of the group. An uncommitted change may still be undone.
fn holds(group: &Group, id: NodeId) -> bool {
    group.read_metrics(members).contains_key(&id) || group.applied_membership().is_none()
}

/// Describes what blocks a removal.
fn obstacle(node: &ClusterState, id: NodeId) -> String {
    if let Some(leaderless) = leaderless(node) {
        return leaderless;
    }
    let holding: Vec<&Arc<Group>> = node
        .groups
        .iter()
        .filter(|group| holds(group, id))
        .collect();
    format!(
        "timed out changing {}: {}",
        if holding.is_empty() {
            "the member list".to_owned()
        } else {
            names(&holding)
        },
        reachability(node)
    )
}

/// Removes a node from the groups this node leads, unless it is alive.
pub(crate) fn remove_from_led(node: &Arc<ClusterState>, id: NodeId) {
    match node.meta.member(id) {
        Some(member) if member.alive => return,
        None if node.is_connected_to(id) => return,
        _ => {}
    }
    for group in node.groups.iter().filter(|group| group.view().leads) {
        let Some(change) = group.begin_change() else {
            continue;
        };
        let group = Arc::clone(group);
        let name = node.name_of(id);
        tokio::spawn(async move {
            if let Ok(Err(error)) = timeout(CHANGE_TIMEOUT, remove_from(&group, id, &name)).await {
                tracing::debug!(group = group.name(), error, "removing a member failed");
            }
            drop(change);
        });
    }
}

async fn remove_from(group: &Group, id: NodeId, name: &str) -> Result<(), String> {
    let metrics = group.metrics();
    if !members(&metrics).contains_key(&id) {
        return Ok(());
    }
    let votes = metrics.membership_config.voters().any(|voter| voter == id);
    let change = if votes {
        ChangeMembers::RemoveVoters([id].into())
    } else {
        ChangeMembers::RemoveNodes([id].into())
    };
    tracing::info!(group = group.name(), node = name, "removing a member");
    group
        .raft
        .change_membership(change, false)
        .await
        .map_err(|error| error.to_string())?;
    Ok(())
}

/// Runs a removal that a peer requested, and sends it the result.
pub(crate) fn on_request(node: &Arc<ClusterState>, from: NodeId, id: NodeId) {
    if node.operator.removals.lock().insert(id, ()).is_some() {
        return;
    }
    let node = Arc::clone(node);
    tokio::spawn(async move {
        let removed = remove(&node, id, |_| {}).await;
        node.operator.removals.lock().remove(&id);
        let error = match removed {
            Ok(()) | Err(RemoveError::NotAMember) => None,
            Err(error) => Some(error.to_string()),
        };
        if let Some(transport) = &node.transport {
            transport.send_control(from, Control::Forgotten { node: id, error });
        }
    });
}
