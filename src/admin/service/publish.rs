//! Publishes an operator's message. It is checked and routed like a client's.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use bytestring::ByteString;
use troupemq_mqtt::{Message, QoS, codec, topic_name};
use troupemq_server::actor::auth::state::bridged_topics::BridgedTopics;
use troupemq_server::actor::memory::charge::Lack;
use troupemq_server::actor::memory::state::Need;
use troupemq_server::consumer::{self, PublishError};
use troupemq_session::SessionSettings;

use super::Admin;
use crate::rest::ApiError;
use crate::rest::model::{PayloadEncoding, PublishRequest, PublishResponse, Timestamp};

const PUBLISHER: &str = "rest-api";
/// How long a message waits for room in its receivers' queues.
const ROOM_TIMEOUT: Duration = Duration::from_secs(30);

impl Admin {
    /// Resolves when the message is stored as durably as its QoS requires.
    pub(crate) async fn publish(
        &self,
        request: PublishRequest,
    ) -> Result<PublishResponse, ApiError> {
        let message = message(
            request,
            &self.node.settings.session,
            &self.node.bridged_topics,
        )?;
        if let Some(fault) = self.node.topic_size_fault(&message.topic) {
            return Err(invalid("topic", fault));
        }
        self.check_current()?;
        let deleted_retained = message.retain
            && message.payload.is_empty()
            && self.retained_message(&message.topic).is_ok();
        let refusal = |error| refusal(error, !self.node.memory_admission().has_room(Need::New));
        let mut publisher = self.client.publisher();
        let sent = tokio::time::timeout(ROOM_TIMEOUT, publisher.send(message)).await;
        let receipt = sent.map_err(|_| {
            ApiError::unavailable(
                "The message was not published, because its receivers are too slow",
            )
        })?;
        Ok(PublishResponse {
            matched: receipt.map_err(refusal)?.await.map_err(refusal)?,
            deleted_retained,
        })
    }
}

/// `error` does not say which limit was reached.
fn refusal(error: PublishError, is_memory_full: bool) -> ApiError {
    match error {
        PublishError::Invalid(why) => {
            ApiError::invalid(format_args!("The message is invalid: {why}"))
        }
        PublishError::QuotaExceeded if is_memory_full => ApiError::conflict(format_args!(
            "The message was refused at a storage limit, and {}",
            Lack::ItemMemory.text()
        )),
        PublishError::QuotaExceeded => {
            ApiError::conflict(format_args!("The message was refused: {error}"))
        }
        PublishError::Unavailable => {
            ApiError::unavailable("The cluster did not confirm the message")
        }
    }
}

pub(super) fn invalid(field: &str, why: impl std::fmt::Display) -> ApiError {
    ApiError::invalid(format_args!("The field '{field}' is invalid: {why}"))
}

fn message(
    request: PublishRequest,
    limits: &SessionSettings,
    bridged: &BridgedTopics,
) -> Result<Message, ApiError> {
    let topic_name = topic("topic", request.topic)?;
    if topic_name::is_reserved(&topic_name) && !bridged.contains(&topic_name) {
        return Err(invalid(
            "topic",
            "only the broker publishes to topics that start with $",
        ));
    }
    if topic_name.len() > usize::from(limits.max_topic_length) {
        return Err(invalid(
            "topic",
            format_args!("it is longer than {} bytes", limits.max_topic_length),
        ));
    }
    let qos = QoS::from_bits(request.qos).filter(|qos| *qos <= limits.max_qos);
    let qos = qos.ok_or_else(|| {
        invalid(
            "qos",
            format_args!("allowed are 0 to {}", limits.max_qos as u8),
        )
    })?;
    if request.retain && !limits.retained_messages {
        return Err(invalid(
            "retain",
            "the configuration disables retained messages",
        ));
    }
    let base64 = |field, text: &str| {
        // `base64` and other tools wrap their output.
        let digits: String = text.split_ascii_whitespace().collect();
        STANDARD.decode(digits).map(Bytes::from).map_err(|_| {
            let rule = "only letters, digits, + and /, padded with = to a multiple of 4 characters";
            invalid(field, format_args!("it is not base64, which has {rule}"))
        })
    };
    let correlation_data = request
        .correlation_data
        .map(|data| base64("correlationData", &data))
        .transpose()?;
    if correlation_data
        .as_ref()
        .is_some_and(|data| data.len() > usize::from(u16::MAX))
    {
        return Err(invalid("correlationData", "it is longer than 65535 bytes"));
    }
    let properties = request.user_properties.into_iter();
    let properties = properties.map(|property| {
        Ok((
            text("userProperties", property.name)?,
            text("userProperties", property.value)?,
        ))
    });
    let message = Message {
        topic: topic_name,
        payload: match request.payload_encoding {
            PayloadEncoding::Utf8 => request.payload.into(),
            PayloadEncoding::Base64 => base64("payload", &request.payload)?,
        },
        qos,
        retain: request.retain,
        payload_format_indicator: None,
        content_type: request
            .content_type
            .map(|content_type| text("contentType", content_type))
            .transpose()?,
        response_topic: request
            .response_topic
            .map(|name| topic("responseTopic", name))
            .transpose()?,
        correlation_data,
        user_properties: properties.collect::<Result<_, ApiError>>()?,
        message_expiry_interval: request
            .message_expiry_interval
            .into_iter()
            .chain(limits.message_expiry_max_s)
            .min(),
        received_at_ms: Timestamp::now().0,
        origin: consumer::origin(PUBLISHER),
    };
    if let Some(fault) = codec::user_properties_fault(&message.user_properties) {
        return Err(invalid("userProperties", fault));
    }
    let properties = message.user_properties.iter();
    let texts = properties
        .flat_map(|(name, value)| [name, value])
        .chain(&message.content_type)
        .chain(&message.response_topic)
        .chain([&message.topic]);
    let bytes = message.payload.len()
        + message.correlation_data.as_ref().map_or(0, Bytes::len)
        + texts.map(|text| text.len()).sum::<usize>();
    let bytes_max = limits.max_packet_size_bytes;
    if bytes as u64 > u64::from(bytes_max) {
        return Err(ApiError::too_large(format_args!(
            "The message is larger than mqtt/packets/max-packet-size, {bytes_max} bytes"
        )));
    }
    Ok(message)
}

