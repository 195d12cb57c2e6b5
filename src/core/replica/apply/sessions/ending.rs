//! Ends connections and sessions, and handles their Wills: on DISCONNECT, node loss, takeover,
//! administrative action or expiry.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::{Message, ReasonCode};
use crate::replica::apply::identity::SessionChange;
use crate::replica::apply::scope::Scope;
use crate::replica::event::{Event, Outcome};
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId};
use crate::replica::outbox::OutboxEvent;
use crate::replica::presence::Status;
use crate::replica::records::QueueOwner;
use crate::replica::sessions::{Ending, WillAction, WillRecord, is_internal};
use crate::replica::since;
use crate::replica::state::State;
use crate::signal::removal::RemovalReason;
use crate::signal::{EndedOn, Initiator, LifecycleEvent};

/// Whether a connection that the broker ends with this code starts a wait in the log entries of
/// cluster version 8.
pub(in crate::replica::apply) fn waits_in_version_8(reason_code: u8) -> bool {
    use ReasonCode::{ServerBusy, ServerShuttingDown, ServerUnavailable};
    [ServerShuttingDown, ServerUnavailable, ServerBusy]
        .iter()
        .any(|code| code.byte() == reason_code)
}

impl State {
    /// Ends a connection if it is still the session's.
    pub(in crate::replica::apply) fn disconnect(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        ending: &Ending,
    ) {
        if self
            .sessions
            .get(client)
            .and_then(|session| session.connection)
            == Some(connection)
        {
            self.end_connection(scope, client, ending);
        }
    }

    /// Ends all connections of this and earlier incarnations of a node, in client id order.
    pub(in crate::replica::apply) fn node_down(
        &mut self,
        scope: &mut Scope,
        node: NodeId,
        incarnation: Incarnation,
    ) {
        let progress = self.head.nodes.get(&node);
        if !progress.is_some_and(|progress| progress.is_dead(incarnation)) {
            let clients = self.sessions.connected_to(node, incarnation);
            self.end_lost(scope, node, incarnation, &clients);
        }
    }

    /// See `Command::EndLost`.
    pub(in crate::replica::apply) fn end_lost(
        &mut self,
        scope: &mut Scope,
        node: NodeId,
        incarnation: Incarnation,
        clients: &[ByteString],
    ) {
        let progress = self.head.nodes.entry(node).or_default();
        if !progress.is_dead(incarnation) {
            progress.dead_through = Some(incarnation);
            self.payloads
                .discard_upload(node, incarnation, &mut self.dirty);
            self.update_channels()
                .end_channel_holders(node, incarnation);
        }
        let ending = Ending {
            initiator: Initiator::Unspecified,
            reason_code: None,
            will: WillAction::Published,
            sent_seq: None,
            session_expiry_interval_s: None,
            is_interrupted: true,
            waits_in_version_8: true,
            remove: None,
        };
        for client in clients {
            let connection = self.sessions.get(client).and_then(|it| it.connection);
            if connection.is_some_and(|at| at.node == node && at.incarnation <= incarnation) {
                self.end_connection(scope, client, &ending);
            }
        }
    }

    /// Disconnects a client on the server's initiative. With `remove`, also removes its session.
    pub(in crate::replica::apply) fn kick(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        reason_code: u8,
        will: bool,
        remove: bool,
    ) {
        let Some(session) = self.sessions.get(client) else {
            return;
        };
        if let Some(connection) = session.connection {
            let shown =
                ReasonCode::from_byte(reason_code).unwrap_or(ReasonCode::AdministrativeAction);
            scope.emit(Event::Close {
                client: client.clone(),
                connection,
                reason_code: shown,
            });
            let ending = Ending {
                initiator: Initiator::Server,
                reason_code: Some(reason_code),
                will: WillAction::of(will),
                sent_seq: None,
                session_expiry_interval_s: None,
                is_interrupted: false,
                waits_in_version_8: waits_in_version_8(reason_code),
                remove: remove.then_some(RemovalReason::SessionDeleted),
            };
            self.end_connection(scope, client, &ending);
        } else if remove {
            if !will {
                self.sessions
                    .take_will(client, &mut self.due, &mut self.dirty);
            }
            self.remove_session(scope, client, RemovalReason::SessionDeleted);
        }
    }

    /// Runs `delete`. If that removes the session, the outcome is the number of its lost messages.
    pub(in crate::replica::apply) fn count_deletion(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        delete: impl FnOnce(&mut Self, &mut Scope),
    ) -> Outcome {
        let existed = self.sessions.get(client).is_some();
        let earlier_events = scope.out.events.len();
        delete(self, scope);
        if !existed || self.sessions.get(client).is_some() {
            return Outcome::Done;
        }
        let mut lost = 0;
        for event in scope.out.events.iter().skip(earlier_events) {
            if let Event::Removed { removal, .. } = event
                && removal.reason == RemovalReason::SessionDeleted
            {
                lost += removal.messages;
            }
        }
        Outcome::Purged(usize::try_from(lost).unwrap_or(usize::MAX))
    }

