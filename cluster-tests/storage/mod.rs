//! What a node stores, and what survives a restart or a disk fault.

mod cluster_power;
mod cluster_restart;
pub(crate) mod disk;
mod durability;
mod memory;
mod newer_data;
mod power;
pub(crate) mod queues;
mod restart;
mod single_node;
mod stored_failovers;
mod stored_history;
mod unlimited;
