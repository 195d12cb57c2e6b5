//! Counts what common operations cost, and compares that with `limits.txt`.
//!
//! The counts do not depend on the machine or its load. They leave out what an idle cluster does in
//! the same time. A count that is a tenth below its limit fails too, so that gains are recorded.

mod cluster;
mod device;

use std::collections::BTreeMap;

use crate::mqtt::QoS::AtLeastOnce;

use cluster::{Counted, Counts};
use device::{Device, Session};

/// The operations of a scenario that makes one request at a time.
const TIMES: usize = 50;
const STORM_CLIENTS: usize = 960;
const STORM_HANDSHAKES: usize = 96;
const IDLE_SECONDS: usize = 10;

/// Compares the counts per operation with the scenario's lines of `limits.txt`.
#[track_caller]
#[expect(clippy::cast_precision_loss, reason = "counts far below 2^53")]
fn check(scenario: &str, operations: usize, counts: &Counts) {
    let limits: BTreeMap<&str, f64> = include_str!("limits.txt")
        .lines()
        .filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [name, count, limit] if name == scenario => Some((count, limit.parse().unwrap())),
            _ => None,
        })
        .collect();
    assert!(!limits.is_empty() && limits.keys().all(|name| counts.contains_key(name)), "{scenario}: {limits:?}");
    let mut wrong = Vec::new();
    for (name, count) in counts {
        let each = *count as f64 / operations as f64;
        eprintln!("{scenario} {name} {each:.3}");
        if let Some(limit) = limits.get(name).filter(|limit| !(**limit * 0.9..=**limit).contains(&each)) {
            wrong.push(format!("{name} is {each:.3}, and its limit {limit}"));
        }
    }
    assert!(wrong.is_empty(), "{scenario}: {wrong:?}. If that is intended, change src/sim/counts/limits.txt.");
}

/// Repeats an operation. The pause lets the commits that follow its response end.
fn repeat<T>(cluster: &mut Counted, scenario: &str, mut operation: impl FnMut(&mut Counted, usize) -> T) -> Vec<T> {
    let mut results = Vec::new();
    let counts = cluster.count(|cluster| {
        for number in 0..TIMES {
            results.push(operation(cluster, number));
            cluster.run_for(5);
        }
    });
    check(scenario, TIMES, &counts);
    results
}

fn connected(cluster: &mut Counted, id: &str, session: Session, filter: Option<&str>) -> Device {
    let mut device = Device::connect(cluster.accept(0), id, session, filter);
    cluster.run_until(|| device.poll().is_ready());
    device
}

fn subscriber(cluster: &mut Counted, number: usize) -> Device {
    connected(cluster, &format!("device-{number}"), Session::Persistent, Some(&format!("commands/{number}")))
}

/// Publishes messages of 64 bytes, and waits until each is acknowledged and has reached `receiver`.
fn publish(cluster: &mut Counted, scenario: &str, retain: bool, mut receiver: Option<Device>) {
    let mut publisher = connected(cluster, "publisher", Session::Clean, None);
    repeat(cluster, scenario, |cluster, number| {
        publisher.publish(&if retain { format!("state/{number}") } else { "readings".to_owned() }, AtLeastOnce, retain);
        cluster.run_until(|| {
            let has_arrived = receiver.as_mut().is_none_or(|receiver| receiver.poll().received > number);
            publisher.poll().acknowledged > number && has_arrived
        });
    });
}

#[test]
fn a_connect_costs_its_recorded_counts() {
    let cluster = &mut Counted::start(1);
    let _clean =
        repeat(cluster, "clean-connect", |cluster, number| connected(cluster, &format!("clean-{number}"), Session::Clean, None));
    drop(repeat(cluster, "connect-and-subscribe", subscriber));
    repeat(cluster, "returning-client", subscriber);
}

#[test]
fn a_message_costs_its_recorded_counts() {
    for (scenario, session, filter) in [
        ("clean-message", Session::Clean, "readings"),
        ("persistent-message", Session::Persistent, "readings"),
        ("shared-message", Session::Persistent, "$share/workers/readings"),
        ("offline-message", Session::Persistent, "readings"),
    ] {
        let cluster = &mut Counted::start(1);
        let receiver = Some(connected(cluster, "receiver", session, Some(filter))).filter(|_| scenario != "offline-message");
        publish(cluster, scenario, false, receiver);
    }
    publish(&mut Counted::start(1), "retained-message", true, None);
    publish(&mut Counted::start(1), "dead-message", false, None);
}

#[test]
fn a_storm_on_three_nodes_costs_its_recorded_counts() {
    let (cluster, mut ready) = (&mut Counted::start(3), Vec::new());
    let counts = cluster.count(|cluster| {
        let mut connecting = Vec::new();
        while ready.len() < STORM_CLIENTS {
            for number in ready.len() + connecting.len()..STORM_CLIENTS.min(ready.len() + STORM_HANDSHAKES) {
                let (id, filter) = (format!("device-{number}"), format!("commands/{number}"));
                connecting.push(Device::connect(cluster.accept(number % 3), &id, Session::Persistent, Some(&filter)));
            }
            cluster.run_for(1);
            ready.extend(connecting.extract_if(.., |device| device.poll().is_ready()));
        }
    });
    check("storm", STORM_CLIENTS, &counts);
}

#[test]
fn an_idle_second_costs_its_recorded_counts() {
    for (scenario, nodes) in [("idle-node", 1), ("idle-cluster", 3)] {
        check(scenario, IDLE_SECONDS, &Counted::start(nodes).count_all(|cluster| cluster.run_for(IDLE_SECONDS as u64 * 1_000)));
    }
}
