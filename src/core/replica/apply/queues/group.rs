//! Commands for the queues of shared subscriptions, and the moves of QoS 2 messages between such a
//! queue and a member's session.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::{GroupId, Message, QoS, SubscriptionIds};
use crate::replica::apply::scope::Scope;
use crate::replica::command::{Assignment, DeclareCommand};
use crate::replica::event::Event;
use crate::replica::ids::ConnectionRef;
use crate::replica::outbox::OutboxEvent;
use crate::replica::queues::{Bounds, Held, Pushed, QueueEntry, QueueHead, QueueStep};
use crate::replica::records::QueueOwner;
use crate::replica::since;
use crate::replica::state::State;
use crate::signal::Receiver;
use crate::signal::removal::RemovalReason;

impl State {
    /// Queues one message, creating the queue if needed. The given limits replace the stored ones.
    pub(in crate::replica::apply) fn enqueue_for_group(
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
            return self.report_expired(
                scope,
                message.clone(),
                qos,
                Receiver::SharedSubscription(id.full()),
            );
        }
        self.ensure_group(scope, id, &QueueHead::new(limit, discard_oldest));
        self.groups
            .update_held(id, Held::default(), &mut self.dirty);
        let bounds = self.groups.bounds_for(id, bounds);
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let former_limit = std::mem::replace(&mut group.queue_head.limit, limit);
        group.queue_head.discard_oldest = discard_oldest;
        let owner = || QueueOwner::Group(id.clone());
        let has_periods = self.rules.has(since::GRACE_PERIODS);
        let pushed = if bounds.may_exceed((&group.queue, &group.queue_head), &entry, has_periods) {
            self.push_beyond_limit(scope, &owner(), entry, bounds)
        } else {
            let queue = (&mut group.queue, &mut group.queue_head);
            self.queues.push(queue, entry, bounds, owner, &mut self.due)
        };
        if limit != former_limit {
            self.groups.index_limit(id, limit);
        }
        scope.refused |= pushed == Pushed::Refused;
        self.dirty.group_queue(id);
        if pushed != Pushed::Refused {
            scope.emit_group_queued(id);
        }
        self.record_push(scope, pushed, (message, qos), None, owner);
    }

    /// Applies the steps of deliveries to members.
    pub(in crate::replica::apply) fn acknowledge_shared(
        &mut self,
        scope: &mut Scope,
        id: &GroupId,
        steps: &[(u64, QueueStep)],
    ) {
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let owner = QueueOwner::Group(id.clone());
        let lost = self.queues.apply_steps(
            &mut group.queue,
            &owner,
            steps,
            &mut self.due,
            &mut self.dirty,
            &mut self.payloads,
        );
        self.note_progress(scope, &owner, steps);
        self.report_lost(scope, &owner, lost);
    }

    /// Moves entries to members' sessions, skipping those that have expired or were discarded. With
    /// `named`, the events name the group, which version 2 nodes cannot decode.
    pub(in crate::replica::apply) fn assign_shared(
        &mut self,
        scope: &mut Scope,
        id: &GroupId,
        assignments: &[Assignment],
        named: bool,
    ) {
        let mut steps = Vec::with_capacity(assignments.len());
        let mut events = Vec::with_capacity(assignments.len());
        for assignment in assignments {
            let Some(message) = self.message_of_group(id, assignment.seq) else {
                continue;
            };
            steps.push((assignment.seq, QueueStep::Completed));
            let client = assignment.client.clone();
            let retain = assignment.retain;
            let subscription_ids = assignment.subscription_ids.clone();
            events.push(if named {
                OutboxEvent::AssignedFrom {
                    client,
                    group: id.clone(),
                    message,
                    retain,
                    subscription_ids,
                }
            } else {
                OutboxEvent::Assigned {
                    client,
                    message,
                    retain,
                    subscription_ids,
                }
            });
        }
        self.acknowledge_shared(scope, id, &steps);
        for event in events {
            self.append_outbox(scope, event);
        }
    }

    /// Queues a message for the chosen member, or returns it to the group if the member cannot take
    /// it.
    pub(super) fn enqueue_for_member(
        &mut self,
        scope: &mut Scope,
        (client, group): (&ByteString, &GroupId),
        message: &Arc<Message>,
        retain: bool,
        subscription_ids: &SubscriptionIds,
    ) {
        if !(self.sessions.get(client)).is_some_and(|session| session.takes_assigned(group)) {
            return self.append_outbox(
                scope,
                OutboxEvent::Returned {
                    group: group.clone(),
                    message: message.clone(),
                },
            );
        }
        if message.is_expired(scope.now_ms) {
            let receiver = Receiver::SharedSubscription(group.full());
            return self.report_expired(scope, message.clone(), QoS::ExactlyOnce, receiver);
        }
        // The entry needs its `seq` now, so the unread entries get theirs first. `takes_assigned`
        // has bounded their number.
        self.link_unread(client, usize::MAX);
        let Some(seq) = self.sessions.get(client).map(|it| it.queue_head.next_seq) else {
            return;
        };
        let entry = QueueEntry {
            qos: QoS::ExactlyOnce,
            retain,
            subscription_ids: subscription_ids.clone(),
            ..QueueEntry::for_group(message)
        };
        // The dispatcher's window bounds these, and `takes_assigned` has checked the count.
        self.push_for_session(scope, client, message, entry, Bounds::NONE);
        if self
            .sessions
            .get(client)
            .is_some_and(|session| session.queue_head.next_seq > seq)
        {
            self.sessions.assign(client, seq, group, &mut self.dirty);
        }
    }

    /// Returns unsent messages to their groups, in order. Sent ones stay with the session.
    pub(in crate::replica::apply) fn return_unsent(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
    ) {
        self.return_chosen(scope, client, |_| true);
    }

    /// `seqs` are in ascending order.
    pub(in crate::replica::apply) fn return_assigned(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        seqs: &[u64],
    ) {
        if self
            .sessions
            .table
            .current_mut(client, connection)
            .is_some()
        {
            self.return_chosen(scope, client, |seq| seqs.binary_search(&seq).is_ok());
            self.note_progress(scope, &QueueOwner::Session(client.clone()), &[]);
            // Further entries move into the send window.
            scope.emit_queued(client);
        }
    }

    fn return_chosen(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        is_chosen: impl Fn(u64) -> bool,
    ) {
        for (group, slot) in self.sessions.take_unsent(
            client,
            is_chosen,
            &mut self.queues,
            &mut self.due,
            &mut self.dirty,
        ) {
            let owner = QueueOwner::Session(client.clone());
            self.queues
                .forget_entry(&owner, &slot, &mut self.dirty, &mut self.payloads);
            if let Some(message) = self.message_to_move(&owner, &slot) {
                self.append_outbox(scope, OutboxEvent::Returned { group, message });
            }
        }
    }

    /// Appends a message that a member was never sent. A queue that has been removed is created
    /// again, so that it waits for a member or reports this message. Before cluster version 8, the
    /// message is only counted.
    pub(super) fn take_back(&mut self, scope: &mut Scope, id: &GroupId, message: &Arc<Message>) {
        if self.waits.seconds.is_some() && !message.is_expired(scope.now_ms) {
            self.ensure_group(scope, id, &QueueHead::new(u32::MAX, false));
        }
        let Some(group) = self.groups.get(id) else {
            return self.count_removed(
                scope,
                [message.qos],
                || Receiver::SharedSubscription(id.full()),
                RemovalReason::GroupEnded,
            );
        };
        let QueueHead {
            limit,
            discard_oldest,
            next_seq,
            ..
        } = group.queue_head;
        self.enqueue_for_group(
            scope,
            id,
            (u32::MAX, discard_oldest),
            message,
            QueueEntry::for_group(message),
            Bounds::NONE,
        );
        if let Some(group) = self.groups.by_id.get_mut(id) {
            group.queue_head.limit = limit;
            if group.queue_head.next_seq > next_seq {
                self.groups
                    .returned
                    .note(id, &group.queue, next_seq, message);
            }
            self.groups.index_limit(id, limit);
        }
        self.review_backlog(scope, id, &[]);
    }

    pub(in crate::replica::apply) fn declare(
        &mut self,
        scope: &mut Scope,
        declare: &DeclareCommand,
    ) {
        let head = QueueHead::new(declare.queue_limit, declare.discard_oldest);
        for id in &declare.groups {
            self.ensure_group(scope, id, &head);
        }
        let emit = |group, declared| scope.emit(Event::GroupDeclared { group, declared });
        self.groups
            .declare(declare.node, &declare.groups, &mut self.dirty, emit);
    }
}
