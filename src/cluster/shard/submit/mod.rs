//! Submission: a command's way from this node to the shard's leader, and its outcome's way back.

mod notify;
pub mod pending;
pub mod proposer;
pub mod sequence;
pub mod submitter;

pub use proposer::Proposer;
pub use sequence::PublishSequence;
pub use submitter::Submitter;
