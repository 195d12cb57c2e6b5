//! Sends the retained messages for a new subscription page by page.
//!
//! A cursor is a position in the retained messages of all shards. For a persistent session, one
//! command queues a page and stores the cursor behind it. So a later connection, on any node,
//! continues with the next page, and no message is skipped or queued twice.

use std::cmp::Ordering;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::packet::RetainHandling;
use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::ids::{ConnectionRef, ShardId};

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

    /// Whether a SUBSCRIBE starts a cursor for a subscription that is not shared.
    pub fn is_wanted(handling: RetainHandling, existed: bool) -> bool {
        match handling {
            RetainHandling::Send => true,          // [MQTT-3.3.1-9]
            RetainHandling::SendIfNew => !existed, // [MQTT-3.3.1-10]
            RetainHandling::DoNotSend => false,    // [MQTT-3.3.1-11]
        }
    }

    /// Whether the cursor has yet to reach `topic`, which belongs to `shard`.
    pub fn is_before(&self, shard: ShardId, topic: &str) -> bool {
        match self.shard.0.cmp(&shard.0) {
            Ordering::Less => true,
            Ordering::Equal => self
                .after
                .as_ref()
                .is_none_or(|after| topic_order(after, topic).is_lt()),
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
    /// The approximate size of the encoded page.
    pub fn size_bytes(&self) -> usize {
        let after = |cursor: &RetainedCursor| cursor.after.as_ref().map_or(0, |after| after.len());
        let cursors = self
            .cursors
            .iter()
            .map(|(filter, cursor)| filter.len() + cursor.as_ref().map_or(0, after) + 16);
        self.client.len()
            + self
                .entries
                .iter()
                .map(|entry| entry.message.size_bytes())
                .chain(cursors)
                .sum::<usize>()
    }
}

/// A retained message for one subscription.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RetainedEntry {
    pub message: Arc<Message>,
    pub qos: QoS,
    pub subscription_ids: SubscriptionIds,
}
