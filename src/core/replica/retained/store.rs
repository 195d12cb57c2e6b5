//! Changes to the retained messages of a shard, and to the cursors of the subscriptions that await
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;

use super::claims::Claims;
use super::cursor::RetainedCursor;
use super::tree::RetainedTree;
use super::unconfirmed::Unconfirmed;
use crate::mqtt::{Message, SubscriptionFilter};
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::payloads::INLINE_BYTES_MAX;
use crate::replica::records::{DirtyRecords, RecordKey};
use crate::tenant::{self, Usage, UsageByTenant};

/// The retained messages of a shard. Each topic has at most one.
#[derive(Debug, Default)]
pub(crate) struct RetainedStore {
    pub tree: RetainedTree,
    /// Subscriptions with retained messages left to queue, by client and Topic Filter.
    pub cursors: BTreeMap<ByteString, BTreeMap<ByteString, RetainedCursor>>,
    pub unconfirmed: Unconfirmed,
    pub claims: Claims,
    /// A message counts for the tenant that published it.
    pub tenants: UsageByTenant,
    /// The log index of the last `QueueEvent::Retained` since this replica was loaded. See also
    /// `State::count_retained_change_after`.
    pub changed_index: u64,
}

impl RetainedStore {
    /// Replaces the topic's retained message [MQTT-3.3.1-5]. An empty or expired message only
    /// removes it [MQTT-3.3.1-6] [MQTT-3.3.1-7]. Returns the former message.
    pub(crate) fn retain(
        &mut self,
        now_ms: u64,
        message: &Arc<Message>,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> Option<Arc<Message>> {
        let topic = &message.topic;
        if message.payload.is_empty() || message.is_expired(now_ms) {
            let former = self.tree.get(topic).cloned();
            self.remove(topic, due, dirty);
            return former;
        }
        let former = self.tree.insert(message.clone());
        if let Some(tenant) = tenant::of_publisher(message) {
            self.tenants.charge(tenant, usage_of(message));
        }
        if let Some(former) = &former {
            self.release(former);
        }
        let former_due_ms = former.as_ref().and_then(|former| former.expires_at_ms());
        due.change(former_due_ms, message.expires_at_ms(), || {
            DueKey::Retained(topic.clone())
        });
        dirty.retained(topic, Some(Arc::clone(message)));
        former
    }

    pub(crate) fn remove(
        &mut self,
        topic: &ByteString,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) {
        let Some(former) = self.tree.remove(topic) else {
            return;
        };
        self.release(&former);
        due.change(former.expires_at_ms(), None, || {
            DueKey::Retained(topic.clone())
        });
        dirty.retained(topic, None);
    }

    fn release(&mut self, former: &Message) {
        if let Some(tenant) = tenant::of_publisher(former) {
            self.tenants.release(tenant, usage_of(former));
        }
    }

    pub(crate) fn set_cursor(
        &mut self,
        client: &ByteString,
        filter: &ByteString,
        to: RetainedCursor,
        dirty: &mut DirtyRecords,
    ) {
        self.cursors
            .entry(client.clone())
            .or_default()
            .insert(filter.clone(), to);
        dirty.mark(RecordKey::RetainedCursor(client.clone(), filter.clone()));
    }

    pub(crate) fn forget_cursor(
        &mut self,
        client: &ByteString,
        subscription: &SubscriptionFilter,
        dirty: &mut DirtyRecords,
    ) {
        let Some(cursors) = self
            .cursors
            .get_mut(client)
            .filter(|_| subscription.share.is_none())
        else {
            return;
        };
        if cursors.remove(&subscription.filter).is_some() {
            dirty.gone(RecordKey::RetainedCursor(
                client.clone(),
                subscription.filter.clone(),
            ));
        }
        if cursors.is_empty() {
            self.cursors.remove(client);
        }
    }

    pub(crate) fn forget_session(&mut self, client: &ByteString, dirty: &mut DirtyRecords) {
        self.unconfirmed.remove(client, dirty);
        for filter in self
            .cursors
            .remove(client)
            .into_iter()
            .flat_map(|cursors| cursors.into_keys())
        {
            dirty.gone(RecordKey::RetainedCursor(client.clone(), filter));
        }
    }

    /// Rebuilds the tenants' usage, and the deadlines, which the caller has cleared.
    pub(crate) fn finish_load(&mut self, due: &mut DueTimes) {
        self.tenants = UsageByTenant::default();
        for message in self.tree.iter() {
            if let Some(tenant) = tenant::of_publisher(message) {
                self.tenants.charge(tenant, usage_of(message));
            }
            due.change(None, message.expires_at_ms(), || {
                DueKey::Retained(message.topic.clone())
            });
        }
    }
}

/// A large payload is in the payload store, so it counts for the stored bytes too.
fn usage_of(message: &Message) -> Usage {
    let bytes = message.size_bytes();
    let is_large = message.payload.len() > INLINE_BYTES_MAX;
    Usage::retained((1, bytes)) + Usage::stored(if is_large { bytes as u64 } else { 0 })
}
