//! Counts what common operations cost, and compares that with `limits.txt`.
//!
//! The counts do not depend on the machine or its load. They leave out what an idle cluster does in
//! the same time. A count that is a tenth below its limit fails too, so that gains are recorded.

mod cluster;
mod commits;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use crate::sim::clients::device::{Device, Session};

use cluster::Counted;

const LIMITS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/troupemq/sim/counts/limits.txt"
);
/// The operations of a scenario that makes one request at a time.
const TIMES: usize = 50;
/// The messages of one read.
const BURST_MESSAGES: u16 = 10;
const STORM_CLIENTS: usize = 960;
const STORM_HANDSHAKES: usize = 96;
const ORDINARY_DEVICES: usize = 90;
const ORDINARY_MESSAGES: usize = 900;
const LIGHT_MESSAGES: usize = 200;
const FILL_PUBLISHERS: usize = 10;
const FILL_SESSIONS: usize = 50;
const FILL_WINDOW: usize = 16;
/// The messages of each publisher.
const FILL_MESSAGES: usize = 400;
const IDLE_SECONDS: usize = 10;

/// Runs scenarios, and compares their counts with `limits.txt`.
fn check(nodes: usize, scenarios: impl FnOnce(&mut Counted)) {
    let mut cluster = Counted::start(nodes);
    scenarios(&mut cluster);
    let text = std::fs::read_to_string(LIMITS).unwrap();
    let mut wrong = Vec::new();
    for (scenario, counts) in cluster.into_results() {
        counts
            .iter()
            .for_each(|(name, count)| eprintln!("{scenario} {name} {count:.3}"));
        let mut lines = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        let names = lines
            .find(|words| words.first() == Some(&"scenario"))
            .unwrap();
        let limits = lines
            .find(|words| words.first() == Some(&scenario))
            .expect(scenario);
        assert_eq!(names.len(), limits.len(), "{scenario}");
        for (name, limit) in names
            .into_iter()
            .zip(limits)
            .skip(1)
            .filter(|(_, limit)| *limit != "-")
        {
            let count = counts[name];
            let limit = limit.parse::<f64>().unwrap();
            if !(limit * 0.9..=limit).contains(&count) {
                wrong.push(format!(
                    "{scenario}: {name} is {count:.3}, and its limit is {limit}"
                ));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{wrong:#?}\nIf that is intended, change {LIMITS}."
    );
}

/// Repeats an operation. The pause lets the commits that follow its response end.
fn repeat<T>(
    cluster: &mut Counted,
    scenario: &'static str,
    mut operation: impl FnMut(&mut Counted, usize) -> T,
) -> Vec<T> {
    let mut results = Vec::new();
    let counts = cluster.count(|cluster| {
        for number in 0..TIMES {
            results.push(operation(cluster, number));
            cluster.run_for(5);
        }
    });
    cluster.record(scenario, TIMES, counts);
    results
}

fn connected(cluster: &mut Counted, id: &str, session: Session, filter: Option<&str>) -> Device {
    let mut device = Device::connect(cluster.accept(0), id, session, filter);
    cluster.run_until(|| device.poll().is_ready());
    device
}

fn subscriber(cluster: &mut Counted, number: usize) -> Device {
    connected(
        cluster,
        &format!("device-{number}"),
        Session::Persistent,
        Some(&format!("commands/{number}")),
    )
}

/// Publishes messages of 64 bytes, and waits until each is acknowledged and has reached `receiver`.
fn publish(
    cluster: &mut Counted,
    scenario: &'static str,
    retain: bool,
    mut receiver: Option<Device>,
) {
    let mut publisher = connected(cluster, "publisher", Session::Clean, None);
    repeat(cluster, scenario, |cluster, number| {
        publisher.publish(
            1,
            &if retain {
                format!("state/{number}")
            } else {
                "readings".to_owned()
            },
            AtLeastOnce,
            retain,
        );
        cluster.run_until(|| {
            let has_arrived = receiver
                .as_mut()
                .is_none_or(|receiver| receiver.poll().received > number);
            publisher.poll().acknowledged > number && has_arrived
        });
    });
}

#[test]
fn a_connect_costs_its_recorded_counts() {
    check(1, |cluster| {
        let _clean = repeat(cluster, "clean-connect", |cluster, number| {
            connected(cluster, &format!("clean-{number}"), Session::Clean, None)
        });
        drop(repeat(cluster, "connect-and-subscribe", subscriber));
        repeat(cluster, "returning-client", subscriber);
    });
}

#[test]
fn a_message_costs_its_recorded_counts() {
    for (scenario, session, filter) in [
        ("clean-message", Session::Clean, "readings"),
        ("persistent-message", Session::Persistent, "readings"),
        (
            "shared-message",
            Session::Persistent,
            "$share/workers/readings",
        ),
        ("offline-message", Session::Persistent, "readings"),
    ] {
        check(1, |cluster| {
            let receiver = connected(cluster, "receiver", session, Some(filter));
            let receiver = (scenario != "offline-message").then_some(receiver);
            publish(cluster, scenario, false, receiver);
        });
    }
    check(1, |cluster| {
        publish(cluster, "retained-message", true, None)
    });
    check(1, |cluster| publish(cluster, "dead-message", false, None));
}

#[test]
fn a_message_in_a_burst_costs_its_recorded_counts() {
    for (scenario, retain) in [("offline-burst", false), ("retained-burst", true)] {
        check(1, |cluster| {
            drop(connected(
                cluster,
                "receiver",
                Session::Persistent,
                Some("readings"),
            ));
            let mut publisher = connected(cluster, "publisher", Session::Clean, None);
            let counts = cluster.count(|cluster| {
                for burst in 1..=TIMES {
                    for id in 1..=BURST_MESSAGES {
                        let topic = if retain {
                            format!("state/{burst}/{id}")
                        } else {
                            "readings".to_owned()
                        };
                        publisher.publish(id, &topic, AtLeastOnce, retain);
                    }
                    cluster.run_until(|| {
                        publisher.poll().acknowledged == burst * usize::from(BURST_MESSAGES)
                    });
                }
            });
            cluster.record(scenario, TIMES * usize::from(BURST_MESSAGES), counts);
        });
    }
}

#[test]
fn a_storm_on_three_nodes_costs_its_recorded_counts() {
    check(3, |cluster| {
        let mut connecting = Vec::new();
        let mut ready = Vec::new();
        let counts = cluster.count(|cluster| {
            while ready.len() < STORM_CLIENTS {
                for number in ready.len() + connecting.len()
                    ..STORM_CLIENTS.min(ready.len() + STORM_HANDSHAKES)
                {
                    let id = format!("device-{number}");
                    let filter = format!("commands/{number}");
                    connecting.push(Device::connect(
                        cluster.accept(number % 3),
                        &id,
                        Session::Persistent,
                        Some(&filter),
                    ));
                }
                cluster.run_for(1);
                ready.extend(connecting.extract_if(.., |device| device.poll().is_ready()));
            }
        });
        cluster.record("storm", STORM_CLIENTS, counts);
    });
}

fn device_topic(number: usize) -> String {
    format!("commands/{number}")
}

/// Persistent subscribers on three nodes, each with its own topic.
fn fleet(cluster: &mut Counted, size: usize) -> Vec<Device> {
    let connect = |number: usize| {
        Device::connect(
            cluster.accept(number % 3),
            &format!("device-{number}"),
            Session::Persistent,
            Some(&device_topic(number)),
        )
    };
    let mut devices: Vec<_> = (0..size).map(connect).collect();
    cluster.run_until(|| devices.iter_mut().all(|device| device.poll().is_ready()));
    devices
}

/// Each device publishes in turn to the next, on another node. `share` of the milliseconds have a
/// message. The recorded `milliseconds` are the mean latency.
fn exchange(cluster: &mut Counted, scenario: &'static str, messages: usize, share: f64) {
    let mut devices = fleet(cluster, ORDINARY_DEVICES);
    let mut rng = StdRng::seed_from_u64(1);
    let mut waited_ms = 0;
    let mut counts = cluster.count(|cluster| {
        let mut sent = 0;
        let mut received = 0;
        while received < messages {
            if sent < messages && rng.random_bool(share) {
                let topic = device_topic((sent + 1) % ORDINARY_DEVICES);
                devices[sent % ORDINARY_DEVICES].publish(1, &topic, AtLeastOnce, false);
                sent += 1;
            }
            cluster.run_for(1);
            waited_ms += (sent - received) as u64;
            received = devices
                .iter_mut()
                .map(|device| device.poll().received)
                .sum();
        }
    });
    counts.insert("milliseconds", waited_ms);
    cluster.record(scenario, messages, counts);
}

#[test]
fn light_load_on_three_nodes_costs_its_recorded_counts() {
    check(3, |cluster| {
        exchange(cluster, "light-message", LIGHT_MESSAGES, 0.2)
    });
}

#[test]
fn ordinary_load_on_three_nodes_costs_its_recorded_counts() {
    check(3, |cluster| {
        exchange(cluster, "ordinary-message", ORDINARY_MESSAGES, 1.0)
    });
}

#[test]
fn an_offline_fill_on_three_nodes_costs_its_recorded_counts() {
    check(3, |cluster| {
        drop(fleet(cluster, FILL_SESSIONS));
        let connect = |number: usize| {
            Device::connect(
                cluster.accept(number % 3),
                &format!("publisher-{number}"),
                Session::Clean,
                None,
            )
        };
        let mut publishers: Vec<_> = (0..FILL_PUBLISHERS).map(connect).collect();
        cluster.run_until(|| publishers.iter_mut().all(|device| device.poll().is_ready()));
        let mut sent = [0; FILL_PUBLISHERS];
        let counts = cluster.count(|cluster| {
            cluster.run_until(|| {
                for (number, publisher) in publishers.iter_mut().enumerate() {
                    let end = FILL_MESSAGES.min(publisher.poll().acknowledged + FILL_WINDOW);
                    for message in std::mem::replace(&mut sent[number], end)..end {
                        let topic =
                            device_topic((number + message * FILL_PUBLISHERS) % FILL_SESSIONS);
                        publisher.publish(
                            u16::try_from(message + 1).unwrap(),
                            &topic,
                            AtLeastOnce,
                            false,
                        );
                    }
                }
                publishers
                    .iter()
                    .all(|publisher| publisher.acknowledged == FILL_MESSAGES)
            });
        });
        cluster.record("offline-fill", FILL_PUBLISHERS * FILL_MESSAGES, counts);
    });
}

/// A reader that copies the waiting messages for each further one allocates quadratically.
#[test]
fn retained_messages_in_outboxes_cost_at_most_twice_as_much_as_plain_ones() {
    let [plain, retained] = [false, true].map(|retain| {
        let mut cluster = Counted::start(1);
        let topic = |number| format!("state/{number}");
        let mut devices: Vec<_> = (0..STORM_CLIENTS)
            .map(|number| Device::with_will(cluster.accept(0), &topic(number), retain))
            .collect();
        cluster.run_until(|| devices.iter_mut().all(|device| device.poll().is_ready()));
        let qos_2 = cluster.count(|cluster| {
            for (number, device) in devices.iter().enumerate() {
                device.publish(1, &format!("birth/{number}"), ExactlyOnce, retain);
            }
            cluster.run_until(|| {
                devices
                    .iter_mut()
                    .all(|device| device.poll().acknowledged == 1)
            });
        });
        let wills = cluster.count(|_| drop(devices));
        [qos_2, wills].map(|counts| counts["allocated bytes"])
    });
    eprintln!("bytes for QoS 2 and Wills: {plain:?} plain, {retained:?} retained");
    assert!(retained[0] <= 2 * plain[0] && retained[1] <= 2 * plain[1]);
}

#[test]
fn an_idle_second_costs_its_recorded_counts() {
    for (scenario, nodes) in [("idle-node", 1), ("idle-cluster", 3)] {
        check(nodes, |cluster| {
            let counts = cluster.count_all(|cluster| cluster.run_for(IDLE_SECONDS as u64 * 1_000));
            cluster.record(scenario, IDLE_SECONDS, counts);
        });
    }
}
