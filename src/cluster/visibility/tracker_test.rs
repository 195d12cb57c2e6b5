//! Runs trackers against each other over a network in memory.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::protocol::codec::encode;
use crate::protocol::control::Progress;

use super::super::lease::Voters;
use super::*;

const STEP_MS: u64 = 10;
const LEASE_MS: u64 = 800;

struct Node {
    tracker: Tracker,
    incarnation: Incarnation,
    applied: u64,
    is_applying: bool,
    is_running: bool,
    is_disk_slow: bool,
}

/// Nodes with one shard, whose log grows by one entry in each step.
struct World {
    now_ms: u64,
    nodes: Vec<Node>,
    /// What `meta` lists, on all nodes.
    members: BTreeMap<NodeId, (Incarnation, bool)>,
    delay_ms: BTreeMap<(NodeId, NodeId), u64>,
    cut: BTreeSet<(NodeId, NodeId)>,
    heard_ms: BTreeMap<(NodeId, NodeId), u64>,
    in_flight: Vec<(u64, NodeId, NodeId, Progress)>,
    passes_barriers: bool,
    /// The clients of node 0 subscribe all the time.
    subscribes: bool,
    /// The highest index that a serving node could have acknowledged.
    acknowledged: u64,
}

impl World {
    fn serving(size: u64) -> Self {
        let node = |id| Node {
            tracker: Tracker::new(id),
            incarnation: 1,
            applied: 0,
            is_applying: true,
            is_running: true,
            is_disk_slow: false,
        };
        let mut world = Self {
            now_ms: 0,
            nodes: (0..size).map(node).collect(),
            members: (0..size).map(|id| (id, (1, true))).collect(),
            delay_ms: BTreeMap::new(),
            cut: BTreeSet::new(),
            heard_ms: BTreeMap::new(),
            in_flight: Vec::new(),
            passes_barriers: true,
            subscribes: true,
            acknowledged: 0,
        };
        world.run(2_000);
        assert!(world.ids().all(|id| world.serves(id)));
        world
    }

