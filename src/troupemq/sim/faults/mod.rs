//! The fault schedule, drawn from the seed.

mod damage;
mod degradation;
mod fleet;
mod kind;
mod low_memory;
mod low_space;

use rand::RngExt;

use crate::replica::ShardId;

use crate::sim::clients::client::SimClient;
use crate::sim::machine::node::{SimNode, ZONES};
use crate::sim::oracle::Ending;
use crate::sim::plan::Schedule;
use crate::sim::world::World;

pub(crate) use degradation::Traffic;
pub(crate) use kind::Fault;
pub(crate) use low_memory::LowMemory;
pub(crate) use low_space::LowSpace;

/// Maximum wall-clock offset. It must be too small to make sessions expire.
const WALL_AHEAD_MAX_MS: i64 = 600_000;

/// A fault that ends at a scheduled time.
pub(crate) enum Healing {
    Direction { from: usize, to: usize, at_ms: u64 },
}

#[derive(Default)]
pub(crate) struct Faults {
    next_ms: u64,
    /// The number of faults that were due so far.
    turns: usize,
    pub healing: Vec<Healing>,
    /// Isolated nodes, and the times at which they lose power.
    pub power_cuts: Vec<(usize, u64)>,
    /// Wall clocks that stepped ahead: the node, the size of the step, and when it is undone.
    pub clock_returns: Vec<(usize, i64, u64)>,
    /// Nodes with a stalled disk, and when leadership moves between the other nodes.
    pub transfers: Vec<(usize, u64)>,
    /// The nodes that lost their disks, were removed or have a damaged replica. They must be refilled
    /// before another disk fails, because no guarantee holds if a majority lose their data.
    pub refilling: Vec<usize>,
    /// The node whose disk is not damaged, so that every message keeps a good copy.
    spared: usize,
    /// A removed member, and the time at which it may rejoin.
    pub removed: Option<(usize, u64)>,
}

impl World {
    pub(super) fn faults(&mut self) {
        let now_ms = self.now_ms;
        self.heal_due();
        self.cut_power_due();
        self.return_clocks_due();
        self.transfer_due();
        self.low_space_due();
        self.low_memory_due();
        self.advance_membership();
        let plan = std::rc::Rc::clone(&self.plan);
        let pause_ms = plan.pause_ms;
        if self.faults.next_ms == 0 {
            // Lets the clients publish and the logs grow first.
            self.faults.next_ms = now_ms
                + if plan.schedule == Schedule::OneAtATime {
                    1_000
                } else {
                    pause_ms / 2
                };
        }
        if now_ms < self.faults.next_ms {
            return;
        }
        let spread_ms = if self.plan.is_drawn() {
            pause_ms
        } else {
            pause_ms / 4
        };
        self.faults.next_ms = now_ms
            + self
                .rng
                .random_range(pause_ms - spread_ms..pause_ms + spread_ms);
        if plan.is_drawn() {
            self.inject_one_of(|fault| plan.faults.contains(fault));
        } else {
            self.inject(plan.faults[self.faults.turns % plan.faults.len()]);
        }
        self.faults.turns += 1;
    }

    pub(super) fn fault(&mut self, kind: &'static str, what: std::fmt::Arguments<'_>) {
        self.oracle.coverage.hit(kind);
        self.oracle.coverage.hit("faults");
        self.oracle
            .trace
            .record(self.now_ms, format_args!("FAULT {kind}: {what}"));
    }

    fn random_running(&mut self) -> Option<usize> {
        let running: Vec<usize> = self
            .nodes
            .iter()
            .filter(|node| node.is_running())
            .map(|node| node.index)
            .collect();
        (!running.is_empty()).then(|| running[self.rng.random_range(0..running.len())])
    }

    fn random_pair(&mut self) -> (usize, usize) {
        let from = self.rng.random_range(0..self.nodes.len());
        let to = (from + self.rng.random_range(1..self.nodes.len())) % self.nodes.len();
        (from, to)
    }

