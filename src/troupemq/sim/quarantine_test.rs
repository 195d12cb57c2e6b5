//! A node that cannot load its state goes through the program's own quarantine and refill.

use crate::replica::large_payload::INLINE_BYTES_MAX;

use super::Options;
use super::faults::Fault;
use super::plan::{Feature, Plan};
use super::test_kit::*;
use super::world::World;

#[test]
fn a_node_whose_start_needs_a_damaged_payload_is_refilled_and_loses_nothing() {
    let plan = Plan::fixed(&[Feature::Segments, Feature::Retained], &[], 0);
    let mut world = World::with_plan(1, plan, &Options::default());
    world.start_nodes();
    world.start_clients(1);
    // Only a retained payload of this size is in a segment.
    let keeper = client(&world, "keeper-0");
    world.clients[keeper].quiet = true;
    let message = world.clients[keeper]
        .publish_now(
            crate::mqtt::QoS::AtLeastOnce,
            None,
            world.now_ms,
            &mut world.oracle,
        )
        .unwrap();
    world.oracle.messages[message].padding_bytes = INLINE_BYTES_MAX + 1;
    run_until(&mut world, |world| {
        world.oracle.messages[message].acked_ms.is_some()
    });
    run_for(&mut world, 500);

    world.inject(Fault::DamagedStart);
    let node = world.faults.refilling[0];
    run_until(&mut world, |world| {
        (1..=2).any(|group| world.nodes[node].is_quarantined(group))
    });
    run_until(&mut world, |world| world.faults.refilling.is_empty());
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
}
