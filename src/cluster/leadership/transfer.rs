//! Transfers leadership at an operator's request.
//!
//! A leader that hands over takes no writes until some node has won an election. So a target must
//! have just flushed an entry, and a transfer that ends with another leader is not repeated.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::group::Group;
use crate::protocol::control::{Control, LeaderId};
use crate::protocol::ids::{group_name, node_id};
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::queries::{leaderless, names, reachability};

use super::{drain, successor};

const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Transfers the named group, or all groups that this node leads, to `to` or to the most up-to-date
/// voter. Returns a description of the new leaders, or of the obstacle.
pub(crate) async fn transfer(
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
        groups
            .iter()
            .try_for_each(|group| check_voter(node, group, to))?;
        // These need no handover, but the balancer must leave them there too.
        for group in &groups {
            if leadership(group).is_some_and(|leader| leader.node == to) {
                keep_leading(node, group, to);
            }
        }
    }
    let mut left: Vec<Pending<'_>> = groups
        .iter()
        .map(|group| Pending {
            group,
            before: leadership(group),
            asked: None,
        })
        .collect();
    let until = Instant::now() + TIMEOUT;
    loop {
        left.retain(|pending| !pending.is_done(to));
        if left.is_empty() {
            return Ok(led(node, &groups));
        }
        if let Some(to) = to
            && let Some(failed) = left.iter().find(|pending| pending.has_failed(to))
        {
            return Err(format!(
                "{} did not take over group {}; {}; check that node, then repeat the command",
                node.name_of(to),
                failed.group.name(),
                led(node, &groups)
            ));
        }
        let names = names(&left.iter().map(|pending| pending.group).collect::<Vec<_>>());
        if Instant::now() >= until {
            return Err(format!(
                "timed out transferring leadership of {names}: {}; repeat the command",
                reachability(node)
            ));
        }
        report(format!("transferring leadership of {names}"));
        if left.iter().any(Pending::is_due) {
            if let Some(to) = to {
                check_responds(node, to).await?;
            }
            for pending in left.iter_mut().filter(|pending| pending.is_due()) {
                pending.request(node, to, &report).await?;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A group whose leadership has not arrived yet.
struct Pending<'a> {
    group: &'a Arc<Group>,
    before: Option<LeaderId>,
    /// The leader that was asked to hand over, and when it was asked last.
    asked: Option<(LeaderId, Instant)>,
}

impl Pending<'_> {
    fn is_done(&self, to: Option<NodeId>) -> bool {
        leadership(self.group).is_some_and(|now| match to {
            Some(to) => now.node == to,
            None => self.before.is_none_or(|before| before.node != now.node),
        })
    }

    /// Whether an election followed the request, and a node other than `to` won it.
    fn has_failed(&self, to: NodeId) -> bool {
        self.asked
            .zip(leadership(self.group))
            .is_some_and(|((asked, _), now)| now != asked && now.node != to)
    }

    /// Whether to send the request, or to repeat it in case it was lost.
    fn is_due(&self) -> bool {
        self.asked
            .is_none_or(|(_, at)| at.elapsed() >= RETRY_INTERVAL)
    }

    async fn request(
        &mut self,
        node: &ClusterState,
        to: Option<NodeId>,
        report: impl Fn(String),
    ) -> Result<(), String> {
        let Some(leader) = leadership(self.group) else {
            report(format!(
                "waiting for a leader of group {}: {}",
                self.group.name(),
                reachability(node)
            ));
            return Ok(());
        };
        // The leader may have changed while the target was checked.
        if self.is_done(to) || to.is_some_and(|to| self.has_failed(to)) {
            return Ok(());
        }
        self.asked = Some((leader, Instant::now()));
        if leader.node == node.id {
            hand_over(node, self.group, to).await
        } else {
            ask(node, leader.node, self.group, to);
            Ok(())
        }
    }
}

/// The group's leader, if it is reachable.
fn leadership(group: &Group) -> Option<LeaderId> {
    let view = group.view();
    view.reachable_leader().map(|node| LeaderId {
        term: view.term,
        node,
    })
}

async fn check_responds(node: &ClusterState, to: NodeId) -> Result<(), String> {
    match &node.transport {
        Some(transport) if to != node.id && !transport.responds(to).await => Err(format!(
            "{} does not respond and cannot lead; check that node, then repeat the command",
            node.name_of(to)
        )),
        _ if successor::is_lagging(node, to) => Err(cannot_keep_up(node, to)),
        _ => Ok(()),
    }
}

fn cannot_keep_up(node: &ClusterState, to: NodeId) -> String {
    format!(
        "{} is lagging and cannot lead; check its disk and network, then repeat the command",
        node.name_of(to)
    )
}

fn groups(node: &ClusterState, group: Option<&str>) -> Result<Vec<Arc<Group>>, String> {
    let all = || node.groups.iter();
    match group {
        None => Ok(all().filter(|group| group.view().leads).cloned().collect()),
        Some(name) => match all().find(|group| group_name(group.index) == name) {
            Some(group) => Ok(vec![Arc::clone(group)]),
            None => {
                let names: Vec<_> = all().map(|group| group_name(group.index)).collect();
                Err(format!(
                    "there is no group {name}; allowed: {}",
                    names.join(", ")
                ))
            }
        },
    }
}

fn member(node: &ClusterState, name: &str) -> Result<NodeId, String> {
    let id = node_id(name);
    match node.meta.member(id) {
        Some(_) if drain::is_draining(node, id) => Err(format!(
            "{name} is draining or stopping and cannot lead; run `troupemq cluster undrain` on it first"
        )),
        Some(member) if member.alive && node.is_connected_to(id) => Ok(id),
        Some(_) => Err(format!(
            "{name} is not reachable and cannot lead; start it first"
        )),
        None => {
            let known: Vec<String> = node
                .meta
                .members()
                .into_iter()
                .map(|(_, member)| member.name)
                .collect();
            Err(format!(
                "there is no member {name}; the members are: {}",
                known.join(", ")
            ))
        }
    }
}

fn check_voter(node: &ClusterState, group: &Group, to: NodeId) -> Result<(), String> {
    if group.membership().voters().any(|voter| voter == to) {
        return Ok(());
    }
    Err(format!(
        "{} is not a voter of group {} and cannot lead it",
        node.name_of(to),
        group_name(group.index)
    ))
}

/// Runs on the group's leader.
async fn hand_over(node: &ClusterState, group: &Group, to: Option<NodeId>) -> Result<(), String> {
    if node.transport.is_none() {
        return Err("this is the only node, so no other can lead".to_owned());
    }
    let successor = to.or_else(|| drain::successor(node, group));
    let Some(successor) = successor else {
        return Err(format!(
            "group {} has no other reachable voter that is not draining: {}",
            group_name(group.index),
            reachability(node)
        ));
    };
    if to.is_none() {
        check_responds(node, successor).await?;
    } else if !drain::is_responsive(node, successor) {
        // The node that runs the command has checked the target, but only over its own links.
        return Err(format!(
            "{} does not respond to the leader of group {}",
            node.name_of(successor),
            group.name()
        ));
    }
    let term = group.view().term;
    if !successor::flushes(node, group, successor).await {
        // After an election, the caller sees who leads.
        return if group.view().term == term {
            Err(cannot_keep_up(node, successor))
        } else {
            Ok(())
        };
    }
    keep_leading(node, group, successor);
    group
        .raft
        .trigger()
        .transfer_leader(successor)
        .await
        .map_err(|error| error.to_string())
}

/// Exempts the group from the balancer of `leader`.
fn keep_leading(node: &ClusterState, group: &Group, leader: NodeId) {
    if leader == node.id {
        node.operator.keep(group.index);
    } else if let Some(transport) = &node.transport {
        transport.send_control(leader, Control::KeepLeading { group: group.index });
    }
}

fn ask(node: &ClusterState, leader: NodeId, group: &Group, to: Option<NodeId>) {
    if let Some(transport) = &node.transport {
        let group = group.index;
        transport.send_control(leader, Control::Transfer { group, to });
    }
}

/// Handles a transfer request that a peer forwarded.
pub(crate) fn on_request(node: &Arc<ClusterState>, group: u16, to: Option<NodeId>) {
    let Some(group) = node
        .groups
        .get(usize::from(group))
        .filter(|group| group.view().leads && to != Some(node.id))
        .cloned()
    else {
        return;
    };
    let node = Arc::clone(node);
    tokio::spawn(async move {
        if let Err(error) = hand_over(&node, &group, to).await {
            tracing::warn!(
                group = group.name(),
                error,
                "leadership transfer requested by a peer failed"
            );
        }
    });
}

fn led(node: &ClusterState, groups: &[Arc<Group>]) -> String {
    if groups.is_empty() {
        return format!(
            "{} leads no group, so nothing was transferred; to move a group that another node leads, add --group GROUP",
            node.settings.node_name
        );
    }
    let leader = |group: &Arc<Group>| {
        group
            .view()
            .reachable_leader()
            .map_or_else(|| "none".to_owned(), |id| node.name_of(id))
    };
    let lines: Vec<String> = groups
        .iter()
        .map(|group| format!("group {}: {}", group_name(group.index), leader(group)))
        .collect();
    format!("leaders now: {}", lines.join(", "))
}
