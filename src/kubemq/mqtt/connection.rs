//! The patterns as one MQTT connection uses them. Everything here runs on the connection's arbiter.

use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use parking_lot::Mutex;
use troupemq_cluster::PublishSequence;
use troupemq_mqtt::{Message, PatternSource, ReasonCode};
use troupemq_server::actor::mailbox::patterns::{
    Answer, Exchange, Finish, Note, Outlet, PatternClient, PatternConnection,
};
use troupemq_session::kubemq::{Pattern, Subscribed, channel};

use super::audit::AuditEvent;
use super::directory::Entry;
use super::feeds::Feeds;
use super::metrics::{Operation, Status};
use super::{Front, content_of, requests};
use crate::patterns::channels::{ChannelError, Traffic};
use crate::patterns::queue::Policy;

/// A connection and the node's shared state. It is cheap to clone.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) front: Arc<Front>,
    pub(super) entry: Arc<Entry>,
}

impl Session {
    pub(super) fn audit(&self, event: AuditEvent, fields: &[(&'static str, &str)]) {
        let facts = &self.entry.client.facts;
        self.front
            .audit
            .record(event, &facts.client_id, facts.client_ip.as_deref(), fields);
    }
}

pub(super) struct Connection {
    session: Session,
    /// `None` until the first subscription to a store or a queue.
    feeds: Option<Rc<Feeds>>,
    /// Orders the QoS 2 messages of a persistent session. `None` until the first.
    sequence: Option<Arc<PublishSequence>>,
    tally: Tally,
}

/// The latest events on one topic. They are counted together, because all threads share the
/// counters.
#[derive(Default)]
struct Tally {
    topic: String,
    channel: String,
    traffic: Traffic,
}

impl Tally {
    fn add(&mut self, front: &Front, topic: &str, traffic: Traffic) {
        if self.topic != topic {
            self.flush(front);
            topic.clone_into(&mut self.topic);
            self.channel = channel::of(topic);
        }
        self.traffic.add(traffic);
    }

    fn flush(&mut self, front: &Front) {
        let traffic = std::mem::take(&mut self.traffic);
        if traffic != Traffic::default() {
            front
                .metrics
                .count_events(traffic.incoming_messages, traffic.outgoing_messages);
            front
                .operations
                .count(Pattern::Events, &self.channel, traffic);
        }
    }
}

impl Connection {
    pub(super) fn open(front: Arc<Front>, client: PatternClient, outlet: Outlet) -> Self {
        let entry = Arc::new(Entry {
            client,
            outlet,
            subscriptions: Mutex::default(),
        });
        front.directory.insert(&entry);
        front.metrics.connections.inc();
        let session = Session { front, entry };
        session.audit(AuditEvent::AuthSuccess, &[]);
        Self {
            session,
            feeds: None,
            sequence: None,
            tally: Tally::default(),
        }
    }

    /// The answer to a PUBLISH that a channel stores.
    fn when_stored<T>(
        &self,
        (pattern, message): (Pattern, &Message),
        stored: impl Future<Output = Result<T, ChannelError>> + 'static,
        code_of: fn(&ChannelError) -> ReasonCode,
    ) -> Answer {
        let session = self.session.clone();
        let topic = message.topic.clone();
        Box::pin(async move {
            let Err(error) = stored.await else {
                session
                    .front
                    .metrics
                    .count(Operation::publish(pattern), Status::Success);
                return ReasonCode::Success;
            };
            session
                .front
                .metrics
                .count(Operation::publish(pattern), Status::Error);
            session.audit(
                AuditEvent::PublishError,
                &[("topic", &topic), ("error", &error.to_string())],
            );
            code_of(&error)
        })
    }
}

/// The code for a channel's error, in PUBACK or SUBACK.
pub(super) fn code_of(error: &ChannelError) -> ReasonCode {
    if error.reason_code() == ReasonCode::QuotaExceeded {
        ReasonCode::QuotaExceeded
    } else {
        ReasonCode::UnspecifiedError
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(feeds) = &self.feeds {
            feeds.close();
        }
        self.session.front.directory.remove(&self.session.entry);
        self.session.front.metrics.connections.dec();
    }
}

impl PatternConnection for Connection {
    fn publish(&mut self, pattern: Pattern, message: &Arc<Message>) -> Answer {
        let channels = &self.session.front.operations.channels;
        let name = channel::of(&message.topic);
        match pattern {
            Pattern::Store => self.when_stored(
                (pattern, message),
                channels.store().append(&name, content_of(message), None),
                code_of,
            ),
            Pattern::Queues => self.when_stored(
                (pattern, message),
                channels
                    .queues()
                    .send(&name, content_of(message), &Policy::default(), None),
                code_of,
            ),
            Pattern::Commands | Pattern::Queries => {
                Box::pin(ready(requests::send(&self.session, pattern, message)))
            }
            Pattern::Events => Box::pin(ready(ReasonCode::UnspecifiedError)),
        }
    }

    fn store_once(
        &mut self,
        pattern: Pattern,
        message: &Arc<Message>,
        exchange: &Exchange,
    ) -> Answer {
        let channels = &self.session.front.operations.channels;
        let name = channel::of(&message.topic);
        let sequence = self.sequence.get_or_insert_default();
        let stored = channels.store_once((pattern, &name), content_of(message), exchange, sequence);
        self.when_stored((pattern, message), stored, |error| match error {
            ChannelError::UnknownTransaction => ReasonCode::SessionTakenOver,
            error if error.is_transient() => ReasonCode::ServerBusy,
            error => code_of(error),
        })
    }

    fn subscribe(&mut self, subscribed: &Subscribed) -> Answer {
        self.session
            .entry
            .subscriptions
            .lock()
            .insert(subscribed.written.clone(), subscribed.clone());
        match subscribed.pattern {
            Some(Pattern::Store | Pattern::Queues) => {
                return self
                    .feeds
                    .get_or_insert_with(|| Feeds::new(self.session.clone()))
                    .start(subscribed);
            }
            Some(Pattern::Events) if !subscribed.canonical.has_wildcard() => {
                self.session.front.operations.count(
                    Pattern::Events,
                    &subscribed.channel(),
                    Traffic::default(),
                );
            }
            _ => {}
        }
        Box::pin(ready(ReasonCode::Success))
    }

    fn unsubscribe(&mut self, written: &str) {
        self.session.entry.subscriptions.lock().remove(written);
        if let Some(feeds) = &self.feeds {
            feeds.stop(written);
        }
    }

    fn is_current(&self, source: &PatternSource) -> bool {
        self.feeds
            .as_ref()
            .is_some_and(|feeds| feeds.is_current(source.token))
    }

    fn end_turn(&mut self, deliveries: &[(PatternSource, Finish)]) {
        self.tally.flush(&self.session.front);
        if let Some(feeds) = self.feeds.as_ref().filter(|_| !deliveries.is_empty()) {
            feeds.finished(deliveries);
        }
    }

    fn note(&mut self, note: Note<'_>) {
        let front @ Front {
            metrics,
            operations,
            ..
        } = &*self.session.front;
        match note {
            Note::EventPublished(event) => {
                self.tally
                    .add(front, &event.topic, Traffic::incoming(event.payload.len()))
            }
            Note::EventDelivered(event) => {
                self.tally
                    .add(front, &event.topic, Traffic::outgoing(event.payload.len()))
            }
            Note::EventDropped => metrics.count(Operation::DeliverEvents, Status::Dropped),
            Note::Replied { delivered } => {
                metrics.count(
                    Operation::RpcResponse,
                    if delivered {
                        Status::Success
                    } else {
                        Status::Dropped
                    },
                );
            }
            Note::PublishRefused { topic, refusal } => {
                if let Some(pattern) = operations.settings.grammar.pattern_of(topic) {
                    let status = if refusal.publish_code().is_error() {
                        Status::Error
                    } else {
                        Status::Dropped
                    };
                    metrics.count(Operation::publish(pattern), status);
                }
                self.session.audit(
                    AuditEvent::PublishError,
                    &[("topic", topic), ("error", &refusal.to_string())],
                );
            }
            Note::SubscribeRefused { filter, refusal } => {
                self.session.audit(
                    AuditEvent::SubscriptionError,
                    &[("filter", filter), ("error", &refusal.to_string())],
                );
            }
        }
    }
}
