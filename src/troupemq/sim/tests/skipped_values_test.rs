//! Subscribers get the last retained values although their node has skipped the changes by
//! installing a snapshot.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::Protocol;
use crate::mqtt::QoS::{self, AtLeastOnce, AtMostOnce};
use crate::mqtt::{Message, Origin};
use crate::replica::{Command, ShardId};

use crate::sim::Options;
use crate::sim::machine::node::SHARDS;
use crate::sim::oracle::Ending;
use crate::sim::plan::{Feature, MIB, Plan};
use crate::sim::tests::test_kit::*;
use crate::sim::trace::Trace;
use crate::sim::world::World;

/// A clean session with QoS 0, and a persistent one with QoS 2.
const SUBSCRIBERS: [&str; 2] = ["values-0", "values"];
/// The shard of all topics.
const SHARD: ShardId = ShardId(0);
const GROUP: u16 = 1;
/// A snapshot is taken every 200 entries, and the last 50 stay in the log. So a replica that stops
/// this far after one soon needs the next, before its node is declared dead.
const ENTRIES_BEFORE_CUT: u64 = 125;
/// Its values have a Message Expiry Interval.
const EXPIRING: &str = "v/expiring";

/// A topic without its last level, a QoS, and whether the message is a deletion.
type Change = (&'static str, QoS, bool);

fn retain(world: &mut World, publisher: &str, (name, qos, is_deletion): Change) {
    let topic = (0..100)
        .map(|number| format!("{name}/{number}"))
        .find(|topic| ShardId::of(topic, SHARDS) == SHARD)
        .unwrap();
    let publisher = client(world, publisher);
    let change = (topic.as_str(), qos, is_deletion);
    let message = world.clients[publisher].retain_now(change, world.now_ms, &mut world.oracle);
    if name == EXPIRING && !is_deletion {
        world.oracle.messages[message].expiry_s = Some(86_400);
    }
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
    subscribed_with(Plan::fixed(&[Feature::Devices], &[], 0))
}

fn subscribed_with(plan: Plan) -> (World, usize) {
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

/// Makes the changes while the subscribers' node is cut off, and returns when that node has
/// installed a snapshot. The trace begins when the links recover.
fn skip((mut world, home): (World, usize), changes: &[Change]) -> World {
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
    run_until(&mut world, |world| {
        world.oracle.coverage.count("snapshots installed") > snapshots
    });
    world
}

/// The topics of the messages that each subscriber gets until the cluster is idle, in which time
/// there are that many `connects`. The oracle checks the values.
fn received(mut world: World, connects: u64) -> [Vec<String>; 2] {
    let accepted = |world: &World| world.oracle.coverage.count("connections accepted");
    let before = accepted(&world);
    // This also connects an offline subscriber, and at last publishes on `v/0`.
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    assert_eq!(accepted(&world), before + connects);
    let events = world.oracle.trace.last(usize::MAX);
    SUBSCRIBERS.map(|id| {
        let delivery = format!(" {id} gets ");
        let name = |event: &String| {
            let (label, rest) = event.split_once(&delivery)?.1.split_once(" on ")?;
            let (name, _) = rest.rsplit_once('/')?;
            let kind = if label.is_empty() { " deleted" } else { "" };
            (name != "v").then(|| format!("{name}{kind}"))
        };
        let mut names: Vec<String> = events.iter().filter_map(name).collect();
        names.sort();
        names
    })
}

#[test]
fn a_skipped_value_is_sent_once_and_an_unchanged_one_is_not_repeated() {
    let changes = [("v/new", AtMostOnce, false), ("v/old", AtMostOnce, false)];
    let world = skip(subscribed(), &changes);
    assert_eq!(received(world, 0), [["v/new", "v/old"]; 2]);
}

#[test]
fn a_skipped_deletion_is_sent() {
    let world = skip(subscribed(), &[("v/old", AtMostOnce, true)]);
    assert_eq!(received(world, 0), [["v/old deleted"]; 2]);
}

/// The snapshot lacks `v/old`, although no client has deleted it.
#[test]
fn a_message_that_was_not_retained_causes_no_deletion() {
    let (mut world, home) = subscribed_with(Plan {
        volume_bytes: Some(3 * 1024 * MIB),
        ..Plan::fixed(&[Feature::Devices], &[], 0)
    });
    let full = leader(&world, GROUP);
    world.take_space(full, 0);
    run_for(&mut world, 1_000);
    let world = skip((world, home), &[("v/old", AtMostOnce, false)]);
    assert_eq!(received(world, 0), [[""; 0]; 2]);
}

/// Neither the old replica nor the snapshot has the topic.
fn skip_value_and_deletion(name: &'static str) -> World {
    let changes = [(name, AtLeastOnce, false), (name, AtMostOnce, true)];
    skip(subscribed(), &changes)
}

#[test]
fn a_queued_value_is_followed_by_its_skipped_deletion() {
    for name in ["v/new", EXPIRING] {
        let [clean, persistent] = received(skip_value_and_deletion(name), 0);
        assert_eq!(clean, [""; 0]);
        assert_eq!(persistent, [name.to_owned(), format!("{name} deleted")]);
    }
}

#[test]
fn a_session_that_reconnects_first_still_gets_the_skipped_deletion() {
    let mut world = skip_value_and_deletion("v/new");
    let subscriber = client(&world, "values");
    run_until(&mut world, |world| {
        let events = world.oracle.trace.last(usize::MAX);
        events.iter().any(|event| event.contains(" values gets m"))
            && world.clients[subscriber].is_at_rest()
    });
    world.clients[subscriber].leave(Ending::Disconnect, world.now_ms, &mut world.oracle);
    world.oracle.trace = Trace::new(false);
    let [_, persistent] = received(world, 1);
    assert_eq!(persistent, ["v/new deleted"]);
}

/// The guarantees name this loss.
#[test]
fn a_session_that_connects_after_the_snapshot_keeps_a_value_with_a_skipped_qos_0_deletion() {
    let (mut world, home) = subscribed();
    let away = client(&world, "values");
    world.clients[away].leave(Ending::Disconnect, world.now_ms, &mut world.oracle);
    world.clients[away].next_connect_ms = u64::MAX;
    run_for(&mut world, 200);
    let changes = [("v/new", AtLeastOnce, false), ("v/new", AtMostOnce, true)];
    let mut world = skip((world, home), &changes);
    world.recover_and_check();
    assert_eq!(world.oracle.failure, None);
    let what = "last values whose deletion their node skipped";
    assert_eq!(world.oracle.coverage.count(what), 1);
}

/// No client has deleted the value, and the snapshot precedes the subscriber's connection.
#[test]
fn a_snapshot_causes_no_deletion_for_a_later_connection() {
    let (mut world, home) = subscribed();
    let away = client(&world, "values");
    world.clients[away].leave(Ending::Disconnect, world.now_ms, &mut world.oracle);
    world.clients[away].next_connect_ms = u64::MAX;
    run_for(&mut world, 200);
    retain(&mut world, "racer-1", ("v/new", AtLeastOnce, false));
    run_for(&mut world, 2_000);
    let stored = world.nodes[home].read(SHARD, |state| state.retained_matching("v/new/+", 0));
    let message = Arc::new(Message {
        payload: Bytes::new(),
        origin: Origin::Broker,
        ..Message::clone(&stored.unwrap()[0])
    });
    world.nodes[home].spawn(&world.net, |node| async move {
        let cluster = node.cluster().unwrap();
        let deleted = cluster.submit_everywhere(SHARD, Command::Retain { message });
        deleted.await.unwrap();
    });
    run_for(&mut world, 200);
    let [clean, persistent] = received(skip((world, home), &[]), 1);
    assert_eq!(clean, [""; 0]);
    assert_eq!(persistent, ["v/new"]);
}
