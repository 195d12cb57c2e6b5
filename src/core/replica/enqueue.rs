//! Adds messages to replicated queues, applies acknowledgements, and reports dropped and expired
//! messages.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use super::apply::Scope;
use super::command::{QueueStep, Target};
use super::event::OutboxEvent;
use super::expiry::{DueKey, DueTimes};
use super::ids::ConnectionRef;
use super::record::DirtyRecords;
use super::record_key::{QueueOwner, RecordKey};
use super::session::{Queue, QueueEntry};
use super::slot::Slot;
use super::state::State;
use super::stored_queue::Pushed;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::{Message, QoS, UserProperties};
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::{DropReason, Dropped, Expired, Receiver, RenderedOnce};

impl State {
    /// Queues one message for each target.
    pub(super) fn enqueue(&mut self, scope: &mut Scope, message: &Arc<Message>, targets: &[Target]) {
        for target in targets {
            match target {
                Target::Session { client, qos, retain, subscription_ids, retained_origin } => {
                    let entry = QueueEntry {
                        seq: 0,
                        qos: *qos,
                        retain: *retain,
                        retained_origin: *retained_origin,
                        subscription_ids: subscription_ids.clone(),
                        message: Some(message.clone()),
                    };
                    self.enqueue_for_session(scope, client, message, entry);
                }
                Target::Group { group, queue_limit, discard_oldest } => {
                    let entry = QueueEntry::for_group(message);
                    self.enqueue_for_group(scope, group, (*queue_limit, *discard_oldest), message, entry);
                }
                Target::Member { client, group, retain, subscription_ids } => {
                    self.enqueue_for_member(scope, (client, group), message, *retain, subscription_ids);
                }
                Target::Returned { group } => self.take_back(scope, group, message),
            }
        }
    }

    pub(super) fn enqueue_for_session(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        message: &Arc<Message>,
        entry: QueueEntry,
    ) {
        let Some(session) = self.sessions.get_mut(client).filter(|session| !session.is_expired(scope.now_ms)) else { return };
        let qos = entry.qos;
        if message.is_expired(scope.now_ms) {
            return self.report_expired(scope, message.clone(), qos, Receiver::Client(client.clone()));
        }
        let before_ms = session.queue.next_expiry_ms();
        let pushed = session.queue.push(&mut session.queue_head, entry);
        if pushed != Pushed::Refused {
            self.due.change(before_ms, session.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Session(client.clone())));
            self.dirty.mark(RecordKey::QueueHead(client.clone()));
            scope.emit_queued(client);
            if session.queue.became_nearly_full(&session.queue_head) {
                self.nearly_full = Some(QueueOwner::Session(client.clone()));
            }
        }
        self.record_push(scope, pushed, (message, qos), || QueueOwner::Session(client.clone()));
    }

    /// Marks the records that a push changed, and reports any dropped message.
    pub(super) fn record_push(
        &mut self,
        scope: &mut Scope,
        pushed: Pushed,
        (message, qos): (&Arc<Message>, QoS),
        owner: impl Fn() -> QueueOwner,
    ) {
        match pushed {
            Pushed::Queued { seq } => {
                self.queued_count += 1;
                self.dirty.created(RecordKey::Entry(owner(), seq));
            }
            Pushed::QueuedInstead { seq, discarded } => {
                self.dirty.created(RecordKey::Entry(owner(), seq));
                let (owner, qos) = (owner(), discarded.qos());
                self.dirty.gone(RecordKey::Entry(owner.clone(), discarded.seq()));
                let receiver = self.receiver_of(&owner, discarded.seq());
                self.forget_assigned(&owner, discarded.seq());
                if let Some(message) = self.message_of_taken(&owner, discarded) {
                    self.report_dropped(scope, message, qos, receiver, DropReason::ClientMessageQueueFull);
                }
            }
            Pushed::Refused => {
                self.report_dropped(scope, message.clone(), qos, owner().receiver(), DropReason::ClientMessageQueueFull);
            }
        }
    }

    /// Applies delivery steps from the session's current connection.
    pub(super) fn acknowledge(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        steps: &[(u64, QueueStep)],
    ) {
        let Some(session) = self.sessions.current_mut(client, connection) else {
            return;
        };
        let owner = QueueOwner::Session(client.clone());
        let results = apply_steps(&mut session.queue, &owner, steps, &mut self.due, &mut self.dirty);
        self.record_steps(scope, &owner, results);
        for (seq, _) in steps {
            self.forget_assigned(&owner, *seq);
        }
    }

    /// Updates the count of queued messages, and reports those that the steps dropped or expired.
    pub(super) fn record_steps(&mut self, scope: &mut Scope, owner: &QueueOwner, results: StepResults) {
        self.queued_count -= results.removed;
        for (entry, loss) in results.lost {
            let (qos, receiver) = (entry.qos(), self.receiver_of(owner, entry.seq()));
            let Some(message) = self.message_of_taken(owner, entry) else { continue };
            match loss {
                Loss::Expired => self.report_expired(scope, message, qos, receiver),
                Loss::Dropped(reason) => self.report_dropped(scope, message, qos, receiver, reason),
            }
        }
    }

    /// The receiver to name when an entry is lost. For an entry assigned to a member, this is the
    /// shared subscription.
    pub(super) fn receiver_of(&self, owner: &QueueOwner, seq: u64) -> Receiver {
        self.group_of(owner, seq).map_or_else(|| owner.receiver(), |group| Receiver::SharedSubscription(group.full()))
    }

    fn report_dropped(&mut self, scope: &mut Scope, message: Arc<Message>, qos: QoS, receiver: Receiver, reason: DropReason) {
        let message = if is_in_namespace(&message.topic, Namespace::Dropped) { without_content(&message) } else { message };
        let dropped = Dropped { message, qos, receiver, reason, at_ms: scope.now_ms, rendered: RenderedOnce::default() };
        self.append_outbox(scope, OutboxEvent::Dropped(dropped));
    }

    pub(super) fn report_expired(&mut self, scope: &mut Scope, message: Arc<Message>, qos: QoS, receiver: Receiver) {
        if is_injected(InjectedFault::ExpiryNotTold) {
            return;
        }
        let message = if is_in_namespace(&message.topic, Namespace::Expired) { without_content(&message) } else { message };
        let expired = Expired { message, qos, receiver, at_ms: scope.now_ms, rendered: RenderedOnce::default() };
        self.append_outbox(scope, OutboxEvent::Expired(expired));
    }
}

