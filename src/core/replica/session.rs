//! A session as the shard stores it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::command::{SubscriptionRecord, WillRecord};
use super::ids::ConnectionRef;
use super::slot::Slot;
use super::stored_queue::IN_FLIGHT_MAX;
use crate::lazy_box::LazyBox;
use crate::mqtt::{Message, QoS, SubscriptionFilter, SubscriptionIds};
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
    /// Stored as one record each, so adding one does not rewrite the others.
    #[serde(skip)]
    pub subscriptions: BTreeMap<SubscriptionFilter, SubscriptionRecord>,
    /// QoS 2 Packet Identifiers that await PUBREL. Stored as one record each.
    #[serde(skip)]
    pub received: LazyBox<BTreeSet<u16>>,
    /// Stored as one record per entry.
    #[serde(skip)]
    pub queue: Queue,
    /// Stored separately, because it changes with each queued message.
    #[serde(skip)]
    pub queue_head: QueueHead,
    /// The client's send window, or 0 if that is `IN_FLIGHT_MAX`. Stored separately,
    /// because this struct's encoding is released.
    #[serde(skip)]
    pub window: u16,
}

impl Session {
    /// The number of entries at the head of the queue that may be in flight.
    pub fn window(&self) -> usize {
        if self.window == 0 { IN_FLIGHT_MAX } else { usize::from(self.window) }
    }

    /// Whether the session outlives its connection.
    pub fn is_persistent(&self) -> bool {
        self.session_expiry_interval_s > 0
    }
}

/// The part of a queue that is stored with its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueHead {
    /// `seq` of the next entry; the first is 1.
    pub next_seq: u64,
    /// For a session, the highest `seq` known to have been sent; entries up to it are resent with
    /// DUP. For a shared subscription, the end of the prefetch window (`Command::LendShared`).
    pub sent_seq: u64,
    /// Limit on entries, including those in flight and excluding those of retained origin.
    pub limit: u32,
    pub discard_oldest: bool,
}

impl QueueHead {
    /// The head of a queue that never had an entry.
    pub fn new(limit: u32, discard_oldest: bool) -> Self {
        Self { next_seq: 1, sent_seq: 0, limit, discard_oldest }
    }
}

impl Default for QueueHead {
    fn default() -> Self {
        Self::new(0, false)
    }
}

/// A queue's entries in `seq` order, with gaps where the middle was acknowledged.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Queue {
    /// A slot holds its message, or only metadata if the message is on disk (see `on_disk`).
    pub entries: VecDeque<Slot>,
    /// Entries of retained origin, which have their own limit.
    pub retained_count: u32,
    /// See `Queue::bytes`.
    pub(super) bytes: u64,
    /// (expiry, `seq`) of the entries the shard may expire: those that have an expiry and are not
    /// shielded.
    pub(super) expiring: LazyBox<BTreeSet<(u64, u64)>>,
    /// This many entries at the head may be in flight, so the shard does not expire or discard
    /// them.
    pub(super) shielded: u32,
    /// The end of a shared queue's prefetch window. Entries up to it are protected like shielded
    /// ones.
    pub(super) reserved_seq: u64,
    /// Copy of `QueueHead::sent_seq` for expiry: a QoS 2 message that was sent is resent even if it
    /// has expired [MQTT-4.3.3-7].
    pub(super) begun_seq: u64,
    pub(super) id: QueueId,
}

/// Distinguishes a queue from its owner's earlier queues, which used the same sequence numbers. It
/// is local to the process and not part of the replicated state.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueueId(u64);

static QUEUES_MADE: AtomicU64 = AtomicU64::new(0);

impl QueueId {
    pub(super) fn number(self) -> u64 {
        self.0
    }
}

impl Default for QueueId {
    fn default() -> Self {
        Self(QUEUES_MADE.fetch_add(1, Ordering::Relaxed))
    }
}

impl PartialEq for QueueId {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// A queued message as it is stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct QueueEntry {
    pub seq: u64,
    pub qos: QoS,
    pub retain: bool,
    pub retained_origin: bool,
    pub subscription_ids: SubscriptionIds,
    /// `None` after PUBREC: only PUBREL is still to be exchanged.
    pub message: Option<Arc<Message>>,
}

impl QueueEntry {
    pub(super) fn size_bytes(&self) -> usize {
        self.message.as_ref().map_or(0, |message| message.size_bytes())
    }

    /// An entry for a shared queue. The member's options and granted QoS are applied at dispatch.
    pub(super) fn for_group(message: &Arc<Message>) -> Self {
        Self {
            seq: 0,
            qos: message.qos,
            retain: message.retain,
            retained_origin: false,
            subscription_ids: SubscriptionIds::new(),
            message: Some(message.clone()),
        }
    }
}

/// A shared subscription's queue.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Group {
    #[serde(skip)]
    pub queue: Queue,
    pub queue_head: QueueHead,
}
