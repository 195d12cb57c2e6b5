//! Inboxes, the message types of all actors, and the clock and transport interfaces.

#[doc(hidden)]
pub mod buffer_room;
pub mod byte_budget;
pub mod clock;
pub mod critical;
pub mod inbox;
pub(crate) mod member_backlog;
pub mod messages;
pub(crate) mod packed_targets;
pub mod patterns;
pub(crate) mod seq_set;
pub(crate) mod shared_in_flight;
mod socket_excess;
pub mod transport;
