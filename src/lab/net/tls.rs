//! TLS towards a broker, and on the proxy's listener.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::rustls::crypto;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error, KeyLogFile, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::verify::Verifier;
use super::{Dialer, Endpoint, Socket, Stream, with_advice};

const SYSTEM_ROOTS: [&str; 3] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "TLS to the broker (tls:// or wss://)")]
pub(crate) struct TlsArgs {
    /// PEM file of the trusted certificate authorities [default: the system's]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Do not verify the broker's certificate
    #[arg(long, conflicts_with = "ca_file")]
    insecure: bool,
    /// PEM file of the client certificate
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// PEM file of the client certificate's private key
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Name that the broker's certificate must have [default: HOST]
    #[arg(long, value_name = "NAME")]
    server_name: Option<String>,
}

impl TlsArgs {
    pub(crate) fn dialer(&self, endpoint: &Endpoint) -> Result<Dialer, String> {
        if !endpoint.tls && *self != Self::default() {
            return Err(format!("the TLS options need a tls:// or wss:// address, such as tls://{}", endpoint.authority()));
        }
        Ok(Dialer { endpoint: endpoint.clone(), tls: endpoint.tls.then(|| self.client(&endpoint.host)).transpose()? })
    }

    fn client(&self, host: &str) -> Result<Client, String> {
        let provider = Arc::new(crypto::ring::default_provider());
        let builder =
            ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions().map_err(failed)?;
        let system = SYSTEM_ROOTS.into_iter().map(Path::new).find(|path| path.is_file());
        let trusted = || certificates(self.ca_file.as_deref().or(system).ok_or("this system has no CA bundle; pass --ca-file")?);
        let verifier = Verifier::new(provider, (!self.insecure).then(trusted).transpose()?);
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.cert.as_deref().zip(self.key.as_deref()) {
            Some((cert, key)) => {
                builder.with_client_auth_cert(certificates(cert)?, private_key(key)?).map_err(unusable(cert, key))?
            }
            None => builder.with_no_client_auth(),
        };
        // This writes only if SSLKEYLOGFILE names a file.
        config.key_log = Arc::new(KeyLogFile::new());
        let name = self.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned()).map_err(|_| format!("{name:?} is not a valid server name"))?;
        Ok(Client { connector: Arc::new(config).into(), name })
    }
}

#[derive(Clone)]
pub(crate) struct Client {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Client {
    pub(super) async fn connect(&self, tcp: TcpStream) -> io::Result<Stream> {
        Ok(Box::new(TlsStream::from(Box::pin(self.connector.connect(self.name.clone(), tcp)).await.map_err(explain)?)))
    }
}

fn explain(error: io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. })) => {
            "pass a name from the certificate with --server-name, or skip the check with --insecure"
        }
        Some(Error::InvalidCertificate(_)) => {
            "pass the broker's CA certificate with --ca-file, or skip the check with --insecure"
        }
        Some(Error::AlertReceived(_)) => "if the broker requires a client certificate, pass --cert and --key",
        _ => "check that this port uses TLS",
    };
    with_advice(&error, advice)
}

pub(crate) fn acceptor(cert: &Path, key: &Path) -> Result<TlsAcceptor, String> {
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(failed)?.with_no_client_auth();
    Ok(Arc::new(builder.with_single_cert(certificates(cert)?, private_key(key)?).map_err(unusable(cert, key))?).into())
}

pub(crate) async fn accept(acceptor: &TlsAcceptor, tcp: TcpStream) -> io::Result<Stream> {
    Ok(Box::new(TlsStream::from(super::within_timeout(Box::pin(acceptor.accept(tcp))).await?)))
}

impl Socket for TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

fn failed(error: Error) -> String {
    format!("cannot set up TLS: {error}")
}

fn unusable(cert: &Path, key: &Path) -> impl FnOnce(Error) -> String {
    move |error| format!("cannot use {} with {}: {error}; check that the key is the certificate's", cert.display(), key.display())
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(certificates) if certificates.is_empty() => {
            Err(format!("{} holds no PEM certificate; convert a DER file with `openssl x509 -inform der`", file.display()))
        }
        other => other.map_err(|error| format!("cannot read certificates from {}: {error}", file.display())),
    }
}

fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_file(file)
        .map_err(|error| format!("cannot read an unencrypted PEM private key from {}: {error}", file.display()))
}
