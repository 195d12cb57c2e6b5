//! TLS for a node that has no certificate.
//!
//! The node shows a self-signed certificate with a random key, and accepts any certificate of its
//! peer. That alone authenticates neither side. The cluster transport then proves the cluster
//! secret in a way that holds only for this TLS session.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::{Error, ServerConfig};

use super::legacy::LegacyVerifier;
use super::revocation::RevocationLists;
use super::verify::{Exceptions, client_builder};
use super::{NodeConfig, names, server};

/// The only name in the certificate. It tells a peer that this node has none from a CA.
const NAME: &str = "anonymous.troupemq.invalid";

/// Whether a node without a certificate of its own shows this one.
pub fn is_anonymous(certificate: &CertificateDer<'_>) -> bool {
    names::of(certificate) == [NAME]
}

impl NodeConfig {
    /// Generates a key, and the TLS 1.3 configurations that use it.
    ///
    /// # Errors
    /// The system has no source of randomness.
    pub fn anonymous() -> Result<Self, Error> {
        let failed = |error: rcgen::Error| Error::General(error.to_string());
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let certificate = CertificateParams::new([NAME.to_owned()])
            .and_then(|parameters| parameters.self_signed(&key))
            .map_err(failed)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());

        let (provider, versions) = server::provider_for(&[], false, true);
        let algorithms = provider.signature_verification_algorithms;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        // A peer that has a certificate may have one that webpki cannot parse.
        let exceptions = Exceptions::Legacy {
            legacy: LegacyVerifier::new(&[], RevocationLists::default(), algorithms),
            common_name_counts: false,
        };
        let mut client =
            client_builder(provider, &versions, None, exceptions, false)?.with_no_client_auth();
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        Ok(Self {
            server: Arc::new(server),
            client: Arc::new(client),
        })
    }
}
