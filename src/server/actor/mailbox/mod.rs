//! Inboxes, the message types of all actors, and the clock and transport interfaces.

pub mod clock;
pub mod critical;
pub mod inbox;
pub(crate) mod member_backlog;
pub mod messages;
pub(crate) mod packed_targets;
pub mod patterns;
pub(crate) mod seq_set;
pub(crate) mod shared_in_flight;
pub mod transport;

#[doc(hidden)]
pub use crate::actor::memory::buffers::byte_budget;
