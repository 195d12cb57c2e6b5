//! The commands of a shard's state machine. The order of variants and fields is part of the disk
//! and wire format.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use self::restore::{Restore, Step};
use crate::mqtt::packet::PacketId;
use crate::mqtt::{GroupId, Message, QoS, SubscriptionFilter, SubscriptionIds, UserProperties};
use crate::replica::access::AccessCommand;
use crate::replica::channel::ChannelCommand;
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId, ShardId};
use crate::replica::queues::{IN_FLIGHT_MAX, StoredLimits};
use crate::replica::records::Position;
use crate::replica::retained::cursor::RetainedPage;
use crate::replica::sessions::ConsumerCommand;
use crate::replica::since;
use crate::signal::{ConnectionFacts, Initiator};

mod carrier;
#[cfg(test)]
mod carrier_test;
mod extension;
mod identity;
pub(super) mod restore;
mod targets;

pub use crate::replica::queues::QueueStep;
pub use crate::replica::sessions::{SubscriptionRecord, WillRecord};
pub(super) use carrier::{Operation, carries_node_condition};
pub use extension::{CommandOption, Extension};
pub use identity::{Identity, Subject};
pub use targets::{DroppedTargets, RoutingOptions, Target, Targets};

/// One Raft entry: the commands that arrived while the previous entry was in flight.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    /// The shard's time in ms, as the leader knows it (see `time`). An earlier time than that of
    /// the previous entry is ignored.
    pub at_ms: u64,
    pub batches: Vec<Batch>,
}

/// Commands of one node, in submission order.
///
/// The state machine applies command `n` of an incarnation only directly after `n - 1`. It ignores
/// a resend, and it ignores a gap, which the submitter fills by resending. So each command is
/// applied exactly once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// Sequence number of the first command; the first of an incarnation is 1.
    pub first_seq: u64,
    pub commands: Arc<Vec<Command>>,
    /// A crash of the submitting process may undo the commands. They concern its connections and
    /// their non-persistent sessions, or retain QoS 0 messages. This flag is not replicated.
    #[serde(skip)]
    pub is_volatile: bool,
}

