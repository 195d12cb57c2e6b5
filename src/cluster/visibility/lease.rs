//! Serving leases: a node reads from its clients only while a majority of the voters of `meta`
//! grants it one.
//!
//! Grants need no leader and no disk, so the loss of one node never ends the lease of another. A
//! grant counts from the request, so a slow reply shortens it, and a link that works in only one
//! direction yields none. The grantor honours it slightly longer than the holder uses it, to allow
//! for clock drift.
//!
//! Grantors also report for how long a node has held no grant of theirs. If these periods have a
//! common moment, and the other voters are no majority, that node had no lease at that moment.
//!
//! Nodes may know different voters. A grantor refuses a node that knows older voters than itself,
//! and reports count only from grantors that know no newer ones than the receiver. As in a Raft
//! election, the two majorities then have a common member. Grants for the previous voters may still
//! be valid after a change, so no report counts for one lease period.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::lease::VotersId;
use crate::replica::NodeId;

/// A period that is measured on another node's clock is shortened by this fraction.
pub(crate) const DRIFT_DIVISOR: u64 = 16;
/// Grants that ended this long ago are not tracked per node.
const TRACKED_MS: u64 = 60_000;

fn less_drift(ms: u64) -> u64 {
    ms - ms.div_ceil(DRIFT_DIVISOR)
}

/// The voters of `meta`: one set, or two during a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Voters {
    pub id: VotersId,
    pub sets: Vec<BTreeSet<NodeId>>,
}

impl Voters {
    /// The greatest value that a majority of each set reaches. 0 without voters.
    fn majority_value(&self, value: impl Fn(NodeId) -> u64) -> u64 {
        let of_set = |set: &BTreeSet<NodeId>| {
            let mut values: Vec<u64> = set.iter().map(|voter| value(*voter)).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.get(set.len() / 2).copied().unwrap_or(0)
        };
        self.sets.iter().map(of_set).min().unwrap_or(0)
    }

    /// Whether a majority of each set `agrees`.
    pub(crate) fn have_majority(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        self.majority_value(|voter| u64::from(agrees(voter))) > 0
    }

    /// Whether every majority of every set includes a voter that `refuses`.
    fn are_blocked(&self, refuses: impl Fn(NodeId) -> bool) -> bool {
        let is_blocked = |set: &BTreeSet<NodeId>| {
            set.iter().filter(|voter| !refuses(**voter)).count() * 2 <= set.len()
        };
        !self.sets.is_empty() && self.sets.iter().all(is_blocked)
    }
}

/// The grants that this node holds.
#[derive(Debug, Default)]
pub(crate) struct Held {
    until_ms: BTreeMap<NodeId, u64>,
}

impl Held {
    /// Records a grant for the request that was sent at `sent_ms`.
    pub(crate) fn record(&mut self, by: NodeId, sent_ms: u64, lease_ms: u64) {
        let until_ms = self.until_ms.entry(by).or_default();
        *until_ms = sent_ms.saturating_add(less_drift(lease_ms)).max(*until_ms);
    }

    /// The end of the lease.
    pub(crate) fn until_ms(&self, voters: &Voters) -> u64 {
        voters.majority_value(|voter| self.until_ms.get(&voter).copied().unwrap_or(0))
    }
}

/// The grants that this node has given.
#[derive(Debug)]
pub(crate) struct Given {
    until_ms: BTreeMap<NodeId, u64>,
    /// No other grant is valid after this time.
    others_until_ms: u64,
}

impl Given {
    /// The previous process may have given grants that are valid until this time.
    pub(crate) fn new(others_until_ms: u64) -> Self {
        Self {
            until_ms: BTreeMap::new(),
            others_until_ms,
        }
    }

    pub(crate) fn give(&mut self, to: NodeId, now_ms: u64, lease_ms: u64) {
        let others_until_ms = &mut self.others_until_ms;
        self.until_ms.retain(|_, until_ms| {
            let is_tracked = until_ms.saturating_add(TRACKED_MS) > now_ms;
            *others_until_ms = if is_tracked {
                *others_until_ms
            } else {
                (*until_ms).max(*others_until_ms)
            };
            is_tracked
        });
        self.until_ms.insert(to, now_ms.saturating_add(lease_ms));
    }

    /// The end of the last grant to this node.
    pub(crate) fn until_ms(&self, to: NodeId) -> u64 {
        self.until_ms
            .get(&to)
            .copied()
            .unwrap_or(self.others_until_ms)
    }

