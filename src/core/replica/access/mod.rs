//! The access table: the cluster's users, roles, revoked certificates and bans, as texts by key.
//!
//! `session::auth::built_in` defines the keys and the texts, except those of bans. One shard holds
//! the whole table, so that an import takes effect with one command.

mod command;
mod table;
#[cfg(test)]
mod table_test;

pub use command::AccessCommand;
pub(crate) use table::Import;
pub use table::{AccessChanges, AccessTable};

use crate::replica::ids::ShardId;

/// The shard that holds the table.
pub const SHARD: ShardId = ShardId(0);

/// The start of the keys of bans. A backup has other items for them, so it omits these records.
pub const BANS: &str = "ban/";
