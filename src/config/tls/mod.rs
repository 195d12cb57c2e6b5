//! Builds rustls configurations from the files of a `<tls>` block: read, parse, build.
//!
//! `troupemq config check`, startup and reloads share this code, so they find the same mistakes.

mod anonymous;
mod client;
mod client_certificate;
pub(crate) mod expiry;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod fixture;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod hkdf;
mod jks;
mod key_exchange;
mod legacy;
pub mod names;
mod node;
pub(crate) mod node_loader;
pub mod pem;
mod revocation;
#[cfg(test)]
mod revocation_test;
mod server;
mod store;
pub mod suites;
mod verify;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use xxhash_rust::xxh3::Xxh3;

pub use anonymous::is_anonymous;
pub use client::{ClientMaterial, ClientTls};
pub use client_certificate::{ClientCertificate, signed_content, with_negated_signature};
pub use expiry::{Expiry, TlsBlock};
pub use node::{Fault, NodeConfig};
pub use node_loader::NodeLoader;
pub use server::Resumption;
pub use store::Material;
pub use store::pem as pem_text;

use super::settings::TlsSettings;

/// Bytes in a store or revocation list.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The element of the `<tls>` block that an error refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Keystore,
    KeystorePassword,
    PrivateKey,
    Truststore,
    TruststorePassword,
    /// The revocation list at this index.
    Crl(usize),
    CipherSuites,
}

/// A problem with the TLS files that the operator must fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TlsError {
    pub part: Part,
    pub message: String,
}

impl TlsError {
    fn new(part: Part, path: &Path, message: impl std::fmt::Display) -> Self {
        Self {
            part,
            message: format!("{}: {message}", path.display()),
        }
    }
}

/// The contents of all files of a `<tls>` block.
pub struct Files {
    keystore: Vec<u8>,
    private_key: Option<Vec<u8>>,
    truststore: Option<Vec<u8>>,
    crls: Vec<Vec<u8>>,
}

impl Files {
    /// Reads all files, with blocking I/O. Follows symbolic links, so an updated Kubernetes secret
    /// is picked up.
    ///
    /// # Errors
    /// A file cannot be read or is too large.
    pub fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        let keystore = read(Part::Keystore, &settings.keystore.path)?;
        let private_key = settings
            .private_key_path
            .as_deref()
            .map(|path| read(Part::PrivateKey, path))
            .transpose()?;
        let truststore = settings
            .truststore
            .as_ref()
            .map(|store| read(Part::Truststore, &store.path))
            .transpose()?;
        let crls = settings
            .crls
            .iter()
            .enumerate()
            .map(|(n, path)| read(Part::Crl(n), path))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            keystore,
            private_key,
            truststore,
            crls,
        })
    }

    /// Hashes the contents to detect changes. The hash is not cryptographic.
    pub fn fingerprint(&self) -> u128 {
        let mut hash = Xxh3::new();
        let one = |file: &[u8], hash: &mut Xxh3| {
            hash.update(&file.len().to_le_bytes());
            hash.update(file);
        };
        one(&self.keystore, &mut hash);
        for file in [&self.private_key, &self.truststore]
            .into_iter()
            .flatten()
            .chain(&self.crls)
        {
            one(file, &mut hash);
        }
        hash.digest128()
    }

    /// Parses keys, certificates and revocation lists. Key derivation for a PKCS12 store may take
    /// about 0.1 s.
    ///
    /// # Errors
    /// An unsupported format, a wrong password, or a key without a certificate.
    pub fn parse(&self, settings: &TlsSettings) -> Result<Material, TlsError> {
        store::parse(self, settings)
    }
}

/// Builds the server configuration for a listener.
///
/// # Errors
/// rustls rejects the combination of certificates, keys and revocation lists.
pub fn server_config(
    settings: &TlsSettings,
    material: &Material,
    resumption: &Resumption,
) -> Result<ServerConfig, TlsError> {
    server::build(settings, material, resumption)
}

/// Returns the verifier that [`server_config`] uses, or `None` if no client certificate is
/// requested.
///
/// # Errors
/// As for [`server_config`].
pub fn client_verifier(
    settings: &TlsSettings,
    material: &Material,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
    server::verifier(settings, material, server::provider(settings).0)
}

/// Builds a server configuration without session resumption, so that `verifier` sees every
/// connection.
///
/// # Errors
/// As for [`server_config`].
pub fn server_config_with_verifier(
    settings: &TlsSettings,
    material: &Material,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, TlsError> {
    server::build_with(settings, material, &Resumption::none(), Some(verifier))
}

fn read(part: Part, path: &Path) -> Result<Vec<u8>, TlsError> {
    let bounded = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "larger than {FILE_BYTES_MAX} bytes"
            )));
        }
        Ok(bytes)
    };
    bounded().map_err(|error| TlsError::new(part, path, format!("cannot be read: {error}")))
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
