//! KubeMQ channels.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{PayloadEncoding, Timestamp, UserProperty};

/// The pattern of a channel, as KubeMQ names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChannelType {
    Events,
    EventsStore,
    Queues,
    Commands,
    Queries,
}

impl ChannelType {
    /// In the order of lists.
    pub(crate) const ALL: [Self; 5] = [
        Self::Events,
        Self::EventsStore,
        Self::Queues,
        Self::Commands,
        Self::Queries,
    ];
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Channel {
    #[serde(rename = "type")]
    pub kind: ChannelType,
    pub name: String,
    /// Whether it was used in the last five minutes.
    pub active: bool,
    pub last_activity_at: Timestamp,
    pub incoming_messages: u64,
    pub incoming_bytes: u64,
    pub outgoing_messages: u64,
    pub outgoing_bytes: u64,
    pub responses: u64,
    /// The messages that it holds now.
    pub messages: u64,
    pub bytes: u64,
    pub first_sequence: u64,
    pub last_sequence: u64,
    pub waiting: u64,
    pub delayed: u64,
    pub in_flight: u64,
    pub expired: u64,
    /// Messages that had their last delivery and no dead-letter queue.
    pub discarded: u64,
    pub consumers: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct ChannelResponse {
    pub channel: Channel,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewChannel {
    #[serde(rename = "type")]
    pub kind: ChannelType,
    #[schema(min_length = 1)]
    pub name: String,
}

/// A message in a queue or a store.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChannelMessage {
    pub sequence: u64,
    pub id: String,
    pub client_id: String,
    pub metadata: String,
    pub tags: Vec<UserProperty>,
    pub payload: String,
    pub payload_encoding: PayloadEncoding,
    /// The size of the whole payload.
    pub payload_bytes: usize,
    /// Whether `payload` is incomplete.
    pub truncated: bool,
    pub received_at: Timestamp,
    /// Only in queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receive_count: Option<u32>,
}
