//! Messages: queued, retained and published.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use troupemq_mqtt::Message;
use troupemq_server::consumer::source_of;
use utoipa::ToSchema;

use super::Timestamp;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum PayloadEncoding {
    #[default]
    Utf8,
    Base64,
}

impl PayloadEncoding {
    /// Encodes the first `bytes_max` bytes, as text if they are UTF-8. Text ends at a whole
    /// character.
    pub fn encode(payload: &[u8], bytes_max: usize) -> (String, Self) {
        let start = payload.get(..bytes_max).unwrap_or(payload);
        match str::from_utf8(start) {
            Ok(text) => (text.to_owned(), Self::Utf8),
            Err(error) if error.error_len().is_none() && start.len() < payload.len() => (
                String::from_utf8_lossy(start.get(..error.valid_up_to()).unwrap_or_default())
                    .into_owned(),
                Self::Utf8,
            ),
            Err(_) => (STANDARD.encode(start), Self::Base64),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserProperty {
    pub name: String,
    pub value: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MessageView {
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    pub payload: String,
    pub payload_encoding: PayloadEncoding,
    /// The size of the whole payload.
    pub payload_bytes: usize,
    /// Whether `payload` or `userProperties` is incomplete.
    pub truncated: bool,
    /// If the payload of a queued message is cut: the value with which to download all of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_topic: Option<String>,
    /// In base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub correlation_data: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<UserProperty>,
    /// The publisher's client id, or the name of a connector.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publisher: Option<String>,
    pub received_at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
}

/// The user properties of one view take at most this many bytes.
const PROPERTY_BYTES_MAX: usize = 64 * 1024;
/// The approximate size of a view's keys and numbers, and of a user property's.
const VIEW_OVERHEAD_BYTES: usize = 256;
const PROPERTY_OVERHEAD_BYTES: usize = 32;

impl MessageView {
    pub fn of(message: &Message, payload_bytes_max: usize) -> Self {
        let (payload, payload_encoding) =
            PayloadEncoding::encode(&message.payload, payload_bytes_max);
        let mut property_bytes = 0;
        let user_properties: Vec<UserProperty> = (message.user_properties.iter())
            .take_while(|(name, value)| {
                property_bytes += name.len() + value.len() + PROPERTY_OVERHEAD_BYTES;
                property_bytes <= PROPERTY_BYTES_MAX
            })
            .map(|(name, value)| UserProperty {
                name: name.to_string(),
                value: value.to_string(),
            })
            .collect();
        Self {
            topic: message.topic.to_string(),
            qos: message.qos as u8,
            retain: message.retain,
            payload,
            payload_encoding,
            payload_bytes: message.payload.len(),
            truncated: message.payload.len() > payload_bytes_max
                || user_properties.len() < message.user_properties.len(),
            payload_id: None,
            content_type: message.content_type.as_deref().map(str::to_owned),
            response_topic: message.response_topic.as_deref().map(str::to_owned),
            correlation_data: message
                .correlation_data
                .as_ref()
                .map(|data| STANDARD.encode(data)),
            user_properties,
            publisher: source_of(message)
                .or_else(|| message.publisher().map(|id| &**id))
                .map(str::to_owned),
            received_at: Timestamp(message.received_at_ms),
            expires_at: message.expires_at_ms().map(Timestamp),
        }
    }

    /// The approximate size as JSON, for bounding a page.
    pub(crate) fn size_bytes(&self) -> usize {
        let optional = [
            &self.content_type,
            &self.response_topic,
            &self.correlation_data,
            &self.publisher,
        ];
        let property = |property: &UserProperty| {
            property.name.len() + property.value.len() + PROPERTY_OVERHEAD_BYTES
        };
        let texts: usize = optional
            .into_iter()
            .flatten()
            .map(String::len)
            .chain(self.user_properties.iter().map(property))
            .sum();
        self.topic.len() + self.payload.len() + texts + VIEW_OVERHEAD_BYTES
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct MessageResponse {
    pub message: MessageView,
}

/// One level of the topics that have retained messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicLevel {
    pub name: String,
    /// The topic up to and including this level.
    pub topic: String,
    /// Whether this topic itself has a retained message.
    pub has_message: bool,
    /// The retained messages below this level. Counting stops at 1,000.
    pub descendants: usize,
    /// Whether counting stopped, so that there may be more.
    pub descendants_capped: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueItem {
    /// A client id, or `$share/<name>/<filter>`.
    pub owner: String,
    pub kind: QueueKind,
    pub messages: usize,
    /// 0 for a stored queue without a limit in messages.
    pub max_messages: u64,
    pub bytes: u64,
    /// The use of the nearest limit, in messages or bytes. Without a limit, of the room that is left.
    pub percent: u64,
    /// The node that holds an in-memory queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Present while the queue has reached its limit, and takes messages only because of its grace period.
    /// From this time it drops or refuses them, unless its subscriber catches up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_ends_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum QueueKind {
    Session,
    SharedSubscription,
    InMemory,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct PublishRequest {
    #[schema(min_length = 1, example = "sensors/1/temperature")]
    pub topic: String,
    #[serde(default)]
    pub payload: String,
    #[serde(default)]
    pub payload_encoding: PayloadEncoding,
    #[serde(default)]
    #[schema(maximum = 2)]
    pub qos: u8,
    #[serde(default)]
    pub retain: bool,
    /// In seconds.
    #[schema(format = Int64, maximum = 4294967295u32)]
    pub message_expiry_interval: Option<u32>,
    pub content_type: Option<String>,
    pub response_topic: Option<String>,
    /// In base64.
    pub correlation_data: Option<String>,
    #[serde(default)]
    pub user_properties: Vec<UserProperty>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PublishResponse {
    /// Whether any subscription matched the topic.
    pub matched: bool,
    /// True if the empty payload has deleted the topic's retained message. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted_retained: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_text_if_it_is_utf8_up_to_the_cut() {
        assert_eq!(
            PayloadEncoding::encode("aé".as_bytes(), 2),
            ("a".to_owned(), PayloadEncoding::Utf8)
        );
        assert_eq!(
            PayloadEncoding::encode(b"a\xC3", 2),
            ("YcM=".to_owned(), PayloadEncoding::Base64)
        );
        assert_eq!(
            PayloadEncoding::encode(b"\xFFabc", 1),
            ("/w==".to_owned(), PayloadEncoding::Base64)
        );
    }
}
