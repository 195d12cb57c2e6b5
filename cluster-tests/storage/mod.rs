//! What a node stores, and what survives a restart or a disk fault.

mod cluster_power;
mod cluster_restart;
pub mod disk;
mod durability;
mod memory;
mod newer_data;
mod power;
pub mod queues;
mod restart;
mod single_node;
mod stored_failovers;
mod stored_history;
