//! Counts the commits that a client waits for, on nodes that are far apart.

use super::cluster::{Counted, SETTLE_MS};
use crate::mqtt::QoS::AtLeastOnce;
use crate::sim::clients::device::{Device, Session};
use crate::sim::tests::test_kit::NODES;

/// Runs a scenario with each node as the client's. The nodes stop before the caller asserts.
fn on_each_node<T>(mut scenario: impl FnMut(&mut Counted, usize) -> T) -> [T; NODES] {
    let mut cluster = Counted::start(NODES);
    cluster.set_link_delay(20);
    std::array::from_fn(|node| {
        cluster.run_for(SETTLE_MS);
        scenario(&mut cluster, node)
    })
}

/// Waits for the device's CONNACK and SUBACK, and counts the entries until then.
fn entries_until_ready(cluster: &mut Counted, node: usize, device: &mut Device) -> u64 {
    cluster.entries_during(node, |it| it.run_until(|| device.poll().is_ready()))
}

fn idle(cluster: &mut Counted, mut device: Device) -> Device {
    cluster.run_until(|| device.poll().is_ready());
    cluster.run_for(SETTLE_MS);
    device
}

fn persistent(cluster: &mut Counted, node: usize, id: &str, filter: Option<&str>) -> Device {
    Device::connect(
        cluster.accept(node % NODES),
        id,
        Session::Persistent,
        filter,
    )
}

#[test]
fn the_takeover_of_an_idle_connection_commits_only_the_connect() {
    let entries = on_each_node(|cluster, node| {
        let id = format!("device-{node}");
        let old = persistent(cluster, node + 1, &id, None);
        let _old = idle(cluster, old);
        let mut new = persistent(cluster, node, &id, None);
        entries_until_ready(cluster, node, &mut new)
    });
    assert_eq!(entries, [1; NODES]);
}

#[test]
fn a_takeover_follows_the_held_acknowledgement_of_the_old_connection() {
    let repeated = on_each_node(|cluster, node| {
        let id = format!("device-{node}");
        let old = persistent(cluster, node + 1, &id, Some(&id));
        let mut old = idle(cluster, old);
        old.publish(1, &id, AtLeastOnce, false);
        cluster.run_until(|| old.poll().received == 1);
        let new = persistent(cluster, node, &id, None);
        idle(cluster, new).poll().received
    });
    assert_eq!(repeated, [0; NODES]);
}

#[test]
fn the_first_message_after_a_will_waits_for_no_commit() {
    let mut entries = on_each_node(|cluster, node| {
        let id = format!("device-{node}");
        let old = Device::with_will(cluster.accept((node + 1) % NODES), &id, false);
        let _old = idle(cluster, old);
        let mut new = Device::with_will(cluster.accept(node), &id, false);
        cluster.run_until(|| new.poll().is_ready());
        new.publish(1, &id, AtLeastOnce, false);
        cluster.entries_during(node, |it| it.run_until(|| new.poll().acknowledged == 1))
    });
    // The shard's leader may meanwhile commit its position in the outbox.
    entries.sort_unstable();
    assert_eq!(entries[..2], [0, 0]);
}

#[test]
fn a_suback_waits_for_one_commit_and_its_retained_message_arrives_once() {
    let results = on_each_node(|cluster, node| {
        let id = format!("device-{node}");
        let mut publisher = retain(cluster, &id);
        let mut device = persistent(cluster, node, &id, Some(&id));
        let entries = entries_until_ready(cluster, node, &mut device);
        cluster.run_for(SETTLE_MS);
        let received = device.poll().received;
        cluster.run_for(SETTLE_MS);
        let resumed = persistent(cluster, node, &id, None);
        let repeated = idle(cluster, resumed).poll().received;
        (publisher.poll().acknowledged, entries, received, repeated)
    });
    // The other entry is the connect.
    assert_eq!(results, [(1, 2, 1, 0); NODES]);
}

fn retain(cluster: &mut Counted, topic: &str) -> Device {
    let id = format!("publisher-{topic}");
    let mut publisher = persistent(cluster, 0, &id, None);
    cluster.run_until(|| publisher.poll().is_ready());
    publisher.publish(1, topic, AtLeastOnce, true);
    idle(cluster, publisher)
}