fn topic(field: &str, name: String) -> Result<ByteString, ApiError> {
    let name = text(field, name)?;
    if topic_name::is_valid(&name) {
        Ok(name)
    } else {
        Err(invalid(
            field,
            "a topic must not be empty or contain + or #",
        ))
    }
}

/// Subscribers may close their connections on a string that MQTT discourages
/// [MQTT 5 section 1.5.4].
pub(super) fn text(field: &str, text: String) -> Result<ByteString, ApiError> {
    let is_noncharacter =
        |c: char| ('\u{FDD0}'..='\u{FDEF}').contains(&c) || u32::from(c) & 0xFFFE == 0xFFFE;
    if text.len() > usize::from(u16::MAX) {
        Err(invalid(field, "it is longer than 65535 bytes"))
    } else if text.contains(|c: char| c.is_control() || is_noncharacter(c)) {
        Err(invalid(
            field,
            "it contains a control character or a Unicode noncharacter",
        ))
    } else {
        Ok(text.into())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use serde_json::{Value, json};

    use super::*;

    static DEFAULTS: LazyLock<SessionSettings> = LazyLock::new(|| {
        troupemq_server::settings::session(&troupemq_config::embedded_default().unwrap().settings)
    });

    /// Checks a request under low limits, with a bridge for `$bridged/#`.
    fn checked(request: Value) -> Result<Message, ApiError> {
        let limits = SessionSettings {
            max_topic_length: 10,
            max_packet_size_bytes: 20,
            max_qos: QoS::AtLeastOnce,
            retained_messages: false,
            message_expiry_max_s: Some(60),
            ..DEFAULTS.clone()
        };
        let bridged = BridgedTopics::default();
        bridged.replace(vec!["$bridged/#".to_owned()]);
        message(serde_json::from_value(request).unwrap(), &limits, &bridged)
    }

    #[test]
    fn an_invalid_message_is_refused_with_the_name_of_the_field() {
        for (field, value) in [
            ("topic", json!("")),
            ("topic", json!("a/+")),
            ("topic", json!("a\nb")),
            ("topic", json!("$SYS/a")),
            ("topic", json!("éééééa")),
            ("qos", json!(2)),
            ("qos", json!(3)),
            ("retain", json!(true)),
            ("payload", json!("not base64")),
            ("correlationData", json!("A")),
            (
                "correlationData",
                json!(STANDARD.encode(vec![0_u8; 65_536])),
            ),
            ("contentType", json!("a".repeat(65_536))),
            ("responseTopic", json!("a/#")),
            ("userProperties", json!([{"name": "\0", "value": "v"}])),
            (
                "userProperties",
                json!([{"name": "k", "value": "\u{FFFE}"}]),
            ),
        ] {
            let mut request = json!({"topic": "a", "payloadEncoding": "base64"});
            request[field] = value;
            let error = checked(request).unwrap_err().to_string();
            assert!(error.contains(&format!("'{field}'")), "{field}: {error}");
        }
    }

    #[test]
    fn a_message_within_the_limits_is_decoded() {
        let request = json!({"topic": "$bridged/a", "qos": 1, "payload": "+/8=", "payloadEncoding": "base64"});
        assert_eq!(checked(request).unwrap().payload.to_vec(), b"\xFB\xFF");
        assert_eq!(
            checked(json!({"topic": "a", "payload": "+/8="}))
                .unwrap()
                .payload
                .to_vec(),
            b"+/8="
        );
        for field in ["payload", "contentType", "responseTopic"] {
            let error = checked(json!({"topic": "a", field: "a".repeat(20)}))
                .unwrap_err()
                .to_string();
            assert!(error.contains("max-packet-size"), "{error}");
        }
    }

    #[test]
    fn the_configured_maximum_limits_the_expiry() {
        for (asked, expected) in [(None, 60), (Some(59), 59), (Some(61), 60)] {
            let found = checked(json!({"topic": "a", "messageExpiryInterval": asked})).unwrap();
            assert_eq!(found.message_expiry_interval, Some(expected));
        }
    }
}