/// One change to a shard's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// A client connects. Outcome: `Connected` or `Refused`.
    Connect(Arc<ConnectCommand>),
    /// A connection ended; ignored if `connection` is not the session's current one.
    Disconnect {
        client: ByteString,
        connection: ConnectionRef,
        initiator: Initiator,
        /// With `Initiator::Unspecified`, events omit it. Server shutting down then says that
        /// the node is stopping or draining.
        reason_code: Option<u8>,
        /// Whether the Will is to be published (after its delay).
        will: bool,
        /// Seconds; `None` keeps the value from CONNECT.
        session_expiry_interval_s: Option<u32>,
        /// Highest `seq` of the queue handed to the client: entries up to it are resent with DUP.
        sent_seq: u64,
    },
    /// An incarnation of a node is dead: all its connections end (UNSPECIFIED, no reason code), in
    /// client id order. Later commands of it, and of older incarnations of the node, are ignored.
    NodeDown {
        node: NodeId,
        incarnation: Incarnation,
    },
    /// Outcome: `Subscribed` with, for each, whether the subscription existed before.
    Subscribe {
        client: ByteString,
        connection: ConnectionRef,
        subscriptions: Vec<SubscriptionRecord>,
    },
    /// Outcome: `Unsubscribed`.
    Unsubscribe {
        client: ByteString,
        connection: ConnectionRef,
        filters: Vec<SubscriptionFilter>,
    },
    /// Queues one message for sessions and shared subscriptions of this shard. Outcome: `Done`,
    /// or `Refused` if a full queue rejects it (`StoredLimits::reject`). The others still get it.
    Enqueue {
        message: Arc<Message>,
        targets: Targets,
    },
    /// A QoS 2 PUBLISH from a persistent session. Stores the Packet Identifier and, unless it is a
    /// resend, appends the message to the outbox for all shards. `dead` means that the publisher's
    /// node found no subscription. Outcome: `Received { duplicate }`.
    Receive {
        client: ByteString,
        connection: ConnectionRef,
        packet_id: PacketId,
        message: Arc<Message>,
        dead: bool,
    },
    /// PUBREL: forgets the identifier. Outcome: `Done`.
    Release {
        client: ByteString,
        connection: ConnectionRef,
        packet_id: PacketId,
    },
    /// Advances deliveries from the session's queue; ignored if `connection` is not the current
    /// one. Outcome: `Done`.
    Acknowledge {
        client: ByteString,
        connection: ConnectionRef,
        steps: Vec<(u64, QueueStep)>,
    },
    /// Advances deliveries from a shared subscription's queue. Its dispatcher proposes this.
    /// Outcome: `Done`.
    AcknowledgeShared {
        group: GroupId,
        steps: Vec<(u64, QueueStep)>,
    },
    /// Moves QoS 2 entries of a shared queue through the outbox into the chosen members' own
    /// queues, exactly once. A delivery then completes with the member it began with
    /// [MQTT-4.8.2-4]. Outcome: `Done`.
    AssignShared {
        group: GroupId,
        assignments: Vec<Assignment>,
    },
    /// Removes the queue of a shared subscription that has no members left. Ignored if `next_seq`
    /// has changed, because only a new member can cause further entries. Outcome: `Done`.
    RemoveGroup { group: GroupId, next_seq: u64 },
    /// Stores a retained message; an empty payload removes it [MQTT-3.3.1-6]. The submitter checks
    /// the limits. Outcome: `Done`, or `Refused` if a newer connection of its publisher has claimed
    /// the client id.
    Retain { message: Arc<Message> },
    /// Consumes the events after `from`, up to `to`, of a shard's outbox, and queues those that
    /// match here. The source may be this shard. Outcome: `Done`, or `Stale` if `from` is not the
    /// stored position, so no event is consumed twice.
    Take(Box<TakeCommand>),
    /// Removes the outbox events up to `through`, which all shards have consumed. Outcome: `Done`.
    TrimOutbox { through: Position },
    /// Handles up to `limit` items that are due at the proposal's time: expired messages, expired
    /// sessions and delayed Wills. Outcome: `Done`.
    Expire { limit: u32 },
    /// Ends a session at once: a connected client is disconnected with `reason_code`. Outcome:
    /// `Done`.
    RemoveSession {
        client: ByteString,
        reason_code: u8,
        will: bool,
    },
    /// Ends a connection, keeps the session. Outcome: `Done`.
    Kick {
        client: ByteString,
        reason_code: u8,
        will: bool,
    },
    /// The next part of a large payload. `Whole` follows the last part. Outcome: `Done`.
    Part(PartCommand),
    /// Applies `command` with the uploaded payload. `cut` holds the indices of the messages that
    /// get it (see `large_payload`). Outcome: that of `command`.
    Whole { command: Box<Self>, cut: Vec<u32> },
    /// Replaces the shared subscriptions that a node declares in this shard. Outcome: `Done`.
    Declare(DeclareCommand),
    /// Like `AssignShared`, but the events name the shared subscription, so that unsent messages
    /// can return to it. Outcome: `Done`.
    AssignSharedFrom {
        group: GroupId,
        assignments: Vec<Assignment>,
    },
    /// `Connect` for a client whose send window is not `IN_FLIGHT_MAX`. Outcome: that of
    /// `Connect`.
    ConnectWithin {
        connect: Arc<ConnectCommand>,
        window: u16,
    },
    /// Sets a shared queue's prefetch window: reserves the entries up to `through` for its
    /// dispatcher, including entries not yet queued. The shard does not expire or discard reserved
    /// entries. Ignored unless `from` is the current end of the window, so a former leader's
    /// request has no effect. Outcome: `Done`.
    LendShared {
        group: GroupId,
        from: u64,
        through: u64,
    },
    /// Wraps a `Connect`, `ConnectWithin` or `Disconnect` whose lifecycle events have no
    /// subscribers. The events bypass the outbox and are emitted only to be counted. Outcome: that
    /// of the wrapped command.
    Unheard(Box<Self>),
    /// Stores the shard's time minus the submitter's wall clock, so that the node can tell the
    /// shard's time after a restart (see `time`). Outcome: `Done`.
    ClockSkew { skew_ms: i64 },
    /// Replaces the limits of the shard's queues. Outcome: `Done`.
    SetLimits(StoredLimits),
    /// `Expire` while reports of expired messages have no subscribers. The messages are only
    /// counted, so their payloads are not read. Outcome: `Done`.
    ExpireUnheard { limit: u32 },
    /// Queues retained messages for a session's new subscriptions, and stores where the next page
    /// begins. Outcome: `Done`, or `Refused` if the connection is not the session's current one.
    QueueRetained(Box<RetainedPage>),
    /// Changes a durable consumer. Outcome: `Done` or `Stale`.
    Consumer(Box<ConsumerCommand>),
    /// Changes a KubeMQ channel. Outcome: `Channel`.
    Channel(Box<ChannelCommand>),
    /// Adds parts of a backup. Outcome: `Done`.
    Restore(Box<Restore>),
    /// Like `Extension::Purge`, for a session's queue. Outcome: `Done`.
    Discard { client: ByteString, seqs: Vec<u64> },
}

