//! TLS for connections that the broker opens to other servers.

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, SupportedCipherSuite,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::legacy::{LegacyVerifier, Usage};
use super::store::{self, Identity};
use super::{Part, TlsError, names, read, server};
use crate::settings::{Secret, StoreSettings};

/// Base64 characters in a line of PEM.
const PEM_LINE_LEN: usize = 64;

/// The `<tls>` block of a connection to another server. The default trusts the system's roots and
/// sends no certificate. [`ClientTls::rules`] and [`ClientTls::read`] take it from a file.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ClientTls {
    /// The client certificate and its key.
    pub keystore: Option<StoreSettings>,
    /// A separate PEM file with the private key.
    pub private_key_path: Option<PathBuf>,
    /// `None` means the system's root certificates.
    pub truststore: Option<StoreSettings>,
    pub hostname_verification: bool,
    pub tls_1_2: bool,
    pub tls_1_3: bool,
    /// Empty means all supported suites.
    pub cipher_suites: Vec<SupportedCipherSuite>,
}

impl Default for ClientTls {
    fn default() -> Self {
        Self {
            keystore: None,
            private_key_path: None,
            truststore: None,
            hostname_verification: true,
            tls_1_2: true,
            tls_1_3: true,
            cipher_suites: Vec::new(),
        }
    }
}

impl ClientTls {
    /// Reads and parses the stores. Performs blocking I/O.
    ///
    /// # Errors
    /// A file cannot be read, has an unsupported format, or does not open with its password.
    pub fn load(&self) -> Result<ClientMaterial, TlsError> {
        let identity = |keystore: &StoreSettings| {
            let bytes = read(Part::Keystore, &keystore.path)?;
            let key = self.private_key_path.as_deref().map(|path| Ok((read(Part::PrivateKey, path)?, path))).transpose()?;
            store::identity(&bytes, keystore, key.as_ref().map(|(bytes, path)| (bytes.as_slice(), *path)))
        };
        let anchors = |store: &StoreSettings| store::anchors(&read(Part::Truststore, &store.path)?, store);
        Ok(ClientMaterial {
            identity: self.keystore.as_ref().map(identity).transpose()?,
            anchors: self.truststore.as_ref().map(anchors).transpose()?,
            settings: self.clone(),
        })
    }
}

/// The contents of the stores of a [`ClientTls`].
pub struct ClientMaterial {
    settings: ClientTls,
    identity: Option<Identity>,
    anchors: Option<Vec<CertificateDer<'static>>>,
}

impl ClientMaterial {
    /// Builds a rustls configuration without ALPN. Without a trust store it loads the system's root
    /// certificates, with blocking I/O.
    ///
    /// # Errors
    /// There is no usable root certificate, or no cipher suite for the enabled protocol versions.
    pub fn rustls_config(&self) -> Result<ClientConfig, TlsError> {
        let settings = &self.settings;
        let anchors = self.anchors.clone().unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
        let mut roots = RootCertStore::empty();
        if roots.add_parsable_certificates(anchors.iter().cloned()).0 == 0 {
            return Err(match &settings.truststore {
                Some(store) => TlsError::new(Part::Truststore, &store.path, "contains no valid certificate"),
                None => TlsError {
                    part: Part::Truststore,
                    message: "the system has no root certificates; install the package ca-certificates, or add a <truststore>"
                        .into(),
                },
            });
        }
        self.config_with(Some(roots))
    }

    /// Like [`Self::rustls_config`], for a connection that accepts any certificate.
    ///
    /// # Errors
    /// There is no cipher suite for the enabled protocol versions.
    #[doc(hidden)]
    pub fn unverified_rustls_config(&self) -> Result<ClientConfig, TlsError> {
        self.config_with(None)
    }

    fn config_with(&self, roots: Option<RootCertStore>) -> Result<ClientConfig, TlsError> {
        let settings = &self.settings;
        let (provider, versions) = server::provider_for(&settings.cipher_suites, settings.tls_1_2, settings.tls_1_3);
        let algorithms = provider.signature_verification_algorithms;
        // Public CAs issue no legacy certificates.
        let legacy = LegacyVerifier::new(self.anchors.as_deref().unwrap_or_default(), &[], algorithms);
        let verifier = ServerVerifier {
            roots,
            legacy,
            algorithms,
            check_name: settings.hostname_verification,
            common_name_counts: self.anchors.is_some(),
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|error| server::suites_refused(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(match &self.identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified.clone()))),
            None => builder.with_no_client_auth(),
        })
    }

    /// Returns the trust store as PEM, or `None` if the system's roots apply.
    pub fn truststore_pem(&self) -> Option<String> {
        self.anchors.as_deref().map(certificates_pem)
    }

    /// Returns the client certificate and its chain as PEM.
    pub fn certificate_pem(&self) -> Option<String> {
        self.identity.as_ref().map(|identity| certificates_pem(&identity.certified.cert))
    }

    /// Returns the private key as unencrypted PEM.
    pub fn private_key_pem(&self) -> Option<Secret> {
        let key = &self.identity.as_ref()?.key;
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        Some(Secret::new(pem(label, key.secret_der())))
    }
}

fn certificates_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| pem("CERTIFICATE", der)).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(PEM_LINE_LEN / 4 * 3).map(|chunk| STANDARD.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[derive(Debug)]
struct ServerVerifier {
    /// `None` accepts any certificate.
    roots: Option<RootCertStore>,
    legacy: LegacyVerifier,
    algorithms: WebPkiSupportedAlgorithms,
    check_name: bool,
    /// Whether the common name identifies a certificate without alternative names, as in Java and
    /// OpenSSL. Only with a configured trust store.
    common_name_counts: bool,
}

impl ServerVerifier {
    fn check_name(&self, der: &CertificateDer<'_>, wanted: &ServerName<'_>) -> Result<(), Error> {
        let strict =
            ParsedCertificate::try_from(der).and_then(|parsed| tokio_rustls::rustls::client::verify_server_name(&parsed, wanted));
        if strict.is_ok() || !self.common_name_counts || !names::of(der).is_empty() {
            return strict;
        }
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        let found: Vec<_> =
            certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok()).map(str::to_owned).collect();
        let fits = match wanted {
            ServerName::DnsName(name) => names::is_for(&found, &[name.as_ref().to_owned()]),
            address => found.iter().any(|name| *name == address.to_str()),
        };
        if fits { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        ParsedCertificate::try_from(end_entity)
            .and_then(|parsed| verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all))
            .or_else(|rejection| self.legacy.review(rejection, end_entity, intermediates, now, Usage::Server))?;
        if self.check_name {
            self.check_name(end_entity, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.legacy.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.legacy.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
