//! Removes queued messages that were not delivered, and counts them by queue and reason.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;

use crate::fault_injection::{QueueFault, is_queue_fault};
use crate::mqtt::{GroupId, QoS};
use crate::replica::apply::scope::Scope;
use crate::replica::command::Command;
use crate::replica::event::Event;
use crate::replica::outbox::OutboxEvent;
use crate::replica::queues::{Queue, QueueHead, QueueStep, STEP_ENTRIES, Slot, Tally};
use crate::replica::records::{QueueOwner, WaitCause};
use crate::replica::sessions::{is_internal, reported};
use crate::replica::since;
use crate::replica::state::{State, queue_mut};
use crate::signal::namespace::{Annotation, Namespace, is_in_namespace};
use crate::signal::removal::{Removal, RemovalReason};
use crate::signal::{DropCause, DropReason, Receiver};

/// One `EndGroup` or `DropExcess` removes this many entries, or ends with the one that reaches this
/// many bytes. Changing either needs a new cluster version.
const END_ENTRIES_MAX: usize = 256;
const END_BYTES_MAX: u64 = 1024 * 1024;

/// The first of these entries, as many as one command removes and reports.
pub(super) fn one_step<'a>(slots: impl Iterator<Item = Cow<'a, Slot>>) -> Vec<u64> {
    let mut bytes = 0;
    let fits = |slot: &Cow<'_, Slot>| {
        let fits = bytes < END_BYTES_MAX;
        bytes += slot.bytes();
        fits
    };
    slots
        .take(END_ENTRIES_MAX)
        .take_while(fits)
        .map(|slot| slot.seq())
        .collect()
}

fn emit_removal(scope: &mut Scope, removal: Removal) {
    if !is_queue_fault(QueueFault::NotCounted(removal.reason)) {
        let (node, incarnation, _) = scope.origin;
        scope.emit(Event::Removed {
            removal,
            index: scope.index,
            node,
            incarnation,
        });
    }
}

/// Counts messages that a queue has lost.
pub(super) fn count_tally(
    scope: &mut Scope,
    owner: &QueueOwner,
    tally: Tally,
    reason: RemovalReason,
) {
    if tally.messages() > 0 {
        let removal = Removal {
            receiver: reported(owner.receiver()),
            reason,
            messages: tally.messages() as u64,
            qos: tally.highest_qos(),
            at_ms: scope.now_ms,
        };
        emit_removal(scope, removal);
    }
}

impl State {
    /// Counts a message for each item of `messages`.
    pub(in crate::replica::apply) fn count_removed(
        &mut self,
        scope: &mut Scope,
        messages: impl IntoIterator<Item = QoS>,
        receiver: impl FnOnce() -> Receiver,
        reason: RemovalReason,
    ) {
        if let Some(removal) = Removal::of(messages, receiver, reason, scope.now_ms) {
            emit_removal(scope, removal);
        }
    }

    /// Forgets and counts all entries of a queue whose owner was removed. `next_seq` is that of its
    /// head.
    pub(in crate::replica::apply) fn remove_queue(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        (queue, next_seq): (Queue, u64),
        reason: RemovalReason,
    ) {
        count_tally(scope, owner, queue.tally(), reason);
        if let QueueOwner::Session(client) = owner {
            self.forget_cursors(client, queue.cursors());
        }
        // A connector expects its new queue to begin at 1.
        let is_consumer = matches!(owner, QueueOwner::Session(client) if is_internal(client));
        let takes_steps = queue.entries.len() > STEP_ENTRIES
            && self.rules.has(since::REMOVAL_STEPS)
            && !is_consumer;
        self.queues.forget_queue(
            (queue, takes_steps.then_some(next_seq)),
            owner,
            &mut self.due,
            &mut self.dirty,
            &mut self.payloads,
        );
        self.excesses.set(owner, None, &mut self.dirty);
    }

