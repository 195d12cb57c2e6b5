//! The errors of the load generator.

use std::io;
use std::net::SocketAddr;

use crate::mqtt::ReasonCode;
use crate::mqtt::codec::DecodeError;

/// CONNACK reason codes that mean the server is overloaded or stopping, so a retry may succeed.
const TRANSIENT: [ReasonCode; 5] = [
    ReasonCode::ServerUnavailable,
    ReasonCode::ServerBusy,
    ReasonCode::ConnectionRateExceeded,
    ReasonCode::QuotaExceeded,
    ReasonCode::UseAnotherServer,
];

/// Why a scene or one of its clients failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The plan is invalid, which is a usage error.
    #[error("{0}")]
    Plan(String),
    /// The hard limit on open files is too low.
    #[error(
        "this run needs {needed} open files, but the hard limit is {hard}; raise it (`ulimit -Hn`, nofile in \
         /etc/security/limits.conf, or systemd's LimitNOFILE=) and run `ulimit -n {needed}`, or use fewer clients"
    )]
    Files { needed: u64, hard: u64 },
    #[error("cannot connect to {address}: {reason}")]
    Unreachable { address: String, reason: String },
    /// The server refused the CONNECT. `reason` is empty, or its Reason String in parentheses.
    #[error("{address} refused the client: {} (0x{:02X}){reason}", .code.name(), *.code as u8)]
    Refused {
        address: String,
        code: ReasonCode,
        reason: String,
    },
    #[error("no {what} within {ms} ms")]
    Timeout { what: &'static str, ms: u128 },
    /// The server closed the connection, with the reason if one is known.
    #[error(
        "the server closed the connection{}",
        .0.as_ref().map_or(String::new(), |code| format!(": {code}"))
    )]
    Closed(Option<String>),
    /// The server or a proxy violated the protocol.
    #[error("{0}")]
    Protocol(String),
    /// A local system call failed.
    #[error("cannot {what}: {reason}")]
    Local { what: &'static str, reason: String },
}

impl Failure {
    /// Whether a later connection attempt may succeed.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Timeout { .. } | Self::Closed(_) => true,
            Self::Refused { code, .. } => TRANSIENT.contains(code),
            Self::Plan(_) | Self::Files { .. } | Self::Protocol(_) | Self::Local { .. } => false,
        }
    }

    /// Names the protocol of a server whose first bytes are not those of MQTT.
    pub(super) fn of_other_protocol(address: SocketAddr, first_bytes: &[u8]) -> Option<Self> {
        let advice = match first_bytes {
            // The header of an alert or a handshake record.
            [0x15 | 0x16, 0x03, ..] => "TLS; add --tls, or use the port without TLS",
            [b'H', b'T', b'T', b'P', b'/', ..] => {
                "HTTP; add --ws if it is a WebSocket listener, or use the MQTT port"
            }
            _ => return None,
        };
        Some(Self::Protocol(format!("{address} answers with {advice}")))
    }

    pub(super) fn local(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Local {
            what,
            reason: error.to_string(),
        }
    }
}

impl From<io::Error> for Failure {
    /// Converts an error on an established connection.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Closed(None),
            io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                Self::Closed(Some(error.kind().to_string()))
            }
            _ => Self::Protocol(error.to_string()),
        }
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        Self::Protocol(format!("cannot decode a packet from the server: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_failures_are_distinguished_from_permanent_ones() {
        let refused = |code| Failure::Refused {
            address: "host:1883".into(),
            code,
            reason: String::new(),
        };
        assert_eq!(
            refused(ReasonCode::ServerBusy).to_string(),
            "host:1883 refused the client: Server busy (0x89)",
        );
        assert!(refused(ReasonCode::ConnectionRateExceeded).is_transient());
        assert!(refused(ReasonCode::ServerBusy).is_transient());
        assert!(Failure::Closed(None).is_transient());
        assert!(!refused(ReasonCode::NotAuthorized).is_transient());
        assert!(!refused(ReasonCode::Banned).is_transient());
        assert!(!Failure::Protocol("x".into()).is_transient());
    }
}
