//! What a node stores, and what survives a restart or a disk fault.

mod cluster_power;
mod cluster_restart;
pub mod disk;
mod durability;
mod memory;
pub mod queues;
mod restart;
mod stored_failovers;
mod stored_history;
