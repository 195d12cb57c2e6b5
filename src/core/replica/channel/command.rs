//! The commands on channels, and their outcomes. The order of variants and fields is part of the
//! disk and wire format.
//!
//! `apply` must not depend on a node's settings, so commands carry their limits. `channels_max` is
//! the number of channels of the command's pattern from which the shard creates no further one.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::backup::{BackupChannel, BackupMessage};
use super::durable::DurableCommand;
use super::key::{ChannelKey, Pattern};
use super::message::{Content, Delivery, Traffic};
use super::transfer::AcceptCommand;
use crate::replica::ids::ConnectionRef;
use crate::replica::payloads::INLINE_BYTES_MAX;
use crate::replica::records::{ChannelId, encoded_len};

/// Identifies a lease or a member of a group. The submitter chooses it, so it can undo a command
/// whose outcome it never learned. It ends with the submitter's incarnation.
pub type HolderId = ConnectionRef;

/// The content of `Command::Channel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChannelCommand {
    /// Changes nothing. Once it is applied, the replica has all that was acknowledged before.
    Sync,
    /// Creates a channel unless it exists, and keeps it even when it is idle.
    Create { key: ChannelKey, channels_max: u32 },
    /// Deletes a channel with its messages, leases and groups.
    Delete { key: ChannelKey },
    /// Adds to the statistics of channels. Creates those of a pattern that stores no messages.
    Count {
        pattern: Pattern,
        traffic: Vec<(ByteString, Traffic)>,
        channels_max: u32,
    },
    /// Appends an event to a store and sets its retention. Outcome: `Stored`. The name must not be
    /// empty.
    Append {
        name: ByteString,
        content: Arc<Content>,
        retention: Retention,
        channels_max: u32,
    },
    /// Adds a member to a group of a store. The first member's `start` is the group's.
    Join {
        name: ByteString,
        group: ByteString,
        member: HolderId,
        start: Start,
        channels_max: u32,
    },
    /// Confirms the member's claim that starts at `done`. Unless `wants_more` is false or the
    /// member still has a claim, it gets the group's next events. Outcome: `Claimed`.
    Claim {
        name: ByteString,
        group: ByteString,
        member: HolderId,
        done: Option<u64>,
        wants_more: bool,
    },
    /// Removes a member. Its unconfirmed claim goes to the other members.
    Leave {
        name: ByteString,
        group: ByteString,
        member: HolderId,
    },
    /// Adds a message to a queue. Outcome: `Stored`.
    Send {
        name: ByteString,
        content: Arc<Content>,
        delivery: Delivery,
        capacity: Capacity,
        channels_max: u32,
    },
    /// Leases the first messages of a queue. Outcome: `Received`.
    Receive(ReceiveCommand),
    /// Ends the lease of some messages, or of all if `sequences` is `None`. Outcome: `Open`.
    Settle {
        channel: ChannelId,
        lease: HolderId,
        owner: u64,
        sequences: Option<Vec<u64>>,
        settlement: Settlement,
    },
    /// Restarts the visibility timeout of a lease. Outcome: `Open`.
    Extend {
        channel: ChannelId,
        lease: HolderId,
        owner: u64,
        visibility_ms: u64,
    },
    /// Removes a batch of the messages below the sequence `before` that wait for a receiver or a
    /// retry. Outcome: `Purged`.
    Purge { name: ByteString, before: u64 },
    /// Adds a message that another queue transfers.
    Accept(AcceptCommand),
    /// Removes the transfers up to this number, which their targets have accepted.
    Transferred { through: u64 },
    /// Creates a channel from a backup, ahead of its messages.
    Restore(BackupChannel),
    /// Adds a message from a backup. Outcome: `Done`, or `ChannelRefusal::Stale` if it was added before.
    Import {
        key: ChannelKey,
        message: Box<BackupMessage>,
    },
    /// Keeps the progress of a channel's clients. `format` stores it, and it has no number here. So
    /// it must stay the last variant.
    #[serde(skip)]
    Durable(Box<DurableCommand>),
}

/// The limits of a store. The oldest events are removed first. 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub age_s: u64,
    pub messages: u64,
    pub bytes: u64,
}

/// The limits of a queue, beyond which it refuses messages. 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub messages: u64,
    pub bytes: u64,
}

/// Where the reading of a store begins. A position outside the store moves to its nearer end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    New,
    First,
    Last,
    Sequence(u64),
    /// The first event at or after this shard time.
    TimeMs(u64),
    AgoMs(u64),
}

/// The content of `ChannelCommand::Receive`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveCommand {
    pub channel: ChannelId,
    pub lease: HolderId,
    /// A hash of the client id. Later commands on the lease must repeat it.
    pub owner: u64,
    pub messages_max: u32,
    /// The first message may exceed this.
    pub bytes_max: u64,
    /// The messages return after this time. 0 means never.
    pub visibility_ms: u64,
    /// The receiver tries again if it gets nothing.
    pub is_waiting: bool,
}

/// What becomes of a leased message. One that would return after its last allowed delivery goes to
/// its dead-letter queue instead, or is discarded. After several deliveries, `Reject` and `Return`
/// take effect with a delay (`retry`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    /// Removes it.
    Ack,
    /// Puts it at the tail, with a new sequence.
    Reject,
    /// Moves it to this queue, where its receive count, delay and expiration start again.
    Requeue(ByteString),
    /// Puts it back in its place.
    Return,
    /// Puts it back in its place, and does not count the delivery.
    Release,
}

