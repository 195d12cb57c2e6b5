//! The retained messages of a shard, searchable by Topic Filter.

mod claims;
pub(super) mod cursor;
mod store;
mod tree;
mod unconfirmed;

pub use tree::{Matching, RetainedTree};
#[doc(hidden)]
pub use unconfirmed::UnconfirmedValue;

pub(super) use claims::Claim;
pub(super) use store::RetainedStore;