    /// The head of a new session's queue. It numbers its entries above those of a removed queue.
    pub(in crate::replica::apply) fn new_queue_head(
        &self,
        client: &ByteString,
        limit: u32,
        discard_oldest: bool,
    ) -> QueueHead {
        let mut head = QueueHead::new(limit, discard_oldest);
        if !self.queues.removed.is_empty() {
            let end_seq = (self.queues.removed).end_seq(&QueueOwner::Session(client.clone()));
            head.next_seq = end_seq.unwrap_or(head.next_seq);
        }
        head
    }

    /// Whether entries that no queue needs are still being deleted.
    pub fn has_removals(&self) -> bool {
        !self.queues.removed.is_empty() || self.sessions.backlogs.untrimmed().next().is_some()
    }

    /// The next steps of that deletion.
    pub fn removal_commands(&self) -> Vec<Command> {
        let step = self.queues.removed.next_step();
        let delete = step.map(|(owner, through)| Command::DeleteRemoved {
            owner: owner.clone(),
            through,
        });
        delete.into_iter().chain(self.trim_commands()).collect()
    }

    /// Removes and counts those of `seqs` that a queue has, without reading them, and returns them.
    fn remove_entries(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        seqs: &[u64],
        reason: RemovalReason,
    ) -> Vec<Slot> {
        let Some(queue) = queue_mut(&mut self.sessions, &mut self.groups, owner) else {
            return Vec::new();
        };
        // `apply_steps` returns the entries of any such step. Its reason is not used.
        let steps: Vec<_> = seqs
            .iter()
            .map(|seq| (*seq, QueueStep::Dropped(DropReason::InternalError)))
            .collect();
        let lost = self.queues.apply_steps(
            queue,
            owner,
            &steps,
            &mut self.due,
            &mut self.dirty,
            &mut self.payloads,
        );
        let slots: Vec<Slot> = lost.into_iter().map(|(slot, _)| slot).collect();
        for slot in &slots {
            self.sessions
                .forget_assigned(owner, slot.seq(), &mut self.dirty);
        }
        self.recount_excess(owner);
        count_tally(scope, owner, slots.iter().collect(), reason);
        slots
    }

    pub(in crate::replica::apply) fn purge(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        seqs: &[u64],
    ) -> usize {
        let Some((queue, _)) = self.queue_and_head(owner) else {
            return 0;
        };
        let allowed = queue.discardable_among(seqs);
        self.remove_entries(scope, owner, &allowed, RemovalReason::Purged)
            .len()
    }

    /// Drops entries by `acknowledge`, and reports them as not readable by their receiver.
    pub(in crate::replica::apply) fn withhold(
        &mut self,
        scope: &mut Scope,
        seqs: &[u64],
        acknowledge: impl FnOnce(&mut Self, &mut Scope, &[(u64, QueueStep)]),
    ) {
        let steps: Vec<_> = seqs
            .iter()
            .map(|seq| (*seq, QueueStep::Dropped(DropCause::Withheld.reason())))
            .collect();
        scope.withholds = true;
        acknowledge(self, scope, &steps);
        scope.withholds = false;
    }

    /// The queue's reader is woken, because it may be waiting for one of these entries.
    pub(in crate::replica::apply) fn discard_damaged(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        epoch: Option<u64>,
        seqs: &[u64],
    ) {
        if let QueueOwner::Backlog(id) = owner {
            return self.discard_from_backlog(scope, *id, seqs);
        }
        if !scope.is_identified {
            if let QueueOwner::Group(group) = owner {
                self.groups
                    .ensure_epoch(group, scope.index, &mut self.dirty);
            }
            if self.epoch_of(owner) != epoch {
                return;
            }
        }
        let sent_seq = self.last_possibly_sent(owner);
        let Some(queue) = queue_mut(&mut self.sessions, &mut self.groups, owner) else {
            return;
        };
        let slots = seqs.iter().filter_map(|seq| queue.entries.by_seq(*seq));
        let messages: BTreeMap<u64, QoS> = slots
            .filter(|slot| slot.has_message())
            .map(|slot| (slot.seq(), slot.qos()))
            .collect();
        let step = |(&seq, &qos): (&u64, &QoS)| {
            // The client keeps the Packet Identifier until it gets PUBREL [MQTT-4.3.3-10].
            let needs_pubrel = qos == QoS::ExactlyOnce && seq <= sent_seq;
            (
                seq,
                if needs_pubrel {
                    QueueStep::Received
                } else {
                    QueueStep::Completed
                },
            )
        };
        let steps: Vec<_> = messages.iter().map(step).collect();
        self.queues.apply_steps(
            queue,
            owner,
            &steps,
            &mut self.due,
            &mut self.dirty,
            &mut self.payloads,
        );
        for seq in messages.keys() {
            self.sessions.forget_assigned(owner, *seq, &mut self.dirty);
        }
        self.recount_excess(owner);
        self.count_removed(
            scope,
            messages.into_values(),
            || reported(owner.receiver()),
            RemovalReason::Damaged,
        );
        match owner {
            QueueOwner::Session(client) => scope.emit_queued(client),
            QueueOwner::Group(group) => scope.emit_group_queued(group),
            QueueOwner::Backlog(_) => {}
        }
    }

