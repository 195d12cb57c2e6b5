//! `troupemq bench fleet` with TLS and logins: without a failure, through a crash, and through a
//! silent machine. The large fleet runs only through a crash.

use std::ops::Range;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use troupemq_load::{Mark, Observer, TargetPlan, show};
use troupemq_mqtt::ProtocolVersion;

use super::figure::{self, Figure, Round};
use super::generator::{self, Outcome};
use super::loads::value;
use super::logins;
use super::probe::{self, Probe};
use super::settings::Settings;
use super::watch::Stage;
use crate::Failure;
use crate::common::environment::{bench_directory, pick};
use crate::common::{proc, process};

/// The counts of a run, with their keys in its result.
const COUNTS: [(Figure, &str); 9] = [
    (figure::READINGS, "readings"),
    (figure::READINGS_MISSING, "readings_missing"),
    (figure::COMMANDS_MISSING, "commands_missing"),
    (figure::UNCHECKED, "unchecked"),
    (figure::SESSIONS_LOST, "sessions_lost"),
    (figure::DUPLICATED, "doubled"),
    (figure::STATES, "states"),
    (figure::STATES_WRONG, "states_wrong"),
    (figure::NOT_BACK, "not_back"),
];
const BEFORE_FAILURE: Duration = Duration::from_secs(3);
/// Real devices do not wait for the nodes' CPU. With equal priority, the generators would slow the
/// storm down, and their own wait would count as latency.
const LARGE_NICENESS: i32 = 12;

/// How the first server fails. It has the backend and a third of the devices, and does not return.
#[derive(Clone, Copy)]
pub(crate) struct NodeFailure {
    signal: &'static str,
    /// Longer than any broker needs to notice it, so that a late message does not count as missing.
    drain_s: u64,
}

pub(crate) const CRASH: NodeFailure = NodeFailure {
    signal: "KILL",
    drain_s: 20,
};
pub(crate) const SILENCE: NodeFailure = NodeFailure {
    signal: "STOP",
    drain_s: 90,
};

/// The load, as the report describes it.
pub(crate) fn description(settings: &Settings) -> String {
    format!(
        "Fleet: {} devices with TLS and their own logins send {} readings a second for {} s. Each of its scenarios has a \
         new cluster, with [its own settings](../docs/internals/peer-benchmarks.md#the-fleet).",
        show(settings.devices as f64),
        show(settings.fleet_rate as f64),
        settings.fleet_s,
    )
}

/// Like [`description`], for the large fleet.
pub(crate) fn large_description(settings: &Settings) -> String {
    format!(
        "Large fleet: {} devices with MQTT 5 send {} readings a second for {} s, with \
         [its own settings](../docs/internals/benchmarks.md#the-large-fleet).",
        show(settings.large_devices as f64),
        show(settings.fleet_rate as f64),
        large_duration_s(settings),
    )
}

pub(crate) fn play(stage: &Stage<'_>, failure: Option<NodeFailure>) -> Result<Round, Failure> {
    let settings = stage.settings;
    let mut command = fleet_command(stage, 0..settings.devices, failure)?;
    command
        .arg(format!("--rate={}", settings.fleet_rate))
        .arg(format!("--duration={}", settings.fleet_s))
        .arg(format!("--threads={}", settings.load_threads));
    let mut meter = Meter::new(stage, failure);
    if failure.is_some() {
        meter.probed_server = Some(survivor(stage)?);
    }
    measure(vec![command], &mut meter)
}

/// The second server, with the login of the backend.
fn survivor(stage: &Stage<'_>) -> Result<TargetPlan, Failure> {
    let files = stage.files.as_ref().ok_or("the scene needs users")?.path();
    let target = stage.target();
    Ok(TargetPlan {
        servers: Vec::from_iter(target.servers.get(1).cloned()),
        version: target.version,
        keep_alive: target.keep_alive,
        ..logins::client(logins::read(files)?.last())
    })
}

/// Two generators share the devices, because one process often may not open enough files.
pub(crate) fn play_large(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let settings = stage.settings;
    stage.version = ProtocolVersion::V5;
    for pid in stage.pids() {
        process::lower_priority(pid, LARGE_NICENESS)?;
    }
    let half = settings.large_devices / 2;
    let mut commands = Vec::new();
    for devices in [0..half, half..settings.large_devices] {
        let mut command = fleet_command(stage, devices, Some(CRASH))?;
        command
            .arg(format!("--rate={}", settings.fleet_rate as f64 / 2.0))
            .arg(format!("--duration={}", large_duration_s(settings)))
            .arg(format!("--threads={}", settings.load_threads.div_ceil(2)))
            .args(["--command-rate=10", "--dashboards=2", "--keep-alive=60"]);
        commands.push(command);
    }
    let idle_cores = stage.exclude_idle_cpu()?;
    let mut meter = Meter::new(stage, Some(CRASH));
    let start = meter.usage()?;
    let mut round = measure(commands, &mut meter)?;
    let connected = meter.connected.ok_or("the fleet did not connect")?;
    let idle = (connected.at - start.at).mul_f64(idle_cores);
    let arrivals = connected.cpu.saturating_sub(start.cpu + idle);
    let arrival_us = arrivals.as_secs_f64() * 1e6 / settings.large_devices as f64;
    round.values.push((figure::CPU_ARRIVAL, arrival_us));
    Ok(round)
}

/// Readings must go on until all devices are back, which takes longer than in the other fleets.
fn large_duration_s(settings: &Settings) -> usize {
    2 * settings.fleet_s
}

