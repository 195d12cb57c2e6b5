//! The Application Message as it travels inside the broker.

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::{QoS, UserProperties};

/// The memory of a decoded user property beyond its text: 64 bytes in its list, and the smallest
/// allocation for each of its two strings.
pub(crate) const PROPERTY_OVERHEAD_BYTES: usize = 96;

/// An Application Message: parsed once, shared by reference (`Arc<Message>`) by every receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub topic: ByteString,
    pub payload: Bytes,
    /// The publisher's QoS; a receiver gets the minimum of this and its granted QoS.
    pub qos: QoS,
    /// The publisher's RETAIN flag. `Delivery::retain` is the flag as sent.
    pub retain: bool,
    pub payload_format_indicator: Option<bool>,
    pub content_type: Option<ByteString>,
    pub response_topic: Option<ByteString>,
    pub correlation_data: Option<Bytes>,
    pub user_properties: UserProperties,
    /// Seconds from `received_at_ms`; already the minimum of the publisher's and the configured
    /// maximum; `None` never expires.
    pub message_expiry_interval: Option<u32>,
    /// Wall clock, milliseconds since the epoch, stamped once where the message entered the
    /// cluster.
    pub received_at_ms: u64,
    /// Used for No Local and for `hmq-dead-origin`.
    pub origin: Origin,
}

/// Where a message came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// Published (or left as Will) by the client of that id.
    Client(ByteString),
    /// Published by an internal client, or republished by an add-on.
    Extension,
    /// Made by the broker itself: a lifecycle event.
    Broker,
}

impl Message {
    /// When the message expires, wall clock in ms; `None` never.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.message_expiry_interval
            .map(|s| self.received_at_ms.saturating_add(u64::from(s) * 1000))
    }

    /// Whether the remaining Message Expiry Interval is 0 at `now_ms`.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.remaining_expiry_s(now_ms) == Some(0)
    }

    /// Seconds left of the Message Expiry Interval, as it is sent to a receiver [MQTT-3.3.2-6];
    /// `None` where none was set.
    pub fn remaining_expiry_s(&self, now_ms: u64) -> Option<u32> {
        let interval = self.message_expiry_interval?;
        let waited_s = now_ms.saturating_sub(self.received_at_ms) / 1000;
        Some(interval.saturating_sub(u32::try_from(waited_s).unwrap_or(u32::MAX)))
    }

    /// The client that published the message.
    pub fn publisher(&self) -> Option<&ByteString> {
        match &self.origin {
            Origin::Client(id) => Some(id),
            Origin::Extension | Origin::Broker => None,
        }
    }

    /// Bytes this message takes in a queue: payload, topic, properties and a fixed allowance for
    /// the objects around them.
    // Replicated limits and stored records have this value, so it must never change. A budget for
    // memory counts `memory_bytes`.
    pub fn size_bytes(&self) -> usize {
        let properties: usize = self
            .user_properties
            .iter()
            .map(|(k, v)| k.len() + v.len())
            .sum();
        let optional = self.content_type.as_ref().map_or(0, |s| s.len())
            + self.response_topic.as_ref().map_or(0, |s| s.len())
            + self.correlation_data.as_ref().map_or(0, Bytes::len);
        self.payload.len() + self.topic.len() + properties + optional + Self::OVERHEAD_BYTES
    }

    /// Bytes this message takes in memory.
    pub fn memory_bytes(&self) -> usize {
        self.size_bytes() + self.property_overhead_bytes()
    }

    /// The memory of the user properties beyond their text.
    pub fn property_overhead_bytes(&self) -> usize {
        self.user_properties.len() * PROPERTY_OVERHEAD_BYTES
    }

    /// A copy for long-term storage. The fields of a received message are slices, which keep their
    /// whole packet or read buffer in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        self.detached_with(Bytes::copy_from_slice(&self.payload))
    }

    /// Like `detached`, with a payload that has its own allocation.
    #[must_use]
    pub fn detached_with(&self, payload: Bytes) -> Self {
        let copy = |text: &ByteString| ByteString::from(&**text);
        Self {
            topic: copy(&self.topic),
            payload,
            content_type: self.content_type.as_ref().map(copy),
            response_topic: self.response_topic.as_ref().map(copy),
            correlation_data: self.correlation_data.as_deref().map(Bytes::copy_from_slice),
            user_properties: self
                .user_properties
                .iter()
                .map(|(name, value)| (copy(name), copy(value)))
                .collect(),
            origin: self.origin.clone(),
            ..*self
        }
    }

    const OVERHEAD_BYTES: usize = 160;
}
