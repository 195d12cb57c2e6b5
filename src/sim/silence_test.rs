//! Failover from a silent node in simulated time, and the absence of elections under lesser faults.

use crate::cluster::Protocol;
use crate::replica::ShardId;

use super::node::SHARDS;
use super::oracle::Ending;
use super::world::World;
use super::{Options, Scenario};

const NODES: usize = 3;
const WAIT_MS_MAX: u64 = 60_000;

/// A cluster in which each node leads one group, so that the balancer is idle.
fn balanced(seed: u64, protocol: Protocol) -> World {
    let mut world = World::new(seed, Scenario::Isolation, &Options::default());
    world.nodes.iter_mut().for_each(|node| node.protocol = protocol);
    world.start_nodes();
    world.until("balanced leadership", WAIT_MS_MAX, |world| world.nodes.iter().all(|node| node.led_groups().len() == 1));
    world
}

fn leader(world: &World, group: u16) -> usize {
    world.nodes.iter().position(|node| node.led_groups() == [group]).unwrap()
}

fn others(node: usize) -> [usize; 2] {
    [(node + 1) % NODES, (node + 2) % NODES]
}

fn connect_clients(world: &mut World, homes: &[usize]) {
    for client in &mut world.clients {
        client.profile.home = Some(homes[client.index % homes.len()]);
        client.profile.abandon_one_in = None;
    }
    world.start_clients(1);
    run_for(world, 1_000);
}

/// Also checks that no shard has two leaders. A paused node cannot act on its old state.
fn run_until(world: &mut World, condition: impl Fn(&World) -> bool) {
    world.until("the end of a step of the test", WAIT_MS_MAX, |world| {
        for shard in (0..SHARDS).map(ShardId) {
            let leaders = world.nodes.iter().filter(|node| !node.is_paused(world.now_ms + 5) && node.leads(shard));
            assert!(leaders.count() <= 1, "{shard:?} has two leaders at {} ms", world.now_ms);
        }
        condition(world)
    });
    assert_eq!(world.oracle.failure, None);
}

fn run_for(world: &mut World, ms: u64) {
    let end_ms = world.now_ms + ms;
    run_until(world, |world| world.now_ms >= end_ms);
}

fn terms(world: &World, node: usize) -> Vec<u64> {
    world.nodes[node].groups().into_iter().map(|(term, _, _)| term).collect()
}

fn cut(world: &World, from: usize, to: usize) {
    world.net.change_direction(from, to, |direction| direction.cut = true);
}

fn freeze(world: &mut World, node: usize) {
    world.nodes[node].pause(world.now_ms, WAIT_MS_MAX);
}

fn cut_outgoing(world: &mut World, node: usize) {
    others(node).into_iter().for_each(|other| cut(world, node, other));
}

fn isolate(world: &mut World, node: usize) {
    cut_outgoing(world, node);
    others(node).into_iter().for_each(|other| cut(world, other, node));
}

#[test]
fn a_silent_shard_leader_delays_connack_and_puback_by_a_second_at_most() {
    let faults: [fn(&mut World, usize); 3] = [freeze, isolate, cut_outgoing];
    for (seed, fault) in (1..).zip(faults) {
        let mut world = balanced(seed, Protocol::default());
        let shard = ShardId::of("g-1", SHARDS);
        let silent = leader(&world, shard.0 + 1);
        connect_clients(&mut world, &others(silent));
        let client = world.clients.iter().position(|client| client.profile.id == "g-1").unwrap();

        let began_ms = world.now_ms;
        fault(&mut world, silent);
        world.clients[client].leave(Ending::Takeover, began_ms, &mut world.oracle);
        world.clients[client].next_connect_ms = began_ms;
        run_until(&mut world, |world| world.clients[client].is_online());
        let connack_ms = world.now_ms - began_ms;
        run_for(&mut world, 1_000);

        let sent = world.oracle.messages.iter().filter(|message| message.qos as u8 > 0 && message.sends > 0);
        let waits = sent.map(|message| message.acked_ms.unwrap_or(world.now_ms) - message.first_sent_ms);
        let puback_ms = waits.max().unwrap();
        eprintln!("seed {seed}: CONNACK after {connack_ms} ms, PUBACK after {puback_ms} ms");
        assert!((650..=1_000).contains(&connack_ms), "seed {seed}: {connack_ms}");
        assert!((200..=1_000).contains(&puback_ms), "seed {seed}: {puback_ms}");
    }
}

#[test]
fn leaders_of_meta_and_of_older_releases_keep_their_whole_raft_lease() {
    for (group, protocol) in [(0, Protocol::default()), (1, Protocol { max: 4, ..Protocol::default() })] {
        let mut world = balanced(1, protocol);
        let silent = leader(&world, group);
        let began_ms = world.now_ms;
        isolate(&mut world, silent);
        run_until(&mut world, |world| others(silent).iter().any(|node| world.nodes[*node].led_groups().contains(&group)));
        let gap_ms = world.now_ms - began_ms;
        assert!((1_100..=1_400).contains(&gap_ms), "group {group}: {gap_ms}");
    }
}

#[test]
fn stalls_delays_and_one_broken_link_cause_no_election() {
    let mut world = balanced(1, Protocol::default());
    connect_clients(&mut world, &[0, 1, 2]);
    let before = terms(&world, 0);
    let settle = |world: &mut World, fault: &str, ms| {
        run_for(world, ms);
        world.net.heal();
        run_for(world, 500);
        assert!((0..NODES).all(|node| terms(world, node) == before), "an election after {fault}");
    };
    for node in 0..NODES {
        world.nodes[node].pause(world.now_ms, 600);
        settle(&mut world, "a short pause of one node", 600);
    }
    // The leader resumes last, when its followers have long heard nothing from it.
    let last = leader(&world, 1);
    for node in 0..NODES {
        world.nodes[node].pause(world.now_ms, if node == last { 1_400 } else { 1_000 });
    }
    settle(&mut world, "a pause of all nodes", 1_400);
    for node in &mut world.nodes {
        node.disk_busy_until_ms = world.now_ms + 1_000;
    }
    settle(&mut world, "a stall of all disks", 1_000);
    for (from, to) in (0..NODES).flat_map(|from| others(from).map(|to| (from, to))) {
        world.net.change_direction(from, to, |direction| direction.delay_ms = (100, 250));
    }
    settle(&mut world, "slow links", 2_000);
    let [other, _] = others(last);
    cut(&world, last, other);
    cut(&world, other, last);
    settle(&mut world, "one broken link", 2_500);
}
