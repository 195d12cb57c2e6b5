//! TLS for listeners. A handshake runs on the arbiter that accepted the connection, with the
//! configuration that `reload` loaded last.

mod certificate;
pub mod reload;
#[doc(hidden)]
pub mod resumption;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;

use super::connection::with_timeout;
use super::handshake_limit::{HANDSHAKES_MAX, HandshakeLimit};
use super::pacer::HandshakePacer;
use super::stream::{PrefixedStream, is_closed_by_peer};
use crate::actor::mailbox::transport::PeerCertificate;
use resumption::NodeTickets;

#[doc(hidden)]
pub use crate::compat::Current;
pub use certificate::lacks_intermediate;

/// Limits for draining input after a failed handshake, so that the peer gets the alert and not a
/// reset.
const LINGER: Duration = Duration::from_millis(300);
const LINGER_BYTES_MAX: u64 = 64 * 1024;

thread_local! {
    static HANDSHAKES: HandshakeLimit = HandshakeLimit::new(HANDSHAKES_MAX);
}

/// Accepts TLS connections with a replaceable configuration. Existing connections keep theirs.
#[derive(Debug)]
pub struct Acceptor {
    config: RwLock<Arc<ServerConfig>>,
    handshake_timeout: Duration,
    tickets: Option<NodeTickets>,
}

impl Acceptor {
    pub fn new(config: ServerConfig, handshake_timeout: Duration) -> Self {
        Self {
            config: RwLock::new(Arc::new(config)),
            handshake_timeout,
            tickets: None,
        }
    }

    /// Counts the completed handshakes in `tickets`.
    pub(super) fn counting(self, tickets: Option<NodeTickets>) -> Self {
        Self { tickets, ..self }
    }

    /// Keeps the record size, which does not come from the files.
    fn replace(&self, mut config: ServerConfig) {
        let mut current = self.config.write();
        config.max_fragment_size = current.max_fragment_size;
        *current = Arc::new(config);
    }

    /// Performs the handshake, and returns the client's certificate if it presented one.
    ///
    /// # Errors
    /// A socket error, `InvalidData` for a TLS error, or `TimedOut`.
    pub async fn accept(
        &self,
        stream: PrefixedStream,
    ) -> io::Result<(TlsStream<PrefixedStream>, Option<PeerCertificate>)> {
        let stream = with_timeout(self.handshake_timeout, self.handshake(stream)).await?;
        let (_, session) = stream.get_ref();
        if let Some(tickets) = &self.tickets {
            tickets.count_handshake(session.handshake_kind());
        }
        let certificate = session
            .peer_certificates()
            .and_then(|chain| chain.first())
            .map(|leaf| certificate::facts(leaf));
        Ok((stream, certificate))
    }

    async fn handshake(&self, stream: PrefixedStream) -> io::Result<TlsStream<PrefixedStream>> {
        // A client counts only once it has sent a byte.
        stream.readable().await?;
        let permit = HANDSHAKES.with(HandshakeLimit::clone).acquire().await?;
        // In a long storm, clients give up while they wait. Their handshakes would take the time of
        // those that remain.
        if HandshakePacer::current().has_waiting() && is_closed_by_peer(stream.tcp()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let config = Arc::clone(&self.config.read());
        let mut handshake = TlsAcceptor::from(config).accept(stream).into_fallible();
        match permit.run(&mut handshake).await? {
            Ok(stream) => Ok(stream),
            Err((error, stream)) => {
                linger(stream).await;
                Err(error)
            }
        }
    }
}

/// Drains input after an alert. Closing with unread bytes would reset the connection.
async fn linger(mut stream: PrefixedStream) {
    let read = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    let _ = actix_rt::time::timeout(LINGER, read).await;
}

#[cfg(test)]
#[path = "tls_test.rs"]
pub(super) mod tests;
