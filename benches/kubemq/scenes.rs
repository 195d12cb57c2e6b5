//! The scenes on TroupeMQ.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use troupemq_load::{
    Common, FlowPlan, Mark, NoObserver, Observer, Outcome, PatternPlan, PatternScene, Plan,
    ReplayPlan, Scene, Shape, TargetPlan,
};
use troupemq_mqtt::QoS;

use super::{
    IN_FLIGHT, MEMBERS, PAIR_IN_FLIGHT, PAIRS, PAYLOAD_BYTES, PUBLISHERS, durations, start,
};
use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::pick;
use crate::common::measure;
use crate::common::nodes::Trio;
use crate::common::suite::Run;

const RATIO_MIN: f64 = 0.7;
/// Ratios compare the best of this many alternating runs.
const ROUNDS: usize = 2;
const MIB: f64 = 1024.0 * 1024.0;
/// A replay may raise the memory by this much, which is mostly the storage engine's cache.
const REPLAY_MIB_MAX: f64 = 48.0;
/// The allowance for noise when two costs should be equal.
const COST_RATIO_MAX: f64 = 1.2;

fn texts(addresses: &[SocketAddr]) -> Vec<String> {
    addresses.iter().map(SocketAddr::to_string).collect()
}

fn target(addresses: &[SocketAddr]) -> TargetPlan {
    TargetPlan {
        servers: texts(addresses),
        ..TargetPlan::default()
    }
}

fn common(topic: Option<&str>) -> Common {
    Common {
        threads: 1,
        topic: topic.map(str::to_owned),
        ..Common::default()
    }
}

/// A closed loop in which a message is in flight until it is received.
fn flow(shape: Shape, in_flight: u16) -> FlowPlan {
    let (warm_up, duration) = durations();
    FlowPlan {
        shape,
        qos: QoS::AtLeastOnce,
        payload_bytes: PAYLOAD_BYTES,
        rate: None,
        in_flight,
        until_received: true,
        session_expiry_s: 0,
        receive_maximum: None,
        warm_up,
        duration,
        drain: Duration::from_secs(10),
        failover: false,
    }
}

fn checked(outcome: Outcome) -> Result<Outcome, Failure> {
    if outcome.is_fine() {
        Ok(outcome)
    } else {
        Err(outcome.faults.join("; ").into())
    }
}

fn plain(
    addresses: &[SocketAddr],
    topic: Option<&str>,
    flow: &FlowPlan,
) -> Result<Outcome, Failure> {
    checked(troupemq_load::run(
        &Plan {
            target: target(addresses),
            common: common(topic),
            scene: Scene::Flow(flow.clone()),
        },
        &mut NoObserver,
    )?)
}

fn pattern(
    addresses: &[SocketAddr],
    scene: PatternScene,
    observer: &mut dyn Observer,
) -> Result<Outcome, Failure> {
    checked(troupemq_load::run_pattern(
        &PatternPlan {
            target: target(addresses),
            common: common(None),
            scene,
        },
        observer,
    )?)
}

fn rate(outcome: &Outcome) -> f64 {
    outcome.figure("received_per_s").unwrap_or(0.0)
}

fn shown(outcome: &Outcome) -> String {
    let (p50, p99) = outcome
        .times("latency")
        .map_or((0.0, 0.0), |times| (times.p50, times.p99));
    format!(
        "{:.0} per second, p50 {p50:.2} ms, p99 {p99:.2} ms",
        rate(outcome)
    )
}

fn compare(
    run: &mut Run<'_>,
    names: [&str; 2],
    scenes: [&dyn Fn() -> Result<Outcome, Failure>; 2],
) -> Result<(), Failure> {
    let mut best = [Outcome::default(), Outcome::default()];
    for _ in 0..ROUNDS {
        for (scene, best) in scenes.iter().zip(&mut best) {
            let outcome = scene()?;
            if rate(&outcome) > rate(best) {
                *best = outcome;
            }
        }
    }
    names
        .iter()
        .zip(&best)
        .for_each(|(name, outcome)| run.add(name, shown(outcome), None));
    let ratio = rate(&best[0]) / rate(&best[1]);
    run.add(
        &format!("{} / {}", names[0], names[1]),
        format!("{:.0} %", ratio * 100.0),
        Some((">= 70 %", ratio >= RATIO_MIN)),
    );
    Ok(())
}

pub(crate) fn queue(run: &mut Run<'_>) -> Result<(), Failure> {
    let servers = start(run)?;
    let flow = flow(
        Shape::Shared {
            publishers: PUBLISHERS,
            members: MEMBERS,
        },
        IN_FLIGHT,
    );
    let queue = || {
        pattern(
            &servers.kubemq,
            PatternScene::Queue {
                flow: flow.clone(),
                queues: 1,
            },
            &mut NoObserver,
        )
    };
    compare(
        run,
        ["queue", "shared subscription"],
        [&queue, &|| plain(&servers.trio.mqtt(), None, &flow)],
    )
}

