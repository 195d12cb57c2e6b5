//! The commands of a shard's state machine. In the types that derive their encoding, the order of
//! variants and fields is part of the disk and wire format.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use self::restore::Restore;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{GroupId, Message, SubscriptionFilter, SubscriptionIds, UserProperties};
use crate::replica::access::AccessCommand;
use crate::replica::channel::ChannelCommand;
use crate::replica::format::EncodedCommand;
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId, PartKey, ShardId};
use crate::replica::queues::{Held, StoredLimits};
use crate::replica::records::{PayloadDigest, Position, QueueOwner};
use crate::replica::retained::UnconfirmedValue;
use crate::replica::retained::cursor::RetainedPage;
use crate::replica::sessions::{Checkpoint, ConsumerCommand};
use crate::signal::namespace::Annotation;
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::shortage::Shortage;
use crate::signal::{ConnectionFacts, Initiator};

mod identity;
mod methods;
pub(super) mod restore;
mod targets;

pub use crate::replica::queues::QueueStep;
pub use crate::replica::sessions::{SubscriptionRecord, WillRecord};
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

/// One change to a shard's state. The outcome is `Done` unless a variant names another.
///
/// `format::command` gives each variant its number, and the order of its fields. Every command takes
/// the memory of the largest, so a rare one boxes its large fields.
///
/// The fields `epoch` and `connected_at_ms` are the guards of cluster version 8. They have no effect
/// in a command that carries an `Identity`.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    // Connections and sessions
    /// A client connects. Outcome: `Connected` or `Refused`.
    Connect(Arc<ConnectCommand>),
    /// `Connect` for a client whose send window is not `IN_FLIGHT_MAX`. Outcome: that of
    /// `Connect`.
    ConnectWithin {
        connect: Arc<ConnectCommand>,
        window: u16,
    },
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
    /// Ends a connection, keeps the session.
    Kick {
        client: ByteString,
        reason_code: u8,
        will: bool,
    },
    /// Ends a session at once: a connected client is disconnected with `reason_code`.
    RemoveSession {
        client: ByteString,
        reason_code: u8,
        will: bool,
    },
    /// Deletes a session if it is offline, and its last connection began at this time. A Will that
    /// waits for its delay is published.
    RemoveAbandoned {
        client: ByteString,
        connected_at_ms: u64,
    },
    /// An incarnation of a node is dead: all its connections end (UNSPECIFIED, no reason code), in
    /// client id order. Later commands of it, and of older incarnations of the node, are ignored.
    NodeDown {
        node: NodeId,
        incarnation: Incarnation,
    },
    /// Like `NodeDown`, but ends only the connections of these clients. A client that has
    /// connected elsewhere meanwhile is skipped.
    EndLost {
        node: NodeId,
        incarnation: Incarnation,
        clients: Vec<ByteString>,
    },
    /// Starts again, after an outage, the waits for members and the deadlines of the sessions whose
    /// connections ended with their node.
    RestartDeadlines,

    // Wills
    /// Discards a Will that waits for its delay, if it is from the connection that began at this
    /// time.
    CancelWill {
        client: ByteString,
        connected_at_ms: u64,
    },
    /// Sets whether a due Will waits for `DecideWills` even if its connection has no recorded login.
    CheckAllWills(bool),
    /// Publishes (true) or discards due Wills. Only the first decision about a Will counts.
    DecideWills(Vec<(Position, bool)>),
    /// Replaces `ConnectionFacts::login`, if this is the session's connection.
    RecordLogin {
        client: ByteString,
        connection: ConnectionRef,
        login: ByteString,
    },

    // Subscriptions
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

    // Published messages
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
    /// PUBREL: forgets the identifier.
    Release {
        client: ByteString,
        connection: ConnectionRef,
        packet_id: PacketId,
    },

    // Queues
    /// Advances deliveries from the session's queue; ignored if `connection` is not the current
    /// one.
    Acknowledge {
        client: ByteString,
        connection: ConnectionRef,
        steps: Vec<(u64, QueueStep)>,
    },
    /// Sets how many entries at the head of a session's queue its current connection may have been
    /// sent.
    SetWindow {
        client: ByteString,
        connection: ConnectionRef,
        window: u16,
    },
    /// Drops and reports entries that the session's current connection may not read.
    Withhold {
        client: ByteString,
        connection: ConnectionRef,
        seqs: Vec<u64>,
    },
    /// Drops and reports an entry that a client has refused. It is in the queue of `group`, or else
    /// in that of the session whose current connection this is.
    DropRefused {
        client: ByteString,
        connection: ConnectionRef,
        group: Option<Box<GroupId>>,
        seq: u64,
        refusal: Box<DeliveryRefusal>,
    },
    /// Removes and counts entries on an operator's request, except those that may be in flight.
    Purge { owner: QueueOwner, seqs: Vec<u64> },
    /// Like `Purge`, for a session's queue.
    Discard { client: ByteString, seqs: Vec<u64> },
    /// Removes queued messages that no node can read, whatever their delivery state, and counts
    /// them. It reads nothing from disk, and skips messages that are gone.
    ///
    /// It removes nothing unless the queue has this epoch, because a new queue can use the same
    /// sequence numbers again. A session's epoch is the time of its last connect. A shared
    /// subscription gets one from its first such command.
    DiscardDamaged {
        owner: Box<QueueOwner>,
        epoch: Option<u64>,
        seqs: Vec<u64>,
    },
    /// Drops and reports a part of what a queue holds beyond its limit in messages. From cluster
    /// version 10, it has no effect during the queue's grace period.
    DropExcess { owner: QueueOwner },
    /// One step in the deletion of a long queue whose owner was removed: deletes its entries up to
    /// `through`.
    DeleteRemoved { owner: QueueOwner, through: u64 },
    /// Like `Purge`, for what a session has unread in backlogs before a position.
    PurgeUnread { client: ByteString, before: u64 },
    /// One step in the deletion of a backlog's entries that no session needs.
    TrimBacklog { backlog: u64 },

    // Shared subscriptions
    /// Replaces the shared subscriptions that a node declares in this shard.
    Declare(DeclareCommand),
    /// Sets a shared queue's prefetch window: reserves the entries up to `through` for its
    /// dispatcher, including entries not yet queued. The shard does not expire or discard reserved
    /// entries. Ignored unless `from` is the current end of the window, so a former leader's
    /// request has no effect.
    LendShared {
        group: GroupId,
        from: u64,
        through: u64,
    },
    /// Advances deliveries from a shared subscription's queue. Its dispatcher proposes this.
    AcknowledgeShared {
        group: GroupId,
        steps: Vec<(u64, QueueStep)>,
    },
    /// Drops and reports entries that the members of a shared subscription may not read.
    WithholdShared { group: GroupId, seqs: Vec<u64> },
    /// Moves QoS 2 entries of a shared queue through the outbox into the chosen members' own
    /// queues, exactly once. A delivery then completes with the member it began with
    /// [MQTT-4.8.2-4].
    AssignShared {
        group: GroupId,
        assignments: Vec<Assignment>,
    },
    /// Like `AssignShared`, but the events name the shared subscription, so that unsent messages
    /// can return to it.
    AssignSharedFrom {
        group: GroupId,
        assignments: Vec<Assignment>,
    },
    /// Returns assigned entries to their shared subscriptions. The session's current connection has
    /// not sent them, and never will.
    ReturnAssigned {
        client: ByteString,
        connection: ConnectionRef,
        seqs: Vec<u64>,
    },
    /// Raises the part of a shared queue that does not count towards its limits.
    ExemptHeld { group: GroupId, held: Held },
    /// Starts that wait for the shared subscriptions of a client before a takeover. Only cluster
    /// version 8 needs it.
    AwaitMember { client: ByteString },
    /// Follows a member that has left. It starts the shared subscription's wait for its backlog if
    /// the queue has an entry that is not `finished`, and otherwise ends that wait. `finished`
    /// ascends.
    ReviewBacklog { group: GroupId, finished: Vec<u64> },
    /// Removes the queue of a shared subscription that has no members left. Ignored if `next_seq`
    /// has changed, because only a new member can cause further entries.
    RemoveGroup { group: GroupId, next_seq: u64 },
    /// One step of `RemoveGroup` that publishes the removed messages on `$dropped`. The
    /// step that empties the queue removes it.
    EndGroup {
        group: GroupId,
        next_seq: u64,
        annotation: Box<Annotation>,
    },

    // Retained messages
    /// Stores a retained message; an empty payload removes it [MQTT-3.3.1-6]. The submitter checks
    /// the limits. Outcome: `Done`, or `Refused` if a newer connection of its publisher has claimed
    /// the client id.
    Retain { message: Arc<Message> },
    /// Makes the shard accept a client's retained messages only from the submitting node, unless a
    /// connection with a higher `version` has done so.
    ClaimRetained { client: ByteString, version: u64 },
    /// Queues retained messages for a session's new subscriptions, and stores where the next page
    /// begins. Outcome: `Done`, or `Refused` if the connection is not the session's current one.
    QueueRetained(Box<RetainedPage>),
    /// Like `QueueRetained`, with the digest of each entry whose message lacks its payload.
    /// Such an entry without a digest is a retained message of this shard. Outcome: `Stale`, without
    /// any effect, unless the shard has all these copies and messages.
    QueueCopies {
        page: Box<RetainedPage>,
        digests: Vec<Option<PayloadDigest>>,
    },
    /// Makes the submitter the node that uploads a retained payload (see `retained::copies`).
    /// Outcome: `Stale` if the shard has the copy, or another claim is in effect.
    ClaimCopy(PayloadDigest),
    /// Stores the payload of a retained message as the shard's copy. It needs no claim. See
    /// `Command::store_copy`.
    StoreCopy {
        digest: PayloadDigest,
        message: Arc<Message>,
    },
    /// Deletes copies and claims. Queue entries keep their payloads.
    ForgetCopies(Vec<PayloadDigest>),
    /// Replaces the retained values that the session's next connection must check. Outcome:
    /// `Refused` if the shard has no room for them.
    SetUnconfirmed {
        client: ByteString,
        connection: ConnectionRef,
        values: Vec<UnconfirmedValue>,
    },

    // The outbox
    /// Consumes the events after `from`, up to `to`, of a shard's outbox, and queues those that
    /// match here. The source may be this shard. Outcome: `Done`, or `Stale` if `from` is not the
    /// stored position, so no event is consumed twice.
    Take(Box<TakeCommand>),
    /// Removes the outbox events up to `through`, which all shards have consumed.
    TrimOutbox { through: Position },
    /// Saves checkpoints and publishes small messages of the broker in one step. Outcome: `Stale`,
    /// without any effect, unless the checkpoints in `expected` have these revisions.
    Announce {
        expected: Vec<(ByteString, u64)>,
        texts: Vec<(ByteString, ByteString)>,
        messages: Vec<Message>,
    },

    // Time
    /// Handles up to `limit` items that are due at the proposal's time: expired messages, expired
    /// sessions and delayed Wills.
    Expire { limit: u32 },
    /// `Expire` while reports of expired messages have no subscribers. The messages are only
    /// counted, so their payloads are not read.
    ExpireUnheard { limit: u32 },
    /// Stores the shard's time minus the submitter's wall clock, so that the node can tell the
    /// shard's time after a restart (see `time`).
    ClockSkew { skew_ms: i64 },

    // The shard's settings
    /// Makes the shard apply later commands by the rules of this cluster version, and sets the
    /// grace period of its queues.
    Configure { version: u16, grace_s: u32 },
    /// Lifts the limits of the shard's queues, or makes them apply again (see `apply::queues::unlimited`).
    SetUnlimited(bool),
    /// Replaces the limits of the shard's queues.
    SetLimits(StoredLimits),
    /// Sets how long a shared subscription waits for a member that has lost its connection.
    SetMemberWait { seconds: u32 },
    /// Sets what the cluster lacks for queues to grow beyond their limits in messages.
    SetShortage(Option<Shortage>),
    /// Sets how much the shard's queues together may hold beyond their limits in messages. It has an
    /// effect only in cluster version 9, and only release 0.4.0 submits it.
    SetExcessMax(Held),

    // Connectors, channels, users and backups
    /// Changes a durable consumer. Outcome: `Done` or `Stale`.
    Consumer(Box<ConsumerCommand>),
    /// Outcome: `Done`, or `Stale` unless the revision follows the stored one.
    SaveCheckpoint {
        name: ByteString,
        checkpoint: Checkpoint,
    },
    /// Changes a KubeMQ channel. Outcome: `Channel`.
    Channel(Box<ChannelCommand>),
    /// Changes the table of users and roles. Outcome: `Done`, or `Stale` if it had no effect.
    Access(Box<AccessCommand>),
    /// Adds parts of a backup.
    Restore(Box<Restore>),

    // Uploads and wrappers
    /// The next part of a large payload. `Whole` follows the last part.
    Part(PartCommand),
    /// Applies `command` with the uploaded payload. `cut` holds the indices of the messages that
    /// get it (see `large_payload`). Outcome: that of `command`.
    Whole { command: Box<Self>, cut: Vec<u32> },
    /// A command that is not decoded. Inside `Whole`, the upload completes it. Otherwise it is
    /// malformed, and changes nothing.
    Encoded(Box<EncodedCommand>),
    /// Applies a command with options. Its messages must be in shard time and small, or uploaded.
    /// Outcome: that of `command`, or `Stale`.
    With {
        options: Vec<CommandOption>,
        command: Box<Self>,
    },
    /// Wraps a `Connect`, `ConnectWithin` or `Disconnect` whose lifecycle events have no
    /// subscribers. The events bypass the outbox and are emitted only to be counted. Outcome: that
    /// of the wrapped command.
    Unheard(Box<Self>),
}

/// See `Command::With`. The order of the variants is part of the disk and wire format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CommandOption {
    /// The command has no effect on a successor of this.
    OnlyFor(Identity),
    /// A `Subscribe` also stores a cursor at the start of the retained messages, for each
    /// subscription that gets them.
    StartCursors,
    /// A `Whole` leaves the upload in place for the next one.
    KeepUpload,
    /// A `Take` of one event has only the targets with these keys. The position advances with the
    /// part that has the last key. Until then, the shard stores how far the parts have come. It
    /// skips the targets before that, and no `Take` of another range has an effect.
    TakePart { first: PartKey, last: PartKey },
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

/// The content of `Command::Connect`.
#[derive(Debug, Clone, PartialEq)]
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
    /// Makes the outcome `Refused(NotAuthorized)` if the client id has a session of another user.
    pub is_for_owner: bool,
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
