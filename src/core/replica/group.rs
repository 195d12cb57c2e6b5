//! The replicated queues of shared subscriptions.
//!
//! Only the dispatcher knows which entries members have in flight. So it reserves a prefetch window
//! at the head of the queue (see `queue::prefetch`). The shard does not expire or discard reserved
//! entries; the dispatcher expires them with `QueueStep::Expired`. A former leader's reservation
//! stays in place until the next dispatcher changes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::apply::Scope;
use super::command::{Assignment, DeclareCommand, QueueStep};
use super::enqueue::apply_steps;
use super::event::{Event, OutboxEvent};
use super::expiry::DueKey;
use super::ids::NodeId;
use super::limits::Bounds;
use super::record_key::{QueueOwner, RecordKey};
use super::session::{Group, Queue, QueueEntry, QueueHead};
use super::state::State;
use super::stored_queue::Pushed;
use crate::mqtt::{GroupId, Message};
use crate::signal::Receiver;

impl State {
    /// Queues one message, creating the queue if needed. The given limits replace the stored ones.
    pub(super) fn enqueue_for_group(
        &mut self,
        scope: &mut Scope,
        id: &GroupId,
        (limit, discard_oldest): (u32, bool),
        message: &Arc<Message>,
        entry: QueueEntry,
        bounds: Bounds,
    ) {
        let qos = entry.qos;
        if message.is_expired(scope.now_ms) {
            return self.report_expired(scope, message.clone(), qos, Receiver::SharedSubscription(id.full()));
        }
        // The `entry` API would clone the id for every message.
        if !self.groups.contains_key(id) {
            self.dirty.created(RecordKey::Group(id.clone()));
            let made = Group { queue: Queue::default(), queue_head: QueueHead::new(limit, discard_oldest) };
            self.groups.insert(id.clone(), made);
        }
        let Some(group) = self.groups.get_mut(id) else { return };
        group.queue_head.limit = limit;
        group.queue_head.discard_oldest = discard_oldest;
        let before_ms = group.queue.next_expiry_ms();
        let bytes_before = group.queue.bytes();
        let pushed = group.queue.push(&mut group.queue_head, entry, bounds);
        scope.refused |= pushed == Pushed::Refused;
        self.dirty.group_queue(id);
        if pushed != Pushed::Refused {
            self.due.change(before_ms, group.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Group(id.clone())));
            scope.emit_group_queued(id);
            if group.queue.became_nearly_full(&group.queue_head, bytes_before, bounds) {
                self.nearly_full = Some(QueueOwner::Group(id.clone()));
            }
        }
        self.record_push(scope, pushed, (message, qos), || QueueOwner::Group(id.clone()));
    }

    /// Applies the steps of deliveries to members.
    pub(super) fn acknowledge_shared(&mut self, scope: &mut Scope, id: &GroupId, steps: &[(u64, QueueStep)]) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let owner = QueueOwner::Group(id.clone());
        let results = apply_steps(&mut group.queue, &owner, steps, &mut self.due, &mut self.dirty, &mut self.payloads);
        self.record_steps(scope, &owner, results);
    }

    /// Moves the end of the prefetch window to `through`, if it is currently `from`.
    pub(super) fn reserve_shared(&mut self, id: &GroupId, from: u64, through: u64) {
        let Some(group) = self.groups.get_mut(id).filter(|group| group.queue_head.sent_seq == from) else { return };
        let before_ms = group.queue.next_expiry_ms();
        group.queue_head.sent_seq = through;
        group.queue.reserve(through);
        self.due.change(before_ms, group.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Group(id.clone())));
        self.dirty.mark(RecordKey::Group(id.clone()));
    }

    /// Moves entries to members' sessions, skipping those that have expired or were discarded. With
    /// `named`, the events name the group, which version 2 nodes cannot decode.
    pub(super) fn assign_shared(&mut self, scope: &mut Scope, id: &GroupId, assignments: &[Assignment], named: bool) {
        let mut steps = Vec::with_capacity(assignments.len());
        let mut events = Vec::with_capacity(assignments.len());
        for assignment in assignments {
            let Some(message) = self.message_of_group(id, assignment.seq) else { continue };
            steps.push((assignment.seq, QueueStep::Completed));
            let (client, retain) = (assignment.client.clone(), assignment.retain);
            let subscription_ids = assignment.subscription_ids.clone();
            events.push(if named {
                OutboxEvent::AssignedFrom { client, group: id.clone(), message, retain, subscription_ids }
            } else {
                OutboxEvent::Assigned { client, message, retain, subscription_ids }
            });
        }
        self.acknowledge_shared(scope, id, &steps);
        for event in events {
            self.append_outbox(scope, event);
        }
    }

    /// Appends a message that a member was never sent. It is ignored if the queue has been removed.
    pub(super) fn take_back(&mut self, scope: &mut Scope, id: &GroupId, message: &Arc<Message>) {
        let Some(group) = self.groups.get(id) else { return };
        let (limit, discard_oldest) = (group.queue_head.limit, group.queue_head.discard_oldest);
        self.enqueue_for_group(scope, id, (u32::MAX, discard_oldest), message, QueueEntry::for_group(message), Bounds::NONE);
        if let Some(group) = self.groups.get_mut(id) {
            group.queue_head.limit = limit;
        }
    }

    /// Replaces a node's declared shared subscriptions in this shard, and creates their queues.
    pub(super) fn declare(&mut self, scope: &mut Scope, declare: &DeclareCommand) {
        let node = declare.node;
        let withdrawn = |(id, nodes): (&GroupId, &BTreeSet<NodeId>)| {
            (nodes.contains(&node) && !declare.groups.contains(id)).then(|| id.clone())
        };
        let withdrawn: Vec<GroupId> = self.declared.iter().filter_map(withdrawn).collect();
        for id in withdrawn {
            let Some(nodes) = self.declared.get_mut(&id) else { continue };
            nodes.remove(&node);
            let is_last = nodes.is_empty();
            self.dirty.mark(RecordKey::Declared(id.clone()));
            if is_last {
                self.declared.remove(&id);
                scope.emit(Event::GroupDeclared { group: id, declared: false });
            }
        }
        for id in &declare.groups {
            let nodes = self.declared.entry(id.clone()).or_default();
            let is_first = nodes.is_empty();
            if !nodes.insert(node) {
                continue;
            }
            self.dirty.mark(RecordKey::Declared(id.clone()));
            if is_first {
                scope.emit(Event::GroupDeclared { group: id.clone(), declared: true });
            }
            if !self.groups.contains_key(id) {
                let queue_head = QueueHead::new(declare.queue_limit, declare.discard_oldest);
                self.groups.insert(id.clone(), Group { queue: Queue::default(), queue_head });
                self.dirty.created(RecordKey::Group(id.clone()));
            }
        }
    }

    /// Removes a shared subscription's queue without reporting its messages.
    pub(super) fn remove_group(&mut self, scope: &mut Scope, id: &GroupId, next_seq: u64) {
        if self.declared.contains_key(id) || self.groups.get(id).is_none_or(|group| group.queue_head.next_seq != next_seq) {
            return;
        }
        let Some(group) = self.groups.remove(id) else { return };
        self.due.change(group.queue.next_expiry_ms(), None, || DueKey::Queue(QueueOwner::Group(id.clone())));
        self.dirty.group_gone(id);
        for entry in &group.queue.entries {
            self.forget_entry(&QueueOwner::Group(id.clone()), entry);
        }
        self.read_ahead.forget(&QueueOwner::Group(id.clone()));
        scope.emit_group_removed(id.clone());
    }
}
