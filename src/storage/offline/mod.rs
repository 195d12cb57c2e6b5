//! Commands that check and recover the data of a stopped node.

pub mod check;
pub mod lost_tail;
pub mod recover;
