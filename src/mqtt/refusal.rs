//! The reasons for which the broker does not accept a PUBLISH.

use crate::ReasonCode;

/// Why a PUBLISH from a client was refused. Unlike a Reason Code, it also exists for MQTT 3 and
/// QoS 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishRefusal {
    NotAuthorized,
    /// The limit on the number or size of retained messages is reached.
    RetainedLimit,
    /// Any other limit that is reported as 0x97.
    QuotaExceeded,
    PayloadFormatInvalid,
    TopicInvalid,
    /// The topic starts with `$`.
    TopicReserved,
    TopicAliasInvalid,
    QosNotSupported,
    RetainNotSupported,
    ReceiveMaximumExceeded,
    PacketTooLarge,
    /// A malformed packet, or a protocol error without a reason of its own.
    Malformed,
    /// The node has no memory left for partly received packets.
    IncompletePacketMemory,
    /// An inbound `<prevented-messages>` rule matches.
    Prevented,
    /// A shard did not confirm the message, or its connection ended while it waited for a
    /// subscriber. It is not acknowledged.
    NotStored,
    /// The authorization service gave no usable answer.
    AuthorizationUnavailable,
}

impl PublishRefusal {
    pub const ALL: &[Self] = &[
        Self::NotAuthorized,
        Self::RetainedLimit,
        Self::QuotaExceeded,
        Self::PayloadFormatInvalid,
        Self::TopicInvalid,
        Self::TopicReserved,
        Self::TopicAliasInvalid,
        Self::QosNotSupported,
        Self::RetainNotSupported,
        Self::ReceiveMaximumExceeded,
        Self::PacketTooLarge,
        Self::Malformed,
        Self::IncompletePacketMemory,
        Self::Prevented,
        Self::NotStored,
        Self::AuthorizationUnavailable,
    ];

    /// The refusal that a failing Reason Code stands for.
    pub fn of(code: ReasonCode) -> Self {
        match code {
            ReasonCode::NotAuthorized => Self::NotAuthorized,
            ReasonCode::QuotaExceeded => Self::QuotaExceeded,
            ReasonCode::PayloadFormatInvalid => Self::PayloadFormatInvalid,
            ReasonCode::TopicNameInvalid => Self::TopicInvalid,
            ReasonCode::TopicAliasInvalid => Self::TopicAliasInvalid,
            ReasonCode::QoSNotSupported => Self::QosNotSupported,
            ReasonCode::RetainNotSupported => Self::RetainNotSupported,
            ReasonCode::ReceiveMaximumExceeded => Self::ReceiveMaximumExceeded,
            ReasonCode::PacketTooLarge => Self::PacketTooLarge,
            ReasonCode::MalformedPacket | ReasonCode::ProtocolError => Self::Malformed,
            _ => Self::NotStored,
        }
    }

    /// The `reason` label in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::NotAuthorized => "not-authorized",
            Self::RetainedLimit => "retained-limit",
            Self::QuotaExceeded => "quota-exceeded",
            Self::PayloadFormatInvalid => "payload-format-invalid",
            Self::TopicInvalid => "topic-invalid",
            Self::TopicReserved => "topic-reserved",
            Self::TopicAliasInvalid => "topic-alias-invalid",
            Self::QosNotSupported => "qos-not-supported",
            Self::RetainNotSupported => "retain-not-supported",
            Self::ReceiveMaximumExceeded => "receive-maximum-exceeded",
            Self::PacketTooLarge => "packet-too-large",
            Self::Malformed => "malformed",
            Self::IncompletePacketMemory => "incomplete-packet-memory",
            Self::Prevented => "prevented",
            Self::NotStored => "not-stored",
            Self::AuthorizationUnavailable => "authorization-unavailable",
        }
    }
}