/// The result of a `ChannelCommand`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChannelOutcome {
    Done,
    /// The sequence is 0 for a delayed message. The time is shard time.
    Stored {
        sequence: u64,
        at_ms: u64,
    },
    /// `expired` counts the messages that expired since the last `Receive`.
    Received {
        messages: usize,
        expired: u64,
    },
    /// The number of messages that the lease still holds.
    Open(usize),
    /// Answers `Purge` and `Delete`. `rest_before` is the `before` of the next `Purge`, if one is needed.
    Purged {
        messages: u64,
        rest_before: Option<u64>,
    },
    /// The sequences that the member has claimed, which may be none.
    Claimed {
        channel: ChannelId,
        sequences: Range<u64>,
    },
    Refused(ChannelRefusal),
}

/// Why a command changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelRefusal {
    NotFound,
    TooManyChannels,
    TooManyMembers,
    QueueFull,
    /// The lease or member has ended, or never existed.
    UnknownHolder,
    /// The lease does not hold this sequence.
    UnknownSequence(u64),
    /// The transfer or import does not follow the last one that was applied.
    Stale,
}

/// Allowance for the numbers of a command, and for each item of a list.
const FIXED_BYTES: usize = 96;

impl From<DurableCommand> for ChannelCommand {
    fn from(command: DurableCommand) -> Self {
        Self::Durable(Box::new(command))
    }
}

impl ChannelCommand {
    /// The approximate size. It includes every string whose length a client chooses.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Sync | Self::Receive(_) | Self::Extend { .. } | Self::Transferred { .. } => 0,
            Self::Create { key, .. } | Self::Delete { key } => key.name.len(),
            Self::Count { traffic, .. } => traffic
                .iter()
                .map(|(name, _)| FIXED_BYTES + name.len())
                .sum(),
            Self::Append { name, content, .. } => name.len() + content.size_bytes(),
            Self::Join { name, group, .. }
            | Self::Claim { name, group, .. }
            | Self::Leave { name, group, .. } => name.len() + group.len(),
            Self::Send {
                name,
                content,
                delivery,
                ..
            } => name.len() + content.size_bytes() + delivery.dead_letter.len(),
            Self::Settle {
                sequences,
                settlement,
                ..
            } => {
                let target = if let Settlement::Requeue(target) = settlement {
                    target.len()
                } else {
                    0
                };
                target
                    + sequences
                        .as_ref()
                        .map_or(0, |sequences| sequences.len() * 9)
            }
            Self::Purge { name, .. } => name.len(),
            Self::Accept(AcceptCommand {
                name,
                from,
                content,
                delivery,
                ..
            }) => name.len() + from.len() + content.size_bytes() + delivery.dead_letter.len(),
            Self::Restore(channel) => FIXED_BYTES + channel.key.name.len(),
            Self::Import { key, message } => key.name.len() + message.size_bytes(),
            Self::Durable(command) => encoded_len(command),
        }
    }

    /// Whether a consumer submits this command. These keep their order among themselves, and never
    /// wait behind senders' commands.
    pub fn is_of_consumer(&self) -> bool {
        if let Self::Durable(command) = self {
            // `Advance` must not overtake the `Subscribe` before it, as a consumer's command could.
            return matches!(
                **command,
                DurableCommand::Join { .. }
                    | DurableCommand::Claim { .. }
                    | DurableCommand::Leave { .. }
            );
        }
        matches!(
            self,
            Self::Join { .. }
                | Self::Claim { .. }
                | Self::Leave { .. }
                | Self::Receive(_)
                | Self::Settle { .. }
                | Self::Extend { .. }
        )
    }

    /// See `Command::adds_to_channel`.
    pub(crate) fn adds_to(&self) -> Option<&ByteString> {
        if let Self::Durable(command) = self
            && let DurableCommand::Stage {
                message: Some(message),
                ..
            }
            | DurableCommand::Forward { message, .. } = &**command
        {
            return Some(&message.key.name);
        }
        if let Self::Append { name, .. }
        | Self::Send { name, .. }
        | Self::Accept(AcceptCommand { name, .. })
        | Self::Import {
            key: ChannelKey { name, .. },
            ..
        } = self
        {
            return Some(name);
        }
        None
    }

    /// Removes a body that is too large for one log entry (see `large_payload`).
    pub(crate) fn take_large_body(&mut self) -> Option<Bytes> {
        let content = self
            .content_mut()
            .filter(|content| content.body.len() > INLINE_BYTES_MAX)?;
        Some(std::mem::take(&mut Arc::make_mut(content).body))
    }

    pub(crate) fn set_body(&mut self, body: Bytes) {
        if let Some(content) = self.content_mut() {
            Arc::make_mut(content).body = body;
        }
    }

    fn content_mut(&mut self) -> Option<&mut Arc<Content>> {
        if let Self::Append { content, .. }
        | Self::Send { content, .. }
        | Self::Accept(AcceptCommand { content, .. }) = self
        {
            return Some(content);
        }
        if let Self::Import { message, .. } = self {
            Some(&mut message.content)
        } else {
            None
        }
    }
}
