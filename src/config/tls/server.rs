//! Builds the rustls server configuration.

use std::cell::Cell;
use std::sync::Arc;

use tokio_rustls::rustls;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::aws_lc_rs::{ALL_CIPHER_SUITES, Ticketer};
use tokio_rustls::rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, ProducesTickets, ServerSessionMemoryCache, StoresServerSessions,
    WebPkiClientVerifier,
};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme, SupportedCipherSuite, SupportedProtocolVersion,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::legacy::{self, LegacyVerifier, Usage};
use super::{Material, Part, TlsError, hkdf, key_exchange, suites};
use crate::settings::{ClientAuthentication, TlsSettings};

/// Cached sessions for TLS 1.2 clients without ticket support. Each takes about 1 KB, or more with
/// a client certificate.
const SESSIONS_MAX: usize = 10_000;

/// The state for TLS session resumption: ticket keys, which need no memory per client, and the TLS
/// 1.2 session cache.
#[derive(Clone)]
pub struct Resumption {
    sessions: Arc<dyn StoresServerSessions>,
    tickets: Option<Arc<dyn ProducesTickets>>,
}

impl Resumption {
    /// Creates new ticket keys and an empty cache, so no earlier session can be resumed.
    pub fn new() -> Self {
        // `Ticketer::new` fails only without a random number generator, and then TLS fails too.
        Self {
            sessions: ServerSessionMemoryCache::new(SESSIONS_MAX),
            tickets: Ticketer::new().ok(),
        }
    }

    /// Disables resumption.
    pub(crate) fn none() -> Self {
        Self {
            sessions: Arc::new(NoServerSessionStorage {}),
            tickets: None,
        }
    }
}

impl Default for Resumption {
    fn default() -> Self {
        Self::new()
    }
}

pub(super) fn build(
    settings: &TlsSettings,
    material: &Material,
    resumption: &Resumption,
) -> Result<ServerConfig, TlsError> {
    let (provider, _) = provider(settings);
    // A resumed session is not verified, and the list may have expired since its first handshake.
    let resumption = if material.crls.must_be_current {
        &Resumption::none()
    } else {
        resumption
    };
    build_with(
        settings,
        material,
        resumption,
        verifier(settings, material, provider)?,
    )
}

/// Like [`build`], with the given verifier for client certificates.
pub(super) fn build_with(
    settings: &TlsSettings,
    material: &Material,
    resumption: &Resumption,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, TlsError> {
    let (provider, versions) = provider(settings);
    check_suites(&provider, &versions, material)?;
    let provider = key_exchange::for_server(Arc::unwrap_or_clone(provider));
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|error| suites_refused(&error))?;
    let builder = match verifier {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier),
    };
    let identity = Arc::new(SingleCertAndKey::from(material.identity.clone()));
    let mut config = builder.with_cert_resolver(Arc::new(key_exchange::Resolver(identity)));
    config.ignore_client_order = settings.prefer_server_cipher_suites;
    config.session_storage = Arc::clone(&resumption.sessions);
    match &resumption.tickets {
        Some(tickets) => config.ticketer = Arc::clone(tickets),
        // TLS 1.3 tickets would refer to sessions that are not stored.
        None => config.send_tls13_tickets = 0,
    }
    Ok(config)
}

/// Without a cipher suite for the key and an enabled version, no handshake could finish.
fn check_suites(
    provider: &CryptoProvider,
    versions: &[&SupportedProtocolVersion],
    material: &Material,
) -> Result<(), TlsError> {
    let algorithm = material.identity.key.algorithm();
    let fits = |suite: &SupportedCipherSuite| suite.usable_for_signature_algorithm(algorithm);
    // `with_protocol_versions` reports that no suite has an enabled version.
    if versions.is_empty()
        || provider
            .cipher_suites
            .iter()
            .any(|suite| versions.contains(&suite.version()) && fits(suite))
    {
        return Ok(());
    }
    let usable: Vec<_> = ALL_CIPHER_SUITES
        .iter()
        .filter(|suite| versions.contains(&suite.version()) && fits(suite))
        .map(suites::name)
        .collect();
    let message = format!(
        "no cipher suite fits the {algorithm:?} key, so every handshake would fail; add one of {}",
        usable.join(", ")
    );
    Err(TlsError {
        part: Part::CipherSuites,
        message,
    })
}

pub(super) fn suites_refused(error: &rustls::Error) -> TlsError {
    TlsError {
        part: Part::CipherSuites,
        message: format!("{error}"),
    }
}

