//! Runs a broker as a process on a free port, and kills it on drop.

pub mod callgrind;
pub mod config;
pub mod program;

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{self, Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::runtime;
use tokio::signal::unix::{SignalKind, signal};
use troupemq::load::{Client, Session, Target, TargetPlan};

use self::callgrind::Counters;
use self::program::{BrokerProgram, Kind};
use crate::Failure;
use crate::common::environment::{bench_directory, keeps_directories};
use crate::common::{nodes, proc};

const READY_WITHIN: Duration = Duration::from_secs(30);
const READY_UNDER_CALLGRIND_WITHIN: Duration = Duration::from_secs(180);
const LOG: &str = "broker.log";

/// All running processes and their directories, for cleanup on a signal, when no destructor runs.
static RUNNING: Mutex<Vec<(Arc<Mutex<Child>>, PathBuf)>> = Mutex::new(Vec::new());

/// A running broker.
pub struct Broker {
    pub address: SocketAddr,
    pub pid: u32,
    program: BrokerProgram,
    /// Whether it runs under callgrind.
    is_counted: bool,
    child: Arc<Mutex<Child>>,
    /// Configuration, data and log. Removed on drop, unless they are to be kept.
    directory: TempDir,
}

impl Broker {
    /// Starts the broker and waits until it accepts an MQTT client. `queue_max` applies to TroupeMQ only.
    ///
    /// # Errors
    ///
    /// Fails if the broker exits or does not respond in time. The message includes its log.
    pub fn start(program: &BrokerProgram, queue_max: usize) -> Result<Self, Failure> {
        Self::start_as(program, queue_max, false)
    }

    /// Like [`Self::start`], under callgrind.
    pub fn start_counted(program: &BrokerProgram, queue_max: usize) -> Result<Self, Failure> {
        Self::start_as(program, queue_max, true)
    }

    /// `None` unless the broker runs under callgrind.
    pub fn counters(&self) -> Option<Counters<'_>> {
        self.is_counted.then(|| Counters { pid: self.pid, directory: self.directory.path() })
    }

    fn start_as(program: &BrokerProgram, queue_max: usize, is_counted: bool) -> Result<Self, Failure> {
        let directory =
            tempfile::Builder::new().prefix("broker-").disable_cleanup(keeps_directories()).tempdir_in(bench_directory()?)?;
        let port = free_port()?;
        let config = match program.kind {
            Kind::Troupemq => config::troupemq(port, free_port()?, queue_max),
            Kind::Mosquitto => config::mosquitto(port),
            Kind::Flashmq => config::flashmq(port, proc::open_files_max()?),
        };
        fs::write(directory.path().join(config::file_name(program.kind)), config)?;
        let child = launch(program, &directory, is_counted)?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let pid = child.lock().unwrap().id();
        let broker = Self { address, pid, program: program.clone(), is_counted, child, directory };
        broker.wait_until_ready()?;
        Ok(broker)
    }

    /// SIGKILL, and a new start with the same data.
    pub fn kill_and_start(&mut self) -> Result<(), Failure> {
        self.end();
        self.child = launch(&self.program, &self.directory, self.is_counted)?;
        self.pid = self.child.lock().unwrap().id();
        self.wait_until_ready()
    }

    fn end(&self) {
        end(&self.child);
        RUNNING.lock().unwrap().retain(|(child, _)| !Arc::ptr_eq(child, &self.child));
    }

    fn wait_until_ready(&self) -> Result<(), Failure> {
        let began = Instant::now();
        let within = if self.is_counted { READY_UNDER_CALLGRIND_WITHIN } else { READY_WITHIN };
        let log = || fs::read_to_string(self.directory.path().join(LOG)).unwrap_or_default().trim().to_owned();
        let plan = TargetPlan {
            servers: vec![self.address.to_string()],
            connect_timeout: Duration::from_secs(2),
            ..TargetPlan::default()
        };
        let target = Target::find(&plan)?;
        loop {
            if let Some(status) = self.child.lock().unwrap().try_wait()? {
                return Err(format!("the broker exited during startup ({status}); its log: {}", log()).into());
            }
            match probe(&target) {
                Ok(_) => return Ok(()),
                Err(error) if began.elapsed() > within => {
                    return Err(format!("not ready within {} s: {error}; its log: {}", within.as_secs(), log()).into());
                }
                Err(_) => thread::sleep(Duration::from_millis(20)),
            }
        }
    }
}

/// Connects once, on a separate thread because the caller may already be inside a runtime.
fn probe(target: &Target) -> Result<(), Failure> {
    let connect = || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(Client::open(target, 0, "bench-probe", &Session::CLEAN))?;
        Ok(())
    };
    thread::scope(|scope| scope.spawn(connect).join()).map_err(|_| "the probe panicked")?
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.end();
    }
}

/// Ends all brokers that this bench started.
pub fn kill_all() {
    nodes::kill_all();
    for (child, directory) in RUNNING.lock().unwrap().drain(..) {
        end(&child);
        if !keeps_directories() {
            let _ = fs::remove_dir_all(directory);
        }
    }
}

/// Makes SIGINT and SIGTERM end the brokers too.
pub fn kill_all_on_signal() {
    thread::spawn(|| {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut interrupt = signal(SignalKind::interrupt()).unwrap();
            let mut terminate = signal(SignalKind::terminate()).unwrap();
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
        });
        kill_all();
        process::exit(130);
    });
}

/// Kills the process, unless it has already exited.
fn end(child: &Mutex<Child>) {
    let mut child = child.lock().unwrap();
    let _ = child.kill();
    let _ = child.wait();
}

fn launch(program: &BrokerProgram, directory: &TempDir, is_counted: bool) -> Result<Arc<Mutex<Child>>, Failure> {
    let path = directory.path();
    let log = File::options().create(true).append(true).open(path.join(LOG))?;
    let config = path.join(config::file_name(program.kind));
    let mut command = if is_counted { callgrind::command(&program.path, path) } else { Command::new(&program.path) };
    match program.kind {
        Kind::Troupemq => command.args(["start", "--log", "warn", "--config"]).arg(config).arg("--data").arg(path.join("data")),
        Kind::Mosquitto | Kind::Flashmq => command.arg("-c").arg(config),
    };
    let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
    let child = Arc::new(Mutex::new(child));
    RUNNING.lock().unwrap().push((Arc::clone(&child), path.to_owned()));
    Ok(child)
}

/// A port that was free a moment ago.
fn free_port() -> Result<u16, Failure> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}
