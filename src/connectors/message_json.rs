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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use troupemq_mqtt::{Origin, QoS};
    use troupemq_server::consumer::new_message;

    use super::*;

    fn properties(change: impl FnOnce(&mut Message)) -> Value {
        let mut message = new_message("a", "".into(), QoS::AtMostOnce, Origin::Broker);
        change(&mut message);
        serde_json::to_value(Properties::of(&message)).unwrap()
    }

    #[test]
    fn a_property_appears_only_if_it_is_set_even_to_zero_or_empty() {
        let pairs = vec![("b".into(), "1".into()), ("a".into(), "2".into()), ("b".into(), "3".into())];
        let listed = json!([{"name": "b", "value": "1"}, {"name": "a", "value": "2"}, {"name": "b", "value": "3"}]);
        for (found, expected) in [
            (properties(|_| {}), Value::Null),
            (properties(|message| message.user_properties = pairs), json!({"userProperties": listed})),
            (properties(|message| message.content_type = Some("".into())), json!({"contentType": ""})),
            (properties(|message| message.correlation_data = Some(vec![0xFB, 0xFF].into())), json!({"correlationData": "+/8="})),
            (properties(|message| message.response_topic = Some("r/1".into())), json!({"responseTopic": "r/1"})),
            (properties(|message| message.payload_format_indicator = Some(false)), json!({"payloadFormatIndicator": 0})),
            (properties(|message| message.message_expiry_interval = Some(60)), json!({"messageExpiryInterval": 60})),
        ] {
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_time_is_rfc_3339_with_three_decimals() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_772_357_400_005, "2026-03-01T09:30:00.005Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(instant(ms), expected);
        }
    }
}
