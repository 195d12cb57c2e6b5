//! The messages that actors post to each other, and their mailboxes.
//!
//! They are defined below `ServerContext`, so that it can hold the mailboxes without depending on
//! the actors.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytestring::ByteString;
use smallvec::SmallVec;
use tokio::sync::{Semaphore, oneshot};

use crate::mqtt::{Delivery, Message, QoS, ReasonCode, SubscriptionIds};
use crate::queue::dispatch::MemberKey;
use crate::replica::{ConnectionRef, ShardId};
use crate::signal::ConnectionFacts;

use super::inbox::{InboxPressure, Mailbox};
use super::packed_targets::{PackedTargets, TargetPacker};
use crate::actor::memory::buffers::byte_budget::ByteBudget;

/// A message to a client actor, from its hub or its queue.
#[derive(Debug)]
pub(crate) enum ClientItem {
    /// The in-memory queue has dropped a QoS 1 or 2 message. The connection ends, so that the client
    /// learns of the gap.
    Overflowed,
    Deliver(Box<Delivery>),
    /// The PUBREC for this entry was stored on an earlier connection.
    ResumeRelease {
        seq: u64,
    },
    Close {
        reason_code: ReasonCode,
        tell_shard: bool,
    },
    /// The client has been banned.
    Banned {
        reason: String,
    },
    /// Disconnect once all packets read so far are answered. The node is stopping, draining or
    /// rebalancing.
    Leave,
    /// Takeover flush: read everything the client has sent, then drop `done`.
    Settle {
        done: oneshot::Sender<()>,
    },
    Timeout,
    /// Resume reading.
    Read,
    /// Allows one small read while reads are paused, so that a PINGREQ gets through.
    Sip,
    /// Marks the end of a batch from the queue actor, which may then send the next one.
    HandMore,
}

impl ClientItem {
    /// Gives the actor a turn, in which it checks its permissions and its socket's buffers, and
    /// serves the admin service. An early timeout has no other effect.
    pub(crate) const RECHECK: Self = Self::Timeout;
}

/// The identity of a registered connection.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub shard: ShardId,
    pub persistent: bool,
    /// The session ends with the connection, and there is no will.
    pub leaves_nothing: bool,
    pub facts: Arc<ConnectionFacts>,
}

impl Identity {
    /// The client id.
    pub(crate) fn client(&self) -> &ByteString {
        &self.facts.client_id
    }
}

pub(crate) type ClientMailbox = Mailbox<ClientItem>;

/// Posts items to a hub, and tracks the pressure on its inbox.
pub struct HubMailbox {
    pub(crate) mailbox: Mailbox<HubItem>,
    pub(crate) pressure: Arc<InboxPressure>,
    pub(crate) bytes: Arc<ByteBudget>,
    pub(crate) packer: TargetPacker,
    /// Permits for the peers' requests for a reading that wait for this hub.
    pub(crate) peer_probes: Arc<Semaphore>,
}

impl HubMailbox {
    pub fn post(&self, item: HubItem) {
        self.bytes.add(item.message_bytes());
        self.pressure.post(&self.mailbox, item);
    }

    /// Posts a `HubItem::Packed`.
    pub(crate) fn post_packed(&self, message: Arc<Message>, targets: PackedTargets) {
        self.post(HubItem::Packed { message, targets });
    }

    /// Posts entries of a shared subscription for one connection, which gets them in one turn.
    pub(crate) fn dispatch(
        &self,
        connection: u64,
        deliveries: impl Iterator<Item = Box<Delivery>>,
    ) {
        let items = deliveries.map(|delivery| HubItem::Dispatch {
            connection,
            delivery,
        });
        self.pressure.post_all(
            &self.mailbox,
            items.inspect(|item| self.bytes.add(item.message_bytes())),
        );
    }

    /// The number of waiting items.
    pub(crate) fn pending(&self) -> usize {
        self.mailbox.len()
    }
}

/// One local receiver of a fan-out.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LocalTarget {
    pub connection: u64,
    pub qos: QoS,
    pub retain: bool,
    pub subscription_ids: SubscriptionIds,
}

