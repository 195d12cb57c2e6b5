//! Ordinary load: each device has a persistent session, and gets one QoS 1 message a second from a
//! publisher on another node. Little can be batched, so the counts show the fixed costs of a
//! message.
//!
//! All counts but the peer frames come from the kernel and from released metrics, so that an older
//! program has them too.

use std::collections::HashMap;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use troupemq_load::{FlowPlan, Mark, Observer, Shape};
use troupemq_mqtt::QoS;

use super::devices::SESSION_S;
use super::figure::{self, CORES, Figure, Round, lower};
use super::generator;
use super::loads::flow;
use super::watch::Stage;
use crate::Failure;
use crate::common::environment::pick;
use crate::common::nodes::{Node, Trio};
use crate::common::proc;

const WAKE_UPS: Figure = lower("wake-ups", "per message");
const ENTRIES: Figure = lower("entries", "per message");
const FLUSHES: Figure = lower("flushes", "per message");
const PEER_FRAMES: Figure = lower("peer frames", "per message");
const PEER_SEGMENTS: Figure = lower("peer segments", "per message");
const IDLE_WAKE_UPS: Figure = lower("wake-ups", "per second");

pub(crate) fn play(stage: &Stage<'_>, devices: usize) -> Result<Round, Failure> {
    let devices = pick(devices, devices / 20);
    let command = stage.load_command(troupemq_load::Scene::Flow(FlowPlan {
        rate: Some(devices as f64),
        session_expiry_s: SESSION_S,
        // The nodes write the new sessions in this time.
        warm_up: 2 * stage.settings.settle,
        duration: stage.settings.ordinary,
        ..flow(
            stage.settings,
            Shape::Pairs { pairs: devices },
            QoS::AtLeastOnce,
        )
    }));
    let trio = stage.trio().ok_or("ordinary load needs a cluster")?;
    let mut meter = Meter {
        stage,
        trio,
        begin: None,
        cores: f64::NAN,
        disk_writes: None,
        per_second: Vec::new(),
    };
    let outcome = generator::run(command, &mut meter)?;
    let rate = outcome.figure("received_per_s").unwrap_or_default();
    let times = outcome.times("latency").unwrap_or_default();
    let mut values = vec![
        (CORES, meter.cores),
        (figure::CPU_MESSAGE, meter.cores * 1e6 / rate),
        (figure::MESSAGES, rate),
        (figure::P50, times.p50),
        (figure::P99, times.p99),
    ];
    values.extend(meter.disk_writes.map(|rate| (figure::DISK_WRITES, rate)));
    values.extend(
        meter
            .per_second
            .into_iter()
            .map(|(figure, count)| (figure, count / rate)),
    );
    Ok(Round::checked(outcome, values))
}

/// A cluster without clients.
pub(crate) fn idle(stage: &Stage<'_>) -> Result<Round, Failure> {
    let trio = stage.trio().ok_or("the scene needs a cluster")?;
    thread::sleep(2 * stage.settings.settle);
    let before = Usage::read(trio)?;
    thread::sleep(stage.settings.ordinary);
    let after = Usage::read(trio)?;
    Ok(Round::of(vec![
        (CORES, after.cores_since(&before)),
        (IDLE_WAKE_UPS, after.wake_ups_per_second_since(&before)),
    ]))
}

/// Reads the nodes at both ends of the measurement. That takes time while the load runs, so each
/// reading has its own timestamp.
struct Meter<'a> {
    stage: &'a Stage<'a>,
    trio: &'a Trio,
    begin: Option<(Vec<Total>, Usage)>,
    cores: f64,
    /// Per node and second.
    disk_writes: Option<f64>,
    per_second: Vec<(Figure, f64)>,
}

struct Total {
    figure: Figure,
    count: f64,
    at: Instant,
}

struct Usage {
    cpu: Duration,
    disk_writes: Option<f64>,
    /// By thread id.
    wake_ups: HashMap<u32, u64>,
    at: Instant,
}

