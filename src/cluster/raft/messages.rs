//! The Raft messages that say less between nodes than openraft's types do. Their layout never
//! changes.

use openraft::raft::{AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};

use super::encoding;
use super::type_config::{LogId, TypeConfig, Vote};

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Election {
    #[serde(with = "encoding")]
    pub vote: Vote,
    #[serde(with = "encoding")]
    pub last_log_id: Option<LogId>,
    /// The voter disregards the lease of whichever leader it follows. A delayed transfer cannot
    /// depose a later leader that relies on its lease: that leader has committed an entry, which
    /// the candidate lacks.
    pub leadership_transfer: bool,
}

impl Election {
    pub(crate) fn new(vote: Vote, last_log_id: Option<LogId>) -> Self {
        Self {
            vote,
            last_log_id,
            leadership_transfer: false,
        }
    }

    /// Whether this voter would grant its vote if no leader had a lease.
    pub(crate) fn wins_without_lease(&self, voter: &VoteResponse<TypeConfig>) -> bool {
        self.vote.leader_id.term > voter.vote.leader_id.term
            && self.last_log_id >= voter.last_log_id
    }
}

impl From<VoteRequest<TypeConfig>> for Election {
    fn from(
        VoteRequest {
            vote,
            last_log_id,
            leadership_transfer_from,
        }: VoteRequest<TypeConfig>,
    ) -> Self {
        Self {
            vote,
            last_log_id,
            leadership_transfer: leadership_transfer_from.is_some(),
        }
    }
}

/// The response to an append. The leader knows the positions from its request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// No release sends this.
    PartialSuccess(#[serde(with = "encoding")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "encoding")] Vote),
}

impl AppendResponse {
    /// The result of appending the entries after `previous`, through `last`. `None` if this cannot
    /// answer that request.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(matched) => {
                (previous..=last).contains(&matched).then_some(Ok(matched))
            }
            Self::Conflict => {
                previous.map(|log_id| Err(AppendError::Conflict { log_id, hint: None }))
            }
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            // A follower takes all entries of a request or none.
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new(Vote::new(1, 1).leader_id, index)
    }

    #[test]
    fn the_leader_restores_the_result_of_an_append_from_its_request() {
        let conflict = AppendError::Conflict {
            log_id: id(3),
            hint: None,
        };
        for result in [
            Ok(Some(id(5))),
            Err(conflict),
            Err(AppendError::HigherVote(Vote::new(2, 2))),
        ] {
            assert_eq!(
                AppendResponse::from(result.clone()).into_result(Some(id(3)), Some(id(5))),
                Some(result)
            );
        }
    }

    #[test]
    fn a_response_that_does_not_fit_the_request_is_refused() {
        assert_eq!(
            AppendResponse::Conflict.into_result(None, Some(id(5))),
            None
        );
        assert_eq!(
            AppendResponse::PartialSuccess(Some(id(6))).into_result(None, Some(id(5))),
            None
        );
    }
}
