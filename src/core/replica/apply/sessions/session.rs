//! Commands for one session: subscriptions, their retained messages, QoS 2 messages, and changes to
//! a durable consumer.

use std::sync::Arc;

use bytestring::ByteString;

use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, ReasonCode, SubscriptionFilter};
use crate::replica::apply::scope::Scope;
use crate::replica::command::{RoutingOptions, Target};
use crate::replica::event::Outcome;
use crate::replica::ids::ConnectionRef;
use crate::replica::outbox::OutboxEvent;
use crate::replica::records::{PayloadId, QueueOwner, RecordKey};
use crate::replica::retained::UnconfirmedValue;
use crate::replica::retained::cursor::RetainedPage;
use crate::replica::sessions::{ConsumerAction, SubscriptionRecord, client_id};
use crate::replica::state::State;
use crate::signal::removal::RemovalReason;

impl State {
    pub(in crate::replica::apply) fn subscribe(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        subscriptions: &[SubscriptionRecord],
    ) -> Outcome {
        let existed = self.sessions.subscribe(
            client,
            connection,
            subscriptions,
            &mut self.dirty,
            scope.subscription_events(client),
        );
        existed.map_or_else(superseded, Outcome::Subscribed)
    }

    /// Removes subscriptions, with their retained cursors and their positions in stores.
    pub(in crate::replica::apply) fn unsubscribe(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        filters: &[SubscriptionFilter],
    ) -> Outcome {
        let existed = self.sessions.unsubscribe(
            client,
            connection,
            filters,
            &mut self.dirty,
            scope.subscription_events(client),
        );
        let Some(existed) = existed else {
            return superseded();
        };
        filters
            .iter()
            .for_each(|filter| self.retained.forget_cursor(client, filter, &mut self.dirty));
        filters
            .iter()
            .for_each(|filter| self.update_channels().forget_store_position(client, filter));
        for (filter, _) in filters
            .iter()
            .zip(&existed)
            .filter(|(_, existed)| **existed)
        {
            self.member_left(scope, filter);
        }
        Outcome::Unsubscribed(existed)
    }

    /// `payloads` has the stored payload of each entry whose message lacks it.
    pub(in crate::replica::apply) fn queue_page(
        &mut self,
        scope: &mut Scope,
        page: &RetainedPage,
        payloads: &[Option<PayloadId>],
    ) -> Outcome {
        let client = &page.client;
        if self
            .sessions
            .table
            .current_mut(client, page.connection)
            .is_none()
        {
            return superseded();
        }
        for (at, entry) in page.entries.iter().enumerate() {
            if let Some(Some(id)) = payloads.get(at) {
                self.enqueue_copy(scope, client, entry, *id);
                continue;
            }
            let target = Target::Session {
                client: client.clone(),
                qos: entry.qos,
                retain: true,
                subscription_ids: entry.subscription_ids.clone(),
                retained_origin: true,
                routing_ns: None,
            };
            let (options, bounds) = (RoutingOptions::NONE, self.queues.bounds());
            self.enqueue_for_each(scope, &entry.message, &[target], options, bounds);
        }
        for (filter, cursor) in &page.cursors {
            let subscription = SubscriptionFilter {
                share: None,
                filter: filter.clone(),
            };
            let is_subscribed = self
                .sessions
                .get(client)
                .is_some_and(|session| session.subscriptions.contains_key(&subscription));
            match cursor.as_ref().filter(|_| is_subscribed) {
                Some(cursor) => {
                    self.retained
                        .set_cursor(client, filter, cursor.clone(), &mut self.dirty)
                }
                None => self
                    .retained
                    .forget_cursor(client, &subscription, &mut self.dirty),
            }
        }
        Outcome::Done
    }

    pub(in crate::replica::apply) fn set_window(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        window: u16,
    ) -> Outcome {
        let stored = self.sessions.table.stored_mut(client);
        let Some(stored) = stored.filter(|it| it.session.connection == Some(connection)) else {
            return superseded();
        };
        stored.set_window(window, &mut self.due, &mut self.dirty);
        self.dirty.session(client);
        self.fill_queue(scope, client);
        Outcome::Done
    }

    pub(in crate::replica::apply) fn set_unconfirmed(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        values: &[UnconfirmedValue],
    ) -> Outcome {
        let limit_factor = self.limit_factor();
        if self
            .sessions
            .table
            .current_mut(client, connection)
            .is_none()
        {
            superseded()
        } else if self
            .retained
            .unconfirmed
            .set(client, values, limit_factor, &mut self.dirty)
        {
            Outcome::Done
        } else {
            Outcome::Refused(ReasonCode::QuotaExceeded)
        }
    }

    /// Stores the Packet Identifier with the message that is passed on (MQTT 5 section 4.3.3,
    /// Method B). A message whose identifier is stored already is a resend and not published again
    /// [MQTT-4.3.3-10].
    pub(in crate::replica::apply) fn receive(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        connection: ConnectionRef,
        packet_id: PacketId,
        message: &Arc<Message>,
    ) -> Outcome {
        let Some(session) = self.sessions.table.current_mut(client, connection) else {
            return superseded();
        };
        if !is_injected(InjectedFault::Qos2IdentifierNotStored)
            && !session.add_received(packet_id.get(), &mut self.sessions.footprint)
        {
            return Outcome::Received { duplicate: true };
        }
        self.dirty
            .created(RecordKey::Received(client.clone(), packet_id.get()));
        self.append_outbox(
            scope,
            OutboxEvent::Publish {
                message: message.clone(),
                dead_known: true,
            },
        );
        Outcome::Received { duplicate: false }
    }

    pub(in crate::replica::apply) fn apply_consumer(
        &mut self,
        scope: &mut Scope,
        name: &str,
        action: &ConsumerAction,
        drop_detail: Option<&str>,
    ) -> Outcome {
        let client = client_id(name);
        let owner = QueueOwner::Session(client.clone());
        let session = self.sessions.get_mut(&client);
        match action {
            ConsumerAction::Declare(declaration) => {
                let now_ms = scope.now_ms;
                let on_change = scope.subscription_events(&client);
                self.sessions.declare_consumer(
                    &client,
                    declaration,
                    now_ms,
                    &mut self.due,
                    &mut self.dirty,
                    on_change,
                );
            }
            ConsumerAction::Reserve { epoch, through } => {
                let Some(session) =
                    session.filter(|session| session.facts.connected_at_ms == *epoch)
                else {
                    return Outcome::Stale;
                };
                session.queue_head.sent_seq = (*through).min(session.queue_head.next_seq - 1);
                self.sessions.update_reservation(&client, &mut self.due);
                self.dirty.session_queue(&client);
            }
            ConsumerAction::Acknowledge { epoch, steps } => {
                let Some(session) =
                    session.filter(|session| session.facts.connected_at_ms == *epoch)
                else {
                    return Outcome::Stale;
                };
                let queue = &mut session.queue;
                let lost = self.queues.apply_steps(
                    queue,
                    &owner,
                    steps,
                    &mut self.due,
                    &mut self.dirty,
                    &mut self.payloads,
                );
                self.report_lost_with(scope, &owner, lost, drop_detail);
            }
            ConsumerAction::RemoveIfUnused => {
                if session.is_some_and(|session| {
                    session.subscriptions.is_empty() && session.queue.entries.is_empty()
                }) {
                    self.remove_session(scope, &client, RemovalReason::SessionDeleted);
                }
            }
        }
        Outcome::Done
    }
}

/// The outcome of a command from a connection that is no longer the session's current one.
fn superseded() -> Outcome {
    Outcome::Refused(ReasonCode::SessionTakenOver)
}
