//! Membership, consensus, upgrades, and faults of nodes and networks.

mod checksums;
mod closed_ports;
mod consensus;
mod drain;
pub(crate) mod faults;
mod growth;
mod late_commands;
mod membership;
pub(crate) mod node_loss;
mod node_tls;
mod numbered;
mod partition;
mod pause;
mod planned_stop;
pub(crate) mod upgrade;
