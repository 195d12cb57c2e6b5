//! Command submission: sends this node's commands to the shard's leader and returns their outcomes.

mod notify;
pub mod pending;
pub mod proposer;
mod resend;
pub mod run;
pub mod sequence;
mod storm;
pub mod submitter;
pub mod waiter;

pub use proposer::Proposer;
pub use sequence::PublishSequence;
pub use submitter::Submitter;
