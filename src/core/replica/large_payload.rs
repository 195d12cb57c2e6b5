//! Payloads that are too large for one log entry.
//!
//! Log entries must stay small, so that heartbeats and other clients' commands can pass between
//! them. A payload above [`INLINE_BYTES_MAX`] is therefore uploaded in parts (`Command::Part`)
//! ahead of the command that uses it (`Command::Whole`).
//!
//! A node uploads one payload per shard at a time. Other commands may come between the parts. An
//! upload is discarded when its incarnation ends.
//!
//! A used payload stays in the payload store (see `payload_store`) while records refer to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::apply::Scope;
use super::command::{Command, PartCommand, Target};
use super::event::{OutboxEvent, Outcome};
use super::ids::{Incarnation, NodeId};
use super::payload_store::{PayloadId, Place, place};
use super::state::State;
use crate::mqtt::{Message, ReasonCode, topic_filter};

/// Payloads up to this length are sent inside the message.
pub const INLINE_BYTES_MAX: usize = 1024 * 1024;
/// Length of every part except the last.
pub const PART_BYTES: usize = 512 * 1024;
/// The maximum MQTT packet size, which also bounds a payload.
pub const PAYLOAD_BYTES_MAX: usize = 268_435_460;

/// A smaller payload is uploaded if its copies in one command would exceed this.
const REPEATED_BYTES_MAX: usize = 256 * 1024;

impl State {
    /// Appends a part to the submitter's upload. A first part, even an empty one, discards any
    /// earlier upload.
    pub(super) fn take_part(&mut self, scope: &Scope, part: &PartCommand) {
        let (node, incarnation, seq) = scope.origin;
        let sizes = (usize::try_from(part.bytes_total).ok(), usize::try_from(part.offset).ok());
        let (Some(bytes_total), Some(offset)) = sizes else { return };
        if offset == 0 {
            self.discard_upload(node, Incarnation::MAX);
            if part.bytes.is_empty() || part.bytes.len() > bytes_total || bytes_total > PAYLOAD_BYTES_MAX {
                return;
            }
            self.payloads.begin_upload(PayloadId { node, incarnation, seq }, bytes_total, part.bytes.len());
        }
        if let Some(key) = self.payloads.upload((node, incarnation), offset, &part.bytes) {
            self.dirty.created(key);
        }
    }

    /// Applies a command with the uploaded payload. The command is refused if the upload is missing
    /// or incomplete.
    pub(super) fn apply_whole(&mut self, scope: &mut Scope, command: &Command, cut: &[u32]) -> Outcome {
        let (node, incarnation, _) = scope.origin;
        let Some(payload) = self.payloads.finish_upload(node, incarnation) else {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        };
        let mut command = command.clone();
        for (at, message) in messages_mut(&mut command).into_iter().enumerate() {
            if cut.iter().any(|cut| usize::try_from(*cut) == Ok(at)) {
                *message = with_payload(message, payload.clone());
            }
        }
        if let Command::Channel(command) = &mut command {
            command.set_body(payload);
        }
        if let Command::Enqueue { message, targets } = &mut command {
            // Subscriptions may have changed during the upload.
            targets.retain(|target| self.still_subscribed(target, message));
        }
        if matches!(command, Command::Part(_) | Command::Whole { .. }) {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        }
        self.apply_command(scope, &command)
    }

    /// Whether a session target still has a matching subscription, regardless of its options.
    fn still_subscribed(&self, target: &Target, message: &Message) -> bool {
        let Target::Session { client, .. } = target else { return true };
        let Some(session) = self.sessions.get(client) else { return false };
        session.subscriptions.keys().any(|filter| topic_filter::matches(&filter.filter, &message.topic))
    }

    /// Discards a node's upload if it belongs to incarnation `through` or an older one.
    pub(super) fn discard_upload(&mut self, node: NodeId, through: Incarnation) {
        self.payloads.discard_upload(node, through, &mut self.dirty);
    }
}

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
    if let Command::Channel(inner) = &mut command
        && let Some(body) = inner.take_large_body()
    {
        return Cut::Large { command: Command::Whole { command: Box::new(command), cut: Vec::new() }, body };
    }
    let messages = messages_mut(&mut command);
    let Some(body) = payload_to_upload(&messages) else { return Cut::Small(command) };
    let mut cut = Vec::new();
    for (at, message) in (0_u32..).zip(messages).filter(|(_, message)| place(&message.payload) == place(&body)) {
        *message = with_payload(message, Bytes::new());
        cut.push(at);
    }
    Cut::Large { command: Command::Whole { command: Box::new(command), cut }, body }
}

