//! Transfers leadership at an operator's request.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::group::Group;
use crate::protocol::control::{Control, FEATURES};
use crate::protocol::ids::{group_name, node_id};
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::queries::{leaderless, names, reachability};

use super::drain;

const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Transfers the named group, or all groups that this node leads, to `to` or to the most up-to-date
/// voter. Returns a description of the new leaders, or of the obstacle.
pub async fn transfer(
    node: &Arc<ClusterState>,
    to: Option<&str>,
    group: Option<&str>,
    report: impl Fn(String),
) -> Result<String, String> {
    let groups = groups(node, group)?;
    if groups.is_empty()
        && let Some(leaderless) = leaderless(node)
    {
        return Err(leaderless);
    }
    let to = to.map(|name| member(node, name)).transpose()?;
    if let Some(to) = to {
        groups.iter().try_for_each(|group| check_voter(node, group, to))?;
    }
    let mut left: Vec<(&Arc<Group>, Option<NodeId>)> =
        groups.iter().map(|group| (group, group.view().reachable_leader())).collect();
    let until = Instant::now() + TIMEOUT;
    loop {
        left.retain(|(group, before)| {
            let leader = group.view().reachable_leader();
            match to {
                Some(to) => leader != Some(to),
                None => leader.is_none() || leader == *before,
            }
        });
        let names = names(&left.iter().map(|(group, _)| *group).collect::<Vec<_>>());
        if left.is_empty() {
            return Ok(led(node, &groups));
        }
        if Instant::now() >= until {
            return Err(format!("timed out transferring leadership of {names}: {}; repeat the command", reachability(node)));
        }
        report(format!("transferring leadership of {names}"));
        for (group, _) in &left {
            match group.view().reachable_leader() {
                Some(leader) if leader == node.id => hand_over(node, group, to).await?,
                Some(leader) => ask(node, leader, group, to)?,
                None => report(format!("waiting for a leader of group {}: {}", group_name(group.index), reachability(node))),
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn groups(node: &ClusterState, group: Option<&str>) -> Result<Vec<Arc<Group>>, String> {
    let all = || node.groups.iter();
    match group {
        None => Ok(all().filter(|group| group.view().leads).cloned().collect()),
        Some(name) => match all().find(|group| group_name(group.index) == name) {
            Some(group) => Ok(vec![Arc::clone(group)]),
            None => Err(format!("there is no group {name}; allowed: meta, and 0 to {}", node.settings.shards.saturating_sub(1))),
        },
    }
}

fn member(node: &ClusterState, name: &str) -> Result<NodeId, String> {
    let id = node_id(name);
    match node.meta.member(id) {
        Some(_) if drain::is_draining(node, id) => {
            Err(format!("{name} is draining or stopping and cannot lead; run `troupemq cluster undrain` on it first"))
        }
        Some(member) if member.alive && node.is_connected_to(id) => Ok(id),
        Some(_) => Err(format!("{name} is not reachable and cannot lead; start it first")),
        None => {
            let known: Vec<String> = node.meta.members().into_iter().map(|(_, member)| member.name).collect();
            Err(format!("there is no member {name}; the members are: {}", known.join(", ")))
        }
    }
}

fn check_voter(node: &ClusterState, group: &Group, to: NodeId) -> Result<(), String> {
    if group.metrics().membership_config.voter_ids().any(|voter| voter == to) {
        return Ok(());
    }
    Err(format!("{} is not a voter of group {} and cannot lead it", node.name_of(to), group_name(group.index)))
}

/// Runs on the group's leader.
async fn hand_over(node: &ClusterState, group: &Group, to: Option<NodeId>) -> Result<(), String> {
    let Some(transport) = &node.transport else { return Err("this is the only node, so no other can lead".to_owned()) };
    let successor = to.or_else(|| group.successor(|peer| transport.connected(peer) && !drain::is_draining(node, peer)));
    let Some(successor) = successor else {
        return Err(format!(
            "group {} has no other reachable voter that is not draining: {}",
            group_name(group.index),
            reachability(node)
        ));
    };
    if transport.version(successor) >= FEATURES {
        transport.send_control(successor, Control::KeepLeading { group: group.index });
    }
    group.raft.trigger().transfer_leader(successor).await.map_err(|error| error.to_string())
}

fn ask(node: &ClusterState, leader: NodeId, group: &Group, to: Option<NodeId>) -> Result<(), String> {
    let Some(transport) = &node.transport else { return Ok(()) };
    if transport.version(leader) < FEATURES {
        return Err(format!(
            "{} leads group {} and runs an older release; run the command on that node",
            node.name_of(leader),
            group_name(group.index)
        ));
    }
    transport.send_control(leader, Control::Transfer { group: group.index, to });
    Ok(())
}

/// Handles a transfer request that a peer forwarded.
pub fn on_request(node: &Arc<ClusterState>, group: u16, to: Option<NodeId>) {
    let Some(group) = node.groups.get(usize::from(group)).filter(|group| group.view().leads && to != Some(node.id)).cloned()
    else {
        return;
    };
    let node = Arc::clone(node);
    tokio::spawn(async move {
        if let Err(error) = hand_over(&node, &group, to).await {
            tracing::warn!(group = group.name(), error, "leadership transfer requested by a peer failed");
        }
    });
}

fn led(node: &ClusterState, groups: &[Arc<Group>]) -> String {
    if groups.is_empty() {
        return format!("{} leads no group", node.settings.node_name);
    }
    let leader = |group: &Arc<Group>| group.view().reachable_leader().map_or_else(|| "none".to_owned(), |id| node.name_of(id));
    let lines: Vec<String> = groups.iter().map(|group| format!("group {}: {}", group_name(group.index), leader(group))).collect();
    format!("leaders now: {}", lines.join(", "))
}
