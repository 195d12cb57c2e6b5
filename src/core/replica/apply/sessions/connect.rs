//! CONNECT: takeover, Clean Start, resumption.

use bytestring::ByteString;

use crate::fault_injection;
use crate::mqtt::ReasonCode;
use crate::mqtt::packet::PacketId;
use crate::replica::apply::identity::SessionChange;
use crate::replica::apply::scope::Scope;
use crate::replica::command::{ConnectCommand, TakeOver};
use crate::replica::due::DueKey;
use crate::replica::event::{ConnectOutcome, Event, Outcome};
use crate::replica::ids::ConnectionRef;
use crate::replica::presence::Status;
use crate::replica::sessions::{Ending, StoredSession, WillAction};
use crate::replica::state::State;
use crate::signal::removal::RemovalReason;
use crate::signal::{ConnectionFacts, Initiator, LifecycleEvent};

impl State {
    /// Attaches the connection to the client's session, creating one if none can be resumed. See
    /// `StoredSession::window` for `window`.
    pub(in crate::replica::apply) fn connect(
        &mut self,
        scope: &mut Scope,
        command: &ConnectCommand,
        window: u16,
    ) -> Outcome {
        let node = command.connection.node;
        let incarnation = command.connection.incarnation;
        if self
            .head
            .nodes
            .get(&node)
            .is_some_and(|progress| progress.is_dead(incarnation))
        {
            return Outcome::Refused(ReasonCode::ServerUnavailable);
        }
        if command.is_for_owner && self.has_other_owner(&command.facts, scope.now_ms) {
            return Outcome::Refused(ReasonCode::NotAuthorized);
        }
        let client = &command.facts.client_id;
        let session = self.sessions.get(client);
        let mount_point = command.facts.mount_point();
        let present = session.and_then(|session| session.connection);
        // The subscriptions and messages of a session belong to its mount point.
        let clean_start = command.clean_start
            || session.is_some_and(|session| session.mount_point() != mount_point);
        if let Some(present) = present
            && !command.take_over.allows(present)
        {
            return Outcome::Occupied(present);
        }
        let lost = matches!(command.take_over, TakeOver::Lost(_));
        let is_known = session.is_some();
        if let Some(connection) = present {
            self.take_over(scope, client, connection, clean_start, lost);
        }
        let session_present = is_known && self.may_resume(scope, client, clean_start);
        let received_packet_ids = if session_present {
            self.resume(scope, client, command, window)
        } else {
            self.create(command, window)
        };
        let change = if session_present {
            SessionChange::Resumed
        } else {
            SessionChange::Created
        };
        self.update_lifetime(scope, client, change);

        self.sessions
            .count_connection(command.connection, mount_point);
        self.sessions
            .cut_offs
            .connected(client, command.connection, scope.now_ms, &mut self.dirty);
        let stamp = self.change_presence(scope, client, Status::Connected, None);
        scope.emit(Event::Connected {
            client: client.clone(),
            connection: command.connection,
            persistent: command.session_expiry_interval_s > 0,
            took_over: present.is_some() && !lost,
            facts: command.facts.clone(),
            at_ms: scope.now_ms,
        });
        if session_present {
            self.fill_queue(scope, client);
        }
        if command.lifecycle {
            let event = LifecycleEvent::Connected {
                user_properties: command.user_properties.clone(),
            };
            self.raise_lifecycle(scope, event, command.facts.clone(), stamp, None);
        }
        Outcome::Connected(Box::new(ConnectOutcome {
            session_present,
            received_packet_ids,
        }))
    }

    /// Whether the client id has a session whose last connection was that of another user. A
    /// session without a user name has no owner.
    pub(crate) fn has_other_owner(&self, facts: &ConnectionFacts, now_ms: u64) -> bool {
        let session = self.sessions.unexpired(&facts.client_id, now_ms);
        let owner = session
            .and_then(|session| session.facts.username.as_deref())
            .filter(|owner| !owner.is_empty());
        owner.is_some() && owner != facts.username.as_deref()
    }

    /// The number of this shard's connected clients with a mount point.
    pub fn connections_at(&self, prefix: &str) -> usize {
        self.sessions.connections_at(prefix)
    }

