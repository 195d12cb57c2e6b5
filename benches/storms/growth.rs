//! Measures the cost of a connection, subscription and queued message at sizes a factor of ten
//! apart. The total may not grow faster than n log n.

use std::fmt::Write as _;
use std::thread;
use std::time::{Duration, Instant};

use troupemq_load::{Client, ConnectPace, Mark, Scene, Session, Target};
use troupemq_mqtt::QoS;

use super::load::{Watch, connects, figure, offline, pairs, play, target, user_bytes};
use super::settings::Settings;
use crate::Failure;
use crate::common::fleet::Fleet;
use crate::common::new_runtime;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;
use crate::common::rounds::median;

const HANDSHAKES: usize = 96;
/// Clients that share the subscriptions.
const SUBSCRIBERS: usize = 100;
/// Sessions that share the queued messages.
const SESSIONS: usize = 100;
const SETTLE: Duration = Duration::from_secs(2);
/// Pairs that publish among the subscriptions.
const PAIRS: usize = 50;
/// The tolerance factor on top of the logarithm, for measurement noise on a shared machine.
const SCATTER: f64 = 1.5;

/// The cost per item at one size.
struct Reading {
    count: usize,
    costs: Vec<f64>,
}

/// The cost per item of one kind, at each size.
struct Kind {
    what: &'static str,
    costs: &'static [&'static str],
    readings: Vec<Reading>,
}

impl Kind {
    /// Reports the cost per item at each size, and the worst step: the ratio of consecutive costs,
    /// divided by the ratio of the sizes' logarithms.
    fn report(&self, settings: &Settings, report: &mut Report) {
        for (place, cost) in self.costs.iter().enumerate() {
            let of = |reading: &Reading| reading.costs.get(place).copied().unwrap_or(f64::NAN);
            let mut value = String::new();
            for reading in &self.readings {
                _ = write!(
                    value,
                    "{}{:.2} of {}",
                    if value.is_empty() { "" } else { ", " },
                    of(reading),
                    reading.count
                );
            }
            let mut worst: f64 = 0.0;
            value.push_str("; steps");
            for (one, next) in self.readings.iter().zip(self.readings.iter().skip(1)) {
                let ratio = of(next) / of(one);
                let logarithms = (next.count as f64).ln() / (one.count as f64).ln();
                _ = write!(value, " {ratio:.2}");
                // NaN counts as a failure.
                worst = if ratio.is_nan() {
                    f64::INFINITY
                } else {
                    worst.max(ratio / logarithms)
                };
            }
            _ = write!(value, "; worst step relative to n log n {worst:.2}");
            let what = format!("Growth, {}: {cost}", self.what);
            // One size alone shows no growth.
            let goal =
                (self.readings.len() > 1).then(|| (format!("<= {SCATTER:.2}"), worst <= SCATTER));
            report.add(&what, settings.program.name, value, goal);
        }
    }
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    connections(settings)?.report(settings, report);
    cluster_connections(settings)?.report(settings, report);
    for (what, wild) in [
        ("subscriptions without wildcard", false),
        ("subscriptions with wildcard", true),
    ] {
        subscriptions(settings, what, wild)?.report(settings, report);
    }
    queued(settings)?.report(settings, report);
    Ok(())
}

fn start(settings: &Settings) -> Result<Trio, Failure> {
    Trio::start_as(
        &settings.program,
        &Shape {
            nodes: 1,
            queue_max: 10_000_000,
            ..Shape::default()
        },
    )
}

fn connections(settings: &Settings) -> Result<Kind, Failure> {
    let mut readings = Vec::new();
    for count in [1_000, 10_000, 19_000]
        .into_iter()
        .filter(|count| *count <= settings.connections)
    {
        let trio = start(settings)?;
        let mut watch = Watch::new(&trio, Mark::Begin, Mark::End, Mark::Held);
        let before = user_bytes(&trio);
        let plan = connects(count, ConnectPace::Handshakes(HANDSHAKES), SETTLE);
        let outcome = play(target(trio.mqtt()[0]), Scene::Connect(plan), &mut watch)?;
        let each = |of: f64| of / count as f64;
        readings.push(Reading {
            count,
            costs: vec![
                each(watch.cpu_s() * 1e6),
                1e6 / figure(&outcome, "connects_per_s"),
                each(watch.bytes.saturating_sub(before) as f64 / 1024.0),
            ],
        });
    }
    Ok(Kind {
        what: "connections",
        costs: &["us of CPU each", "us each", "KiB each"],
        readings,
    })
}

