//! Expiry of messages and sessions.

mod cases;
mod failover;
pub(crate) mod wall_clock;
