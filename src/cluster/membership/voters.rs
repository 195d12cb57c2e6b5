//! Moves each group's votes to the nodes that `group::placement` chooses.
//!
//! A move has two steps, so that it never lowers the number of live voters. A chosen learner asks
//! for its promotion with a join request, which also tells the leader that its replica is not
//! empty. Once all chosen nodes vote, the leader demotes the others. Learners hold all data, so no
//! data moves.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::ChangeMembers;
use tokio::time::timeout;

use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::group::placement::{Candidates, VOTERS_MAX, placement};
use crate::leadership::drain;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::queries::voters;

use super::{CHANGE_TIMEOUT, POLL_INTERVAL, zones};

/// Demotes the surplus voters of the groups that this node leads.
pub(crate) async fn run(node: Arc<ClusterState>) {
    loop {
        sleep_aligned(POLL_INTERVAL).await;
        for group in node.groups.iter().filter(|group| group.view().leads) {
            if let Some(id) = surplus_voter(&node, group)
                && demote(group, id).await
            {
                tracing::info!(
                    group = group.name(),
                    node = node.name_of(id),
                    "demoted a voter to spread the voters over zones"
                );
            }
        }
    }
}

/// Whether `id`, which is known to be alive, is a learner that should vote. A vacancy is filled at
/// once, but a move waits until the zones are recorded.
pub(crate) fn is_to_be_promoted(node: &ClusterState, group: &Group, id: NodeId) -> bool {
    let voters = voters(group);
    !voters.contains(&id)
        && placement(group.index, &candidates(node, group, id)).contains(&id)
        && (voters.len() < VOTERS_MAX || zones::are_recorded(node))
}

/// Makes a voter a learner. Returns false if that failed or another change is in progress.
pub(crate) async fn demote(group: &Group, id: NodeId) -> bool {
    let Some(_change) = group.begin_change().filter(|_| !group.is_joint()) else {
        return false;
    };
    let demoted = timeout(
        CHANGE_TIMEOUT,
        group
            .raft
            .change_membership(ChangeMembers::RemoveVoters([id].into()), true),
    )
    .await;
    if let Ok(Err(error)) = &demoted {
        tracing::debug!(group = group.name(), %error, "demoting a voter failed");
    }
    matches!(demoted, Ok(Ok(_)))
}

fn surplus_voter(node: &ClusterState, group: &Group) -> Option<NodeId> {
    let candidates = candidates(node, group, node.id);
    let is_available = |id: NodeId| {
        !candidates.dead.contains(&id) && node.is_connected_to(id) && !drain::is_draining(node, id)
    };
    let surplus = next_surplus(
        &candidates.voters,
        &placement(group.index, &candidates),
        is_available,
    )?;
    debug_assert!(surplus != node.id, "placement keeps the leader");
    (node.has_supported_version() && zones::are_recorded(node)).then_some(surplus)
}

/// The next voter to demote, once all of `placed` vote. An available voter stays while another
/// voter is unavailable, because its demotion could cost the majority.
fn next_surplus(
    voters: &BTreeSet<NodeId>,
    placed: &BTreeSet<NodeId>,
    is_available: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let all_available = voters.iter().all(|id| is_available(*id));
    voters
        .difference(placed)
        .copied()
        .find(|id| all_available || !is_available(*id))
        .filter(|_| placed.is_subset(voters))
}

/// The voters and the live learners. `asking` counts as alive. The choice is that of this node as
/// the leader.
fn candidates(node: &ClusterState, group: &Group, asking: NodeId) -> Candidates {
    let membership = group.membership();
    let voters: BTreeSet<NodeId> = membership.voters().collect();
    let is_alive = |id: &NodeId| {
        if *id == asking {
            Some(true)
        } else {
            node.meta.member(*id).map(|member| member.alive)
        }
    };
    Candidates {
        members: membership
            .nodes()
            .map(|(&id, _)| id)
            .filter(|id| voters.contains(id) || is_alive(id) == Some(true))
            .collect(),
        dead: voters
            .iter()
            .copied()
            .filter(|id| is_alive(id) == Some(false))
            .collect(),
        leader: Some(node.id).filter(|own| voters.contains(own)),
        zones: node.meta.zones(),
        voters,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demotion_never_takes_a_vote_that_the_majority_may_need() {
        let voters: BTreeSet<NodeId> = (1..=6).collect();
        let surplus = |placed: [NodeId; 5], unavailable| {
            next_surplus(&voters, &placed.into(), |id| id != unavailable)
        };
        assert_eq!(surplus([1, 2, 3, 4, 6], 0), Some(5));
        assert_eq!(surplus([1, 2, 3, 4, 6], 5), Some(5));
        assert_eq!(
            surplus([1, 2, 3, 4, 6], 2),
            None,
            "another voter is unavailable"
        );
        assert_eq!(
            surplus([1, 2, 3, 6, 7], 0),
            None,
            "node 7 does not vote yet"
        );
    }
}
