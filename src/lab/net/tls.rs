//! TLS towards a broker, and on the proxy's listener.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::rustls::{CertificateError, Error, KeyLogFile};
use tokio_rustls::{TlsAcceptor, TlsStream};
use troupemq_config::tls::pem::{self, Trust};
use troupemq_dial::Tls;

use super::{Dialer, Endpoint, Stream, with_advice};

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
            return Err(format!(
                "the TLS options need a tls:// or wss:// address, such as tls://{}",
                endpoint.authority()
            ));
        }
        Ok(Dialer {
            endpoint: endpoint.clone(),
            tls: endpoint
                .tls
                .then(|| self.client(&endpoint.host))
                .transpose()?,
        })
    }

    fn client(&self, host: &str) -> Result<Tls, String> {
        let trust = if self.insecure {
            Trust::Any
        } else {
            Trust::IssuedOrListed(self.ca_file.as_deref())
        };
        let mut config = pem::client_config(trust, self.cert.as_deref().zip(self.key.as_deref()))?;
        // This writes only if SSLKEYLOGFILE names a file.
        config.key_log = Arc::new(KeyLogFile::new());
        let name = pem::server_name(self.server_name.as_deref().unwrap_or(host))?;
        Ok(Tls {
            connector: Arc::new(config).into(),
            name,
        })
    }
}

pub(super) fn explain(error: &io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => {
            "pass a name from the certificate with --server-name, or skip the check with --insecure"
        }
        Some(Error::InvalidCertificate(_)) => {
            "pass the broker's CA certificate with --ca-file, or skip the check with --insecure"
        }
        Some(Error::AlertReceived(_)) => {
            "if the broker requires a client certificate, pass --cert and --key"
        }
        _ => "check that this port uses TLS",
    };
    with_advice(error, advice)
}

pub(crate) fn acceptor(cert: &Path, key: &Path) -> Result<TlsAcceptor, String> {
    Ok(Arc::new(pem::server_config(cert, key)?).into())
}

pub(crate) async fn accept(acceptor: &TlsAcceptor, tcp: TcpStream) -> io::Result<Stream> {
    Ok(Stream::Tls(Box::new(TlsStream::from(
        super::within_timeout(Box::pin(acceptor.accept(tcp))).await?,
    ))))
}
