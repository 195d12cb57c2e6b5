//! The output of `apply`: outcomes for the submitter, events for the local node, and outbox events
//! for the cluster.

use std::sync::Arc;

use bytestring::ByteString;

use super::channel::ChannelOutcome;
use super::ids::{ConnectionRef, Incarnation, NodeId};
use super::sessions::SubscriptionRecord;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{GroupId, Message, ReasonCode, SubscriptionFilter};
use crate::signal::removal::Removal;
use crate::signal::{ConnectionFacts, Lifecycle};

pub use super::outbox::OutboxEvent;
pub use super::records::Position;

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
    /// The number of entries that a purge, or the deletion of a session, has removed.
    Purged(usize),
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
    /// A queue has lost messages. The submitter of the command counts them, as for `Unheard`.
    /// `index` is that of the log entry.
    Removed {
        removal: Removal,
        index: u64,
        node: NodeId,
        incarnation: Incarnation,
    },
    /// A published message has replaced or deleted the retained message `former`.
    Retained {
        message: Arc<Message>,
        former: Option<Arc<Message>>,
        index: u64,
    },
    /// A shared subscription has begun or ceased to wait for members whose sessions belong to this
    /// shard.
    Waiting {
        group: GroupId,
        is_waiting: bool,
    },
    /// A Will waits for its check.
    WillDue,
}
