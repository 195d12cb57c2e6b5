//! `Command::Restore`: adds parts of a backup to a shard. It removes nothing, and what the shard
//! already has takes precedence.

use std::sync::Arc;

use bytestring::ByteString;

use super::identity::SessionChange;
use super::scope::Scope;
use crate::mqtt::Message;
use crate::replica::command::restore::{Restore, Step};
use crate::replica::command::{RoutingOptions, Target};
use crate::replica::due::DueKey;
use crate::replica::event::Event;
use crate::replica::ids::{ConnectionRef, ShardId};
use crate::replica::presence::Status;
use crate::replica::queues::{Bounds, DeliveryOptions, QueueEntry, Queues, Slot};
use crate::replica::records::{QueueOwner, RecordKey};
use crate::replica::retained::cursor::RetainedCursor;
use crate::replica::sessions::{
    ConsumerAction, Declaration, StoredSession, WillRecord, is_internal, name_of,
};
use crate::replica::state::State;
use crate::signal::ConnectionFacts;

/// Restored messages were acknowledged once, so no limit of a queue refuses them.
const UNBOUNDED: Bounds = Bounds {
    bytes_max: u64::MAX,
    extra_entries: usize::MAX,
    may_discard: false,
    kept_seq: 0,
    arrival: None,
    is_lifted: false,
};

