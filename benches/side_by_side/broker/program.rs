//! Identifies the brokers to compare from the paths of their programs.

use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use crate::Failure;
use crate::common::environment::{Program, text};
use crate::side_by_side::peer_cluster::{nats, rabbitmq, rmqtt};

/// Where packages install servers outside the `PATH` of ordinary users.
const SERVER_DIRECTORIES: [&str; 2] = ["/usr/sbin", "/usr/lib/rabbitmq/bin"];
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Troupemq,
    Mosquitto,
    Flashmq,
    Rabbitmq,
    Nats,
    /// NATS with `sync_interval: always`.
    NatsSync,
    Rmqtt,
}

impl Kind {
    pub(crate) const ALL: [Self; 7] = [
        Self::Troupemq,
        Self::Mosquitto,
        Self::Flashmq,
        Self::Rabbitmq,
        Self::Nats,
        Self::NatsSync,
        Self::Rmqtt,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Troupemq => "TroupeMQ",
            Self::Mosquitto => "mosquitto",
            Self::Flashmq => "FlashMQ",
            Self::Rabbitmq => "RabbitMQ",
            Self::Nats => "NATS",
            Self::NatsSync => "NATS-sync",
            Self::Rmqtt => "rmqtt",
        }
    }
}

/// The program of one broker in the comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BrokerProgram {
    pub kind: Kind,
    /// Name and version, unique within a run.
    pub label: String,
    pub path: PathBuf,
    /// Whether it is another build of TroupeMQ, with which the one under test is compared.
    pub is_base: bool,
}

impl BrokerProgram {
    /// TroupeMQ and its base, then the peers. `only` selects one kind.
    pub(crate) fn find_all(only: Option<Kind>) -> Result<Vec<Self>, Failure> {
        let mut programs = Vec::new();
        if only.is_none_or(|kind| kind == Kind::Troupemq) {
            programs.push(Self::troupemq(Program::under_test()?.path)?);
            if let Some(path) = text("TROUPEMQ_BENCH_BASE") {
                let base = Self::troupemq(Program::at("base", path.into())?.path)?;
                programs.push(Self {
                    label: format!("{} (base)", base.label),
                    is_base: true,
                    ..base
                });
            }
        }
        if only != Some(Kind::Troupemq) {
            for mut peer in Self::peers()? {
                if programs.iter().any(|program| program.label == peer.label) {
                    peer.label = format!(
                        "{} (peer {})",
                        peer.label,
                        programs.iter().filter(|known| known.is_peer()).count() + 1
                    );
                }
                programs.push(peer);
            }
        }
        programs.retain(|program| only.is_none_or(|kind| kind == program.kind));
        if programs.is_empty() {
            return Err(
                "TROUPEMQ_BENCH_ONLY names a broker that is neither in PEERS nor installed".into(),
            );
        }
        Ok(programs)
    }

    pub(crate) fn is_peer(&self) -> bool {
        self.kind != Kind::Troupemq
    }

    pub(crate) fn is_under_test(&self) -> bool {
        !self.is_peer() && !self.is_base
    }

