//! What a node knows about refills: its own wait, and the peers that have empty or damaged
//! replicas.

use std::collections::BTreeMap;

use crate::replica::NodeId;

/// Nodes repeat their claims twice per second. An older one has ended.
const CLAIM_MS: u64 = 2_000;
/// The claim of an empty replica lasts longer, because its node restarts when it has given up its
/// data.
const EMPTY_CLAIM_MS: u64 = 15_000;

/// The groups that a peer named last, and the monotonic time of that.
type Claims = BTreeMap<NodeId, (Vec<u16>, u64)>;

/// A leader's read of its whole copy of a group, before a damaged peer may give up its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyCheck {
    Running,
    Passed,
    Failed { retry_at_ms: u64 },
}

#[derive(Debug, Default)]
pub(crate) struct Refills {
    /// By peer and group, with the peer's process.
    copy_checks: BTreeMap<(NodeId, u16), (u64, CopyCheck)>,
    /// Replicas without a vote, which include those in quarantine.
    empty: Claims,
    damaged: Claims,
    /// When the leader of each group in quarantine last showed that it does without this node.
    released: BTreeMap<u16, u64>,
    /// What this node's damaged data waits for.
    pub waiting_for: Option<String>,
}

impl Refills {
    pub(crate) fn record_empty(&mut self, peer: NodeId, groups: Vec<u16>, now_ms: u64) {
        self.empty
            .retain(|_, (_, at_ms)| now_ms < *at_ms + EMPTY_CLAIM_MS);
        self.empty.insert(peer, (groups, now_ms));
    }

    pub(crate) fn record_damaged(&mut self, peer: NodeId, groups: Vec<u16>, now_ms: u64) {
        self.damaged
            .retain(|_, (_, at_ms)| now_ms < *at_ms + CLAIM_MS);
        self.damaged.insert(peer, (groups, now_ms));
    }

    pub(crate) fn is_damaged(&self, peer: NodeId, group: u16, now_ms: u64) -> bool {
        claimants(&self.damaged, group, now_ms, CLAIM_MS).any(|claimant| claimant == peer)
    }

    /// Whether a peer still reports a replica without a vote.
    pub(crate) fn is_empty(&self, peer: NodeId, now_ms: u64) -> bool {
        self.empty
            .get(&peer)
            .is_some_and(|(groups, at_ms)| !groups.is_empty() && now_ms < at_ms + CLAIM_MS)
    }

    /// The check for this process of a peer. A new one is due at once.
    pub(crate) fn copy_check(&mut self, peer: NodeId, process: u64, group: u16) -> &mut CopyCheck {
        let due = (process, CopyCheck::Failed { retry_at_ms: 0 });
        let known = self.copy_checks.entry((peer, group)).or_insert(due);
        if known.0 != process {
            *known = due;
        }
        &mut known.1
    }

    pub(crate) fn record_release(&mut self, group: u16, now_ms: u64) {
        self.released.insert(group, now_ms);
    }

    pub(crate) fn is_released(&self, group: u16, now_ms: u64) -> bool {
        self.released
            .get(&group)
            .is_some_and(|at_ms| now_ms < at_ms + CLAIM_MS)
    }

    /// A peer whose replica of the group has no vote.
    pub(crate) fn empty_peer(&self, group: u16, now_ms: u64) -> Option<NodeId> {
        claimants(&self.empty, group, now_ms, EMPTY_CLAIM_MS).next()
    }

    /// A peer that is being refilled in the group, or whose turn comes first because its id is
    /// lower.
    pub(crate) fn peer_ahead(&self, own: NodeId, group: u16, now_ms: u64) -> Option<NodeId> {
        let damaged: Vec<NodeId> = claimants(&self.damaged, group, now_ms, CLAIM_MS).collect();
        let refilling = claimants(&self.empty, group, now_ms, EMPTY_CLAIM_MS)
            .find(|peer| !damaged.contains(peer));
        refilling.or_else(|| damaged.into_iter().find(|peer| *peer < own))
    }
}

fn claimants(
    claims: &Claims,
    group: u16,
    now_ms: u64,
    age_ms_max: u64,
) -> impl Iterator<Item = NodeId> {
    let current = claims
        .iter()
        .filter(move |(_, (groups, at_ms))| now_ms < at_ms + age_ms_max && groups.contains(&group));
    current.map(|(peer, _)| *peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_damaged_nodes_the_lower_id_goes_first_and_a_refill_goes_before_both() {
        let mut refills = Refills::default();
        refills.record_empty(5, vec![1], 0);
        refills.record_damaged(5, vec![1], 0);
        assert_eq!(
            [
                refills.peer_ahead(4, 1, 0),
                refills.peer_ahead(6, 1, 0),
                refills.peer_ahead(6, 2, 0)
            ],
            [None, Some(5), None]
        );
        refills.record_damaged(5, Vec::new(), 100);
        assert_eq!(
            refills.peer_ahead(4, 1, 10_000),
            Some(5),
            "it has given up its data, and restarts"
        );
        assert_eq!(
            refills.peer_ahead(4, 1, EMPTY_CLAIM_MS),
            None,
            "it has not come back"
        );
        refills.record_empty(5, Vec::new(), 200);
        assert_eq!(
            (refills.peer_ahead(6, 1, 200), refills.empty_peer(1, 200)),
            (None, None),
            "it votes again"
        );
    }

    #[test]
    fn only_a_recent_release_counts() {
        let mut refills = Refills::default();
        refills.record_release(1, 0);
        assert!(
            refills.is_released(1, 0)
                && !refills.is_released(2, 0)
                && !refills.is_released(1, CLAIM_MS)
        );
    }
}
