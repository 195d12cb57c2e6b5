//! Commands that check and recover the data of a stopped node.

pub mod check;
pub mod recover;
