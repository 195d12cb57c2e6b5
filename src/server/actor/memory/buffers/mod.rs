//! The memory for messages in transit and for in-memory queues. Each buffer has a `Share` of the
//! memory budget.

mod share;

pub use share::Share;
