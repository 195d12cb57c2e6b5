//! The commands of cluster version 8 and later.
//!
//! `Command` is released as an exhaustive enum, so all newer commands are variants of `Extension`.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::{Command, Identity};
use crate::mqtt::{GroupId, Message};
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId};
use crate::replica::queues::Held;
use crate::replica::records::{PayloadDigest, Position, QueueOwner};
use crate::replica::retained::UnconfirmedValue;
use crate::replica::retained::cursor::RetainedPage;
use crate::replica::since;
use crate::signal::namespace::Annotation;
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::shortage::Shortage;

/// Submit it with `into()`. The outcome is `Done` unless a variant names another. The order of
/// variants and fields is part of the disk and wire format, so a new command is a new variant at
/// the end.
///
/// The fields `epoch` and `connected_at_ms` are the guards of cluster version 8. They have no effect
/// in a command that carries an `Identity`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Extension {
    /// Removes queued messages that no node can read, whatever their delivery state, and counts
    /// them. It reads nothing from disk, and skips messages that are gone.
    ///
    /// It removes nothing unless the queue has this epoch, because a new queue can use the same
    /// sequence numbers again. A session's epoch is the time of its last connect. A shared
    /// subscription gets one from its first such command.
    DiscardDamaged {
        owner: QueueOwner,
        epoch: Option<u64>,
        seqs: Vec<u64>,
    },
    /// Removes and counts entries on an operator's request, except those that may be in flight.
    Purge { owner: QueueOwner, seqs: Vec<u64> },
    /// One step of `Command::RemoveGroup` that publishes the removed messages on `$dropped`. The
    /// step that empties the queue removes it.
    EndGroup {
        group: GroupId,
        next_seq: u64,
        annotation: Annotation,
    },
    /// Sets how long a shared subscription waits for a member that has lost its connection.
    SetMemberWait { seconds: u32 },
    /// Starts that wait for the shared subscriptions of a client before a takeover. Only cluster
    /// version 8 needs it.
    AwaitMember { client: ByteString },
    /// Raises the part of a shared queue that does not count towards its limits.
    ExemptHeld { group: GroupId, held: Held },
    /// Makes the shard accept a client's retained messages only from the submitting node, unless a
    /// connection with a higher `version` has done so.
    ClaimRetained { client: ByteString, version: u64 },
    /// Drops and reports entries that the session's current connection may not read.
    Withhold {
        client: ByteString,
        connection: ConnectionRef,
        seqs: Vec<u64>,
    },
    /// Drops and reports entries that the members of a shared subscription may not read.
    WithholdShared { group: GroupId, seqs: Vec<u64> },
    /// Discards a Will that waits for its delay, if it is from the connection that began at this
    /// time.
    CancelWill {
        client: ByteString,
        connected_at_ms: u64,
    },
    /// Deletes a session if it is offline, and its last connection began at this time. A Will that
    /// waits for its delay is published.
    RemoveAbandoned {
        client: ByteString,
        connected_at_ms: u64,
    },
    /// Makes the shard apply later commands by the rules of this cluster version, and sets the
    /// grace period of its queues.
    Configure { version: u16, grace_s: u32 },
    /// Applies a command that has no message, with options. Outcome: that of `command`, or `Stale`.
    With {
        options: Vec<CommandOption>,
        command: Box<Command>,
    },
    /// Sets how much the shard's queues together may hold beyond their limits in messages. It has an
    /// effect only in cluster version 9, and only release 0.4.0 submits it.
    SetExcessMax(Held),
    /// Drops and reports a part of what a queue holds beyond its limit in messages. From cluster
    /// version 10, it has no effect during the queue's grace period.
    DropExcess { owner: QueueOwner },
    /// Starts again, after an outage, the waits for members and the deadlines of the sessions whose
    /// connections ended with their node.
    RestartDeadlines,
    /// Sets how many entries at the head of a session's queue its current connection may have been
    /// sent.
    SetWindow {
        client: ByteString,
        connection: ConnectionRef,
        window: u16,
    },
    /// Returns assigned entries to their shared subscriptions. The session's current connection has
    /// not sent them, and never will.
    ReturnAssigned {
        client: ByteString,
        connection: ConnectionRef,
        seqs: Vec<u64>,
    },
    /// Replaces the retained values that the session's next connection must check. Outcome:
    /// `Refused` if the shard has no room for them.
    SetUnconfirmed {
        client: ByteString,
        connection: ConnectionRef,
        values: Vec<UnconfirmedValue>,
    },
    /// Saves checkpoints and publishes small messages of the broker in one step. Outcome: `Stale`,
    /// without any effect, unless the checkpoints in `expected` have these revisions.
    Announce {
        expected: Vec<(ByteString, u64)>,
        texts: Vec<(ByteString, ByteString)>,
        messages: Vec<Message>,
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
    /// Sets what the cluster lacks for queues to grow beyond their limits in messages.
    SetShortage(Option<Shortage>),
    /// Like `Command::NodeDown`, but ends only the connections of these clients. A client that has
    /// connected elsewhere meanwhile is skipped.
    EndLost {
        node: NodeId,
        incarnation: Incarnation,
        clients: Vec<ByteString>,
    },
    /// Drops and reports an entry that a client has refused. It is in the queue of `group`, or else
    /// in that of the session whose current connection this is.
    DropRefused {
        client: ByteString,
        connection: ConnectionRef,
        group: Option<GroupId>,
        seq: u64,
        refusal: DeliveryRefusal,
    },
    /// Makes the submitter the node that uploads a retained payload (see `retained::copies`).
    /// Outcome: `Stale` if the shard has the copy, or another claim is in effect.
    ClaimCopy(PayloadDigest),
    /// Like `Command::QueueRetained`, with the digest of each entry whose message lacks its payload.
    /// Such an entry without a digest is a retained message of this shard. Outcome: `Stale`, without
    /// any effect, unless the shard has all these copies and messages.
    QueueCopies {
        page: Box<RetainedPage>,
        digests: Vec<Option<PayloadDigest>>,
    },
    /// Deletes copies and claims. Queue entries keep their payloads.
    ForgetCopies(Vec<PayloadDigest>),
    /// Follows a member that has left. It starts the shared subscription's wait for its backlog if
    /// the queue has an entry that is not `finished`, and otherwise ends that wait. `finished`
    /// ascends.
    ReviewBacklog { group: GroupId, finished: Vec<u64> },
}

/// A fact that a released command has no field for. A new option is a new variant at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CommandOption {
    /// The command has no effect on a successor of this.
    OnlyFor(Identity),
    /// A `Subscribe` also stores a cursor at the start of the retained messages, for each
    /// subscription that gets them.
    StartCursors,
}

impl Extension {
    /// See `Command::since`. An older node would skip the command, so its replica would differ.
    pub(crate) fn since(&self) -> u16 {
        if let Self::Configure { version, .. } = self {
            *version
        } else if let Self::With { command, .. } = self {
            command.since()
        } else if matches!(self, Self::ReviewBacklog { .. }) {
            since::BACKLOG_WAITS
        } else {
            since::BASELINE
        }
    }
}
