//! Receives a large payload in parts, and applies the command that uses it (see `large_payload`).

use super::scope::Scope;
use crate::mqtt::{Message, ReasonCode, topic_filter};
use crate::replica::command::{Command, PartCommand, Target};
use crate::replica::event::Outcome;
use crate::replica::ids::Incarnation;
use crate::replica::large_payload::messages_mut;
use crate::replica::message::with_payload;
use crate::replica::payloads::PAYLOAD_BYTES_MAX;
use crate::replica::records::PayloadId;
use crate::replica::state::State;

impl State {
    /// Appends a part to the submitter's upload. A first part, even an empty one, discards any
    /// earlier upload.
    pub(super) fn take_part(&mut self, scope: &Scope, part: &PartCommand) {
        let (node, incarnation, seq) = scope.origin;
        let sizes = (
            usize::try_from(part.bytes_total).ok(),
            usize::try_from(part.offset).ok(),
        );
        let (Some(bytes_total), Some(offset)) = sizes else {
            return;
        };
        if offset == 0 {
            self.payloads
                .discard_upload(node, Incarnation::MAX, &mut self.dirty);
            if part.bytes.is_empty()
                || part.bytes.len() > bytes_total
                || bytes_total > PAYLOAD_BYTES_MAX
            {
                return;
            }
            self.payloads.begin_upload(
                PayloadId {
                    node,
                    incarnation,
                    seq,
                },
                bytes_total,
                part.bytes.len(),
            );
        }
        if let Some(key) = self
            .payloads
            .upload((node, incarnation), offset, &part.bytes)
        {
            self.dirty.created(key);
        }
    }

    /// Applies a command with the uploaded payload. The command is refused if the upload is missing
    /// or incomplete.
    pub(super) fn apply_whole(
        &mut self,
        scope: &mut Scope,
        command: &Command,
        cut: &[u32],
    ) -> Outcome {
        let (node, incarnation, _) = scope.origin;
        let payload = if scope.keeps_upload {
            (self.payloads).keep_upload(node, incarnation, &mut self.dirty)
        } else {
            (self.payloads).finish_upload(node, incarnation, &mut self.dirty)
        };
        let Some(payload) = payload else {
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
        } else if let Command::Encoded(encoded) = command {
            command = encoded.with_upload(payload);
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
        let Target::Session { client, .. } = target else {
            return true;
        };
        let Some(session) = self.sessions.get(client) else {
            return false;
        };
        session
            .subscriptions
            .keys()
            .any(|filter| topic_filter::matches(&filter.filter, &message.topic))
    }
}
