//! Deliveries under KubeMQ's topic grammar: one copy for each matching filter, under the topic that
//! the client expects.

use std::sync::Arc;

use bytestring::ByteString;
use smallvec::SmallVec;

use crate::actor::client::Client;
use crate::actor::mailbox::patterns::{Finish, Note};
use crate::mqtt::{
    Delivery, Message, PatternSource, QoS, ReasonCode, Source, topic_filter, topic_name,
};
use crate::replica::consumer;
use crate::session::AckOutcome;
use crate::session::kubemq::{
    ENCODED_PROPERTY, GRPC_ORIGIN, METADATA_PROPERTY, Pattern, Subscribed, channel,
};

/// The most bytes of replies and further copies of events that wait for one client. No queue limits
/// those, so more are dropped.
const UNTRACKED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The copy of a message for one subscription.
fn copy(message: &Arc<Message>, subscribed: &Subscribed, qos: QoS, source: Source) -> Delivery {
    let topic = subscribed.shown_topic(&message.topic);
    let message = if topic == message.topic {
        Arc::clone(message)
    } else {
        Arc::new(Message {
            topic,
            ..Message::clone(message)
        })
    };
    let qos = qos.min(subscribed.options.qos);
    let subscription_ids = subscribed.identifier.into_iter().collect();
    Delivery {
        message,
        qos,
        retain: false,
        subscription_ids,
        dup: false,
        earlier_deliveries: 0,
        source,
    }
}

/// Removes the fields of an event from the gRPC service that KubeMQ does not pass to MQTT.
fn without_grpc_fields(message: &Arc<Message>) -> Arc<Message> {
    if message
        .publisher()
        .and_then(|client| consumer::name_of(client))
        != Some(GRPC_ORIGIN)
    {
        return Arc::clone(message);
    }
    let mut plain = Message {
        correlation_data: None,
        ..Message::clone(message)
    };
    plain
        .user_properties
        .retain(|(name, _)| name != METADATA_PROPERTY && name != ENCODED_PROPERTY);
    Arc::new(plain)
}

impl Client {
    /// Delivers a message from one of the server's queues.
    pub(in crate::actor::client) fn deliver_event(&mut self, delivery: Delivery) {
        self.recheck_grammar_permissions();
        // The session may have other subscriptions from a listener without the grammar.
        let is_event = matches!(delivery.source, Source::Local | Source::Queue { .. })
            && channel::pattern_of(&delivery.message.topic) == Some(Pattern::Events);
        let is_own = self
            .identity
            .as_ref()
            .is_some_and(|identity| delivery.message.publisher() == Some(identity.client()));
        let is_persistent = self
            .identity
            .as_ref()
            .is_some_and(|identity| identity.persistent);
        let Some(state) = self.grammar_state().filter(|_| is_event) else {
            return self.send_or_delay(delivery);
        };
        let message = without_grpc_fields(&delivery.message);
        let matching = state
            .subscriptions
            .matching_copy(&message.topic, &delivery.subscription_ids)
            .filter(|one| !(is_own && one.options.no_local));
        let mut copies: SmallVec<Delivery, 2> = matching
            .map(|one| copy(&message, one, delivery.qos, Source::untracked()))
            .collect();
        // A restore gives a persistent session messages and subscriptions that its connection does
        // not know.
        let routes =
            |one: &Subscribed| topic_filter::matches(&one.canonical.filter, &message.topic);
        if copies.is_empty() && is_persistent && !state.subscriptions.iter().any(routes) {
            state.connection.note(Note::EventDelivered(&message));
            return self.send_or_delay(Delivery {
                message,
                ..delivery
            });
        }
        copies
            .iter()
            .for_each(|_| state.connection.note(Note::EventDelivered(&message)));
        // The last copy has the highest QoS, and stands for the queue's entry.
        copies.sort_by_key(|one| one.qos);
        let can_stand_for_it = copies
            .last()
            .is_some_and(|last| last.qos != QoS::AtMostOnce || delivery.qos == QoS::AtMostOnce);
        let last = if can_stand_for_it { copies.pop() } else { None };
        for further in copies {
            let copy = Arc::clone(&further.message);
            if !self.send_untracked(further) {
                self.note(Note::EventDropped);
            }
            self.keep_canonical_topic(copy, &message.topic);
        }
        match last {
            Some(last) => {
                let copy = Arc::clone(&last.message);
                self.send_or_delay(Delivery {
                    source: delivery.source,
                    dup: delivery.dup,
                    ..last
                });
                self.keep_canonical_topic(copy, &message.topic);
            }
            // The client may be in the middle of this exchange.
            None if delivery.dup => self.send_or_delay(delivery),
            None if delivery.qos == QoS::AtMostOnce => {
                self.acknowledge(delivery.source, AckOutcome::Sent)
            }
            None => self.acknowledge(delivery.source, AckOutcome::Completed(ReasonCode::Success)),
        }
    }

    /// Keeps the canonical topic of a copy that has another one and has just been delayed.
    fn keep_canonical_topic(&mut self, copy: Arc<Message>, canonical: &ByteString) {
        let is_delayed = self
            .outbound
            .last_delayed()
            .is_some_and(|last| Arc::ptr_eq(&last.message, &copy));
        if is_delayed
            && copy.topic != *canonical
            && let Some(state) = self.grammar_state()
        {
            state
                .canonical_topics
                .insert(Arc::as_ptr(&copy).addr(), (copy, canonical.clone()));
        }
    }

    /// Call it for a delivery that has stopped waiting.
    fn forget_canonical_topic(&mut self, copy: &Arc<Message>) {
        if let Some(state) = self.grammar_state() {
            state.canonical_topics.remove(&Arc::as_ptr(copy).addr());
        }
    }

