//! Changes to the retained messages of a shard, and to the cursors of the subscriptions that await
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;

use super::claims::Claims;
use super::copies::Copies;
use super::cursor::RetainedCursor;
use super::tree::RetainedTree;
use super::unconfirmed::Unconfirmed;
use super::unretained::Unretained;
use crate::mqtt::{Message, SubscriptionFilter};
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::{cursor_bytes, retained_bytes};
use crate::replica::payloads::{INLINE_BYTES_MAX, PayloadStore};
use crate::replica::records::{DirtyRecords, RecordKey};
use crate::tenant::{self, Usage, UsageByTenant};

/// The retained messages of a shard. Each topic has at most one.
#[derive(Debug, Default)]
pub(crate) struct RetainedStore {
    pub tree: RetainedTree,
    /// Subscriptions with retained messages left to queue, by client and Topic Filter.
    pub cursors: BTreeMap<ByteString, BTreeMap<ByteString, RetainedCursor>>,
    pub unconfirmed: Unconfirmed,
    pub unretained: Unretained,
    pub claims: Claims,
    pub copies: Copies,
    /// A message counts for the tenant that published it.
    pub tenants: UsageByTenant,
    /// The log index of the last `Event::Retained` since this replica was loaded. See also
    /// `State::count_retained_change_after`.
    pub changed_index: u64,
    /// The memory of `tree`.
    pub footprint: u64,
    pub cursors_footprint: u64,
}

impl RetainedStore {
    /// Replaces the topic's retained message [MQTT-3.3.1-5]. An empty or expired message only
    /// removes it [MQTT-3.3.1-6] [MQTT-3.3.1-7]. Returns the former message.
    pub(crate) fn retain(
        &mut self,
        now_ms: u64,
        message: &Arc<Message>,
        payloads: &PayloadStore,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> Option<Arc<Message>> {
        let topic = &message.topic;
        if message.payload.is_empty() || message.is_expired(now_ms) {
            let former = self.tree.get(topic).cloned();
            self.remove(topic, due, dirty);
            return former;
        }
        // The payload store finds an uploaded payload by its address.
        let kept = Arc::new(match payloads.of(message) {
            Some(_) => message.detached_with(message.payload.clone()),
            None => message.detached(),
        });
        let topic = &kept.topic;
        let former = self.tree.insert(Arc::clone(&kept));
        self.footprint += retained_bytes(message);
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
        dirty.retained(&former.topic, None);
    }

    fn release(&mut self, former: &Message) {
        self.footprint -= retained_bytes(former);
        if let Some(tenant) = tenant::of_publisher(former) {
            self.tenants.release(tenant, usage_of(former));
        }
    }

    pub(crate) fn set_cursor(
        &mut self,
        client: &ByteString,
        filter: &ByteString,
        mut to: RetainedCursor,
        dirty: &mut DirtyRecords,
    ) {
        // Copies, because the originals may be slices of packets.
        to.after = to.after.as_deref().map(ByteString::from);
        self.cursors_footprint += cursor_bytes(filter, to.after.as_deref());
        let cursors = self.cursors.entry(client.clone()).or_default();
        if let Some(former) = cursors.insert(ByteString::from(&**filter), to) {
            self.cursors_footprint -= cursor_bytes(filter, former.after.as_deref());
        }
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
        if let Some(cursor) = cursors.remove(&subscription.filter) {
            self.cursors_footprint -= cursor_bytes(&subscription.filter, cursor.after.as_deref());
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
        for (filter, cursor) in self.cursors.remove(client).into_iter().flatten() {
            self.cursors_footprint -= cursor_bytes(&filter, cursor.after.as_deref());
            dirty.gone(RecordKey::RetainedCursor(client.clone(), filter));
        }
    }

    /// Rebuilds the counts, and the deadlines, which the caller has cleared.
    pub(crate) fn finish_load(&mut self, due: &mut DueTimes) {
        self.tenants = UsageByTenant::default();
        self.cursors_footprint = self
            .cursors
            .values()
            .flatten()
            .map(|(filter, cursor)| cursor_bytes(filter, cursor.after.as_deref()))
            .sum();
        self.footprint = 0;
        for message in self.tree.iter() {
            self.footprint += retained_bytes(message);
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
