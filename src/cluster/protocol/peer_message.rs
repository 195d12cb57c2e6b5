//! Messages between nodes other than Raft RPCs and control messages.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use troupemq_core::queue::dispatch::MemberProperties;

use crate::mqtt::{GroupId, Message, QoS, SubscriptionIds};
use crate::replica::large_payload::{INLINE_BYTES_MAX, with_payload};
use crate::replica::{Batch, ConnectionRef, Incarnation, ShardId, time};

/// One message to another node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// Commands for the leader of a shard.
    Commands {
        shard: ShardId,
        batch: Batch,
    },
    /// A message for the receiver's clients that no replicated queue serves. It is never forwarded.
    Publish {
        message: Arc<Message>,
    },
    /// A QoS 0 message of a shared subscription for one chosen member.
    DeliverShared {
        message: Arc<Message>,
        group: GroupId,
        client: ByteString,
        qos: QoS,
        retain: bool,
        subscription_ids: SubscriptionIds,
    },
    /// An entry of a shared subscription's queue for one member, from its dispatcher.
    Dispatch {
        group: GroupId,
        seq: u64,
        message: Arc<Message>,
        qos: QoS,
        retain: bool,
        #[serde(rename = "subscription_ids")]
        properties: MemberProperties,
        dup: bool,
        client: ByteString,
        connection: ConnectionRef,
    },
    /// Like `Dispatch`, for a large message. The receiver reads it from its own replica of the
    /// group's queue.
    DispatchStored {
        group: GroupId,
        seq: u64,
        qos: QoS,
        retain: bool,
        #[serde(rename = "subscription_ids")]
        properties: MemberProperties,
        dup: bool,
        client: ByteString,
        connection: ConnectionRef,
    },
    /// The member has completed (`true`) or returned (`false`) these entries.
    DispatchDone {
        group: GroupId,
        entries: Vec<(u64, bool)>,
    },
    /// Requests a takeover flush, because the client is connecting to the sender. The receiver
    /// reads the old connection to its end, and replies with `Settled` when the result is applied.
    Settle {
        ticket: u64,
        shard: ShardId,
        client: ByteString,
        connection: ConnectionRef,
    },
    Settled {
        ticket: u64,
    },
    /// The member has no capacity for this entry, so the dispatcher must pick another member.
    DispatchRefused {
        group: GroupId,
        seq: u64,
        connection: ConnectionRef,
    },
    /// The sender's overload level, from 0 to 9. It decides whether clients on all nodes are
    /// limited by credits. 0 lifts the limit.
    Load {
        level: u8,
    },
    /// The bytes that the cluster may still write to the sender's disk, for stored messages and for
    /// messages that only pass through the log. The first is 0 below the sender's disk reserve.
    DiskAllowance {
        stored_bytes: u64,
        transient_bytes: u64,
    },
    /// Like `Publish`, for a QoS 1 or 2 message that is resent until `Received` covers it. Only
    /// this `incarnation` of the receiver takes it.
    Numbered {
        position: StreamPosition,
        incarnation: Incarnation,
        message: Arc<Message>,
    },
    /// The sender has all `Numbered` messages of the stream up to `through`, and `others`.
    Received {
        stream: u64,
        through: u64,
        others: Vec<u64>,
    },
    /// Asks how full the in-memory queue of one of the receiver's connections is.
    ReadQueue {
        ticket: u64,
        connection: u64,
    },
    QueueRead {
        ticket: u64,
        reading: QueueReading,
    },
    /// A request to a service of the receiver. With ticket 0 it gets no response.
    Call {
        service: ByteString,
        ticket: u64,
        body: Bytes,
    },
    /// The response to a `Call`. The body of an error is text.
    Response {
        ticket: u64,
        is_error: bool,
        body: Bytes,
    },
    /// `Settled` will be late, because a broadcast of the old connection is still being stored.
    /// Since `since::BROADCAST_PARTS`.
    Settling {
        ticket: u64,
    },
}

/// The place of a `Numbered` message in its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPosition {
    /// Identifies the stream. It is never 0.
    pub stream: u64,
    /// Starts at 1.
    pub number: u64,
    /// The number of the publisher's previous message, or 0 if that was acknowledged.
    pub after: u64,
    /// The oldest message that the sender still has.
    pub first: u64,
}

/// How full a receiver's queue is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueueReading {
    /// The used part of the limit in messages or bytes, whichever is larger. A full queue is 2^20.
    pub fill: u32,
    pub messages: u32,
    /// Advances by one for each message that the receiver finishes.
    pub position: u64,
}

impl PeerMessage {
    /// Removes and returns a large payload, to be sent after the message. Returns no bytes if the
    /// payload is small.
    pub(crate) fn take_payload(&mut self) -> Bytes {
        if let Self::Call { body, .. } | Self::Response { body, .. } = self {
            return if body.len() > INLINE_BYTES_MAX {
                std::mem::take(body)
            } else {
                Bytes::new()
            };
        }
        match self.message_mut() {
            Some(message) if message.payload.len() > INLINE_BYTES_MAX => {
                let payload = message.payload.clone();
                *message = with_payload(message, Bytes::new());
                payload
            }
            _ => Bytes::new(),
        }
    }

    /// Restores the payload that `take_payload` removed.
    pub(crate) fn set_payload(&mut self, payload: Bytes) {
        if let Self::Call { body, .. } | Self::Response { body, .. } = self {
            *body = payload;
        } else if let Some(message) = self.message_mut() {
            *message = with_payload(message, payload);
        }
    }

    /// Moves the carried message to a clock that is `by_ms` ahead, if it can expire.
    pub(crate) fn shift_time(&mut self, by_ms: impl FnOnce() -> i64) {
        if let Some(message) = self
            .message_mut()
            .filter(|message| message.message_expiry_interval.is_some())
        {
            *message = time::shifted(message, by_ms());
        }
    }

    /// The publisher of the carried message, whose order must be kept.
    pub(crate) fn publisher(&self) -> Option<&ByteString> {
        match self {
            Self::Publish { message }
            | Self::Numbered { message, .. }
            | Self::DeliverShared { message, .. }
            | Self::Dispatch { message, .. } => message.publisher(),
            Self::Commands { .. }
            | Self::DispatchStored { .. }
            | Self::DispatchDone { .. }
            | Self::Settle { .. }
            | Self::Settled { .. }
            | Self::Settling { .. }
            | Self::DispatchRefused { .. }
            | Self::DiskAllowance { .. }
            | Self::Received { .. }
            | Self::ReadQueue { .. }
            | Self::QueueRead { .. }
            | Self::Call { .. }
            | Self::Response { .. }
            | Self::Load { .. } => None,
        }
    }

    fn message_mut(&mut self) -> Option<&mut Arc<Message>> {
        match self {
            Self::Publish { message }
            | Self::Numbered { message, .. }
            | Self::DeliverShared { message, .. }
            | Self::Dispatch { message, .. } => Some(message),
            Self::Commands { .. }
            | Self::DispatchStored { .. }
            | Self::DispatchDone { .. }
            | Self::Settle { .. }
            | Self::Settled { .. }
            | Self::Settling { .. }
            | Self::DispatchRefused { .. }
            | Self::DiskAllowance { .. }
            | Self::Received { .. }
            | Self::ReadQueue { .. }
            | Self::QueueRead { .. }
            | Self::Call { .. }
            | Self::Response { .. }
            | Self::Load { .. } => None,
        }
    }
}
