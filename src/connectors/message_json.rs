//! The properties and the time of a message, as webhooks and PostgreSQL get them.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use time::OffsetDateTime;
use troupemq_mqtt::Message;

const INSTANT_BYTES: usize = 24;

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Properties<'a> {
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

impl<'a> Properties<'a> {
    /// `None` if the message has none.
    pub(crate) fn of(message: &'a Message) -> Option<Self> {
        let properties = Self {
            user_properties: message.user_properties.iter().map(|(name, value)| UserProperty { name, value }).collect(),
            content_type: message.content_type.as_deref(),
            correlation_data: message.correlation_data.as_ref().map(|data| STANDARD.encode(data)),
            response_topic: message.response_topic.as_deref(),
            payload_format_indicator: message.payload_format_indicator.map(u8::from),
            message_expiry_interval: message.message_expiry_interval,
        };
        (properties != Self::default()).then_some(properties)
    }
}

/// RFC 3339 in UTC, always with milliseconds.
pub(crate) fn instant(ms: u64) -> String {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second, milli) = at.to_hms_milli();
    let mut text = String::with_capacity(INSTANT_BYTES);
    let _ = write!(text, "{}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z", at.date());
    text
}
