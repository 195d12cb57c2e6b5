//! Adds messages to replicated queues, and applies acknowledgements.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::{Message, QoS, ReasonCode};
use crate::replica::apply::scope::Scope;
use crate::replica::command::{DroppedTargets, Identity, RoutingOptions, Subject, Target, Targets};
use crate::replica::event::Outcome;
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::{Bounds, Loss, Pushed, QueueEntry, QueueStep, Queues, Slot};
use crate::replica::records::QueueOwner;
use crate::replica::since;
use crate::replica::state::{State, queue_mut};
use crate::signal::{DROP_DETAIL, DropReason, Receiver};
use crate::tenant;

impl State {
    /// Queues one message for each target, and reports those that drop it.
    pub(in crate::replica::apply) fn enqueue(
        &mut self,
        scope: &mut Scope,
        message: &Arc<Message>,
        targets: &Targets,
        bounds: Bounds,
    ) -> Outcome {
        let options = targets.options.unwrap_or(RoutingOptions::NONE);
        self.enqueue_for_each(scope, message, &targets.queued, options, bounds);
        if let Some(dropped) = &targets.dropped {
            self.report_not_queued(scope, message, dropped, options);
        }
        if scope.refused && self.queues.rejects() {
            Outcome::Refused(ReasonCode::QuotaExceeded)
        } else {
            Outcome::Done
        }
    }

    pub(in crate::replica::apply) fn enqueue_for_each(
        &mut self,
        scope: &mut Scope,
        message: &Arc<Message>,
        targets: &[Target],
        options: RoutingOptions,
        bounds: Bounds,
    ) {
        let bounds = self.with_excess(bounds, options.is_burst);
        self.payloads.message_arrived(message, targets.len());
        scope.refused = false;
        let is_shared = self.share(scope, (message, targets), options, None);
        let unshared =
            (targets.iter().enumerate()).filter(|(at, _)| is_shared.get(*at) != Some(&true));
        for (_, target) in unshared {
            match target {
                Target::Session {
                    client,
                    qos,
                    retain,
                    subscription_ids,
                    retained_origin,
                    routing_ns,
                } => {
                    if self.is_successor(client, options) {
                        continue;
                    }
                    let entry = QueueEntry {
                        seq: 0,
                        qos: *qos,
                        retain: *retain,
                        retained_origin: *retained_origin,
                        subscription_ids: subscription_ids.clone(),
                        message: Some(message.clone()),
                        routing_ns: *routing_ns,
                    };
                    self.enqueue_for_session(scope, client, message, entry, bounds);
                }
                Target::Group {
                    group,
                    queue_limit,
                    discard_oldest,
                } => {
                    let entry = QueueEntry::for_group(message);
                    self.enqueue_for_group(
                        scope,
                        group,
                        (*queue_limit, *discard_oldest),
                        message,
                        entry,
                        bounds,
                    );
                }
                Target::Member {
                    client,
                    group,
                    retain,
                    subscription_ids,
                } => {
                    self.enqueue_for_member(
                        scope,
                        (client, group),
                        message,
                        *retain,
                        subscription_ids,
                    );
                }
                Target::Returned { group } => self.take_back(scope, group, message),
            }
        }
    }

    /// Whether a client's session is newer than the one that a message was routed to.
    fn is_successor(&self, client: &ByteString, options: RoutingOptions) -> bool {
        self.is_replaced(&Identity {
            subject: Subject::Session(client.clone()),
            number: options.newest_session,
        })
    }

    /// Reports a message as dropped for each of these targets. The reports share it.
    fn report_not_queued(
        &mut self,
        scope: &mut Scope,
        message: &Arc<Message>,
        dropped: &DroppedTargets,
        options: RoutingOptions,
    ) {
        scope.shortage = Some(dropped.shortage);
        for target in &dropped.targets {
            let (receiver, qos) = match target {
                Target::Session { client, qos, .. }
                    if self.sessions.unexpired(client, scope.now_ms).is_some()
                        && !self.is_successor(client, options) =>
                {
                    (Receiver::Client(client.clone()), *qos)
                }
                Target::Group { group, .. } => {
                    (Receiver::SharedSubscription(group.full()), message.qos)
                }
                Target::Session { .. } | Target::Member { .. } | Target::Returned { .. } => {
                    continue;
                }
            };
            let reason = DropReason::ClientMessageQueueFull;
            self.report_dropped(scope, Arc::clone(message), qos, receiver, reason);
        }
        scope.shortage = None;
    }

    pub(in crate::replica::apply) fn enqueue_for_session(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        message: &Arc<Message>,
        entry: QueueEntry,
        bounds: Bounds,
    ) {
        let bounds = self.sessions.bounds_for(client, bounds);
        self.link_one_to_discard(client, bounds);
        if self.push_for_session(scope, client, message, entry, bounds) {
            self.move_behind_unread(client);
        }
    }

    /// A queue discards only entries that have their `seq`. So one that has got a limit since it
    /// began to share must have such an entry.
    fn link_one_to_discard(&mut self, client: &ByteString, bounds: Bounds) {
        if bounds.may_discard
            && !self.sessions.backlogs.is_empty()
            && (self.sessions.get(client)).is_some_and(|it| it.queue_head.discard_oldest)
        {
            self.link_unread(client, 1);
        }
    }