/// The first payload that is too large for a log entry, or else the one with the most repeated
/// bytes.
fn payload_to_upload(messages: &[&mut Arc<Message>]) -> Option<Bytes> {
    let payloads = || messages.iter().map(|message| &message.payload);
    let large = payloads().find(|payload| payload.len() > INLINE_BYTES_MAX);
    if large.is_some() || messages.len() < 2 || payloads().map(Bytes::len).sum::<usize>() <= REPEATED_BYTES_MAX {
        return large.cloned();
    }
    let mut repeated: BTreeMap<Place, usize> = BTreeMap::new();
    for payload in payloads() {
        repeated.entry(place(payload)).and_modify(|bytes| *bytes += payload.len()).or_insert(0);
    }
    let repeated = |payload: &&Bytes| repeated.get(&place(payload)).copied().unwrap_or(0);
    payloads().max_by_key(repeated).filter(|payload| repeated(payload) > REPEATED_BYTES_MAX).cloned()
}

/// The messages of a command that may have a large payload. Their order is part of the format.
pub(super) fn messages_mut(command: &mut Command) -> Vec<&mut Arc<Message>> {
    match command {
        Command::Enqueue { message, .. } | Command::Receive { message, .. } | Command::Retain { message } => vec![message],
        Command::QueueRetained(page) => page.entries.iter_mut().map(|entry| &mut entry.message).collect(),
        Command::Restore(restore) => restore.messages_mut(),
        Command::Take(take) => {
            let enqueued = take.enqueue.iter_mut().map(|(message, _)| message);
            enqueued.chain(&mut take.retain).chain(&mut take.republish).collect()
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
        | Command::Part(_)
        | Command::Declare(_)
        | Command::Unheard(_)
        | Command::ClockSkew { .. }
        | Command::SetLimits(_)
        | Command::Consumer(_)
        | Command::ExpireUnheard { .. }
        | Command::Channel(_)
        | Command::Whole { .. } => Vec::new(),
    }
}

/// The same message with another payload.
pub fn with_payload(message: &Message, payload: Bytes) -> Arc<Message> {
    Arc::new(Message {
        topic: message.topic.clone(),
        payload,
        qos: message.qos,
        retain: message.retain,
        payload_format_indicator: message.payload_format_indicator,
        content_type: message.content_type.clone(),
        response_topic: message.response_topic.clone(),
        correlation_data: message.correlation_data.clone(),
        user_properties: message.user_properties.clone(),
        message_expiry_interval: message.message_expiry_interval,
        received_at_ms: message.received_at_ms,
        origin: message.origin.clone(),
    })
}

/// The message of an outbox event, if it has one.
pub(super) fn message_of_event(event: &OutboxEvent) -> Option<&Arc<Message>> {
    match event {
        OutboxEvent::Lifecycle(_) => None,
        OutboxEvent::Dropped(dropped) => Some(&dropped.message),
        OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => Some(&expired.message),
        OutboxEvent::Assigned { message, .. }
        | OutboxEvent::AssignedFrom { message, .. }
        | OutboxEvent::Publish { message, .. }
        | OutboxEvent::Returned { message, .. } => Some(message),
    }
}

/// Mutable version of `message_of_event`.
pub(super) fn message_of_event_mut(event: &mut OutboxEvent) -> Option<&mut Arc<Message>> {
    match event {
        OutboxEvent::Lifecycle(_) => None,
        OutboxEvent::Dropped(dropped) => Some(&mut dropped.message),
        OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => Some(&mut expired.message),
        OutboxEvent::Assigned { message, .. }
        | OutboxEvent::AssignedFrom { message, .. }
        | OutboxEvent::Publish { message, .. }
        | OutboxEvent::Returned { message, .. } => Some(message),
    }
}