/// A message's receivers on one arbiter. Most messages have one.
pub type LocalTargets = SmallVec<LocalTarget, 1>;

/// A message to a hub.
#[derive(Debug)]
pub enum HubItem {
    /// One message for several connections of this arbiter.
    Publish {
        message: Arc<Message>,
        targets: LocalTargets,
    },
    /// Like `Publish`, with the targets of a large fan-out in less memory.
    Packed {
        message: Arc<Message>,
        targets: PackedTargets,
    },
    /// `seen` is dropped once the connection's queue has handled all earlier items and recorded how
    /// full it is.
    Barrier {
        connection: u64,
        seen: oneshot::Sender<()>,
    },
    /// One delivery for one connection, through its queue.
    Enqueue {
        connection: u64,
        delivery: Box<Delivery>,
    },
    /// An entry of a shared subscription, sent directly to the chosen connection.
    Dispatch {
        connection: u64,
        delivery: Box<Delivery>,
    },
    /// The connection's replicated queue has new entries.
    Queued { connection: u64 },
    /// A snapshot replaced the shard's replica. Connections that lost their session are closed, and
    /// the others check their queues.
    Reconcile { shard: ShardId },
    /// Takeover flush: the connection reads everything its client has sent, then drops `done`.
    Settle {
        connection: u64,
        done: oneshot::Sender<()>,
    },
    /// The shard ended the connection.
    Close {
        connection: u64,
        reason_code: ReasonCode,
    },
    /// These connections have missed a QoS 1 or 2 message. See `ClientItem::Overflowed`.
    Overflowed { connections: Vec<u64> },
    /// The connection's client has been banned.
    Banned { connection: u64, reason: String },
    /// Close all connections at once: the incarnation has ended, or there is no time left to drain.
    CloseAll {
        reason_code: ReasonCode,
        tell_shard: bool,
    },
    /// Drain up to `count` connections, and only registered ones if `registered` is set. `drained`
    /// counts the drained connections of all hubs, up to `max`.
    Drain {
        count: usize,
        registered: bool,
        drained: Arc<AtomicU64>,
        max: u64,
    },
}

impl HubItem {
    /// The size of the message that the item keeps in memory, if any, with the deliveries of its
    /// fan-out.
    pub(crate) fn message_bytes(&self) -> usize {
        match self {
            Self::Publish { message, targets } => {
                let each = size_of::<LocalTarget>() + size_of::<Delivery>();
                message.memory_bytes() + targets.len().saturating_sub(1) * each
            }
            Self::Packed { message, targets } => message.memory_bytes() + targets.size_bytes(),
            Self::Enqueue { delivery, .. } | Self::Dispatch { delivery, .. } => {
                delivery.message.memory_bytes()
            }
            _ => 0,
        }
    }
}

/// The settings that a registered connection's queue actor starts with.
#[derive(Debug, Clone)]
pub(crate) struct Grant {
    pub facts: Arc<ConnectionFacts>,
    pub connection: ConnectionRef,
    pub shard: ShardId,
    /// The replicated queue may hold messages: the session is persistent, or was until this
    /// connection resumed it.
    pub may_have_entries: bool,
    /// The most QoS 1 and 2 messages in flight.
    pub window: u16,
}

impl Grant {
    pub(crate) fn client(&self) -> &ByteString {
        &self.facts.client_id
    }
}

pub type ConsumerMailbox = Mailbox<ConsumerItem>;

/// A message to an outbox consumer.
#[derive(Debug, Clone, Copy)]
pub enum ConsumerItem {
    /// An outbox has new events.
    Look,
    Leads(bool),
}

pub(crate) type GroupMailbox = Mailbox<GroupItem>;

/// A message to a dispatcher.
#[derive(Debug)]
pub(crate) enum GroupItem {
    /// The queue, the members or the leadership changed.
    Look,
    /// Members have finished these entries.
    Done(Vec<u64>),
    /// A member refused an entry, usually because its window is full.
    Refused {
        seq: u64,
        member: MemberKey,
    },
    /// An operator purges the entries before `before_seq`. `reply` gets their number.
    Purge {
        before_seq: u64,
        reply: oneshot::Sender<usize>,
    },
    Stop,
}
