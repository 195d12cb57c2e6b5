//! `Command::Restore`: adds parts of a backup to a shard. It removes nothing, and what the shard
//! already has takes precedence.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::lazy_box::LazyBox;
use crate::mqtt::{GroupId, Message};
use crate::replica::apply::Scope;
use crate::replica::command::{SubscriptionRecord, WillRecord};
use crate::replica::consumer::{self, ConsumerAction, ConsumerCommand, Declaration};
use crate::replica::event::{Event, OutboxEvent};
use crate::replica::expiry::DueKey;
use crate::replica::ids::{ConnectionRef, ShardId};
use crate::replica::limits::Bounds;
use crate::replica::record_key::RecordKey;
use crate::replica::retained_cursor::RetainedCursor;
use crate::replica::session::{Queue, QueueEntry, QueueHead, Session};
use crate::replica::slot::Slot;
use crate::replica::state::State;
use crate::replica::stored_queue::RETAINED_ORIGIN_MAX;
use crate::signal::ConnectionFacts;

/// Restored messages were acknowledged once, so no limit of a queue refuses them.
const UNBOUNDED: Bounds = Bounds { bytes_max: u64::MAX, extra_entries: usize::MAX, may_discard: false };

/// The content of `Command::Restore`. The order of variants and fields is part of the data format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// The limit for queues that this command creates.
    pub queue_limit: u32,
    pub discard_oldest: bool,
    pub steps: Vec<Step>,
}

/// One change. Steps for a session are ignored unless it exists and is persistent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// Creates an offline session, unless the client has one.
    Session { facts: Arc<ConnectionFacts>, session_expiry_interval_s: u32, expires_in_ms: Option<u64> },
    /// Stores a QoS 2 Packet Identifier, if the client is offline.
    Received { client: ByteString, packet_id: u16 },
    /// Adds a subscription, unless the session has one with that filter.
    Subscription { client: ByteString, subscription: SubscriptionRecord },
    /// Makes a subscription receive its retained messages.
    AwaitsRetained { client: ByteString, filter: ByteString },
    /// Appends to a session's queue. The entry keeps its `seq`, and so its Packet Identifier, if the
    /// client is offline and the queue has not passed that position.
    Entry { client: ByteString, entry: QueueEntry, was_sent: bool },
    /// Appends to a shared subscription's queue.
    GroupEntry { group: GroupId, message: Arc<Message> },
    /// Retains a message, unless its topic has one that is as new.
    Retained(Arc<Message>),
    /// Schedules the Will of an offline session, or publishes it if there is no session.
    Will { client: ByteString, will: WillRecord, due_in_ms: u64 },
}

impl Restore {
    /// The cluster version that introduced `Command::Restore`.
    pub const SINCE: u16 = 6;

    /// A `queue_limit` that marks the queues of `Step::GroupEntry` as waiting for a member. The next
    /// message that is published to such a queue replaces the limit, and so ends the wait. The value is
    /// part of the data format.
    #[doc(hidden)]
    pub const WAITING_LIMIT: u32 = u32::MAX - 1;
    /// The cluster version from which dispatchers keep a waiting queue.
    #[doc(hidden)]
    pub const WAITING_SINCE: u16 = 7;

    /// The approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        self.steps.iter().map(Step::size_bytes).sum()
    }

    /// See `large_payload::messages_mut`. A Will is small, and is stamped when it is due.
    pub(in crate::replica) fn messages_mut(&mut self) -> Vec<&mut Arc<Message>> {
        self.steps.iter_mut().filter_map(Step::message_mut).collect()
    }
}

impl Step {
    fn message_mut(&mut self) -> Option<&mut Arc<Message>> {
        match self {
            Self::Entry { entry, .. } => entry.message.as_mut(),
            Self::GroupEntry { message, .. } | Self::Retained(message) => Some(message),
            Self::Session { .. }
            | Self::Received { .. }
            | Self::Subscription { .. }
            | Self::AwaitsRetained { .. }
            | Self::Will { .. } => None,
        }
    }

    /// The approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        const FIXED: usize = 64;
        FIXED
            + match self {
                Self::Session { facts, .. } => facts.client_id.len() + facts.username.as_ref().map_or(0, |name| name.len()) + 256,
                Self::Received { client, .. } => client.len(),
                Self::Subscription { client, subscription } => client.len() + subscription.filter.full().len(),
                Self::AwaitsRetained { client, filter } => client.len() + filter.len(),
                Self::Entry { client, entry, .. } => client.len() + entry.size_bytes(),
                Self::GroupEntry { group, message } => group.share.len() + group.filter.len() + message.size_bytes(),
                Self::Retained(message) => message.size_bytes(),
                Self::Will { client, will, .. } => client.len() + will.message.size_bytes(),
            }
    }
}

