//! The content of `Command::Restore`, which adds parts of a backup to a shard.

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::{GroupId, Message};
use crate::replica::queues::{DeliveryOptions, QueueEntry};
use crate::replica::sessions::{SubscriptionRecord, WillRecord};
use crate::signal::ConnectionFacts;

/// The content of `Command::Restore`. The order of variants and fields is part of the data format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// The limit for queues that this command creates.
    pub queue_limit: u32,
    pub discard_oldest: bool,
    pub steps: Vec<Step>,
}

/// One change. Steps for a session are ignored unless it exists and is persistent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Step {
    /// Creates an offline session, unless the client has one.
    Session {
        facts: Arc<ConnectionFacts>,
        session_expiry_interval_s: u32,
        expires_in_ms: Option<u64>,
    },
    /// Stores a QoS 2 Packet Identifier, if the client is offline.
    Received { client: ByteString, packet_id: u16 },
    /// Adds a subscription, unless the session has one with that filter.
    Subscription {
        client: ByteString,
        subscription: SubscriptionRecord,
    },
    /// Makes a subscription receive its retained messages.
    AwaitsRetained {
        client: ByteString,
        filter: ByteString,
    },
    /// Appends to a session's queue. The entry keeps its `seq`, and so its Packet Identifier, if
    /// the client is offline and the queue has not passed that position.
    Entry {
        client: ByteString,
        entry: QueueEntry,
        was_sent: bool,
    },
    /// Appends to a shared subscription's queue.
    GroupEntry {
        group: GroupId,
        message: Arc<Message>,
    },
    /// Retains a message, unless its topic has one that is as new.
    Retained(Arc<Message>),
    /// Schedules the Will of an offline session, or publishes it if there is no session.
    Will {
        client: ByteString,
        will: WillRecord,
        due_in_ms: u64,
    },
    /// Appends to the queues of sessions that had the message in a backlog of this filter. They
    /// share it again if they can. It exists since cluster version 12.
    Broadcast {
        message: Arc<Message>,
        filter: ByteString,
        receivers: Vec<(ByteString, DeliveryOptions)>,
    },
}

impl Restore {
    /// A `queue_limit` that marks the queues of `Step::GroupEntry` as waiting for a member. The
    /// next message that is published to such a queue replaces the limit, and so ends the wait. The
    /// value is part of the data format.
    pub const WAITING_LIMIT: u32 = crate::replica::queues::Groups::WAITING_LIMIT;

    /// The approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        self.steps.iter().map(Step::size_bytes).sum()
    }

    pub(super) fn has_broadcast(&self) -> bool {
        (self.steps.iter()).any(|step| matches!(step, Step::Broadcast { .. }))
    }

    /// See `large_payload::messages_mut`. A Will is small, and is stamped when it is due.
    pub(crate) fn messages_mut(&mut self) -> Vec<&mut Arc<Message>> {
        self.steps
            .iter_mut()
            .filter_map(Step::message_mut)
            .collect()
    }
}

impl Step {
    fn message_mut(&mut self) -> Option<&mut Arc<Message>> {
        match self {
            Self::Entry { entry, .. } => entry.message.as_mut(),
            Self::GroupEntry { message, .. }
            | Self::Broadcast { message, .. }
            | Self::Retained(message) => Some(message),
            Self::Session { .. }
            | Self::Received { .. }
            | Self::Subscription { .. }
            | Self::AwaitsRetained { .. }
            | Self::Will { .. } => None,
        }
    }

    /// The approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        const FIXED: usize = 64;
        FIXED
            + match self {
                Self::Session { facts, .. } => {
                    facts.client_id.len()
                        + facts.username.as_ref().map_or(0, |name| name.len())
                        + 256
                }
                Self::Received { client, .. } => client.len(),
                Self::Subscription {
                    client,
                    subscription,
                } => client.len() + subscription.filter.full().len(),
                Self::AwaitsRetained { client, filter } => client.len() + filter.len(),
                Self::Entry { client, entry, .. } => client.len() + entry.size_bytes(),
                Self::GroupEntry { group, message } => {
                    group.share.len() + group.filter.len() + message.size_bytes()
                }
                Self::Broadcast {
                    message,
                    filter,
                    receivers,
                } => {
                    let names = receivers.iter().map(|(client, _)| FIXED + client.len());
                    message.size_bytes() + filter.len() + names.sum::<usize>()
                }
                Self::Retained(message) => message.size_bytes(),
                Self::Will { client, will, .. } => client.len() + will.message.size_bytes(),
            }
    }
}
