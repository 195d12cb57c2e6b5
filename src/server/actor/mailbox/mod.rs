//! Inboxes, the message types of all actors, and the clock and transport interfaces.

pub mod byte_budget;
pub mod clock;
pub mod critical;
pub mod inbox;
pub(crate) mod member_backlog;
pub mod messages;
pub mod patterns;
pub mod transport;
