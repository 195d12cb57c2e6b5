//! Command submission: sends this node's commands to the shard's leader and returns their outcomes.

mod notify;
pub mod pacing;
pub mod pending;
pub mod proposer;
mod resend;
pub mod run;
pub mod sequence;
pub mod submitter;
pub mod waiter;

pub use proposer::Proposer;
pub use sequence::PublishSequence;
pub use submitter::Submitter;
