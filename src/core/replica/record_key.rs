//! Record keys: one byte for the kind, then the fields. They are part of the data format.
//!
//! Kinds are numbered so that an owner sorts before the records that belong to it. Numbers are
//! big-endian, so key order matches queue and outbox order. A name followed by another name has a
//! length prefix. A name followed by a number needs none, because the number has a fixed size.

use bytestring::ByteString;

use super::channel::ChannelRecord;
use super::event::Position;
use super::ids::NodeId;
use super::payload_store::PayloadId;
use crate::mqtt::{GroupId, SubscriptionFilter};

/// The owner of a queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum QueueOwner {
    Session(ByteString),
    Group(GroupId),
}

/// A record of a connector.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum ConsumerRecord {
    /// The byte limit of a durable consumer, by client id.
    Limit(ByteString),
    /// A checkpoint, by name.
    Checkpoint(ByteString),
}

/// The key of a record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum RecordKey {
    Head,
    /// A numbered part of a stored payload. It sorts before all records that refer to it.
    PayloadPart(PayloadId, u32),
    /// The shard's time minus a node's wall clock, if they differ.
    ClockSkew(NodeId),
    Limits,
    Session(ByteString),
    QueueHead(ByteString),
    Subscription(ByteString, SubscriptionFilter),
    Received(ByteString, u16),
    /// The group that an entry of a session's queue was assigned from.
    Assigned(ByteString, u64),
    /// A client's send window, unless it is `IN_FLIGHT_MAX`.
    Window(ByteString),
    /// Where the retained messages for a client's subscription to a Topic Filter continue.
    RetainedCursor(ByteString, ByteString),
    Consumer(ConsumerRecord),
    Group(GroupId),
    Entry(QueueOwner, u64),
    /// The nodes that declare a shared subscription.
    Declared(GroupId),
    Retained(ByteString),
    Outbox(Position),
    Channel(ChannelRecord),
}

const HEAD: u8 = 0x01;
const PAYLOAD_PART: u8 = 0x02;
const CLOCK_SKEW: u8 = 0x03;
const LIMITS: u8 = 0x04;
const SESSION: u8 = 0x10;
const QUEUE_HEAD: u8 = 0x11;
const SUBSCRIPTION: u8 = 0x12;
const RECEIVED: u8 = 0x13;
const SESSION_ENTRY: u8 = 0x14;
const ASSIGNED: u8 = 0x15;
const WINDOW: u8 = 0x16;
const RETAINED_CURSOR: u8 = 0x17;
const CONSUMER: u8 = 0x18;
const CHECKPOINT: u8 = 0x19;
const GROUP: u8 = 0x20;
const GROUP_ENTRY: u8 = 0x21;
const DECLARED: u8 = 0x22;
const RETAINED: u8 = 0x30;
const OUTBOX: u8 = 0x40;
const CHANNEL: u8 = 0x50;

/// Whether a key belongs to a queue entry.
pub fn is_queue_entry(key: &[u8]) -> bool {
    matches!(key.first(), Some(&SESSION_ENTRY | &GROUP_ENTRY))
}

impl QueueOwner {
    /// The record that holds the queue's head.
    pub(super) fn head_key(&self) -> RecordKey {
        match self {
            Self::Session(client) => RecordKey::QueueHead(client.clone()),
            Self::Group(group) => RecordKey::Group(group.clone()),
        }
    }

    /// The encoded key of an entry.
    pub(super) fn entry_key(&self, seq: u64) -> Vec<u8> {
        match self {
            Self::Session(client) => joined(SESSION_ENTRY, &[client.as_ref(), &seq.to_be_bytes()]),
            Self::Group(GroupId { share, filter }) => {
                joined(GROUP_ENTRY, &[&length(share), share.as_ref(), filter.as_ref(), &seq.to_be_bytes()])
            }
        }
    }
}

