//! Clients, connections, subscriptions and bans.

use serde::{Deserialize, Serialize};
use troupemq_mqtt::packet::{RetainHandling, SubscriptionOptions};
use troupemq_mqtt::{QoS, SubscriptionFilter};
use utoipa::ToSchema;

use super::{ClientCounters, FindingKind, Links, Timestamp, UpTo};

/// A client in a list. It has only `id`, unless the request has `details=true`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientItem {
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected: Option<bool>,
    /// The node that has the connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Of the current or last connection, like `sourceIp`, `mqttVersion` and `connectedAt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ip: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mqtt_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_expiry_interval: Option<u64>,
    /// Messages in the stored queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_queue_size: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_count: Option<usize>,
    /// The prefix of the client's topics. Absent without a mount point, like `clientId`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount_point: Option<String>,
    /// The id that the client itself uses. Paths take `id`, which is `mount:<prefix>#<client id>` unless the listener shares
    /// client ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// With `findings=true`, the kinds of its present findings and of those of the last hour.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<FindingKind>,
}

/// The lengths of the lists without a search.
#[derive(Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListTotals {
    pub(crate) sessions: usize,
    pub(crate) connected: usize,
    pub(crate) subscriptions: usize,
    pub(crate) retained: usize,
    pub(crate) shared_subscriptions: usize,
    /// Absent if built-in users are off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) users: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AbandonedSessions {
    /// The first sessions by client id, up to `limit`.
    pub items: Vec<AbandonedSession>,
    /// All sessions that match, or that were deleted.
    pub total: usize,
    /// The messages in their queues.
    pub messages: usize,
    /// True if nothing was changed.
    pub dry_run: bool,
    /// Sessions that are not counted as deleted, because their clients connected during the request.
    pub reconnected: usize,
    /// Sessions that are left out, because the time of their disconnect is unknown. `offlineSeconds=0` includes them.
    pub undated: usize,
    /// Give it to DELETE as `upTo`, so that it spares the sessions that match only by then.
    #[serde(default)]
    #[schema(value_type = String)]
    pub up_to: UpTo,
    /// Absent on the last page, and after a DELETE.
    #[serde(rename = "_links", default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Links>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AbandonedSession {
    pub client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disconnected_at: Option<Timestamp>,
    pub message_queue_size: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct ClientResponse {
    pub client: ClientDetails,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastConnection {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ip: Option<String>,
    pub mqtt_version: String,
    pub connected_at: Timestamp,
    /// It can be unknown for a session from a backup or from an older release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disconnected_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientDetails {
    pub id: String,
    pub connected: bool,
    /// In seconds.
    pub session_expiry_interval: u64,
    /// Absent while the client is offline, like `restrictions` and `connection`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected_at: Option<Timestamp>,
    pub message_queue_size: usize,
    pub will_present: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restrictions: Option<Restrictions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<ConnectionDetails>,
    /// The prefix of the client's topics. Absent without a mount point, like `clientId`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount_point: Option<String>,
    /// The id that the client itself uses. Paths take `id`, which is `mount:<prefix>#<client id>` unless the listener shares
    /// client ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// True while publishers wait for room in the client's queue, or in that of one of its shared subscriptions.
    /// Otherwise absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holding_publishers: Option<bool>,
    /// Present while its queue has reached its limit, and takes messages only because of its grace period.
    /// From this time it drops or refuses them, unless the client catches up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_ends_at: Option<Timestamp>,
    /// Present while the client is offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_connection: Option<LastConnection>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restrictions {
    /// The largest packet that the client accepts, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_message_size: Option<u64>,
    /// 0 if the queue has no limit in messages.
    pub max_queue_size: u64,
    pub queued_message_strategy: QueuedMessageStrategy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum QueuedMessageStrategy {
    Discard,
    DiscardOldest,
}

/// If the connection's node does not answer, only the replicated fields are present.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionDetails {
    /// In seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_alive: Option<u16>,
    /// `MQTTv3_1`, `MQTTv3_1_1` or `MQTTv5`.
    pub mqtt_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected_listener_id: Option<String>,
    /// The node's name.
    pub connected_node_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clean_start: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ip: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_information: Option<ProxyInformation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_information: Option<TlsInformation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counters: Option<ClientCounters>,
}

/// The content of a PROXY protocol header.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProxyInformation {
    pub source_ip: Option<String>,
    pub source_port: Option<u16>,
    pub destination_ip: Option<String>,
    pub destination_port: Option<u16>,
    /// Only `PP2_SUBTYPE_SSL_CN` is kept.
    pub tlvs: Vec<Tlv>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Tlv {
    pub key: String,
    pub value: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsInformation {
    pub cipher_suite: String,
    pub tls_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_information: Option<CertificateInformation>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateInformation {
    pub common_name: Option<String>,
    pub organization: Option<String>,
    pub organizational_unit: Option<String>,
    /// In decimal.
    pub serial: String,
    pub valid_from: Timestamp,
    pub valid_until: Timestamp,
    pub country: Option<String>,
    pub state: Option<String>,
    pub version: String,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub(crate) struct ConnectionResponse {
    pub connection: ConnectionState,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub(crate) struct ConnectionState {
    pub connected: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum QosName {
    AtMostOnce,
    AtLeastOnce,
    ExactlyOnce,
}

impl From<QoS> for QosName {
    fn from(qos: QoS) -> Self {
        match qos {
            QoS::AtMostOnce => Self::AtMostOnce,
            QoS::AtLeastOnce => Self::AtLeastOnce,
            QoS::ExactlyOnce => Self::ExactlyOnce,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RetainHandlingName {
    Send,
    SendIfNewSubscription,
    DoNotSend,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Subscription {
    pub topic_filter: String,
    pub qos: QosName,
    pub retain_handling: RetainHandlingName,
    pub retain_as_published: bool,
    pub no_local: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_identifier: Option<u32>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AddedSubscription {
    #[serde(flatten)]
    pub subscription: Subscription,
    /// What probably does not do what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A subscription in the list of all clients' subscriptions.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientSubscription {
    pub client_id: String,
    pub connected: bool,
    #[serde(flatten)]
    pub subscription: Subscription,
}

impl Subscription {
    pub(crate) fn of(
        filter: &SubscriptionFilter,
        options: SubscriptionOptions,
        identifier: Option<u32>,
    ) -> Self {
        Self {
            topic_filter: filter.full().to_string(),
            qos: options.qos.into(),
            retain_handling: match options.retain_handling {
                RetainHandling::Send => RetainHandlingName::Send,
                RetainHandling::SendIfNew => RetainHandlingName::SendIfNewSubscription,
                RetainHandling::DoNotSend => RetainHandlingName::DoNotSend,
            },
            retain_as_published: options.retain_as_published,
            no_local: options.no_local,
            subscription_identifier: identifier,
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedSubscription {
    /// `$share/<name>/<filter>`.
    pub id: String,
    pub share_name: String,
    pub topic_filter: String,
    /// Whether the configuration declares it, so that it keeps a queue without members.
    pub declared: bool,
    pub member_count: usize,
    pub connected_count: usize,
    pub message_queue_size: usize,
    pub queued_bytes: u64,
    /// The first 1,000 members by client id. Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<SharedMember>>,
    /// Present while its queue has reached its limit, and takes messages only because of its grace period.
    /// From this time it drops or refuses them, unless the members catch up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_ends_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedMember {
    pub client_id: String,
    pub qos: QosName,
    /// The node that has the connection. Absent while the client is offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SharedSubscriptionResponse {
    pub shared_subscription: SharedSubscription,
}

/// Set either `clientId` or `address`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BanRequest {
    #[schema(min_length = 1, max_length = 1024)]
    pub client_id: Option<String>,
    /// An IP address, or a network such as `192.0.2.0/24`.
    pub address: Option<String>,
    /// Without it, the ban lasts until it is removed.
    #[schema(format = Int64, minimum = 1, maximum = 4294967295u32)]
    pub duration_seconds: Option<u32>,
    /// A note for other operators. The client does not see it. Without one, the note of a replaced ban stays.
    #[schema(max_length = 200)]
    pub reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Ban {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    pub cause: BanCause,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    pub created_at: Timestamp,
    /// Absent if the ban lasts until it is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
}

/// `FLAPPING` and `TAKEOVERS` come from the detection of unstable clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum BanCause {
    Operator,
    Flapping,
    Takeovers,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BanResponse {
    pub ban: Ban,
    /// The number of connections that the ban closed.
    pub disconnected: usize,
    /// The earlier ban of the same target, which has ended with this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Ban>,
    /// Why the ban probably does not do what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The state of a client id, an address or a network.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BanStatus {
    /// An operator's ban of exactly this target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ban: Option<Ban>,
    /// The number of connections that a ban would close.
    pub(crate) connections: usize,
    /// Why a ban would probably not do what is meant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) warnings: Vec<String>,
}
