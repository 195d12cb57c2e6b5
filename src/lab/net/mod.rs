//! Byte streams: TCP, TLS and WebSocket.

mod endpoint;
pub(crate) mod tls;
mod websocket;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) use troupemq_dial::Stream;
use troupemq_dial::{DialError, Peer, Tls, dial};

pub(crate) use endpoint::Endpoint;
pub(crate) use websocket::{accept as accept_websocket, connect as connect_websocket};

/// The time allowed for a TCP, TLS, WebSocket or MQTT handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens connections to one broker.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) endpoint: Endpoint,
    pub(crate) tls: Option<Tls>,
}

impl Dialer {
    /// Connects up to and including TLS.
    pub(crate) async fn connect_socket(&self) -> io::Result<Stream> {
        let explain = |error: DialError| match error {
            DialError::Tls(error) => tls::explain(&error),
            error => with_advice(
                &error.into_cause(),
                "check the address, and that the broker is running",
            ),
        };
        let peer = Peer::Host(&self.endpoint.host, self.endpoint.port);
        within_timeout(async { dial(peer, self.tls.clone()).await.map_err(explain) }).await
    }

    /// Returns a stream of MQTT bytes. `via` is a local proxy, which then does the TLS handshake.
    pub(crate) async fn connect(&self, via: Option<SocketAddr>) -> io::Result<Stream> {
        let stream = match via {
            Some(address) => dial(
                Peer::Address {
                    address,
                    source: None,
                    resets: false,
                },
                None,
            )
            .await
            .map_err(DialError::into_cause)?,
            None => self.connect_socket().await?,
        };
        if self.endpoint.websocket.is_some() {
            connect_websocket(stream, &self.endpoint).await
        } else {
            Ok(stream)
        }
    }
}

fn with_advice(error: &io::Error, advice: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

pub(crate) async fn within_timeout<T>(
    handshake: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let timed_out = |_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no response within {} s", HANDSHAKE_TIMEOUT.as_secs()),
        )
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .map_err(timed_out)?
}
