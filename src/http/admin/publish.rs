//! Publishes an operator's message. It is checked and routed like a client's.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use bytestring::ByteString;
use troupemq_mqtt::{Message, QoS, topic_name};
use troupemq_server::actor::context::bridged_topics::BridgedTopics;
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
    pub async fn publish(&self, request: PublishRequest) -> Result<PublishResponse, ApiError> {
        let message = message(request, &self.node.settings.session, &self.node.bridged_topics)?;
        self.check_current()?;
        let mut publisher = self.client.publisher();
        let sent = tokio::time::timeout(ROOM_TIMEOUT, publisher.send(message)).await;
        let receipt =
            sent.map_err(|_| ApiError::unavailable("The message was not published, because its receivers are too slow"))?;
        Ok(PublishResponse { matched: receipt.map_err(refusal)?.await.map_err(refusal)? })
    }
}

fn refusal(error: PublishError) -> ApiError {
    match error {
        PublishError::Invalid(why) => ApiError::invalid(format_args!("The message is invalid: {why}")),
        PublishError::QuotaExceeded => ApiError::conflict(format_args!("The message was refused: {error}")),
        PublishError::Unavailable => ApiError::unavailable("The cluster did not confirm the message"),
    }
}

fn invalid(field: &str, why: impl std::fmt::Display) -> ApiError {
    ApiError::invalid(format_args!("The field '{field}' is invalid: {why}"))
}

fn message(request: PublishRequest, limits: &SessionSettings, bridged: &BridgedTopics) -> Result<Message, ApiError> {
    let topic_name = topic("topic", request.topic)?;
    if topic_name::is_reserved(&topic_name) && !bridged.contains(&topic_name) {
        return Err(invalid("topic", "only the broker publishes to topics that start with $"));
    }
    if topic_name.len() > usize::from(limits.max_topic_length) {
        return Err(invalid("topic", format_args!("it is longer than {} bytes", limits.max_topic_length)));
    }
    let qos = QoS::from_bits(request.qos).filter(|qos| *qos <= limits.max_qos);
    let qos = qos.ok_or_else(|| invalid("qos", format_args!("allowed are 0 to {}", limits.max_qos as u8)))?;
    if request.retain && !limits.retained_messages {
        return Err(invalid("retain", "the configuration disables retained messages"));
    }
    let base64 = |field, text: &str| {
        STANDARD.decode(text).map(Bytes::from).map_err(|error| invalid(field, format_args!("not base64: {error}")))
    };
    let correlation_data = request.correlation_data.map(|data| base64("correlationData", &data)).transpose()?;
    if correlation_data.as_ref().is_some_and(|data| data.len() > usize::from(u16::MAX)) {
        return Err(invalid("correlationData", "it is longer than 65535 bytes"));
    }
    let properties = request.user_properties.into_iter();
    let properties =
        properties.map(|property| Ok((text("userProperties", property.name)?, text("userProperties", property.value)?)));
    let message = Message {
        topic: topic_name,
        payload: match request.payload_encoding {
            PayloadEncoding::Utf8 => request.payload.into(),
            PayloadEncoding::Base64 => base64("payload", &request.payload)?,
        },
        qos,
        retain: request.retain,
        payload_format_indicator: None,
        content_type: request.content_type.map(|content_type| text("contentType", content_type)).transpose()?,
        response_topic: request.response_topic.map(|name| topic("responseTopic", name)).transpose()?,
        correlation_data,
        user_properties: properties.collect::<Result<_, ApiError>>()?,
        message_expiry_interval: request.message_expiry_interval.into_iter().chain(limits.message_expiry_max_s).min(),
        received_at_ms: Timestamp::now().0,
        origin: consumer::origin(PUBLISHER),
    };
    let bytes_max = limits.max_packet_size_bytes;
    if (message.payload.len() + message.topic.len()) as u64 > u64::from(bytes_max) {
        return Err(ApiError::too_large(format_args!(
            "The message is larger than mqtt/packets/max-packet-size, {bytes_max} bytes"
        )));
    }
    Ok(message)
}

fn topic(field: &str, name: String) -> Result<ByteString, ApiError> {
    let name = text(field, name)?;
    if topic_name::is_valid(&name) { Ok(name) } else { Err(invalid(field, "a topic must not be empty or contain + or #")) }
}

/// Subscribers may close their connections on a string that MQTT discourages [MQTT 5 section 1.5.4].
pub(super) fn text(field: &str, text: String) -> Result<ByteString, ApiError> {
    let is_noncharacter = |c: char| ('\u{FDD0}'..='\u{FDEF}').contains(&c) || u32::from(c) & 0xFFFE == 0xFFFE;
    if text.len() > usize::from(u16::MAX) {
        Err(invalid(field, "it is longer than 65535 bytes"))
    } else if text.contains(|c: char| c.is_control() || is_noncharacter(c)) {
        Err(invalid(field, "it contains a control character or a Unicode noncharacter"))
    } else {
        Ok(text.into())
    }
}
