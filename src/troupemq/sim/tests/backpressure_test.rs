//! A publisher that waits for a slow receiver.

use crate::cluster::Protocol;
use crate::mqtt::QoS;

use crate::sim::Options;
use crate::sim::plan::{Feature, Plan};
use crate::sim::tests::test_kit::*;
use crate::sim::world::World;

/// A cluster with short queues, whose clients are idle and acknowledge at once.
fn with_short_queues(features: &[Feature]) -> World {
    let mut plan = Plan::fixed(features, &[], 0);
    plan.shards = 1;
    plan.queues.messages_max = Some(40);
    plan.queues.in_flight_max = Some(1);
    let mut world = World::with_plan(1, plan, &Options::default());
    for node in &mut world.nodes {
        node.drift_ppm = 0;
    }
    for client in &mut world.clients {
        client.quiet = true;
        client.profile.ack_delay_ms = 0;
    }
    let mut world = balance(world, Protocol::default());
    connect_clients(&mut world, &[0]);
    world
}

/// The oracle checks the order in the group that hashes by publisher.
#[test]
fn no_topic_passes_a_waiting_message_with_the_same_key() {
    let mut world = with_short_queues(&[Feature::HashedGroups]);
    // It subscribes to only one of the publisher's two topics.
    let slow = client(&world, "sleeper-1");
    world.clients[slow].profile.ack_delay_ms = 1_000;
    let publisher = client(&world, "pub-0");
    let mut last = 0;
    for _ in 0..60 {
        last = publish(&mut world, QoS::AtLeastOnce, None);
        world.clients[publisher].profile.topics.reverse();
        run_for(&mut world, 50);
    }
    run_until(&mut world, |world| {
        (0..=last).all(|message| has(world, "by-publisher-0", message))
    });
    let mut messages = world.oracle.messages.iter();
    assert!(
        messages.any(|it| it.acked_ms > Some(it.first_sent_ms + 200)),
        "the publisher was never held back"
    );
}

/// The receiver stays monitored until its grace can be renewed.
#[test]
fn a_slow_receiver_that_has_caught_up_leaves_the_logs_idle() {
    let mut world = with_short_queues(&[]);
    let slow = client(&world, "all-1");
    world.clients[slow].profile.ack_delay_ms = 1_000;
    let mut longest_ms = 0;
    for _ in 0..30 {
        let sent_ms = world.now_ms;
        let message = publish(&mut world, QoS::AtLeastOnce, None);
        run_until(&mut world, |world| {
            world.oracle.messages[message].acked_ms.is_some()
        });
        longest_ms = longest_ms.max(world.now_ms - sent_ms);
    }
    assert!(longest_ms > 200, "the publisher was never held back");

    world.clients[slow].profile.ack_delay_ms = 0;
    run_for(&mut world, 8_000);
    let applied = world.nodes[0].groups();
    run_for(&mut world, 1_000);
    assert_eq!(world.nodes[0].groups(), applied);
}
