//! Decides which leader an empty replica may follow.
//!
//! An empty replica has forgotten its term. A deposed leader that was paused could form a majority
//! with it in an old term, and entries that a newer leader committed with this replica's help would
//! be lost. So the replica accepts nothing from a leader until a majority of the other voters, as
//! that leader knows them, have reported their votes to this process (`Control::LeaderIds`), and
//! none is for a higher leader id.
//!
//! A newer leader was elected by a majority, so any majority of the other voters includes one that
//! knows its id. Empty replicas report nothing.

use std::collections::BTreeMap;

use crate::protocol::control::LeaderId;
use crate::replica::NodeId;

/// A peer's report on a group: the leader id of its vote, and its voter sets. A decision needs a
/// majority of each set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TermReport {
    pub leader: LeaderId,
    pub voters: Vec<Vec<NodeId>>,
}

/// The reports that this process has received for one group.
#[derive(Debug, Default)]
pub(crate) struct TermReports {
    of: BTreeMap<NodeId, TermReport>,
}

impl TermReports {
    pub(crate) fn record(&mut self, by: NodeId, report: TermReport) {
        let known = self.of.entry(by).or_default();
        // An older report may arrive later over another route.
        let leader = known.leader.max(report.leader);
        *known = TermReport {
            leader,
            voters: report.voters,
        };
    }

    /// Whether any peer has reported.
    pub(crate) fn is_any(&self) -> bool {
        !self.of.is_empty()
    }

    /// Whether `leader` has reported a vote for itself, and `own` may follow it in that term.
    pub(crate) fn confirm(&self, own: NodeId, leader: NodeId) -> bool {
        self.of.get(&leader).is_some_and(|report| {
            report.leader.node == leader && self.may_follow(own, leader, report.leader.term)
        })
    }

    /// Whether the empty replica `own` may accept data from this leader.
    pub(crate) fn may_follow(&self, own: NodeId, leader: NodeId, term: u64) -> bool {
        let Some(report) = self.of.get(&leader) else {
            return false;
        };
        let enough = |voters: &Vec<NodeId>| {
            let others = voters.iter().filter(|voter| **voter != own);
            let reported = others
                .clone()
                .filter(|voter| self.of.contains_key(voter))
                .count();
            reported * 2 > others.count()
        };
        report.voters.iter().all(enough)
            && self
                .of
                .values()
                .all(|report| report.leader <= LeaderId { term, node: leader })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(term: u64, voters: &[NodeId]) -> TermReport {
        TermReport {
            leader: LeaderId { term, node: 0 },
            voters: vec![voters.to_vec()],
        }
    }

    #[test]
    fn only_the_later_of_two_leaders_in_one_term_is_followed() {
        let own = 3;
        let deposed = 1;
        let later = 2;
        let voted_for = |node| TermReport {
            leader: LeaderId { term: 7, node },
            voters: vec![vec![1, 2, 3]],
        };
        let mut term_reports = TermReports::default();
        term_reports.record(deposed, voted_for(deposed));
        term_reports.record(later, voted_for(later));
        assert!(!term_reports.may_follow(own, deposed, 7));
        assert!(term_reports.may_follow(own, later, 7));
        term_reports.record(later, voted_for(deposed));
        assert!(
            !term_reports.may_follow(own, deposed, 7),
            "a delayed report changes nothing"
        );
        assert!(term_reports.may_follow(own, deposed, 8));
    }

    #[test]
    fn a_leader_that_was_stopped_gets_no_help_from_an_empty_replica() {
        let own = 3;
        let paused = 1;
        let newer = 2;
        let mut term_reports = TermReports::default();
        assert!(!term_reports.may_follow(own, paused, 3), "nobody told");
        term_reports.record(paused, report(3, &[1, 2, 3]));
        assert!(
            !term_reports.may_follow(own, paused, 3),
            "the other may know of a newer term"
        );
        term_reports.record(newer, report(4, &[1, 2, 3]));
        assert!(!term_reports.may_follow(own, paused, 3));
        assert!(term_reports.may_follow(own, newer, 4));
        term_reports.record(newer, report(2, &[1, 2, 3]));
        assert!(!term_reports.may_follow(own, paused, 3), "terms never sink");
        assert!(term_reports.may_follow(own, paused, 5), "elected anew");
    }

    #[test]
    fn enough_other_voters_must_report_their_term() {
        let cases: [(&[NodeId], &[NodeId], bool); 8] = [
            (&[1, 9], &[1], true),
            (&[1, 2, 9], &[1], false),
            (&[1, 2, 9], &[1, 2], true),
            (&[1, 2, 9], &[1, 5, 6], false),
            (&[1, 2, 3, 4, 9], &[1, 2], false),
            (&[1, 2, 3, 4, 9], &[1, 2, 4], true),
            // The empty replica is not a voter, so any leader has such a majority.
            (&[1, 2, 3], &[1, 2], true),
            (&[1, 2, 3], &[1], false),
        ];
        for (voters, reported_by, expected) in cases {
            let mut term_reports = TermReports::default();
            reported_by
                .iter()
                .for_each(|by| term_reports.record(*by, report(7, voters)));
            assert_eq!(
                term_reports.may_follow(9, 1, 7),
                expected,
                "{voters:?} {reported_by:?}"
            );
        }
    }

    #[test]
    fn each_set_of_a_change_under_way_counts() {
        let mut term_reports = TermReports::default();
        let both = |term| TermReport {
            leader: LeaderId { term, node: 0 },
            voters: vec![vec![1, 2, 9], vec![1, 4, 9]],
        };
        term_reports.record(1, both(7));
        term_reports.record(2, both(7));
        assert!(!term_reports.may_follow(9, 1, 7));
        term_reports.record(4, both(7));
        assert!(term_reports.may_follow(9, 1, 7));
    }
}
