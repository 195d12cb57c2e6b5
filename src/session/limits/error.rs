//! The errors that end a connection, and the Reason Code for each.

use crate::authorization::{UNAVAILABLE, WILL_DENIED};
use crate::interface::activity::{Fault, FaultKind};
use crate::kubemq::GrammarRefusal;
use crate::mqtt::{PublishRefusal, ReasonCode};

/// A protocol violation or a refusal that ends the connection. MQTT 5 clients get the text as the
/// Reason String.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("empty client identifier is not allowed here")]
    ClientIdEmpty,
    #[error("client identifier is too long")]
    ClientIdTooLong,
    #[error("will topic is not a valid topic name")]
    WillTopicInvalid,
    #[error("will topic is too long")]
    WillTopicTooLong,
    #[error("will topic starts with '$'")]
    WillTopicReserved,
    #[error("will QoS is not supported")]
    WillQoSNotSupported,
    #[error("will retain is not supported")]
    WillRetainNotSupported,
    #[error("will payload is marked as UTF-8 but is not valid UTF-8")]
    WillPayloadFormatInvalid,
    /// MQTT 3 has no Server Keep Alive to override the client's value.
    #[error("keep alive is 0 or above the maximum")]
    KeepAliveRefused,
    /// Holds the name of the field.
    #[error("control character or non-character in {0}")]
    Discouraged(&'static str),
    #[error("this server redirects all clients to another server")]
    Moved,
    #[error("authentication method is not the one of CONNECT")]
    AuthenticationMethodChanged,
    #[error("only AUTH and DISCONNECT may come before CONNACK")]
    PacketBeforeConnack,
    #[error("authentication took too long")]
    AuthenticationTimeout,
    /// The time ran out while the client was waiting for the verdict.
    #[error("too many clients log in at this moment")]
    AuthenticationOverload,
    #[error("authentication as another user")]
    AnotherUser,
    #[error("authentication with another mount point")]
    AnotherMountPoint,
    #[error("AUTH exceeds the client's maximum packet size")]
    AuthTooLarge,
    #[error("CONNACK exceeds the client's maximum packet size")]
    ConnackTooLarge,
    /// A re-authentication failed.
    #[error("authentication failed")]
    NotAuthenticated(ReasonCode),
    #[error("the will may not be published")]
    WillNotAuthorized,
    #[error("{}", WILL_DENIED)]
    WillDeniedByService,
    /// The service gave no answer about the Will.
    #[error("{}", UNAVAILABLE)]
    AuthorizationUnavailable,
    #[error("this listener does not support the protocol version")]
    VersionRefused,
    #[error("will: {0}")]
    WillGrammar(GrammarRefusal),
    #[error("second CONNECT")]
    SecondConnect,
    #[error("packet type is not allowed from a client")]
    ServerPacket,
    #[error("unexpected AUTH packet")]
    UnexpectedAuth,
    #[error("topic of PUBLISH is not a valid topic name")]
    TopicInvalid,
    #[error("topic of PUBLISH is too long")]
    TopicTooLong,
    #[error("topic of PUBLISH starts with '$'")]
    TopicReserved,
    #[error("PUBLISH without topic and topic alias")]
    TopicMissing,
    #[error("topic alias 0")]
    TopicAliasZero,
    #[error("topic alias is above the maximum")]
    TopicAliasTooLarge,
    #[error("no memory for more topic aliases")]
    TopicAliasMemory,
    #[error("topic alias was never set")]
    TopicAliasUnknown,
    #[error("subscription identifier in a PUBLISH from a client")]
    SubscriptionIdentifierInPublish,
    #[error("QoS is not supported")]
    QoSNotSupported,
    #[error("retained messages are not supported")]
    RetainNotSupported,
    #[error("payload is marked as UTF-8 but is not valid UTF-8")]
    PayloadFormatInvalid,
    #[error("receive maximum exceeded")]
    ReceiveMaximumExceeded,
    #[error("the acknowledgement does not match the QoS or the state of the message")]
    WrongAcknowledgement,
    #[error("topic filter is not valid")]
    FilterInvalid,
    #[error("topic filter is too long")]
    FilterTooLong,
    #[error("wildcard subscriptions are not supported")]
    WildcardSubscription,
    #[error("shared subscriptions are not supported")]
    SharedSubscription,
    #[error("subscription identifiers are not supported")]
    SubscriptionIdentifier,
    #[error("no local on a shared subscription")]
    NoLocalShared,
    #[error("session expiry interval raised from 0")]
    SessionExpiryRaised,
    #[error("DISCONNECT reason code is not allowed from a client")]
    DisconnectCode,
    #[error("too many packets are waiting for a CONNACK, SUBACK or UNSUBACK")]
    BacklogFull,
    /// The text matches HiveMQ's.
    #[error("The client was idle for too long without sending an MQTT control packet.")]
    KeepAliveTimeout,
    #[error("credentials have expired")]
    CredentialsExpired,
    /// The caller refused a request in a way that ends the connection.
    #[error("{}", .0.name())]
    Refused(ReasonCode),
}

