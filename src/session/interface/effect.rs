//! The effects that a machine asks its caller to carry out.

use std::sync::Arc;

use bytestring::ByteString;

use super::auth_input::AuthInput;
use crate::authorization::Question;
use crate::mqtt::packet::{PacketId, SubscriptionOptions};
use crate::mqtt::{
    Delivery, Message, Packet, ProtocolVersion, ReasonCode, Source, SubscriptionFilter,
    UserProperties,
};
use crate::signal::{DropReason, Initiator};

/// Matches a response to its request. It is unique within a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// One action for the caller. Effects must be carried out in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Encode and write.
    Send(Packet),
    /// Authenticate the client; answer with `Machine::handle_authenticated`. At most one such
    /// request is pending.
    Authenticate(Box<AuthInput>),
    /// Ask the authorization service; answer with `Machine::handle_answer`. Several questions can
    /// be pending, and their answers can come in any order.
    Ask {
        ticket: Ticket,
        question: Box<Question>,
    },
    /// Register the connection with the client's shard; answer with `Machine::handle_registered`.
    Register(Box<Registration>),
    /// Route a message; answer with `Machine::handle_published` once it is as durable as its QoS
    /// requires. For QoS 0 the answer is optional, and only `NotAuthorized` has an effect.
    ///
    /// `receive` is set for QoS 2 from a persistent session. The publisher's shard stores that
    /// identifier with the message, so a resend after a failover is recognised.
    Publish {
        ticket: Ticket,
        message: Arc<Message>,
        receive: Option<PacketId>,
    },
    /// PUBREL arrived for an identifier stored by `receive`; answer with
    /// `Machine::handle_released`.
    Release { ticket: Ticket, packet_id: PacketId },
    /// Answer with `Machine::handle_subscribed`. Filters that the machine itself refused are not in
    /// the list.
    Subscribe {
        ticket: Ticket,
        subscriptions: Vec<Subscription>,
    },
    /// Answer with `Machine::handle_unsubscribed`.
    Unsubscribe {
        ticket: Ticket,
        filters: Vec<SubscriptionFilter>,
    },
    /// A delivery advanced or ended. It is not emitted for QoS 0 from `Source::Local`. After
    /// `AckOutcome::Received` for a `Source::Queue`, PUBREL waits until
    /// `Machine::handle_acknowledged` confirms that the step is stored.
    Acknowledge { source: Source, outcome: AckOutcome },
    /// A delivery could not be sent (too large for the client's Maximum Packet Size); it counts as
    /// completed [MQTT-3.1.2-25], so no `Acknowledge` follows.
    Dropped {
        delivery: Box<Delivery>,
        reason: DropReason,
    },
    /// An acknowledgement that is larger than the client's Maximum Packet Size was not sent
    /// [MQTT-3.1.2-24].
    NotSent(TooLarge),
    /// A delivery expired before it was sent; no `Acknowledge` follows.
    Expired { delivery: Box<Delivery> },
    /// The connection has ended; submit that to the shard once. Only a final `Send` and `Close`
    /// accompany it.
    End(End),
    /// Close the socket after writing the pending data. This is always the last effect.
    Close,
}

/// A packet that exceeds the client's Maximum Packet Size. `packet` is the name of its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge {
    pub packet: &'static str,
    pub size_bytes: usize,
    pub max_bytes: u32,
}

/// The data of a CONNECT that the client's shard needs.
#[derive(Debug, Clone, PartialEq)]
pub struct Registration {
    pub client_id: ByteString,
    pub client_id_assigned: bool,
    pub protocol: ProtocolVersion,
    pub clean_start: bool,
    /// Seconds after capping; 0 ends the session with the connection; 4,294,967,295 never.
    pub session_expiry_interval_s: u32,
    pub will: Option<WillRegistration>,
    /// The authenticated name, or else the name in CONNECT.
    pub username: Option<ByteString>,
    pub user_properties: UserProperties,
    /// Limit on QoS 1 and 2 messages in flight to the client.
    pub send_window: usize,
}

/// A Will with its delay.
#[derive(Debug, Clone, PartialEq)]
pub struct WillRegistration {
    /// `received_at_ms` is stamped again when the will is published.
    pub message: Box<Message>,
    pub delay_interval_s: u32,
}

/// The shard's answer to a registration.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Registered {
    pub session_present: bool,
    /// Identifiers of QoS 2 messages received and not yet released, of a resumed session.
    pub received_packet_ids: Vec<PacketId>,
}

/// One accepted filter of a SUBSCRIBE.
#[derive(Debug, Clone, PartialEq)]
pub struct Subscription {
    pub filter: SubscriptionFilter,
    /// The options, with the granted QoS.
    pub options: SubscriptionOptions,
    pub identifier: Option<u32>,
}

/// The progress of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckOutcome {
    /// Sent at QoS 0, so no acknowledgement follows.
    Sent,
    /// Finished by PUBACK, PUBCOMP or a failing PUBREC.
    Completed(ReasonCode),
    /// PUBREC: the receiver owns the message, PUBREL is next.
    Received,
}

/// How the connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub initiator: Initiator,
    /// Recorded also where no packet carried it (MQTT 3).
    pub reason_code: Option<ReasonCode>,
    /// Whether the Will is to be published.
    pub will: bool,
    /// Set by DISCONNECT; `None` keeps the value from CONNECT.
    pub session_expiry_interval_s: Option<u32>,
}
