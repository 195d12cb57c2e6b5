//! The messages of channels, as they are stored.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The fields of a message that its sender chooses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub id: ByteString,
    pub client_id: ByteString,
    pub metadata: ByteString,
    pub tags: Vec<(ByteString, ByteString)>,
    pub body: Bytes,
}

/// Added for each tag, so that many empty tags also count.
const TAG_BYTES: usize = 16;

impl Content {
    /// The size that limits and statistics count.
    pub fn size_bytes(&self) -> usize {
        let tags: usize = self
            .tags
            .iter()
            .map(|(name, value)| TAG_BYTES + name.len() + value.len())
            .sum();
        self.id.len() + self.client_id.len() + self.metadata.len() + tags + self.body.len()
    }

    /// Stands for a message that is damaged.
    pub(crate) fn of_damaged() -> Self {
        Self {
            tags: vec![(
                ByteString::from_static("troupemq-damaged"),
                ByteString::from_static("true"),
            )],
            ..Self::default()
        }
    }

    pub(super) fn indexed_bytes(&self) -> u32 {
        u32::try_from(self.size_bytes()).unwrap_or(u32::MAX)
    }
}

/// The rules for delivering a queue message. 0 turns a rule off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// Counted from the end of the delay.
    pub expiration_s: u32,
    pub delay_s: u32,
    pub receives_max: u32,
    /// The queue that gets the message after its last delivery. If empty, it is discarded.
    pub dead_letter: ByteString,
}

/// The fields of a message that its shard sets. Times are in shard time, and 0 means none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The first sequence of the message. A delayed message gets one when it is released.
    pub sequence: u64,
    pub at_ms: u64,
    pub expires_at_ms: u64,
    pub delayed_to_ms: u64,
    pub delivery: Delivery,
    /// The queue that the message was moved from, or empty.
    pub rerouted_from: ByteString,
}

impl Header {
    /// The header of a queue message that arrives at `at_ms`.
    pub fn queued(at_ms: u64, delivery: Delivery) -> Self {
        let released_ms = at_ms.saturating_add(u64::from(delivery.delay_s) * 1000);
        let expires_at_ms = released_ms.saturating_add(u64::from(delivery.expiration_s) * 1000);
        Self {
            at_ms,
            expires_at_ms: if delivery.expiration_s > 0 {
                expires_at_ms
            } else {
                0
            },
            delayed_to_ms: if delivery.delay_s > 0 { released_ms } else { 0 },
            delivery,
            ..Self::default()
        }
    }
}

/// The record of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMessage {
    pub header: Header,
    pub content: Arc<Content>,
}

/// The messages that passed through a channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub incoming_messages: u64,
    pub incoming_bytes: u64,
    pub outgoing_messages: u64,
    pub outgoing_bytes: u64,
    /// Responses to commands and queries.
    pub responses: u64,
}

impl Traffic {
    /// One message from a sender.
    pub fn incoming(bytes: usize) -> Self {
        Self {
            incoming_messages: 1,
            incoming_bytes: bytes as u64,
            ..Self::default()
        }
    }

    /// One message to a receiver.
    pub fn outgoing(bytes: usize) -> Self {
        Self {
            outgoing_messages: 1,
            outgoing_bytes: bytes as u64,
            ..Self::default()
        }
    }

    pub fn response() -> Self {
        Self {
            responses: 1,
            ..Self::default()
        }
    }

    pub fn add(&mut self, other: Self) {
        self.incoming_messages = self
            .incoming_messages
            .saturating_add(other.incoming_messages);
        self.incoming_bytes = self.incoming_bytes.saturating_add(other.incoming_bytes);
        self.outgoing_messages = self
            .outgoing_messages
            .saturating_add(other.outgoing_messages);
        self.outgoing_bytes = self.outgoing_bytes.saturating_add(other.outgoing_bytes);
        self.responses = self.responses.saturating_add(other.responses);
    }
}
