//! The losses that the guarantees name for a disk near its reserve.

use crate::cluster::Protocol;
use crate::mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::Options;
use super::plan::{Feature, Plan};
use super::test_kit::*;
use super::world::World;

#[test]
fn at_the_reserve_reports_of_a_clean_session_and_retained_qos_0_messages_are_not_stored() {
    let features = [Feature::Devices, Feature::SlowSubscribers];
    let mut plan = Plan::fixed(&features, &[], 0).at_limits(&[Feature::LowSpace], 0);
    plan.queues.in_flight_max = Some(1);
    let mut world = World::with_plan(1, plan, &Options::default());
    world.clients.iter_mut().for_each(|it| it.quiet = true);
    let mut world = balance(world, Protocol::default());
    connect_clients(&mut world, &[0, 1, 2]);
    let racer = client(&world, "racer-1");
    let retain = |world: &mut World, qos| {
        let value = ("v/last", qos, false);
        world.clients[racer].retain_now(value, world.now_ms, &mut world.oracle);
    };
    run_for(&mut world, 1_000);
    retain(&mut world, AtLeastOnce);
    // Most of these expire in the queue of the slow clean session.
    for _ in 0..6 {
        publish(&mut world, AtLeastOnce, Some(2));
    }
    run_for(&mut world, 500);
    world.take_space(1, 0);
    run_for(&mut world, 500);
    retain(&mut world, AtMostOnce);
    run_for(&mut world, 8_000);
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    for what in [
        "losses whose report could not be stored",
        "last values that had no room to be retained",
    ] {
        assert!(world.oracle.coverage.count(what) > 0, "no {what}");
    }
}