/// More connections than one process has file descriptors for. Each of three nodes has a third of
/// the connections and all sessions.
fn cluster_connections(settings: &Settings) -> Result<Kind, Failure> {
    let mut readings = Vec::new();
    for count in [1_000, 10_000, 50_000]
        .into_iter()
        .filter(|count| *count <= 3 * settings.connections)
    {
        let trio = Trio::start(&settings.program, 1_000)?;
        trio.wait_spread()?;
        let before = user_bytes(&trio);
        let cpu_before = trio.cpu_time();
        let _fleet = Fleet::connect(&settings.program, &trio, count, HANDSHAKES)?;
        let cpu = trio.cpu_time().saturating_sub(cpu_before);
        thread::sleep(SETTLE);
        let kib = user_bytes(&trio).saturating_sub(before) as f64 / 1024.0;
        readings.push(Reading {
            count,
            costs: vec![cpu.as_secs_f64() * 1e6 / count as f64, kib / count as f64],
        });
    }
    Ok(Kind {
        what: "connections of three nodes",
        costs: &["us of CPU each", "KiB each"],
        readings,
    })
}

fn sizes(settings: &Settings) -> impl Iterator<Item = usize> {
    (3..=settings.growth).map(|power| 10_usize.pow(power))
}

fn subscriptions(settings: &Settings, what: &'static str, wild: bool) -> Result<Kind, Failure> {
    let runtime = new_runtime()?;
    let mut readings = Vec::new();
    for count in sizes(settings) {
        let trio = start(settings)?;
        let server = target(trio.mqtt()[0]);
        let before = user_bytes(&trio);
        let cpu_before = trio.cpu_time();
        let began = Instant::now();
        let clients = runtime.block_on(subscribe(
            &Target::find(&server)?,
            count / SUBSCRIBERS,
            wild,
        ))?;
        let took = began.elapsed();
        let cpu = trio.cpu_time().saturating_sub(cpu_before);
        let bytes = user_bytes(&trio).saturating_sub(before);
        let message_us = message_cpu_us(settings, &trio)?;
        let each = |of: f64| of / count as f64;
        readings.push(Reading {
            count,
            costs: vec![
                each(took.as_secs_f64() * 1e6),
                each(cpu.as_secs_f64() * 1e6),
                each(bytes as f64),
                message_us,
            ],
        });
        drop(clients);
    }
    Ok(Kind {
        what,
        costs: &[
            "us each",
            "us of CPU each",
            "bytes each",
            "us of CPU per message",
        ],
        readings,
    })
}

/// CPU time for a message that matches one of the subscriptions. It is the median of three runs,
/// because the first may overlap with a compaction.
fn message_cpu_us(settings: &Settings, trio: &Trio) -> Result<f64, Failure> {
    let mut readings = [0.0; 3];
    for reading in &mut readings {
        let mut watch = Watch::new(trio, Mark::Begin, Mark::End, Mark::End);
        let scene = Scene::Flow(pairs(
            PAIRS,
            None,
            Duration::from_millis(500),
            settings.measure,
        ));
        let flow = play(target(trio.mqtt()[0]), scene, &mut watch)?;
        *reading = watch.cpu_s() * 1e6 / figure(&flow, "measured_messages").max(1.0);
    }
    Ok(median(&readings))
}

/// Sends one filter per SUBSCRIBE, and waits for each SUBACK.
async fn subscribe(target: &Target, each: usize, wild: bool) -> Result<Vec<Client>, Failure> {
    let subscribers = (0..SUBSCRIBERS).map(|number| async move {
        let mut client =
            Client::open(target, number, &format!("growth-{number}"), &Session::CLEAN).await?;
        for filter in 0..each {
            let filter = if wild {
                format!("growth/{number}/+/{filter}")
            } else {
                format!("growth/{number}/{filter}")
            };
            client.subscribe(&filter, QoS::AtLeastOnce).await?;
        }
        Ok::<_, Failure>(client)
    });
    futures_util::future::try_join_all(subscribers).await
}

fn queued(settings: &Settings) -> Result<Kind, Failure> {
    let mut readings = Vec::new();
    for count in sizes(settings) {
        let trio = start(settings)?;
        let before = user_bytes(&trio);
        let mut watch = Watch::new(&trio, Mark::Begin, Mark::Drained, Mark::Filled);
        let plan = offline(SESSIONS, count / SESSIONS);
        let outcome = play(target(trio.mqtt()[0]), Scene::Offline(plan), &mut watch)?;
        if figure(&outcome, "lost") + figure(&outcome, "doubled") > 0.0 {
            return Err("messages were lost or duplicated".into());
        }
        let each = |of: f64| of / count as f64;
        readings.push(Reading {
            count,
            costs: vec![
                1e6 / figure(&outcome, "fill_per_s"),
                1e6 / figure(&outcome, "drain_per_s"),
                each(watch.cpu_s() * 1e6),
                each(watch.bytes.saturating_sub(before) as f64),
            ],
        });
    }
    Ok(Kind {
        what: "queued messages",
        costs: &[
            "us each to fill",
            "us each to drain",
            "us of CPU each",
            "bytes each",
        ],
        readings,
    })
}
