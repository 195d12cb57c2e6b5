//! TLS for connections that the broker opens to other servers.

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedCipherSuite};

use super::legacy::LegacyVerifier;
use super::revocation::RevocationLists;
use super::store::{self, Identity};
use super::verify::{self, Exceptions};
use super::{Expiry, Part, TlsError, expiry, read, server};
use crate::settings::{Secret, StoreSettings};

/// Base64 characters in a line of PEM.
const PEM_LINE_LEN: usize = 64;

/// The `<tls>` block of a connection to another server. The default trusts the system's roots and
/// sends no certificate. [`ClientTls::rules`] and [`ClientTls::read`] take it from a file.
#[derive(Debug, Clone, PartialEq)]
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
            let key = self
                .private_key_path
                .as_deref()
                .map(|path| Ok((read(Part::PrivateKey, path)?, path)))
                .transpose()?;
            store::identity(
                &bytes,
                keystore,
                key.as_ref().map(|(bytes, path)| (bytes.as_slice(), *path)),
            )
        };
        let anchors =
            |store: &StoreSettings| store::anchors(&read(Part::Truststore, &store.path)?, store);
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
        let anchors = self
            .anchors
            .clone()
            .unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
        let mut roots = RootCertStore::empty();
        if roots.add_parsable_certificates(anchors.iter().cloned()).0 == 0 {
            return Err(match &settings.truststore {
                Some(store) => TlsError::new(
                    Part::Truststore,
                    &store.path,
                    "contains no valid certificate",
                ),
                None => TlsError {
                    part: Part::Truststore,
                    message: "the system has no root certificates; install the package ca-certificates, or add a <truststore>".into(),
                },
            });
        }
        self.config_with(Some(roots))
    }

    /// Like [`Self::rustls_config`], for a connection that accepts any certificate.
    ///
    /// # Errors
    /// There is no cipher suite for the enabled protocol versions.
    pub fn unverified_rustls_config(&self) -> Result<ClientConfig, TlsError> {
        self.config_with(None)
    }

    fn config_with(&self, roots: Option<RootCertStore>) -> Result<ClientConfig, TlsError> {
        let settings = &self.settings;
        let (provider, versions) =
            server::provider_for(&settings.cipher_suites, settings.tls_1_2, settings.tls_1_3);
        let algorithms = provider.signature_verification_algorithms;
        // Public CAs issue no legacy certificates.
        let legacy = LegacyVerifier::new(
            self.anchors.as_deref().unwrap_or_default(),
            RevocationLists::default(),
            algorithms,
        );
        let exceptions = Exceptions::Legacy {
            legacy,
            common_name_counts: self.anchors.is_some(),
        };
        let builder = verify::client_builder(
            provider,
            &versions,
            roots,
            exceptions,
            settings.hostname_verification,
        )
        .map_err(|error| server::suites_refused(&error))?;
        Ok(match &self.identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(
                identity.certified.clone(),
            ))),
            None => builder.with_no_client_auth(),
        })
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let chain = self
            .identity
            .as_ref()
            .map(|identity| identity.certified.cert.as_slice());
        expiry::all(
            chain.unwrap_or_default(),
            self.anchors.as_deref().unwrap_or_default(),
            &RevocationLists::default(),
        )
    }

    /// Returns the trust store as PEM, or `None` if the system's roots apply.
    pub fn truststore_pem(&self) -> Option<String> {
        self.anchors.as_deref().map(certificates_pem)
    }

    /// Returns the client certificate and its chain as PEM.
    pub fn certificate_pem(&self) -> Option<String> {
        self.identity
            .as_ref()
            .map(|identity| certificates_pem(&identity.certified.cert))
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
    certificates
        .iter()
        .map(|der| pem("CERTIFICATE", der))
        .collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der
        .chunks(PEM_LINE_LEN / 4 * 3)
        .map(|chunk| STANDARD.encode(chunk))
        .collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}