impl RecordKey {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Head => vec![HEAD],
            Self::PayloadPart(id, ordinal) => joined(PAYLOAD_PART, &[&id.encode(), &ordinal.to_be_bytes()]),
            Self::ClockSkew(node) => joined(CLOCK_SKEW, &[&node.to_be_bytes()]),
            Self::Limits => vec![LIMITS],
            Self::Session(client) => joined(SESSION, &[client.as_ref()]),
            Self::QueueHead(client) => joined(QUEUE_HEAD, &[client.as_ref()]),
            Self::Subscription(client, SubscriptionFilter { share, filter }) => {
                let share_flag = [u8::from(share.is_some())];
                let share = share.as_ref().map_or("", |share| share);
                let lengths = (length(client), length(share));
                let fields: [&[u8]; 6] =
                    [&lengths.0, client.as_ref(), &share_flag, &lengths.1, share.as_bytes(), filter.as_ref()];
                joined(SUBSCRIPTION, &fields)
            }
            Self::Received(client, packet_id) => joined(RECEIVED, &[client.as_ref(), &packet_id.to_be_bytes()]),
            Self::Entry(owner, seq) => owner.entry_key(*seq),
            Self::Assigned(client, seq) => joined(ASSIGNED, &[client.as_ref(), &seq.to_be_bytes()]),
            Self::Window(client) => joined(WINDOW, &[client.as_ref()]),
            Self::RetainedCursor(client, filter) => joined(RETAINED_CURSOR, &[&length(client), client.as_ref(), filter.as_ref()]),
            Self::Consumer(ConsumerRecord::Limit(client)) => joined(CONSUMER, &[client.as_ref()]),
            Self::Consumer(ConsumerRecord::Checkpoint(name)) => joined(CHECKPOINT, &[name.as_ref()]),
            Self::Group(GroupId { share, filter }) => joined(GROUP, &[&length(share), share.as_ref(), filter.as_ref()]),
            Self::Declared(GroupId { share, filter }) => joined(DECLARED, &[&length(share), share.as_ref(), filter.as_ref()]),
            Self::Channel(record) => record.encode(CHANNEL),
            Self::Retained(topic) => joined(RETAINED, &[topic.as_ref()]),
            Self::Outbox(Position { index, ordinal }) => joined(OUTBOX, &[&index.to_be_bytes(), &ordinal.to_be_bytes()]),
        }
    }

    /// Decodes a key. The error describes the defect.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let (kind, rest) = bytes.split_first().ok_or("the key is empty")?;
        Ok(match *kind {
            HEAD if rest.is_empty() => Self::Head,
            LIMITS if rest.is_empty() => Self::Limits,
            HEAD | LIMITS => return Err("the key is too long"),
            PAYLOAD_PART => {
                let (id, ordinal) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::PayloadPart(PayloadId::decode(id).ok_or("the payload id has the wrong size")?, u32::from_be_bytes(*ordinal))
            }
            CLOCK_SKEW => Self::ClockSkew(u64::from_be_bytes(rest.try_into().map_err(|_| "the node id has the wrong size")?)),
            SESSION => Self::Session(name(rest)?),
            QUEUE_HEAD => Self::QueueHead(name(rest)?),
            SUBSCRIPTION => {
                let (client, rest) = counted_name(rest)?;
                let (flag, rest) = rest.split_first().ok_or(SHORT)?;
                let (share, rest) = counted_name(rest)?;
                let share = (*flag != 0).then_some(share);
                Self::Subscription(client, SubscriptionFilter { share, filter: name(rest)? })
            }
            RECEIVED => {
                let (client, packet_id) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::Received(name(client)?, u16::from_be_bytes(*packet_id))
            }
            SESSION_ENTRY => {
                let (client, seq) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::Entry(QueueOwner::Session(name(client)?), u64::from_be_bytes(*seq))
            }
            ASSIGNED => {
                let (client, seq) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::Assigned(name(client)?, u64::from_be_bytes(*seq))
            }
            WINDOW => Self::Window(name(rest)?),
            RETAINED_CURSOR => {
                let (client, filter) = counted_name(rest)?;
                Self::RetainedCursor(client, name(filter)?)
            }
            CONSUMER => Self::Consumer(ConsumerRecord::Limit(name(rest)?)),
            CHECKPOINT => Self::Consumer(ConsumerRecord::Checkpoint(name(rest)?)),
            GROUP => Self::Group(group(rest)?),
            DECLARED => Self::Declared(group(rest)?),
            GROUP_ENTRY => {
                let (id, seq) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::Entry(QueueOwner::Group(group(id)?), u64::from_be_bytes(*seq))
            }
            CHANNEL => Self::Channel(ChannelRecord::decode(rest).ok_or("the key of a channel's record is malformed")?),
            RETAINED => Self::Retained(name(rest)?),
            OUTBOX => {
                let (index, ordinal) = rest.split_first_chunk().ok_or(SHORT)?;
                let ordinal = ordinal.try_into().map_err(|_| "the position has the wrong size")?;
                Self::Outbox(Position { index: u64::from_be_bytes(*index), ordinal: u32::from_be_bytes(ordinal) })
            }
            _ => return Err("the kind of record is unknown"),
        })
    }
}

const SHORT: &str = "the key is too short";

fn joined(kind: u8, fields: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + fields.iter().map(|field| field.len()).sum::<usize>());
    key.push(kind);
    for field in fields {
        key.extend_from_slice(field);
    }
    key
}

/// MQTT strings have at most 65,535 bytes. Four bytes also cover longer names from internal
/// clients.
fn length(name: &str) -> [u8; 4] {
    u32::try_from(name.len()).unwrap_or(u32::MAX).to_be_bytes()
}

fn name(bytes: &[u8]) -> Result<ByteString, &'static str> {
    ByteString::try_from(bytes).map_err(|_| "a name is not valid UTF-8")
}

fn counted_name(bytes: &[u8]) -> Result<(ByteString, &[u8]), &'static str> {
    let (length, rest) = bytes.split_first_chunk().ok_or(SHORT)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| SHORT)?;
    let (text, rest) = rest.split_at_checked(length).ok_or(SHORT)?;
    Ok((name(text)?, rest))
}

fn group(bytes: &[u8]) -> Result<GroupId, &'static str> {
    let (share, filter) = counted_name(bytes)?;
    Ok(GroupId { share, filter: name(filter)? })
}
