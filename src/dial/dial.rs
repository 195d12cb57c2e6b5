//! Opens a TCP or TLS connection.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::stream::{Stream, reset_on_close};

pub enum Peer<'a> {
    /// A host and port. Each address of the host is tried in turn.
    Host(&'a str, u16),
    /// `source` is the local address. With `resets`, closing sends a RST and leaves no TIME_WAIT.
    Address {
        address: SocketAddr,
        source: Option<IpAddr>,
        resets: bool,
    },
}

#[derive(Clone)]
pub struct Tls {
    pub connector: TlsConnector,
    /// The name that the server's certificate must have.
    pub name: ServerName<'static>,
}

/// The stage that failed.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("cannot {0}: {1}")]
    Local(&'static str, io::Error),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
}

impl DialError {
    pub fn into_cause(self) -> io::Error {
        let (Self::Local(_, cause) | Self::Connect(cause) | Self::Tls(cause)) = self;
        cause
    }
}

/// Connects with `TCP_NODELAY` and without a time limit. The WebSocket handshake is a separate
/// step, because the lab's proxy decides on it only after it has connected.
pub async fn dial(peer: Peer<'_>, tls: Option<Tls>) -> Result<Stream, DialError> {
    let tcp = match peer {
        Peer::Host(host, port) => TcpStream::connect((host, port))
            .await
            .map_err(DialError::Connect)?,
        Peer::Address {
            address,
            source,
            resets,
        } => {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            };
            let socket = socket.map_err(|error| DialError::Local("open a socket", error))?;
            if let Some(source) = source {
                socket
                    .bind(SocketAddr::new(source, 0))
                    .map_err(|error| DialError::Local("bind a local address", error))?;
            }
            let tcp = socket.connect(address).await.map_err(DialError::Connect)?;
            if resets {
                reset_on_close(&tcp).map_err(DialError::Connect)?;
            }
            tcp
        }
    };
    tcp.set_nodelay(true).map_err(DialError::Connect)?;
    let Some(Tls { connector, name }) = tls else {
        return Ok(Stream::Tcp(tcp));
    };
    // Boxed, so that the future of a plain connection stays small.
    let stream = Box::pin(connector.connect(name, tcp))
        .await
        .map_err(DialError::Tls)?;
    Ok(Stream::Tls(Box::new(stream.into())))
}