/// The command for the devices that have the logins at these positions.
fn fleet_command(
    stage: &Stage<'_>,
    devices: Range<usize>,
    failure: Option<NodeFailure>,
) -> Result<Command, Failure> {
    let settings = stage.settings;
    let files = stage.files.as_ref().ok_or("the scene needs users")?.path();
    let mut logins = logins::read(files)?;
    let backend = logins.pop().ok_or("there is no login")?;
    let file = files.join(format!("devices-{}.csv", devices.start));
    let own = logins.get(devices).ok_or("there are too few logins")?;
    logins::write(&file, own)?;
    let mut command = generator::bench(&settings.generator, "fleet", &stage.target());
    command
        .arg(format!("--devices={}", own.len()))
        .arg(format!("--payload={}", settings.payload_bytes))
        .arg(format!("--handshakes={}", settings.handshakes))
        .args(failure.map(|failure| format!("--drain={}", pick(failure.drain_s, 5))))
        .args(["--tls", "--insecure", "--user", &backend.name, "--logins"])
        .arg(file)
        .env("TROUPEMQ_MQTT_PASSWORD", backend.password);
    Ok(command)
}

fn measure(commands: Vec<Command>, meter: &mut Meter) -> Result<Round, Failure> {
    let failure = meter.failure;
    let outcome = generator::run_together(commands, meter)?;
    let faults = outcome.faults.join("; ");
    if outcome.figure("readings").is_none() {
        return Err(format!("the fleet did not finish: {faults}").into());
    }
    if failure.is_some() && value(&outcome, "connections_lost") == 0.0 {
        return Err(format!("no client failed over: {faults}").into());
    }
    let values = [figures(&outcome), meter.values.clone()].concat();
    let mut round = Round::checked(outcome, values);
    round.counts_with_faults = true;
    if let Some(probe_ms) = round.value(figure::PROBE) {
        let fault = probe::disagreement(round.value(figure::FAILOVER), probe_ms);
        round.faults.extend(fault);
    }
    if failure.is_some() {
        // Devices fall behind their schedule because of the outage, and not the load generator.
        round.bottleneck = None;
    }
    Ok(round)
}

fn figures(outcome: &Outcome) -> Vec<(Figure, f64)> {
    let latency = outcome.times("latency");
    let others = outcome
        .times("others_acknowledged")
        .filter(|times| times.count > 0);
    let times = [
        (figure::ALL_BACK, outcome.figure("all_back_s")),
        (figure::P50, latency.map(|times| times.p50)),
        (figure::P99, latency.map(|times| times.p99)),
        (figure::OTHERS_P99, others.map(|times| times.p99)),
        (figure::FAILOVER, others.map(|times| times.max)),
    ];
    let counts = COUNTS.map(|(figure, key)| (figure, outcome.figure(key)));
    counts
        .into_iter()
        .chain(times)
        .filter_map(|(figure, value)| Some((figure, value?)))
        .collect()
}

/// Causes the failure, and measures the remaining nodes from then until publishing ends.
struct Meter {
    pids: Vec<u32>,
    failure: Option<NodeFailure>,
    probed_server: Option<TargetPlan>,
    probe: Option<Probe>,
    /// Every device has subscribed and published its birth by then.
    connected: Option<Usage>,
    begin: Option<Usage>,
    values: Vec<(Figure, f64)>,
}

struct Usage {
    cpu: Duration,
    written_bytes: u64,
    disk_writes: Option<f64>,
    at: Instant,
}

impl Meter {
    fn new(stage: &Stage<'_>, failure: Option<NodeFailure>) -> Self {
        Self {
            pids: stage.pids(),
            failure,
            probed_server: None,
            probe: None,
            connected: None,
            begin: None,
            values: Vec::new(),
        }
    }

    fn read(&mut self, mark: Mark) -> Result<(), Failure> {
        if mark == Mark::Begin {
            self.connected = Some(self.usage()?);
            if let Some(failure) = self.failure {
                self.probe = self.probed_server.as_ref().map(Probe::start).transpose()?;
                thread::sleep(BEFORE_FAILURE);
                process::send_signal(self.pids.remove(0), failure.signal)?;
            }
            self.begin = Some(self.usage()?);
        } else if let Some(before) = self.begin.take() {
            let after = self.usage()?;
            let time = after.at - before.at;
            let node_seconds = time.as_secs_f64() * self.pids.len() as f64;
            let cpu = after.cpu.saturating_sub(before.cpu);
            let megabytes = (after.written_bytes - before.written_bytes) as f64 / 1e6;
            let mut peak_bytes = 0;
            for &pid in &self.pids {
                peak_bytes = proc::peak_bytes(pid)?.max(peak_bytes);
            }
            self.values = vec![
                (figure::CORES, cpu.div_duration_f64(time)),
                (figure::WRITTEN, megabytes / node_seconds),
                (figure::PEAK_MEMORY, (peak_bytes >> 20) as f64),
            ];
            if let Some(probe) = self.probe.take() {
                self.values.push((figure::PROBE, probe.finish()?));
            }
            if let Some((after, before)) = after.disk_writes.zip(before.disk_writes) {
                self.values
                    .push((figure::DISK_WRITES, (after - before) / node_seconds));
            }
        }
        Ok(())
    }

    fn usage(&self) -> Result<Usage, Failure> {
        let pids = self.pids.iter().copied();
        Ok(Usage {
            cpu: pids.clone().map(proc::cpu_time).sum::<Result<_, _>>()?,
            written_bytes: pids.map(proc::written_bytes).sum::<Result<_, _>>()?,
            disk_writes: proc::device_writes(&bench_directory()?),
            at: Instant::now(),
        })
    }
}

impl Observer for Meter {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        self.read(mark)
            .map_err(|error| troupemq_load::Failure::Local {
                what: "stop or sample a node",
                reason: error.to_string(),
            })
    }
}
