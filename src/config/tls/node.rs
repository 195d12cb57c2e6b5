//! Mutual TLS between nodes.
//!
//! A node uses one certificate as client and as server, so both ends require both key usages. Nodes
//! are identified by name and their addresses change, so the cluster transport checks the
//! certificate's names only after the peer has sent its name.

use std::fmt;
use std::sync::Arc;

use tokio_rustls::rustls;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{
    Resumption as ClientResumption, verify_server_cert_signed_by_trust_anchor,
};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::aws_lc_rs::DEFAULT_CIPHER_SUITES;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName,
    RootCertStore, ServerConfig, SignatureScheme,
};

use super::legacy::{LegacyVerifier, Usage};
use super::server::{self, Resumption};
use super::{Material, Part, TlsError, is_anonymous, names};
use crate::settings::{NodeTlsSettings, TlsSettings};

/// The configurations for accepting and opening connections between nodes.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
}

pub(super) fn build(node: &NodeTlsSettings, material: &Material) -> Result<NodeConfig, TlsError> {
    let settings = &if node.optional {
        with_tls_1_3(&node.files)
    } else {
        node.files.clone()
    };
    // Resumption is off: nodes rarely connect, and an old session must not admit a revoked
    // certificate.
    let (provider, versions) = server::provider(settings);
    let verifier = Arc::new(PeerVerifier {
        is_optional: node.optional,
        ..PeerVerifier::new(settings, material, Arc::clone(&provider))?
    });
    let server = server::build_with(
        settings,
        material,
        &Resumption::none(),
        Some(Arc::clone(&verifier) as _),
    )?;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|error| server::suites_refused(&error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(material.identity.clone())));
    client.resumption = ClientResumption::disabled();
    client.enable_sni = false;
    Ok(NodeConfig {
        server: Arc::new(server),
        client: Arc::new(client),
    })
}

/// A node without a certificate speaks only TLS 1.3.
fn with_tls_1_3(settings: &TlsSettings) -> TlsSettings {
    let mut settings = settings.clone();
    settings.tls_1_3 = true;
    let suites = &mut settings.cipher_suites;
    if !suites.is_empty() && suites.iter().all(|suite| suite.tls13().is_none()) {
        suites.extend(
            DEFAULT_CIPHER_SUITES
                .iter()
                .filter(|it| it.tls13().is_some()),
        );
    }
    settings
}

/// Verifies a peer's certificate for client use, server use and revocation.
#[derive(Debug)]
struct PeerVerifier {
    as_client: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    legacy: LegacyVerifier,
    provider: Arc<CryptoProvider>,
    /// Whether a peer may have no certificate. One that it has must still be valid.
    is_optional: bool,
}

impl PeerVerifier {
    fn new(
        settings: &TlsSettings,
        material: &Material,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let roots = server::roots(settings, material)?;
        let as_client =
            server::verifier(settings, material, Arc::clone(&provider))?.ok_or_else(|| {
                TlsError {
                    part: Part::Truststore,
                    message: "there is no trust store".to_owned(),
                }
            })?;
        let legacy = LegacyVerifier::new(
            &material.anchors,
            material.crls.clone(),
            provider.signature_verification_algorithms,
        );
        Ok(Self {
            as_client,
            roots,
            legacy,
            provider,
            is_optional: false,
        })
    }

    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if is_anonymous(end_entity) {
            return self
                .is_optional
                .then(ClientCertVerified::assertion)
                .ok_or(CertificateError::ApplicationVerificationFailure.into());
        }
        let algorithms = self.provider.signature_verification_algorithms.all;
        ParsedCertificate::try_from(end_entity)
            .and_then(|parsed| {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &self.roots,
                    intermediates,
                    now,
                    algorithms,
                )
            })
            .or_else(|rejection| {
                self.legacy
                    .review(rejection, end_entity, intermediates, now, Usage::Server)
            })?;
        self.as_client
            .verify_client_cert(end_entity, intermediates, now)
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.as_client.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.as_client
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.as_client
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.as_client.supported_verify_schemes()
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(end_entity, intermediates, now)
            .map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.as_client
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.as_client
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.as_client.supported_verify_schemes()
    }
}

/// Why a certificate is rejected. `Display` completes the phrase "its certificate".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    Missing,
    Expired,
    NotYet,
    Untrusted,
    Revoked,
    Use,
    Other(String),
}

impl Fault {
    /// Classifies a local verification error.
    pub fn of(error: &CertificateError) -> Self {
        match error {
            CertificateError::ApplicationVerificationFailure => Self::Missing,
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Self::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                Self::NotYet
            }
            // `BadSignature` occurs if a trusted CA has the same name but a different key.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::Untrusted,
            CertificateError::Revoked => Self::Revoked,
            CertificateError::UnknownRevocationStatus => {
                Self::Other("is from a CA that has no list among the <crl> files".to_owned())
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                Self::Use
            }
            other => Self::Other(other.to_string()),
        }
    }

    /// Classifies an alert from the peer. Returns `None` if it is not about the certificate.
    pub fn of_alert(alert: AlertDescription) -> Option<Self> {
        Some(match alert {
            AlertDescription::CertificateRequired | AlertDescription::AccessDenied => Self::Missing,
            // Also sent for a certificate that is not valid yet.
            AlertDescription::CertificateExpired => Self::Expired,
            AlertDescription::UnknownCA | AlertDescription::DecryptError => Self::Untrusted,
            AlertDescription::CertificateRevoked => Self::Revoked,
            AlertDescription::UnsupportedCertificate => Self::Use,
            AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
                Self::Other("is not accepted".to_owned())
            }
            _ => return None,
        })
    }

    /// Returns advice for the operator of the node that presents the certificate.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Missing => {
                "configure <cluster><transport><tcp><tls>, or set its <optional> to true on the nodes that have it"
            }
            Self::Expired => "renew it, or correct the system clock",
            Self::NotYet => "correct the system clock",
            Self::Untrusted => {
                "have it signed by a CA in <truststore>, or add its CA to the trust store on all nodes"
            }
            Self::Use => "issue one with the extended key usages server auth and client auth",
            Self::Revoked | Self::Other(_) => "issue a new one",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "is missing",
            Self::Expired => "has expired",
            Self::NotYet => "is not valid yet",
            Self::Untrusted => "is not signed by a CA in the trust store",
            Self::Revoked => "is revoked",
            Self::Use => "is not valid for both server and client authentication",
            Self::Other(what) => what,
        })
    }
}

impl Material {
    /// Verifies this node's certificate as a peer with the same trust store would.
    pub(crate) fn own_fault(&self, settings: &TlsSettings, now: UnixTime) -> Option<Fault> {
        let (provider, _) = server::provider(settings);
        let verifier = PeerVerifier::new(settings, self, provider).ok()?;
        let (own, chain) = self.identity.cert.split_first()?;
        match verifier.verify(own, chain, now) {
            Ok(_) => None,
            Err(rustls::Error::InvalidCertificate(error)) => Some(Fault::of(&error)),
            Err(error) => Some(Fault::Other(error.to_string())),
        }
    }

    /// Returns the DNS names and IP addresses in this node's certificate.
    pub(crate) fn own_names(&self) -> Vec<String> {
        self.identity
            .cert
            .first()
            .map_or_else(Vec::new, |own| names::of(own))
    }
}
