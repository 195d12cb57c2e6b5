//! Why a client gets no messages, and what it may do.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Links, QosName, RolePermission, Timestamp};

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Diagnosis {
    /// Present conditions first, then past events, latest first. Empty for a healthy client.
    pub findings: Vec<ClientFinding>,
    pub connected: bool,
    /// Whether the session has any subscription. It is missing without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscribed: Option<bool>,
    pub counters: ClientCounters,
    pub permissions: ClientPermissions,
    /// Of the certificate of the current connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_sha256: Option<String>,
    /// The client ids whose findings were discarded to make room. If it is not 0, findings may be missing.
    pub evicted_clients: u64,
    /// When a node last started. It forgot its findings then, so a count that began earlier is too low.
    pub counted_since: Option<Timestamp>,
    /// Nodes that did not answer. Their findings are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FindingList {
    /// In the order of `sort`.
    pub items: Vec<ClientWithFindings>,
    /// Absent on the last page.
    #[serde(rename = "_links", default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Links>,
    /// The clients that match, whatever the `limit`.
    pub total: usize,
    /// The numbers of all kinds, whatever the `kind`.
    pub kinds: Vec<KindCount>,
    /// There are too many findings to read them all, so `total` and `kinds` are lower bounds.
    pub truncated: bool,
    /// The client ids whose findings were discarded to make room.
    pub evicted_clients: u64,
    /// When a node last started. It forgot its findings then, so a count that began earlier is too low.
    pub counted_since: Option<Timestamp>,
    /// Nodes that did not answer. Their findings are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientWithFindings {
    pub client_id: String,
    /// False if `clientId` stands for an id that is empty, a token, or longer than 256 bytes.
    pub exact_id: bool,
    pub connected: bool,
    pub findings: Vec<ClientFinding>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KindCount {
    pub kind: FindingKind,
    pub clients: usize,
    /// The sum of their findings' counts.
    pub count: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientFinding {
    pub kind: FindingKind,
    /// How often it happened. For a present condition, the messages or subscriptions that it concerns.
    pub count: u64,
    pub last_at: Timestamp,
    pub detail: String,
    pub remedy: Cow<'static, str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    RefusedConnect,
    Banned,
    DeniedSubscribe,
    DeniedPublish,
    Dropped,
    Expired,
    QueueFull,
    NotAcknowledging,
    HoldingPublishers,
    TakenOver,
    Revoked,
    KeepAliveTimeout,
    ProtocolError,
    LimitExceeded,
    Disconnected,
    Qos0Subscription,
    UnreachableSubscription,
    AuthorizationUnavailable,
}

impl fmt::Display for FindingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Of the current connection. They are 0 without one.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCounters {
    /// Messages from the client.
    pub received: u64,
    /// Messages to the client.
    pub sent: u64,
    /// Sent messages that it has not acknowledged.
    pub in_flight: usize,
    /// The limit of those: its Receive Maximum, or the broker's.
    pub max_in_flight: usize,
    pub last_packet_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClientPermissions {
    /// Where they come from, in a sentence.
    pub detail: String,
    /// The first 200 permissions of its roles.
    pub rules: Vec<PermissionRule>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PermissionRule {
    /// Empty for a permission of a token or of the HTTP service.
    pub role: String,
    #[serde(flatten)]
    pub permission: RolePermission,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct CheckRequest {
    #[serde(default)]
    pub(crate) client_id: String,
    /// Without it, the user of the client's session.
    pub(crate) username: Option<String>,
    /// A topic as the client writes it, so without its mount point. For `SUBSCRIBE` it may be a filter.
    pub(crate) topic: String,
    pub(crate) activity: CheckedActivity,
    /// Without it, it is enough that one QoS is allowed.
    #[schema(maximum = 2)]
    pub(crate) qos: Option<u8>,
    #[serde(default)]
    pub(crate) retain: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum CheckedActivity {
    #[serde(alias = "publish")]
    Publish,
    #[serde(alias = "subscribe")]
    Subscribe,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CheckResponse {
    /// `Would receive it`, `Would not receive it`, `May publish it`, `May not publish it` or `Not known`.
    pub answer: String,
    /// The answer for a program. Null if it is not known.
    pub succeeds: Option<bool>,
    /// The reasons for the answer.
    pub explanation: String,
    /// False also if the permissions are not known.
    pub allowed: bool,
    /// Whether the permissions are known.
    pub known: bool,
    pub source: DecisionSource,
    /// The permission that allows it.
    pub rule: Option<PermissionRule>,
    pub detail: String,
    /// The first 100 filters of the client's session that match the topic.
    pub matching_subscriptions: Vec<String>,
}

/// What decides: the client's own permissions, or the authorization service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum DecisionSource {
    #[default]
    Permissions,
    Service,
}

#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reauthorized {
    /// The connections and SSE streams that were selected.
    pub(crate) connections: u64,
    pub(crate) withdrawn_subscriptions: u64,
    /// Those that were closed, because their login was refused or has changed. Absent if none was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) withdrawn_logins: Option<u64>,
    /// The offline clients with a Will whose password is gone after a restart or a restore. Absent if
    /// there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unchecked_logins: Option<u64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct NewSubscription {
    pub(crate) topic_filter: String,
    /// The default is 1.
    pub(crate) qos: Option<QosLevel>,
}

/// 0, 1 or 2, or the name.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(untagged, expecting = "'qos' must be 0, 1 or 2")]
pub(crate) enum QosLevel {
    Number(u8),
    Name(QosName),
}

/// The result of sending a queue's messages back.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Returned {
    pub(crate) returned: usize,
    /// The queue that got the messages, if its name differs from the parameter `to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) to: Option<String>,
}