impl Violation {
    /// The report for the client's findings. `packet` is the type of the packet that caused it.
    pub(crate) fn fault(self, packet: Option<&str>) -> Fault {
        let kind = match self {
            Self::KeepAliveTimeout => FaultKind::KeepAlive,
            Self::ClientIdEmpty
            | Self::WillTopicInvalid
            | Self::WillTopicReserved
            | Self::WillPayloadFormatInvalid
            | Self::WillGrammar(_)
            | Self::Discouraged(_)
            | Self::AuthenticationMethodChanged
            | Self::PacketBeforeConnack
            | Self::SecondConnect
            | Self::ServerPacket
            | Self::UnexpectedAuth
            | Self::TopicInvalid
            | Self::TopicReserved
            | Self::TopicMissing
            | Self::TopicAliasZero
            | Self::TopicAliasTooLarge
            | Self::TopicAliasUnknown
            | Self::SubscriptionIdentifierInPublish
            | Self::PayloadFormatInvalid
            | Self::WrongAcknowledgement
            | Self::FilterInvalid
            | Self::NoLocalShared
            | Self::SessionExpiryRaised
            | Self::DisconnectCode => FaultKind::Protocol,
            Self::ClientIdTooLong
            | Self::WillTopicTooLong
            | Self::WillQoSNotSupported
            | Self::WillRetainNotSupported
            | Self::KeepAliveRefused
            | Self::VersionRefused
            | Self::AuthTooLarge
            | Self::ConnackTooLarge
            | Self::TopicTooLong
            | Self::TopicAliasMemory
            | Self::QoSNotSupported
            | Self::RetainNotSupported
            | Self::ReceiveMaximumExceeded
            | Self::FilterTooLong
            | Self::WildcardSubscription
            | Self::SharedSubscription
            | Self::SubscriptionIdentifier
            | Self::BacklogFull => FaultKind::Limit,
            Self::AuthenticationTimeout
            | Self::AnotherUser
            | Self::AnotherMountPoint
            | Self::NotAuthenticated(_)
            | Self::CredentialsExpired => FaultKind::Login,
            Self::WillNotAuthorized | Self::WillDeniedByService => FaultKind::Permission,
            Self::Moved | Self::AuthenticationOverload | Self::AuthorizationUnavailable => {
                FaultKind::Unavailable
            }
            Self::Refused(ReasonCode::NotAuthorized) => FaultKind::Permission,
            Self::Refused(ReasonCode::QuotaExceeded) => FaultKind::Limit,
            Self::Refused(
                ReasonCode::ServerBusy
                | ReasonCode::ServerUnavailable
                | ReasonCode::UnspecifiedError,
            ) => FaultKind::Unavailable,
            Self::Refused(_) => FaultKind::Protocol,
        };
        Fault {
            kind,
            code: self.reason_code(),
            text: packet.map_or_else(|| self.to_string(), |packet| format!("{packet}: {self}")),
        }
    }

