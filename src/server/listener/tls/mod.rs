//! TLS for listeners. A handshake runs on the arbiter that accepted the connection, with the
//! configuration that `reload` loaded last.

mod certificate;
mod hello;
pub mod reload;
pub mod resumption;
mod wire;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::io::AsyncWriteExt;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::{StartHandshake, TlsStream};

use super::deadline::Deadline;
use super::departure::is_closed;
use super::handshake_limit::{HANDSHAKES_MAX, HandshakeLimit};
use super::stream::PrefixedStream;
use crate::actor::mailbox::transport::PeerCertificate;
use crate::cluster::linger;
use resumption::NodeTickets;

pub use certificate::lacks_intermediate;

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

    fn replace(&self, config: ServerConfig) {
        *self.config.write() = Arc::new(config);
    }

    /// Performs the handshake, and returns the client's certificate if it presented one.
    ///
    /// # Errors
    /// A socket error, `InvalidData` for a TLS error, or `TimedOut`.
    pub async fn accept(
        &self,
        stream: PrefixedStream,
    ) -> io::Result<(TlsStream<PrefixedStream>, Option<PeerCertificate>)> {
        let stream = self.handshake(stream).await?;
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
        let mut deadline = Deadline::after(self.handshake_timeout);
        // A client counts only once it has sent a byte.
        deadline.run(stream.readable()).await??;
        let limit = HANDSHAKES.with(HandshakeLimit::clone);
        let permit = deadline.exclude(limit.acquire()).await?;
        // In a long storm, clients give up while they wait. Their handshakes would take the time of
        // those that remain.
        if is_closed(stream.tcp()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let config = Arc::clone(&self.config.read());
        // Boxed, so that a connection that waits for its permit stays small.
        let negotiating = permit.run(Box::pin(negotiate(config, stream)));
        match Box::pin(deadline.run(negotiating)).await?? {
            Ok(stream) => Ok(stream),
            Err((error, stream)) => {
                linger::close(stream).await;
                Err(error)
            }
        }
    }
}

/// Performs the handshake within the limits of the client. Returns the stream with an error.
async fn negotiate(
    mut config: Arc<ServerConfig>,
    mut stream: PrefixedStream,
) -> Result<TlsStream<PrefixedStream>, (io::Error, PrefixedStream)> {
    let mut flight = Vec::new();
    let mut handshake = match hello::read(&mut stream).await {
        Err(error) => return Err((error, stream)),
        Ok((hello, limits)) => {
            stream.limit_tls_records(limits.record_bytes_max);
            if limits.rejects_tls13_tickets {
                Arc::make_mut(&mut config).send_tls13_tickets = 0;
            }
            let record_bytes_max = record_bytes_max(&config);
            StartHandshake::from_parts(hello, stream).into_stream_with(config, |session| {
                while session.write_tls(&mut flight).is_ok_and(|len| len > 0) {}
                flight = wire::one_record_per_message(&flight, record_bytes_max);
            })
        }
    };
    if let Some(stream) = handshake.get_mut() {
        // A broken socket shows at the next read.
        let _ = stream.write_all(&flight).await;
    }
    drop(flight);
    handshake.into_fallible().await
}

/// The most plaintext in a record of this listener.
fn record_bytes_max(config: &ServerConfig) -> usize {
    config
        .max_fragment_size
        .map_or(wire::RECORD_BYTES_MAX, |size| {
            size.saturating_sub(wire::RECORD_HEADER_LEN)
        })
}

#[cfg(test)]
#[path = "tls_test.rs"]
pub(super) mod tests;
