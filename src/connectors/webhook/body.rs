//! The JSON body of a request, and its id.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use time::OffsetDateTime;
use troupemq_mqtt::Message;
use troupemq_server::consumer::Item;
use xxhash_rust::xxh3::Xxh3;

/// The value of `webhook-id`. It is the same whenever the same messages are sent again.
pub(super) fn id(batch: &[Item]) -> String {
    let mut hash = Xxh3::new();
    for item in batch {
        hash.update(item.id.queue.as_bytes());
        hash.update(&item.id.position.to_be_bytes());
    }
    format!("msg_{:032x}", hash.digest128())
}

/// Nothing in the body depends on the time of the attempt.
pub(super) fn encode(batch: &[Item]) -> Result<Vec<u8>, serde_json::Error> {
    let timestamp = instant(batch.first().map_or(0, |item| item.message.received_at_ms));
    serde_json::to_vec(&Body { r#type: "mqtt.messages", timestamp, data: batch.iter().map(Envelope::of).collect() })
}

#[derive(Serialize)]
struct Body<'a> {
    r#type: &'static str,
    timestamp: String,
    data: Vec<Envelope<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Envelope<'a> {
    id: String,
    topic: &'a str,
    payload: Cow<'a, str>,
    payload_encoding: &'static str,
    received_at: String,
    qos: u8,
    retain: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    mqtt5: Option<Properties<'a>>,
}

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Properties<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    user_properties: Vec<UserProperty<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_format_indicator: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_expiry_interval: Option<u32>,
}

#[derive(PartialEq, Serialize)]
struct UserProperty<'a> {
    name: &'a str,
    value: &'a str,
}

impl<'a> Envelope<'a> {
    fn of(item: &'a Item) -> Self {
        let message = &*item.message;
        let (payload, payload_encoding) = match str::from_utf8(&message.payload) {
            Ok(text) => (Cow::Borrowed(text), "text"),
            Err(_) => (Cow::Owned(STANDARD.encode(&message.payload)), "base64"),
        };
        Self {
            id: item.id.to_string(),
            topic: &message.topic,
            payload,
            payload_encoding,
            received_at: instant(message.received_at_ms),
            qos: message.qos as u8,
            retain: message.retain,
            mqtt5: Some(Properties::of(message)).filter(|properties| *properties != Properties::default()),
        }
    }
}

impl<'a> Properties<'a> {
    fn of(message: &'a Message) -> Self {
        Self {
            user_properties: message.user_properties.iter().map(|(name, value)| UserProperty { name, value }).collect(),
            content_type: message.content_type.as_deref(),
            correlation_data: message.correlation_data.as_ref().map(|data| STANDARD.encode(data)),
            response_topic: message.response_topic.as_deref(),
            payload_format_indicator: message.payload_format_indicator.map(u8::from),
            message_expiry_interval: message.message_expiry_interval,
        }
    }
}

/// RFC 3339 in UTC, always with milliseconds.
fn instant(ms: u64) -> String {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second, milli) = at.to_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z", at.date())
}
