//! Payloads that are too large for one log entry.
//!
//! Log entries must stay small, so that heartbeats and other clients' commands can pass between
//! them. A payload above [`INLINE_BYTES_MAX`] is therefore uploaded in parts (`Command::Part`)
//! ahead of the command that uses it (`Command::Whole`).
//!
//! A node uploads one payload per shard at a time. Other commands may come between the parts. An
//! upload is discarded when its incarnation ends.
//!
//! A used payload stays in the payload store (see `payloads`) while records refer to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::command::Command;
use super::format::EncodedCommand;
use super::message::{Place, place};
use crate::mqtt::Message;

pub use super::message::with_payload;
pub use super::payloads::APART_BYTES_MIN;
pub use super::payloads::{INLINE_BYTES_MAX, PART_BYTES, PAYLOAD_BYTES_MAX};

/// A smaller payload is uploaded if its copies in one command would exceed this.
const REPEATED_BYTES_MAX: usize = 256 * 1024;

/// A command prepared for submission.
#[derive(Debug, PartialEq)]
pub enum Cut {
    /// The command has no large payload and is unchanged.
    Small(Command),
    /// Submit the payload `body` in parts, then `command`.
    Large { command: Command, body: Bytes },
}

/// Separates a large payload from a command. Several of the command's messages may share it.
pub fn cut(mut command: Command) -> Cut {
    if matches!(&command, Command::Enqueue { message, .. } | Command::Retain { message } if message.payload.len() <= INLINE_BYTES_MAX)
    {
        return Cut::Small(command);
    }
    let of_channel = if let Command::Channel(inner) = &mut command {
        inner.take_large_body()
    } else {
        None
    };
    let whole = |command, cut| Command::Whole {
        command: Box::new(command),
        cut,
    };
    if let Some(body) = of_channel {
        return Cut::Large {
            command: whole(command, Vec::new()),
            body,
        };
    }
    if let Some((command, body)) = EncodedCommand::cut(&command) {
        return Cut::Large {
            command: whole(command, Vec::new()),
            body,
        };
    }
    match payload_to_upload(&messages_mut(&mut command)) {
        Some(body) => Cut::Large {
            command: cut_payload(command, &body),
            body,
        },
        None => Cut::Small(command),
    }
}

/// The `Whole` for a command whose messages get this payload from the upload.
pub(super) fn cut_payload(mut command: Command, payload: &Bytes) -> Command {
    let mut cut = Vec::new();
    for (at, message) in (0_u32..)
        .zip(messages_mut(&mut command))
        .filter(|(_, message)| place(&message.payload) == place(payload))
    {
        *message = with_payload(message, Bytes::new());
        cut.push(at);
    }
    Command::Whole {
        command: Box::new(command),
        cut,
    }
}

/// The first payload that is too large for a log entry, or else the one with the most repeated
/// bytes.
fn payload_to_upload(messages: &[&mut Arc<Message>]) -> Option<Bytes> {
    let payloads = || messages.iter().map(|message| &message.payload);
    let large = payloads().find(|payload| payload.len() > INLINE_BYTES_MAX);
    if large.is_some()
        || messages.len() < 2
        || payloads().map(Bytes::len).sum::<usize>() <= REPEATED_BYTES_MAX
    {
        return large.cloned();
    }
    let mut repeated: BTreeMap<Place, usize> = BTreeMap::new();
    for payload in payloads() {
        repeated
            .entry(place(payload))
            .and_modify(|bytes| *bytes += payload.len())
            .or_insert(0);
    }
    let repeated = |payload: &&Bytes| repeated.get(&place(payload)).copied().unwrap_or(0);
    payloads()
        .max_by_key(repeated)
        .filter(|payload| repeated(payload) > REPEATED_BYTES_MAX)
        .cloned()
}

/// The messages of a command that may have a large payload. Their order is part of the format.
pub(super) fn messages_mut(command: &mut Command) -> Vec<&mut Arc<Message>> {
    match command {
        Command::Enqueue { message, .. }
        | Command::Receive { message, .. }
        | Command::StoreCopy { message, .. }
        | Command::Retain { message } => vec![message],
        Command::QueueRetained(page) => page
            .entries
            .iter_mut()
            .map(|entry| &mut entry.message)
            .collect(),
        Command::Restore(restore) => restore.messages_mut(),
        Command::Take(take) => {
            let enqueued = take.enqueue.iter_mut().map(|(message, _)| message);
            enqueued
                .chain(&mut take.retain)
                .chain(&mut take.republish)
                .collect()
        }
        Command::Connect(_)
        | Command::Disconnect { .. }
        | Command::NodeDown { .. }
        | Command::Subscribe { .. }
        | Command::Unsubscribe { .. }
        | Command::Release { .. }
        | Command::Acknowledge { .. }
        | Command::AcknowledgeShared { .. }
        | Command::AssignShared { .. }
        | Command::AssignSharedFrom { .. }
        | Command::LendShared { .. }
        | Command::ConnectWithin { .. }
        | Command::RemoveGroup { .. }
        | Command::TrimOutbox { .. }
        | Command::Expire { .. }
        | Command::RemoveSession { .. }
        | Command::Kick { .. }
        | Command::Discard { .. }
        | Command::DeleteRemoved { .. }
        | Command::PurgeUnread { .. }
        | Command::TrimBacklog { .. }
        | Command::Part(_)
        | Command::Declare(_)
        | Command::Unheard(_)
        | Command::ClockSkew { .. }
        | Command::SetLimits(_)
        | Command::SetUnlimited(_)
        | Command::Consumer(_)
        | Command::ExpireUnheard { .. }
        | Command::Channel(_)
        | Command::Whole { .. }
        | Command::Access(_)
        | Command::SaveCheckpoint { .. }
        | Command::Encoded(_)
        | Command::DiscardDamaged { .. }
        | Command::Purge { .. }
        | Command::EndGroup { .. }
        | Command::SetMemberWait { .. }
        | Command::AwaitMember { .. }
        | Command::ExemptHeld { .. }
        | Command::ClaimRetained { .. }
        | Command::Withhold { .. }
        | Command::WithholdShared { .. }
        | Command::CancelWill { .. }
        | Command::RemoveAbandoned { .. }
        | Command::Configure { .. }
        | Command::With { .. }
        | Command::SetExcessMax(_)
        | Command::DropExcess { .. }
        | Command::RestartDeadlines
        | Command::SetWindow { .. }
        | Command::ReturnAssigned { .. }
        | Command::SetUnconfirmed { .. }
        | Command::Announce { .. }
        | Command::CheckAllWills(_)
        | Command::DecideWills(_)
        | Command::RecordLogin { .. }
        | Command::SetShortage(_)
        | Command::EndLost { .. }
        | Command::DropRefused { .. }
        | Command::ClaimCopy(_)
        | Command::QueueCopies { .. }
        | Command::ForgetCopies(_)
        | Command::ReviewBacklog { .. } => Vec::new(),
    }
}