/// The content of `Command::Declare`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclareCommand {
    pub node: NodeId,
    pub groups: Vec<GroupId>,
    /// The limit for queues that this command creates.
    pub queue_limit: u32,
    pub discard_oldest: bool,
}

/// The content of `Command::Part`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartCommand {
    /// Total length of the payload; 0 cancels the submitter's upload.
    pub bytes_total: u64,
    /// Offset of this part; 0 starts a new upload.
    pub offset: u64,
    /// All parts except the last have the same length.
    pub bytes: Bytes,
}

impl Command {
    /// A command that changes nothing, at any cluster version. When it has its outcome, the local
    /// replica has applied everything that was committed before it.
    pub fn no_op() -> Self {
        Self::TrimOutbox {
            through: Position::default(),
        }
    }

    /// Whether the command is known to do no harm if it is applied twice. This covers the commands
    /// of a restore.
    pub fn is_idempotent(&self) -> bool {
        let adds_message = |step: &Step| {
            matches!(
                step,
                Step::Entry { .. } | Step::GroupEntry { .. } | Step::Will { .. }
            )
        };
        if let Self::Restore(restore) = self {
            !restore.steps.iter().any(adds_message)
        } else if let Self::Consumer(command) = self {
            matches!(
                command.operation(),
                Operation::Access(AccessCommand::Insert(_))
            )
        } else {
            matches!(self, Self::TrimOutbox { .. })
        }
    }

    /// The cluster version that this command requires. Every member decodes it, so it must not be
    /// proposed earlier.
    pub fn since(&self) -> u16 {
        if let Self::Channel(carrier) = self
            && let Some(extension) = carrier.extension()
        {
            return extension.since();
        }
        since::BASELINE
    }

    /// Builds the connect command for a client with send window `window`. A window beyond `u16` is
    /// taken to be `IN_FLIGHT_MAX`.
    pub fn connect_within(connect: impl Into<Arc<ConnectCommand>>, window: usize) -> Self {
        let connect = connect.into();
        match u16::try_from(window) {
            Ok(window) if usize::from(window) != IN_FLIGHT_MAX => {
                Self::ConnectWithin { connect, window }
            }
            _ => Self::Connect(connect),
        }
    }

    /// Whether the command's lifecycle events bypass the outbox.
    pub fn bypasses_outbox(&self) -> bool {
        matches!(self, Self::Unheard(_))
    }

    /// The command without its `Unheard` wrapper.
    fn plain(&self) -> &Self {
        if let Self::Unheard(command) = self {
            command
        } else {
            self
        }
    }

    /// The content of a connect command.
    pub fn connecting(&self) -> Option<&ConnectCommand> {
        if let Self::Connect(connect) | Self::ConnectWithin { connect, .. } = self.plain() {
            Some(connect)
        } else {
            None
        }
    }

    /// Whether this is a `Disconnect`, wrapped or not.
    pub fn is_end(&self) -> bool {
        matches!(self.plain(), Self::Disconnect { .. })
    }

