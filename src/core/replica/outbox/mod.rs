//! The outbox: a shard's ordered list of events. Every shard consumes it exactly once and stores
//! its own position in it.

mod event;
mod log;
mod to_retain;

pub use event::OutboxEvent;

pub(super) use event::{message_of_event, message_of_event_mut};
pub(super) use log::Outbox;