/// Returns the verifier for client certificates, or `None` if none are requested.
pub(super) fn verifier(
    settings: &TlsSettings,
    material: &Material,
    provider: Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
    let (mode, Some(truststore)) = (settings.client_authentication, &settings.truststore) else {
        return Ok(None);
    };
    if mode == ClientAuthentication::None {
        return Ok(None);
    }
    let algorithms = provider.signature_verification_algorithms;
    let mut webpki =
        WebPkiClientVerifier::builder_with_provider(roots(settings, material)?, provider);
    if mode == ClientAuthentication::Optional {
        webpki = webpki.allow_unauthenticated();
    }
    let webpki = webpki
        .build()
        .map_err(|error| TlsError::new(Part::Truststore, &truststore.path, error))?;
    let is_anchor = |der: &CertificateDer<'_>| {
        !material.requires_valid_root || legacy::parse(der).is_some_and(|it| legacy::is_root(&it))
    };
    let (anchors, mut intermediates): (Vec<_>, Vec<_>) =
        material.anchors.iter().cloned().partition(is_anchor);
    intermediates.retain(|der| legacy::parse(der).is_some_and(|it| it.is_ca()));
    let mut legacy = LegacyVerifier::new(&anchors, material.crls.clone(), algorithms);
    legacy.checks_anchors = material.requires_valid_root;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(anchors);
    let checks_chain = material.requires_valid_root || !material.crls.is_empty();
    Ok(Some(Arc::new(ClientVerifier {
        webpki,
        roots,
        intermediates,
        algorithms,
        checks_chain,
        legacy,
    })))
}

/// Verifies client certificates with webpki and the revocation lists, and reviews those that are
/// rejected.
#[derive(Debug)]
struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    roots: RootCertStore,
    /// The CAs of the trust store that are not trust anchors. They complete a client's chain.
    intermediates: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether `LegacyVerifier::check_chain` has anything to check.
    checks_chain: bool,
    legacy: LegacyVerifier,
}

impl ClientVerifier {
    /// Looks for a valid chain that passes `check_chain`. rustls does not reveal the chain that it
    /// has verified, so this calls webpki itself.
    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let refusal = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let between: Vec<_> = path
                .intermediate_certificates()
                .map(webpki::Cert::der)
                .collect();
            let sent = [legacy::parse(end_entity)]
                .into_iter()
                .chain(between.iter().map(|der| legacy::parse(der)));
            let chain: Option<Vec<_>> = sent
                .chain([self.legacy.certificate_of(path.anchor(), now)])
                .collect();
            chain
                .ok_or(CertificateError::BadEncoding)
                .and_then(|chain| self.legacy.check_chain(&chain, now, Usage::Client))
                .map_err(|error| {
                    // A revocation outweighs what another chain lacks.
                    refusal.set(
                        refusal
                            .take()
                            .filter(|earlier| *earlier == CertificateError::Revoked)
                            .or(Some(error)),
                    );
                    webpki::Error::CertRevoked
                })
        };
        let is_valid = EndEntityCert::try_from(end_entity).is_ok_and(|certificate| {
            let algorithms = self.algorithms.all;
            let usage = KeyUsage::client_auth();
            certificate
                .verify_for_usage(
                    algorithms,
                    &self.roots.roots,
                    intermediates,
                    now,
                    usage,
                    None,
                    Some(&check),
                )
                .is_ok()
        });
        if is_valid {
            return Ok(ClientCertVerified::assertion());
        }
        Err(match refusal.take() {
            Some(error) => error.into(),
            // Only rustls can convert webpki's errors.
            None => self
                .webpki
                .verify_client_cert(end_entity, intermediates, now)
                .err()
                .unwrap_or(CertificateError::UnknownIssuer.into()),
        })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let known = self
            .intermediates
            .iter()
            .map(|der| CertificateDer::from(der.as_ref()));
        let intermediates: &[_] = &intermediates
            .iter()
            .map(|der| der.as_ref().into())
            .chain(known)
            .collect::<Vec<_>>();
        let verified = if self.checks_chain {
            self.verify_chain(end_entity, intermediates, now)
        } else {
            self.webpki
                .verify_client_cert(end_entity, intermediates, now)
        };
        verified.or_else(|rejection| {
            self.legacy
                .review(rejection, end_entity, intermediates, now, Usage::Client)
                .map(|()| ClientCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.legacy
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.legacy
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// Returns the trust anchors.
pub(super) fn roots(
    settings: &TlsSettings,
    material: &Material,
) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for anchor in &material.anchors {
        roots.add(anchor.clone()).map_err(|error| {
            let path = settings
                .truststore
                .as_ref()
                .map_or(&settings.keystore.path, |store| &store.path);
            TlsError::new(
                Part::Truststore,
                path,
                format!("a certificate is not a valid trust anchor: {error}"),
            )
        })?;
    }
    Ok(Arc::new(roots))
}

/// Returns a provider with the configured cipher suites, and the usable protocol versions.
pub(super) fn provider(
    settings: &TlsSettings,
) -> (Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>) {
    provider_for(&settings.cipher_suites, settings.tls_1_2, settings.tls_1_3)
}

/// Omits an enabled version that has no cipher suite, because it would be negotiated and fail.
pub(super) fn provider_for(
    cipher_suites: &[SupportedCipherSuite],
    tls_1_2: bool,
    tls_1_3: bool,
) -> (Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>) {
    let mut provider = key_exchange::provider();
    if !cipher_suites.is_empty() {
        provider.cipher_suites = cipher_suites.to_vec();
    }
    for suite in &mut provider.cipher_suites {
        *suite = hkdf::with_kept_keys(*suite);
    }
    let versions = [(&TLS13, tls_1_3), (&TLS12, tls_1_2)]
        .into_iter()
        .filter(|(version, wanted)| {
            *wanted
                && provider
                    .cipher_suites
                    .iter()
                    .any(|suite| suite.version() == *version)
        })
        .map(|(version, _)| version)
        .collect();
    (Arc::new(provider), versions)
}
