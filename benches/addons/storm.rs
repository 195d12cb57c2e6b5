//! Measures a connect storm with `$client-events` off and on. A subscriber with a persistent
//! session reads the events.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use troupemq_load::{Common, ConnectPace, ConnectPlan, Mark, Observer, Plan, Scene, TargetPlan};

use super::analyst::{Analyst, SESSION_S};
use super::settings::{Settings, addon};
use crate::Failure;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;
use crate::common::rounds::{alternate, median};

/// The target, as a fraction of the rate with the add-on off.
const GOAL: f64 = 0.85;
pub(crate) const EVENTS_WITHIN: Duration = Duration::from_secs(120);
const TOPIC: &str = "$client-events/all/client-id/bench-";

pub(crate) struct Reading {
    /// Connections per second.
    rate: f64,
    /// CPU time of all nodes per connection.
    cpu_us: f64,
    /// From the last CONNACK to the last event.
    lag: Duration,
}

pub(crate) fn run(settings: &Settings, nodes: usize, report: &mut Report) -> Result<(), Failure> {
    let what = format!(
        "`$client-events`, storm of {} clients, {nodes} node(s)",
        settings.clients
    );
    compare(settings, &what, report, |is_on| {
        measure(settings, nodes, is_on)
    })
}

/// Reports the median rate of the storms for which `measure` gets true, against that of the others.
pub(crate) fn compare(
    settings: &Settings,
    what: &str,
    report: &mut Report,
    measure: impl Fn(bool) -> Result<Reading, Failure>,
) -> Result<(), Failure> {
    let [off, on] = alternate(settings.rounds, [false, true], |is_on| {
        let reading = measure(is_on)?;
        let name = if is_on { "on" } else { "off" };
        eprintln!(
            "      {name}: {:.0} connections/s, {:.0} us of CPU each",
            reading.rate, reading.cpu_us
        );
        Ok(reading)
    })?;
    let of = |readings: &[Reading], what: fn(&Reading) -> f64| {
        median(&readings.iter().map(what).collect::<Vec<_>>())
    };
    let off_rate = of(&off, |reading| reading.rate);
    let on_rate = of(&on, |reading| reading.rate);
    let ratio = on_rate / off_rate;
    let value = format!(
        "{on_rate:.0} connections/s on, {off_rate:.0} off: {:.0} %; {:.0} and {:.0} us of CPU each; all events {:.0} ms after the last CONNACK",
        ratio * 100.0,
        of(&on, |reading| reading.cpu_us),
        of(&off, |reading| reading.cpu_us),
        of(&on, |reading| reading.lag.as_secs_f64() * 1000.0),
    );
    report.add(
        what,
        "TroupeMQ",
        value,
        Some((format!(">= {:.0} %", GOAL * 100.0), ratio >= GOAL)),
    );
    Ok(())
}

fn measure(settings: &Settings, nodes: usize, on: bool) -> Result<Reading, Failure> {
    let more = addon("client-lifecycle-topic", on);
    // Make the queue large enough for all connect and disconnect events.
    let shape = Shape {
        nodes,
        queue_max: 3 * settings.clients,
        more: &more,
        ..Shape::default()
    };
    let trio = Trio::start_as(&settings.program, &shape)?;
    trio.wait_spread()?;
    // Event counts by client and type.
    let seen: Arc<Mutex<HashMap<(String, bool), usize>>> = Arc::default();
    let sees = Arc::clone(&seen);
    let analyst = Analyst::start(
        trio.nodes[nodes - 1].mqtt,
        SESSION_S,
        Some("$client-events/#"),
        move |message| {
            let Some(number) = message.topic.strip_prefix(TOPIC) else {
                return false;
            };
            let connected = message
                .payload
                .starts_with(b"{\"Event type\":\"CONNECTED\"");
            *sees
                .lock()
                .unwrap()
                .entry((number.to_owned(), connected))
                .or_default() += 1;
            true
        },
    )?;
    let reading = drive(settings, &trio, on.then_some(&analyst))?;
    analyst.finish()?;
    let seen = seen.lock().unwrap();
    let wanted = if on { 2 * settings.clients } else { 0 };
    if seen.len() != wanted || seen.values().any(|count| *count != 1) {
        return Err(format!(
            "{} events of {wanted}, some {:?} times",
            seen.len(),
            seen.values().max()
        )
        .into());
    }
    Ok(reading)
}

/// Runs one storm. An analyst must count each connect while all clients are connected, and then
/// each disconnect.
pub(crate) fn drive(
    settings: &Settings,
    trio: &Trio,
    analyst: Option<&Analyst>,
) -> Result<Reading, Failure> {
    let cpu_before = trio.cpu_time();
    let expected = settings.clients as u64;
    let mut watch = Watch {
        trio,
        analyst,
        expected,
        lag: None,
        cpu_after: cpu_before,
    };
    let storm = troupemq_load::run(&plan(settings, trio), &mut watch)?;
    if !storm.is_fine() {
        return Err(storm.faults.join("; ").into());
    }
    let cpu = watch.cpu_after - cpu_before;
    let incomplete = |expected: u64| {
        format!(
            "{} of {expected} events arrived",
            analyst.map_or(0, Analyst::counted)
        )
    };
    let lag = watch.lag.ok_or_else(|| incomplete(expected))?;
    if analyst.is_some_and(|analyst| analyst.wait_for(2 * expected, EVENTS_WITHIN).is_none()) {
        return Err(incomplete(2 * expected).into());
    }
    Ok(Reading {
        rate: storm.figure("connects_per_s").unwrap_or_default(),
        cpu_us: cpu.as_secs_f64() * 1e6 / settings.clients as f64,
        lag,
    })
}

/// Waits for the events while all clients are connected.
struct Watch<'a> {
    trio: &'a Trio,
    analyst: Option<&'a Analyst>,
    /// The number of events expected.
    expected: u64,
    /// From the last CONNACK to the last event, or `None` on timeout.
    lag: Option<Duration>,
    cpu_after: Duration,
}

impl Observer for Watch<'_> {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        if mark == Mark::Connected {
            self.lag = match self.analyst {
                None => Some(Duration::ZERO),
                Some(analyst) => analyst.wait_for(self.expected, EVENTS_WITHIN),
            };
            self.cpu_after = self.trio.cpu_time();
        }
        Ok(())
    }
}

fn plan(settings: &Settings, trio: &Trio) -> Plan {
    let servers = trio
        .nodes
        .iter()
        .map(|node| node.mqtt.to_string())
        .collect();
    let sources = (1..=8)
        .map(|last| IpAddr::from([127, 0, 0, last]))
        .collect();
    let storm = ConnectPlan {
        clients: settings.clients,
        pace: ConnectPace::Handshakes(settings.handshakes),
        session_expiry_s: 0,
        hold: Duration::ZERO,
        keep: false,
        retry: None,
        steps: troupemq_load::ConnectSteps::default(),
    };
    Plan {
        target: TargetPlan {
            servers,
            sources,
            ..TargetPlan::default()
        },
        common: Common {
            threads: settings.threads,
            client_id: Some("bench-".into()),
            ..Common::default()
        },
        scene: Scene::Connect(storm),
    }
}
