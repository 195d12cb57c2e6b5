//! Signals: internal events about connections and messages, used by add-ons, metrics and logs.

pub mod namespace;
pub mod presence_topic;
pub mod refusal;
pub mod refused_delivery;
pub mod removal;
pub mod shortage;
pub mod sparkplug;

mod connection_details;
mod drop_cause;

use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::lazy_box::LazyBox;
use crate::mqtt::{Message, ProtocolVersion, QoS, UserProperties};

pub use connection_details::ConnectionDetails;
pub use drop_cause::{DROP_DETAIL, DropCause};

/// Every signal the broker raises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    Lifecycle(Box<Lifecycle>),
    Dropped(Dropped),
    Expired(Expired),
    Dead(Dead),
}

impl Signal {
    /// Approximate bytes that the signal keeps in memory.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Lifecycle(_) => 0,
            Self::Dropped(dropped) => dropped.size_bytes(),
            Self::Expired(Expired { message, .. }) | Self::Dead(Dead { message, .. }) => {
                message.memory_bytes()
            }
        }
    }
}

/// The receiver that missed a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receiver {
    Client(ByteString),
    /// The full shared subscription, `$share/<name>/<filter>`.
    SharedSubscription(ByteString),
    /// A QoS 0 message of a shared subscription for which a member was already chosen: both are
    /// named.
    SharedSubscriptionMember {
        shared_subscription: ByteString,
        client: ByteString,
    },
    /// A non-MQTT consumer by its id. [`Receiver::RETAINED`] stands for future subscribers.
    Consumer(ByteString),
}

impl Receiver {
    /// The consumer id reported when a message could not be retained. It is specific to TroupeMQ.
    pub const RETAINED: &str = "retained-messages";

    /// A member of a shared subscription that was chosen for a message.
    pub fn member(shared_subscription: ByteString, client: ByteString) -> Self {
        Self::SharedSubscriptionMember {
            shared_subscription,
            client,
        }
    }
}

/// A message that a receiver did not get, usually because of a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    pub message: Arc<Message>,
    /// QoS of the receiver's copy.
    pub qos: QoS,
    pub receiver: Receiver,
    pub reason: DropReason,
    /// The exact cause, if `reason` is only the nearest that HiveMQ has.
    pub cause: Option<DropCause>,
    pub at_ms: u64,
    /// See [`Lifecycle::rendered`].
    pub rendered: RenderedOnce,
}

/// Why a message was dropped. The strings of `text` are sent to clients and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DropReason {
    ClientMessageQueueFull,
    Qos0MemoryExceeded,
    Qos0ChannelNotWritable,
    MaximumPacketSizeExceeded,
    ExtensionPreventedInbound,
    ExtensionPreventedOutbound,
    InternalError,
    /// The limit on the count or size of retained messages was reached. It is specific to TroupeMQ.
    RetainedMessageLimitReached,
}

impl DropReason {
    /// The value of `hmq-drop-reason`.
    pub fn text(self) -> &'static str {
        match self {
            Self::ClientMessageQueueFull => "Client Message Queue Full",
            Self::Qos0MemoryExceeded => "QoS 0 Memory Exceeded",
            Self::Qos0ChannelNotWritable => "QoS 0 Channel Not Writable",
            Self::MaximumPacketSizeExceeded => "Maximum Packet Size Exceeded",
            Self::ExtensionPreventedInbound => "Extension Prevented (inbound)",
            Self::ExtensionPreventedOutbound => "Extension Prevented (outbound)",
            Self::InternalError => "Internal Error",
            Self::RetainedMessageLimitReached => "Retained Message Limit Reached",
        }
    }
}

/// A queued or in-flight message whose Message Expiry Interval passed before a receiver had it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expired {
    pub message: Arc<Message>,
    pub qos: QoS,
    pub receiver: Receiver,
    pub at_ms: u64,
    /// See [`Lifecycle::rendered`].
    #[serde(skip)]
    pub rendered: RenderedOnce,
}

/// A message that no subscription matched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dead {
    pub message: Arc<Message>,
    pub at_ms: u64,
}