impl State {
    pub(super) fn restore(&mut self, scope: &mut Scope, restore: &Restore) {
        self.has_restored = true;
        let limits = (restore.queue_limit, restore.discard_oldest);
        for step in &restore.steps {
            match step {
                Step::Session {
                    facts,
                    session_expiry_interval_s,
                    expires_in_ms,
                } => {
                    self.restore_session(
                        scope,
                        facts,
                        (*session_expiry_interval_s, *expires_in_ms),
                        limits,
                    );
                }
                Step::Received { client, packet_id } => self.restore_received(client, *packet_id),
                Step::Subscription {
                    client,
                    subscription,
                } => {
                    self.sessions.restore_subscription(
                        client,
                        subscription,
                        &mut self.dirty,
                        scope.subscription_events(client),
                    );
                }
                Step::AwaitsRetained { client, filter } => self.restore_cursor(client, filter),
                Step::Entry {
                    client,
                    entry,
                    was_sent,
                } => self.restore_entry(scope, client, entry, *was_sent),
                Step::GroupEntry { group, message } => {
                    self.payloads.message_arrived(message, 1);
                    self.enqueue_for_group(
                        scope,
                        group,
                        limits,
                        message,
                        QueueEntry::for_group(message),
                        UNBOUNDED,
                    );
                }
                Step::Broadcast {
                    message,
                    filter,
                    receivers,
                } => self.restore_broadcast(scope, message, filter, receivers),
                Step::Retained(message) => {
                    if self.would_restore_retained(message) {
                        self.retained.retain(
                            scope.now_ms,
                            message,
                            &self.payloads,
                            &mut self.due,
                            &mut self.dirty,
                        );
                    }
                }
                Step::Will {
                    client,
                    will,
                    due_in_ms,
                } => self.restore_will(scope, client, will, *due_in_ms),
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
        if session_expiry_interval_s == 0
            || is_internal(client)
            || self.sessions.get(client).is_some()
        {
            return;
        }
        let expires_at_ms = expires_in_ms.map(|in_ms| scope.now_ms.saturating_add(in_ms));
        let session = StoredSession::offline(
            Arc::clone(facts),
            session_expiry_interval_s,
            self.new_queue_head(client, limit, discard_oldest),
        );
        self.sessions.create(
            StoredSession {
                expires_at_ms,
                ..session
            },
            &mut self.due,
            &mut self.dirty,
        );
        self.update_lifetime(scope, client, SessionChange::Created);
        self.change_presence(scope, client, Status::Offline, None);
        // Routing tables learn from this event that the session is persistent and offline.
        let connection = ConnectionRef {
            node: 0,
            incarnation: 0,
            connection: 0,
        };
        scope.emit(Event::Disconnected {
            client: client.clone(),
            connection,
        });
    }

    fn restore_received(&mut self, client: &ByteString, packet_id: u16) {
        let session = self
            .sessions
            .table
            .get_mut(client)
            .filter(|session| session.connection.is_none());
        if session
            .is_some_and(|session| session.add_received(packet_id, &mut self.sessions.footprint))
        {
            self.dirty
                .created(RecordKey::Received(client.clone(), packet_id));
        }
    }

    /// The cursor starts again, because the order of retained messages depends on the shards.
    fn restore_cursor(&mut self, client: &ByteString, filter: &ByteString) {
        if self
            .sessions
            .get(client)
            .is_some_and(|session| session.connection.is_none())
        {
            self.retained.set_cursor(
                client,
                filter,
                RetainedCursor::start_of(ShardId(0)),
                &mut self.dirty,
            );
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
        let action = &ConsumerAction::Declare(declaration);
        self.apply_consumer(scope, name, action, None);
    }

    fn restore_entry(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        entry: &QueueEntry,
        was_sent: bool,
    ) {
        if let Some(name) = name_of(client).filter(|_| self.sessions.get(client).is_none()) {
            self.ensure_consumer(scope, name);
        }
        let Some(session) = self
            .sessions
            .get_mut(client)
            .filter(|session| session.is_persistent())
        else {
            return;
        };
        let head = &mut session.queue_head;
        let keeps_seq = session.connection.is_none()
            && !is_internal(client)
            && entry.seq >= head.next_seq
            && session.queue.unread_len() == 0;
        if keeps_seq {
            head.next_seq = entry.seq;
        }
        // Marking it as sent also marks the entries before it, so those must have been sent too.
        let follows_sent = session
            .queue
            .entries
            .back()
            .is_none_or(|last| last.seq() <= head.sent_seq);
        let is_sent = keeps_seq && was_sent && follows_sent;
        if is_sent {
            head.sent_seq = entry.seq;
            session.queue.set_begun(entry.seq);
        }
        self.dirty.session_queue(client);
        match &entry.message {
            Some(message) => {
                self.payloads.message_arrived(message, 1);
                self.enqueue_for_session(scope, client, message, entry.clone(), UNBOUNDED);
            }
            // PUBREL is meaningful only with the original Packet Identifier.
            None if keeps_seq => {
                head.next_seq += 1;
                let owner = || QueueOwner::Session(client.clone());
                self.queues.change(&mut session.queue, owner, |queue| {
                    queue.append(Slot::new(entry.clone()))
                });
                Queues::count_entry(0, &mut self.dirty, &mut self.payloads);
            }
            None => {}
        }
        // An entry that was refused or had expired must not leave the mark on the next one.
        if let Some(head) = self
            .sessions
            .get_mut(client)
            .map(|session| &mut session.queue_head)
        {
            head.next_seq = head.next_seq.max(head.sent_seq + 1);
        }
    }

    fn restore_broadcast(
        &mut self,
        scope: &mut Scope,
        message: &Arc<Message>,
        filter: &ByteString,
        receivers: &[(ByteString, DeliveryOptions)],
    ) {
        let entry = |options: &DeliveryOptions| options.entry(0, QueueEntry::for_group(message));
        let target = |(client, options): &(ByteString, DeliveryOptions)| {
            let entry = entry(options);
            Target::Session {
                client: client.clone(),
                qos: entry.qos,
                retain: entry.retain,
                subscription_ids: entry.subscription_ids,
                retained_origin: false,
                routing_ns: None,
            }
        };
        let targets: Vec<Target> = receivers.iter().map(target).collect();
        let options: Vec<_> = receivers.iter().map(|(_, options)| *options).collect();
        let restored = Some((filter, options.as_slice()));
        self.payloads.message_arrived(message, 1);
        let is_shared = self.share(scope, (message, &targets), RoutingOptions::NONE, restored);
        for (at, (client, options)) in receivers.iter().enumerate() {
            if is_shared.get(at) != Some(&true) {
                self.restore_entry(scope, client, &entry(options), false);
            }
        }
    }

    fn restore_will(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        will: &WillRecord,
        due_in_ms: u64,
    ) {
        let Some(session) = self.sessions.table.get_mut(client) else {
            return self.publish_will(scope, will);
        };
        if session.connection.is_some() || session.will.is_some() {
            return;
        }
        let due_ms = scope
            .now_ms
            .saturating_add(due_in_ms)
            .min(session.expires_at_ms.unwrap_or(u64::MAX));
        session.set_will(Some(will.clone()), &mut self.sessions.footprint);
        session.will_due_ms = Some(due_ms);
        self.due
            .change(None, Some(due_ms), || DueKey::Will(client.clone()));
        self.dirty.session(client);
    }
}
