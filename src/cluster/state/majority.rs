//! Whether each group has a majority, as far as this node can tell.
//!
//! A leader without a majority keeps sending heartbeats, so its followers learn nothing from Raft.
//! A node therefore counts the voters that it reaches itself. Voters can also be reachable and not
//! acknowledge entries, so such a leader reports that to all nodes (`Control::NoMajority`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::env::clock::{monotonic_ms, sleep_aligned};
use crate::group::Group;
use crate::protocol::control::Control;
use crate::replica::NodeId;

use super::ClusterState;

/// A peer that is silent for this long does not count towards a reachable majority.
const UNREACHABLE_MS: u64 = 2_000;
const REPORT_INTERVAL: Duration = Duration::from_millis(300);
/// A report expires, in case the message that withdraws it is lost.
const REPORT_MAX_AGE_MS: u64 = 2_000;

/// The leader that last reported each group to be without a majority, and when.
#[derive(Default)]
pub(crate) struct LeaderReports(Mutex<BTreeMap<u16, (NodeId, u64)>>);

impl ClusterState {
    /// Whether this node had recent contact with a majority of the `meta` voters.
    pub(crate) fn reaches_majority(&self) -> bool {
        self.reaches_majority_of(self.meta_group())
    }

    /// The first group with whose majority this node had no recent contact. In a cluster of more
    /// than five nodes, the groups have different voters.
    pub(crate) fn group_without_majority(&self) -> Option<&Arc<Group>> {
        self.groups
            .iter()
            .find(|group| !self.reaches_majority_of(group))
    }

    /// Link state is not enough, because a cut link stays up for a while. During a membership
    /// change, both the old and the new voters need a majority.
    fn reaches_majority_of(&self, group: &Group) -> bool {
        let Some(transport) = &self.transport else {
            return true;
        };
        let is_recent = |peer| {
            transport.connected(peer)
                && transport
                    .silent_ms(peer)
                    .is_some_and(|silent| silent < UNREACHABLE_MS)
        };
        let has_majority = |voters: &BTreeSet<NodeId>| {
            voters.is_empty()
                || voters
                    .iter()
                    .filter(|voter| **voter == self.id || is_recent(**voter))
                    .count()
                    * 2
                    > voters.len()
        };
        group
            .membership()
            .membership()
            .get_joint_config()
            .iter()
            .all(has_majority)
    }

    /// Whether the group's leader reports that no majority responds to it.
    pub(crate) fn leader_lacks_majority(&self, group: &Group) -> bool {
        let report = self.leader_reports.0.lock().get(&group.index).copied();
        report.is_some_and(|(leader, at_ms)| {
            group.view().leader == Some(leader)
                && monotonic_ms().saturating_sub(at_ms) < REPORT_MAX_AGE_MS
        })
    }

    /// Handles `Control::NoMajority`, for the groups in which this node follows the sender.
    pub(crate) fn record_leader_report(&self, from: NodeId, groups: &[u16]) {
        let mut reports = self.leader_reports.0.lock();
        for group in self
            .groups
            .iter()
            .filter(|group| group.view().leader == Some(from))
        {
            if groups.contains(&group.index) {
                reports.insert(group.index, (from, monotonic_ms()));
            } else {
                reports.remove(&group.index);
            }
        }
    }
}

/// Reports the groups that this node leads without a majority, and withdraws the report afterwards.
pub(crate) async fn report_to_followers(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let mut previous: BTreeSet<(u16, u64)> = BTreeSet::new();
    let mut has_reported = false;
    loop {
        sleep_aligned(REPORT_INTERVAL).await;
        let views = node.groups.iter().map(|group| (group.index, group.view()));
        let lacking = views.filter(|(_, view)| view.leader == Some(node.id) && !view.reachable);
        let current: BTreeSet<(u16, u64)> =
            lacking.map(|(index, view)| (index, view.term)).collect();
        // A new leader has no acknowledgements yet, so it takes two checks in one term.
        let groups: Vec<u16> = previous
            .intersection(&current)
            .map(|(index, _)| *index)
            .collect();
        if has_reported || !groups.is_empty() {
            transport.broadcast_control(&Control::NoMajority {
                groups: groups.clone(),
            });
        }
        previous = current;
        has_reported = !groups.is_empty();
    }
}

#[cfg(test)]
#[path = "majority_test.rs"]
mod tests;
