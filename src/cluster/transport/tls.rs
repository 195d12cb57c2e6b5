//! TLS between nodes.
//!
//! A node without a certificate uses a random key, and `channel` binds the session to the cluster
//! secret. With certificates, each side also verifies the other's chain in the TLS handshake. It
//! checks the certificate's name in the node handshake, where the peer states its name.
//!
//! A node of the previous release may have no TLS. A plain handshake starts with a length below
//! 8 KiB and a TLS handshake with a record header, so the acceptor answers in the dialer's own
//! protocol. Such an acceptor answers TLS with the alert `insufficient_security`, which rustls never
//! sends.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::{self, AlertDescription};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::sync::CancellationToken;

use crate::config::settings::NodeTlsSettings;
use crate::config::tls::{Expiry, Fault, NodeConfig, NodeLoader, TlsError, names};
use crate::env::socket::Stream;

use super::channel::Channel;
use super::handshake::{self, HandshakeError, LinkRefusal};
use super::linger;
use super::link::HANDSHAKE_TIMEOUT;

/// Interval of checks for changed TLS files.
const PERIOD: Duration = Duration::from_secs(10);
/// The first byte of a TLS record with a handshake.
const HANDSHAKE: u8 = 22;
/// Delay between peeks at a dialer's first bytes, if they arrive in parts.
const PEEK_INTERVAL: Duration = Duration::from_millis(5);

/// The configuration of a node without a certificate. Its key never leaves the process.
static ANONYMOUS: LazyLock<Result<NodeConfig, rustls::Error>> =
    LazyLock::new(NodeConfig::anonymous);

/// This node's certificate and trust store, which are reloaded when their files change.
pub(crate) struct Tls {
    settings: NodeTlsSettings,
    /// A copy, so that no handshake waits while the loader reads files.
    current: RwLock<Current>,
    loader: Mutex<NodeLoader>,
}

struct Current {
    config: NodeConfig,
    expiries: Vec<Expiry>,
    is_refusing: bool,
}

impl Current {
    fn of(loader: &NodeLoader) -> Self {
        Self {
            config: loader.config().clone(),
            expiries: loader.expiries(),
            is_refusing: loader.is_refusing(),
        }
    }
}

impl Tls {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    ///
    /// Fails if the files are unreadable or unusable for TLS.
    pub(crate) fn load(settings: NodeTlsSettings, node_name: &str) -> Result<Self, TlsError> {
        let loader = NodeLoader::start(&settings, node_name, UnixTime::now())?;
        Ok(Self {
            current: RwLock::new(Current::of(&loader)),
            loader: Mutex::new(loader),
            settings,
        })
    }

    /// Returns the result of [`NodeLoader::reload`]. Blocks.
    fn reload(&self) -> Option<Result<(), TlsError>> {
        let mut loader = self.loader.lock();
        let result = loader.reload(UnixTime::now())?;
        *self.current.write() = Current::of(&loader);
        Some(result)
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.current.read().expiries.clone()
    }

    pub(crate) fn is_refusing(&self) -> bool {
        self.current.read().is_refusing
    }

    pub(super) fn is_optional(&self) -> bool {
        self.settings.optional
    }

    /// Checks that a certificate with these names is valid for the node.
    pub(super) fn check_name(&self, shown: &[String], node: &str) -> Result<(), LinkRefusal> {
        let allowed = self.settings.names_of(node);
        if !self.settings.hostname_verification || names::is_for(shown, &allowed) {
            return Ok(());
        }
        Err(LinkRefusal::Name {
            name: node.to_owned(),
            found: names::listed(shown),
            allowed: allowed.join(" or "),
        })
    }
}

/// Reloads changed files until the transport stops. Only new connections use them. An unusable file
/// is logged once, and the previous configuration stays in use.
pub(super) async fn watch(tls: Arc<Tls>, cancel: CancellationToken) {
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(PERIOD) => {}
        }
        let reloading = Arc::clone(&tls);
        match tokio::task::spawn_blocking(move || reloading.reload()).await {
            Ok(None) => {}
            Ok(Some(Ok(()))) => {
                tracing::info!(
                    "reloaded the cluster's TLS files; new connections between nodes use them"
                );
            }
            Ok(Some(Err(error))) => {
                tracing::error!(
                    %error,
                    "cannot use the cluster's changed TLS files; keeping the previous ones"
                );
            }
            Err(_) => return,
        }
    }
}

