//! The parts that run on each arbiter: its hub, the queues of its connections, and its timers.

pub(crate) mod ack_delay;
pub(crate) mod close_pacer;
pub(crate) mod connect_window;
mod fast_path;
pub(crate) mod fetch;
pub mod hub;
pub mod inspection;
mod ledger;
mod match_cache;
mod memory_queue;
pub mod paused_reads;
pub(crate) mod presence;
pub mod queue;
pub(crate) mod retained;
pub mod timers;
