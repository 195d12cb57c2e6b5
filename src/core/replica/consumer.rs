//! Durable consumers: named queues that connectors read.
//!
//! A consumer is stored as a session that never has a connection and never expires. Its client id
//! starts with U+0000, which no MQTT client can send [MQTT-1.5.4-2].

mod checkpoint;
mod keep_expired;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::Scope;
use super::command::{QueueStep, SubscriptionRecord};
use super::enqueue::apply_steps;
use super::event::{Event, Outcome};
use super::limits::Bounds;
use super::record_key::{ConsumerRecord, QueueOwner, RecordKey};
use super::session::{Queue, QueueHead, Session};
use super::state::State;
use crate::lazy_box::LazyBox;
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::mqtt::{ProtocolVersion, QoS, SubscriptionFilter};
use crate::signal::{ConnectionFacts, Receiver, TlsNames};

#[doc(hidden)]
pub use checkpoint::Checkpoint;
pub(super) use keep_expired::reservation;

const CONSUMER_PREFIX: &str = "\0consumer/";
const LIVE_PREFIX: &str = "\0live/";
/// The consumer id in reports about the session of a node's live subscribers.
const LIVE_RECEIVER: &str = "live-subscribers";

/// Whether a client id belongs to a part of the broker, and not to an MQTT client.
pub fn is_internal(client: &str) -> bool {
    client.starts_with('\0')
}

/// The client id of a durable consumer's session.
pub fn client_id(name: &str) -> ByteString {
    format!("{CONSUMER_PREFIX}{name}").into()
}

/// The consumer's name, if the client id is that of a durable consumer.
pub fn name_of(client: &str) -> Option<&str> {
    client.strip_prefix(CONSUMER_PREFIX)
}

/// The client id of the non-persistent session that serves a node's live subscribers.
pub fn live_client_id(node: u64) -> ByteString {
    format!("{LIVE_PREFIX}{node:016x}").into()
}

/// Names an internal session as a consumer, and leaves other receivers unchanged.
pub fn reported(receiver: Receiver) -> Receiver {
    match &receiver {
        Receiver::Client(client) | Receiver::SharedSubscriptionMember { client, .. } if is_internal(client) => {
            Receiver::Consumer(name_of(client).unwrap_or(LIVE_RECEIVER).into())
        }
        Receiver::Client(_)
        | Receiver::SharedSubscriptionMember { .. }
        | Receiver::SharedSubscription(_)
        | Receiver::Consumer(_) => receiver,
    }
}

/// The content of `Command::Consumer`. The order of fields and variants is part of the data format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConsumerCommand {
    pub name: ByteString,
    pub action: ConsumerAction,
}

/// A change to one consumer. The outcome is `Done`, or `Stale` if `epoch` is not the consumer's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ConsumerAction {
    /// Creates the consumer, or replaces its filters and limits. Queued messages stay.
    Declare(Declaration),
    /// Protects the entries up to `through` from expiry and discarding while they are written. 0
    /// ends the protection.
    Reserve {
        epoch: u64,
        through: u64,
    },
    Acknowledge {
        epoch: u64,
        steps: Vec<(u64, QueueStep)>,
    },
    /// Removes the consumer if it has no filters and no messages.
    RemoveIfUnused,
}

/// The filters and limits of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// Valid topic filters, sorted and without duplicates.
    pub filters: Vec<ByteString>,
    /// Whether the consumer skips the messages that it published itself.
    pub no_local: bool,
    pub messages_max: u32,
    pub bytes_max: u64,
    pub discard_oldest: bool,
}

impl ConsumerCommand {
    /// The cluster version that introduced consumers.
    pub const SINCE: u16 = 6;

    /// The cluster version that this command requires.
    pub(super) fn since(&self) -> u16 {
        if Checkpoint::of(self).is_some() { Checkpoint::SINCE } else { Self::SINCE }
    }

    /// Approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        self.name.len()
            + match &self.action {
                ConsumerAction::Declare(declaration) => declaration.filters.iter().map(|filter| filter.len() + 4).sum(),
                ConsumerAction::Acknowledge { steps, .. } => steps.len() * 16,
                ConsumerAction::Reserve { .. } | ConsumerAction::RemoveIfUnused => 0,
            }
    }
}

/// A consumer as a replica holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerState {
    /// The shard's time at its creation. It tells consumers of the same name apart, because a new
    /// one numbers its messages from 1 again.
    pub epoch: u64,
    pub declaration: Declaration,
    pub messages: usize,
    pub bytes: u64,
    pub reserved_through: u64,
}

impl State {
    pub fn consumer(&self, name: &str) -> Option<ConsumerState> {
        let client = client_id(name);
        let (session, bytes_max) = (self.sessions.get(&client)?, *self.consumers.get(&client)?);
        let declaration = Declaration {
            filters: session.subscriptions.keys().map(|filter| filter.filter.clone()).collect(),
            no_local: session.subscriptions.values().any(|subscription| subscription.options.no_local),
            messages_max: session.queue_head.limit,
            bytes_max,
            discard_oldest: session.queue_head.discard_oldest,
        };
        Some(ConsumerState {
            epoch: session.facts.connected_at_ms,
            declaration,
            messages: session.queue.entries.len(),
            bytes: session.queue.bytes(),
            reserved_through: session.queue_head.sent_seq,
        })
    }

    /// The names of this shard's durable consumers.
    pub fn consumer_names(&self) -> impl Iterator<Item = &str> {
        self.consumers.keys().filter_map(|client| name_of(client))
    }

    /// Whether a session's queue still has this entry.
    pub fn is_queued(&self, client: &str, seq: u64) -> bool {
        self.sessions.get(client).is_some_and(|session| session.queue.find(seq).is_some())
    }