    /// The last entry of a queue that an MQTT client may have been sent under that entry's Packet
    /// Identifier, or 0.
    fn last_possibly_sent(&self, owner: &QueueOwner) -> u64 {
        let QueueOwner::Session(client) = owner else {
            return 0;
        };
        let Some(session) = self.sessions.get(client).filter(|_| !is_internal(client)) else {
            return 0;
        };
        let window = if session.connection.is_some() {
            session.window()
        } else {
            0
        };
        session
            .queue
            .last_possibly_sent(window)
            .max(session.queue_head.sent_seq)
    }

    /// Removes a shared subscription's queue. Its messages are only counted.
    pub(in crate::replica::apply) fn remove_group(
        &mut self,
        scope: &mut Scope,
        id: &GroupId,
        next_seq: u64,
    ) {
        // A member can have come and gone since the command was submitted.
        if self.waits.has(id, WaitCause::Backlog) {
            return;
        }
        let Some(group) = self.groups.remove(id, next_seq, &mut self.dirty) else {
            return;
        };
        // Before cluster version 8, older replicas number each queue from 1.
        if self.waits.seconds.is_some() || self.rules.has(since::REMOVAL_STEPS) {
            self.groups.raise_first_seq(next_seq, &mut self.dirty);
        }
        self.remove_queue(
            scope,
            &QueueOwner::Group(id.clone()),
            (group.queue, next_seq),
            RemovalReason::GroupEnded,
        );
        scope.emit_group_removed(id.clone());
    }

    /// Moves the oldest messages of a shared subscription to `$dropped`, and removes its queue once
    /// that is empty.
    pub(in crate::replica::apply) fn end_group(
        &mut self,
        scope: &mut Scope,
        id: &GroupId,
        next_seq: u64,
        annotation: &Annotation,
    ) {
        let removable = self.groups.removable(id, next_seq);
        let Some(group) = removable.filter(|_| !self.waits.has(id, WaitCause::Backlog)) else {
            return;
        };
        let seqs = one_step(group.queue.entries.iter());
        let is_last = seqs.len() == group.queue.entries.len();
        let owner = QueueOwner::Group(id.clone());
        for slot in self.remove_entries(scope, &owner, &seqs, RemovalReason::GroupEnded) {
            let qos = slot.qos();
            if let Some(message) = self.message_to_report(scope, &owner, slot)
                && !is_in_namespace(&message.topic, Namespace::Dropped)
                && let Some(topic) = Namespace::Dropped.wrap(&message.topic)
            {
                let message = Arc::new(annotation.clone().republish(
                    &message,
                    topic,
                    qos,
                    scope.now_ms,
                ));
                self.append_outbox(
                    scope,
                    OutboxEvent::Publish {
                        message,
                        dead_known: false,
                    },
                );
            } else {
                // A replica on which the topic is damaged reports the message, and later events
                // must have the same positions there.
                scope.ordinal += 1;
            }
        }
        if is_last {
            self.remove_group(scope, id, next_seq);
        }
    }
}
