//! One broker process under test, with its configuration, data directory and logs.

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::config::{Config, GRACE_PERIOD};
use super::memory_limit::MemoryLimit;
use super::script::{Finished, run};
use super::skipped::leave_out;
use super::{http, program, wait};

/// Timeout for a node to become ready on a busy machine.
const START: Duration = Duration::from_secs(60);
/// Timeout for a node to exit after SIGTERM.
const STOP: Duration = Duration::from_secs(20);
/// Timeout for an admin command.
const ADMIN: Duration = Duration::from_secs(90);
/// How many starts are tried while a port is in use.
const BIND_TRIES: usize = 5;
const LOG_LINES_SHOWN: usize = 150;

/// The listen addresses of a ready node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Addresses {
    pub mqtt: SocketAddr,
    pub websocket: SocketAddr,
    pub http: SocketAddr,
}

/// The result of a start that was expected to fail.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub status: ExitStatus,
    pub stderr: String,
}

pub(crate) struct Node {
    pub name: String,
    pub config: Config,
    /// Overrides the program under test.
    pub program: Option<PathBuf>,
    /// Extra environment variables.
    pub env: Vec<(String, String)>,
    /// Overrides the log filter `TROUPEMQ_TEST_LOG`.
    pub log: Option<&'static str>,
    /// Replaces `/etc/hosts` for the process; see `private_hosts`.
    pub hosts: Option<PathBuf>,
    /// A wrapper command that sets up an environment, such as a network namespace, and then execs
    /// the program.
    pub within: Vec<String>,
    home: PathBuf,
    /// The node's directory, if the node owns it. It is removed on drop.
    owned: Option<TempDir>,
    process: Option<Child>,
    addresses: Option<Addresses>,
    starts: usize,
    memory_limit: Option<MemoryLimit>,
}

