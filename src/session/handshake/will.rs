//! Validates the Will of a CONNECT (MQTT 5 section 3.1.2.5). The `end` module decides whether it is
//! published.

use bytestring::ByteString;

use crate::interface::effect::WillRegistration;
use crate::limits::error::Violation;
use crate::limits::settings::{SessionSettings, breaks_payload_format, capped_expiry};
use crate::mqtt::packet::Will;
use crate::mqtt::{Message, Origin, topic_name};

/// Validates a Will and converts it to a message.
///
/// # Errors
/// The violation that CONNACK reports.
pub(super) fn registration(
    will: Will,
    is_bridged: bool,
    client_id: &ByteString,
    settings: &SessionSettings,
    wall_ms: u64,
) -> Result<WillRegistration, Violation> {
    check(&will, is_bridged, settings)?;
    let properties = will.properties;
    let message = Message {
        topic: will.topic,
        payload: will.payload,
        qos: will.qos,
        retain: will.retain,
        payload_format_indicator: properties.payload_format_indicator,
        content_type: properties.content_type,
        response_topic: properties.response_topic,
        correlation_data: properties.correlation_data,
        user_properties: properties.user_properties,
        message_expiry_interval: capped_expiry(properties.message_expiry_interval, settings),
        received_at_ms: wall_ms,
        origin: Origin::Client(client_id.clone()),
    };
    Ok(WillRegistration {
        // The Will must not keep the CONNECT in memory, which has the password.
        message: Box::new(message.detached()),
        delay_interval_s: properties.will_delay_interval.unwrap_or(0),
    })
}

fn check(will: &Will, is_bridged: bool, settings: &SessionSettings) -> Result<(), Violation> {
    if !topic_name::is_valid(&will.topic) {
        return Err(Violation::WillTopicInvalid);
    }
    if will.topic.len() > usize::from(settings.max_topic_length) {
        return Err(Violation::WillTopicTooLong);
    }
    if topic_name::is_reserved(&will.topic) && !is_bridged {
        return Err(Violation::WillTopicReserved);
    }
    // [MQTT-3.2.2-12]
    if will.qos > settings.max_qos {
        return Err(Violation::WillQoSNotSupported);
    }
    // [MQTT-3.2.2-13]
    if will.retain && !settings.retained_messages {
        return Err(Violation::WillRetainNotSupported);
    }
    if breaks_payload_format(
        will.properties.payload_format_indicator,
        &will.payload,
        settings,
    ) {
        return Err(Violation::WillPayloadFormatInvalid);
    }
    Ok(())
}
