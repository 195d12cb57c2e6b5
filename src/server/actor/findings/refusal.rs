//! Why a connect was refused, as a type that the diagnosis of a client chooses its advice by.

use serde::{Deserialize, Serialize};

use crate::mqtt::ReasonCode;
use crate::session::{Fault, FaultKind};

/// It is exhaustive, so that a new cause cannot be left without advice. Nodes send each other the
/// names of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalCause {
    WrongPassword,
    UnknownUser,
    DisabledUser,
    WrongPasswordOrUser,
    NoVerifier,
    AuthenticationMethod,
    AuthenticationUnavailable,
    TooManyFailures,
    RevokedCertificate,
    TlsHandshake,
    ForeignSession,
    EmptyClientId,
    ProtocolVersion,
    /// A packet broke a rule of MQTT.
    Protocol,
    Limit,
    WillQos,
    WillRetain,
    WillTopic,
    WillDenied,
    WillDeniedByService,
    AuthorizationUnavailable,
    InvalidMountPoint,
    NoMountPoint,
    MountPointFull,
    PrefixRequired,
    NodeFull,
    MemoryFull,
    Redirected,
    /// The broker could not serve the client.
    Unavailable,
    /// An authenticator's own reason, or a cause that only a node of another release knows.
    #[serde(other)]
    Other,
}

impl RefusalCause {
    /// For a connection that the session machine ended before it was accepted. Until then, the
    /// only message is the Will.
    pub(crate) fn of_fault(fault: &Fault) -> Self {
        match (fault.kind, fault.code) {
            (_, ReasonCode::QoSNotSupported) => Self::WillQos,
            (_, ReasonCode::RetainNotSupported) => Self::WillRetain,
            (_, ReasonCode::TopicNameInvalid) => Self::WillTopic,
            (_, ReasonCode::UnsupportedProtocolVersion) => Self::ProtocolVersion,
            (_, ReasonCode::ServerMoved) => Self::Redirected,
            (FaultKind::Protocol, ReasonCode::ClientIdentifierNotValid) => Self::EmptyClientId,
            (FaultKind::Protocol, _) => Self::Protocol,
            (FaultKind::Limit, _) => Self::Limit,
            (FaultKind::Permission, _) => Self::WillDenied,
            (FaultKind::Unavailable, _) => Self::Unavailable,
            (FaultKind::Login | FaultKind::KeepAlive, _) => Self::Other,
        }
    }

    /// For a CONNACK whose reason is not one of the named ones.
    pub(crate) fn of_code(code: ReasonCode) -> Self {
        match code {
            ReasonCode::ServerBusy | ReasonCode::ServerUnavailable => Self::Unavailable,
            ReasonCode::ServerMoved | ReasonCode::UseAnotherServer => Self::Redirected,
            ReasonCode::QuotaExceeded => Self::Limit,
            _ => Self::Other,
        }
    }
}
