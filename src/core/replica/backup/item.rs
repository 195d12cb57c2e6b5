//! The items of a backup. The order of variants and fields is part of the backup format.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::backlog::{BacklogEntry, CursorItem};
use crate::mqtt::{GroupId, Message, QoS, SubscriptionIds, topic_filter};
use crate::replica::channel::{BackupChannel, BackupMessage, ChannelKey, Header};
use crate::replica::message::{shift, with_payload};
use crate::replica::queues::{DeliveryOptions, SEQ_MAX};
use crate::replica::records::{decode, encode};
use crate::replica::sessions::{SubscriptionRecord, WillRecord};
use crate::signal::ConnectionFacts;

/// One unit of a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Item {
    /// Content that later items refer to. These items are numbered from 0 in order of appearance.
    Shared(Shared),
    Session(SessionItem),
    /// A QoS 2 Packet Identifier of an offline client that awaits PUBREL.
    Received {
        client: ByteString,
        packet_id: u16,
    },
    Subscription {
        client: ByteString,
        subscription: SubscriptionRecord,
    },
    /// A subscription that had not received all its retained messages yet.
    AwaitsRetained {
        client: ByteString,
        filter: ByteString,
    },
    /// The entries of one queue are adjacent and in order.
    Entry(EntryItem),
    Retained(Held),
    Will(WillItem),
    Channel(BackupChannel),
    /// The messages of one channel are in order.
    ChannelMessage {
        key: ChannelKey,
        message: Box<BackupMessage>,
    },
    /// An `Entry` of a session whose message is the `Shared::Entry` with this number. This and the
    /// next exist since cluster version 12.
    Linked {
        client: ByteString,
        seq: u64,
        was_sent: bool,
        number: u64,
        options: DeliveryOptions,
    },
    /// Stands for `messages` entries of a session, at this place among its others.
    Cursors {
        client: ByteString,
        cursors: Vec<CursorItem>,
        messages: u64,
    },
}

/// An item of a service. `Item::from` and `Item::as_service_item` convert it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceItem<'a> {
    /// A user, a role or a revoked certificate.
    AccessRecord {
        key: &'a str,
        text: &'a str,
    },
    MalformedAccessRecord,
    /// A ban as JSON.
    Ban(&'a str),
    /// A position in a KubeMQ store as JSON.
    Position(&'a str),
}

/// The parts of a backup, in the order in which they are restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Part {
    /// Read when another item refers to it.
    Shared = 0,
    /// Sessions and channels, without their messages.
    Owners = 1,
    /// Before the subscriptions, so that new messages queue behind the restored ones.
    SessionQueues = 2,
    Subscriptions = 3,
    /// After the subscriptions, because a shared subscription without members has no queue.
    OtherMessages = 4,
    /// Last, so that a Will reaches the restored subscribers and replaces a retained message.
    Wills = 5,
}

/// Content that is stored once for several messages.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Shared {
    Payload(Bytes),
    Message(Arc<Message>),
    /// Since cluster version 12.
    Entry(Box<BacklogEntry>),
}

/// A message, which is incomplete if it refers to shared content.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Held {
    pub message: Arc<Message>,
    /// The number of an [`Item::Shared`].
    pub shared: Option<u64>,
}

/// A persistent session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionItem {
    /// Facts of the last connection, with the client id.
    pub facts: Arc<ConnectionFacts>,
    pub session_expiry_interval_s: u32,
    /// `None` if the client was connected, or if the session never expires.
    pub expires_at_ms: Option<u64>,
}

/// The owner of a queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Owner {
    Session(ByteString),
    Group(GroupId),
}

/// A queued message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct EntryItem {
    pub owner: Owner,
    /// The position in the queue, which determines the Packet Identifier. 0 if it had none yet.
    pub seq: u64,
    /// The client may have received it already.
    pub was_sent: bool,
    pub qos: QoS,
    pub retain: bool,
    pub retained_origin: bool,
    pub subscription_ids: SubscriptionIds,
    /// See `QueueEntry::routing_ns`.
    #[serde(skip)]
    pub routing_ns: Option<u32>,
    /// `None` after PUBREC.
    pub message: Option<Held>,
}

/// A Will that has not been published.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WillItem {
    pub client: ByteString,
    pub will: WillRecord,
    /// `None` if the client was connected, so that the delay has not begun.
    pub due_at_ms: Option<u64>,
}

/// How many things of each kind a backup holds, or a restore has handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub sessions: u64,
    pub subscriptions: u64,
    pub queued_messages: u64,
    pub retained_messages: u64,
    pub wills: u64,
    pub channels: u64,
    pub channel_messages: u64,
}

