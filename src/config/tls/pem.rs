//! TLS from the PEM files that `troupemq bench` and `troupemq lab` take on the command line. Errors
//! are messages for the user.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{
    ClientConfig, DEFAULT_VERSIONS, Error, NamedGroup, RootCertStore, ServerConfig,
};

use super::key_exchange::{Resolver, for_server, provider};
use super::store::without_mistagged_public_key;
use super::verify::{self, Exceptions};
use crate::stdio;

/// The most that is read of a PEM file.
pub const FILE_BYTES_MAX: u64 = super::FILE_BYTES_MAX;
/// Locations of the system CA bundle in common distributions.
const SYSTEM_ROOTS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// The server certificates that a client accepts. A file of `None` is the system's CA bundle.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'a> {
    /// Any certificate, for `--insecure`.
    Any,
    /// A certificate that a CA in the file has issued.
    Issued(Option<&'a Path>),
    /// Also a certificate that is itself in the file and is marked as a CA.
    IssuedOrListed(Option<&'a Path>),
}

/// Builds a client configuration. `identity` is the files of the client certificate and its key.
pub fn client_config(
    trust: Trust<'_>,
    identity: Option<(&Path, &Path)>,
) -> Result<ClientConfig, String> {
    client_config_with(provider(), trust, identity)
}

/// Like [`client_config`], for a client that does not offer the post-quantum key exchange.
pub fn classical_client_config(
    trust: Trust<'_>,
    identity: Option<(&Path, &Path)>,
) -> Result<ClientConfig, String> {
    let mut provider = provider();
    provider
        .kx_groups
        .retain(|group| group.name() != NamedGroup::X25519MLKEM768);
    client_config_with(provider, trust, identity)
}

fn client_config_with(
    provider: CryptoProvider,
    trust: Trust<'_>,
    identity: Option<(&Path, &Path)>,
) -> Result<ClientConfig, String> {
    let (roots, listed) = match trust {
        Trust::Any => (None, Vec::new()),
        Trust::Issued(file) => (Some(roots(file)?.0), Vec::new()),
        Trust::IssuedOrListed(file) => roots(file).map(|(roots, listed)| (Some(roots), listed))?,
    };
    let builder = verify::client_builder(
        Arc::new(provider),
        DEFAULT_VERSIONS,
        roots,
        Exceptions::Listed(listed),
        true,
    )
    .map_err(failed)?;
    match identity {
        Some((cert, key)) => builder
            .with_client_auth_cert(certificates(cert)?, private_key(key)?)
            .map_err(unusable(cert, key)),
        None => Ok(builder.with_no_client_auth()),
    }
}

/// Builds a server configuration that asks for no client certificate.
pub fn server_config(cert: &Path, key: &Path) -> Result<ServerConfig, String> {
    let builder = ServerConfig::builder_with_provider(for_server(provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .with_no_client_auth();
    let mut config = builder
        .with_single_cert(certificates(cert)?, private_key(key)?)
        .map_err(unusable(cert, key))?;
    config.cert_resolver = Arc::new(Resolver(config.cert_resolver));
    Ok(config)
}

pub fn server_name(name: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(name.to_owned())
        .map_err(|_| format!("{name:?} is not a valid TLS server name"))
}

/// Returns the trust anchors in `file`, and all its certificates.
fn roots(file: Option<&Path>) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), String> {
    let file = file.or_else(|| {
        SYSTEM_ROOTS
            .into_iter()
            .map(Path::new)
            .find(|path| path.is_file())
    });
    let file =
        file.ok_or("no system CA bundle found; use --ca-file, or --insecure to skip verification")?;
    let mut roots = RootCertStore::empty();
    let listed = certificates(file)?;
    if roots.add_parsable_certificates(listed.iter().cloned()).0 == 0 {
        return Err(format!(
            "{} contains no usable CA certificate",
            file.display()
        ));
    }
    Ok((roots, listed))
}

fn failed(error: Error) -> String {
    format!("cannot set up TLS: {error}")
}

fn unusable(cert: &Path, key: &Path) -> impl FnOnce(Error) -> String {
    move |error| {
        format!(
            "cannot use {} with {}: {error}; check that the key is the certificate's",
            cert.display(),
            key.display()
        )
    }
}

fn read(file: &Path) -> Result<Vec<u8>, pem::Error> {
    stdio::read(file, FILE_BYTES_MAX).map_err(pem::Error::Io)
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let parse =
        |text: Vec<u8>| CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>();
    match read(file).and_then(parse) {
        Ok(certificates) if certificates.is_empty() => Err(format!(
            "{} holds no PEM certificate; convert a DER file with `openssl x509 -inform der`",
            file.display()
        )),
        other => other
            .map_err(|error| format!("cannot read certificates from {}: {error}", file.display())),
    }
}

fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    read(file)
        .and_then(|text| PrivateKeyDer::from_pem_slice(&text))
        .map(without_mistagged_public_key)
        .map_err(|error| {
            format!(
                "cannot read an unencrypted PEM private key from {}: {error}",
                file.display()
            )
        })
}
