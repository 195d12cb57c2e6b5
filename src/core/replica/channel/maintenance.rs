//! The work that `Command::Expire` does for a channel, in bounded steps: retention, delays, ended
//! leases, deletion, and the reports on `$expired` and `$dropped`.

use std::sync::Arc;

use bytestring::ByteString;

use super::key::ChannelKey;
use super::log::PAGE_BYTES;
use super::message::Content;
use super::queue::{Entry, Queue};
use super::table::Channel;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::apply::Scope;
use crate::replica::due::DueKey;
use crate::replica::records::{ChannelId, ReadError};
use crate::replica::state::State;
use crate::signal::{DropReason, Receiver};

/// The messages that one step handles for each kind of work. Changing it needs a new cluster version.
pub(super) const STEP_MESSAGES: usize = 256;

/// A channel that stores no messages, and was not created explicitly, ends after a day without use.
const IDLE_HOURS: u64 = 24;
const HOUR_MS: u64 = 3_600_000;

/// The user property that says why a queue discarded a message.
const DROP_CAUSE: (&str, &str) = ("troupemq-drop-cause", "max-receive-count");

impl Channel {
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        let head = &self.head;
        if head.is_deleted {
            (self.log.len() > 0 || self.queue.has_own_messages()).then_some(0)
        } else if head.key.pattern.is_stored() {
            self.log.next_due_ms(head.retention).or_else(|| self.queue.next_due_ms()).into_iter().chain(self.groups.due_ms).min()
        } else {
            (!head.is_declared).then(|| (head.last_activity_ms / HOUR_MS + 1 + IDLE_HOURS).saturating_mul(HOUR_MS))
        }
    }

    /// The messages that the next step reports.
    fn losses(&self, now_ms: u64) -> Vec<Entry> {
        let Queue { lost, expiring, waiting, .. } = &self.queue;
        let expired = expiring.iter().take_while(|(at_ms, _)| *at_ms <= now_ms).filter_map(|(_, sequence)| waiting.get(sequence));
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let has_room = bytes < PAGE_BYTES && !self.head.is_deleted;
            bytes += u64::from(entry.bytes);
            has_room
        };
        lost.values().chain(expired).take(STEP_MESSAGES).take_while(fits).copied().collect()
    }
}

impl State {
    /// The most messages that a channel's next step removes, and the bytes that it reports.
    pub(in crate::replica) fn channel_step_cost(&self, id: ChannelId, now_ms: u64) -> (usize, u64) {
        let Some(channel) = self.channels.by_id.get(&id) else { return (0, 0) };
        let messages = usize::try_from(channel.messages()).unwrap_or(usize::MAX).min(STEP_MESSAGES);
        (messages, channel.losses(now_ms).iter().map(|entry| u64::from(entry.bytes)).sum())
    }

    /// Does one step for a channel whose deadline the caller has popped. The channel gets its next
    /// deadline from `reschedule_channels`, so one command does one step, as `due_within` assumes.
    pub(in crate::replica) fn step_channel(&mut self, scope: &mut Scope, id: ChannelId, is_heard: bool) {
        let Some(channel) = self.channels.by_id.get_mut(&id) else { return };
        channel.due_ms = None;
        let (key, losses) = (channel.head.key.clone(), channel.losses(scope.now_ms));
        if !key.pattern.is_stored() {
            let _ = self.delete_channel(&key);
            return;
        }
        self.report_losses(scope, (id, &key), &losses, is_heard);
        let _ = self.edit_channel(id, |edit| {
            for entry in losses {
                if edit.queue.lost.remove(&entry.number).is_none() {
                    edit.queue.take_waiting(entry.sequence);
                    edit.head.expired += 1;
                }
                edit.remove_entry(entry);
            }
            edit.trim_log();
            edit.release_former_members();
            if edit.head.is_deleted { edit.drain_queue() } else { edit.release_due() }
        });
        if let Some(channel) = self.channels.by_id.get_mut(&id) {
            self.due.change(channel.due_ms.take(), None, || DueKey::Channel(id));
        }
    }

    pub(in crate::replica) fn reschedule_channels(&mut self, stepped: &[ChannelId]) {
        stepped.iter().for_each(|id| self.refresh_channel(*id));
    }

    /// Unless `is_heard`, the losses are only counted, and their messages are not read.
    fn report_losses(&mut self, scope: &mut Scope, (id, key): (ChannelId, &ChannelKey), losses: &[Entry], is_heard: bool) {
        if losses.is_empty() {
            return;
        }
        let messages = match is_heard.then(|| self.read_entries(id, losses).run()) {
            None => Vec::new(),
            Some(Ok(messages)) if messages.len() == losses.len() => messages,
            Some(Ok(_)) => return self.fail(ReadError(format!("a message of queue {:?} is missing", key.name))),
            Some(Err(error)) => return self.fail(error),
        };
        let (topic, empty) = (key.topic(), Content::default());
        for (at, entry) in losses.iter().enumerate() {
            let mut message = to_mqtt(&topic, messages.get(at).map_or(&empty, |message| message.content()), scope.now_ms);
            let receiver = Receiver::Consumer(topic.clone());
            if entry.is_exhausted() {
                message.user_properties.push((ByteString::from_static(DROP_CAUSE.0), ByteString::from_static(DROP_CAUSE.1)));
                self.report_dropped(scope, Arc::new(message), QoS::AtLeastOnce, receiver, DropReason::ExtensionPreventedOutbound);
            } else if is_heard {
                self.report_expired(scope, Arc::new(message), QoS::AtLeastOnce, receiver);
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
        user_properties: content.tags.iter().filter(|(name, value)| is_valid(name) && is_valid(value)).cloned().collect(),
        message_expiry_interval: None,
        received_at_ms: now_ms,
        origin: if has_sender { Origin::Client(content.client_id.clone()) } else { Origin::Extension },
    }
}
