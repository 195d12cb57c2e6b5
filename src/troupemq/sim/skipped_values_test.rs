//! Subscribers get the last retained values although their node has skipped the changes by
//! installing a snapshot.

use crate::cluster::Protocol;
use crate::mqtt::QoS::{self, AtLeastOnce, AtMostOnce};
use crate::replica::ShardId;

use super::Options;
use super::node::SHARDS;
use super::plan::{Feature, Plan};
use super::test_kit::*;
use super::trace::Trace;
use super::world::World;

/// A clean session with QoS 0, and a persistent one with QoS 2.
const SUBSCRIBERS: [&str; 2] = ["values-0", "values"];
/// The shard of all topics.
const SHARD: ShardId = ShardId(0);
const GROUP: u16 = 1;
/// A snapshot is taken every 200 entries, and the last 50 stay in the log. So a replica that stops
/// this far after one soon needs the next, before its node is declared dead.
const ENTRIES_BEFORE_CUT: u64 = 125;

/// A topic without its last level, a QoS, and whether the message is a deletion.
type Change = (&'static str, QoS, bool);

fn retain(world: &mut World, publisher: &str, (name, qos, is_deletion): Change) {
    let topic = (0..100)
        .map(|number| format!("{name}/{number}"))
        .find(|topic| ShardId::of(topic, SHARDS) == SHARD)
        .unwrap();
    let publisher = client(world, publisher);
    let change = (topic.as_str(), qos, is_deletion);
    world.clients[publisher].retain_now(change, world.now_ms, &mut world.oracle);
}

/// Adds entries to the shard's log.
fn write_until(world: &mut World, condition: impl Fn(&World) -> bool) {
    let end_ms = world.now_ms + WAIT_MS_MAX;
    while !condition(world) {
        assert!(world.now_ms < end_ms);
        retain(world, "racer-2", ("x", AtMostOnce, false));
        run_for(world, 5);
    }
}

fn write_for(world: &mut World, ms: u64) {
    let end_ms = world.now_ms + ms;
    write_until(world, |world| world.now_ms >= end_ms);
}

/// A cluster whose subscribers have the values of `v/old` and `v/same`, and their node. It leads
/// the other shard. All other clients are on the leader of `SHARD`.
fn subscribed() -> (World, usize) {
    let plan = Plan::fixed(&[Feature::Devices], &[], 0);
    let world = World::with_plan(1, plan, &Options::default());
    let mut world = balance(world, Protocol::default());
    let [home, other_home] = [GROUP + 1, GROUP].map(|group| leader(&world, group));
    for client in &mut world.clients {
        let is_subscriber = SUBSCRIBERS.contains(&client.profile.id.as_str());
        client.profile.home = Some(if is_subscriber { home } else { other_home });
        client.profile.abandon_one_in = None;
        client.quiet = true;
    }
    world.start_clients(1);
    run_for(&mut world, 2_000);
    for name in ["v/old", "v/same"] {
        retain(&mut world, "racer-1", (name, AtLeastOnce, false));
    }
    run_for(&mut world, 2_000);
    (world, home)
}

/// Makes the changes while the subscribers' node is cut off, until it needs a snapshot. Returns the
/// topics of the messages that each subscriber gets after that. The oracle checks their values.
fn topics_after_skipping(changes: &[Change]) -> [Vec<String>; 2] {
    let (mut world, home) = subscribed();
    let leader = leader(&world, GROUP);
    let indexes = |world: &World| {
        let (_, applied, snapshot) = world.nodes[leader].groups()[usize::from(GROUP)];
        (applied, snapshot)
    };
    let (_, snapshot) = indexes(&world);
    write_until(&mut world, |world| {
        indexes(world).0 >= snapshot + ENTRIES_BEFORE_CUT
    });
    let snapshots = world.oracle.coverage.count("snapshots installed");
    let connections = world.oracle.coverage.count("connections accepted");

    isolate(&mut world, home);
    for change in changes {
        retain(&mut world, "racer-1", *change);
        write_for(&mut world, 100);
    }
    // The reset loses the QoS 0 messages that are on their way.
    for other in others(home) {
        world.net.reset(home, other);
    }
    write_until(&mut world, |world| indexes(world).1 > snapshot);
    write_for(&mut world, 500);
    world.oracle.trace = Trace::new(false);
    world.net.heal();
    run_for(&mut world, 5_000);

    let coverage = &world.oracle.coverage;
    assert!(coverage.count("snapshots installed") > snapshots);
    assert_eq!(coverage.count("connections accepted"), connections);
    let events = world.oracle.trace.last(usize::MAX);
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    SUBSCRIBERS.map(|id| {
        let delivery = format!(" {id} gets ");
        let name = |event: &String| {
            let (_, rest) = event.split_once(&delivery)?.1.split_once(" on ")?;
            Some(rest.rsplit_once('/')?.0.to_owned())
        };
        let mut names: Vec<String> = events.iter().filter_map(name).collect();
        names.sort();
        names
    })
}

#[test]
fn a_skipped_value_is_sent_once_and_an_unchanged_one_is_not_repeated() {
    let changes = [("v/new", AtMostOnce, false), ("v/old", AtMostOnce, false)];
    assert_eq!(topics_after_skipping(&changes), [["v/new", "v/old"]; 2]);
}

#[test]
fn a_skipped_deletion_is_sent() {
    let changes = [("v/old", AtMostOnce, true)];
    assert_eq!(topics_after_skipping(&changes), [["v/old"]; 2]);
}

/// Neither the old replica nor the snapshot has the topic.
#[test]
fn a_queued_value_is_followed_by_its_skipped_deletion() {
    let changes = [("v/new", AtLeastOnce, false), ("v/new", AtMostOnce, true)];
    let [clean, persistent] = topics_after_skipping(&changes);
    assert_eq!(clean, [""; 0]);
    assert_eq!(persistent, ["v/new", "v/new"]);
}
