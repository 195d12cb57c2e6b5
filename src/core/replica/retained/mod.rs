//! The retained messages of a shard, searchable by Topic Filter.

mod claims;
mod copies;
pub(super) mod cursor;
mod store;
mod tree;
mod unconfirmed;
mod unretained;

pub use copies::COPY_UNUSED_MS;
pub use tree::{Matching, RetainedTree};
pub use unconfirmed::UnconfirmedValue;

pub(super) use claims::Claim;
pub(super) use copies::RetainedCopy;
pub(super) use store::RetainedStore;
