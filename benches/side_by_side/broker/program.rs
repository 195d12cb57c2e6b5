//! Identifies the brokers to compare from the paths of their programs.

use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::Failure;
use crate::common::environment::{Program, text};

const DEBIAN_MOSQUITTO: &str = "/usr/sbin/mosquitto";
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Troupemq,
    Mosquitto,
    Flashmq,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Troupemq, Self::Mosquitto, Self::Flashmq];

    pub fn name(self) -> &'static str {
        match self {
            Self::Troupemq => "TroupeMQ",
            Self::Mosquitto => "mosquitto",
            Self::Flashmq => "FlashMQ",
        }
    }
}

/// The program of one broker in the comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerProgram {
    pub kind: Kind,
    /// Name and version, unique within a run.
    pub label: String,
    pub path: PathBuf,
    /// Whether it is another build of TroupeMQ, with which the one under test is compared.
    pub is_base: bool,
}

impl BrokerProgram {
    /// TroupeMQ and its base, then the programs in `PEERS` or else Debian's mosquitto. `only` selects one kind.
    pub fn find_all(only: Option<Kind>) -> Result<Vec<Self>, Failure> {
        let mut programs = Vec::new();
        if only.is_none_or(|kind| kind == Kind::Troupemq) {
            programs.push(Self::troupemq(Program::under_test()?.path)?);
            if let Some(path) = text("TROUPEMQ_BENCH_BASE") {
                let base = Self::troupemq(Program::at("base", path.into())?.path)?;
                programs.push(Self { label: format!("{} (base)", base.label), is_base: true, ..base });
            }
        }
        if only != Some(Kind::Troupemq) {
            for path in peer_paths()? {
                let mut peer = Self::peer(&path).map_err(|error| {
                    format!("peer {}: {error}; set PEERS to the paths of FlashMQ or mosquitto programs", path.display())
                })?;
                if programs.iter().any(|program| program.label == peer.label) {
                    peer.label = format!("{} (peer {})", peer.label, programs.iter().filter(|known| known.is_peer()).count() + 1);
                }
                programs.push(peer);
            }
        }
        programs.retain(|program| only.is_none_or(|kind| kind == program.kind));
        if programs.is_empty() {
            return Err("TROUPEMQ_BENCH_ONLY names a broker that is not in PEERS".into());
        }
        Ok(programs)
    }

    pub fn is_peer(&self) -> bool {
        self.kind != Kind::Troupemq
    }

    pub fn is_under_test(&self) -> bool {
        !self.is_peer() && !self.is_base
    }

    fn troupemq(path: PathBuf) -> Result<Self, Failure> {
        let line = first_line(&path, "version").map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self::new(Kind::Troupemq, line.split_whitespace().nth(1).unwrap_or_default(), path))
    }

    fn peer(path: &Path) -> Result<Self, Failure> {
        // With an absolute path, a bare file name is not looked up in PATH.
        let path = path.canonicalize()?;
        if !path.is_file() {
            return Err("not a file".into());
        }
        let help = first_line(&path, "-h")?;
        if let Some(version) = help.strip_prefix("mosquitto version ") {
            return Ok(Self::new(Kind::Mosquitto, version, path));
        }
        if help.starts_with("FlashMQ") {
            let line = first_line(&path, "--version")?;
            let version = line.strip_prefix("FlashMQ Version ").and_then(|rest| rest.split_whitespace().next());
            let version = version.ok_or_else(|| format!("no version in {line:?}, the output of --version"))?;
            return Ok(Self::new(Kind::Flashmq, version, path));
        }
        Err(format!("not a known broker: its help begins with {help:?}").into())
    }

    fn new(kind: Kind, version: &str, path: PathBuf) -> Self {
        Self { kind, label: format!("{} {version}", kind.name()), path, is_base: false }
    }
}

fn peer_paths() -> Result<Vec<PathBuf>, Failure> {
    let given: Vec<PathBuf> = text("PEERS").unwrap_or_default().split_whitespace().map(PathBuf::from).collect();
    if !given.is_empty() {
        return Ok(given);
    }
    let default = PathBuf::from(text("TROUPEMQ_BENCH_MOSQUITTO").unwrap_or_else(|| DEBIAN_MOSQUITTO.to_owned()));
    if !default.is_file() {
        return Err(
            format!("{} not found; run apt-get install mosquitto, or name other brokers in PEERS", default.display()).into()
        );
    }
    Ok(vec![default])
}

/// The first line that the program prints when run with `argument`. The exit status and standard
/// error are ignored: after its help, a peer exits with an error, and mosquitto 2.1 logs a line.
fn first_line(program: &Path, argument: &str) -> Result<String, Failure> {
    let mut output = tempfile::tempfile()?;
    let mut command = Command::new(program);
    command.arg(argument).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(Stdio::null());
    let mut child = command.spawn().map_err(|error| format!("cannot run it: {error}"))?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > ANSWER_WITHIN {
            child.kill()?;
            child.wait()?;
            return Err(format!("it did not exit within {} s when run with {argument}", ANSWER_WITHIN.as_secs()).into());
        }
        thread::sleep(Duration::from_millis(5));
    }
    output.rewind()?;
    let mut start = Vec::new();
    io::copy(&mut io::Read::take(output, 200), &mut start)?;
    Ok(String::from_utf8_lossy(&start).lines().next().unwrap_or_default().trim().to_owned())
}
