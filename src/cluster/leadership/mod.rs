//! Moves Raft leadership: balancing, congestion, drain, transfer on request, and fast and early
//! election.

pub(crate) mod balancer;
pub(crate) mod congestion;
pub(crate) mod drain;
pub(crate) mod early_election;
pub(crate) mod fast_election;
mod successor;
pub(crate) mod transfer;
