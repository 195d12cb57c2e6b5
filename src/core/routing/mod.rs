//! Finds the receivers of a message. Each node holds all subscriptions of the cluster and matches
//! locally.
//!
//! Each shard's apply path writes the table and every publisher reads it, under short locks.

#[doc(hidden)]
pub mod affinity;
mod collect;
mod filter_node;
mod last_members;
mod route;
mod small_set;
pub mod table;
mod trie;

pub use collect::{ClientMatch, GroupMatch, Matches};
pub use route::{ClientRoute, RouteState};
pub use table::{Member, Table};
