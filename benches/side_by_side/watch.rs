//! Holds the broker or cluster of a round, and samples its CPU time and memory.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use troupemq_load::{Common, Mark, Observer, Plan, TargetPlan};
use troupemq_mqtt::ProtocolVersion;

use super::broker::Broker;
use super::generator::{self, Outcome};
use super::peer_cluster::PeerCluster;
use super::settings::Settings;
use crate::Failure;
use crate::common::nodes::{Node, Trio};
use crate::common::proc;
use crate::common::process::Process;
use crate::common::slow_flush::SlowFlush;

/// The time resolution of the plot.
const SLICE: Duration = Duration::from_millis(25);
/// Longer than any scene, so that no client pings, but not zero, so that the broker runs its
/// timers.
const KEEP_ALIVE_S: u16 = 600;
/// The pause before a load starts, in which the broker finishes the work of the setup.
const BEFORE_LOAD: Duration = Duration::from_millis(100);
/// A cluster is idle when it uses less than `IDLE_CORES` for `IDLE_FOR`.
const IDLE_CORES: f64 = 0.15;
const IDLE_FOR: Duration = Duration::from_millis(300);
const IDLE_CHECKS_MAX: usize = 30;

/// The broker or cluster that a scene runs against.
pub(crate) enum Subject {
    One(Broker),
    Three(Trio),
    Peers(Box<PeerCluster>),
}

impl Subject {
    fn servers(&self) -> Vec<String> {
        match self {
            Self::One(broker) => vec![broker.address.to_string()],
            Self::Three(trio) => trio.mqtt().iter().map(ToString::to_string).collect(),
            Self::Peers(peers) => peers.mqtt.iter().map(ToString::to_string).collect(),
        }
    }

    fn pids(&self) -> Vec<u32> {
        match self {
            Self::One(broker) => vec![broker.pid],
            Self::Three(trio) => trio.nodes.iter().filter_map(Node::pid).collect(),
            Self::Peers(peers) => peers.nodes.iter().map(Process::pid).collect(),
        }
    }
}

/// The CPU time of each of the subject's processes at a mark, and their total user memory.
struct Sample {
    mark: Mark,
    at: Instant,
    cpu: Vec<Duration>,
    bytes: u64,
}

/// A running subject and the samples taken during one round.
pub(crate) struct Stage<'a> {
    pub settings: &'a Settings,
    /// The threads of the load generator in [`Self::run`].
    pub load_threads: usize,
    pub version: ProtocolVersion,
    /// More options for the load generator.
    pub options: Vec<String>,
    /// The prefix of client ids and topics, if it is not random.
    pub prefix: Option<String>,
    /// The node that is the load generator's first server, modulo the number of nodes.
    pub first_node: usize,
    subject: Subject,
    /// The keys and logins of the subject.
    pub files: Option<TempDir>,
    pub slow_flush: Option<SlowFlush>,
    samples: Vec<Sample>,
    /// The cores that each process uses without a load. Empty unless the scene has measured them.
    idle_cores: Vec<f64>,
}

impl<'a> Stage<'a> {
    pub(crate) fn new(subject: Subject, version: ProtocolVersion, settings: &'a Settings) -> Self {
        Self {
            settings,
            load_threads: settings.load_threads,
            version,
            options: Vec::new(),
            prefix: None,
            first_node: 0,
            subject,
            files: None,
            slow_flush: None,
            samples: Vec::new(),
            idle_cores: Vec::new(),
        }
    }

    pub(crate) fn discard_samples(&mut self) {
        self.samples.clear();
        self.idle_cores.clear();
    }

    /// Discards the samples and waits until the subject is idle, so that the next scene is not
    /// charged for earlier work.
    pub(crate) fn reset(&mut self) -> Result<(), Failure> {
        self.discard_samples();
        for _ in 0..IDLE_CHECKS_MAX {
            if self.cores_during(IDLE_FOR)?.iter().sum::<f64>() < IDLE_CORES {
                return Ok(());
            }
        }
        eprintln!("    warning: the cluster uses more than {IDLE_CORES} cores without a load");
        Ok(())
    }

    /// Measures the cores that the subject uses without a load, and returns their sum. From then on,
    /// [`Self::cpu_us`] leaves them out.
    pub(crate) fn exclude_idle_cpu(&mut self) -> Result<f64, Failure> {
        self.reset()?;
        self.idle_cores = self.cores_during(self.settings.settle)?;
        Ok(self.idle_cores.iter().sum())
    }

    /// Waits, and returns the cores that each process has used meanwhile.
    fn cores_during(&self, pause: Duration) -> Result<Vec<f64>, Failure> {
        let pids = self.subject.pids();
        let read = || -> Result<Vec<Duration>, Failure> {
            pids.iter().copied().map(proc::precise_cpu_time).collect()
        };
        let (began, before) = (Instant::now(), read()?);
        thread::sleep(pause);
        let (time, after) = (began.elapsed(), read()?);
        let cores = |(after, before): (Duration, Duration)| {
            after.saturating_sub(before).div_duration_f64(time)
        };
        Ok(after.into_iter().zip(before).map(cores).collect())
    }