impl Node {
    /// Creates a node with its own directory, without starting it.
    pub(crate) fn new(config: Config) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("troupemq-")
            .tempdir()
            .expect("a temporary directory");
        let home = directory.path().to_owned();
        let mut node = Self::within(&home, "node", config);
        node.owned = Some(directory);
        node
    }

    /// Creates a node in a directory that the caller owns.
    pub(crate) fn within(home: &Path, name: &str, config: Config) -> Self {
        fs::create_dir_all(home).expect("a directory for the node");
        Self {
            name: name.to_owned(),
            config,
            program: None,
            env: Vec::new(),
            log: None,
            hosts: None,
            within: Vec::new(),
            home: home.to_owned(),
            owned: None,
            process: None,
            addresses: None,
            starts: 0,
            memory_limit: None,
        }
    }

    /// A single node, started and ready.
    pub(crate) fn ready(config: Config) -> Self {
        let mut node = Self::new(config);
        node.start();
        node
    }

    /// Puts all later starts under a memory limit that the kernel enforces. If this machine cannot
    /// do that, records the test as skipped and returns false.
    #[must_use]
    pub(crate) fn limit_memory(&mut self, bytes: u64) -> bool {
        assert!(self.memory_limit.is_none());
        match MemoryLimit::new(bytes) {
            Ok(limit) => {
                self.within.splice(..0, limit.wrapper());
                self.memory_limit = Some(limit);
            }
            Err(error) => leave_out(&format!("cannot create a memory cgroup: {error}")),
        }
        self.memory_limit.is_some()
    }

    /// The cgroup that `limit_memory` created.
    pub(crate) fn memory_limit(&self) -> &MemoryLimit {
        self.memory_limit.as_ref().expect("a memory limit")
    }

    /// Starts the process and waits until the node is ready. Tries again if another process has
    /// taken a port.
    pub(crate) fn start(&mut self) {
        for _ in 0..BIND_TRIES {
            self.launch();
            match wait::until(&format!("{} is ready", self.name), START, || {
                self.announced_or_ended()
            }) {
                Some(addresses) => {
                    self.addresses = Some(addresses);
                    return;
                }
                None if self.stderr().contains("is another program using the port") => {
                    self.process = None
                }
                None => panic!("{} ended instead of starting: {}", self.name, self.stderr()),
            }
        }
        panic!("{} finds its ports in use: {}", self.name, self.stderr());
    }

    /// Starts the process and does not wait.
    pub(crate) fn launch(&mut self) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        self.starts += 1;
        self.addresses = None;
        let mut xml = self.config.xml();
        if self.program.as_deref().is_some_and(lacks_grace_period) {
            xml = xml.replace(GRACE_PERIOD, "");
        }
        fs::write(self.home.join("config.xml"), xml).expect("config.xml");
        let declared = self.home.join("declared-shared-subscriptions.xml");
        match self.config.declared_xml() {
            Some(xml) => fs::write(declared, xml).expect("declared-shared-subscriptions.xml"),
            None => _ = fs::remove_file(declared),
        }
        let child = self
            .command()
            .stdout(File::create(self.stdout_path()).expect("a file for the output"))
            .stderr(File::create(self.stderr_path()).expect("a file for the log"))
            .spawn()
            .expect("the program starts");
        self.process = Some(child);
    }

    /// Starts a process that is expected to fail at startup, and returns the result.
    pub(crate) fn refused(&mut self) -> Refusal {
        self.launch();
        let what = format!("{} refuses its start", self.name);
        let status = wait::until(&what, START, || {
            self.child().try_wait().expect("the process can be asked")
        });
        self.process = None;
        Refusal {
            status,
            stderr: self.stderr(),
        }
    }

    /// Waits until the node is ready after `launch`.
    pub(crate) fn wait_ready(&mut self) {
        let addresses = wait::until(&format!("{} is ready", self.name), START, || {
            self.announced_or_ended()
        });
        self.addresses =
            Some(addresses.unwrap_or_else(|| panic!("{} ended: {}", self.name, self.stderr())));
    }

    /// Returns `Some(None)` if the process has exited.
    fn announced_or_ended(&mut self) -> Option<Option<Addresses>> {
        if let Some(addresses) = announced(&self.stdout()) {
            return Some(Some(addresses));
        }
        let ended = self
            .child()
            .try_wait()
            .expect("the process can be asked")
            .is_some();
        ended.then_some(None)
    }

    fn command(&self) -> Command {
        let program = self.program.clone().unwrap_or_else(program);
        let mut words: Vec<OsString> = self.within.iter().map(OsString::from).collect();
        if let Some(hosts) = &self.hosts {
            let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
            words.extend(["unshare", "-m", "sh", "-c", script].map(OsString::from));
            words.push(hosts.into());
        }
        words.push(program.into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        command
            .arg("start")
            .arg("--config")
            .arg(self.home.join("config.xml"))
            .arg("--data")
            .arg(self.data());
        let wanted = || std::env::var("TROUPEMQ_TEST_LOG").unwrap_or_else(|_| "info".to_owned());
        command.args(["--log", &self.log.map_or_else(wanted, str::to_owned)]);
        command.stdin(Stdio::null());
        command
    }

    /// Runs `troupemq config check` on the node's configuration.
    pub(crate) fn config_check(&self) -> Finished {
        let mut command = Command::new(program());
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        run(
            command
                .args(["config", "check"])
                .arg(self.home.join("config.xml")),
            ADMIN,
        )
    }

    /// Runs `troupemq cluster` with these arguments for this node.
    pub(crate) fn admin(&self, arguments: &[&str]) -> Finished {
        run(
            Command::new(program())
                .arg("cluster")
                .args(arguments)
                .arg("--data")
                .arg(self.data()),
            ADMIN,
        )
    }

    /// The output of `troupemq cluster status --json`, or `None` if the node does not respond.
    pub(crate) fn status(&self) -> Option<serde_json::Value> {
        serde_json::from_str(&self.admin(&["status", "--json"]).stdout).ok()
    }

    /// The data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    /// The token that the node keeps if its REST API has no users and MQTT needs a login.
    pub(crate) fn api_token(&self) -> Option<String> {
        let token = fs::read_to_string(self.data().join("api-token")).ok()?;
        Some(token.trim().to_owned())
    }

    pub(crate) fn addresses(&self) -> Addresses {
        self.addresses
            .unwrap_or_else(|| panic!("{} is not ready", self.name))
    }

    pub(crate) fn mqtt(&self) -> SocketAddr {
        match self.config.mqtt_port {
            0 => self.addresses().mqtt,
            port => SocketAddr::from((self.config.address(), port)),
        }
    }

    pub(crate) fn http(&self) -> SocketAddr {
        match self.config.http_port {
            0 => self.addresses().http,
            port => SocketAddr::from((self.config.address(), port)),
        }
    }

    /// Whether the health API reports the node as ready.
    pub(crate) fn is_up(&self) -> bool {
        http::get(self.http(), "/api/v1/health/readiness").is_some_and(|(status, _)| status == 200)
    }

    pub(crate) fn metrics(&self) -> std::collections::HashMap<String, f64> {
        // actix-web times requests by a cached clock. After SIGCONT it answers 408 until that clock
        // catches up.
        let (status, page) = wait::until("the HTTP server's clock is current", super::SOON, || {
            Some(http::get(self.http(), "/metrics").expect("the node serves metrics"))
                .filter(|(status, _)| *status != 408)
        });
        assert_eq!(status, 200);
        http::samples(&page)
    }

    /// One sample of `/metrics`, or 0 if it is missing.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        self.metrics().get(name).copied().unwrap_or(0.0)
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut child = self
            .process
            .take()
            .unwrap_or_else(|| panic!("{} does not run", self.name));
        child.kill().expect("the process can be killed");
        child.wait().expect("the process ends");
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.terminate();
        self.wait_ended()
    }

    /// Sends SIGTERM without waiting.
    pub(crate) fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    pub(crate) fn wait_ended(&mut self) -> ExitStatus {
        let what = format!("{} ends after SIGTERM", self.name);
        let status = wait::until(&what, STOP, || {
            self.child().try_wait().expect("the process can be asked")
        });
        self.process = None;
        status
    }

    /// Whether the process has exited.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.child()
            .try_wait()
            .expect("the process can be asked")
            .is_some()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        let pid = Pid::from_child(self.child());
        kill_process(pid, signal).expect("the process can be signalled");
        if signal == Signal::STOP {
            // The other threads run on until the thread that received the signal gets a processor.
            wait::until("all threads have stopped", STOP, || {
                self.is_paused().then_some(())
            });
        }
    }

    /// Whether no thread of the process runs or sleeps interruptibly. A thread that waits for the
    /// disk stops when it returns.
    fn is_paused(&mut self) -> bool {
        let threads =
            fs::read_dir(format!("/proc/{}/task", self.child().id())).expect("the process exists");
        let state = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("stat"))
                .ok()?
                .rsplit_once(") ")?
                .1
                .chars()
                .next()
        };
        let states: Vec<char> = threads.flatten().filter_map(state).collect();
        states.iter().all(|state| !matches!(state, 'R' | 'S'))
            && states.iter().any(|state| *state != 'D')
    }

    /// A file of the process in `/proc`.
    pub(crate) fn proc_file(&self, name: &str) -> String {
        let pid = self
            .process
            .as_ref()
            .unwrap_or_else(|| panic!("{} does not run", self.name))
            .id();
        fs::read_to_string(format!("/proc/{pid}/{name}")).expect("the process runs")
    }

    /// Peak and current resident memory, in bytes.
    pub(crate) fn memory_bytes(&self) -> (usize, usize) {
        (self.status_bytes("VmHWM:"), self.status_bytes("VmRSS:"))
    }

    /// The resident memory that is mapped from files, which is mostly the program.
    pub(crate) fn mapped_bytes(&self) -> usize {
        self.status_bytes("RssFile:")
    }

    fn status_bytes(&self, name: &str) -> usize {
        let status = self.proc_file("status");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .expect("a line of the status");
        line.trim()
            .trim_end_matches(" kB")
            .parse::<usize>()
            .expect("a number")
            * 1024
    }

    /// Resident memory of the process, bytes.
    pub(crate) fn resident_bytes(&self) -> usize {
        self.memory_bytes().1
    }

    fn child(&mut self) -> &mut Child {
        self.process
            .as_mut()
            .unwrap_or_else(|| panic!("{} does not run", self.name))
    }

    pub(crate) fn stdout(&self) -> String {
        read(&self.stdout_path())
    }

    /// The log.
    pub(crate) fn stderr(&self) -> String {
        read(&self.stderr_path())
    }

    fn stdout_path(&self) -> PathBuf {
        self.home.join(format!("stdout-{}", self.starts))
    }

    fn stderr_path(&self) -> PathBuf {
        self.home.join(format!("stderr-{}", self.starts))
    }
}

