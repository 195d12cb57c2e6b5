//! Adds messages to replicated queues, and applies acknowledgements.

use std::sync::Arc;

use bytestring::ByteString;

use super::apply::Scope;
use super::command::{QueueStep, Target};
use super::dirty::DirtyRecords;
use super::event::Outcome;
use super::expiry::{DueKey, DueTimes};
use super::ids::ConnectionRef;
use super::limits::Bounds;
use super::payload_store::PayloadStore;
use super::record_key::QueueOwner;
use super::session::{Queue, QueueEntry};
use super::slot::Slot;
use super::state::State;
use super::stored_queue::Pushed;
use crate::mqtt::{Message, QoS, ReasonCode};
use crate::signal::{DropReason, Receiver};

impl State {
    /// Queues one message for each target.
    pub(super) fn enqueue(&mut self, scope: &mut Scope, message: &Arc<Message>, targets: &[Target], bounds: Bounds) -> Outcome {
        self.payloads.message_arrived(message, targets.len());
        scope.refused = false;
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
                    self.enqueue_for_session(scope, client, message, entry, bounds);
                }
                Target::Group { group, queue_limit, discard_oldest } => {
                    let entry = QueueEntry::for_group(message);
                    self.enqueue_for_group(scope, group, (*queue_limit, *discard_oldest), message, entry, bounds);
                }
                Target::Member { client, group, retain, subscription_ids } => {
                    self.enqueue_for_member(scope, (client, group), message, *retain, subscription_ids);
                }
                Target::Returned { group } => self.take_back(scope, group, message),
            }
        }
        if scope.refused && self.rejects() { Outcome::Refused(ReasonCode::QuotaExceeded) } else { Outcome::Done }
    }

    pub(super) fn enqueue_for_session(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        message: &Arc<Message>,
        entry: QueueEntry,
        bounds: Bounds,
    ) {
        let bounds = self.bounds_for(client, bounds);
        let Some(session) = self.sessions.get_mut(client).filter(|session| !session.is_expired(scope.now_ms)) else { return };
        let qos = entry.qos;
        if message.is_expired(scope.now_ms) && !session.queue.keeps_expired() {
            return self.report_expired(scope, message.clone(), qos, Receiver::Client(client.clone()));
        }
        let before_ms = session.queue.next_expiry_ms();
        let (bytes_before, retained_origin) = (session.queue.bytes(), entry.retained_origin);
        let pushed = session.queue.push(&mut session.queue_head, entry, bounds);
        scope.refused |= pushed == Pushed::Refused && !retained_origin;
        if pushed != Pushed::Refused {
            self.due.change(before_ms, session.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Session(client.clone())));
            self.dirty.session_queue(client);
            scope.emit_queued(client);
            if session.queue.became_nearly_full(&session.queue_head, bytes_before, bounds) {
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
        let discarded = match pushed {
            Pushed::Queued => Vec::new(),
            Pushed::QueuedInstead { discarded } => discarded,
            Pushed::Refused => {
                return self.report_dropped(scope, message.clone(), qos, owner().receiver(), DropReason::ClientMessageQueueFull);
            }
        };
        self.queued_count += 1;
        self.payloads.entry_added(message.size_bytes() as u64);
        self.dirty.entry_created();
        for slot in discarded {
            let (owner, qos) = (owner(), slot.qos());
            let receiver = self.receiver_of(&owner, slot.seq());
            self.forget_entry(&owner, &slot);
            self.forget_assigned(&owner, slot.seq());
            if let Some(message) = self.message_to_report(scope, &owner, slot) {
                self.report_dropped(scope, message, qos, receiver, DropReason::ClientMessageQueueFull);
            }
        }
    }

    /// Deletes the record of an entry that has left its queue, and stops counting it.
    pub(super) fn forget_entry(&mut self, owner: &QueueOwner, slot: &Slot) {
        self.queued_count -= 1;
        self.payloads.release(slot);
        self.dirty.entry_gone(owner, slot);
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
        if session.queue.entries.len() > session.window() {
            // Further entries move into the send window.
            scope.emit_queued(client);
        }
        let owner = QueueOwner::Session(client.clone());
        let results = apply_steps(&mut session.queue, &owner, steps, &mut self.due, &mut self.dirty, &mut self.payloads);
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
            let Some(message) = self.message_to_report(scope, owner, entry) else { continue };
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
    payloads: &mut PayloadStore,
) -> StepResults {
    let before_ms = queue.next_expiry_ms();
    let mut results = StepResults::default();
    for (seq, step) in steps {
        let Some(index) = queue.find(*seq) else { continue };
        let Some(slot) = queue.entries.get(index) else { continue };
        // Every step ends the entry's need for its message.
        payloads.release(slot);
        let loss = match step {
            QueueStep::Received => {
                dirty.entry_changed(owner, slot);
                queue.forget_message(index);
                continue;
            }
            QueueStep::Completed => None,
            QueueStep::Expired => Some(Loss::Expired),
            QueueStep::Dropped(reason) => Some(Loss::Dropped(*reason)),
        };
        let Some(entry) = queue.take(index) else { continue };
        dirty.entry_gone(owner, &entry);
        results.removed += 1;
        if let Some(loss) = loss {
            results.lost.push((entry, loss));
        }
    }
    due.change(before_ms, queue.next_expiry_ms(), || DueKey::Queue(owner.clone()));
    results
}