    /// Kills a node's process or cuts its power, and schedules a restart.
    fn kill(&mut self, power_lost: bool) {
        let Some(node) = self.random_running() else {
            return;
        };
        self.fault(
            if power_lost {
                "power losses"
            } else {
                "crashes"
            },
            format_args!("node {node}"),
        );
        self.crash(node, power_lost);
    }

    /// Kills the nodes one after another.
    fn kill_next(&mut self) {
        let node = self.faults.turns % self.nodes.len();
        if self.nodes[node].is_running() {
            self.fault("crashes", format_args!("node {node}"));
            self.crash(node, false);
        }
    }

    fn consumer_loses_power(&mut self) {
        let shard = ShardId::of(
            &crate::replica::consumer::client_id(crate::sim::clients::external::NAME),
            self.plan.shards,
        );
        let Some(node) = self.nodes.iter().position(|node| node.leads(shard)) else {
            return;
        };
        self.fault(
            "power losses",
            format_args!("node {node}, which runs the consumer"),
        );
        self.crash(node, true);
    }

    pub(super) fn crash(&mut self, node: usize, power_lost: bool) {
        let net = std::rc::Rc::clone(&self.net);
        self.nodes[node].crash(&net, &mut self.rng, power_lost);
        let longest = if self.plan.is_drawn() && self.rng.random_ratio(1, 3) {
            20_000
        } else {
            3_000
        };
        self.nodes[node].restart_at_ms = Some(self.now_ms + self.rng.random_range(50..longest));
        self.oracle.node_ends(node, self.now_ms);
    }

    fn all_lose_power(&mut self) {
        self.fault("power losses of all nodes", format_args!("all"));
        for node in 0..self.nodes.len() {
            if self.nodes[node].is_running() {
                self.crash(node, true);
            }
        }
    }

    /// Until the state has an entry of the new term, only the vote records that term.
    fn all_lose_power_in_new_term(&mut self) {
        self.transfer_leadership();
        let at_ms = self.now_ms + 300;
        let cuts = (0..self.nodes.len()).map(|node| (node, at_ms));
        self.faults.power_cuts.extend(cuts);
    }

    fn stop_gracefully(&mut self) {
        let Some(node) = self.random_running() else {
            return;
        };
        self.fault("restarts in order", format_args!("node {node}"));
        let net = std::rc::Rc::clone(&self.net);
        self.nodes[node].begin_stop(&net);
        self.oracle.node_ends(node, self.now_ms);
    }

    fn pause(&mut self) {
        let Some(node) = self.random_running() else {
            return;
        };
        let longest = if self.rng.random_ratio(1, 3) {
            15_000
        } else {
            2_500
        };
        let for_ms = self.rng.random_range(100..longest);
        self.fault("pauses", format_args!("node {node} for {for_ms} ms"));
        let since_ms = self.now_ms;
        self.nodes[node].pause(since_ms, for_ms);
    }

    fn cut(&mut self, from: usize, to: usize, for_ms: u64) {
        self.change_for(from, to, for_ms, |direction| direction.cut = true);
    }

    fn cut_ms(&mut self) -> u64 {
        let longest = if self.plan.is_drawn() && self.rng.random_ratio(1, 3) {
            25_000
        } else {
            5_000
        };
        self.rng.random_range(300..longest)
    }

    fn isolate(&mut self) {
        let for_ms = self.cut_ms();
        self.isolate_for(for_ms);
    }

    /// Isolates a node for so short a time that its clients stay connected.
    fn isolate_briefly(&mut self) {
        let for_ms = self.rng.random_range(1_500..2_500);
        self.isolate_for(for_ms);
    }