    /// Whether every serving node must apply the command before the client is acknowledged, so that
    /// a later publish or subscribe on any node sees its effect.
    pub fn is_acknowledged_as_effective(&self) -> bool {
        match self {
            Self::Subscribe { .. }
            | Self::Unsubscribe { .. }
            | Self::Declare(_)
            | Self::Restore(_) => true,
            Self::Consumer(command) => command.is_acknowledged_as_effective(),
            Self::Channel(_) => self
                .wrapped()
                .is_some_and(|command| command.is_acknowledged_as_effective()),
            // Clean Start removes the previous session's subscriptions.
            Self::Connect(connect) | Self::ConnectWithin { connect, .. } => connect.clean_start,
            Self::Retain { message } => message.qos != QoS::AtMostOnce,
            Self::Receive { message, .. } => message.retain,
            Self::Whole { command, .. } | Self::Unheard(command) => {
                command.is_acknowledged_as_effective()
            }
            Self::Part(_)
            | Self::Disconnect { .. }
            | Self::NodeDown { .. }
            | Self::Enqueue { .. }
            | Self::QueueRetained(_)
            | Self::Release { .. }
            | Self::Acknowledge { .. }
            | Self::AcknowledgeShared { .. }
            | Self::AssignShared { .. }
            | Self::AssignSharedFrom { .. }
            | Self::LendShared { .. }
            | Self::Discard { .. }
            | Self::RemoveGroup { .. }
            | Self::Take(_)
            | Self::TrimOutbox { .. }
            | Self::Expire { .. }
            | Self::RemoveSession { .. }
            | Self::ClockSkew { .. }
            | Self::SetLimits(_)
            | Self::ExpireUnheard { .. }
            | Self::Kick { .. } => false,
        }
    }
}

impl From<ChannelCommand> for Command {
    fn from(command: ChannelCommand) -> Self {
        Self::Channel(Box::new(command))
    }
}

/// The content of `Command::Connect`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConnectCommand {
    pub connection: ConnectionRef,
    pub clean_start: bool,
    pub session_expiry_interval_s: u32,
    pub will: Option<WillRecord>,
    pub facts: Arc<ConnectionFacts>,
    pub user_properties: UserProperties,
    /// Limit of queued QoS 1/2 messages, stored with the session.
    pub queue_limit: u32,
    pub discard_oldest: bool,
    /// Whether lifecycle events are wanted (the add-on is on).
    pub lifecycle: bool,
    pub take_over: TakeOver,
}

/// Which connection of the session a new one may take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TakeOver {
    /// Only this connection, whose takeover flush is done, or none. If the session has another, the
    /// outcome is `Occupied` and nothing changes.
    Settled(Option<ConnectionRef>),
    Any,
    /// Only this connection, whose node did not respond. It is reported as lost (UNSPECIFIED, no
    /// reason code), because its client cannot have been sent a DISCONNECT. If the session has
    /// another, the outcome is `Occupied` and nothing changes.
    Lost(ConnectionRef),
}

impl TakeOver {
    /// Whether it may take over this connection.
    pub(super) fn allows(self, present: ConnectionRef) -> bool {
        match self {
            Self::Settled(settled) => settled == Some(present),
            Self::Any => true,
            Self::Lost(lost) => lost == present,
        }
    }
}

/// The assignment of a shared queue's entry to one member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    pub seq: u64,
    pub client: ByteString,
    /// RETAIN as it will be sent.
    pub retain: bool,
    pub subscription_ids: SubscriptionIds,
}

/// The content of `Command::Take`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TakeCommand {
    pub source: ShardId,
    /// The position up to which this shard has already consumed.
    pub from: Position,
    pub to: Position,
    /// Messages with receivers in this shard, in outbox order.
    pub enqueue: Vec<(Arc<Message>, Targets)>,
    /// Messages with RETAIN whose topic this shard owns.
    pub retain: Vec<Arc<Message>>,
    /// Messages for this shard's own outbox: add-on messages about events that had no subscriber.
    /// Only the source shard sets this, so each is published once.
    pub republish: Vec<Arc<Message>>,
}