/// Whether processes can have their own `/etc/hosts`. That needs a mount namespace, and so root.
pub(crate) fn private_hosts() -> bool {
    let mut command = Command::new("unshare");
    command
        .args(["-m", "mount", "--bind", "/etc/hosts", "/etc/hosts"])
        .stderr(Stdio::null())
        .stdout(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn read(path: &Path) -> String {
    fs::read(path)
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .unwrap_or_default()
}

/// Parses the addresses that a node prints when it is ready. Returns `None` until the last line is
/// printed. A missing listener gets port 0.
fn announced(stdout: &str) -> Option<Addresses> {
    let (list, _) = stdout.split_once("\nTry: ")?;
    let after = |kind: &str| {
        let address = |line: &str| {
            line.trim_start()
                .strip_prefix(kind)?
                .trim()
                .trim_start_matches("http://")
                .trim_end_matches('/')
                .parse()
                .ok()
        };
        list.lines().find_map(address)
    };
    let none = SocketAddr::from(([0, 0, 0, 0], 0));
    let websocket = after("Websocket Listener").unwrap_or(none);
    Some(Addresses {
        mqtt: after("TCP Listener")?,
        websocket,
        http: after("Status and metrics")?,
    })
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.process.take() {
            _ = child.kill();
            _ = child.wait();
        }
        if !std::thread::panicking() {
            return;
        }
        for start in 1..=self.starts {
            for kind in ["stdout", "stderr"] {
                let text = read(&self.home.join(format!("{kind}-{start}")));
                let lines: Vec<&str> = text.lines().collect();
                let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
                eprintln!(
                    "---- {} start {start} {kind}, last {} of {} lines",
                    self.name,
                    shown.len(),
                    lines.len()
                );
                shown.iter().for_each(|line| eprintln!("{line}"));
            }
        }
        if let Some(limit) = &self.memory_limit {
            eprintln!("---- {} OOM kills: {}", self.name, limit.oom_kills());
        }
    }
}

/// Whether a released program is older than that setting.
fn lacks_grace_period(program: &Path) -> bool {
    let reference = Command::new(program).args(["config", "reference"]).output();
    !String::from_utf8_lossy(&reference.expect("the program runs").stdout)
        .contains("queued-messages/grace-period")
}
