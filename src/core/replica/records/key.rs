//! Record keys: one byte for the kind, then the fields. They are part of the data format.
//!
//! Kinds are numbered so that an owner sorts before the records that belong to it. Numbers are
//! big-endian, so key order matches queue and outbox order. A name followed by another name has a
//! length prefix. A name followed by a number needs none, because the number has a fixed size.

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::payload_id::{PayloadDigest, PayloadId};
use crate::mqtt::{GroupId, SubscriptionFilter};
use crate::replica::ids::{NodeId, ShardId};
use crate::signal::Receiver;

/// A position in a shard's outbox. The start is (0, 0), and the first event of a log entry has
/// ordinal 1.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, Default,
)]
pub struct Position {
    pub index: u64,
    pub ordinal: u32,
}

/// The owner of a queue. The order of the variants is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QueueOwner {
    /// A session or a durable consumer, by client id.
    Session(ByteString),
    Group(GroupId),
    /// A backlog, by its id; since cluster version 12. Reads of `State` never return one, because its
    /// entries count for the sessions that have them unread.
    Backlog(u64),
}

/// A record of a connector.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ConsumerRecord {
    /// The byte limit of a durable consumer, by client id.
    Limit(ByteString),
    /// A checkpoint, by name.
    Checkpoint(ByteString),
}

/// A record of the access table, after the byte `ACCESS`. These exist since cluster version 7.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum AccessRecord {
    Import,
    /// A record of that import.
    Staged(Arc<str>),
    Merged(Arc<str>),
}

/// The key of a record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum RecordKey {
    Head,
    /// A numbered part of a stored payload. It sorts before all records that refer to it.
    PayloadPart(PayloadId, u32),
    /// The shard's time minus a node's wall clock, if they differ.
    ClockSkew(NodeId),
    Limits,
    /// This and the next two exist since cluster version 9.
    Rules,
    /// See `Command::SetExcessMax`.
    ExcessMax,
    /// A queue that may exceed its limit in messages.
    Excess(QueueOwner),
    /// See `Command::SetShortage`; since cluster version 10.
    Shortage,
    /// See `queues::removed`; since cluster version 12. It sorts before the entries.
    Removed(QueueOwner),
    /// See `queues::backlog`. This and the next two exist since cluster version 12, and sort before
    /// the sessions.
    BacklogCounter,
    Backlog(u64),
    /// The cursors of a session.
    Cursors(ByteString),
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
    /// An ended session that readers of presence may know, by its version; since cluster version 7.
    Ended(u64),
    /// The retained values that a session's next connection must check; since cluster version 9.
    Unconfirmed(ByteString),
    /// Since cluster version 9.
    CutOff(CutOffRecord),
    /// A session whose connection ended with its node; since cluster version 9.
    Interrupted(ByteString),
    /// See `Sessions::limited`; since cluster version 12.
    Limited(ByteString),
    /// See `AssumedSent`; since cluster version 10.
    AssumedSent(ByteString),
    /// See `EndedAhead`; since cluster version 11.
    EndedAhead(ByteString),
    Group(GroupId),
    Entry(QueueOwner, u64),
    /// The nodes that declare a shared subscription.
    Declared(GroupId),
    /// How long shared subscriptions wait for a member. This and the next exist since cluster
    /// version 8.
    MemberWait,
    /// Until when a shared subscription waits for a member.
    Waiting(GroupId, WaitCause),
    /// The part of a shared queue that does not count towards its limits; since cluster version 8.
    Held(GroupId),
    /// See `Groups::epochs`; since cluster version 8.
    GroupEpoch(GroupId),
    /// See `Groups::first_seq`; since cluster version 8.
    FirstGroupSeq,
    Retained(ByteString),
    /// The connection whose retained messages a shard accepts for a client id; since cluster
    /// version 8.
    Claim(ByteString),
    /// See `retained::copies`; since cluster version 11.
    RetainedCopy(PayloadDigest),
    /// The hash of a topic in `retained::unretained`; since cluster version 12.
    Unretained(u64),
    Outbox(Position),
    /// A Will that waits for its check. This and the next exist since cluster version 9.
    DueWill(Position),
    /// See `Command::CheckAllWills`.
    ChecksAllWills,
    /// See `State::partly_taken`. This and the next exist since cluster version 12.
    PartlyTaken(ShardId),
    /// A node's upload that records may refer to (see `CommandOption::KeepUpload`).
    KeptUpload(NodeId),
    Channel(ChannelRecord),
    Access(AccessRecord),
}

