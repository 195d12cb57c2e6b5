//! Keeps the leader's lease across a restart of a follower.
//!
//! A leader assumes that no other node is elected for one lease period after a majority responded.
//! openraft keeps a follower's side of that promise only in memory. So for one period after its
//! start, a follower neither grants a vote nor asks for one.
//!
//! There are two exceptions. The leader itself may stand again, because it has then given up the
//! lease. And a leadership transfer proceeds, as it does under any lease. A delayed transfer cannot
//! depose a later leader that relies on its lease: that leader has committed an entry, which the
//! candidate lacks.

use crate::raft::rpc::Request;
use crate::raft::type_config::Vote;
use crate::replica::NodeId;

/// The lease that this replica may have granted before it started.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestartLease {
    leader: Option<NodeId>,
    /// Monotonic time.
    until_ms: u64,
}

impl RestartLease {
    pub fn new(own: NodeId, stored: Option<Vote>, until_ms: u64) -> Self {
        let leader = stored.filter(Vote::is_committed).map(|vote| vote.leader_id.node_id);
        Self { leader: leader.filter(|leader| *leader != own), until_ms }
    }

    /// Whether this request may neither be sent nor executed yet.
    pub fn blocks(&self, request: &Request, now_ms: u64) -> bool {
        let (Request::Vote(election) | Request::PreVote(election)) = request else { return false };
        now_ms < self.until_ms
            && !election.leadership_transfer
            && self.leader.is_some_and(|leader| leader != election.vote.leader_id.node_id)
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::VoteRequest;

    use super::*;

    const OWN: NodeId = 1;
    const LEADER: NodeId = 2;
    const OTHER: NodeId = 3;

    fn election(candidate: NodeId) -> VoteRequest<crate::raft::TypeConfig> {
        VoteRequest::new(Vote::new(8, candidate), None)
    }

    #[test]
    fn a_restarted_follower_elects_only_its_leader_until_the_lease_ends() {
        let lease = RestartLease::new(OWN, Some(Vote::new_committed(7, LEADER)), 1_200);
        for kind in [Request::Vote, Request::PreVote] {
            assert!(lease.blocks(&kind(election(OTHER)), 1_199));
            assert!(lease.blocks(&kind(election(OWN)), 1_199));
            assert!(!lease.blocks(&kind(election(OTHER)), 1_200));
            assert!(!lease.blocks(&kind(election(LEADER)), 0));
        }
        assert!(!lease.blocks(&Request::Vote(VoteRequest { leadership_transfer: true, ..election(OTHER) }), 0));
    }

    #[test]
    fn a_replica_that_followed_no_leader_votes_at_once() {
        for stored in [None, Some(Vote::new(7, LEADER)), Some(Vote::new_committed(7, OWN))] {
            assert!(!RestartLease::new(OWN, stored, 1_200).blocks(&Request::Vote(election(OTHER)), 0), "{stored:?}");
        }
    }
}
