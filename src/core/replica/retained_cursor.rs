//! Sends the retained messages for a new subscription page by page.
//!
//! A cursor is a position in the retained messages of all shards. For a persistent session, one
//! command queues a page and stores the cursor behind it. So a later connection, on any node,
//! continues with the next page, and no message is skipped or queued twice.

use std::cmp::Ordering;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::{Scope, superseded};
use super::command::Target;
use super::event::Outcome;
use super::ids::{ConnectionRef, ShardId};
use super::record_key::RecordKey;
use super::state::State;
use super::time::shift;
use crate::mqtt::{Message, QoS, SubscriptionFilter, SubscriptionIds};

/// A position in the retained messages, which are ordered by shard and then by topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedCursor {
    pub shard: ShardId,
    /// The last topic of that shard that has been handled. `None` is the start of the shard.
    pub after: Option<ByteString>,
}

impl RetainedCursor {
    pub fn start_of(shard: ShardId) -> Self {
        Self { shard, after: None }
    }

    /// Whether the cursor has yet to reach `topic`, which belongs to `shard`.
    pub fn is_before(&self, shard: ShardId, topic: &str) -> bool {
        match self.shard.0.cmp(&shard.0) {
            Ordering::Less => true,
            Ordering::Equal => self.after.as_ref().is_none_or(|after| topic_order(after, topic).is_lt()),
            Ordering::Greater => false,
        }
    }
}

/// The order of a shard's retained messages.
pub fn topic_order(one: &str, other: &str) -> Ordering {
    one.split('/').cmp(other.split('/'))
}

/// Consecutive retained messages of one shard that match a filter.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RetainedRange {
    pub messages: Vec<Arc<Message>>,
    /// The last topic that the range covers. `None` if it reaches the end of the shard.
    pub through: Option<ByteString>,
}

/// The content of `Command::QueueRetained`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RetainedPage {
    pub client: ByteString,
    pub connection: ConnectionRef,
    pub entries: Vec<RetainedEntry>,
    /// The new cursors of subscriptions, by Topic Filter. `None` means that no page follows.
    pub cursors: Vec<(ByteString, Option<RetainedCursor>)>,
}

impl RetainedPage {
    /// The cluster version that introduced `Command::QueueRetained`.
    pub const SINCE: u16 = 5;

    /// The approximate size of the encoded page.
    pub fn size_bytes(&self) -> usize {
        let after = |cursor: &RetainedCursor| cursor.after.as_ref().map_or(0, |after| after.len());
        let cursors = self.cursors.iter().map(|(filter, cursor)| filter.len() + cursor.as_ref().map_or(0, after) + 16);
        self.client.len() + self.entries.iter().map(|entry| entry.message.size_bytes()).chain(cursors).sum::<usize>()
    }
}

/// A retained message for one subscription.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RetainedEntry {
    pub message: Arc<Message>,
    pub qos: QoS,
    pub subscription_ids: SubscriptionIds,
}

impl State {
    /// The unexpired messages among the next `max` retained messages that match `filter`. `after`
    /// must match the filter.
    pub fn retained_range(&self, filter: &str, after: Option<&str>, max: usize, now_ms: u64) -> RetainedRange {
        let now_ms = shift(now_ms, self.local_skew_ms());
        let mut matching = self.retained.matching_after(filter, after);
        let (mut messages, mut last) = (Vec::new(), None);
        for message in matching.by_ref().take(max) {
            last = Some(message);
            if !message.is_expired(now_ms) {
                messages.push(self.in_local_time(message));
            }
        }
        // A copy, because the topic may share its allocation with a large payload.
        let through = matching.next().and(last).map(|last| ByteString::from(&*last.topic));
        RetainedRange { messages, through }
    }

    /// The subscriptions of a session that have retained messages left to queue, by Topic Filter.
    pub fn retained_cursors(&self, client: &str) -> impl Iterator<Item = (&ByteString, &RetainedCursor)> {
        self.retained_cursors.get(client).into_iter().flatten()
    }

    pub(super) fn queue_retained(&mut self, scope: &mut Scope, page: &RetainedPage) -> Outcome {
        let client = &page.client;
        if self.sessions.current_mut(client, page.connection).is_none() {
            return superseded();
        }
        for RetainedEntry { message, qos, subscription_ids } in &page.entries {
            let (client, subscription_ids) = (client.clone(), subscription_ids.clone());
            let target = Target::Session { client, qos: *qos, retain: true, subscription_ids, retained_origin: true };
            self.enqueue(scope, message, &[target], self.bounds());
        }
        for (filter, cursor) in &page.cursors {
            let subscription = SubscriptionFilter { share: None, filter: filter.clone() };
            let is_subscribed =
                self.sessions.get(client).is_some_and(|session| session.subscriptions.contains_key(&subscription));
            match cursor.as_ref().filter(|_| is_subscribed) {
                Some(cursor) => {
                    self.retained_cursors.entry(client.clone()).or_default().insert(filter.clone(), cursor.clone());
                    self.dirty.mark(RecordKey::RetainedCursor(client.clone(), filter.clone()));
                }
                None => self.forget_retained_cursor(client, &subscription),
            }
        }
        Outcome::Done
    }

    pub(super) fn forget_retained_cursor(&mut self, client: &ByteString, subscription: &SubscriptionFilter) {
        let Some(cursors) = self.retained_cursors.get_mut(client).filter(|_| subscription.share.is_none()) else { return };
        if cursors.remove(&subscription.filter).is_some() {
            self.dirty.gone(RecordKey::RetainedCursor(client.clone(), subscription.filter.clone()));
        }
        if cursors.is_empty() {
            self.retained_cursors.remove(client);
        }
    }

    pub(super) fn forget_retained_cursors(&mut self, client: &ByteString) {
        for filter in self.retained_cursors.remove(client).into_iter().flat_map(|cursors| cursors.into_keys()) {
            self.dirty.gone(RecordKey::RetainedCursor(client.clone(), filter));
        }
    }
}

#[cfg(test)]
#[path = "retained_cursor_test.rs"]
mod tests;
