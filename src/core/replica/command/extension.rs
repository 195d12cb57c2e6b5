//! The commands of cluster version 8 and later.
//!
//! `Command` is released as an exhaustive enum, so all newer commands are variants of `Extension`.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::GroupId;
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::Held;
use crate::replica::records::QueueOwner;
use crate::signal::namespace::Annotation;

/// Submit it with `into()`. The outcome is `Done`. The order of variants and fields is part of the
/// disk and wire format, so a new command is a new variant at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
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
    /// Sets how long a shared subscription waits for a member whose connection a node has ended.
    SetMemberWait { seconds: u32 },
    /// Starts that wait for the shared subscriptions of a client that is leaving a lagging node.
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
}
