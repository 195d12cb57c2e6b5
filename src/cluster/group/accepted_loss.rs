//! Keeps the replicas equal after an operator accepted a loss of data.
//!
//! Raft assumes that a majority holds every committed entry. After a loss, two replicas could elect
//! a leader that lacks entries which a third has applied, and that replica cannot undo them. So a
//! replica whose loss is accepted asks its peers for their logs, and supports no candidate with a
//! shorter one. A replica that was unreachable meanwhile stops if the leader contradicts its state.

use std::time::Duration;

use futures_util::future::join_all;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use openraft::storage::RaftLogStorage;
use parking_lot::Mutex;

use crate::raft::TypeConfig;
use crate::raft::messages::Election;
use crate::raft::rpc::{Request, Response};
use crate::raft::type_config::{LogId, Vote, Voters};
use crate::replica::NodeId;

use super::Group;

/// No election has this term, so a pre-vote with it only asks for the log.
const INQUIRY_TERM: u64 = 0;

/// The peer with the longest log, if that is longer than this replica's. It is known from the
/// acceptance of a loss until the group has a leader.
#[derive(Default)]
pub(crate) struct LongerLog(Mutex<Option<(LogId, NodeId)>>);

impl LongerLog {
    /// Whether this request may neither be sent nor executed.
    pub(crate) fn blocks(&self, request: &Request) -> bool {
        let (Request::Vote(election) | Request::PreVote(election)) = request else {
            return false;
        };
        self.0
            .lock()
            .is_some_and(|(longest, _)| election.last_log_id < Some(longest))
    }
}

impl Group {
    /// The name of the peer whose longer log this replica waits for.
    pub(crate) fn longer_log_holder(&self) -> Option<String> {
        let (_, peer) = (*self.longer_log.0.lock())?;
        self.transport.as_ref()?.name_of(peer)
    }

    pub(crate) fn forget_longer_log(&self) {
        *self.longer_log.0.lock() = None;
    }

    /// Asks the reachable voters for their logs.
    pub(crate) async fn find_longer_log(&self) {
        let Some(transport) = &self.transport else {
            return;
        };
        let ask = |peer: NodeId| async move {
            let inquiry = Request::PreVote(Election::new(Vote::new(INQUIRY_TERM, self.node), None));
            match transport
                .call(
                    peer,
                    self.index,
                    inquiry,
                    Duration::from_millis(self.lease_ms),
                )
                .await
            {
                Ok(Response::Vote(response)) => Some((response.last_log_id?, peer)),
                _ => None,
            }
        };
        let peers = transport.peer_ids().into_iter();
        let answers = join_all(peers.filter(|peer| transport.connected(*peer)).map(ask));
        let longest = answers.await.into_iter().flatten().max();
        let own = self.last_log_id().await;
        *self.longer_log.0.lock() = longest.filter(|(longest, _)| Some(*longest) > own);
    }

    /// Answers `find_longer_log`. A learner or a replica without its copy names no log, because it
    /// does not stand for election.
    pub(super) async fn answer_inquiry(&self, request: &Request) -> Option<Response> {
        if !matches!(request, Request::PreVote(election) if election.vote.leader_id.term == INQUIRY_TERM)
        {
            return None;
        }
        let metrics = self.metrics();
        let is_voter = metrics
            .membership_config
            .voters()
            .any(|voter| voter == self.node);
        let last_log_id = self
            .last_log_id()
            .await
            .filter(|_| is_voter && !self.needs_snapshot());
        Some(Response::Vote(VoteResponse::new(
            metrics.vote,
            last_log_id,
            false,
        )))
    }

    pub(crate) async fn last_log_id(&self) -> Option<LogId> {
        let stored = self
            .log
            .clone()
            .get_log_state()
            .await
            .ok()
            .and_then(|state| state.last_log_id);
        stored.max(self.applied.last_applied())
    }

    /// Whether a current leader has replaced entries that this replica has applied. The replica
    /// then fails. `membership::divergence` finds that earlier, unless a node runs an older release.
    pub(super) async fn has_diverged(&self, request: &Request) -> bool {
        if let Request::Append(append) = request
            && self.applied.last_applied().is_some_and(|applied| contradicts(append, applied))
            // A deposed leader may hold entries that were never committed.
            && self.current_vote().await.is_some_and(|vote| vote.leader_id <= append.vote.leader_id)
        {
            self.fail_as_diverged();
        }
        self.divergence.get().is_some()
    }

    /// Makes the replica refuse all calls and report a failure, which stops the node.
    pub(crate) fn fail_as_diverged(&self) {
        self.divergence.get_or_init(|| {
            format!(
                "this node holds acknowledged data of group {} that the cluster lacks: the other nodes went on without it, \
                 after one of them returned with older data or an operator accepted a loss; this data directory may be the \
                 only copy; to rejoin without that data, run `troupemq storage recover --yes` here, which sets it aside, \
                 and start the node again",
                self.name()
            )
        });
    }
}

fn contradicts(append: &AppendEntriesRequest<TypeConfig>, applied: LogId) -> bool {
    let sent = append
        .prev_log_id
        .into_iter()
        .chain(append.entries.iter().map(|entry| entry.log_id));
    sent.take_while(|id| id.index() <= applied.index())
        .any(|id| id > applied || (id.index() == applied.index() && id != applied))
}