    /// Ends a session's connection: raises the lifecycle event, handles the Will, and removes the
    /// session or schedules its expiry.
    pub(super) fn end_connection(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        ending: &Ending,
    ) {
        if self.rules.has(since::ASSUMED_SENT) {
            self.sessions
                .update_assumed_sent(client, ending.sent_seq, &mut self.dirty);
        }
        let Some(ended) = self.sessions.end_connection(
            client,
            ending,
            scope.now_ms,
            &mut self.due,
            &mut self.dirty,
        ) else {
            return;
        };
        if self.disk.is_some() && ended.has_entries {
            self.disconnected.push(client.clone());
        }
        self.return_unsent(scope, client);
        let is_awaited = if self.rules.has(since::MEMBER_WAITS) {
            ending.initiator != Initiator::Client
                || (self.rules.has(since::DISCONNECT_WAITS) && self.rules.grace_s > 0)
        } else {
            ending.waits_in_version_8
        };
        if is_awaited {
            self.await_member(scope, client);
        }

        let status = if ended.session_ends {
            Status::Ended
        } else {
            Status::Offline
        };
        let stamp = self.change_presence(
            scope,
            client,
            status,
            Some((ending.initiator, ending.reason_code)),
        );
        let ended_on = self
            .rules
            .has(since::CLUSTER_EVENTS)
            .then(|| EndedOn::new(ended.connection.node, ending.node_fault()));
        if ended_on.is_some_and(|on| on.fault.is_some()) && !is_internal(client) {
            self.count_cut_off(client, ended.connection, ended.session_ends, scope.now_ms);
        }
        if let Some(facts) = ended.lifecycle {
            let event = LifecycleEvent::Disconnected {
                initiator: ending.initiator,
                reason_code: ending.reason_code,
            };
            self.raise_lifecycle(scope, event, facts, stamp, ended_on);
        }
        if ended.session_ends {
            self.discard_session(
                scope,
                client,
                ending.remove.unwrap_or(RemovalReason::SessionEnded),
            );
        } else {
            self.update_lifetime(scope, client, SessionChange::Disconnected);
            if ending.is_interrupted && self.rules.has(since::RESTARTED_DEADLINES) {
                self.sessions.mark_interrupted(client, &mut self.dirty);
            }
            scope.emit(Event::Disconnected {
                client: client.clone(),
                connection: ended.connection,
            });
        }
        if let Some(will) = ended.will {
            self.will_is_due(scope, &will, ended.will_to_check);
        }
    }

    /// Whether `Command::RestartDeadlines` may be submitted, and would change anything.
    pub fn has_deadlines_to_restart(&self) -> bool {
        self.rules.has(since::RESTARTED_DEADLINES)
            && !(self.sessions.interrupted.is_empty() && self.waits.until_ms.is_empty())
    }

    pub(in crate::replica::apply) fn restart_deadlines(&mut self, now_ms: u64) {
        self.restart_grace_periods(now_ms);
        self.sessions
            .restart_deadlines(now_ms, &mut self.due, &mut self.dirty);
        self.waits.restart(now_ms, &mut self.due, &mut self.dirty);
    }

    /// Ends a session that has no connection.
    pub(in crate::replica::apply) fn remove_session(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        reason: RemovalReason,
    ) {
        self.change_presence(scope, client, Status::Ended, None);
        self.discard_session(scope, client, reason);
    }

    /// Removes a session with its subscriptions and queue, and publishes a pending Will
    /// [MQTT-3.1.2-8].
    fn discard_session(&mut self, scope: &mut Scope, client: &ByteString, reason: RemovalReason) {
        let Some(mut session) = self.sessions.remove(client, &mut self.due, &mut self.dirty) else {
            return;
        };
        debug_assert!(
            session.connection.is_none(),
            "a connection ends before its session"
        );
        let queue = std::mem::take(&mut session.queue).into_queue();
        self.remove_queue(
            scope,
            &QueueOwner::Session(client.clone()),
            (queue, session.queue_head.next_seq),
            reason,
        );
        for subscription in session.shared_subscriptions() {
            self.member_left(scope, &subscription.filter);
        }
        self.retained.forget_session(client, &mut self.dirty);
        self.update_channels().forget_store_positions(client);
        let expired_at_ms = session.expires_at_ms.filter(|at_ms| *at_ms <= scope.now_ms);
        scope.emit_session_removed(client.clone(), expired_at_ms);
        if let Some(will) = session
            .will
            .as_ref()
            .filter(|_| session.will_due_ms.is_some())
        {
            self.will_is_due(
                scope,
                will,
                self.sessions.due_wills.to_check(&session.facts),
            );
        }
    }

    pub(in crate::replica::apply) fn remove_abandoned(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connected_at_ms: u64,
    ) {
        if self.sessions.get(client).is_some_and(|it| {
            it.connection.is_none()
                && (scope.is_identified || it.facts.connected_at_ms == connected_at_ms)
        }) {
            self.remove_session(scope, client, RemovalReason::SessionDeleted);
        }
    }

    pub(in crate::replica::apply) fn cancel_will(
        &mut self,
        scope: &Scope,
        client: &ByteString,
        connected_at_ms: u64,
    ) {
        if self.sessions.get(client).is_some_and(|session| {
            scope.is_identified || session.facts.connected_at_ms == connected_at_ms
        }) {
            self.sessions
                .take_will(client, &mut self.due, &mut self.dirty);
        }
    }

    /// Publishes a delayed Will.
    pub(in crate::replica::apply) fn publish_pending_will(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
    ) {
        if let Some(will) = self
            .sessions
            .take_will(client, &mut self.due, &mut self.dirty)
        {
            let session = self.sessions.get(client);
            let to_check = session.and_then(|it| self.sessions.due_wills.to_check(&it.facts));
            self.will_is_due(scope, &will, to_check);
        }
    }

    /// Appends a Will to the outbox. Its Message Expiry Interval starts now.
    pub(in crate::replica::apply) fn publish_will(&mut self, scope: &mut Scope, will: &WillRecord) {
        let message = Arc::new(Message {
            received_at_ms: scope.now_ms,
            ..Message::clone(&will.message)
        });
        self.append_outbox(
            scope,
            OutboxEvent::Publish {
                message,
                dead_known: false,
            },
        );
    }
}