impl State {
    /// Whether a backup's retained message is newer than the one that its topic has.
    pub fn would_restore_retained(&self, message: &Message) -> bool {
        self.retained.get(&message.topic).is_none_or(|present| present.received_at_ms < message.received_at_ms)
    }

    /// Whether a shared subscription has restored messages that stay although it has no member.
    #[doc(hidden)]
    pub fn waits_for_member(&self, group: &GroupId) -> bool {
        self.groups
            .get(group)
            .is_some_and(|kept| kept.queue_head.limit == Restore::WAITING_LIMIT && !kept.queue.entries.is_empty())
    }

    /// How many more entries of retained origin a session's queue takes.
    #[doc(hidden)]
    pub fn retained_room(&self, client: &str) -> usize {
        RETAINED_ORIGIN_MAX.saturating_sub(self.sessions.get(client).map_or(0, |session| session.queue.retained_count as usize))
    }

    /// Whether the entry at this position of a session's queue has had its PUBREC.
    #[doc(hidden)]
    pub fn awaits_pubcomp(&self, client: &str, seq: u64) -> bool {
        let slot = self.sessions.get(client).and_then(|session| session.queue.entries.get(session.queue.find(seq)?));
        slot.is_some_and(|slot| !slot.has_message())
    }

    pub(in crate::replica) fn restore(&mut self, scope: &mut Scope, restore: &Restore) {
        self.has_restored = true;
        let limits = (restore.queue_limit, restore.discard_oldest);
        for step in &restore.steps {
            match step {
                Step::Session { facts, session_expiry_interval_s, expires_in_ms } => {
                    self.restore_session(scope, facts, (*session_expiry_interval_s, *expires_in_ms), limits);
                }
                Step::Received { client, packet_id } => self.restore_received(client, *packet_id),
                Step::Subscription { client, subscription } => self.restore_subscription(scope, client, subscription),
                Step::AwaitsRetained { client, filter } => self.restore_cursor(client, filter),
                Step::Entry { client, entry, was_sent } => self.restore_entry(scope, client, entry, *was_sent),
                Step::GroupEntry { group, message } => {
                    self.payloads.message_arrived(message, 1);
                    self.enqueue_for_group(scope, group, limits, message, QueueEntry::for_group(message), UNBOUNDED);
                }
                Step::Retained(message) => {
                    if self.would_restore_retained(message) {
                        self.retain(scope.now_ms, message);
                    }
                }
                Step::Will { client, will, due_in_ms } => self.restore_will(scope, client, will, *due_in_ms),
            }
        }
    }

    fn restore_session(
        &mut self,
        scope: &mut Scope,
        facts: &Arc<ConnectionFacts>,
        (session_expiry_interval_s, expires_in_ms): (u32, Option<u64>),
        (limit, discard_oldest): (u32, bool),
    ) {
        let client = &facts.client_id;
        if session_expiry_interval_s == 0 || consumer::is_internal(client) || self.sessions.get(client).is_some() {
            return;
        }
        let expires_at_ms = expires_in_ms.map(|in_ms| scope.now_ms.saturating_add(in_ms));
        self.sessions.insert(Session {
            client: client.clone(),
            connection: None,
            facts: Arc::clone(facts),
            lifecycle: false,
            session_expiry_interval_s,
            will: None,
            will_due_ms: None,
            expires_at_ms,
            subscriptions: BTreeMap::new(),
            received: LazyBox::default(),
            queue: Queue::default(),
            queue_head: QueueHead::new(limit, discard_oldest),
            window: 0,
        });
        self.due.change(None, expires_at_ms, || DueKey::Session(client.clone()));
        self.dirty.created(RecordKey::Session(client.clone()));
        self.dirty.created(RecordKey::QueueHead(client.clone()));
        // Routing tables learn from this event that the session is persistent and offline.
        let connection = ConnectionRef { node: 0, incarnation: 0, connection: 0 };
        scope.emit(Event::Disconnected { client: client.clone(), connection });
    }

