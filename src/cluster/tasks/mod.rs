//! Periodic work: expiry ticks, compaction and visibility.

pub(crate) mod compaction;
pub(crate) mod heartbeats;
pub(crate) mod repair;
pub(crate) mod scrub;
pub(crate) mod shard_tick;
pub(crate) mod visibility;
