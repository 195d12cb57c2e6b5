//! Finds the receivers of a message. Each node holds all subscriptions of the cluster and matches
//! locally.
//!
//! Each shard's apply path writes the table and every publisher reads it, under short locks.

pub mod affinity;
mod client_filters;
mod collect;
mod connected;
mod filter_index;
mod filter_node;
pub(crate) mod footprint;
mod group_list;
mod last_members;
mod route;
mod small_set;
mod sorted_filters;
pub mod table;
mod trie;

pub use client_filters::filter_weight;
pub use collect::{COPIES_MAX, ClientMatch, GroupMatch, Matches, merge_copies};
pub use connected::{ConnectedMembers, SeenMembers};
pub use filter_index::FilterIndex;
pub use route::{ClientRoute, RouteState};
pub use sorted_filters::matching_filters;
pub use table::{Member, Table};
