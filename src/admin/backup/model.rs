//! The JSON types of the backup routes.

use serde::{Deserialize, Serialize};
use troupemq_core::replica::backup::Counts;
use utoipa::ToSchema;

use super::schedule::BackupSchedule;
use crate::rest::model::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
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
    /// What the last restore has skipped, because it had expired or the cluster already had it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<BackupCounts>,
    /// What the last restore has neither restored nor skipped, by kind and reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
    /// The users that the cluster did not have before the last restore. That includes users that were deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_users: Option<RestoredUsers>,
    /// The last restore has left out the users, roles, revoked certificates and bans, because this cluster made the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub access_withheld: bool,
    /// The restored users cannot log in, because the configuration has no built-in users.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub built_in_users_off: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoredUsers {
    pub count: u64,
    /// The first 100, each cut to 256 bytes. The log of the node with the backup names all.
    pub names: Vec<String>,
}

/// Items of one kind that a restore has left out for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftOut {
    pub kind: ItemKind,
    pub reason: LeftOutReason,
    /// The reason in words, and what to do.
    pub detail: String,
    pub count: u64,
    /// The first 20 clients, queues, topics or channels, each cut to 256 bytes.
    pub names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ItemKind {
    Session,
    Subscription,
    QueuedMessage,
    RetainedMessage,
    Will,
    Channel,
    ChannelMessage,
    /// Of an unfinished QoS 2 exchange, in either direction.
    PacketIdentifier,
    /// The retained messages that a new subscription had yet to get.
    RetainedDelivery,
    /// Where a group or a session continues in a KubeMQ store.
    StorePosition,
    User,
    Role,
    RevokedCertificate,
    Ban,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum LeftOutReason {
    /// The cluster has something newer in the item's place. Every other reason fails the restore.
    Superseded,
    NoSession,
    NoMember,
    QueueFull,
    StoreFull,
    ChannelDeleted,
    TooManyGroups,
    OldClusterVersion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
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
pub struct BackupProgress {
    pub phase: BackupPhase,
    /// Of this phase.
    #[schema(maximum = 100)]
    pub percent: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum BackupPhase {
    Exporting,
    Verifying,
    Restoring,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupCounts {
    pub sessions: u64,
    pub subscriptions: u64,
    /// In the queues of sessions, shared subscriptions and connectors.
    pub queued_messages: u64,
    pub retained_messages: u64,
    pub wills: u64,
    pub channels: u64,
    pub channel_messages: u64,
    /// Built-in users, roles, revoked certificates and bans. Absent if there are none, and in the `contents` of a file that
    /// this node has neither made nor received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_items: Option<u64>,
}

impl From<Counts> for BackupCounts {
    fn from(counts: Counts) -> Self {
        let Counts {
            sessions,
            subscriptions,
            queued_messages,
            retained_messages,
            wills,
            channels,
            channel_messages,
        } = counts;
        Self {
            sessions,
            subscriptions,
            queued_messages,
            retained_messages,
            wills,
            channels,
            channel_messages,
            access_items: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(crate) struct BackupResponse {
    pub backup: Backup,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct BackupList {
    /// Newest first.
    pub(super) items: Vec<Backup>,
    /// Nodes that did not answer. The list lacks their backups and restores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) missing_nodes: Vec<String>,
    /// Absent if no backups are scheduled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schedule: Option<BackupSchedule>,
}