    /// The process of each node, in the order of the servers.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.in_server_order(self.subject.pids())
    }

    /// The node whose failure causes an election on the path of a message.
    pub(crate) fn leader(&self) -> Result<usize, Failure> {
        match &self.subject {
            Subject::One(_) => Ok(0),
            Subject::Three(trio) => Ok(*trio.wait_leaders()?.get(&0).ok_or("there is no shard")?),
            Subject::Peers(peers) => peers.leader(),
        }
    }

    fn in_server_order<T>(&self, mut nodes: Vec<T>) -> Vec<T> {
        let first = self.first_node.checked_rem(nodes.len()).unwrap_or(0);
        nodes.rotate_left(first);
        nodes
    }

    /// Saves the logs if the subject is a peer's cluster.
    pub(crate) fn keep_peer_logs(&self) -> Result<(), Failure> {
        if let Subject::Peers(peers) = &self.subject {
            eprintln!(
                "    the nodes' logs are in {}",
                peers.keep_logs()?.display()
            );
        }
        Ok(())
    }

    pub(crate) fn target(&self) -> TargetPlan {
        TargetPlan {
            servers: self.in_server_order(self.subject.servers()),
            version: self.version,
            keep_alive: KEEP_ALIVE_S,
            sources: self.settings.sources.clone(),
            ..TargetPlan::default()
        }
    }

    /// `None` if the subject is a cluster.
    pub(crate) fn broker(&self) -> Option<&Broker> {
        match &self.subject {
            Subject::One(broker) => Some(broker),
            Subject::Three(_) | Subject::Peers(_) => None,
        }
    }

    /// Runs a scene of the load generator, with a sample at each of its marks.
    pub(crate) fn run(&mut self, scene: troupemq_load::Scene) -> Result<Outcome, Failure> {
        generator::run(self.load_command(scene), self)
    }

    pub(crate) fn load_command(&self, scene: troupemq_load::Scene) -> Command {
        let common = Common {
            threads: self.load_threads,
            handshakes: self.settings.handshakes,
            slice: SLICE,
            client_id: self.prefix.clone(),
            topic: self.prefix.clone(),
            ..Common::default()
        };
        let plan = Plan {
            target: self.target(),
            common,
            scene,
        };
        let mut command = generator::command(&self.settings.generator, &plan);
        command.args(&self.options);
        command
    }

    pub(crate) fn trio(&self) -> Option<&Trio> {
        match &self.subject {
            Subject::One(_) | Subject::Peers(_) => None,
            Subject::Three(trio) => Some(trio),
        }
    }

    /// Takes a sample. After a storm, fill or drain it pauses first, so that the sample includes
    /// work that the broker defers until after its acknowledgements.
    pub(crate) fn sample(&mut self, mark: Mark) -> Result<(), Failure> {
        match mark {
            Mark::Ready => thread::sleep(BEFORE_LOAD),
            Mark::Held | Mark::Filled | Mark::Drained => thread::sleep(self.settings.settle),
            Mark::Begin | Mark::End | Mark::Connected => {}
        }
        let mut sample = Sample {
            mark,
            at: Instant::now(),
            cpu: Vec::new(),
            bytes: 0,
        };
        for pid in self.subject.pids() {
            sample.cpu.push(proc::precise_cpu_time(pid)?);
            sample.bytes +=
                proc::user_bytes(pid).map_err(|error| format!("the broker has exited: {error}"))?;
        }
        self.samples.push(sample);
        Ok(())
    }

    /// CPU time in microseconds between two marks. NaN if the round did not reach them.
    pub(crate) fn cpu_us(&self, from: Mark, to: Mark) -> f64 {
        self.each_cpu_us(from, to)
            .into_iter()
            .reduce(|sum, us| sum + us)
            .unwrap_or(f64::NAN)
    }

    /// Like [`Self::cpu_us`], for the node that used the most. `None` without a cluster.
    pub(crate) fn busiest_cpu_us(&self, from: Mark, to: Mark) -> Option<f64> {
        let each = self.each_cpu_us(from, to);
        if each.len() > 1 {
            each.into_iter().reduce(f64::max)
        } else {
            None
        }
    }

    fn each_cpu_us(&self, from: Mark, to: Mark) -> Vec<f64> {
        let Some((from, to)) = self.between(from, to) else {
            return Vec::new();
        };
        let time = to.at - from.at;
        let of_process = |(index, (before, after)): (usize, (&Duration, &Duration))| {
            let idle = time.mul_f64(self.idle_cores.get(index).copied().unwrap_or(0.0));
            after.saturating_sub(*before + idle).as_secs_f64() * 1e6
        };
        from.cpu
            .iter()
            .zip(&to.cpu)
            .enumerate()
            .map(of_process)
            .collect()
    }

    /// The number of entries in the Raft logs of all shards. `None` without a cluster, or if the
    /// node does not respond. The request costs CPU time, so it must not be made between two
    /// samples.
    pub(crate) fn raft_entries(&self) -> Option<f64> {
        let trio = self.trio()?;
        let samples = trio.nodes.first()?.samples();
        (0..trio.shards)
            .map(|shard| {
                samples
                    .get(&format!(
                        "troupemq_raft_last_log_index{{group=\"{shard}\"}}"
                    ))
                    .copied()
            })
            .sum()
    }

    /// The growth of user memory between two marks. NaN if the round did not reach them.
    pub(crate) fn grown_bytes(&self, from: Mark, to: Mark) -> f64 {
        self.between(from, to).map_or(f64::NAN, |(from, to)| {
            to.bytes.saturating_sub(from.bytes) as f64
        })
    }

    fn between(&self, from: Mark, to: Mark) -> Option<(&Sample, &Sample)> {
        let at = |mark| self.samples.iter().find(|sample| sample.mark == mark);
        at(from).zip(at(to))
    }
}

impl Observer for Stage<'_> {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        self.sample(mark)
            .map_err(|error| troupemq_load::Failure::Local {
                what: "sample the broker",
                reason: error.to_string(),
            })
    }
}