/// Why a shared subscription waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum WaitCause {
    /// The connection of a member whose session belongs to this shard has ended.
    Connection,
    /// Its queue held messages when a member left; since cluster version 12.
    Backlog,
}

/// The records of the clients that were cut off with their node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum CutOffRecord {
    /// A cut-off, by its number.
    Counts(u64),
    /// A client that has not returned.
    Missing(ByteString),
}

const HEAD: u8 = 0x01;
const PAYLOAD_PART: u8 = 0x02;
const CLOCK_SKEW: u8 = 0x03;
const LIMITS: u8 = 0x04;
const RULES: u8 = 0x05;
const EXCESS_MAX: u8 = 0x06;
const SHORTAGE: u8 = 0x07;
const REMOVED_SESSION: u8 = 0x08;
const REMOVED_GROUP: u8 = 0x09;
const BACKLOG_COUNTER: u8 = 0x0A;
const BACKLOG: u8 = 0x0B;
const BACKLOG_ENTRY: u8 = 0x0C;
const CURSORS: u8 = 0x0D;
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
const ENDED: u8 = 0x1A;
const SESSION_EXCESS: u8 = 0x1B;
const UNCONFIRMED: u8 = 0x1C;
const CUT_OFF: u8 = 0x1D;
const MISSING: u8 = 0x1E;
const INTERRUPTED: u8 = 0x1F;
const GROUP: u8 = 0x20;
const GROUP_ENTRY: u8 = 0x21;
const DECLARED: u8 = 0x22;
const MEMBER_WAIT: u8 = 0x23;
const WAITING: u8 = 0x24;
const BACKLOG_WAIT: u8 = 0x2C;
const HELD: u8 = 0x28;
const GROUP_EPOCH: u8 = 0x29;
const FIRST_GROUP_SEQ: u8 = 0x2A;
const GROUP_EXCESS: u8 = 0x2B;
const LIMITED: u8 = 0x2D;
const ENDED_AHEAD: u8 = 0x2E;
const ASSUMED_SENT: u8 = 0x2F;
const RETAINED: u8 = 0x30;
const CLAIM: u8 = 0x31;
const RETAINED_COPY: u8 = 0x32;
const UNRETAINED: u8 = 0x33;
const OUTBOX: u8 = 0x40;
const DUE_WILL: u8 = 0x41;
const CHECKS_ALL_WILLS: u8 = 0x42;
const PARTLY_TAKEN: u8 = 0x43;
const KEPT_UPLOAD: u8 = 0x44;
const CHANNEL: u8 = 0x50;
const ACCESS: u8 = 0x60;

const ACCESS_IMPORT: u8 = 1;
const ACCESS_STAGED: u8 = 2;
const ACCESS_MERGED: u8 = 3;

/// Whether a key belongs to a queue entry.
pub fn is_queue_entry(key: &[u8]) -> bool {
    matches!(
        key.first(),
        Some(&SESSION_ENTRY | &GROUP_ENTRY | &BACKLOG_ENTRY)
    )
}

impl QueueOwner {
    /// The owner as reports name it.
    pub(crate) fn receiver(&self) -> Receiver {
        match self {
            Self::Session(client) => Receiver::Client(client.clone()),
            Self::Group(group) => Receiver::SharedSubscription(group.full()),
            // Its sessions report their losses themselves.
            Self::Backlog(id) => Receiver::Consumer(format!("backlog-{id}").into()),
        }
    }

    /// The record that holds the queue's head.
    pub(crate) fn head_key(&self) -> RecordKey {
        match self {
            Self::Session(client) => RecordKey::QueueHead(client.clone()),
            Self::Group(group) => RecordKey::Group(group.clone()),
            Self::Backlog(id) => RecordKey::Backlog(*id),
        }
    }

    /// The encoded key of an entry.
    pub(crate) fn entry_key(&self, seq: u64) -> Vec<u8> {
        match self {
            Self::Session(client) => joined(SESSION_ENTRY, &[client.as_ref(), &seq.to_be_bytes()]),
            Self::Backlog(id) => joined(BACKLOG_ENTRY, &[&id.to_be_bytes(), &seq.to_be_bytes()]),
            Self::Group(GroupId { share, filter }) => joined(
                GROUP_ENTRY,
                &[
                    &length(share),
                    share.as_ref(),
                    filter.as_ref(),
                    &seq.to_be_bytes(),
                ],
            ),
        }
    }
}

