//! Faults that leave a node's process running and in contact with its clients.

use super::islands::Islands;
use super::kit::{others, swap_shard_leaders};
use super::net::NODES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Degradation {
    /// No flush of the node returns.
    StalledDisk,
    /// A stalled disk, and then an election in each shard that another node leads. The node cannot
    /// store its votes and stops applying, while its links and its serving lease stay intact.
    Lag,
    /// Limits each direction of the links between the node and its peers.
    LowBandwidth { kbit_per_s: u32 },
    /// A firewall answers the peers' TCP packets to the node with resets.
    Resets,
}

impl Islands {
    /// Starts a fault, which lasts until `restore`.
    pub(crate) fn degrade(&self, node: usize, how: Degradation) {
        match how {
            Degradation::StalledDisk => self.disks.stall(node),
            Degradation::Lag => {
                self.disks.stall(node);
                swap_shard_leaders(&self.trio, others(node));
            }
            Degradation::LowBandwidth { kbit_per_s } => {
                for peer in others(node) {
                    self.net.limit(peer, node, kbit_per_s);
                    self.net.limit(node, peer, kbit_per_s);
                }
            }
            Degradation::Resets => self.net.reset_towards(node),
        }
    }

    /// Restores all links and disks.
    pub(crate) fn restore(&self) {
        self.net.heal();
        (0..NODES).for_each(|node| self.disks.restore(node));
    }
}