pub(crate) fn events(run: &mut Run<'_>) -> Result<(), Failure> {
    let servers = start(run)?;
    let flow = flow(Shape::Pairs { pairs: PAIRS }, PAIR_IN_FLIGHT);
    let events = || plain(&servers.kubemq, Some("events/bench"), &flow);
    compare(
        run,
        ["events", "publish/subscribe"],
        [&events, &|| {
            plain(&servers.trio.mqtt(), Some("plains/bench"), &flow)
        }],
    )
}

pub(crate) fn store(run: &mut Run<'_>) -> Result<(), Failure> {
    let servers = start(run)?;
    let flow = flow(Shape::Pairs { pairs: PAIRS }, PAIR_IN_FLIGHT);
    run.add(
        "store",
        shown(&pattern(
            &servers.kubemq,
            PatternScene::Store { flow },
            &mut NoObserver,
        )?),
        None,
    );
    Ok(())
}

pub(crate) fn rpc(run: &mut Run<'_>) -> Result<(), Failure> {
    let servers = start(run)?;
    for (what, pairs, in_flight) in [
        ("queries, one at a time", 1, 1),
        ("queries, 512 at a time", 32, 16),
    ] {
        let scene = PatternScene::Rpc {
            flow: flow(Shape::Pairs { pairs }, in_flight),
            grpc: texts(&servers.grpc),
            responders: 3,
        };
        run.add(
            what,
            shown(&pattern(&servers.kubemq, scene, &mut NoObserver)?),
            None,
        );
    }
    Ok(())
}

/// Notes the memory once the nodes have written everything.
struct Filled<'a>(&'a Trio, &'a AtomicU64);

impl Observer for Filled<'_> {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        if mark == Mark::Filled {
            measure::settle(self.0);
            self.1.store(measure::memory(self.0), Ordering::Relaxed);
        }
        Ok(())
    }
}

pub(crate) fn replay(run: &mut Run<'_>) -> Result<(), Failure> {
    let servers = start(run)?;
    let events = pick(1_000_000, 20_000);
    let grpc = servers.grpc[run.nodes - 1].to_string();
    let plan = ReplayPlan {
        events,
        payload_bytes: PAYLOAD_BYTES,
        in_flight: 1000,
        grpc,
        drain: Duration::from_secs(30),
    };
    let before = AtomicU64::new(0);
    let mut peak = 0;
    let outcome = thread::scope(|scope| {
        let scene = scope.spawn(|| {
            pattern(
                &servers.kubemq,
                PatternScene::Replay(plan),
                &mut Filled(&servers.trio, &before),
            )
        });
        while !scene.is_finished() {
            if before.load(Ordering::Relaxed) > 0 {
                peak = peak.max(measure::memory(&servers.trio));
            }
            thread::sleep(Duration::from_millis(20));
        }
        scene.join().expect("the replay does not panic")
    })?;
    let [stored, replayed] =
        ["stored_per_s", "replayed_per_s"].map(|key| outcome.figure(key).unwrap_or(0.0));
    let value = format!("{replayed:.0} per second, after {stored:.0} per second written");
    run.add(
        &format!("replay of {events} events"),
        value,
        Some(("faster than writing", replayed > stored)),
    );
    let before = before.into_inner();
    let growth = peak.saturating_sub(before) as f64 / MIB;
    let value = format!(
        "{:.0} MiB before, {growth:.1} MiB more at the peak",
        before as f64 / MIB
    );
    run.add(
        "memory during the replay",
        value,
        Some((
            &format!("<= {REPLAY_MIB_MAX} MiB more"),
            growth <= REPLAY_MIB_MAX,
        )),
    );
    Ok(())
}

/// The CPU time in µs per message and the memory in KiB per channel, with half of the channels
/// queues and half stores. Each channel gets the same number of messages.
fn channel_costs(run: &Run<'_>, channels: usize) -> Result<(f64, f64), Failure> {
    let servers = start(run)?;
    let mut client = Client::connect(servers.kubemq[0], "channels", false);
    client.window = 1000;
    let mut send = |messages: usize| {
        for number in (0..messages).map(|number| number % channels) {
            client.publish(
                &format!("{}/c{number}", ["queues", "store"][number % 2]),
                &[0; PAYLOAD_BYTES],
            );
        }
        client.await_acknowledgements();
        measure::settle(&servers.trio);
    };
    let empty = measure::memory(&servers.trio);
    send(channels);
    let kib =
        measure::memory(&servers.trio).saturating_sub(empty) as f64 / 1024.0 / channels as f64;
    let began = servers.trio.cpu_time();
    let messages = pick(200_000, 10_000);
    send(messages);
    Ok((
        (servers.trio.cpu_time() - began).as_secs_f64() * 1e6 / messages as f64,
        kib,
    ))
}

pub(crate) fn channels(run: &mut Run<'_>) -> Result<(), Failure> {
    let few = channel_costs(run, 1_000)?;
    let many = channel_costs(run, 10_000)?;
    for (what, unit, few, many) in [
        ("CPU per message", "µs", few.0, many.0),
        ("memory per channel", "KiB", few.1, many.1),
    ] {
        let value = format!("{many:.1} {unit} with 10,000 channels, {few:.1} with 1,000");
        run.add(
            what,
            value,
            Some(("no more, within 20 %", many <= few * COST_RATIO_MAX)),
        );
    }
    Ok(())
}
