//! Ends connections and sessions, and handles their Wills: on DISCONNECT, node loss, takeover,
//! administrative action or expiry.

use std::sync::Arc;

use bytestring::ByteString;

use super::apply::Scope;
use super::command::WillRecord;
use super::event::{Event, OutboxEvent};
use super::expiry::DueKey;
use super::ids::{ConnectionRef, Incarnation, NodeId};
use super::record_key::{QueueOwner, RecordKey};
use super::session::Session;
use super::state::State;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::{Message, ReasonCode};
use crate::signal::{Initiator, LifecycleEvent};

/// The Session Expiry Interval that means "never expires" [MQTT 5 section 3.1.2.11.2].
const NEVER_EXPIRES_S: u32 = u32::MAX;

/// The end of a connection.
#[derive(Debug)]
pub(super) struct Ending {
    pub initiator: Initiator,
    pub reason_code: Option<u8>,
    pub will: WillAction,
    /// Highest `seq` sent to the client, if known.
    pub sent_seq: Option<u64>,
    /// Seconds; `None` keeps the value from CONNECT.
    pub session_expiry_interval_s: Option<u32>,
    /// Also remove the session, even if it is persistent.
    pub remove: bool,
}

/// What to do with the Will when the connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WillAction {
    /// [MQTT-3.14.4-3]
    Discarded,
    /// After its delay or when the session ends, whichever is first [MQTT-3.1.2-8].
    Published,
    /// Published at once, unless it has a delay and the session continues. Then it is discarded.
    TakenOver,
}

impl WillAction {
    pub(super) fn of(will: bool) -> Self {
        if will { Self::Published } else { Self::Discarded }
    }
}

impl Session {
    /// Whether the Session Expiry Interval has passed.
    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }
}

impl State {
    /// Ends a connection if it is still the session's.
    pub(super) fn disconnect(&mut self, scope: &mut Scope, client: &ByteString, connection: ConnectionRef, ending: &Ending) {
        if self.sessions.get(client).and_then(|session| session.connection) == Some(connection) {
            self.end_connection(scope, client, ending);
        }
    }

    /// Ends all connections of this and earlier incarnations of a node, in client id order.
    pub(super) fn node_down(&mut self, scope: &mut Scope, node: NodeId, incarnation: Incarnation) {
        let progress = self.head.nodes.entry(node).or_default();
        if progress.is_dead(incarnation) {
            return;
        }
        progress.dead_through = Some(incarnation);
        self.discard_upload(node, incarnation);
        self.end_channel_holders(node, incarnation);
        let is_of_node = |at: ConnectionRef| at.node == node && at.incarnation <= incarnation;
        let of_node = self.sessions.unordered().filter(|session| session.connection.is_some_and(is_of_node));
        let mut clients: Vec<ByteString> = of_node.map(|session| session.client.clone()).collect();
        clients.sort_unstable();
        let ending = Ending {
            initiator: Initiator::Unspecified,
            reason_code: None,
            will: WillAction::Published,
            sent_seq: None,
            session_expiry_interval_s: None,
            remove: false,
        };
        for client in &clients {
            self.end_connection(scope, client, &ending);
        }
    }

    /// Disconnects a client on the server's initiative. With `remove`, also removes its session.
    pub(super) fn kick(&mut self, scope: &mut Scope, client: &ByteString, reason_code: u8, will: bool, remove: bool) {
        let Some(session) = self.sessions.get(client) else { return };
        if let Some(connection) = session.connection {
            let shown = ReasonCode::from_byte(reason_code).unwrap_or(ReasonCode::AdministrativeAction);
            scope.emit(Event::Close { client: client.clone(), connection, reason_code: shown });
            let ending = Ending {
                initiator: Initiator::Server,
                reason_code: Some(reason_code),
                will: WillAction::of(will),
                sent_seq: None,
                session_expiry_interval_s: None,
                remove,
            };
            self.end_connection(scope, client, &ending);
        } else if remove {
            if !will {
                self.cancel_pending_will(client);
            }
            self.remove_session(scope, client);
        }
    }

    /// Ends a session's connection: raises the lifecycle event, handles the Will, and removes the
    /// session or schedules its expiry.
    pub(super) fn end_connection(&mut self, scope: &mut Scope, client: &ByteString, ending: &Ending) {
        let Some(session) = self.sessions.get_mut(client) else { return };
        let Some(connection) = session.connection.take() else { return };
        debug_assert!(session.expires_at_ms.is_none(), "a connected session has no expiry time");
        // DISCONNECT cannot extend a session whose expiry interval was 0
        // [MQTT 5 section 3.14.2.2.2].
        if let Some(interval_s) = ending.session_expiry_interval_s
            && session.is_persistent()
        {
            session.session_expiry_interval_s = interval_s;
        }
        let session_ends = ending.remove || !session.is_persistent();
        let highest_seq = session.queue_head.next_seq.saturating_sub(1);
        let sent_seq =
            ending.sent_seq.map_or_else(|| session.queue.last_possibly_sent(session.window()), |seq| seq.min(highest_seq));
        session.queue_head.sent_seq = session.queue_head.sent_seq.max(sent_seq);
        let will_now = resolve_will(session, ending.will, session_ends, scope.now_ms);
        self.due.change(None, session.will_due_ms, || DueKey::Will(client.clone()));
        if !session_ends {
            session.expires_at_ms = after(scope.now_ms, session.session_expiry_interval_s);
            self.due.change(None, session.expires_at_ms, || DueKey::Session(client.clone()));
            let before_ms = session.queue.next_expiry_ms();
            session.queue.set_begun(session.queue_head.sent_seq);
            session.queue.shield(0);
            self.due.change(before_ms, session.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Session(client.clone())));
            self.dirty.mark(RecordKey::Session(client.clone()));
            self.dirty.mark(RecordKey::QueueHead(client.clone()));
        }
        if self.disk.is_some() && !session.queue.entries.is_empty() {
            self.disconnected.push(client.clone());
        }
        let lifecycle = session.lifecycle.then(|| session.facts.clone());
        self.forget_connection(connection);
        self.return_unsent(scope, client);