/// A client connected or disconnected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle {
    pub event: LifecycleEvent,
    pub at_ms: u64,
    pub facts: Arc<ConnectionFacts>,
    /// The version of the client's presence after this event, or 0 if it is unknown. A record
    /// stores it and `ended_on` before the event.
    #[serde(skip)]
    pub version: u64,
    /// `None` for a connect, and before cluster version 9.
    #[serde(skip)]
    pub ended_on: Option<EndedOn>,
    /// A node-local cache of the event's add-on message. It is not replicated.
    #[serde(skip)]
    pub rendered: RenderedOnce,
}

/// The node on which a connection ended. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedOn {
    pub node: u64,
    pub fault: Option<NodeFault>,
}

impl EndedOn {
    pub(crate) fn new(node: u64, fault: Option<NodeFault>) -> Self {
        Self { node, fault }
    }
}

/// How a node caused the end of a connection. The order of the variants is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeFault {
    Lost,
    /// The node stopped, was drained or gave up clients in a rebalance.
    Maintenance,
}

impl NodeFault {
    /// The value of `troupemq-cause`. It must not change.
    pub fn text(self) -> &'static str {
        match self {
            Self::Lost => "NODE_LOST",
            Self::Maintenance => "NODE_MAINTENANCE",
        }
    }
}

/// Caches an event's add-on message, so that a node renders it only once.
#[derive(Debug, Default)]
pub struct RenderedOnce {
    message: OnceLock<Option<Arc<Message>>>,
    /// The event has a message, but it was not rendered because there were no subscribers.
    passed_over: OnceLock<()>,
    /// Bit set of the shards that had receivers at the first match.
    shards: OnceLock<u64>,
}

impl RenderedOnce {
    pub fn get_or_make(&self, make: impl FnOnce() -> Option<Arc<Message>>) -> Option<Arc<Message>> {
        self.message.get_or_init(make).clone()
    }

    /// Records that rendering was skipped because the message has no subscribers.
    pub fn pass_over(&self) {
        self.passed_over.get_or_init(|| ());
    }

    /// Whether the event has a message, either rendered or skipped.
    pub fn is_made(&self) -> bool {
        self.message.get().is_some_and(Option::is_some) || self.passed_over.get().is_some()
    }

    /// Whether a shard may have receivers. Only the first match counts, because any later
    /// subscription was made after the event.
    pub fn may_concern(&self, shard: u16) -> bool {
        self.shards
            .get()
            .is_none_or(|shards| u32::from(shard) >= u64::BITS || shards & (1 << shard) != 0)
    }

    /// Records the shards that have receivers, unless they are already recorded.
    pub fn concerns(&self, shards: impl Iterator<Item = u16>) {
        self.shards.get_or_init(|| {
            shards
                .filter(|shard| u32::from(*shard) < u64::BITS)
                .fold(0, |bits, shard| bits | 1 << shard)
        });
    }
}

impl Clone for RenderedOnce {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for RenderedOnce {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RenderedOnce {}

/// What happened to the connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LifecycleEvent {
    Connected {
        user_properties: UserProperties,
    },
    Disconnected {
        initiator: Initiator,
        reason_code: Option<u8>,
    },
}

/// The side that ended a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Initiator {
    Client,
    Server,
    SessionTakenOver,
    Unspecified,
}

impl Initiator {
    /// The value of `Disconnect initiator`.
    pub fn text(self) -> &'static str {
        match self {
            Self::Client => "CLIENT",
            Self::Server => "SERVER",
            Self::SessionTakenOver => "SESSION_TAKEN_OVER",
            Self::Unspecified => "UNSPECIFIED",
        }
    }
}

/// Facts about a connection. Unknown values are `None` and are left out of lifecycle events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionFacts {
    pub client_id: ByteString,
    pub client_id_assigned: bool,
    pub client_ip: Option<Arc<str>>,
    pub node_ip: Option<Arc<str>>,
    pub listener_port: Option<u16>,
    pub secure: bool,
    pub protocol: ProtocolVersion,
    pub username: Option<Arc<str>>,
    #[serde(rename = "tls")]
    pub details: LazyBox<ConnectionDetails>,
    pub connected_at_ms: u64,
}