    /// Pushes an entry within the session's own bounds. Returns true if the entry has overtaken
    /// some that the session has unread in backlogs.
    pub(super) fn push_for_session(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        message: &Arc<Message>,
        entry: QueueEntry,
        bounds: Bounds,
    ) -> bool {
        let Some(session) = self.sessions.unexpired_mut(client, scope.now_ms) else {
            return false;
        };
        let qos = entry.qos;
        if message.is_expired(scope.now_ms) && !session.queue.keeps_expired() {
            self.report_expired(
                scope,
                message.clone(),
                qos,
                Receiver::Client(client.clone()),
            );
            return false;
        }
        let has_unread = session.queue.unread_len() > 0;
        let retained_origin = entry.retained_origin;
        let owner = || QueueOwner::Session(client.clone());
        let has_periods = self.rules.has(since::GRACE_PERIODS);
        let queue = (&*session.queue, &session.queue_head);
        let pushed = if !retained_origin && bounds.may_exceed(queue, &entry, has_periods) {
            self.push_beyond_limit(scope, &owner(), entry, bounds)
        } else {
            let queue = (&mut *session.queue, &mut session.queue_head);
            self.queues.push(queue, entry, bounds, owner, &mut self.due)
        };
        scope.refused |= pushed == Pushed::Refused && !retained_origin;
        if pushed != Pushed::Refused {
            self.dirty.session_queue(client);
            scope.emit_queued(client);
        }
        let has_overtaken = has_unread && pushed != Pushed::Refused;
        self.record_push(scope, pushed, (message, qos), tenant::of_key(client), owner);
        has_overtaken
    }

    /// Marks the records that a push changed, and reports any dropped message with
    /// `Scope::shortage`.
    pub(super) fn record_push(
        &mut self,
        scope: &mut Scope,
        pushed: Pushed,
        (message, qos): (&Arc<Message>, QoS),
        session_tenant: Option<&str>,
        owner: impl Fn() -> QueueOwner,
    ) {
        let discarded = match pushed {
            Pushed::Queued => Vec::new(),
            Pushed::QueuedInstead { discarded } => discarded,
            Pushed::Refused => {
                self.report_dropped(
                    scope,
                    message.clone(),
                    qos,
                    owner().receiver(),
                    DropReason::ClientMessageQueueFull,
                );
                scope.shortage = None;
                return;
            }
        };
        Queues::count_entry(
            message.size_bytes() as u64,
            &mut self.dirty,
            &mut self.payloads,
        );
        if let Some(tenant) = session_tenant.or_else(|| tenant::of_publisher(message)) {
            self.charge_newest_entry(tenant, owner());
        }
        for slot in discarded {
            let owner = owner();
            let qos = slot.qos();
            let receiver = self.sessions.receiver_of(&owner, slot.seq());
            self.queues
                .forget_entry(&owner, &slot, &mut self.dirty, &mut self.payloads);
            self.sessions
                .forget_assigned(&owner, slot.seq(), &mut self.dirty);
            if let Some(message) = self.message_to_report(scope, &owner, slot) {
                self.report_dropped(
                    scope,
                    message,
                    qos,
                    receiver,
                    DropReason::ClientMessageQueueFull,
                );
            }
        }
        scope.shortage = None;
    }

    fn charge_newest_entry(&mut self, tenant: &str, owner: QueueOwner) {
        let queue = queue_mut(&mut self.sessions, &mut self.groups, &owner);
        if let Some(slot) = queue.and_then(|queue| queue.entries.newest_mut()) {
            self.queues.tenants.charge(tenant, slot);
        }
    }

    /// Applies delivery steps from the session's current connection.
    pub(in crate::replica::apply) fn acknowledge(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        steps: &[(u64, QueueStep)],
    ) {
        let (changed, expired) = self.sessions.release_expired(client, steps).unzip();
        let steps = changed.as_deref().unwrap_or(steps);
        let Some(session) = self.sessions.table.current_mut(client, connection) else {
            return;
        };
        if session.queue.entries.len() > session.window() {
            // Further entries move into the send window.
            scope.emit_queued(client);
        }
        let owner = QueueOwner::Session(client.clone());
        let mut lost = self.queues.apply_steps(
            &mut session.queue,
            &owner,
            steps,
            &mut self.due,
            &mut self.dirty,
            &mut self.payloads,
        );
        let expired = expired.into_iter().flatten();
        lost.extend(expired.map(|slot| (slot, Loss::Expired)));
        self.note_progress(scope, &owner, steps);
        self.report_lost(scope, &owner, lost);
        for (seq, _) in steps {
            self.sessions.forget_assigned(&owner, *seq, &mut self.dirty);
        }
    }

    /// Reports the entries that delivery steps dropped or expired.
    pub(super) fn report_lost(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        lost: Vec<(Slot, Loss)>,
    ) {
        self.report_lost_with(scope, owner, lost, None);
    }

    /// `drop_detail` becomes the last user property of each dropped message.
    pub(in crate::replica::apply) fn report_lost_with(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        lost: Vec<(Slot, Loss)>,
        drop_detail: Option<&str>,
    ) {
        for (entry, loss) in lost {
            let qos = entry.qos();
            let receiver = self.sessions.receiver_of(owner, entry.seq());
            let Some(mut message) = self.message_to_report(scope, owner, entry) else {
                continue;
            };
            match loss {
                Loss::Expired => self.report_expired(scope, message, qos, receiver),
                Loss::Dropped(reason) => {
                    if let Some(detail) = drop_detail {
                        Arc::make_mut(&mut message)
                            .user_properties
                            .push((ByteString::from_static(DROP_DETAIL), detail.into()));
                    }
                    self.report_dropped(scope, message, qos, receiver, reason);
                }
            }
        }
    }
}