fn config(tls: Option<&Tls>) -> Result<NodeConfig, HandshakeError> {
    match tls {
        Some(tls) => Ok(tls.current.read().config.clone()),
        None => ANONYMOUS.clone().map_err(HandshakeError::Tls),
    }
}

fn limit(tls: Option<&Tls>) -> Duration {
    tls.map_or(HANDSHAKE_TIMEOUT, |tls| {
        Duration::from_millis(tls.settings.files.handshake_timeout_ms)
    })
}

/// Runs the client side of the TLS handshake.
pub(super) async fn dial(
    tls: Option<&Tls>,
    stream: Stream,
) -> Result<(Stream, Channel), HandshakeError> {
    if stream.tcp().is_none() {
        return Ok((stream, Channel::SIMULATED));
    }
    // This name is neither sent nor checked. The peer states its name in the node handshake.
    let name = ServerName::IpAddress(std::net::Ipv4Addr::UNSPECIFIED.into());
    let connecting = TlsConnector::from(config(tls)?.client).connect(name, stream.buffered());
    let stream = timeout(limit(tls), connecting)
        .await
        .map_err(io::Error::from)?
        .map_err(|error| classify_error(error.into()))?;
    let channel = Channel::of(stream.get_ref().1, tls.is_some()).map_err(HandshakeError::Tls)?;
    Ok((Stream::Tls(Box::new(TlsStream::Client(stream))), channel))
}

/// Runs the TLS handshake on an accepted connection if the dialer starts one. The node handshake
/// decides on a plain connection, unless this node requires certificates.
pub(super) async fn accept(
    tls: Option<&Tls>,
    mut stream: Stream,
) -> Result<(Stream, Channel), HandshakeError> {
    let accepting = async {
        let Some(socket) = stream.tcp() else {
            return Ok((stream, Channel::SIMULATED));
        };
        if begins_with_tls(socket).await? {
            accept_tls(tls, stream).await
        } else if tls.is_none_or(Tls::is_optional) {
            Ok((stream, Channel::Plain))
        } else {
            handshake::refuse(&mut stream, LinkRefusal::Plain).await?;
            linger::close(stream).await;
            Err(HandshakeError::Refused(LinkRefusal::Plain))
        }
    };
    timeout(limit(tls), accepting)
        .await
        .map_err(io::Error::from)?
}

async fn accept_tls(
    tls: Option<&Tls>,
    stream: Stream,
) -> Result<(Stream, Channel), HandshakeError> {
    let accepting = TlsAcceptor::from(config(tls)?.server).accept(stream.buffered());
    match accepting.into_fallible().await {
        Ok(stream) => {
            let channel =
                Channel::of(stream.get_ref().1, tls.is_some()).map_err(HandshakeError::Tls)?;
            Ok((Stream::Tls(Box::new(TlsStream::Server(stream))), channel))
        }
        Err((error, stream)) => {
            linger::close(stream).await;
            Err(classify_error(error.into()))
        }
    }
}

/// Peeks at the dialer's first bytes without consuming them.
async fn begins_with_tls(socket: &TcpStream) -> io::Result<bool> {
    let mut head = [0; 3];
    loop {
        let count = socket.peek(&mut head).await?;
        match head.get(..count).unwrap_or_default() {
            [] => return Err(io::ErrorKind::UnexpectedEof.into()),
            [first, ..] if *first != HANDSHAKE => return Ok(false),
            // This is the minor version in a TLS record, and 0 in the length of a plain handshake
            // frame.
            [_, _, third] => return Ok(*third != 0),
            _ => tokio::time::sleep(PEEK_INTERVAL).await,
        }
    }
}

/// Converts a TLS error inside an I/O error to a specific handshake error.
pub(super) fn classify_error(error: HandshakeError) -> HandshakeError {
    let HandshakeError::Io(io) = error else {
        return error;
    };
    let Some(error) = io
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>())
    else {
        return HandshakeError::Io(io);
    };
    match error {
        rustls::Error::InvalidCertificate(error) => HandshakeError::Certificate {
            fault: Fault::of(error),
        },
        rustls::Error::NoCertificatesPresented => HandshakeError::Certificate {
            fault: Fault::Missing,
        },
        rustls::Error::AlertReceived(AlertDescription::InsufficientSecurity) => {
            HandshakeError::RefusedByPeer(LinkRefusal::Tls)
        }
        rustls::Error::AlertReceived(alert) => match Fault::of_alert(*alert) {
            Some(fault) => HandshakeError::OwnCertificate { fault },
            None => HandshakeError::Tls(error.clone()),
        },
        other => HandshakeError::Tls(other.clone()),
    }
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
