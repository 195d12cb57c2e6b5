//! The parts of a node that only the composition root can reach, and the commands that use them.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use troupemq_telemetry::logging;

use super::peers::{Request, TIMEOUT};
use super::{Admin, Progress};
use crate::rest::ApiError;
use crate::rest::model::{
    CommandEvent, CommandResponse, Flushes, LogLevel, MemberReport, NodeItem, Page, StatusReport,
};

/// A drain of many clients takes minutes. The command continues after this time.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
/// A response has this many of the last progress lines.
const PROGRESS_LINES_MAX: usize = 20;
const LEVEL_CHARS_MAX: usize = 1024;

/// The commands of `troupemq cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterCommand {
    Drain,
    Undrain,
    Rebalance,
    Leave,
    Forget {
        member: String,
    },
    TransferLeadership {
        to: Option<String>,
        group: Option<String>,
    },
    AcceptLoss,
}

/// Implemented by the composition root.
pub trait NodeControl: Send + Sync + 'static {
    /// Must not block. The report is not [completed](StatusReport::completed).
    fn status(&self) -> StatusReport;

    /// Resolves when the command has finished, with a message for the operator or an error that
    /// says what to do. Commands may be repeated and may overlap.
    fn run(
        &self,
        command: ClusterCommand,
        progress: Progress,
    ) -> BoxFuture<'static, Result<String, String>>;

    /// The names and contents of this node's files in a diagnostic archive, without secrets. It
    /// may block.
    fn diagnostics(&self) -> Vec<(String, String)>;

    /// Whether the configuration turns off the broker's own topics with this first level.
    fn is_topic_off(&self, level: &str) -> bool;
}

impl Admin {
    /// The cluster as the named node sees it.
    pub(crate) async fn status_of(&self, node: Option<&str>) -> Result<StatusReport, ApiError> {
        let id = self.find_node(node)?;
        // This node also answers while it stops, when it takes no more calls.
        let report = if id == self.cluster.node() {
            self.status()
        } else {
            self.ask(id, &Request::Status, TIMEOUT).await?
        };
        Ok(report.completed(&self.node))
    }

    pub(crate) fn nodes(&self) -> Vec<NodeItem> {
        let StatusReport {
            members, groups, ..
        } = self.status();
        let name_of = self.node_names();
        let mut clients: BTreeMap<String, u64> = BTreeMap::new();
        for (node, count) in self
            .shards()
            .filter_map(|shard| {
                self.cluster
                    .read(shard, |state| state.connections_by_node())
            })
            .flatten()
        {
            *clients.entry(name_of(node)).or_default() += count;
        }
        let mut zones = self.cluster.zones();
        let mut flushes = Flushes::by_member(&self.node);
        let item = |member: MemberReport| NodeItem {
            clients: clients.get(&member.name).copied().unwrap_or(0),
            leads: groups
                .iter()
                .filter(|group| group.leader.as_ref() == Some(&member.name))
                .map(|group| group.name.clone())
                .collect(),
            zone: zones.remove(&member.name),
            flushes: flushes.remove(&member.name),
            member,
        };
        members.into_iter().map(item).collect()
    }

    /// Runs a command on the named node, or on this one.
    pub(crate) async fn command(
        &self,
        node: Option<&str>,
        command: ClusterCommand,
    ) -> Result<CommandResponse, ApiError> {
        let id = self.find_node(node)?;
        let leaves = command == ClusterCommand::Leave;
        let response = self
            .ask(id, &Request::Command(command), COMMAND_TIMEOUT)
            .await;
        // A node that has left may have no link for its response.
        if response.is_err()
            && leaves
            && self.cluster.members().iter().all(|member| member.id != id)
        {
            let message = format!(
                "{} left the cluster; {}",
                node.unwrap_or(&self.name),
                self.cluster.members_left()
            );
            return Ok(CommandResponse {
                message,
                progress: Vec::new(),
            });
        }
        response
    }

    /// Starts a command on this node. It continues if the stream is dropped.
    pub(crate) fn start_command(
        &self,
        command: ClusterCommand,
    ) -> impl Stream<Item = CommandEvent> + use<> {
        let (progress, mut lines) = Progress::new();
        let task = self.runtime.spawn(self.control.run(command, progress));
        let result = async {
            match task.await {
                Ok(Ok(message)) => CommandEvent::Done(message),
                Ok(Err(error)) => CommandEvent::Failed(error),
                Err(error) => CommandEvent::Failed(format!(
                    "the command was aborted ({error}); see the node's log"
                )),
            }
        };
        stream::poll_fn(move |context| lines.poll_recv(context))
            .map(CommandEvent::Progress)
            .chain(stream::once(result))
    }

    pub(super) async fn local_command(
        &self,
        command: ClusterCommand,
    ) -> Result<CommandResponse, ApiError> {
        let mut events = pin!(self.start_command(command));
        let mut progress = VecDeque::new();
        let mut message = String::new();
        while let Some(event) = events.next().await {
            match event {
                CommandEvent::Progress(line) => {
                    progress.push_back(line);
                    if progress.len() > PROGRESS_LINES_MAX {
                        progress.pop_front();
                    }
                }
                CommandEvent::Done(text) => message = text,
                CommandEvent::Failed(error) => return Err(ApiError::conflict(error)),
            }
        }
        Ok(CommandResponse {
            message,
            progress: progress.into(),
        })
    }

    pub(crate) async fn log_levels(&self) -> Page<LogLevel> {
        self.ask_all(&Request::LogLevel(None))
            .await
            .into_page(|level| [level])
    }

    /// Changes the log filter of the named node, or of all nodes, until they restart.
    pub(crate) async fn set_log_level(
        &self,
        node: Option<&str>,
        level: &str,
    ) -> Result<Page<LogLevel>, ApiError> {
        if level.chars().count() > LEVEL_CHARS_MAX {
            return Err(ApiError::invalid(format_args!(
                "The field 'level' is longer than {LEVEL_CHARS_MAX} characters"
            )));
        }
        logging::check_filter(level).map_err(|error| {
            ApiError::invalid(format_args!("The field 'level' is invalid: {error}"))
        })?;
        let request = Request::LogLevel(Some(level.to_owned()));
        match node {
            Some(_) => Ok(Page::of(vec![
                self.ask(self.find_node(node)?, &request, TIMEOUT).await?,
            ])),
            None => Ok(self.ask_all(&request).await.into_page(|level| [level])),
        }
    }

    pub(super) fn local_log_level(&self, level: Option<&str>) -> Result<LogLevel, ApiError> {
        if let Some(level) = level {
            // Logged first, because the new filter may hide the line.
            tracing::info!(
                filter = level,
                "changing the log level on an operator's request"
            );
            logging::set_filter(level).map_err(ApiError::conflict)?;
        }
        Ok(LogLevel {
            node: self.name.clone(),
            level: logging::filter().unwrap_or_default(),
        })
    }
}
