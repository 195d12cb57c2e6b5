//! The rule of the grace period, and the faults that show that the oracle checks each part of it.

use troupemq_core::fault_injection::{QueueFault, inject_queue_fault};

use crate::sim::Options;
use crate::sim::plan::{Feature, MIB, Plan};
use crate::sim::tests::test_kit::pass;
use crate::sim::world::World;

/// The queues pass their limits after about 5 s. Space gets low once during their grace periods of
/// 15 s, and once afterwards.
fn with_low_space_twice(strategy: &'static str) -> World {
    let features = [
        Feature::AbandonedSessions,
        Feature::LaggingSubscribers,
        Feature::LowSpace,
    ];
    let mut plan = Plan::fixed(&[], &[], 0).at_limits(&features, 15);
    plan.shards = 1;
    plan.queues.strategy = strategy;
    plan.expiry_one_in = u32::MAX;
    plan.abandon_one_in = u32::MAX;
    let mut world = World::with_plan(1, plan, &Options::default());
    world.start_nodes();
    world.start_clients(10_000);
    for (before_ms, spare_bytes, for_ms) in [(9_000, MIB, 1_500), (22_000, 0, 4_000)] {
        pass(&mut world, before_ms);
        world.take_space(1, spare_bytes);
        pass(&mut world, for_ms);
        world.free_space();
    }
    world.recover_and_check();
    world
}

#[test]
fn low_space_removes_nothing_that_a_queue_has_taken() {
    let world = with_low_space_twice("discard");
    assert_eq!(world.oracle.failure, None);
    for what in [
        "samples of queues beyond their limits at the disk reserve",
        "samples of queues after their grace periods",
    ] {
        assert!(world.oracle.coverage.count(what) > 0, "no {what}");
    }
}

#[test]
fn with_reject_low_space_removes_nothing() {
    let world = with_low_space_twice("reject");
    assert_eq!(world.oracle.failure, None);
    let what = "samples of queues beyond their limits at the disk reserve";
    assert!(world.oracle.coverage.count(what) > 0);
}

/// Each fault must break the part of the rule that it is aimed at.
#[test]
fn the_oracle_finds_each_fault_in_grace_periods() {
    for (fault, expected) in [
        (
            QueueFault::GraceEndsEarly,
            "during its grace period: Client",
        ),
        (QueueFault::GraceNeverUsedUp, "has grown from"),
    ] {
        inject_queue_fault(Some(fault));
        let failure = with_low_space_twice("discard").oracle.failure.take();
        inject_queue_fault(None);
        assert!(
            failure.as_ref().is_some_and(|it| it.contains(expected)),
            "{fault:?}: {failure:?}"
        );
    }
}
