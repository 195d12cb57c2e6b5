//! Demotes voters that stay dead, if `MembershipPolicy::demote_dead_voters_after` is set.
//!
//! Five voters of which two are dead tolerate no further failure, while three live voters tolerate
//! one. A demoted node stays a member, and is promoted like any learner when it returns.
//! Meanwhile `voters` gives its vote to a live learner, if there is one.
//!
//! If a voter is stopping or draining and the group would lose its majority without it, dead voters
//! are demoted at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::group::placement::VOTERS_MIN;
use crate::leadership::drain;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::queries::voters;

use super::voters::demote;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a stopping node waits for the demotions.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// Every node measures how long members are dead, so a change of leader does not restart the wait.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(after) = node.policy.demote_dead_voters_after else {
        return;
    };
    let mut dead_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
    loop {
        sleep_aligned(POLL_INTERVAL).await;
        let dead = dead_members(&node);
        dead_since = dead
            .iter()
            .map(|id| {
                (
                    *id,
                    dead_since.get(id).copied().unwrap_or_else(Instant::now),
                )
            })
            .collect();
        let overdue = dead_since
            .iter()
            .filter(|(_, since)| since.elapsed() >= after)
            .map(|(id, _)| *id)
            .collect();
        for group in node
            .groups
            .iter()
            .filter(|group| !dead.is_empty() && group.view().leads)
        {
            let due = if is_about_to_lose_majority(&node, group, &dead) {
                &dead
            } else {
                &overdue
            };
            demote_one(&node, group, due).await;
        }
    }
}

/// Waits until the leaders have demoted the dead voters that make this node indispensable.
pub(crate) async fn wait_before_stop(node: &ClusterState) {
    if node.policy.demote_dead_voters_after.is_none() {
        return;
    }
    let is_pending = |group: &Arc<Group>| {
        let dead = dead_members(node);
        let is_due = is_about_to_lose_majority(node, group, &dead)
            && next_to_demote(&voters(group), &dead).is_some();
        is_due || (!dead.is_empty() && group.applied_membership().is_none())
    };
    let until = Instant::now() + STOP_WAIT;
    while node.groups.iter().any(is_pending) && !node.is_minority() && Instant::now() < until {
        tokio::time::sleep(POLL_INTERVAL / 4).await;
    }
}

fn dead_members(node: &ClusterState) -> BTreeSet<NodeId> {
    let members = node.meta.members().into_iter();
    members
        .filter(|(id, member)| !member.alive && !node.is_connected_to(*id))
        .map(|(id, _)| id)
        .collect()
}

/// Whether the voters that are neither dead, draining nor stopping are no majority.
fn is_about_to_lose_majority(node: &ClusterState, group: &Group, dead: &BTreeSet<NodeId>) -> bool {
    let voters = voters(group);
    voters
        .difference(dead)
        .filter(|voter| !drain::is_draining(node, **voter))
        .count()
        * 2
        <= voters.len()
}

async fn demote_one(node: &ClusterState, group: &Group, due: &BTreeSet<NodeId>) {
    if let Some(id) = next_to_demote(&voters(group), due)
        && demote(group, id).await
    {
        tracing::warn!(
            group = group.name(),
            node = node.name_of(id),
            "demoted a dead voter to learner; if it will not return, remove it with `troupemq cluster forget`"
        );
    }
}

fn next_to_demote(voters: &BTreeSet<NodeId>, overdue: &BTreeSet<NodeId>) -> Option<NodeId> {
    voters
        .intersection(overdue)
        .next()
        .copied()
        .filter(|_| voters.len() > VOTERS_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_voters_always_remain() {
        let voters = |count| (1..=count).collect::<BTreeSet<NodeId>>();
        assert_eq!(next_to_demote(&voters(5), &[4, 5].into()), Some(4));
        assert_eq!(next_to_demote(&voters(4), &[4, 5].into()), Some(4));
        assert_eq!(next_to_demote(&voters(3), &[3].into()), None);
        assert_eq!(next_to_demote(&voters(5), &[6].into()), None, "a learner");
    }
}
