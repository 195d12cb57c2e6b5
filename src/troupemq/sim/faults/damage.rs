//! Damage to stored messages, and the restarts with which a node has a damaged replica refilled.

use rand::RngExt;

use crate::sim::machine::node::{SimNode, VOTERS_MAX};
use crate::sim::machine::segments::Extent;
use crate::sim::plan::Feature;
use crate::sim::world::World;

impl World {
    /// Restarts a node that asks for it, as the program does to begin and to end a quarantine.
    pub(in crate::sim) fn restart_for_refill(&mut self, node: usize, reason: &str) {
        self.oracle.coverage.hit("restarts for a refill");
        self.oracle
            .trace
            .record(self.now_ms, format_args!("node {node} restarts: {reason}"));
        if !self.nodes[node].disk.was_damaged() {
            self.oracle.fail(format!(
                "node {node} has an intact disk, but says: {reason}"
            ));
        }
        self.crash(node, false);
        self.nodes[node].restart_at_ms = Some(self.now_ms + 100);
        self.faults.refilling.push(node);
    }

    /// Whether too many voters cannot load the same shard to leave it a majority, and each of them
    /// names the operator's command.
    pub(in crate::sim) fn awaits_operator(&self) -> bool {
        (1..=self.plan.shards).any(|group| {
            let waits = |node: &&SimNode| {
                node.is_quarantined(group)
                    && self.nodes.iter().any(|it| it.has_voter(group, node.id()))
                    && node
                        .waiting_for()
                        .is_some_and(|it| it.contains("accept-loss"))
            };
            2 * self.nodes.iter().filter(waits).count() >= self.nodes.len().min(VOTERS_MAX)
        })
    }

    fn has_damage(&self) -> bool {
        self.nodes.iter().any(|node| node.disk.has_damage())
    }

    pub(super) fn may_hold_last_copy(&self, node: usize) -> bool {
        node == self.faults.spared && self.has_damage()
    }

    /// The node that keeps a good copy of each damaged message. `None` if no disk may fail now.
    fn spare_a_node(&mut self) -> Option<usize> {
        if !self.plan.has(Feature::Segments) || !self.faults.refilling.is_empty() {
            return None;
        }
        if !self.has_damage() {
            self.faults.spared = self.rng.random_range(0..self.nodes.len());
        }
        Some(self.faults.spared)
    }

    fn damage_disk(&mut self, node: usize, extent: Extent) {
        let spared = &self.nodes[self.faults.spared].disk;
        let records = self.nodes[node].disk.damage(&mut self.rng, extent, spared);
        self.oracle.coverage.add("records damaged", records);
    }

    /// Kills a node and damages all its segments. If its start needs one of their messages, it puts
    /// that replica in quarantine.
    pub(super) fn start_with_damage(&mut self) {
        let Some(spared) = self.spare_a_node() else {
            return;
        };
        let node = (spared + 1) % self.nodes.len();
        self.fault("starts with damage", format_args!("node {node}"));
        self.crash(node, false);
        self.damage_disk(node, Extent::All);
        self.faults.refilling.push(node);
    }

    /// Flips a bit in each shard, or deletes one of its segments, on all nodes but one.
    pub(super) fn damage_disks(&mut self, whole_segment: bool) {
        let Some(spared) = self.spare_a_node() else {
            return;
        };
        let (kind, extent) = if whole_segment {
            ("segments lost", Extent::Segment)
        } else {
            ("bits flipped", Extent::Record)
        };
        self.fault(kind, format_args!("all but node {spared}"));
        for node in (0..self.nodes.len()).filter(|node| *node != spared) {
            self.damage_disk(node, extent);
        }
    }

    /// Like `lose_disk`, but keeps the disk that may hold the only good copy of a message.
    pub(super) fn lose_other_disk(&mut self) {
        let node = (self.faults.spared + 1) % self.nodes.len();
        if self.faults.refilling.is_empty()
            && self.nodes[node].is_running()
            && self.rng.random_ratio(1, 3)
        {
            self.lose_disk_of(node);
        }
    }

    /// Damages all disks but one, and has one of their nodes lose its disk or stay away. The node
    /// of the previous call must have caught up, however full the disks are.
    pub(super) fn refill(&mut self, loses_disk: bool) {
        if let Some(behind) = self
            .nodes
            .iter()
            .find(|node| !node.is_filled(self.nodes.len()))
        {
            let what = format!(
                "node {} has not caught up, and waits for {:?}",
                behind.index,
                behind.waiting_for()
            );
            return self.oracle.fail(what);
        }
        self.damage_disks(loses_disk);
        let node = (self.faults.spared + 1) % self.nodes.len();
        if loses_disk {
            return self.lose_disk_of(node);
        }
        self.fault("long absences", format_args!("node {node}"));
        self.crash(node, true);
        self.nodes[node].restart_at_ms = Some(self.now_ms + 15_000);
    }
}
