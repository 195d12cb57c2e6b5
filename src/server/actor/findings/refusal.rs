//! The causes of the refusals that the session machine decides.

use super::RefusalCause;
use crate::mqtt::ReasonCode;
use crate::session::{Fault, FaultKind};

/// For a connection that the session machine ended before it was accepted. Until then, the only
/// message is the Will.
pub(crate) fn cause_of_fault(fault: &Fault) -> RefusalCause {
    match (fault.kind, fault.code) {
        (_, ReasonCode::QoSNotSupported) => RefusalCause::WillQos,
        (_, ReasonCode::RetainNotSupported) => RefusalCause::WillRetain,
        (_, ReasonCode::TopicNameInvalid) => RefusalCause::WillTopic,
        (_, ReasonCode::UnsupportedProtocolVersion) => RefusalCause::ProtocolVersion,
        (_, ReasonCode::BadAuthenticationMethod) => RefusalCause::AuthenticationMethod,
        (_, ReasonCode::ServerMoved) => RefusalCause::Redirected,
        (FaultKind::Protocol, ReasonCode::ClientIdentifierNotValid) => RefusalCause::EmptyClientId,
        (FaultKind::Protocol, _) => RefusalCause::Protocol,
        (FaultKind::Limit, _) => RefusalCause::Limit,
        (FaultKind::Permission, _) => RefusalCause::WillDenied,
        (FaultKind::Unavailable, _) => RefusalCause::Unavailable,
        (FaultKind::Login | FaultKind::KeepAlive, _) => RefusalCause::Other,
    }
}

/// For a refusal of which only the code of its CONNACK is known.
pub(crate) fn cause_of_code(code: ReasonCode) -> RefusalCause {
    match code {
        ReasonCode::NotAuthorized | ReasonCode::BadUserNameOrPassword => RefusalCause::Credentials,
        ReasonCode::BadAuthenticationMethod => RefusalCause::AuthenticationMethod,
        ReasonCode::ServerBusy | ReasonCode::ServerUnavailable => RefusalCause::Unavailable,
        ReasonCode::ServerMoved | ReasonCode::UseAnotherServer => RefusalCause::Redirected,
        ReasonCode::QuotaExceeded => RefusalCause::Limit,
        _ => RefusalCause::Other,
    }
}
