//! The output of `apply`: outcomes for the submitter, events for the local node, and outbox events
//! for the cluster.

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::channel::ChannelOutcome;
use super::command::SubscriptionRecord;
use super::ids::{ConnectionRef, Incarnation, NodeId};
use crate::mqtt::packet::PacketId;
use crate::mqtt::{GroupId, Message, ReasonCode, SubscriptionFilter, SubscriptionIds};
use crate::signal::{ConnectionFacts, Dropped, Expired, Lifecycle};

/// A position in a shard's outbox. The start is (0, 0), and the first event of a log entry has
/// ordinal 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, Default)]
pub struct Position {
    pub index: u64,
    pub ordinal: u32,
}

/// The result of one command, at the node that submitted it.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Done,
    Connected(Box<ConnectOutcome>),
    /// Not done: the session has a connection that the submitter does not know of.
    Occupied(ConnectionRef),
    /// Not done: the `Take` does not start at the stored position, because another leader's `Take`
    /// came first.
    Stale,
    /// Not done, with the code for the client.
    Refused(ReasonCode),
    /// For each subscription whether it existed before.
    Subscribed(Vec<bool>),
    /// For each filter whether it existed.
    Unsubscribed(Vec<bool>),
    Received {
        duplicate: bool,
    },
    Channel(ChannelOutcome),
}

/// The result of a successful connect command.
#[derive(Debug, Clone, PartialEq)]
pub struct ConnectOutcome {
    pub session_present: bool,
    pub received_packet_ids: Vec<PacketId>,
}

/// One command's outcome, addressed to its submitter.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub seq: u64,
    /// Index of the log entry that applied the command.
    pub index: u64,
    pub outcome: Outcome,
}

/// What `apply` returns.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Applied {
    pub answers: Vec<Answer>,
    pub events: Vec<Event>,
}

/// A change that every node observes on its own replica, in log order.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A client connected to a new or resumed session. Exactly one `Disconnected` or
    /// `SessionRemoved` follows, even after a takeover. `persistent` means that the session
    /// outlives the connection.
    Connected {
        client: ByteString,
        connection: ConnectionRef,
        persistent: bool,
        /// Whether this connection took over another. A connection lost with its node does not
        /// count.
        took_over: bool,
        facts: Arc<ConnectionFacts>,
        /// By the shard's clock, ms since the epoch.
        at_ms: u64,
    },
    /// The session's connection ended but the session stays.
    Disconnected {
        client: ByteString,
        connection: ConnectionRef,
    },
    /// The shard ended this connection. Its node closes it with the given code and submits no
    /// `Disconnect`.
    Close {
        client: ByteString,
        connection: ConnectionRef,
        reason_code: ReasonCode,
    },
    /// The session is gone with its subscriptions and queue.
    SessionRemoved {
        client: ByteString,
        /// The expiry time in ms since the epoch, if the session was removed because it expired.
        expired_at_ms: Option<u64>,
    },
    Subscribed {
        client: ByteString,
        subscription: SubscriptionRecord,
    },
    Unsubscribed {
        client: ByteString,
        filter: SubscriptionFilter,
    },
    /// The session's queue has new entries, or more of them may be sent.
    Queued {
        client: ByteString,
    },
    /// The shared subscription's queue has new entries.
    GroupQueued {
        group: GroupId,
    },
    GroupRemoved {
        group: GroupId,
    },
    /// A shared subscription got its first declaring node, or lost its last.
    GroupDeclared {
        group: GroupId,
        declared: bool,
    },
    /// A lifecycle event without subscribers, which bypasses the outbox. The command's submitter
    /// counts it. The leader could not, because zero or two nodes may consider themselves leader
    /// when an entry is applied.
    Unheard {
        lifecycle: Lifecycle,
        node: NodeId,
        incarnation: Incarnation,
    },
    /// An entry was added to the outbox.
    Outbox {
        position: Position,
        event: Arc<OutboxEvent>,
    },
}

/// An event that every shard consumes exactly once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OutboxEvent {
    Lifecycle(Lifecycle),
    Dropped(Dropped),
    Expired(Expired),
    /// A QoS 2 message of a shared subscription for the member that was chosen.
    Assigned {
        client: ByteString,
        message: Arc<Message>,
        retain: bool,
        subscription_ids: SubscriptionIds,
    },
    /// A message that the shard publishes: a due Will, a received QoS 2 message, or an add-on
    /// message. `dead_known` means that the check for subscribers, and any dead-message signal, is
    /// already done.
    Publish {
        message: Arc<Message>,
        dead_known: bool,
    },
    /// A message that was assigned to a member but never sent. It returns to the shared
    /// subscription's queue.
    Returned {
        group: GroupId,
        message: Arc<Message>,
    },
    /// `Assigned` with the shared subscription it comes from; since version 3.
    AssignedFrom {
        client: ByteString,
        group: GroupId,
        message: Arc<Message>,
        retain: bool,
        subscription_ids: SubscriptionIds,
    },
    /// An expired message without its content, which is only counted; since version 5.
    ExpiredUnheard(Expired),
}

impl OutboxEvent {
    /// Whether this event publishes a Will. Wills are the only client messages that were not yet
    /// checked for subscribers.
    pub fn is_will(&self) -> bool {
        matches!(self, Self::Publish { message, dead_known: false } if message.publisher().is_some())
    }

    /// Bytes of its message; 0 where there is none.
    pub fn size_bytes(&self) -> usize {
        super::large_payload::message_of_event(self).map_or(0, |message| message.size_bytes())
    }
}