        if let Some(facts) = lifecycle {
            let event = LifecycleEvent::Disconnected { initiator: ending.initiator, reason_code: ending.reason_code };
            self.raise_lifecycle(scope, event, facts);
        }
        if session_ends {
            self.remove_session(scope, client);
        } else {
            scope.emit(Event::Disconnected { client: client.clone(), connection });
        }
        if let Some(will) = will_now {
            self.publish_will(scope, &will);
        }
    }

    /// Removes a session with its subscriptions and queue, and publishes a pending Will
    /// [MQTT-3.1.2-8]. Queued messages are not reported as dropped.
    pub(super) fn remove_session(&mut self, scope: &mut Scope, client: &ByteString) {
        let Some(session) = self.sessions.remove(client) else { return };
        debug_assert!(session.connection.is_none(), "a connection ends before its session");
        let pending_will = if session.will_due_ms.is_some() { session.will.as_ref() } else { None };
        self.due.change(session.will_due_ms, None, || DueKey::Will(client.clone()));
        self.due.change(session.expires_at_ms, None, || DueKey::Session(client.clone()));
        self.due.change(session.queue.next_expiry_ms(), None, || DueKey::Queue(QueueOwner::Session(client.clone())));
        self.queued_count -= session.queue.entries.len();
        self.subscription_count -= session.subscriptions.len();
        self.dirty.session_gone(&session);
        session.queue.entries.iter().for_each(|slot| self.payloads.release(slot));
        self.read_ahead.forget(&QueueOwner::Session(client.clone()));
        self.forget_all_assigned(client);
        self.forget_retained_cursors(client);
        self.forget_store_positions(client);
        self.forget_consumer(client);
        let expired_at_ms = session.expires_at_ms.filter(|at_ms| *at_ms <= scope.now_ms);
        scope.emit_session_removed(client.clone(), expired_at_ms);
        if let Some(will) = pending_will {
            self.publish_will(scope, will);
        }
    }

    /// Publishes a delayed Will.
    pub(super) fn publish_pending_will(&mut self, scope: &mut Scope, client: &ByteString) {
        if let Some(will) = self.take_pending_will(client) {
            self.publish_will(scope, &will);
        }
    }

    /// Cancels a delayed Will.
    pub(super) fn cancel_pending_will(&mut self, client: &ByteString) {
        drop(self.take_pending_will(client));
    }

    fn take_pending_will(&mut self, client: &ByteString) -> Option<WillRecord> {
        let session = self.sessions.get_mut(client)?;
        let due_ms = session.will_due_ms.take()?;
        self.due.change(Some(due_ms), None, || DueKey::Will(client.clone()));
        self.dirty.mark(RecordKey::Session(client.clone()));
        if is_injected(InjectedFault::WillStaysDue) {
            let again_ms = due_ms + 5_000;
            session.will_due_ms = Some(again_ms);
            self.due.change(None, Some(again_ms), || DueKey::Will(client.clone()));
            return session.will.clone();
        }
        session.will.take()
    }

    /// Appends a Will to the outbox. Its Message Expiry Interval starts now.
    fn publish_will(&mut self, scope: &mut Scope, will: &WillRecord) {
        let message = Arc::new(Message { received_at_ms: scope.now_ms, ..Message::clone(&will.message) });
        self.append_outbox(scope, OutboxEvent::Publish { message, dead_known: false });
    }

    fn forget_connection(&mut self, connection: ConnectionRef) {
        let key = (connection.node, connection.incarnation);
        debug_assert!(self.connected.contains_key(&key), "every connection is counted");
        if let Some(count) = self.connected.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.connected.remove(&key);
            }
        }
    }
}

/// Returns the Will of an ended connection if it is to be published now. Otherwise schedules it in
/// `will_due_ms` or discards it.
fn resolve_will(session: &mut Session, action: WillAction, session_ends: bool, now_ms: u64) -> Option<WillRecord> {
    let will = session.will.take()?;
    match action {
        WillAction::Discarded => None,
        WillAction::Published | WillAction::TakenOver if will.delay_interval_s == 0 || session_ends => Some(will),
        WillAction::TakenOver => None,
        WillAction::Published => {
            let delay_s = will.delay_interval_s.min(session.session_expiry_interval_s);
            session.will_due_ms = Some(now_ms.saturating_add(u64::from(delay_s) * 1000));
            session.will = Some(will);
            None
        }
    }
}

fn after(now_ms: u64, interval_s: u32) -> Option<u64> {
    (interval_s != NEVER_EXPIRES_S).then(|| now_ms.saturating_add(u64::from(interval_s) * 1000))
}