    /// The sessions of this shard that belong to parts of the broker.
    pub fn internal_sessions(&self) -> impl Iterator<Item = &Session> {
        let live = self.head.nodes.keys().filter_map(|node| self.sessions.get(&live_client_id(*node)));
        self.consumers.keys().filter_map(|client| self.sessions.get(client)).chain(live)
    }

    /// Replaces the shard's byte limit with the consumer's own, if the session is a consumer.
    pub(super) fn bounds_for(&self, client: &str, bounds: Bounds) -> Bounds {
        let own = if is_internal(client) { self.consumers.get(client) } else { None };
        own.map_or(bounds, |bytes_max| Bounds { bytes_max: *bytes_max, may_discard: true, ..bounds })
    }

    pub(super) fn apply_consumer(&mut self, scope: &mut Scope, command: &ConsumerCommand) -> Outcome {
        if let Some((name, next)) = Checkpoint::of(command) {
            let outcome = self.save_checkpoint(name, next);
            if name_of(name).is_some() {
                self.update_reservation(&ByteString::from(name));
            }
            return outcome;
        }
        let client = client_id(&command.name);
        let owner = QueueOwner::Session(client.clone());
        let session = self.sessions.get_mut(&client);
        match &command.action {
            ConsumerAction::Declare(declaration) => self.declare_consumer(scope, &client, declaration),
            ConsumerAction::Reserve { epoch, through } => {
                let Some(session) = session.filter(|session| session.facts.connected_at_ms == *epoch) else {
                    return Outcome::Stale;
                };
                session.queue_head.sent_seq = (*through).min(session.queue_head.next_seq - 1);
                self.update_reservation(&client);
                self.dirty.mark(RecordKey::QueueHead(client));
            }
            ConsumerAction::Acknowledge { epoch, steps } => {
                let Some(session) = session.filter(|session| session.facts.connected_at_ms == *epoch) else {
                    return Outcome::Stale;
                };
                let results = apply_steps(&mut session.queue, &owner, steps, &mut self.due, &mut self.dirty, &mut self.payloads);
                self.record_steps(scope, &owner, results);
            }
            ConsumerAction::RemoveIfUnused => {
                if session.is_some_and(|session| session.subscriptions.is_empty() && session.queue.entries.is_empty()) {
                    self.remove_session(scope, &client);
                }
            }
        }
        Outcome::Done
    }

    fn declare_consumer(&mut self, scope: &mut Scope, client: &ByteString, declaration: &Declaration) {
        if self.sessions.get(client).is_none() {
            self.dirty.created(RecordKey::Session(client.clone()));
            self.sessions.insert(new_session(client, scope.now_ms));
            self.update_reservation(client);
        }
        let Some(session) = self.sessions.get_mut(client) else { return };
        session.queue_head.limit = declaration.messages_max;
        session.queue_head.discard_oldest = declaration.discard_oldest;
        self.consumers.insert(client.clone(), declaration.bytes_max);
        self.dirty.mark(RecordKey::QueueHead(client.clone()));
        self.dirty.mark(RecordKey::Consumer(ConsumerRecord::Limit(client.clone())));

        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: declaration.no_local,
            retain_as_published: true,
            retain_handling: RetainHandling::DoNotSend,
        };
        let subscription = |filter: &ByteString| {
            let filter = SubscriptionFilter { share: None, filter: filter.clone() };
            (filter.clone(), SubscriptionRecord { filter, options, identifier: None })
        };
        let former = std::mem::replace(&mut session.subscriptions, declaration.filters.iter().map(subscription).collect());
        self.subscription_count = self.subscription_count + session.subscriptions.len() - former.len();
        // New filters come first, so that a topic that both sets match always has a route.
        for (filter, record) in session.subscriptions.iter().filter(|(filter, record)| former.get(filter) != Some(record)) {
            self.dirty.mark(RecordKey::Subscription(client.clone(), filter.clone()));
            scope.emit(Event::Subscribed { client: client.clone(), subscription: record.clone() });
        }
        for filter in former.into_keys().filter(|filter| !session.subscriptions.contains_key(filter)) {
            self.dirty.gone(RecordKey::Subscription(client.clone(), filter.clone()));
            scope.emit(Event::Unsubscribed { client: client.clone(), filter });
        }
    }

    /// Deletes the consumer record of a session that is removed.
    pub(super) fn forget_consumer(&mut self, client: &ByteString) {
        if is_internal(client) && self.consumers.remove(client).is_some() {
            self.dirty.gone(RecordKey::Consumer(ConsumerRecord::Limit(client.clone())));
        }
    }
}

/// The connection facts of an internal session.
pub fn internal_facts(client: &ByteString, at_ms: u64) -> Arc<ConnectionFacts> {
    Arc::new(ConnectionFacts {
        client_id: client.clone(),
        client_id_assigned: false,
        client_ip: None,
        node_ip: None,
        listener_port: None,
        secure: false,
        protocol: ProtocolVersion::V5,
        username: None,
        tls: TlsNames::default(),
        connected_at_ms: at_ms,
    })
}

fn new_session(client: &ByteString, now_ms: u64) -> Session {
    Session {
        client: client.clone(),
        connection: None,
        facts: internal_facts(client, now_ms),
        lifecycle: false,
        session_expiry_interval_s: u32::MAX,
        will: None,
        will_due_ms: None,
        expires_at_ms: None,
        subscriptions: BTreeMap::new(),
        received: LazyBox::default(),
        queue: Queue::default(),
        queue_head: QueueHead::default(),
        window: 0,
    }
}
