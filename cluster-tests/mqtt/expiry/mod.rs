//! Expiry of messages and sessions.

mod cases;
mod failover;
pub mod wall_clock;