impl Item {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes an item, and checks that a shard can apply it. The error describes the defect.
    pub fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let item: Self = decode(&[], bytes).map_err(|_| "it cannot be decoded")?;
        match &item {
            Self::Subscription { subscription, .. }
                if !topic_filter::is_valid(&subscription.filter.filter) =>
            {
                Err("its topic filter is invalid")
            }
            Self::Entry(entry) if entry.seq > SEQ_MAX / 2 => Err("its position is too large"),
            Self::Linked { seq, .. } if *seq > SEQ_MAX / 2 => Err("its position is too large"),
            Self::Received { packet_id: 0, .. } => Err("its packet identifier is 0"),
            Self::Shared(_)
            | Self::Session(_)
            | Self::Received { .. }
            | Self::Subscription { .. }
            | Self::AwaitsRetained { .. }
            | Self::Entry(_)
            | Self::Retained(_)
            | Self::Will(_)
            | Self::Channel(_)
            | Self::ChannelMessage { .. }
            | Self::Linked { .. }
            | Self::Cursors { .. } => Ok(item),
        }
    }

    pub fn part(&self) -> Part {
        match self {
            Self::Shared(_) => Part::Shared,
            Self::Session(_) | Self::Received { .. } | Self::Channel(_) => Part::Owners,
            Self::Entry(EntryItem {
                owner: Owner::Session(_),
                ..
            })
            | Self::Linked { .. }
            | Self::Cursors { .. } => Part::SessionQueues,
            Self::Subscription { .. } | Self::AwaitsRetained { .. } => Part::Subscriptions,
            Self::Entry(EntryItem {
                owner: Owner::Group(_),
                ..
            })
            | Self::Retained(_)
            | Self::ChannelMessage { .. } => Part::OtherMessages,
            Self::Will(_) => Part::Wills,
        }
    }

    /// The number of the shared content that the item refers to, or the highest of them.
    pub fn reference(&self) -> Option<u64> {
        match self {
            Self::Entry(entry) => entry.message.as_ref()?.shared,
            Self::Retained(held) => held.shared,
            Self::Shared(Shared::Entry(entry)) => entry.message.shared,
            Self::Linked { number, .. } => Some(*number),
            Self::Cursors { cursors, .. } => {
                cursors.iter().map(|it| it.end.saturating_sub(1)).max()
            }
            Self::Shared(Shared::Payload(_) | Shared::Message(_))
            | Self::Session(_)
            | Self::Received { .. }
            | Self::Subscription { .. }
            | Self::AwaitsRetained { .. }
            | Self::Will(_)
            | Self::Channel(_)
            | Self::ChannelMessage { .. } => None,
        }
    }
}

impl Shared {
    /// Completes a message that refers to this content.
    pub fn complete(&self, message: &Message) -> Arc<Message> {
        match self {
            Self::Payload(payload) => with_payload(message, payload.clone()),
            Self::Message(whole) => Arc::clone(whole),
            Self::Entry(entry) => Arc::clone(&entry.message.message),
        }
    }
}

/// Moves the times of a channel's message to a clock that is `by_ms` ahead.
pub fn shift_header(header: &mut Header, by_ms: i64) {
    for at_ms in [
        &mut header.at_ms,
        &mut header.expires_at_ms,
        &mut header.delayed_to_ms,
    ]
    .into_iter()
    .filter(|at_ms| **at_ms != 0)
    {
        *at_ms = shift(*at_ms, by_ms);
    }
}

impl Held {
    pub(crate) fn whole(message: Arc<Message>) -> Self {
        Self {
            message,
            shared: None,
        }
    }
}

impl Owner {
    /// The text whose hash selects the queue's shard.
    pub fn key(&self) -> ByteString {
        match self {
            Self::Session(client) => client.clone(),
            Self::Group(group) => group.full(),
        }
    }
}

impl Counts {
    pub fn total(&self) -> u64 {
        [
            self.sessions,
            self.subscriptions,
            self.queued_messages,
            self.retained_messages,
            self.wills,
            self.channels,
            self.channel_messages,
        ]
        .into_iter()
        .fold(0, u64::saturating_add)
    }

    pub fn count(&mut self, item: &Item) {
        match item {
            Item::Session(_) => self.sessions += 1,
            Item::Subscription { .. } => self.subscriptions += 1,
            Item::Entry(EntryItem { message: None, .. }) => {}
            Item::Entry(_) | Item::Linked { .. } => {
                self.queued_messages = self.queued_messages.saturating_add(1)
            }
            Item::Cursors { messages, .. } => {
                self.queued_messages = self.queued_messages.saturating_add(*messages)
            }
            Item::Retained(_) => self.retained_messages += 1,
            Item::Will(_) => self.wills += 1,
            Item::Channel(_) => self.channels += 1,
            Item::ChannelMessage { .. } => self.channel_messages += 1,
            Item::Shared(_) | Item::Received { .. } | Item::AwaitsRetained { .. } => {}
        }
    }
}
