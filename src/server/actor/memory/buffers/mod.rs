//! The memory for messages in transit and for in-memory queues. Each buffer has a `Share` of the
//! memory budget.

pub mod byte_budget;
pub(crate) mod payloads;
pub mod read_budget;
pub mod scale;
mod share;
mod socket_excess;

pub use share::Share;
