//! Runs a broker as a process on a free port, and kills it on drop.

pub(crate) mod callgrind;
pub(crate) mod config;
pub(crate) mod program;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use troupemq_load::{Client, Session, Target, TargetPlan};
use troupemq_mqtt::ProtocolVersion;

use self::callgrind::Counters;
use self::config::Feature;
use self::program::{BrokerProgram, Kind};
use crate::Failure;
use crate::common::environment::{bench_directory, keeps_directories};
use crate::common::new_runtime;
use crate::common::nodes::free_address;
use crate::common::proc;
use crate::common::process::Process;

const READY_WITHIN: Duration = Duration::from_secs(30);
const READY_UNDER_CALLGRIND_WITHIN: Duration = Duration::from_secs(180);
pub(crate) const LOG: &str = "broker.log";
/// How much of the log an error message quotes.
const LOG_LINES: usize = 10;

/// A running broker.
pub(crate) struct Broker {
    pub address: SocketAddr,
    pub pid: u32,
    program: BrokerProgram,
    /// Whether it runs under callgrind.
    is_counted: bool,
    process: Process,
    /// Configuration, data and log. Removed on drop, unless they are to be kept.
    directory: TempDir,
}

impl Broker {
    /// Starts the broker and waits until it accepts an MQTT client. `queue_max` applies to TroupeMQ
    /// only.
    ///
    /// # Errors
    ///
    /// Fails if the broker exits or does not respond in time. The message includes its log.
    pub(crate) fn start(program: &BrokerProgram, queue_max: usize) -> Result<Self, Failure> {
        Self::start_as(program, queue_max, false, &Feature::default())
    }

    /// Like [`Self::start`], under callgrind.
    pub(crate) fn start_counted(
        program: &BrokerProgram,
        queue_max: usize,
    ) -> Result<Self, Failure> {
        Self::start_as(program, queue_max, true, &Feature::default())
    }

    /// Starts the same build of TroupeMQ again, with default queues and a feature. Returns `None`
    /// if it is too old for that.
    pub(crate) fn start_another(&self, feature: &Feature<'_>) -> Result<Option<Self>, Failure> {
        let path = self.directory.path().join("feature.xml");
        fs::write(
            &path,
            config::troupemq(0, 0, config::DEFAULT_QUEUE, feature),
        )?;
        let checked = Command::new(&self.program.path)
            .args(["config", "check"])
            .arg(path)
            .output()?;
        if String::from_utf8_lossy(&checked.stderr).contains("unknown element") {
            return Ok(None);
        }
        Self::start_as(
            &self.program,
            config::DEFAULT_QUEUE,
            self.is_counted,
            feature,
        )
        .map(Some)
    }

    /// `None` unless the broker runs under callgrind.
    pub(crate) fn counters(&self) -> Option<Counters<'_>> {
        self.is_counted.then(|| Counters {
            pid: self.pid,
            directory: self.directory.path(),
        })
    }

    fn start_as(
        program: &BrokerProgram,
        queue_max: usize,
        is_counted: bool,
        feature: &Feature<'_>,
    ) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new()
            .prefix("broker-")
            .disable_cleanup(keeps_directories())
            .tempdir_in(bench_directory()?)?;
        let address = free_address()?;
        let port = address.port();
        let config = match program.kind {
            Kind::Troupemq => config::troupemq(port, free_address()?.port(), queue_max, feature),
            Kind::Mosquitto => config::mosquitto(port),
            Kind::Flashmq => config::flashmq(port, proc::open_files_max()?),
            Kind::Rabbitmq | Kind::Nats | Kind::NatsSync | Kind::Rmqtt => {
                return Err(format!("{} runs only as a cluster", program.label).into());
            }
        };
        fs::write(
            directory.path().join(config::file_name(program.kind)),
            config,
        )?;
        let process = launch(program, &directory, is_counted)?;
        let broker = Self {
            address,
            pid: process.pid(),
            program: program.clone(),
            is_counted,
            process,
            directory,
        };
        broker.wait_until_ready()?;
        Ok(broker)
    }

    fn wait_until_ready(&self) -> Result<(), Failure> {
        let within = if self.is_counted {
            READY_UNDER_CALLGRIND_WITHIN
        } else {
            READY_WITHIN
        };
        wait_until_ready(
            &self.process,
            self.address,
            TargetPlan::default(),
            self.directory.path(),
            within,
        )
    }
}

/// Waits until the process accepts an MQTT client with the TLS settings and login of `client`. An
/// error includes the end of the log in `directory`.
pub(crate) fn wait_until_ready(
    process: &Process,
    address: SocketAddr,
    client: TargetPlan,
    directory: &Path,
    within: Duration,
) -> Result<(), Failure> {
    let began = Instant::now();
    let log = || {
        let log = fs::read_to_string(directory.join(LOG)).unwrap_or_default();
        let lines: Vec<&str> = log.trim().lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    };
    let target = Target::find(&TargetPlan {
        servers: vec![address.to_string()],
        version: ProtocolVersion::V3_1_1,
        connect_timeout: Duration::from_secs(2),
        ..client
    })?;
    loop {
        if let Some(status) = process.child().try_wait()? {
            return Err(format!(
                "the broker exited during startup ({status}); its log: {}",
                log()
            )
            .into());
        }
        match probe(&target) {
            Ok(()) => return Ok(()),
            Err(error) if began.elapsed() > within => {
                return Err(format!(
                    "not ready within {} s: {error}; its log: {}",
                    within.as_secs(),
                    log()
                )
                .into());
            }
            Err(_) => thread::sleep(Duration::from_millis(20)),
        }
    }
}

/// Connects once, on a separate thread because the caller may already be inside a runtime.
fn probe(target: &Target) -> Result<(), Failure> {
    let connect = || {
        let runtime = new_runtime()?;
        let id = format!("bench-probe-{}", rand::random::<u32>());
        runtime.block_on(Client::open(target, 0, &id, &Session::CLEAN))?;
        Ok(())
    };
    thread::scope(|scope| scope.spawn(connect).join()).map_err(|_| "the probe panicked")?
}

fn launch(
    program: &BrokerProgram,
    directory: &TempDir,
    is_counted: bool,
) -> Result<Process, Failure> {
    let path = directory.path();
    let log = File::options()
        .create(true)
        .append(true)
        .open(path.join(LOG))?;
    let config = path.join(config::file_name(program.kind));
    let mut command = if is_counted {
        callgrind::command(&program.path, path)
    } else {
        Command::new(&program.path)
    };
    match program.kind {
        Kind::Troupemq => command
            .args(["start", "--log", "warn", "--config"])
            .arg(config)
            .arg("--data")
            .arg(path.join("data")),
        _ => command.arg("-c").arg(config),
    };
    Process::start_with(
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log),
        Some(path),
    )
}
