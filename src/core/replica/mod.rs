//! The replicated state machines of a shard and of the `meta` group.
//!
//! `State::apply` is deterministic, so every node that applies the same log holds the same state.
//! It cannot fail, and it uses no clock or randomness: the leader stamps each proposal with the
//! time. No result depends on the iteration order of a hash table.

#![warn(clippy::wildcard_enum_match_arm)]

mod apply;
mod assigned;
pub mod backup;
mod changes;
pub mod channel;
pub mod command;
mod connect;
pub mod consumer;
mod digest;
mod dirty;
mod discard;
mod ending;
mod enqueue;
pub mod event;
mod expiry;
#[cfg(any(test, feature = "fuzzing"))]
#[allow(clippy::cast_possible_truncation, clippy::panic, reason = "test code, also built for the fuzzer")]
pub mod fuzz;
mod group;
pub mod ids;
pub mod large_payload;
mod limits;
mod loaded;
pub mod meta;
pub mod on_disk;
mod outbox;
mod payload_store;
mod qos2;
pub mod queue_read;
mod record;
mod record_key;
mod report;
mod retain;
pub mod retained;
pub mod retained_cursor;
pub mod session;
mod sessions;
mod sharing;
pub mod slot;
pub mod state;
mod stored_queue;
mod subscribe;
pub mod time;

#[cfg(test)]
mod apply_test;
#[cfg(test)]
mod assigned_test;
#[cfg(test)]
mod changes_test;
#[cfg(test)]
mod connect_test;
#[cfg(test)]
mod consumer_test;
#[cfg(test)]
mod large_payload_test;
#[cfg(test)]
mod limits_test;
#[cfg(test)]
mod on_disk_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod queue_test;
#[cfg(test)]
mod record_test;
#[cfg(test)]
mod sharing_test;
#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code))]
#[allow(clippy::unwrap_used, reason = "test code, also built for the fuzzer")]
mod testing;

pub use command::{Batch, Command, ConnectCommand, Proposal, Target};
pub use dirty::Unwritten;
pub use event::{Event, OutboxEvent, Outcome, Position};
pub use expiry::ExpiryBatch;
pub use ids::{ConnectionRef, Incarnation, NodeId, ShardId};
pub use limits::StoredLimits;
pub use on_disk::{ReadError, StoredRecords};
pub use queue_read::{Fetch, Found, QueueRead};
pub use record_key::is_queue_entry;
pub use report::CONTENT_OMITTED;
pub use state::State;
pub use stored_queue::IN_FLIGHT_MAX;

#[doc(hidden)]
pub use crate::compat::{body, cold, look, look::Look};