    /// The refusal to count if a PUBLISH caused the violation.
    pub(crate) fn refusal(self) -> PublishRefusal {
        match self {
            Self::TopicReserved => PublishRefusal::TopicReserved,
            Self::TopicAliasUnknown => PublishRefusal::TopicAliasInvalid,
            _ => PublishRefusal::of(self.reason_code()),
        }
    }

    /// The code of the DISCONNECT or CONNACK.
    pub(crate) fn reason_code(self) -> ReasonCode {
        match self {
            Self::ClientIdEmpty | Self::ClientIdTooLong => ReasonCode::ClientIdentifierNotValid,
            // Mosquitto's "identifier rejected".
            Self::KeepAliveRefused => ReasonCode::ClientIdentifierNotValid,
            Self::Discouraged(_) => ReasonCode::MalformedPacket,
            Self::VersionRefused => ReasonCode::UnsupportedProtocolVersion,
            Self::WillGrammar(refusal) => refusal.publish_code(),
            Self::Moved => ReasonCode::ServerMoved,
            Self::WillTopicInvalid
            | Self::WillTopicTooLong
            | Self::WillTopicReserved
            | Self::TopicInvalid
            | Self::TopicTooLong => ReasonCode::TopicNameInvalid,
            Self::WillQoSNotSupported | Self::QoSNotSupported => ReasonCode::QoSNotSupported,
            Self::WillRetainNotSupported | Self::RetainNotSupported => {
                ReasonCode::RetainNotSupported
            }
            Self::WillPayloadFormatInvalid | Self::PayloadFormatInvalid => {
                ReasonCode::PayloadFormatInvalid
            }
            Self::AuthenticationMethodChanged => ReasonCode::BadAuthenticationMethod,
            Self::AuthenticationTimeout
            | Self::AnotherUser
            | Self::AnotherMountPoint
            | Self::WillNotAuthorized
            | Self::WillDeniedByService => ReasonCode::NotAuthorized,
            Self::AuthorizationUnavailable => ReasonCode::ServerUnavailable,
            Self::AuthenticationOverload => ReasonCode::ServerBusy,
            Self::AuthTooLarge | Self::ConnackTooLarge => ReasonCode::PacketTooLarge,
            Self::NotAuthenticated(code) => code,
            Self::SecondConnect
            | Self::ServerPacket
            | Self::UnexpectedAuth
            | Self::PacketBeforeConnack
            | Self::TopicReserved
            | Self::TopicMissing
            | Self::TopicAliasUnknown
            | Self::WrongAcknowledgement
            | Self::SubscriptionIdentifierInPublish
            | Self::NoLocalShared
            | Self::SessionExpiryRaised
            | Self::DisconnectCode => ReasonCode::ProtocolError,
            // MQTT 5 section 3.3.4
            Self::TopicAliasZero | Self::TopicAliasTooLarge => ReasonCode::TopicAliasInvalid,
            Self::ReceiveMaximumExceeded => ReasonCode::ReceiveMaximumExceeded,
            Self::FilterInvalid | Self::FilterTooLong => ReasonCode::TopicFilterInvalid,
            Self::WildcardSubscription => ReasonCode::WildcardSubscriptionsNotSupported,
            Self::SharedSubscription => ReasonCode::SharedSubscriptionsNotSupported,
            Self::SubscriptionIdentifier => ReasonCode::SubscriptionIdentifiersNotSupported,
            Self::BacklogFull | Self::TopicAliasMemory => ReasonCode::QuotaExceeded,
            Self::KeepAliveTimeout => ReasonCode::KeepAliveTimeout,
            Self::CredentialsExpired => ReasonCode::MaximumConnectTime,
            Self::Refused(code) => code,
        }
    }
}