impl RecordKey {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Head => vec![HEAD],
            Self::PayloadPart(id, ordinal) => {
                joined(PAYLOAD_PART, &[&id.encode(), &ordinal.to_be_bytes()])
            }
            Self::ClockSkew(node) => joined(CLOCK_SKEW, &[&node.to_be_bytes()]),
            Self::Limits => vec![LIMITS],
            Self::Rules => vec![RULES],
            Self::ExcessMax => vec![EXCESS_MAX],
            Self::Shortage => vec![SHORTAGE],
            Self::Excess(QueueOwner::Session(client)) => joined(SESSION_EXCESS, &[client.as_ref()]),
            Self::Excess(QueueOwner::Group(GroupId { share, filter })) => joined(
                GROUP_EXCESS,
                &[&length(share), share.as_ref(), filter.as_ref()],
            ),
            Self::Removed(QueueOwner::Session(client)) => {
                joined(REMOVED_SESSION, &[client.as_ref()])
            }
            Self::Removed(QueueOwner::Group(GroupId { share, filter })) => joined(
                REMOVED_GROUP,
                &[&length(share), share.as_ref(), filter.as_ref()],
            ),
            Self::BacklogCounter => vec![BACKLOG_COUNTER],
            // A backlog has no excess, and is never removed with entries.
            Self::Backlog(id)
            | Self::Excess(QueueOwner::Backlog(id))
            | Self::Removed(QueueOwner::Backlog(id)) => joined(BACKLOG, &[&id.to_be_bytes()]),
            Self::Cursors(client) => joined(CURSORS, &[client.as_ref()]),
            Self::Session(client) => joined(SESSION, &[client.as_ref()]),
            Self::QueueHead(client) => joined(QUEUE_HEAD, &[client.as_ref()]),
            Self::Subscription(client, SubscriptionFilter { share, filter }) => {
                let share_flag = [u8::from(share.is_some())];
                let share = share.as_ref().map_or("", |share| share);
                let lengths = (length(client), length(share));
                let fields: [&[u8]; 6] = [
                    &lengths.0,
                    client.as_ref(),
                    &share_flag,
                    &lengths.1,
                    share.as_bytes(),
                    filter.as_ref(),
                ];
                joined(SUBSCRIPTION, &fields)
            }
            Self::Received(client, packet_id) => {
                joined(RECEIVED, &[client.as_ref(), &packet_id.to_be_bytes()])
            }
            Self::Entry(owner, seq) => owner.entry_key(*seq),
            Self::Assigned(client, seq) => joined(ASSIGNED, &[client.as_ref(), &seq.to_be_bytes()]),
            Self::CutOff(CutOffRecord::Counts(number)) => joined(CUT_OFF, &[&number.to_be_bytes()]),
            Self::CutOff(CutOffRecord::Missing(client)) => joined(MISSING, &[client.as_ref()]),
            Self::EndedAhead(client) => joined(ENDED_AHEAD, &[client.as_ref()]),
            Self::AssumedSent(client) => joined(ASSUMED_SENT, &[client.as_ref()]),
            Self::Limited(client) => joined(LIMITED, &[client.as_ref()]),
            Self::Interrupted(client) => joined(INTERRUPTED, &[client.as_ref()]),
            Self::Unconfirmed(client) => joined(UNCONFIRMED, &[client.as_ref()]),
            Self::Window(client) => joined(WINDOW, &[client.as_ref()]),
            Self::RetainedCursor(client, filter) => joined(
                RETAINED_CURSOR,
                &[&length(client), client.as_ref(), filter.as_ref()],
            ),
            Self::Consumer(ConsumerRecord::Limit(client)) => joined(CONSUMER, &[client.as_ref()]),
            Self::Consumer(ConsumerRecord::Checkpoint(name)) => {
                joined(CHECKPOINT, &[name.as_ref()])
            }
            Self::Ended(version) => joined(ENDED, &[&version.to_be_bytes()]),
            Self::Group(GroupId { share, filter }) => {
                joined(GROUP, &[&length(share), share.as_ref(), filter.as_ref()])
            }
            Self::Declared(GroupId { share, filter }) => {
                joined(DECLARED, &[&length(share), share.as_ref(), filter.as_ref()])
            }
            Self::MemberWait => vec![MEMBER_WAIT],
            Self::FirstGroupSeq => vec![FIRST_GROUP_SEQ],
            Self::Waiting(GroupId { share, filter }, cause) => {
                let kind = match cause {
                    WaitCause::Connection => WAITING,
                    WaitCause::Backlog => BACKLOG_WAIT,
                };
                joined(kind, &[&length(share), share.as_ref(), filter.as_ref()])
            }
            Self::Channel(record) => record.encode(CHANNEL),
            Self::Access(AccessRecord::Import) => vec![ACCESS, ACCESS_IMPORT],
            Self::Access(AccessRecord::Staged(key)) => {
                joined(ACCESS, &[&[ACCESS_STAGED], key.as_bytes()])
            }
            Self::Access(AccessRecord::Merged(key)) => {
                joined(ACCESS, &[&[ACCESS_MERGED], key.as_bytes()])
            }
            Self::Held(GroupId { share, filter }) => {
                joined(HELD, &[&length(share), share.as_ref(), filter.as_ref()])
            }
            Self::GroupEpoch(GroupId { share, filter }) => joined(
                GROUP_EPOCH,
                &[&length(share), share.as_ref(), filter.as_ref()],
            ),
            Self::Claim(client) => joined(CLAIM, &[client.as_ref()]),
            Self::RetainedCopy(digest) => joined(RETAINED_COPY, &[&digest.0]),
            Self::Unretained(hash) => joined(UNRETAINED, &[&hash.to_be_bytes()]),
            Self::Retained(topic) => joined(RETAINED, &[topic.as_ref()]),
            Self::ChecksAllWills => vec![CHECKS_ALL_WILLS],
            Self::PartlyTaken(source) => joined(PARTLY_TAKEN, &[&source.0.to_be_bytes()]),
            Self::KeptUpload(node) => joined(KEPT_UPLOAD, &[&node.to_be_bytes()]),
            Self::DueWill(Position { index, ordinal }) => {
                joined(DUE_WILL, &[&index.to_be_bytes(), &ordinal.to_be_bytes()])
            }
            Self::Outbox(Position { index, ordinal }) => {
                joined(OUTBOX, &[&index.to_be_bytes(), &ordinal.to_be_bytes()])
            }
        }
    }

    /// Decodes a key. The error describes the defect.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let (kind, rest) = bytes.split_first().ok_or("the key is empty")?;
        Ok(match *kind {
            HEAD if rest.is_empty() => Self::Head,
            LIMITS if rest.is_empty() => Self::Limits,
            MEMBER_WAIT if rest.is_empty() => Self::MemberWait,
            FIRST_GROUP_SEQ if rest.is_empty() => Self::FirstGroupSeq,
            RULES if rest.is_empty() => Self::Rules,
            EXCESS_MAX if rest.is_empty() => Self::ExcessMax,
            SHORTAGE if rest.is_empty() => Self::Shortage,
            BACKLOG_COUNTER if rest.is_empty() => Self::BacklogCounter,
            CHECKS_ALL_WILLS if rest.is_empty() => Self::ChecksAllWills,
            HEAD | LIMITS | CHECKS_ALL_WILLS | RULES | EXCESS_MAX | SHORTAGE | MEMBER_WAIT
            | FIRST_GROUP_SEQ | BACKLOG_COUNTER => {
                return Err("the key is too long");
            }
            PAYLOAD_PART => {
                let (id, ordinal) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::PayloadPart(
                    PayloadId::decode(id).ok_or("the payload id has the wrong size")?,
                    u32::from_be_bytes(*ordinal),
                )
            }
            CLOCK_SKEW => Self::ClockSkew(u64::from_be_bytes(
                rest.try_into()
                    .map_err(|_| "the node id has the wrong size")?,
            )),
            SESSION => Self::Session(name(rest)?),
            QUEUE_HEAD => Self::QueueHead(name(rest)?),
            SUBSCRIPTION => {
                let (client, rest) = counted_name(rest)?;
                let (flag, rest) = rest.split_first().ok_or(SHORT)?;
                let (share, rest) = counted_name(rest)?;
                let share = (*flag != 0).then_some(share);
                Self::Subscription(
                    client,
                    SubscriptionFilter {
                        share,
                        filter: name(rest)?,
                    },
                )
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
            CUT_OFF => Self::CutOff(CutOffRecord::Counts(u64::from_be_bytes(
                rest.try_into()
                    .map_err(|_| "the number has the wrong size")?,
            ))),
            MISSING => Self::CutOff(CutOffRecord::Missing(name(rest)?)),
            ENDED_AHEAD => Self::EndedAhead(name(rest)?),
            ASSUMED_SENT => Self::AssumedSent(name(rest)?),
            LIMITED => Self::Limited(name(rest)?),
            INTERRUPTED => Self::Interrupted(name(rest)?),
            UNCONFIRMED => Self::Unconfirmed(name(rest)?),
            WINDOW => Self::Window(name(rest)?),
            RETAINED_CURSOR => {
                let (client, filter) = counted_name(rest)?;
                Self::RetainedCursor(client, name(filter)?)
            }
            CONSUMER => Self::Consumer(ConsumerRecord::Limit(name(rest)?)),
            CHECKPOINT => Self::Consumer(ConsumerRecord::Checkpoint(name(rest)?)),
            ENDED => Self::Ended(u64::from_be_bytes(
                rest.try_into()
                    .map_err(|_| "the version has the wrong size")?,
            )),
            GROUP => Self::Group(group(rest)?),
            DECLARED => Self::Declared(group(rest)?),
            WAITING => Self::Waiting(group(rest)?, WaitCause::Connection),
            BACKLOG_WAIT => Self::Waiting(group(rest)?, WaitCause::Backlog),
            GROUP_ENTRY => {
                let (id, seq) = rest.split_last_chunk().ok_or(SHORT)?;
                Self::Entry(QueueOwner::Group(group(id)?), u64::from_be_bytes(*seq))
            }
            CHANNEL => Self::Channel(
                ChannelRecord::decode(rest).ok_or("the key of a channel's record is malformed")?,
            ),
            ACCESS => Self::Access(match rest {
                [ACCESS_IMPORT] => AccessRecord::Import,
                [ACCESS_STAGED, key @ ..] => AccessRecord::Staged(Arc::from(&*name(key)?)),
                [ACCESS_MERGED, key @ ..] => AccessRecord::Merged(Arc::from(&*name(key)?)),
                _ => return Err("the key of an access record is malformed"),
            }),
            SESSION_EXCESS => Self::Excess(QueueOwner::Session(name(rest)?)),
            GROUP_EXCESS => Self::Excess(QueueOwner::Group(group(rest)?)),
            BACKLOG => Self::Backlog(u64::from_be_bytes(number(rest)?)),
            BACKLOG_ENTRY => {
                let (id, seq) = rest.split_last_chunk().ok_or(SHORT)?;
                let id = u64::from_be_bytes(number(id)?);
                Self::Entry(QueueOwner::Backlog(id), u64::from_be_bytes(*seq))
            }
            CURSORS => Self::Cursors(name(rest)?),
            REMOVED_SESSION => Self::Removed(QueueOwner::Session(name(rest)?)),
            REMOVED_GROUP => Self::Removed(QueueOwner::Group(group(rest)?)),
            HELD => Self::Held(group(rest)?),
            GROUP_EPOCH => Self::GroupEpoch(group(rest)?),
            CLAIM => Self::Claim(name(rest)?),
            RETAINED_COPY => Self::RetainedCopy(
                PayloadDigest::decode(rest).ok_or("the digest has the wrong size")?,
            ),
            UNRETAINED => Self::Unretained(u64::from_be_bytes(number(rest)?)),
            RETAINED => Self::Retained(name(rest)?),
            PARTLY_TAKEN => Self::PartlyTaken(ShardId(u16::from_be_bytes(number(rest)?))),
            KEPT_UPLOAD => Self::KeptUpload(u64::from_be_bytes(number(rest)?)),
            OUTBOX | DUE_WILL => {
                let (index, ordinal) = rest.split_first_chunk().ok_or(SHORT)?;
                let ordinal = ordinal
                    .try_into()
                    .map_err(|_| "the position has the wrong size")?;
                let key = if *kind == OUTBOX {
                    Self::Outbox
                } else {
                    Self::DueWill
                };
                key(Position {
                    index: u64::from_be_bytes(*index),
                    ordinal: u32::from_be_bytes(ordinal),
                })
            }
            _ => return Err("the kind of record is unknown"),
        })
    }
}

