//! Applies the commands and the due work of channels, and reports the messages that their queues
//! lose.

use std::sync::Arc;

use bytestring::ByteString;

use super::scope::Scope;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::channel::{
    ChannelCommand, ChannelId, ChannelKey, ChannelOutcome, Content, Entry, Pattern,
};
use crate::replica::records::ReadError;
use crate::replica::state::State;
use crate::signal::removal::RemovalReason;
use crate::signal::{DropReason, Receiver};

/// The user property that says why a queue discarded a message.
const DROP_CAUSE: (&str, &str) = ("troupemq-drop-cause", "max-receive-count");

impl State {
    /// Counts the messages that a purge or the deletion of a queue removes.
    pub(super) fn apply_channel(
        &mut self,
        scope: &mut Scope,
        command: &ChannelCommand,
    ) -> ChannelOutcome {
        let deleted = if let ChannelCommand::Delete { key } = command {
            self.channels
                .find(key)
                .map(|(_, channel)| (key.clone(), channel.queue.own_messages()))
        } else {
            None
        };
        let held = (deleted.as_ref())
            .and_then(|(key, _)| self.channels.find(key))
            .map(|(_, channel)| channel.own_messages());
        let outcome = self
            .update_channels()
            .apply((scope.origin.0, scope.origin.1), command)
            .unwrap_or_else(ChannelOutcome::Refused);
        let removed =
            if let (ChannelCommand::Purge { name, .. }, ChannelOutcome::Purged { messages, .. }) =
                (command, &outcome)
            {
                Some((ChannelKey::new(Pattern::Queues, name.clone()), *messages))
            } else {
                deleted
            };
        if let Some((key, messages)) = removed {
            let messages = (0..messages).map(|_| QoS::AtLeastOnce);
            self.count_removed(
                scope,
                messages,
                || Receiver::Consumer(key.topic()),
                RemovalReason::Purged,
            );
        }
        match (outcome, held) {
            (ChannelOutcome::Done, Some(messages)) => ChannelOutcome::Purged {
                messages,
                rest_before: None,
            },
            (outcome, _) => outcome,
        }
    }

    /// Does one step for a channel whose deadline the caller has popped. The channel gets its next
    /// deadline from `reschedule_channels`, so one command does one step, as `due_within` assumes.
    pub(super) fn step_channel(&mut self, scope: &mut Scope, id: ChannelId, is_heard: bool) {
        let Some((key, losses)) = self.update_channels().begin_step(id) else {
            return;
        };
        self.report_losses(scope, (id, &key), &losses, is_heard);
        self.update_channels().finish_step(id, losses);
    }

    /// The content of each loss that is stored, or `None` if it is damaged.
    fn read_losses(
        &self,
        id: ChannelId,
        losses: &[Entry],
    ) -> Result<Vec<Option<Arc<Content>>>, ReadError> {
        match (self.read_entries(id, losses).run(), losses) {
            (Err(error), [_]) if error.is_damaged() => Ok(vec![None]),
            (Err(error), _) if error.is_damaged() => Ok(losses
                .chunks(1)
                .map(|loss| self.read_losses(id, loss))
                .collect::<Result<Vec<_>, _>>()?
                .concat()),
            (read, _) => Ok(read?
                .iter()
                .map(|message| Some(Arc::clone(message.content())))
                .collect()),
        }
    }

    /// Unless `is_heard`, the losses are only counted, and their messages are not read.
    fn report_losses(
        &mut self,
        scope: &mut Scope,
        (id, key): (ChannelId, &ChannelKey),
        losses: &[Entry],
        is_heard: bool,
    ) {
        if losses.is_empty() {
            return;
        }
        let messages = match is_heard.then(|| self.read_losses(id, losses)) {
            None => Vec::new(),
            Some(Ok(messages)) if messages.len() == losses.len() => messages,
            Some(Ok(_)) => {
                return self.fail(ReadError(format!(
                    "a message of queue {:?} is missing",
                    key.name
                )));
            }
            Some(Err(error)) => return self.fail(error),
        };
        let topic = key.topic();
        for (at, entry) in losses.iter().enumerate() {
            let with = |content: &Content| Arc::new(to_mqtt(&topic, content, scope.now_ms));
            let mut message = match messages.get(at) {
                Some(Some(content)) => with(content),
                Some(None) => self.damaged_to_report(with(&Content::of_damaged())),
                None => with(&Content::default()),
            };
            let receiver = Receiver::Consumer(topic.clone());
            if entry.is_exhausted() {
                let cause = (
                    ByteString::from_static(DROP_CAUSE.0),
                    ByteString::from_static(DROP_CAUSE.1),
                );
                Arc::make_mut(&mut message).user_properties.push(cause);
                self.report_dropped(
                    scope,
                    message,
                    QoS::AtLeastOnce,
                    receiver,
                    DropReason::ExtensionPreventedOutbound,
                );
            } else if is_heard {
                self.report_expired(scope, message, QoS::AtLeastOnce, receiver);
            } else {
                self.count_expired(scope, &message, QoS::AtLeastOnce, receiver);
            }
        }
    }
}

/// Tags that MQTT cannot encode are left out.
fn to_mqtt(topic: &ByteString, content: &Content, now_ms: u64) -> Message {
    let is_valid = |text: &str| u16::try_from(text.len()).is_ok() && !text.contains('\0');
    let has_sender = !content.client_id.is_empty() && is_valid(&content.client_id);
    Message {
        topic: topic.clone(),
        payload: content.body.clone(),
        qos: QoS::AtLeastOnce,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: content
            .tags
            .iter()
            .filter(|(name, value)| is_valid(name) && is_valid(value))
            .cloned()
            .collect(),
        message_expiry_interval: None,
        received_at_ms: now_ms,
        origin: if has_sender {
            Origin::Client(content.client_id.clone())
        } else {
            Origin::Extension
        },
    }
}
