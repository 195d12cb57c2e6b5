//! Command submission: sends this node's commands to the shard's leader and returns their outcomes.

mod notify;
pub(crate) mod pacing;
pub(crate) mod pending;
pub(crate) mod proposer;
mod resend;
pub(crate) mod run;
pub(crate) mod sequence;
pub(crate) mod submitter;
pub(crate) mod waiter;

pub(crate) use proposer::Proposer;
pub use sequence::PublishSequence;
pub(crate) use submitter::Submitter;
