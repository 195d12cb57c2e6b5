//! A faulty network for three nodes. Each node has its own network namespace, and a switch in this
//! process controls each direction of each link.
//!
//! Each namespace has a TUN device, including the one that the tests run in. The switch reads every
//! packet and delivers it at once, later, twice or never, or answers it with a TCP reset. This
//! needs root, `/dev/net/tun`, `ip` and `nsenter`, but not the kernel's traffic control or packet
//! filter.

mod namespace;
mod reset;
mod switch;

use std::net::Ipv4Addr;
use std::time::Duration;

pub(crate) use namespace::permitted;
use namespace::{Address, Namespaces};
use switch::Switch;

/// The number of nodes. The network's endpoints are the nodes and the clients.
pub(crate) const NODES: usize = 3;
/// The endpoint index of the clients.
pub(crate) const CLIENTS: usize = NODES;
pub(crate) const ENDS: usize = NODES + 1;

/// What one direction of a link does to packets.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Quality {
    pub cut: bool,
    pub delay: Duration,
    /// The maximum random delay added to each packet, which reorders packets.
    pub jitter: Duration,
    /// Packets lost per thousand.
    pub lost_per_mille: u16,
    pub doubled_per_mille: u16,
}

impl Quality {
    pub(crate) const CUT: Self = Self {
        cut: true,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        lost_per_mille: 0,
        doubled_per_mille: 0,
    };
}

/// The namespaces and the switch, which are removed on drop.
pub(crate) struct Net {
    switch: Switch,
    namespaces: Namespaces,
}

impl Net {
    /// `seed` selects the lost and duplicated packets. Panics if namespaces are permitted but
    /// cannot be created.
    pub(crate) fn new(seed: u64) -> Self {
        let (namespaces, devices) = Namespaces::create();
        Self {
            switch: Switch::start(devices, seed),
            namespaces,
        }
    }

    pub(crate) fn namespace(&self, node: usize) -> String {
        self.namespaces.name(node)
    }

    pub(crate) fn address(&self, node: usize) -> Ipv4Addr {
        Address::of(self.namespaces.block, node)
    }

    pub(crate) fn addresses(&self) -> Vec<Ipv4Addr> {
        (0..NODES).map(|node| self.address(node)).collect()
    }

    /// Sets the quality of one direction of a link.
    pub(crate) fn set(&self, from: usize, to: usize, quality: Quality) {
        self.switch.set(from, to, quality);
    }

    /// Sets the quality of both directions of a link.
    pub(crate) fn set_pair(&self, a: usize, b: usize, quality: Quality) {
        self.set(a, b, quality);
        self.set(b, a, quality);
    }

    /// Limits the bandwidth of one direction of a link, until its quality is set again.
    pub(crate) fn limit(&self, from: usize, to: usize, kbit_per_s: u32) {
        self.switch.limit(from, to, kbit_per_s);
    }

    /// Answers the peers' TCP packets to a node with resets, like a firewall in front of it. The
    /// node's own packets pass, so it sees silence while its peers see refused connections.
    pub(crate) fn reset_towards(&self, node: usize) {
        (0..NODES)
            .filter(|other| *other != node)
            .for_each(|other| self.switch.reject(other, node));
    }

    /// Cuts a node off from its peers. Clients still reach it.
    pub(crate) fn cut_node(&self, node: usize) {
        (0..NODES)
            .filter(|other| *other != node)
            .for_each(|other| self.set_pair(node, other, Quality::CUT));
    }

    /// Cuts a node off from peers and clients.
    pub(crate) fn isolate(&self, node: usize) {
        (0..ENDS)
            .filter(|other| *other != node)
            .for_each(|other| self.set_pair(node, other, Quality::CUT));
    }

    /// Cuts all links between nodes.
    pub(crate) fn cut_all(&self) {
        (0..NODES).for_each(|node| self.cut_node(node));
    }

    /// Restores all links.
    pub(crate) fn heal(&self) {
        for from in 0..ENDS {
            (0..ENDS).for_each(|to| self.set(from, to, Quality::default()));
        }
    }

    /// The numbers of packets received and forwarded in one direction.
    pub(crate) fn carried(&self, from: usize, to: usize) -> (u64, u64) {
        self.switch.carried(from, to)
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{SocketAddr, TcpStream};

    use super::*;
    use crate::harness::SOON;
    use crate::harness::skipped::leave_out;

    #[test]
    fn the_kernel_takes_the_reset_of_the_switch_for_a_refused_connection() {
        if let Err(reason) = permitted() {
            leave_out(&reason);
            return;
        }
        let net = Net::new(1);
        net.switch.reject(CLIENTS, 0);
        let error = TcpStream::connect_timeout(&SocketAddr::from((net.address(0), 1883)), SOON)
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        assert_eq!(
            net.carried(CLIENTS, 0).1,
            0,
            "the node's kernel did not answer"
        );
    }
}