    /// For how long this node has held no grant. `None` if it may hold one.
    pub(crate) fn unleased_ms(&self, node: NodeId, now_ms: u64) -> Option<u64> {
        now_ms.checked_sub(self.until_ms(node)).filter(|ms| *ms > 0)
    }
}

/// Per grantor, a period on this node's clock in which one peer held no grant of it.
#[derive(Debug, Default)]
pub(crate) struct Gaps(BTreeMap<NodeId, (u64, u64)>);

impl Gaps {
    /// Records a report that was made between `asked_ms` and `answered_ms`.
    pub(crate) fn record(
        &mut self,
        grantor: NodeId,
        unleased_ms: u64,
        (asked_ms, answered_ms): (u64, u64),
    ) {
        let from_ms = answered_ms.saturating_sub(less_drift(unleased_ms));
        if from_ms <= asked_ms {
            self.0.insert(grantor, (from_ms, asked_ms));
        }
    }

    /// The latest moment at which the peer provably had no lease.
    pub(crate) fn lapsed_at_ms(&self, voters: &Voters) -> Option<u64> {
        let covers = |grantor, at_ms| {
            self.0
                .get(&grantor)
                .is_some_and(|(from_ms, to_ms)| (*from_ms..=*to_ms).contains(&at_ms))
        };
        self.0
            .values()
            .map(|(_, to_ms)| *to_ms)
            .filter(|at_ms| voters.are_blocked(|grantor| covers(grantor, *at_ms)))
            .max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(sets: &[&[NodeId]]) -> Voters {
        Voters {
            id: (1, 1),
            sets: sets
                .iter()
                .map(|set| set.iter().copied().collect())
                .collect(),
        }
    }

    #[test]
    fn a_lease_needs_a_majority_of_each_set_and_counts_from_the_request() {
        let mut held = Held::default();
        let three = voters(&[&[1, 2, 3]]);
        let joint = voters(&[&[1, 2, 3], &[1, 4, 5]]);
        held.record(1, 2_000, 800);
        assert_eq!(held.until_ms(&three), 0);
        held.record(2, 1_000, 800);
        held.record(2, 500, 800);
        assert_eq!((held.until_ms(&three), held.until_ms(&joint)), (1_750, 0));
        held.record(3, 1_100, 800);
        held.record(5, 900, 800);
        assert_eq!(
            (held.until_ms(&three), held.until_ms(&joint)),
            (1_850, 1_650)
        );
        assert_eq!(held.until_ms(&voters(&[&[1, 9]])), 0);
        assert_eq!(held.until_ms(&Voters::default()), 0);
    }

    #[test]
    fn a_grantor_honours_its_grants_and_those_of_its_previous_process() {
        let mut given = Given::new(800);
        assert_eq!(
            [800, 801].map(|now_ms| given.unleased_ms(2, now_ms)),
            [None, Some(1)]
        );
        given.give(2, 1_000, 800);
        assert_eq!(
            [1_800, 1_900].map(|now_ms| given.unleased_ms(2, now_ms)),
            [None, Some(100)]
        );
        given.give(3, 100_000, 800);
        assert_eq!((given.until_ms.len(), given.until_ms(2)), (1, 1_800));
    }

    #[test]
    fn a_lapse_is_proved_only_by_gaps_with_a_common_moment() {
        let three = voters(&[&[1, 2, 3]]);
        let mut gaps = Gaps::default();
        gaps.record(1, 160, (1_000, 1_000));
        assert_eq!(
            gaps.lapsed_at_ms(&three),
            None,
            "the other two are a majority"
        );
        assert_eq!(gaps.lapsed_at_ms(&voters(&[&[1, 3]])), Some(1_000));
        gaps.record(2, 16, (1_100, 1_110));
        assert_eq!(
            gaps.lapsed_at_ms(&three),
            None,
            "one grant may have followed the other"
        );
        gaps.record(2, 160, (1_100, 1_300));
        assert_eq!(
            gaps.lapsed_at_ms(&three),
            None,
            "the reply took longer than the gap"
        );
        gaps.record(2, 160, (1_100, 1_110));
        assert_eq!(gaps.lapsed_at_ms(&three), Some(1_000));
        assert_eq!(gaps.lapsed_at_ms(&voters(&[&[1, 2, 3], &[1, 3, 4]])), None);
    }
}
