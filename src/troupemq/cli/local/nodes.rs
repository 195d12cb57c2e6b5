//! Starts, stops and watches the three nodes. Errors are sentences for the user.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::configs::{self, NodeConfig, Source};
use super::control::Action;
use super::process::Process;
use super::{Error, NAMES, POLL};
use crate::cli::remote::cluster::local_status;

const READY_WITHIN: Duration = Duration::from_secs(120);
/// The end of a log that is searched for its last line.
const LOG_TAIL_BYTES: u64 = 4096;

/// Dropping it kills the nodes.
pub(super) struct Nodes {
    /// Read once, because the path of a running program is lost when a build replaces its file.
    program: PathBuf,
    all: Vec<Node>,
}

struct Node {
    name: &'static str,
    config: NodeConfig,
    data: PathBuf,
    process: Option<Process>,
}

impl Nodes {
    pub(super) fn new(source: Source<'_>, data: &Path) -> Result<Self, Error> {
        let program = std::env::current_exe()
            .map_err(|error| Error::Failed(format!("cannot find this program's file: {error}")))?;
        let all = NAMES
            .into_iter()
            .zip(configs::prepare(source, data)?)
            .map(|(name, config)| Node {
                name,
                config,
                data: data.join(name),
                process: None,
            })
            .collect();
        Ok(Self { program, all })
    }

    /// Returns when the cluster tolerates the loss of any node.
    pub(super) async fn start(&mut self) -> Result<(), String> {
        for node in &mut self.all {
            node.start(&self.program)?;
        }
        futures_util::future::try_join_all(self.all.iter_mut().map(Node::wait_ready)).await?;
        Ok(())
    }

    pub(super) async fn stop(&mut self) {
        let running = self.all.iter_mut().filter_map(|node| node.process.take());
        join_all(running.map(Process::stop)).await;
    }

    /// Returns a sentence with the result. A node that comes back is ready by then, if it can be.
    pub(super) async fn act(&mut self, action: Action, name: &str) -> Result<String, String> {
        let has_peer = self.all.iter().any(|node| {
            node.name != name && node.process.as_ref().is_some_and(|it| !it.is_frozen())
        });
        let node = self
            .all
            .iter_mut()
            .find(|node| node.name == name)
            .ok_or_else(|| format!("there is no node {name}"))?;
        match (action, &mut node.process) {
            (Action::Restart, process) => {
                if let Some(process) = process.take() {
                    process.stop().await;
                }
                node.start(&self.program)?;
            }
            (_, None) => {
                return Err(format!(
                    "{name} is not running; start it with `troupemq local restart {name}`"
                ));
            }
            (Action::Kill, process) => {
                *process = None;
                return Ok(format!("Killed {name}."));
            }
            (Action::Freeze, Some(process)) => {
                process.set_frozen(true);
                return Ok(format!("Froze {name}."));
            }
            (Action::Resume, Some(process)) => process.set_frozen(false),
        }
        if !has_peer {
            return Ok(format!("{name} is running, and waits for a second node."));
        }
        node.wait_ready().await?;
        Ok(format!("{name} is ready."))
    }

    /// The nodes that have ended without a request since the last call, and how.
    pub(super) fn reap(&mut self) -> Vec<(&'static str, String)> {
        self.all
            .iter_mut()
            .filter_map(|node| Some((node.name, node.reap()?)))
            .collect()
    }

    pub(super) fn have_all_ended(&self) -> bool {
        self.all.iter().all(|node| node.process.is_none())
    }

    /// `None` unless each node has a plain MQTT listener.
    pub(super) fn servers(&self) -> Option<Vec<String>> {
        self.all
            .iter()
            .map(|node| Some(node.config.mqtt?.to_string()))
            .collect()
    }

    pub(super) fn consoles(&self) -> Vec<SocketAddr> {
        self.all
            .iter()
            .filter_map(|node| node.config.console)
            .collect()
    }

    /// Lines that say where the nodes listen.
    pub(super) fn addresses(&self) -> String {
        let nodes = self
            .all
            .iter()
            .map(|node| format!("{}: {}", node.name, node.config.addresses.join(", ")));
        let consoles = self
            .consoles()
            .into_iter()
            .enumerate()
            .map(|(index, address)| {
                let label = if index == 0 { "Web console:" } else { "or" };
                format!("{label:>12} http://{address}/console/")
            });
        Vec::from_iter(nodes.chain(consoles)).join("\n")
    }
}

impl Node {
    fn start(&mut self, program: &Path) -> Result<(), String> {
        let process = Process::start(program, &self.config.file, &self.data)
            .map_err(|error| format!("cannot start {}: {error}", self.name))?;
        self.process = Some(process);
        Ok(())
    }

    async fn wait_ready(&mut self) -> Result<(), String> {
        let ready = async {
            while !is_ready(self.data.clone()).await {
                if let Some(how) = self.reap() {
                    return Err(format!("{} {how}", self.name));
                }
                sleep(POLL).await;
            }
            Ok(())
        };
        let outcome = timeout(READY_WITHIN, ready).await;
        outcome.map_err(|_| {
            format!(
                "{} is not ready after {READY_WITHIN:?}. {}",
                self.name,
                self.end_of_log()
            )
        })?
    }

    /// Says how the process has ended, if it has.
    fn reap(&mut self) -> Option<String> {
        let status = self.process.as_mut()?.exit_status()?;
        self.process = None;
        Some(match status.signal() {
            Some(signal) => format!("was killed (signal {signal})."),
            None if status.success() => "has stopped.".to_owned(),
            None => format!("has failed. {}", self.end_of_log()),
        })
    }

    fn end_of_log(&self) -> String {
        let log = self.data.with_extension("log");
        let line = last_line(&log).unwrap_or_else(|error| error.to_string());
        format!("{} ends with:\n  {line}", log.display())
    }
}

/// A new cluster serves clients before all nodes vote, but would not yet survive a failure.
async fn is_ready(data: PathBuf) -> bool {
    let Ok(Some(report)) = tokio::task::spawn_blocking(move || local_status(&data)).await else {
        return false;
    };
    report.ready
        && report
            .groups
            .iter()
            .all(|group| group.voters.len() >= NAMES.len() && !group.changing)
}

fn last_line(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(LOG_TAIL_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut tail = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut tail)?;
    let tail = String::from_utf8_lossy(&tail);
    Ok(tail.lines().next_back().unwrap_or_default().to_owned())
}
