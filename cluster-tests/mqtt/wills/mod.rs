//! Will messages.

mod cases;
mod failover;
mod order;