    fn isolate_for(&mut self, for_ms: u64) {
        let node = self.rng.random_range(0..self.nodes.len());
        self.fault(
            "nodes isolated",
            format_args!("node {node} for {for_ms} ms"),
        );
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.cut(node, other, for_ms);
            self.cut(other, node, for_ms);
        }
    }

    /// Cuts the power of a zone, or its links to the other zones.
    fn lose_zone(&mut self, power_lost: bool) {
        let zone = self.rng.random_range(0..ZONES);
        let (inside, outside): (Vec<usize>, Vec<usize>) =
            (0..self.nodes.len()).partition(|node| self.nodes[*node].zone() == zone);
        let for_ms = self.rng.random_range(3_000..5_000);
        self.fault(
            "zones lost",
            format_args!("nodes {inside:?} for {for_ms} ms, power lost {power_lost}"),
        );
        for &node in &inside {
            if !power_lost {
                for &other in &outside {
                    self.cut(node, other, for_ms);
                    self.cut(other, node, for_ms);
                }
            } else if self.nodes[node].is_running() {
                self.crash(node, true);
                self.nodes[node].restart_at_ms = Some(self.now_ms + for_ms);
            }
        }
        if self.plan.schedule == Schedule::OneAtATime {
            self.oracle.expect_service(inside, self.now_ms);
        }
    }

    fn cut_pair(&mut self) {
        let (from, to) = self.random_pair();
        let for_ms = self.cut_ms();
        self.fault("pairs cut", format_args!("{from} and {to} for {for_ms} ms"));
        self.cut(from, to, for_ms);
        self.cut(to, from, for_ms);
    }

    fn cut_one_way(&mut self) {
        let (from, to) = self.random_pair();
        let for_ms = self.cut_ms();
        self.fault(
            "ways cut in one direction",
            format_args!("{from} to {to} for {for_ms} ms"),
        );
        self.cut(from, to, for_ms);
        if self.rng.random_ratio(1, 2) {
            for other in (0..self.nodes.len()).filter(|other| *other != from && *other != to) {
                self.cut(from, other, for_ms);
            }
        }
    }

    fn blip(&mut self) {
        let (from, to) = self.random_pair();
        let for_ms = self.rng.random_range(5..400);
        self.fault("blips", format_args!("{from} and {to} for {for_ms} ms"));
        self.cut(from, to, for_ms);
        self.cut(to, from, for_ms);
    }

    fn slow_link(&mut self) {
        let (from, to) = self.random_pair();
        let for_ms = self.cut_ms();
        let delay_ms = self.rng.random_range(20..200);
        let loss = self.rng.random_range(0..200);
        self.fault(
            "slow and lossy links",
            format_args!("{from} to {to} {delay_ms} ms, loss {loss}/1000, for {for_ms} ms"),
        );
        self.change_for(from, to, for_ms, |direction| {
            direction.delay_ms = (delay_ms / 2, delay_ms);
            direction.loss = loss;
        });
    }

    fn delay(&mut self, from: usize, to: usize, delay_ms: u64, for_ms: u64) {
        self.change_for(from, to, for_ms, |direction| {
            direction.delay_ms = (delay_ms / 2, delay_ms)
        });
    }

    /// Delays all traffic to one node, so that it applies commands later than the others.
    fn lag(&mut self) {
        let node = self.rng.random_range(0..self.nodes.len());
        let delay_ms = self.rng.random_range(100..300);
        let for_ms = self.rng.random_range(1_500..2_250);
        self.fault(
            "lagging nodes",
            format_args!("node {node} by {delay_ms} ms, for {for_ms} ms"),
        );
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.delay(other, node, delay_ms, for_ms);
        }
    }

    /// Makes the leader of a random shard hand over. It stays alive, so it resends its pending
    /// commands to its successor.
    fn transfer_leadership(&mut self) {
        let shard = ShardId(self.rng.random_range(0..self.plan.shards));
        let Some(node) = self
            .nodes
            .iter()
            .position(|node| node.leads(shard) && !node.is_paused(self.now_ms))
        else {
            return;
        };
        self.fault("leadership transfers", format_args!("from node {node}"));
        self.nodes[node].transfer_leadership(&self.net);
    }

    /// Slow links keep more commands pending while the leader changes.
    fn transfer_over_slow_links(&mut self) {
        for from in 0..self.nodes.len() {
            for to in (0..self.nodes.len()).filter(|to| *to != from) {
                let delay_ms = self.rng.random_range(20..80);
                self.delay(from, to, delay_ms, 700);
            }
        }
        self.transfer_leadership();
    }

    fn reset_links(&mut self) {
        let (from, to) = self.random_pair();
        self.fault(
            "connections of a pair reset",
            format_args!("{from} and {to}"),
        );
        self.net.reset(from, to);
    }

    fn clock_jump(&mut self) {
        let node = self.rng.random_range(0..self.nodes.len());
        let by_ms = self.rng.random_range(-120_000..=120_000);
        self.step_clock(node, by_ms);
    }

    /// Steps a wall clock ahead for a moment, preferably that of a shard's leader.
    fn clock_ahead_and_back(&mut self) {
        let shard = ShardId(self.rng.random_range(0..self.plan.shards));
        let node = self
            .nodes
            .iter()
            .position(|node| node.leads(shard))
            .unwrap_or(0);
        let by_ms = self.rng.random_range(30_000..=120_000);
        let by_ms = self.step_clock(node, by_ms);
        self.faults.clock_returns.push((
            node,
            by_ms,
            self.now_ms + self.rng.random_range(500..2_500),
        ));
    }

    fn return_clocks_due(&mut self) {
        let now_ms = self.now_ms;
        let due: Vec<_> = self
            .faults
            .clock_returns
            .extract_if(.., |(_, _, at_ms)| *at_ms <= now_ms)
            .collect();
        for (node, by_ms, _) in due {
            self.step_clock(node, -by_ms);
        }
    }

    /// Returns the size of the step, which is limited.
    fn step_clock(&mut self, node: usize, by_ms: i64) -> i64 {
        let ahead_ms =
            (self.nodes[node].wall_ahead_ms + by_ms).clamp(-WALL_AHEAD_MAX_MS, WALL_AHEAD_MAX_MS);
        let by_ms = ahead_ms - self.nodes[node].wall_ahead_ms;
        self.fault(
            "jumps of a wall clock",
            format_args!("node {node} by {by_ms} ms"),
        );
        self.nodes[node].jump(by_ms);
        self.oracle.clock_stepped(self.now_ms);
        by_ms
    }

    fn slow_disk(&mut self) {
        let node = self.rng.random_range(0..self.nodes.len());
        let for_ms = self.rng.random_range(50..4_000);
        self.fault(
            "disks that hang",
            format_args!("node {node} for {for_ms} ms"),
        );
        self.nodes[node].disk_busy_until_ms = self.now_ms + for_ms;
    }

    /// Whether no fault is active and all replicas have caught up.
    pub(super) fn is_healthy(&self) -> bool {
        let is_unaffected = |node: &SimNode| {
            !node.is_paused(self.now_ms)
                && self.now_ms + node.sync_ms >= node.disk_busy_until_ms
                && !node.is_stopping()
        };
        self.faults.refilling.is_empty()
            && self.all_are_ready()
            && self.faults.healing.is_empty()
            && self.nodes.iter().all(is_unaffected)
            && self.have_equal_logs()
    }

    /// Replaces a node's machine: it returns under the same name with an empty disk. Other faults
    /// may overlap with the refill, but only one disk is lost at a time.
    fn lose_disk(&mut self) {
        if self.faults.refilling.is_empty()
            && let Some(node) = self.random_running()
            && !self.may_hold_last_copy(node)
        {
            self.lose_disk_of(node);
        }
    }

    fn lose_disk_of(&mut self, node: usize) {
        self.fault("disks lost", format_args!("node {node}"));
        self.crash(node, true);
        self.nodes[node].lose_disk();
        self.faults.refilling.push(node);
    }

    /// Stops a node and removes it from the cluster. It rejoins later with an empty disk.
    fn remove_a_member(&mut self) {
        if self.nodes.len() < 3 || !self.is_healthy() {
            return;
        }
        let Some(node) = self
            .random_running()
            .filter(|node| !self.may_hold_last_copy(*node))
        else {
            return;
        };
        self.fault("members removed", format_args!("node {node}"));
        self.crash(node, false);
        self.nodes[node].lose_disk();
        self.nodes[node].is_out = true;
        self.faults.refilling.push(node);
        self.faults.removed = Some((node, self.now_ms + self.rng.random_range(5_000..30_000)));
    }

    pub(super) fn advance_membership(&mut self) {
        if let Some((removed, back_ms)) = self.faults.removed {
            if self.now_ms >= back_ms {
                self.faults.removed = None;
                self.nodes[removed].is_out = false;
                self.nodes[removed].restart_at_ms = Some(self.now_ms);
                self.oracle
                    .trace
                    .record(self.now_ms, format_args!("node {removed} may join again"));
            } else if self.now_ms.is_multiple_of(5_000)
                && let Some(asked) = self.random_running()
            {
                let net = std::rc::Rc::clone(&self.net);
                let id = self.nodes[removed].id();
                if !self.nodes[asked].is_paused(self.now_ms) {
                    self.nodes[asked].remove_member(&net, id);
                }
            }
        }
        self.faults
            .refilling
            .retain(|node| !self.nodes[*node].is_filled(self.nodes.len()));
    }

    /// Isolates a node, preferably one with a publisher, and cuts its power soon after. This loses
    /// any message that the node acknowledged without replicating it.
    fn cut_off_and_lose_power(&mut self) {
        let busy: Vec<usize> = self
            .clients
            .iter()
            .filter(|client| client.is_publisher())
            .filter_map(SimClient::node)
            .collect();
        let node = if busy.is_empty() {
            0
        } else {
            busy[self.rng.random_range(0..busy.len())]
        };
        if !self.nodes[node].is_running() {
            return;
        }
        let until_ms = self.rng.random_range(150..2_500);
        let for_ms = self.rng.random_range(2_500..8_000);
        self.fault(
            "nodes cut off that lose power",
            format_args!("node {node} after {until_ms} ms, cut for {for_ms} ms"),
        );
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.cut(node, other, for_ms);
            self.cut(other, node, for_ms);
        }
        self.faults.power_cuts.push((node, self.now_ms + until_ms));
    }

    fn cut_power_due(&mut self) {
        let now_ms = self.now_ms;
        let due: Vec<usize> = self
            .faults
            .power_cuts
            .extract_if(.., |(_, at_ms)| *at_ms <= now_ms)
            .map(|(node, _)| node)
            .collect();
        for node in due {
            if self.nodes[node].is_running() {
                self.oracle
                    .trace
                    .record(now_ms, format_args!("node {node} loses power"));
                self.crash(node, true);
            }
        }
    }

    /// Makes random clients disconnect, drop their connection or take over their own session.
    fn disturb_clients(&mut self) {
        self.oracle.coverage.hit("disturbances of clients");
        for _ in 0..self.rng.random_range(1..4) {
            let client = self.rng.random_range(0..self.clients.len());
            if !self.clients[client].is_online() {
                continue;
            }
            let how = [
                Ending::Disconnect,
                Ending::Abort,
                Ending::Takeover,
                Ending::Takeover,
            ][self.rng.random_range(0..4)];
            let stays_away = self.clients[client].connects_once();
            let how = if stays_away && how == Ending::Takeover {
                Ending::Abort
            } else {
                how
            };
            self.clients[client].leave(how, self.now_ms, &mut self.oracle);
            let longest = if how == Ending::Takeover { 20 } else { 10_000 };
            self.clients[client].next_connect_ms = self.now_ms + self.rng.random_range(1..longest);
        }
    }

    fn heal_due(&mut self) {
        let now_ms = self.now_ms;
        for Healing::Direction { from, to, .. } in self
            .faults
            .healing
            .extract_if(.., |Healing::Direction { at_ms, .. }| *at_ms <= now_ms)
        {
            self.net.change_direction(from, to, |direction| {
                *direction = crate::sim::machine::network::Direction::default()
            });
        }
    }
}