/// A channel's number within its shard. A channel that is deleted and created again gets a new one.
pub type ChannelId = u64;

/// The key of a channel's record, after the byte `CHANNEL`. These sort in the order of loading.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ChannelRecord {
    Registry,
    Head(ChannelId),
    /// What happened to a queue message since it was stored. Most messages that wait have none.
    Progress(ChannelId, u64),
    Message(ChannelId, u64),
    /// A durable group, by its name. This and the following records exist since cluster version 7.
    Group(ChannelId, ByteString),
    /// A session's position in a store, by client id and stored filter.
    Position(ByteString, ByteString),
    /// A staged message, by the number of its transfer.
    Staged(u64),
}

const CHANNEL_REGISTRY: u8 = 1;
const CHANNEL_HEAD: u8 = 2;
const CHANNEL_PROGRESS: u8 = 3;
const CHANNEL_MESSAGE: u8 = 4;
const CHANNEL_GROUP: u8 = 5;
const CHANNEL_POSITION: u8 = 6;
const CHANNEL_STAGED: u8 = 7;

impl ChannelRecord {
    fn encode(&self, kind: u8) -> Vec<u8> {
        let (tag, numbers, names) = match self {
            Self::Registry => (CHANNEL_REGISTRY, [None, None], ["", ""]),
            Self::Head(id) => (CHANNEL_HEAD, [Some(*id), None], ["", ""]),
            Self::Progress(id, number) => (CHANNEL_PROGRESS, [Some(*id), Some(*number)], ["", ""]),
            Self::Message(id, number) => (CHANNEL_MESSAGE, [Some(*id), Some(*number)], ["", ""]),
            Self::Group(id, name) => (CHANNEL_GROUP, [Some(*id), None], [&**name, ""]),
            Self::Position(client, filter) => (
                CHANNEL_POSITION,
                [Some(client.len() as u64), None],
                [&**client, &**filter],
            ),
            Self::Staged(number) => (CHANNEL_STAGED, [Some(*number), None], ["", ""]),
        };
        let mut key = Vec::with_capacity(18);
        key.extend_from_slice(&[kind, tag]);
        numbers
            .into_iter()
            .flatten()
            .for_each(|number| key.extend_from_slice(&number.to_be_bytes()));
        names
            .into_iter()
            .for_each(|name| key.extend_from_slice(name.as_bytes()));
        key
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        RecordKey::from(self.clone()).encode()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (tag, rest) = bytes.split_first()?;
        let name = |bytes: &[u8]| ByteString::try_from(bytes).ok();
        match (*tag, rest.as_chunks::<8>()) {
            (CHANNEL_REGISTRY, ([], [])) => Some(Self::Registry),
            (CHANNEL_HEAD, ([id], [])) => Some(Self::Head(u64::from_be_bytes(*id))),
            (CHANNEL_PROGRESS, ([id, number], [])) => Some(Self::Progress(
                u64::from_be_bytes(*id),
                u64::from_be_bytes(*number),
            )),
            (CHANNEL_MESSAGE, ([id, number], [])) => Some(Self::Message(
                u64::from_be_bytes(*id),
                u64::from_be_bytes(*number),
            )),
            (CHANNEL_GROUP, ([id, ..], _)) => {
                Some(Self::Group(u64::from_be_bytes(*id), name(rest.get(8..)?)?))
            }
            (CHANNEL_POSITION, ([length, ..], _)) => {
                let (client, filter) = rest
                    .get(8..)?
                    .split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
                Some(Self::Position(name(client)?, name(filter)?))
            }
            (CHANNEL_STAGED, ([number], [])) => Some(Self::Staged(u64::from_be_bytes(*number))),
            _ => None,
        }
    }
}

impl From<ChannelRecord> for RecordKey {
    fn from(record: ChannelRecord) -> Self {
        Self::Channel(record)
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

fn number<const N: usize>(bytes: &[u8]) -> Result<[u8; N], &'static str> {
    bytes
        .try_into()
        .map_err(|_| "the number has the wrong size")
}

fn counted_name(bytes: &[u8]) -> Result<(ByteString, &[u8]), &'static str> {
    let (length, rest) = bytes.split_first_chunk().ok_or(SHORT)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| SHORT)?;
    let (text, rest) = rest.split_at_checked(length).ok_or(SHORT)?;
    Ok((name(text)?, rest))
}

fn group(bytes: &[u8]) -> Result<GroupId, &'static str> {
    let (share, filter) = counted_name(bytes)?;
    Ok(GroupId {
        share,
        filter: name(filter)?,
    })
}
