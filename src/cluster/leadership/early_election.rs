//! Early election: replaces a silent leader as soon as its lease ends, without an election timeout.
//!
//! A leader is silent if no link has delivered anything from its node, not even a ping, while this
//! node was running. A busy leader whose heartbeats are late is not silent. The lease is the short
//! one for a shard (`group::short_lease`), and the Raft lease for `meta`.
//!
//! The voters stand in a fixed order, so that votes rarely split. Each first asks for pre-votes,
//! and every voter judges the silence for itself. So one broken link causes no election. If no
//! early election succeeds, Raft's election timeout applies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::env::clock::{TICK, monotonic_ms, sleep_aligned};
use crate::group::Group;
use crate::group::placement::preferred_leader;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;

use super::drain;

/// Interval of checks while a leader has missed a ping. Otherwise they run once per tick.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before the next voter in the order stands too.
const STAGGER_MS: u64 = 75;

pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let mut attempts: BTreeMap<u16, JoinHandle<()>> = BTreeMap::new();
    loop {
        let has_missed_ping =
            |leader| Duration::from_millis(transport.observed_silence_ms(leader)) >= TICK * 2;
        let mut leaders = node.groups.iter().filter_map(|group| group.view().leader);
        let is_alert = leaders.any(has_missed_ping);
        sleep_aligned(if is_alert { POLL_INTERVAL } else { TICK }).await;
        transport.pauses.tick(monotonic_ms());
        attempts.retain(|_, attempt| !attempt.is_finished());
        for group in &node.groups {
            if let Some(leader) = leader_to_replace(&node, group) {
                attempts.entry(group.index).or_insert_with(|| {
                    tokio::spawn(stand(Arc::clone(group), leader, node.name_of(leader)))
                });
            }
        }
    }
}

async fn stand(group: Arc<Group>, leader: NodeId, name: String) {
    if group.stand_against(leader).await {
        tracing::info!(
            group = group.name(),
            leader = name,
            "the leader is silent; standing for election"
        );
    }
}

/// The group's leader, if it is silent and it is this node's turn to stand.
fn leader_to_replace(node: &ClusterState, group: &Group) -> Option<NodeId> {
    let leader = group.view().leader?;
    let overdue_ms = group.overdue_ms(leader)?;
    let may_lead = |voter: &NodeId| *voter != leader && !drain::is_draining(node, *voter);
    let order = candidates(
        group.index,
        &group.membership().voters().filter(may_lead).collect(),
    );
    let (turn, _) = (0..).zip(order).find(|(_, voter)| *voter == node.id)?;
    (overdue_ms >= turn * STAGGER_MS).then_some(leader)
}

/// The order in which the voters stand: the preferred leader first.
fn candidates(group: u16, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let preferred = preferred_leader(group, voters);
    let mut candidates: Vec<NodeId> = voters.iter().copied().collect();
    candidates.sort_by_key(|&voter| Some(voter) != preferred);
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preferred_leader_stands_first() {
        assert_eq!(candidates(2, &[2, 3, 4, 5].into()), [4, 2, 3, 5]);
    }
}