/// Strips the payload and properties from a message whose loss is only counted, not republished.
///
/// Outboxes are held in memory and on disk, and a slow subscriber to `$dropped` or `$expired`
/// causes one such event per loss. Older releases keep the whole message here, which is harmless
/// because the content is never read.
fn without_content(message: &Message) -> Arc<Message> {
    Arc::new(Message {
        payload: Bytes::new(),
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: UserProperties::default(),
        ..message.clone()
    })
}

impl QueueOwner {
    /// The owner as reports name it.
    pub(super) fn receiver(&self) -> Receiver {
        match self {
            Self::Session(client) => Receiver::Client(client.clone()),
            Self::Group(group) => Receiver::SharedSubscription(group.full()),
        }
    }
}

/// The entries that delivery steps removed from a queue.
#[derive(Debug, Default)]
pub(super) struct StepResults {
    removed: usize,
    lost: Vec<(Slot, Loss)>,
}

#[derive(Debug)]
enum Loss {
    Expired,
    Dropped(DropReason),
}

/// Applies delivery steps to a queue, skipping unknown sequence numbers.
pub(super) fn apply_steps(
    queue: &mut Queue,
    owner: &QueueOwner,
    steps: &[(u64, QueueStep)],
    due: &mut DueTimes,
    dirty: &mut DirtyRecords,
) -> StepResults {
    let before_ms = queue.next_expiry_ms();
    let mut results = StepResults::default();
    for (seq, step) in steps {
        let Some(index) = queue.find(*seq) else { continue };
        let key = RecordKey::Entry(owner.clone(), *seq);
        let loss = match step {
            QueueStep::Received => {
                dirty.mark(key);
                queue.forget_message(index);
                continue;
            }
            QueueStep::Completed => None,
            QueueStep::Expired => Some(Loss::Expired),
            QueueStep::Dropped(reason) => Some(Loss::Dropped(*reason)),
        };
        let Some(entry) = queue.take(index) else { continue };
        dirty.gone(key);
        results.removed += 1;
        if let Some(loss) = loss {
            results.lost.push((entry, loss));
        }
    }
    due.change(before_ms, queue.next_expiry_ms(), || DueKey::Queue(owner.clone()));
    results
}
