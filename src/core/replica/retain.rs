//! Applies changes to the shard's retained messages. Each topic has at most one.

use std::sync::Arc;

use bytestring::ByteString;

use super::expiry::DueKey;
use super::state::State;
use crate::mqtt::Message;

impl State {
    /// Replaces the topic's retained message [MQTT-3.3.1-5]. An empty or expired message only
    /// removes it [MQTT-3.3.1-6] [MQTT-3.3.1-7].
    pub(super) fn retain(&mut self, now_ms: u64, message: &Arc<Message>) {
        let topic = &message.topic;
        if message.payload.is_empty() || message.is_expired(now_ms) {
            self.remove_retained(topic);
            return;
        }
        let former = self.retained.insert(message.clone());
        let former_due_ms = former.and_then(|former| former.expires_at_ms());
        self.due.change(former_due_ms, message.expires_at_ms(), || DueKey::Retained(topic.clone()));
        self.dirty.retained(topic, Some(Arc::clone(message)));
    }

    pub(super) fn remove_retained(&mut self, topic: &ByteString) {
        let Some(former) = self.retained.remove(topic) else { return };
        self.due.change(former.expires_at_ms(), None, || DueKey::Retained(topic.clone()));
        self.dirty.retained(topic, None);
    }
}