    fn ids(&self) -> std::ops::Range<NodeId> {
        0..self.nodes.len() as u64
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize]
    }

    fn serves(&self, id: NodeId) -> bool {
        self.nodes[id as usize].tracker.serves_until_ms() >= self.now_ms
    }

    fn counts(&self, id: NodeId, peer: NodeId) -> bool {
        self.nodes[id as usize]
            .tracker
            .peers
            .counted()
            .any(|counted| counted == peer)
    }

    fn isolate(&mut self, id: NodeId) {
        self.cut
            .extend(self.ids().flat_map(|other| [(id, other), (other, id)]));
    }

    fn update(&mut self, id: NodeId) -> &mut Tracker {
        let now_ms = self.now_ms;
        let mut members = self.members.clone();
        let voters = self.ids().collect();
        let awaited = self
            .ids()
            .filter(|peer| id == 0 && *peer != 0 && self.subscribes)
            .collect();
        let node = self.node(id);
        node.tracker.update(Local {
            id,
            now_ms,
            incarnation: node.incarnation,
            is_registered: members.remove(&id) == Some((node.incarnation, true)),
            members,
            voters: Voters {
                id: (1, 1),
                sets: vec![voters],
            },
            may_vote: true,
            lease_ms: LEASE_MS,
            applied: vec![node.applied],
            leaders: vec![Some(0)],
            awaited,
            is_disk_slow: node.is_disk_slow,
            ..Local::default()
        });
        &mut node.tracker
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Progress) {
        if !self.cut.contains(&(from, to)) {
            self.in_flight.push((
                self.now_ms + self.delay_ms.get(&(from, to)).unwrap_or(&0),
                from,
                to,
                message,
            ));
        }
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        let now_ms = self.now_ms;
        let end = self.now_ms / STEP_MS;
        for id in self.ids() {
            if !self.node(id).is_running {
                continue;
            }
            if self.node(id).is_applying {
                self.node(id).applied = end;
            }
            self.poll(id);
        }
        let is_due = |(at_ms, _, to, _): &(u64, NodeId, NodeId, Progress)| {
            *at_ms <= now_ms && self.nodes[*to as usize].is_running
        };
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.in_flight)
            .into_iter()
            .partition(is_due);
        self.in_flight = later;
        for (_, from, to, message) in due {
            self.receive(from, to, message);
        }
        self.check();
    }

    fn poll(&mut self, id: NodeId) {
        let now_ms = self.now_ms;
        let heard_ms = self.heard_ms.clone();
        if let Some(barrier) = self
            .update(id)
            .wanted_barrier()
            .filter(|_| self.passes_barriers && self.node(id).is_applying)
        {
            self.update(id).passed_barrier(barrier);
        }
        if (now_ms + id * 30).is_multiple_of(100) {
            self.update(id).tick(|peer| {
                heard_ms
                    .get(&(peer, id))
                    .is_none_or(|at_ms| now_ms - at_ms >= LEASE_MS)
            });
            for peer in self.ids().filter(|peer| *peer != id) {
                let request = self.update(id).request(peer, true);
                self.send(id, peer, Progress::LeaseRequest(Box::new(request)));
            }
        }
    }

    fn receive(&mut self, from: NodeId, to: NodeId, message: Progress) {
        self.heard_ms.insert((from, to), self.now_ms);
        match message {
            Progress::LeaseRequest(request) => {
                let mut reply = self.update(to).on_request(from, &request);
                reply.admission.iter_mut().for_each(|admission| {
                    admission.applied = vec![self.nodes[to as usize].applied]
                });
                self.send(to, from, Progress::LeaseReply(Box::new(reply)));
            }
            Progress::LeaseReply(reply) => self.update(to).on_reply(from, *reply),
            other => panic!("{other:?}"),
        }
    }

    /// A node that serves has applied everything that any node could have acknowledged.
    fn check(&mut self) {
        for id in self.ids().filter(|id| self.serves(*id)).collect::<Vec<_>>() {
            let waited_for = self.nodes[id as usize].tracker.peers.counted().chain([id]);
            self.acknowledged = self.acknowledged.max(
                waited_for
                    .map(|id| self.nodes[id as usize].applied)
                    .min()
                    .unwrap(),
            );
        }
        for id in self.ids().filter(|id| self.serves(*id)) {
            assert!(
                self.nodes[id as usize].applied >= self.acknowledged,
                "node {id} serves stale routes at {} ms",
                self.now_ms
            );
        }
    }

    fn run(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step());
    }

    /// Runs for `ms`, during which `holds` must hold.
    fn run_while(&mut self, ms: u64, holds: impl Fn(&Self) -> bool) {
        for _ in 0..ms / STEP_MS {
            self.step();
            assert!(holds(self), "at {} ms", self.now_ms);
        }
    }

    /// The time until the condition holds.
    fn until(&mut self, condition: impl Fn(&Self) -> bool) -> u64 {
        let began_ms = self.now_ms;
        while !condition(self) {
            assert!(self.now_ms - began_ms < 60_000, "the condition never holds");
            self.step();
        }
        self.now_ms - began_ms
    }
}

#[test]
fn a_silent_node_is_excluded_within_a_second_and_the_others_serve_throughout() {
    for size in [3, 5] {
        let mut world = World::serving(size);
        let silent = size / 2;
        (0..silent).for_each(|id| world.isolate(id));
        let excluded_ms = world.until(|world| {
            assert!((silent..size).all(|id| world.serves(id)));
            (silent..size).all(|id| (0..silent).all(|peer| !world.counts(id, peer)))
        });
        assert!(
            (700..=1_000).contains(&excluded_ms),
            "{size} nodes: {excluded_ms}"
        );
        world.cut.clear();
        assert!(world.until(|world| world.ids().all(|id| world.serves(id))) <= 400);
    }
}

#[test]
fn one_broken_link_and_delays_of_300_ms_end_no_lease() {
    let mut world = World::serving(3);
    let all_serve = |world: &World| {
        world.ids().all(|id| {
            world.serves(id) && world.ids().all(|peer| peer == id || world.counts(id, peer))
        })
    };
    world.cut.extend([(0, 1), (1, 0)]);
    world.run_while(5_000, all_serve);
    world.cut.clear();
    world.delay_ms = world
        .ids()
        .flat_map(|from| (0..3).map(move |to| ((from, to), 300)))
        .collect();
    world.run_while(5_000, all_serve);
}

#[test]
fn a_lagging_node_is_excluded_once_and_no_timer_ends_its_catch_up() {
    let mut world = World::serving(3);
    world.node(2).is_applying = false;
    let excluded_ms = world.until(|world| !world.counts(0, 2) && !world.counts(1, 2));
    assert!((1_300..=1_700).contains(&excluded_ms), "{excluded_ms}");
    assert_eq!(world.node(0).tracker.slow_peers().len(), 1);
    let stays_excluded = |world: &World| {
        !world.serves(2) && !world.counts(0, 2) && world.serves(0) && world.serves(1)
    };
    world.run_while(60_000, stays_excluded);
    // A disk that stalls again and again.
    for _ in 0..5 {
        world.node(2).is_applying = true;
        world.run_while(500, stays_excluded);
        world.node(2).is_applying = false;
        world.run_while(3_000, stays_excluded);
    }
    world.node(2).is_applying = true;
    world.node(2).is_disk_slow = true;
    world.run_while(10_000, stays_excluded);
    world.node(2).is_disk_slow = false;
    assert!((2_000..=2_500).contains(&world.until(|world| world.serves(2))));
}