    fn troupemq(path: PathBuf) -> Result<Self, Failure> {
        let line =
            first_line(&path, "version").map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self::new(
            Kind::Troupemq,
            line.split_whitespace().nth(1).unwrap_or_default(),
            path,
        ))
    }

    /// The programs in `PEERS`, and the installed ones that those do not replace.
    fn peers() -> Result<Vec<Self>, Failure> {
        let given = |path: &str| {
            Self::peer(Path::new(path)).map_err(|error| {
                format!(
                    "peer {path}: {error}; set PEERS to the paths of flashmq, mosquitto, rabbitmq-server, nats-server or rmqttd"
                )
            })
        };
        let mut peers = text("PEERS")
            .unwrap_or_default()
            .split_whitespace()
            .map(given)
            .collect::<Result<Vec<_>, _>>()?;
        if !peers
            .iter()
            .any(|peer| matches!(peer.kind, Kind::Mosquitto | Kind::Flashmq))
        {
            match text("TROUPEMQ_BENCH_MOSQUITTO") {
                Some(path) => peers.push(given(&path)?),
                None => peers.extend(Self::installed("mosquitto")),
            }
        }
        for (kind, name) in [
            (Kind::Rabbitmq, rabbitmq::SERVER),
            (Kind::Nats, "nats-server"),
            (Kind::Rmqtt, rmqtt::SERVER),
        ] {
            if peers.iter().all(|peer| peer.kind != kind) {
                peers.extend(Self::installed(name));
            }
        }
        Ok(peers.into_iter().flat_map(Self::columns).collect())
    }

    /// A NATS that can flush before it acknowledges runs both with and without that setting.
    fn columns(self) -> Vec<Self> {
        let Some(version) = self.label.strip_prefix("NATS ") else {
            return vec![self];
        };
        if !nats::has_sync_interval(version) {
            eprintln!("NATS-sync is skipped: {} has no sync_interval", self.label);
            return vec![self];
        }
        let synced = Self::new(Kind::NatsSync, version, self.path.clone());
        vec![self, synced]
    }

    /// The first usable program of that name. If there is none, it prints why.
    fn installed(name: &str) -> Option<Self> {
        let path = env::var_os("PATH").unwrap_or_default();
        let directories = env::split_paths(&path).chain(SERVER_DIRECTORIES.map(PathBuf::from));
        let mut reason = "it is neither in PEERS nor installed".to_owned();
        for path in directories
            .map(|directory| directory.join(name))
            .filter(|path| path.is_file())
        {
            match Self::peer(&path) {
                Ok(peer) => return Some(peer),
                Err(error) => reason = format!("{}: {error}", path.display()),
            }
        }
        eprintln!("{name} is skipped: {reason}");
        None
    }

    fn peer(path: &Path) -> Result<Self, Failure> {
        // With an absolute path, a bare file name is not looked up in PATH.
        let path = std::path::absolute(path)?;
        if !path.is_file() {
            return Err("not a file".into());
        }
        // RabbitMQ's script has no help: it starts a server with any argument.
        if path.ends_with(rabbitmq::SERVER) || path.canonicalize()?.ends_with(rabbitmq::SERVER) {
            return Ok(Self::new(Kind::Rabbitmq, &rabbitmq::version(&path)?, path));
        }
        // rmqtt's help does not begin with its name.
        if path.ends_with(rmqtt::SERVER) {
            let line = first_line(&path, "--version")?;
            let version = line
                .strip_prefix("rmqtt/")
                .and_then(|rest| rest.split(['-', ' ']).next());
            let version = version
                .ok_or_else(|| format!("no version in {line:?}, the output of --version"))?;
            return Ok(Self::new(Kind::Rmqtt, version, path));
        }
        let help = first_line(&path, "-h")?;
        if let Some(version) = help.strip_prefix("mosquitto version ") {
            return Ok(Self::new(Kind::Mosquitto, version, path));
        }
        if help.starts_with("FlashMQ") {
            let line = first_line(&path, "--version")?;
            let version = line
                .strip_prefix("FlashMQ Version ")
                .and_then(|rest| rest.split_whitespace().next());
            let version = version
                .ok_or_else(|| format!("no version in {line:?}, the output of --version"))?;
            return Ok(Self::new(Kind::Flashmq, version, path));
        }
        if help.starts_with("Usage: nats-server") {
            let line = first_line(&path, "--version")?;
            let version = line.strip_prefix("nats-server: v");
            let version = version
                .ok_or_else(|| format!("no version in {line:?}, the output of --version"))?;
            return Ok(Self::new(Kind::Nats, version, path));
        }
        Err(format!("not a known broker: its help begins with {help:?}").into())
    }

    fn new(kind: Kind, version: &str, path: PathBuf) -> Self {
        Self {
            kind,
            label: format!("{} {version}", kind.name()),
            path,
            is_base: false,
        }
    }
}

/// The first line that the program prints when run with `argument`. The exit status and standard
/// error are ignored: after its help, a peer exits with an error, and mosquitto 2.1 logs a line.
fn first_line(program: &Path, argument: &str) -> Result<String, Failure> {
    let mut output = tempfile::tempfile()?;
    let mut command = Command::new(program);
    command
        .arg(argument)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(Stdio::null());
    let mut child = command
        .spawn()
        .map_err(|error| format!("cannot run it: {error}"))?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > ANSWER_WITHIN {
            child.kill()?;
            child.wait()?;
            return Err(format!(
                "it did not exit within {} s when run with {argument}",
                ANSWER_WITHIN.as_secs()
            )
            .into());
        }
        thread::sleep(Duration::from_millis(5));
    }
    output.rewind()?;
    let mut start = Vec::new();
    io::copy(&mut io::Read::take(output, 200), &mut start)?;
    Ok(String::from_utf8_lossy(&start)
        .trim_start()
        .lines()
        .next()
        .unwrap_or_default()
        .trim()
        .to_owned())
}
