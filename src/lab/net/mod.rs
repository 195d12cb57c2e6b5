//! Byte streams: TCP, TLS and WebSocket.

mod endpoint;
pub(crate) mod tls;
mod websocket;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub(crate) use endpoint::Endpoint;
pub(crate) use websocket::{accept as accept_websocket, connect as connect_websocket};

/// The time allowed for a TCP, TLS, WebSocket or MQTT handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync {
    fn tcp(&self) -> &TcpStream;
}

pub(crate) type Stream = Box<dyn Socket>;

impl Socket for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

/// Closes with a TCP RST.
pub(crate) fn reset(stream: Stream) {
    // If this fails, the peer is already gone.
    let _ = socket2::SockRef::from(stream.tcp()).set_linger(Some(Duration::ZERO));
}

/// Opens connections to one broker.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) endpoint: Endpoint,
    pub(crate) tls: Option<tls::Client>,
}

impl Dialer {
    /// Connects up to and including TLS.
    pub(crate) async fn connect_socket(&self) -> io::Result<Stream> {
        within_timeout(async {
            let tcp = TcpStream::connect((self.endpoint.host.as_str(), self.endpoint.port)).await;
            let tcp = tcp.map_err(|error| with_advice(&error, "check the address, and that the broker is running"))?;
            tcp.set_nodelay(true)?;
            match &self.tls {
                Some(tls) => tls.connect(tcp).await,
                None => Ok(Box::new(tcp) as Stream),
            }
        })
        .await
    }

    /// Returns a stream of MQTT bytes. `via` is a local proxy, which then does the TLS handshake.
    pub(crate) async fn connect(&self, via: Option<SocketAddr>) -> io::Result<Stream> {
        let stream: Stream = match via {
            Some(proxy) => {
                let tcp = TcpStream::connect(proxy).await?;
                tcp.set_nodelay(true)?;
                Box::new(tcp)
            }
            None => self.connect_socket().await?,
        };
        if self.endpoint.websocket.is_some() { connect_websocket(stream, &self.endpoint).await } else { Ok(stream) }
    }
}

fn with_advice(error: &io::Error, advice: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

pub(crate) async fn within_timeout<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {} s", HANDSHAKE_TIMEOUT.as_secs()));
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(timed_out)?
}
