//! Leaving for good: an explicit command for a node that is stopped, or that says so of itself. (A node that merely stops stays a member.)

use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::{Instant, timeout};

use crate::group::Group;
use crate::protocol::control::Control;
use crate::replica::NodeId;
use crate::replica::meta::MetaCommand;
use crate::state::queries::{leaderless, names, propose_meta, reachability};
use crate::state::{ClusterState, members};

/// Between two attempts; leaders may change meanwhile.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(30);
/// A node that fell silent is declared dead within this.
const DECLARED: Duration = Duration::from_secs(10);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a node is not removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    #[error("no such member")]
    NotAMember,
    #[error("the node is alive: stop it first, or have it leave by itself")]
    Alive,
    /// What is missing; the removal goes on when it is asked for again.
    #[error("{0}; ask again when that is mended, and the removal goes on")]
    Timeout(String),
}

/// Removes a stopped node from all groups, then from `meta`. Asked for again it goes on where it stopped. No majority is lost by it: the others
/// have one, or nothing is removed.
pub async fn remove(node: &Arc<ClusterState>, id: NodeId, report: impl Fn(String)) -> Result<(), RemoveError> {
    wait_declared(node, id).await;
    match node.meta.member(id) {
        None if !is_anywhere(node, id) => return Err(RemoveError::NotAMember),
        // It is about to join, or somebody's leftover.
        None if node.is_connected_to(id) => return Err(RemoveError::Alive),
        Some(member) if member.alive && node.is_connected_to(id) => return Err(RemoveError::Alive),
        // Silent, and nobody is there to declare it dead.
        Some(member) if member.alive => return Err(RemoveError::Timeout(obstacle(node, id))),
        _ => {}
    }
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let holding: Vec<&Arc<Group>> = node.groups.iter().filter(|group| holds(group, id)).collect();
        if !holding.is_empty() {
            report(format!("removes it from {}", names(&holding)));
            if let Some(transport) = &node.transport {
                transport.broadcast_control(&Control::Remove { node: id });
            }
            remove_from_led(node, id);
        } else if node.meta.member(id).is_some() {
            report("removes it from the list of members".to_owned());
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

/// A node that ended a moment ago is not declared dead yet. Without a majority it never is.
async fn wait_declared(node: &ClusterState, id: NodeId) {
    let until = Instant::now() + DECLARED;
    let may_be_declared =
        || node.meta.member(id).is_some_and(|member| member.alive) && !node.is_connected_to(id) && !node.is_minority();
    while may_be_declared() && Instant::now() < until {
        tokio::time::sleep(RETRY_INTERVAL / 5).await;
    }
}

/// Whether some group has it as a member.
fn is_anywhere(node: &ClusterState, id: NodeId) -> bool {
    node.groups.iter().any(|group| holds(group, id))
}

/// Whether it is a member as far as this replica knows; a change that is not committed may yet be undone.
fn holds(group: &Group, id: NodeId) -> bool {
    members(&group.metrics()).contains_key(&id) || group.applied_membership().is_none()
}

/// What keeps a removal from going on, in words.
fn obstacle(node: &ClusterState, id: NodeId) -> String {
    if let Some(leaderless) = leaderless(node) {
        return leaderless;
    }
    let holding: Vec<&Arc<Group>> = node.groups.iter().filter(|group| holds(group, id)).collect();
    format!(
        "{} not changed in time: {}",
        if holding.is_empty() { "the list of members is".to_owned() } else { format!("{} are", names(&holding)) },
        reachability(node)
    )
}

/// Removes a node from the groups this node leads, unless it is alive.
pub fn remove_from_led(node: &Arc<ClusterState>, id: NodeId) {
    match node.meta.member(id) {
        Some(member) if member.alive => return,
        None if node.is_connected_to(id) => return,
        _ => {}
    }
    for group in node.groups.iter().filter(|group| group.view().leads) {
        let Some(change) = group.begin_change() else { continue };
        let (group, name) = (Arc::clone(group), node.name_of(id));
        tokio::spawn(async move {
            if let Ok(Err(error)) = timeout(CHANGE_TIMEOUT, remove_from(&group, id, &name)).await {
                tracing::debug!(group = group.name(), error, "a member was not removed");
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
    let votes = metrics.membership_config.voter_ids().any(|voter| voter == id);
    let change = if votes { ChangeMembers::RemoveVoters([id].into()) } else { ChangeMembers::RemoveNodes([id].into()) };
    tracing::info!(group = group.name(), node = name, "a node leaves");
    group.raft.change_membership(change, false).await.map_err(|error| error.to_string())?;
    Ok(())
}

/// A peer asks for a removal and is told what it came to.
pub fn on_request(node: &Arc<ClusterState>, from: NodeId, id: NodeId) {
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
