//! The JSON types of the backup routes.

use serde::{Deserialize, Serialize};
use troupemq_core::replica::backup::Counts;
use utoipa::ToSchema;

use crate::rest::model::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Backup {
    #[schema(example = "20200506-081317")]
    pub id: String,
    pub created_at: Timestamp,
    /// The size of the file, once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    pub state: BackupState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fail_reason: Option<String>,
    /// The node that holds the file.
    pub node: String,
    /// Present while a backup or restore runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<BackupProgress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<BackupCounts>,
    /// What the last restore has added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<BackupCounts>,
    /// What the last restore has left out, because it had expired or the cluster already had it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<BackupCounts>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum BackupState {
    InProgress,
    Completed,
    Failed,
    RestoreInProgress,
    RestoreCompleted,
    RestoreFailed,
}

impl BackupState {
    pub fn is_running(self) -> bool {
        matches!(self, Self::InProgress | Self::RestoreInProgress)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BackupProgress {
    pub phase: BackupPhase,
    /// Of this phase.
    #[schema(maximum = 100)]
    pub percent: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum BackupPhase {
    Exporting,
    Verifying,
    Restoring,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupCounts {
    pub sessions: u64,
    pub subscriptions: u64,
    /// In the queues of sessions, shared subscriptions and connectors.
    pub queued_messages: u64,
    pub retained_messages: u64,
    pub wills: u64,
    pub channels: u64,
    pub channel_messages: u64,
}

impl From<Counts> for BackupCounts {
    fn from(counts: Counts) -> Self {
        let Counts { sessions, subscriptions, queued_messages, retained_messages, wills, channels, channel_messages } = counts;
        Self { sessions, subscriptions, queued_messages, retained_messages, wills, channels, channel_messages }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupResponse {
    pub backup: Backup,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupList {
    /// Newest first.
    pub items: Vec<Backup>,
}
