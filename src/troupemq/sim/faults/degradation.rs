//! Faults that leave a node running while its replicas fall behind: a stalled disk, a link with
//! little bandwidth, and a firewall that answers with resets.

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::replica::ShardId;

use super::Healing;
use crate::sim::clients::workload::Role;
use crate::sim::machine::network::{Direction, Firewall};
use crate::sim::plan::Schedule;
use crate::sim::world::World;

/// Long enough for the node to be excluded and then to close its clients.
const SLOW_MS: u64 = 14_000;

/// Which of a node's traffic a limit applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    Inbound,
    Outbound,
    Both,
}

impl World {
    /// Stalls a disk. With `transfers`, the shards then get new leaders. The node cannot store its
    /// votes, so it applies nothing more, while its process and its links stay well.
    pub(super) fn stall_disk(&mut self, transfers: bool) {
        let (node, for_ms) = self.choose_slow_node();
        self.fault(
            "disks that stall for long",
            format_args!("node {node} for {for_ms} ms"),
        );
        self.nodes[node].disk_busy_until_ms = self.now_ms + for_ms;
        if transfers {
            self.faults
                .transfers
                .push((node, self.now_ms + self.rng.random_range(50..500)));
        }
    }

    pub(super) fn transfer_due(&mut self) {
        let now_ms = self.now_ms;
        let due: Vec<_> = self
            .faults
            .transfers
            .extract_if(.., |(_, at_ms)| *at_ms <= now_ms)
            .collect();
        for (stalled, _) in due {
            for shard in (0..self.plan.shards).map(ShardId) {
                let is_successor = |node: &usize| {
                    let node = &self.nodes[*node];
                    node.index != stalled && !node.is_paused(now_ms) && !node.leads(shard)
                };
                let successors: Vec<usize> = (0..self.nodes.len()).filter(is_successor).collect();
                let Some(&to) = successors.choose(&mut self.rng) else {
                    continue;
                };
                self.fault(
                    "leadership transfers",
                    format_args!("of shard {} to node {to}", shard.0),
                );
                self.nodes[to].take_leadership(&self.net, shard);
            }
        }
    }

    /// Limits the bandwidth between one node and each peer.
    pub(super) fn limit_bandwidth(&mut self, traffic: Traffic) {
        let (node, for_ms) = self.choose_slow_node();
        let bytes_per_s = self.rng.random_range(if self.plan.is_drawn() {
            10_000..100_000
        } else {
            200_000..400_000
        });
        let led: Vec<u16> = (0..self.plan.shards)
            .filter(|shard| self.nodes[node].leads(ShardId(*shard)))
            .collect();
        self.fault(
            "links with little bandwidth",
            format_args!(
                "node {node}, leader of {led:?}, {bytes_per_s} B/s, {traffic:?}, for {for_ms} ms"
            ),
        );
        let limit = |direction: &mut Direction| direction.bytes_per_s = Some(bytes_per_s);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            if traffic != Traffic::Outbound {
                self.change_for(other, node, for_ms, limit);
            }
            if traffic != Traffic::Inbound {
                self.change_for(node, other, for_ms, limit);
            }
        }
    }

    /// Puts a firewall in front of one node. To its peers, the process seems to have ended.
    pub(super) fn reject(&mut self, firewall: Firewall) {
        let node = self.choose_stale_node();
        let for_ms = self.rng.random_range(1_000..6_000);
        self.fault(
            "firewalls that reset",
            format_args!("{firewall:?} to node {node} for {for_ms} ms"),
        );
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.change_for(other, node, for_ms, |direction| {
                direction.firewall = Some(firewall)
            });
        }
    }

    /// Changes one direction of a link for some time.
    pub(super) fn change_for(
        &mut self,
        from: usize,
        to: usize,
        for_ms: u64,
        change: impl FnOnce(&mut Direction),
    ) {
        self.net.change_direction(from, to, change);
        self.faults.healing.push(Healing::Direction {
            from,
            to,
            at_ms: self.now_ms + for_ms,
        });
    }

    /// Chooses a node and for how long it is slow. If that is the only fault, the other nodes must
    /// go on serving.
    fn choose_slow_node(&mut self) -> (usize, u64) {
        let node = self.choose_stale_node();
        if self.plan.schedule != Schedule::OneAtATime {
            return (node, self.rng.random_range(3_000..25_000));
        }
        self.oracle.expect_service(vec![node], self.now_ms);
        (node, SLOW_MS)
    }

    /// Any node but the collector's, so that there are new subscriptions for it to miss.
    fn choose_stale_node(&mut self) -> usize {
        let collector = self
            .clients
            .iter()
            .find(|client| client.profile.role == Role::Collector)
            .and_then(|client| client.node());
        let others: Vec<usize> = (0..self.nodes.len())
            .filter(|node| Some(*node) != collector)
            .collect();
        others.choose(&mut self.rng).copied().unwrap_or(0)
    }
}
