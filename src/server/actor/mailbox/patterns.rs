//! The interface between client actors and KubeMQ's messaging patterns, which another crate
//! implements.
//!
//! On a listener with KubeMQ's topic grammar, the client actor routes events itself. It passes
//! everything else to its [`PatternConnection`], and gets messages back through an [`Outlet`].

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytestring::ByteString;
use parking_lot::RwLock;

use crate::mqtt::packet::PacketId;
use crate::mqtt::{Delivery, Message, PatternSource, QoS, ReasonCode, Source, SubscriptionIds};
use crate::replica::ConnectionRef;
use crate::session::SessionSettings;
use crate::session::kubemq::{Grammar, GrammarRefusal, Pattern, Subscribed};
use crate::signal::ConnectionFacts;

use super::messages::{ClientItem, ClientMailbox};

/// Resolves with the reason code for the client.
pub type Answer = Pin<Box<dyn Future<Output = ReasonCode>>>;

/// The messaging patterns of a node.
pub trait Patterns: Send + Sync {
    fn grammar(&self) -> Grammar;

    /// The settings that replace the node's for these connections.
    fn session_settings(&self) -> Arc<SessionSettings>;

    /// Whether the limit on connections allows this client.
    fn admits(&self, client_id: &str) -> bool;

    /// The most subscriptions of one client.
    fn subscriptions_max(&self) -> usize;

    /// The longest Message Expiry Interval that a client may set.
    fn message_expiry_max_s(&self) -> u32;

    /// Audits a login that failed.
    fn login_refused(&self, client_id: &str, peer: Option<SocketAddr>);

    /// The node's connections with the grammar, as KubeMQ's connections endpoint lists them.
    fn connections(&self) -> Vec<serde_json::Value>;

    /// Serves a connection until the result is dropped.
    fn open(&self, client: PatternClient, outlet: Outlet) -> Box<dyn PatternConnection>;
}

/// A node's patterns, if it has any.
#[derive(Default)]
pub struct PatternsSlot(RwLock<Option<Arc<dyn Patterns>>>);

impl PatternsSlot {
    pub fn get(&self) -> Option<Arc<dyn Patterns>> {
        self.0.read().clone()
    }

    /// The patterns refer to the node, so set `None` when it stops.
    pub fn set(&self, patterns: Option<Arc<dyn Patterns>>) {
        let _previous = std::mem::replace(&mut *self.0.write(), patterns);
    }
}

/// A registered connection.
#[derive(Debug, Clone)]
pub struct PatternClient {
    pub facts: Arc<ConnectionFacts>,
    pub peer: Option<SocketAddr>,
    pub clean_start: bool,
    /// The most QoS 1 and 2 messages in flight to the client.
    pub window: usize,
}

/// A QoS 2 exchange of a persistent session.
#[derive(Debug, Clone)]
pub struct Exchange {
    pub client: ByteString,
    pub connection: ConnectionRef,
    pub packet_id: PacketId,
}

/// The patterns as one connection uses them. Dropping it returns the connection's unacknowledged
/// queue messages.
pub trait PatternConnection {
    /// Takes a message with its canonical topic, for any pattern but events. Messages are stored in
    /// the order of the calls.
    fn publish(&mut self, pattern: Pattern, message: &Arc<Message>) -> Answer;

    /// Like `publish` for a store or queue, and stores the Packet Identifier with the message. The
    /// answer is `ServerBusy` if the outcome is unknown, and `SessionTakenOver` after a takeover.
    fn store_once(
        &mut self,
        pattern: Pattern,
        message: &Arc<Message>,
        _exchange: &Exchange,
    ) -> Answer {
        self.publish(pattern, message)
    }

    /// Starts a subscription of any kind, or replaces the one with the same filter.
    fn subscribe(&mut self, subscribed: &Subscribed) -> Answer;

    fn unsubscribe(&mut self, written: &str);

    /// Whether a delivery that had to wait may still be sent.
    fn is_current(&self, source: &PatternSource) -> bool;

    /// Called after each batch of work, with the deliveries that ended in it, in order.
    fn end_turn(&mut self, deliveries: &[(PatternSource, Finish)]);

    /// Counts and audits what the client actor did itself.
    fn note(&mut self, note: Note<'_>);
}

/// How a delivery ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finish {
    /// The client acknowledged it, or it was sent at QoS 0.
    Accepted,
    /// The client answered with an error.
    Rejected,
    /// The message exceeds the client's Maximum Packet Size.
    TooLarge,
    /// It was not sent, because its subscription or its time had ended.
    Unsent,
}

/// Something that the client actor did itself.
#[derive(Debug, Clone, Copy)]
pub enum Note<'a> {
    EventPublished(&'a Message),
    EventDelivered(&'a Message),
    /// A copy of an event was dropped, because too much waits for the client.
    EventDropped,
    Replied {
        delivered: bool,
    },
    PublishRefused {
        topic: &'a str,
        refusal: GrammarRefusal,
    },
    SubscribeRefused {
        filter: &'a str,
        refusal: GrammarRefusal,
    },
}

/// Sends messages to a connection from any thread.
#[derive(Debug, Clone)]
pub struct Outlet(ClientMailbox);

impl Outlet {
    pub(crate) fn new(mailbox: ClientMailbox) -> Self {
        Self(mailbox)
    }

    /// Delivers a message of a store or queue subscription, at the granted QoS. The caller limits
    /// the deliveries that have not finished. `dup` is set if an earlier connection may have sent it.
    pub fn deliver(&self, source: PatternSource, message: Message, dup: bool) {
        self.post(Source::Pattern(source), message, dup);
    }

    fn post(&self, source: Source, message: Message, dup: bool) {
        let message = Arc::new(message);
        let subscription_ids = SubscriptionIds::new();
        let delivery = Delivery {
            message,
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids,
            dup,
            earlier_deliveries: 0,
            source,
        };
        self.0.post(ClientItem::Deliver(Box::new(delivery)));
    }

    /// Delivers a message to the client's matching reply subscriptions.
    pub fn reply(&self, message: Message) {
        self.post(Source::untracked(), message, false);
    }

    /// Ends the connection.
    pub fn close(&self, reason_code: ReasonCode) {
        self.0.post(ClientItem::Close {
            reason_code,
            tell_shard: true,
        });
    }
}
