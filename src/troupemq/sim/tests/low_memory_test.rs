//! The rules for low memory, and the proof that the oracle checks each in both directions.

use crate::cluster::Protocol;

use crate::sim::Options;
use crate::sim::machine::memory::Pressure::{self, AboveMark, AtMark, OnNode};
use crate::sim::plan::{Feature, Plan};
use crate::sim::tests::test_kit::{balance, client, pass};
use crate::sim::world::World;

/// A cluster in which one session is offline, and has a short queue.
fn aged(features: &[Feature], strategy: &'static str) -> World {
    let limits = [Feature::AbandonedSessions, Feature::LowMemory];
    let mut plan = Plan::fixed(features, &[], 0).at_limits(&limits, 4);
    plan.queues.messages_max = Some(200);
    plan.queues.strategy = strategy;
    plan.sleep_ms = 500..=1_000;
    // A transfer of leadership would count as a fault, after which the oracle waits again.
    let world = World::with_plan(1, plan, &Options::default());
    let mut world = balance(world, Protocol::default());
    world.start_clients(1_000);
    let newcomer = client(&world, "late-abandoned-1");
    world.clients[newcomer].next_connect_ms = u64::MAX;
    pass(&mut world, 9_000);
    world
}

/// A new persistent session tries to connect after the nodes have sampled their memory.
fn run(world: &mut World) {
    let newcomer = client(world, "late-abandoned-1");
    world.clients[newcomer].next_connect_ms = world.now_ms + 2_500;
    pass(world, 4_000);
}

#[test]
fn a_cluster_that_is_short_of_memory_refuses_only_growth_and_drops_only_for_offline_queues() {
    let mut world = aged(&[Feature::Devices, Feature::Retained], "discard");
    for (pressure, sign) in [
        (OnNode(1), "signs of a node without memory"),
        (AtMark, "retained messages refused for memory"),
        (AboveMark, "messages dropped for offline queues"),
    ] {
        let signs = [sign, "sessions refused for memory", "messages acknowledged"];
        let before = signs.map(|what| world.oracle.coverage.count(what));
        world.take_memory(pressure);
        run(&mut world);
        world.free_memory();
        assert_eq!(world.oracle.failure, None, "{pressure:?}");
        for (what, before) in signs.into_iter().zip(before) {
            assert!(
                world.oracle.coverage.count(what) > before,
                "{pressure:?}: no {what}"
            );
        }
    }
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
}

#[test]
fn the_reports_of_drops_for_memory_survive_the_nodes_that_route_the_messages() {
    let mut world = aged(&[], "discard");
    world.take_memory(AboveMark);
    pass(&mut world, 2_000);
    for node in 0..3 {
        world.crash(node, false);
        world.until("the node returns", 30_000, World::all_are_ready);
    }
    world.free_memory();
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    let coverage = &world.oracle.coverage;
    assert!(coverage.count("messages dropped for offline queues") > 0);
    assert_eq!(coverage.count("drops for memory that one node reports"), 0);
}

#[test]
fn with_reject_an_offline_queue_without_room_refuses_messages() {
    let mut world = aged(&[], "reject");
    assert_eq!(world.oracle.coverage.count("messages refused"), 0);
    world.take_memory(AboveMark);
    run(&mut world);
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    for what in ["messages refused", "samples of offline queues without room"] {
        assert!(world.oracle.coverage.count(what) > 0, "no {what}");
    }
}

#[test]
fn an_unlimited_queue_without_memory_refuses_messages_and_drops_none() {
    let features = [Feature::AbandonedSessions, Feature::LowMemory];
    let plan = Plan::fixed(&[], &[], 0).at_limits(&features, 0).unlimited();
    let world = World::with_plan(1, plan, &Options::default());
    let mut world = balance(world, Protocol::default());
    world.start_clients(1_000);
    pass(&mut world, 4_000);
    world.take_memory(AboveMark);
    pass(&mut world, 3_000);
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    let what = "messages refused for full queues";
    assert!(world.oracle.coverage.count(what) > 0);
}

/// The nodes have another shortage than the oracle expects, and so act like a faulty broker.
#[test]
fn the_oracle_finds_a_refusal_or_drop_that_is_missing_or_has_no_cause() {
    let devices = &[Feature::Devices][..];
    let cases: [(&[Feature], _, Option<Pressure>, &str); 8] = [
        (&[], None, Some(AtMark), "got a new session"),
        (devices, None, Some(AtMark), "got a new retained topic"),
        (&[], Some(AtMark), None, "late-abandoned-1 was refused, but"),
        (
            devices,
            Some(AtMark),
            None,
            "was refused, but there was room",
        ),
        (&[], Some(AboveMark), Some(AtMark), "but there was memory"),
        (&[], Some(AtMark), Some(AboveMark), "has grown from"),
        (&[], Some(AtMark), Some(OnNode(1)), "node 1 takes clients"),
        (
            &[],
            Some(OnNode(2)),
            Some(OnNode(1)),
            "node 2 takes no clients",
        ),
    ];
    for (features, actual, assumed, expected) in cases {
        let mut world = aged(features, "discard");
        world.set_pressure(actual);
        if let Some(pressure) = assumed {
            world.oracle.memory_taken(pressure, world.now_ms);
        }
        run(&mut world);
        let failure = world.oracle.failure.take();
        assert!(
            failure.as_ref().is_some_and(|it| it.contains(expected)),
            "{actual:?} {assumed:?}: {failure:?}"
        );
    }
}
