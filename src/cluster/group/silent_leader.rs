//! A replica's part in an early election: it asks for votes, and grants them, once the leader's
//! node is silent. See `leadership::early_election`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::storage::RaftLogStorage;

use crate::raft::messages::Election;
use crate::raft::rpc::{Request, Response, execute};
use crate::raft::type_config::{Vote, Voters};
use crate::replica::NodeId;

use super::Group;

impl Group {
    /// The silence that ends this leader's short lease. `None` if it relies on its whole Raft
    /// lease, as the leader of `meta` does.
    fn short_lease_ms(&self, leader: NodeId) -> Option<u64> {
        let keeps_to_it = self.transport.as_ref()?.has_met(leader);
        self.short_lease
            .as_ref()
            .filter(|_| keeps_to_it)
            .map(|lease| lease.silence_ms)
    }

    /// For how long the leader has been silent beyond its lease. `None` if the lease may be valid.
    pub(crate) fn overdue_ms(&self, leader: NodeId) -> Option<u64> {
        let silent_ms = self.transport.as_ref()?.observed_silence_ms(leader);
        silent_ms.checked_sub(self.short_lease_ms(leader).unwrap_or(self.lease_ms))
    }

    /// Whether this vote is for a leader whose short lease has ended.
    fn is_released_from(&self, vote: &Vote) -> bool {
        let leader = vote.leader_id.node_id;
        vote.is_committed()
            && self.short_lease_ms(leader).is_some()
            && self.overdue_ms(leader).is_some()
    }

    /// The current vote. The metrics show it only once it is flushed.
    pub(super) async fn current_vote(&self) -> Option<Vote> {
        self.raft
            .with_raft_state(|state| *state.vote_ref())
            .await
            .ok()
    }

    /// Executes a request. Votes and pre-votes disregard the Raft lease of a leader whose short
    /// lease has ended.
    pub(super) async fn execute_with_short_lease(
        &self,
        from: NodeId,
        request: Request,
    ) -> Response {
        let run = |request| execute(&self.raft, &self.transfers, from, request);
        match request {
            Request::Append(_) if self.deposing.try_read().is_err() => {
                Response::Refused("this replica is voting to replace a silent leader".to_owned())
            }
            Request::PreVote(election) => {
                let mut response = run(Request::PreVote(election)).await;
                if let Response::Vote(own) = &mut response
                    && self.is_released_from(&own.vote)
                {
                    own.vote_granted |= election.wins_without_lease(own);
                }
                response
            }
            Request::Vote(mut election) if self.is_released_from(&self.metrics().vote) => {
                let _deposing = self.deposing.write().await;
                // openraft disregards the lease in a leadership transfer.
                election.leadership_transfer |= self
                    .current_vote()
                    .await
                    .is_some_and(|vote| self.is_released_from(&vote));
                run(Request::Vote(election)).await
            }
            request => run(request).await,
        }
    }

    /// Stands for election if a majority would vote for this replica instead of the silent leader.
    /// Returns whether it did.
    pub(crate) async fn stand_against(&self, leader: NodeId) -> bool {
        let Some(vote) = self.current_vote().await else {
            return false;
        };
        let Ok(log) = self.log.clone().get_log_state().await else {
            return false;
        };
        let election = Election::new(
            Vote::new(vote.leader_id.term + 1, self.node),
            log.last_log_id,
        );
        if !vote.is_committed()
            || vote.leader_id.node_id != leader
            || !self.wins_pre_vote(election, leader).await
        {
            return false;
        }
        let _deposing = self.deposing.write().await;
        if self.current_vote().await != Some(vote) || self.overdue_ms(leader).is_none() {
            return false;
        }
        // Without a short lease, openraft's own pre-vote checks the Raft lease once more.
        let pre_vote = self.short_lease_ms(leader).is_none();
        self.raft.trigger().elect(pre_vote).await.is_ok()
    }

    /// Asks the voters other than the leader. openraft's pre-vote would wait for the Raft lease.
    async fn wins_pre_vote(&self, election: Election, leader: NodeId) -> bool {
        let request = Request::PreVote(election);
        let Some(transport) = &self.transport else {
            return false;
        };
        if !self.may_vote() {
            return false;
        }
        let membership = self.membership();
        let ask = |voter: NodeId| {
            let call = transport.call(
                voter,
                self.index,
                request.clone(),
                Duration::from_millis(self.lease_ms),
            );
            async move { (voter, call.await) }
        };
        let mut answers: FuturesUnordered<_> = membership
            .voters()
            .filter(|voter| ![self.node, leader].contains(voter))
            .map(ask)
            .collect();
        let mut granted = BTreeSet::from([self.node]);
        while let Some((voter, answer)) = answers.next().await {
            if matches!(answer, Ok(Response::Vote(response)) if response.vote_granted) {
                granted.insert(voter);
            }
            let is_majority = |voters: &BTreeSet<NodeId>| {
                voters.intersection(&granted).count() * 2 > voters.len()
            };
            if membership
                .membership()
                .get_joint_config()
                .iter()
                .all(is_majority)
            {
                return true;
            }
        }
        false
    }
}
