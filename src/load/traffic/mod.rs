//! The state machines of the clients under load: publishers and subscribers.

pub(crate) mod numbering;
pub(crate) mod publisher;
pub(crate) mod subscriber;
mod window;