#[test]
fn a_node_that_withdraws_is_excluded_at_once_and_returns_if_it_keeps_up() {
    let mut world = World::serving(3);
    world.update(2).withdraw();
    assert!(world.until(|world| !world.counts(0, 2) && !world.counts(1, 2)) <= 200);
    world.run_while(1_000, |world| !world.serves(2) && !world.counts(0, 2));
    assert!(world.until(|world| world.serves(2)) <= 1_000);
}

#[test]
fn a_lag_that_delays_no_client_may_last_longer_unless_the_node_leads() {
    for (id, limits_ms) in [(2, 2_400..=2_800), (0, 1_300..=1_700)] {
        let mut world = World::serving(3);
        world.subscribes = false;
        world.node(id).is_applying = false;
        let paused_ms = world.until(|world| !world.serves(id));
        assert!(limits_ms.contains(&paused_ms), "node {id}: {paused_ms}");
    }
    let mut world = World::serving(3);
    world.subscribes = false;
    world.node(2).is_applying = false;
    world.run(1_000);
    world.subscribes = true;
    assert!(world.until(|world| !world.counts(0, 2)) <= 1_100);
}

#[test]
fn a_node_whose_link_to_the_leader_is_cut_has_time_for_a_relay_and_still_stops_within_two_seconds()
{
    let mut world = World::serving(3);
    world.cut.extend([(0, 2), (2, 0)]);
    world.node(2).is_applying = false;
    world.run_while(1_600, |world| world.serves(2));
    assert!(world.until(|world| !world.serves(2)) <= 400);
}

#[test]
fn a_node_that_the_majority_needs_keeps_its_lease_while_it_lags() {
    let mut world = World::serving(3);
    world.node(2).is_applying = false;
    world.until(|world| !world.counts(0, 2));
    world.node(1).is_applying = false;
    world.run_while(10_000, |world| {
        world.serves(1) && world.counts(0, 1) && !world.serves(2)
    });
}

#[test]
fn a_lag_of_a_second_and_slow_disks_on_all_nodes_pause_no_node() {
    let mut world = World::serving(3);
    world
        .nodes
        .iter_mut()
        .for_each(|node| node.is_disk_slow = true);
    for id in [0, 1, 2, 2, 2] {
        world.node(id).is_applying = false;
        world.run_while(1_000, |world| world.ids().all(|id| world.serves(id)));
        world.node(id).is_applying = true;
        world.run_while(300, |world| world.ids().all(|id| world.serves(id)));
    }
    world.node(0).is_running = false;
    world.run(2_000);
    world.node(0).is_running = true;
    assert!(world.until(|world| world.serves(0)) <= 400);
}

#[test]
fn a_catch_up_waits_for_a_silent_peer_until_it_is_dead_and_then_for_a_barrier() {
    let mut world = World::serving(3);
    world.isolate(2);
    world.run(2_000);
    world.node(0).is_running = false;
    world.cut.retain(|(from, to)| *from == 0 || *to == 0);
    world.passes_barriers = false;
    world.run_while(30_000, |world| !world.serves(2));
    world.members.insert(0, (1, false));
    world.run_while(30_000, |world| !world.serves(2));
    world.passes_barriers = true;
    assert!(world.until(|world| world.serves(2)) <= 100);
}

#[test]
fn a_node_is_condemned_only_without_a_lease_and_then_stays_paused() {
    let mut world = World::serving(3);
    let leader = LeaderId { term: 4, node: 0 };
    world.isolate(2);
    while !world.update(0).condemn(2, 1, leader) {
        world.step();
    }
    assert!(!world.serves(2));
    world.cut.clear();
    world.run_while(10_000, |world| !world.serves(2));
    // The next leader has not committed the death.
    let tracker = &mut world.node(0).tracker;
    tracker.update(Local {
        meta_leader: Some(LeaderId { term: 5, node: 1 }),
        ..tracker.local.clone()
    });
    assert!(world.until(|world| world.serves(2)) <= 200);
}