    /// Ends the session's current connection [MQTT-3.1.4-3], so its DISCONNECTED event precedes the
    /// new CONNECTED. A `lost` connection is reported as if its node had died. If that node is
    /// alive after all, it closes the connection.
    fn take_over(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        clean_start: bool,
        lost: bool,
    ) {
        let reason_code = ReasonCode::SessionTakenOver;
        scope.emit(Event::Close {
            client: client.clone(),
            connection,
            reason_code,
        });
        let ending = Ending {
            initiator: if lost {
                Initiator::Unspecified
            } else {
                Initiator::SessionTakenOver
            },
            reason_code: (!lost).then(|| reason_code.byte()),
            will: WillAction::TakenOver,
            sent_seq: None,
            session_expiry_interval_s: None,
            is_interrupted: false,
            waits_in_version_8: lost,
            remove: clean_start.then_some(RemovalReason::CleanStart),
        };
        self.end_connection(scope, client, &ending);
    }

    /// Whether there is a session to resume. Removes the session on Clean Start [MQTT-3.1.2-4] or
    /// if it has expired [MQTT-4.1.0-2].
    fn may_resume(&mut self, scope: &mut Scope, client: &ByteString, clean_start: bool) -> bool {
        if self.sessions.get(client).is_none() {
            return false;
        }
        let is_expired = self.sessions.unexpired(client, scope.now_ms).is_none();
        if clean_start || is_expired {
            self.remove_session(
                scope,
                client,
                if is_expired {
                    RemovalReason::SessionExpired
                } else {
                    RemovalReason::CleanStart
                },
            );
            return false;
        }
        true
    }

    fn create(&mut self, command: &ConnectCommand, window: u16) -> Vec<PacketId> {
        let limit = fault_injection::queue_limit(&command.facts.client_id, command.queue_limit);
        let queue_head =
            self.new_queue_head(&command.facts.client_id, limit, command.discard_oldest);
        let mut session = StoredSession {
            connection: Some(command.connection),
            lifecycle: command.lifecycle,
            will: command.will.clone(),
            window,
            ..StoredSession::offline(
                command.facts.clone(),
                command.session_expiry_interval_s,
                queue_head,
            )
        };
        let shielded = session.window();
        session.queue.shield(shielded);
        self.sessions
            .create(session, &mut self.due, &mut self.dirty);
        Vec::new()
    }

    /// Attaches the new connection to the stored session. Returns the QoS 2 identifiers that await
    /// PUBREL.
    fn resume(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        command: &ConnectCommand,
        window: u16,
    ) -> Vec<PacketId> {
        // Publish a Will whose delay has passed but which `Expire` has not handled yet, unless an
        // outage may have used up that delay. Otherwise cancel it [MQTT-3.1.3-9].
        let was_interrupted = self.sessions.clear_interrupted(client, &mut self.dirty);
        if !was_interrupted
            && self
                .sessions
                .get(client)
                .and_then(|s| s.will_due_ms)
                .is_some_and(|due_ms| due_ms <= scope.now_ms)
        {
            self.publish_pending_will(scope, client);
        } else {
            self.sessions
                .take_will(client, &mut self.due, &mut self.dirty);
        }
        self.sessions
            .table
            .index_user(client, command.facts.username.as_ref());
        let Some(stored) = self.sessions.table.stored_mut(client) else {
            return Vec::new();
        };
        stored.set_window(window, &mut self.due, &mut self.dirty);
        let session = &mut stored.session;
        debug_assert!(
            session.connection.is_none(),
            "the previous connection was ended"
        );
        self.dirty.session(client);
        self.due.change(session.expires_at_ms.take(), None, || {
            DueKey::Session(client.clone())
        });
        session.connection = Some(command.connection);
        session.set_facts(command.facts.clone(), &mut self.sessions.footprint);
        session.lifecycle = command.lifecycle;
        session.session_expiry_interval_s = command.session_expiry_interval_s;
        session.set_will(command.will.clone(), &mut self.sessions.footprint);
        let head = &mut session.queue_head;
        let limit = fault_injection::queue_limit(&command.facts.client_id, command.queue_limit);
        if (head.limit, head.discard_oldest) != (limit, command.discard_oldest) {
            head.limit = limit;
            head.discard_oldest = command.discard_oldest;
            self.dirty.session_queue(client);
        }
        session
            .received
            .iter()
            .filter_map(|id| PacketId::new(*id))
            .collect()
    }
}
