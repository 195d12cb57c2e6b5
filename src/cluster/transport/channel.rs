//! What protects a connection, and what the node handshake makes of that.
//!
//! Without certificates, TLS does not say who is at the other end. So the proofs of the cluster
//! secret cover a value that only the two ends of one TLS session share (RFC 9266). A proxy that
//! ends TLS has two sessions with different values, and both proofs fail.

use tokio_rustls::rustls;

use crate::config::tls::{is_anonymous, names};
use crate::protocol::version::ENCRYPTED_LINKS;

const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// The protection between the two nodes of a link. That of the connection to a relay does not
/// count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Channel {
    /// Only for a peer of a release before `ENCRYPTED_LINKS`.
    Plain,
    Tls {
        binding: [u8; 32],
        /// The names in the peer's certificate, if both nodes have a certificate from a CA.
        peer_names: Option<Vec<String>>,
    },
}

impl Channel {
    /// Stands in for TLS in the simulator. The randomness of rustls cannot be seeded, and the
    /// lengths of its messages would make a run differ from its replay.
    pub(crate) const SIMULATED: Self = Self::Tls {
        binding: [0; 32],
        peer_names: None,
    };

    /// Describes a session whose handshake is complete.
    pub(super) fn of<Side>(
        session: &rustls::ConnectionCommon<Side>,
        has_own_certificate: bool,
    ) -> Result<Self, rustls::Error> {
        let shown = session.peer_certificates().and_then(|chain| chain.first());
        Ok(Self::Tls {
            binding: session.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[]))?,
            peer_names: shown
                .filter(|certificate| has_own_certificate && !is_anonymous(certificate))
                .map(|certificate| names::of(certificate)),
        })
    }

    pub(super) fn is_encrypted(&self) -> bool {
        *self != Self::Plain
    }

    pub(super) fn peer_names(&self) -> Option<&[String]> {
        match self {
            Self::Plain => None,
            Self::Tls { peer_names, .. } => peer_names.as_deref(),
        }
    }

    /// The bytes that the proofs cover at this protocol version. `None` if the link must be
    /// refused. The proofs also cover the versions, so two nodes that both encrypt cannot be made
    /// to look older than they are.
    pub(super) fn binding(&self, version: u16) -> Option<&[u8]> {
        let is_current = version >= ENCRYPTED_LINKS;
        match self {
            Self::Plain if is_current => None,
            Self::Tls {
                binding,
                peer_names,
            } if is_current || peer_names.is_none() => Some(binding),
            // The previous release has no binding. If it uses TLS, certificates authenticate it.
            Self::Plain | Self::Tls { .. } => Some(&[]),
        }
    }
}