    fn restore_received(&mut self, client: &ByteString, packet_id: u16) {
        let session = self.sessions.get_mut(client).filter(|session| session.connection.is_none());
        if session.is_some_and(|session| session.received.insert(packet_id)) {
            self.dirty.created(RecordKey::Received(client.clone(), packet_id));
        }
    }

    fn restore_subscription(&mut self, scope: &mut Scope, client: &ByteString, subscription: &SubscriptionRecord) {
        let Some(session) = self.sessions.get_mut(client).filter(|session| session.is_persistent()) else { return };
        if session.subscriptions.contains_key(&subscription.filter) {
            return;
        }
        session.subscriptions.insert(subscription.filter.clone(), subscription.clone());
        self.subscription_count += 1;
        self.dirty.created(RecordKey::Subscription(client.clone(), subscription.filter.clone()));
        scope.emit(Event::Subscribed { client: client.clone(), subscription: subscription.clone() });
    }

    /// The cursor starts again, because the order of retained messages depends on the shards.
    fn restore_cursor(&mut self, client: &ByteString, filter: &ByteString) {
        if self.sessions.get(client).is_some_and(|session| session.connection.is_none()) {
            self.retained_cursors.entry(client.clone()).or_default().insert(filter.clone(), RetainedCursor::start_of(ShardId(0)));
            self.dirty.mark(RecordKey::RetainedCursor(client.clone(), filter.clone()));
        }
    }

    /// Gives a connector that is not configured a queue without filters, which keeps its messages.
    fn ensure_consumer(&mut self, scope: &mut Scope, name: &str) {
        let declaration = Declaration {
            filters: Vec::new(),
            no_local: false,
            messages_max: u32::MAX,
            bytes_max: u64::MAX,
            discard_oldest: false,
        };
        self.apply_consumer(scope, &ConsumerCommand { name: name.into(), action: ConsumerAction::Declare(declaration) });
    }

    fn restore_entry(&mut self, scope: &mut Scope, client: &ByteString, entry: &QueueEntry, was_sent: bool) {
        if let Some(name) = consumer::name_of(client).filter(|_| self.sessions.get(client).is_none()) {
            self.ensure_consumer(scope, name);
        }
        let Some(session) = self.sessions.get_mut(client).filter(|session| session.is_persistent()) else { return };
        let head = &mut session.queue_head;
        let keeps_seq = session.connection.is_none() && !consumer::is_internal(client) && entry.seq >= head.next_seq;
        if keeps_seq {
            head.next_seq = entry.seq;
        }
        // Marking it as sent also marks the entries before it, so those must have been sent too.
        let follows_sent = session.queue.entries.back().is_none_or(|last| last.seq() <= head.sent_seq);
        let is_sent = keeps_seq && was_sent && follows_sent;
        if is_sent {
            head.sent_seq = entry.seq;
            session.queue.set_begun(entry.seq);
        }
        self.dirty.mark(RecordKey::QueueHead(client.clone()));
        match &entry.message {
            Some(message) => {
                self.payloads.message_arrived(message, 1);
                self.enqueue_for_session(scope, client, message, entry.clone(), UNBOUNDED);
            }
            // PUBREL is meaningful only with the original Packet Identifier.
            None if keeps_seq => {
                head.next_seq += 1;
                session.queue.append(Slot::new(entry.clone()));
                self.queued_count += 1;
                self.payloads.entry_added(0);
                self.dirty.session_queue(client);
                self.dirty.entry_created();
            }
            None => {}
        }
        // An entry that was refused or had expired must not leave the mark on the next one.
        if let Some(head) = self.sessions.get_mut(client).map(|session| &mut session.queue_head) {
            head.next_seq = head.next_seq.max(head.sent_seq + 1);
        }
    }

    fn restore_will(&mut self, scope: &mut Scope, client: &ByteString, will: &WillRecord, due_in_ms: u64) {
        let Some(session) = self.sessions.get_mut(client) else {
            let message = Arc::new(Message { received_at_ms: scope.now_ms, ..Message::clone(&will.message) });
            return self.append_outbox(scope, OutboxEvent::Publish { message, dead_known: false });
        };
        if session.connection.is_some() || session.will.is_some() {
            return;
        }
        let due_ms = scope.now_ms.saturating_add(due_in_ms).min(session.expires_at_ms.unwrap_or(u64::MAX));
        session.will = Some(will.clone());
        session.will_due_ms = Some(due_ms);
        self.due.change(None, Some(due_ms), || DueKey::Will(client.clone()));
        self.dirty.mark(RecordKey::Session(client.clone()));
    }
}
