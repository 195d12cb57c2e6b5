//! Power cuts of a single node, which commits the connects of clean sessions before their flush.

use std::rc::Rc;

use rand::RngExt;
use troupemq_core::fault_injection::{self, InjectedFault};

use crate::mqtt::QoS::AtLeastOnce;
use crate::sim::clients::device::{Device, Session};
use crate::sim::tests::test_kit::{WAIT_MS_MAX, pass};
use crate::sim::world::World;
use crate::sim::{Options, Scenario, run_scenario};

const SEEDS: std::ops::Range<u64> = 0..4;
const POWER_CUTS: usize = 8;

fn one_node() -> Options {
    Options {
        nodes: 1,
        chaos_ms: 20_000,
        ..Options::default()
    }
}

fn open(world: &mut World, id: &str, session: Session, filter: Option<&str>) -> Device {
    let pipe = world.nodes[0].accept(&world.net, 1).unwrap();
    Device::connect(pipe, id, session, filter)
}

fn ready(world: &mut World, id: &str, session: Session, filter: Option<&str>) -> Device {
    let mut device = open(world, id, session, filter);
    let end_ms = world.now_ms + WAIT_MS_MAX;
    while !device.poll().is_ready() && world.now_ms < end_ms {
        world.step();
    }
    device
}

/// Publishes to an offline session while clean sessions connect, and cuts the power. Returns the
/// number of acknowledged messages, and how many of them were lost.
///
/// No client subscribes to lifecycle events, because a connect with an event is not volatile.
fn power_cut(world: &mut World, topic: &str) -> (usize, usize) {
    drop(ready(world, topic, Session::Persistent, Some(topic)));
    let mut publisher = ready(world, "publisher", Session::Clean, None);
    let mut visitors = Vec::new();
    for id in 1..world.rng.random_range(20..60) {
        if world.rng.random() {
            publisher.publish(id, topic, AtLeastOnce, false);
        } else {
            visitors.push(open(world, &format!("clean-{id}"), Session::Clean, None));
        }
        world.step();
    }
    let acknowledged = publisher.poll().acknowledged;
    let net = Rc::clone(&world.net);
    world.nodes[0].crash(&net, &mut world.rng, true);
    world.start_nodes();

    // The log keeps a prefix of the messages, so their number shows which are there.
    let mut reader = ready(world, topic, Session::Persistent, None);
    for _ in 0..10 {
        reader.poll();
        pass(world, 200);
    }
    (acknowledged, acknowledged.saturating_sub(reader.received))
}

fn acknowledged_and_lost(seed: u64) -> (usize, usize) {
    let mut world = World::with_shards(seed, Scenario::PowerCuts, 1, &one_node());
    world.nodes[0].sync_ms = 25 + 10 * seed;
    world.start_nodes();
    let (mut acknowledged, mut lost) = (0, 0);
    for cut in 0..POWER_CUTS {
        let counts = power_cut(&mut world, &format!("readings-{cut}"));
        acknowledged += counts.0;
        lost += counts.1;
    }
    let failure = world.oracle.failure.take();
    drop(world);
    assert_eq!(failure, None, "seed {seed}");
    (acknowledged, lost)
}

#[test]
fn clean_connects_commit_no_message_before_its_flush() {
    for seed in SEEDS {
        let (acknowledged, lost) = acknowledged_and_lost(seed);
        assert!(acknowledged > POWER_CUTS, "seed {seed}: {acknowledged}");
        assert_eq!(lost, 0, "seed {seed}");
    }
}

#[test]
fn power_cuts_expose_a_commit_past_a_pending_flush() {
    fault_injection::inject(Some(InjectedFault::CommitPastPendingFlush));
    let is_found = SEEDS.into_iter().any(|it| acknowledged_and_lost(it).1 > 0);
    fault_injection::inject(None::<InjectedFault>);
    assert!(is_found);
}

#[test]
fn a_single_node_keeps_every_guarantee_through_power_cuts() {
    for seed in 1..=2 {
        let outcome = run_scenario(seed, Scenario::PowerCuts, &one_node());
        assert_eq!(outcome.failure, None, "seed {seed}");
        assert!(outcome.coverage.count("power losses of all nodes") > 0);
    }
}