impl Usage {
    fn read(trio: &Trio) -> Result<Self, Failure> {
        let mut usage = Self {
            cpu: Duration::ZERO,
            disk_writes: proc::device_writes(&trio.nodes[0].data()),
            wake_ups: HashMap::new(),
            at: Instant::now(),
        };
        for pid in trio.nodes.iter().filter_map(Node::pid) {
            usage.cpu += proc::precise_cpu_time(pid)?;
            usage.wake_ups.extend(proc::wake_ups(pid)?);
        }
        Ok(usage)
    }

    fn cores_since(&self, before: &Self) -> f64 {
        self.cpu
            .saturating_sub(before.cpu)
            .div_duration_f64(self.at - before.at)
    }

    fn wake_ups_per_second_since(&self, before: &Self) -> f64 {
        let growth = |(thread, count): (&u32, &u64)| {
            count.saturating_sub(before.wake_ups.get(thread).copied().unwrap_or(0))
        };
        self.wake_ups.iter().map(growth).sum::<u64>() as f64 / (self.at - before.at).as_secs_f64()
    }
}

impl Meter<'_> {
    /// The requests for metrics cost the nodes CPU time, so they lie outside the two readings of
    /// the usage.
    fn read(&mut self, mark: Mark) -> Result<(), Failure> {
        if mark == Mark::Begin {
            let totals = self.totals()?;
            self.begin = Some((totals, Usage::read(self.trio)?));
        } else if let Some((totals, before)) = self.begin.take_if(|_| mark == Mark::End) {
            let after = Usage::read(self.trio)?;
            self.cores = after.cores_since(&before);
            let node_seconds = (after.at - before.at).as_secs_f64() * self.trio.nodes.len() as f64;
            let writes = after.disk_writes.zip(before.disk_writes);
            self.disk_writes = writes.map(|(after, before)| (after - before) / node_seconds);
            self.per_second
                .push((WAKE_UPS, after.wake_ups_per_second_since(&before)));
            for (before, after) in totals.into_iter().zip(self.totals()?) {
                if after.count <= before.count {
                    return Err(format!("the count of {} did not grow", after.figure.name).into());
                }
                self.per_second.push((
                    after.figure,
                    (after.count - before.count) / (after.at - before.at).as_secs_f64(),
                ));
            }
        }
        Ok(())
    }

    fn totals(&self) -> Result<Vec<Total>, Failure> {
        let total = |figure, count| Total {
            figure,
            count,
            at: Instant::now(),
        };
        let mut totals = vec![total(
            ENTRIES,
            self.stage
                .raft_entries()
                .ok_or("a node does not report its Raft logs")?,
        )];
        let samples: Vec<_> = self.trio.nodes.iter().map(Node::samples).collect();
        let sum = |name: &str| {
            samples
                .iter()
                .map(|node| node.get(name).copied())
                .sum::<Option<f64>>()
        };
        totals.push(total(
            FLUSHES,
            sum("troupemq_storage_flushes_total").ok_or("a node does not report its flushes")?,
        ));
        totals.extend(
            sum("troupemq_cluster_frames_sent_total").map(|count| total(PEER_FRAMES, count)),
        );
        match peer_segments(self.trio) {
            Some(count) => totals.push(total(PEER_SEGMENTS, count)),
            None => eprintln!(
                "    warning: peer segments are not counted, because `ss` of iproute2 is missing or lists none"
            ),
        }
        Ok(totals)
    }
}

impl Observer for Meter<'_> {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        self.read(mark)
            .map_err(|error| troupemq_load::Failure::Local {
                what: "sample the nodes",
                reason: error.to_string(),
            })
    }
}

/// The TCP segments with data between the nodes, in both directions, counted at the accepting ends.
fn peer_segments(trio: &Trio) -> Option<f64> {
    let ports: Vec<String> = trio
        .nodes
        .iter()
        .map(|node| format!("sport = :{}", node.peer_port))
        .collect();
    let output = Command::new("ss")
        .args(["--tcp", "--info", "--numeric"])
        .arg(ports.join(" or "))
        .output()
        .ok()?;
    let count = |word: &str| {
        word.strip_prefix("data_segs_in:")
            .or(word.strip_prefix("data_segs_out:"))?
            .parse::<f64>()
            .ok()
    };
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .filter_map(count)
        .reduce(|sum, count| sum + count)
}
