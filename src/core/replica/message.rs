//! Copies of a message with another payload or time, and the identity of a payload in memory.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use crate::mqtt::{Message, Origin, QoS, UserProperties};

/// The user property that marks a report without content.
pub const CONTENT_OMITTED: &str = "troupemq-content-omitted";
/// The topic in the report of a message whose own topic is unreadable.
pub(super) const UNREADABLE_TOPIC: &str = "troupemq-damaged";

/// The address and length of some bytes. They do not move while they are held, so no other bytes
/// can have the same place.
pub(super) type Place = (usize, usize);

pub(super) fn place(bytes: &[u8]) -> Place {
    (bytes.as_ptr().addr(), bytes.len())
}

/// The same message with another payload.
pub fn with_payload(message: &Message, payload: Bytes) -> Arc<Message> {
    Arc::new(Message {
        topic: message.topic.clone(),
        payload,
        qos: message.qos,
        retain: message.retain,
        payload_format_indicator: message.payload_format_indicator,
        content_type: message.content_type.clone(),
        response_topic: message.response_topic.clone(),
        correlation_data: message.correlation_data.clone(),
        user_properties: message.user_properties.clone(),
        message_expiry_interval: message.message_expiry_interval,
        received_at_ms: message.received_at_ms,
        origin: message.origin.clone(),
    })
}

/// Strips the payload and properties from a message whose loss is only counted, not republished.
///
/// Outboxes are held in memory and on disk, and a slow subscriber to `$dropped` or `$expired`
/// causes one such event per loss. Older releases keep the whole message here, which is harmless
/// because the content is never read.
pub(super) fn without_content(message: &Message) -> Message {
    Message {
        topic: message.topic.clone(),
        payload: Bytes::new(),
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: UserProperties::default(),
        origin: message.origin.clone(),
        ..*message
    }
}

/// Like `without_content`, for a report that is republished.
pub fn marked_without_content(message: &Message) -> Arc<Message> {
    let user_properties = vec![(
        ByteString::from_static(CONTENT_OMITTED),
        ByteString::from_static("true"),
    )];
    Arc::new(Message {
        user_properties,
        ..without_content(message)
    })
}

/// Stands for a damaged message of which nothing is readable.
pub(super) fn unreadable_message(qos: QoS, now_ms: u64) -> Arc<Message> {
    marked_without_content(&Message {
        topic: ByteString::from_static(UNREADABLE_TOPIC),
        payload: Bytes::new(),
        qos,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: UserProperties::default(),
        message_expiry_interval: None,
        received_at_ms: now_ms,
        origin: Origin::Broker,
    })
}

pub(super) fn shift(at_ms: u64, by_ms: i64) -> u64 {
    at_ms.saturating_add_signed(by_ms)
}

/// The message on a clock that is `by_ms` ahead. A message that never expires is unchanged.
pub fn shifted(message: &Arc<Message>, by_ms: i64) -> Arc<Message> {
    if by_ms == 0 || message.message_expiry_interval.is_none() {
        return Arc::clone(message);
    }
    Arc::new(Message {
        received_at_ms: shift(message.received_at_ms, by_ms),
        ..Message::clone(message)
    })
}
