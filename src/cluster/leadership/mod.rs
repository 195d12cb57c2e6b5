//! Moves Raft leadership: balancing, drain, transfer on request, and fast election.

pub mod balancer;
pub mod drain;
pub mod fast_election;
pub mod transfer;
