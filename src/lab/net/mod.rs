//! Addresses and byte streams: TCP, TLS and WebSocket.

pub(crate) mod tls;
mod websocket;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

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

/// `[SCHEME://]HOST[:PORT][/PATH]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: bool,
    /// The path, for `ws://` and `wss://`.
    pub(crate) websocket: Option<String>,
    pub(crate) has_scheme: bool,
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let (tls, websocket, default_port) = match scheme {
            "" | "tcp" | "mqtt" => (false, false, 1883),
            "tls" | "ssl" | "mqtts" => (true, false, 8883),
            "ws" => (false, true, 80),
            "wss" => (true, true, 443),
            _ => return Err("the scheme must be tcp, tls, ws or wss".to_owned()),
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| "the port must be a number up to 65535")?),
            None => (authority, default_port),
        };
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || host.contains('@') || bracketed.is_none() && (host.contains(':') || host.parse::<u16>().is_ok()) {
            return Err("expected HOST:PORT, such as 127.0.0.1:1883 or [::1]:1883".to_owned());
        }
        if !websocket && path.len() > 1 {
            return Err("only ws:// and wss:// have a path".to_owned());
        }
        let websocket = websocket.then(|| if path.is_empty() { "/mqtt" } else { path }.to_owned());
        Ok(Self { host: bracketed.unwrap_or(host).to_owned(), port, tls, websocket, has_scheme: !scheme.is_empty() })
    }
}

impl Endpoint {
    pub(crate) fn authority(&self) -> String {
        if self.host.contains(':') { format!("[{}]:{}", self.host, self.port) } else { format!("{}:{}", self.host, self.port) }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = ["", "tls://", "ws://", "wss://"][usize::from(self.tls) + 2 * usize::from(self.websocket.is_some())];
        write!(f, "{scheme}{}{}", self.authority(), self.websocket.as_deref().unwrap_or_default())
    }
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
            let tcp = TcpStream::connect((self.endpoint.host.as_str(), self.endpoint.port)).await?;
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

pub(crate) async fn within_timeout<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the handshake timed out");
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(timed_out)?
}