    /// The topic by which permissions apply to a delayed delivery. `None` for a reply, which is
    /// always allowed, and for a message of a store or a queue, which `discard_if_overdue` removes
    /// with its subscription.
    pub(in crate::actor::client) fn topic_to_check<'a>(
        &'a self,
        delivery: &'a Delivery,
    ) -> Option<&'a str> {
        let message = &delivery.message;
        let state = self
            .extras
            .get()
            .and_then(|extras| extras.grammar.state.as_ref());
        if let Some((_, canonical)) =
            state.and_then(|state| state.canonical_topics.get(&Arc::as_ptr(message).addr()))
        {
            return Some(canonical);
        }
        let is_event = match &delivery.source {
            Source::Pattern(source) => {
                source.filter.is_empty() && !topic_name::is_reserved(&message.topic)
            }
            _ => true,
        };
        is_event.then_some(&*message.topic)
    }

    /// The highest QoS of a stored event. A persistent session does not keep the Packet Identifiers
    /// of these deliveries, so at QoS 2 its client could take a new event for a resend and discard
    /// it.
    pub(super) fn store_qos_max(&self) -> QoS {
        if self
            .identity
            .as_ref()
            .is_some_and(|identity| identity.persistent)
        {
            QoS::AtLeastOnce
        } else {
            QoS::ExactlyOnce
        }
    }

    /// Delivers a message from the connection's `Outlet`.
    pub(in crate::actor::client) fn deliver_from_pattern(&mut self, delivery: Delivery) {
        self.recheck_grammar_permissions();
        let qos_max = self.store_qos_max();
        let (Source::Pattern(source), Some(state)) = (&delivery.source, self.grammar_state())
        else {
            return;
        };
        if source.filter.is_empty() {
            return self.deliver_reply(&delivery.message);
        }
        let Some(subscribed) = state.subscriptions.get(&source.filter) else {
            return state.finished.push((source.clone(), Finish::Unsent));
        };
        let copy = copy(&delivery.message, subscribed, qos_max, delivery.source);
        self.send_in_order(Delivery {
            dup: delivery.dup,
            ..copy
        });
    }

    pub(super) fn deliver_reply(&mut self, message: &Arc<Message>) {
        let Some(state) = self.grammar_state() else {
            return;
        };
        let copy = |one| copy(message, one, message.qos, Source::untracked());
        let copies: SmallVec<Delivery, 2> = state
            .subscriptions
            .matching(&message.topic)
            .map(copy)
            .collect();
        let mut delivered = false;
        for one in copies {
            delivered |= self.send_untracked(one);
        }
        self.note(Note::Replied { delivered });
    }

    /// Returns false if the delivery was dropped.
    fn send_untracked(&mut self, delivery: Delivery) -> bool {
        let must_wait = !self.may_send_now(&delivery);
        let Some(state) = self.grammar_state() else {
            return false;
        };
        if must_wait {
            if state.untracked_bytes > UNTRACKED_BYTES_MAX {
                return false;
            }
            state.untracked_bytes += delivery.message.memory_bytes();
        }
        self.send_in_order(delivery);
        true
    }

    /// Like `send_delayed`, under the grammar.
    pub(in crate::actor::client) fn send_delayed_with_grammar(
        &mut self,
        delivery: Delivery,
    ) -> bool {
        if self.discard_if_overdue(&delivery) {
            return true;
        }
        let copy = Arc::clone(&delivery.message);
        let can_wait_again = matches!(delivery.source, Source::Queue { .. });
        let is_done = self.send_delayed(delivery);
        if is_done || !can_wait_again {
            self.forget_canonical_topic(&copy);
        }
        is_done
    }

    /// Accounts for a delivery that has stopped waiting. Returns true if it must not be sent,
    /// because its subscription has ended or the message has gone back to its queue.
    fn discard_if_overdue(&mut self, delivery: &Delivery) -> bool {
        let (Source::Pattern(source), Some(state)) = (&delivery.source, self.grammar_state())
        else {
            return false;
        };
        if source.filter.is_empty() {
            state.untracked_bytes = state
                .untracked_bytes
                .saturating_sub(delivery.message.memory_bytes());
            return false;
        }
        let is_overdue = state.subscriptions.get(&source.filter).is_none()
            || !state.connection.is_current(source);
        if is_overdue {
            state.finished.push((source.clone(), Finish::Unsent));
        }
        is_overdue
    }

    pub(in crate::actor::client) fn pattern_acknowledged(
        &mut self,
        source: PatternSource,
        outcome: AckOutcome,
    ) {
        match outcome {
            AckOutcome::Received => {}
            AckOutcome::Completed(code) if code.is_error() => self.pattern_refused(source),
            AckOutcome::Completed(_) | AckOutcome::Sent => self.finish(source, Finish::Accepted),
        }
    }

    pub(in crate::actor::client) fn pattern_refused(&mut self, source: PatternSource) {
        self.finish(source, Finish::Rejected);
    }

    pub(in crate::actor::client) fn pattern_not_delivered(&mut self, source: &PatternSource) {
        self.finish(source.clone(), Finish::TooLarge);
    }

    fn finish(&mut self, source: PatternSource, finish: Finish) {
        if let Some(state) = self.grammar_state().filter(|_| !source.filter.is_empty()) {
            state.finished.push((source, finish));
        }
    }

    /// Reports the deliveries that ended in this turn, in one batch.
    pub(in crate::actor::client) fn report_to_patterns(&mut self) {
        if let Some(state) = self.grammar_state() {
            state.connection.end_turn(&state.finished);
            state.finished.clear();
        }
    }
}
