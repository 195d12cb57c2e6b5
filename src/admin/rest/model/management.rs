//! Connectors, diagnostic archives and the log level.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Timestamp;

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiagnosticArchive {
    pub id: String,
    pub created_at: Timestamp,
    /// Always `COMPLETED`, because the request waits for the archive.
    pub state: String,
    pub bytes: u64,
    /// The node that holds the file.
    pub node: String,
    /// The nodes that did not answer, so their files are missing. Only the request that creates the archive gets them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DiagnosticArchiveResponse {
    pub diagnostic_archive: DiagnosticArchive,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogLevelRequest {
    /// A level such as `debug`, or directives such as `info,troupemq::cluster=debug`, as for `--log`.
    #[schema(min_length = 1, max_length = 1024, example = "info")]
    pub level: String,
    /// Without it, all nodes change.
    pub node: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LogLevel {
    pub node: String,
    pub level: String,
}

/// A connector, as the node that runs it reports it. The counters are those of all reachable nodes
/// since they started, and the configuration is that of the node that answers.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Connector {
    pub name: String,
    /// For example `kafka` or `mongodb`. Empty if the connector is not configured.
    pub kind: String,
    pub node: String,
    /// `UNCONFIGURED`, `STANDBY`, `STARTING`, `RUNNING` or `FAILING`.
    pub state: String,
    /// When the state began.
    pub since: Timestamp,
    /// Queued messages.
    pub backlog: u64,
    pub backlog_bytes: u64,
    /// The queue's limit in messages.
    pub backlog_max: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    pub delivered: u64,
    /// Messages that could never be passed on.
    pub rejected: u64,
    /// Failed attempts.
    pub failures: u64,
    /// The other system, without secrets.
    pub destination: Option<String>,
    /// The topic filters of the messages that it sends.
    pub topics: Vec<String>,
    /// Whether it keeps dead letters.
    pub can_replay: bool,
    /// Null if it keeps no dead letters in the broker.
    pub dead_letters: Option<u64>,
}

/// The result of one request to replay dead letters.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplayResult {
    pub replayed: u64,
    /// These remain dead letters.
    pub refused: u64,
    /// Why one of them was refused.
    pub last_error: Option<String>,
    /// The dead letters that are left, tried or not. Null if the connector keeps them in the other system.
    pub remaining: Option<u64>,
    /// Null if all dead letters were tried.
    pub cursor: Option<String>,
}