#[test]
fn a_new_incarnation_inherits_nothing_and_is_not_waited_for_before_it_keeps_up() {
    let mut world = World::serving(3);
    world.node(2).incarnation = 2;
    world.node(2).is_applying = false;
    assert!(world.until(|world| !world.counts(0, 2) && !world.counts(1, 2)) <= 110);
    world.run(2_000);
    assert!(!world.update(2).has_grants());
    world.members.insert(2, (2, true));
    world.run_while(5_000, |world| !world.serves(2) && !world.counts(0, 2));
    world.node(2).is_applying = true;
    world.until(|world| world.serves(2) && world.counts(0, 2));
}

#[test]
fn a_new_incarnation_of_a_slow_node_counts_as_slow_from_its_own_start() {
    let mut world = World::serving(3);
    world.node(2).is_applying = false;
    world.run(5_000);
    let mut request = world.update(2).request(0, true);
    let before = world.update(0).slow_peers();
    request.incarnation += 1;
    world.update(0).on_request(2, &request);
    let after = world.update(0).slow_peers();
    assert!(after[0].1 >= before[0].1 + 2_000, "{before:?} {after:?}");
}

#[test]
fn a_grantor_refuses_a_node_that_knows_older_voters() {
    let mut world = World::serving(3);
    let request = world.update(1).request(0, true);
    let granted = |world: &mut World, voters| {
        world
            .update(0)
            .on_request(
                1,
                &LeaseRequest {
                    voters,
                    ..request.clone()
                },
            )
            .lease_ms
    };
    assert_eq!(
        [(1, 0), (1, 1), (2, 1)].map(|voters| granted(&mut world, voters)),
        [0, LEASE_MS, LEASE_MS]
    );
}

#[test]
fn no_node_serves_stale_routes_under_random_faults_and_all_serve_afterwards() {
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let size = 3 + seed % 3;
        let mut world = World::serving(size);
        for _ in 0..60 {
            let id = random.random_range(0..size);
            let other = random.random_range(0..size);
            match random.random_range(0..9) {
                0 => world.isolate(id),
                1 => _ = world.cut.insert((id, other)),
                2 => {
                    _ = world
                        .delay_ms
                        .insert((id, other), random.random_range(0..2_000))
                }
                3 => world.node(id).is_applying = false,
                4 => world.node(id).is_running = false,
                5 => {
                    let incarnation = world.node(id).incarnation + 1;
                    world.node(id).tracker = Tracker::new(id);
                    world.node(id).incarnation = incarnation;
                    world.members.insert(id, (incarnation, true));
                }
                6 => (world.cut, world.delay_ms) = Default::default(),
                _ => world.nodes.iter_mut().for_each(|node| {
                    node.is_applying = true;
                    node.is_running = true;
                }),
            }
            world.run(random.random_range(0..1_500));
        }
        (world.cut, world.delay_ms) = Default::default();
        world.nodes.iter_mut().for_each(|node| {
            node.is_applying = true;
            node.is_running = true;
        });
        assert!(
            world.until(|world| world.ids().all(|id| world.serves(id))) < 6_000,
            "seed {seed}"
        );
    }
}

#[test]
fn the_lease_messages_keep_their_encoding() {
    let request = LeaseRequest {
        incarnation: 1,
        sent_ms: 2,
        phase: Phase::Paused {
            round: 3,
            awaits: 4,
            has_lease: true,
        },
        voters: (5, 6),
        meta_index: 7,
        applied: vec![8],
        is_link_whole: true,
        needs_majority: false,
        has_served: true,
        is_disk_slow: false,
        awaited: vec![10],
        suspects: vec![9],
    };
    let admission = Some(RoundAdmission {
        round: 9,
        applied: vec![10],
    });
    let reply = LeaseReply {
        to: 1,
        sent_ms: 2,
        from: 3,
        voters: (4, 5),
        lease_ms: 6,
        unleased_ms: vec![(7, 8)],
        admission,
    };
    let encoded = [
        Progress::LeaseRequest(Box::new(request)),
        Progress::LeaseReply(Box::new(reply)),
    ]
    .map(|message| encode(&message).unwrap());
    assert_eq!(
        encoded[0],
        [
            1, 7, 1, 2, 1, 3, 4, 1, 5, 6, 7, 1, 8, 1, 0, 1, 0, 1, 10, 1, 9
        ]
    );
    assert_eq!(encoded[1], [1, 8, 1, 2, 3, 4, 5, 6, 1, 7, 8, 1, 9, 1, 10]);
    assert_eq!(
        [Phase::Unregistered, Phase::Serving, Phase::Ended].map(|phase| encode(&phase).unwrap()),
        [[1, 0], [1, 2], [1, 3]]
    );
}
