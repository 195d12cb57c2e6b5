//! Durable consumers: named queues that connectors read.
//!
//! A consumer is stored as a session that never has a connection and never expires. Its client id
//! starts with U+0000, which no MQTT client can send [MQTT-1.5.4-2].

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::ProtocolVersion;
use crate::replica::queues::QueueStep;
use crate::signal::{ConnectionFacts, Receiver};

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
        Receiver::Client(client) | Receiver::SharedSubscriptionMember { client, .. }
            if is_internal(client) =>
        {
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
    /// A text for the reports of the messages that an `Acknowledge` drops. `format` stores it.
    #[serde(skip)]
    pub drop_detail: Option<ByteString>,
}

/// A change to one consumer. The outcome is `Done`, or `Stale` if `epoch` is not the consumer's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ConsumerAction {
    /// Creates the consumer, or replaces its filters and limits. Queued messages stay.
    Declare(Declaration),
    /// Protects the entries up to `through` from expiry and discarding while they are written. 0
    /// ends the protection.
    Reserve { epoch: u64, through: u64 },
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
    pub(crate) fn new(name: impl Into<ByteString>, action: ConsumerAction) -> Self {
        Self {
            name: name.into(),
            action,
            drop_detail: None,
        }
    }

    /// Approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        self.name.len()
            + self.drop_detail.as_ref().map_or(0, |it| it.len())
            + match &self.action {
                ConsumerAction::Declare(declaration) => declaration
                    .filters
                    .iter()
                    .map(|filter| filter.len() + 4)
                    .sum(),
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
        details: Default::default(),
        connected_at_ms: at_ms,
    })
}
