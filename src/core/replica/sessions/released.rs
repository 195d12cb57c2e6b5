//! The released form of a session. Its map takes 1,800 bytes for a single subscription, so the shard
//! holds a `StoredSession`, and makes this copy only for callers of the released accessors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::session::{StoredSession, SubscriptionRecord, WillRecord, window_len};
use crate::lazy_box::LazyBox;
use crate::mqtt::SubscriptionFilter;
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::{Queue, QueueHead};
use crate::signal::ConnectionFacts;

/// A client's session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Session {
    pub client: ByteString,
    /// The connection, while there is one.
    pub connection: Option<ConnectionRef>,
    /// Facts of the current or last connection.
    pub facts: Arc<ConnectionFacts>,
    /// Whether this connection's lifecycle events are wanted.
    pub lifecycle: bool,
    pub session_expiry_interval_s: u32,
    pub will: Option<WillRecord>,
    /// Shard time in ms; set while a delayed Will is pending.
    pub will_due_ms: Option<u64>,
    /// Shard time in ms; set while disconnected with a finite expiry.
    pub expires_at_ms: Option<u64>,
    /// Not part of this struct's released encoding, like the fields below. See `layout` for their
    /// records.
    #[serde(skip)]
    pub subscriptions: BTreeMap<SubscriptionFilter, SubscriptionRecord>,
    /// QoS 2 Packet Identifiers that await PUBREL. Stored as one record each.
    #[serde(skip)]
    pub received: LazyBox<BTreeSet<u16>>,
    /// Stored as one record per entry.
    #[serde(skip)]
    pub queue: Queue,
    /// Has its own record from the first message on, because it changes with each one.
    #[serde(skip)]
    pub queue_head: QueueHead,
    /// The client's send window, or 0 if that is `IN_FLIGHT_MAX`.
    #[serde(skip)]
    pub window: u16,
}

impl Session {
    pub(super) fn of(stored: &StoredSession) -> Self {
        Self {
            client: stored.client.clone(),
            connection: stored.connection,
            facts: Arc::clone(&stored.facts),
            lifecycle: stored.lifecycle,
            session_expiry_interval_s: stored.session_expiry_interval_s,
            will: stored.will.clone(),
            will_due_ms: stored.will_due_ms,
            expires_at_ms: stored.expires_at_ms,
            subscriptions: stored
                .subscriptions
                .values()
                .map(|record| (record.filter.clone(), record.clone()))
                .collect(),
            received: stored.received.clone(),
            queue: stored.queue.to_queue(),
            queue_head: stored.queue_head.clone(),
            window: stored.window,
        }
    }

    /// The number of entries at the head of the queue that may be in flight.
    pub fn window(&self) -> usize {
        window_len(self.window)
    }

    /// The prefix of the session's topics.
    pub fn mount_point(&self) -> Option<&str> {
        self.facts.mount_point()
    }

    /// Whether the session outlives its connection.
    pub fn is_persistent(&self) -> bool {
        self.session_expiry_interval_s > 0
    }
}
