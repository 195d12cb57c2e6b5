//! Turns an accepted socket into a transport. Depending on the listener, this takes a PROXY header,
//! a TLS handshake and a WebSocket upgrade.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpStream;
use tokio_rustls::rustls;

use super::deadline::Deadline;
use super::departure::is_closed;
use super::handshake_limit::{HANDSHAKES_MAX, HandshakeLimit};
use super::stream::{PrefixedStream, Socket, StreamTransport};
use super::websocket::{self, transport::WebSocketTransport};
use super::{proxy, tls};
use crate::actor::Transport;
use crate::actor::findings::RefusalCause;
use crate::actor::mailbox::transport::{Accepted, ListenerName, PeerCertificate, TransportDetails};
use crate::config::settings::ListenerSettings;
use crate::telemetry::RateLimited;

static UNTRUSTED: RateLimited = RateLimited::new(Duration::from_secs(5));

thread_local! {
    /// Separate from the limit of TLS, so that an upgrade does not wait behind newer connections.
    static UPGRADES: HandshakeLimit = HandshakeLimit::new(HANDSHAKES_MAX);
}

/// The steps that a listener performs on a connection before MQTT begins.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub listener: Arc<ListenerName>,
    pub proxy_protocol: bool,
    pub tls: Option<Arc<tls::Acceptor>>,
    pub web_socket: Option<websocket::Endpoint>,
    /// The local address, unless it is a wildcard. This saves a system call per connection.
    pub address: Option<SocketAddr>,
    /// The timeout for the PROXY header, and separately for the WebSocket upgrade.
    pub idle_timeout: Duration,
}

/// A connection that is ready for MQTT.
pub(crate) struct Opened {
    pub transport: Box<dyn Transport>,
    pub accepted: Accepted,
}

impl Endpoint {
    /// Whether connections need no steps before MQTT.
    pub(crate) fn is_plain(&self) -> bool {
        !self.proxy_protocol && self.tls.is_none() && self.web_socket.is_none()
    }

    /// Opens a connection that needs no steps.
    pub(crate) fn open_plain(&self, stream: TcpStream, peer: SocketAddr) -> Opened {
        let accepted = self.accepted(&stream, peer);
        let socket = Socket::Plain(PrefixedStream::new(Bytes::new(), stream));
        Opened {
            transport: Box::new(StreamTransport::new(socket)),
            accepted,
        }
    }

    /// Performs all steps. Returns `None` if a proxy's own connection, such as a health check, ends
    /// before MQTT begins.
    ///
    /// # Errors
    /// The peer violated a protocol, a step timed out, or the network failed.
    pub(super) async fn open(
        &self,
        mut stream: TcpStream,
        peer: SocketAddr,
        settings: &ListenerSettings,
    ) -> io::Result<Option<Opened>> {
        let mut accepted = self.accepted(&stream, peer);
        let mut prefix = Bytes::new();
        let mut local = false;
        let mut details = TransportDetails::default();
        if self.proxy_protocol {
            let preamble = Deadline::after(self.idle_timeout)
                .run(proxy::read(&mut stream))
                .await
                .map_err(|error| classify(Step::ProxyHeader, error, None))??;
            match preamble {
                proxy::Preamble::Absent(read) => prefix = read,
                proxy::Preamble::Header(_)
                    if !settings.trusted_proxies.is_empty()
                        && !settings.is_trusted_proxy(peer.ip()) =>
                {
                    let listener = &self.listener.name;
                    crate::warn_limited!(UNTRUSTED, %listener, %peer, "refused a PROXY header from a peer that is not in <trusted-proxies>");
                    return Err(io::ErrorKind::PermissionDenied.into());
                }
                // The proxy's own connection continues with the addresses of the socket.
                proxy::Preamble::Header(header) if header.local => local = true,
                proxy::Preamble::Header(header) => {
                    details.proxy = Some(super::described::proxy(&header));
                    apply_proxy_header(&mut accepted, header, settings.proxies_authenticate);
                }
            }
        }
        // Most health checks close right after the header.
        if local
            && !matches!(
                Deadline::after(self.idle_timeout)
                    .run(stream.peek(&mut [0]))
                    .await,
                Ok(Ok(1))
            )
        {
            return Ok(None);
        }
        let opened = self
            .handshakes(
                PrefixedStream::new(prefix, stream),
                accepted,
                details,
                settings,
            )
            .await;
        if local {
            Ok(opened.ok())
        } else {
            opened.map(Some)
        }
    }

    /// Performs the TLS handshake and the WebSocket upgrade.
    async fn handshakes(
        &self,
        stream: PrefixedStream,
        mut accepted: Accepted,
        mut details: TransportDetails,
        settings: &ListenerSettings,
    ) -> io::Result<Opened> {
        let mut sha256 = None;
        let socket = match &self.tls {
            None => Socket::Plain(stream),
            Some(tls) => {
                let (stream, certificate) = tls
                    .accept(stream)
                    .await
                    .map_err(|error| classify(Step::Tls, error, accepted.peer()))?;
                accepted.secure = true;
                details.tls = Some(super::described::tls(stream.get_ref().1));
                sha256 = super::described::certificate_sha256(stream.get_ref().1);
                // A certificate presented to the broker overrides the proxy's information.
                if let Some(certificate) = certificate {
                    accepted.certificate = Some(Box::new(certificate));
                }
                Socket::Tls(Box::new(stream))
            }
        };
        let transport: Box<dyn Transport> = match &self.web_socket {
            None => Box::new(StreamTransport::new(socket)),
            Some(endpoint) => {
                let from_proxy = accepted
                    .peer_ip
                    .is_some_and(|peer| settings.is_trusted_proxy(peer));
                let upgrade = async {
                    let mut deadline = Deadline::after(self.idle_timeout);
                    // A client counts only once it has sent a byte.
                    if let Socket::Plain(stream) = &socket {
                        deadline.run(stream.readable()).await??;
                    }
                    let limit = UPGRADES.with(HandshakeLimit::clone);
                    let permit = deadline.exclude(limit.acquire()).await?;
                    if is_closed(socket.tcp()) {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    let upgrade = websocket::upgrade(socket, endpoint, settings, from_proxy);
                    Box::pin(deadline.run(permit.run(Box::pin(upgrade)))).await??
                };
                let (socket, client) = upgrade
                    .await
                    .map_err(|error| classify(Step::Upgrade, error, accepted.peer()))?;
                if client.is_some() {
                    accepted.set_peer(client);
                }
                Box::new(WebSocketTransport::new(socket).with_pings(settings.ping_interval))
            }
        };
        Ok(Opened {
            transport: super::described::wrap(transport, details, sha256),
            accepted,
        })
    }

    fn accepted(&self, stream: &TcpStream, peer: SocketAddr) -> Accepted {
        let local = self.address.or_else(|| stream.local_addr().ok());
        let listener_port = local.map_or(0, |a| a.port());
        let listener = Arc::clone(&self.listener);
        Accepted {
            peer_ip: Some(peer.ip()),
            peer_port: peer.port(),
            local: local.map(|a| a.ip()),
            listener_port,
            listener,
            secure: false,
            certificate: None,
        }
    }
}

/// A step before MQTT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    ProxyHeader,
    Tls,
    Upgrade,
}

impl Step {
    fn name(self) -> &'static str {
        match self {
            Self::ProxyHeader => "reading the PROXY header",
            Self::Tls => "TLS handshake",
            Self::Upgrade => "WebSocket upgrade",
        }
    }
}

/// A step that timed out, or a TLS handshake that one side rejected. `peer` comes from the PROXY
/// header if there was one.
#[derive(Debug, thiserror::Error)]
#[error("{} failed: {error}", step.name())]
pub(super) struct HandshakeFailed {
    pub step: Step,
    pub peer: Option<SocketAddr>,
    error: io::Error,
}

impl HandshakeFailed {
    pub(super) fn cause(&self) -> RefusalCause {
        if self.error.kind() == io::ErrorKind::TimedOut {
            RefusalCause::HandshakeTimeout
        } else {
            RefusalCause::TlsHandshake
        }
    }
}

/// Wraps timeouts and TLS protocol errors in `HandshakeFailed`, to distinguish them from network
/// errors.
fn classify(step: Step, error: io::Error, peer: Option<SocketAddr>) -> io::Error {
    let is_rejected =
        step == Step::Tls && error.get_ref().is_some_and(|it| it.is::<rustls::Error>());
    if is_rejected || error.kind() == io::ErrorKind::TimedOut {
        io::Error::new(error.kind(), HandshakeFailed { step, peer, error })
    } else {
        error
    }
}

/// Overrides the peer's details with those of the PROXY header. The local address is kept, because
/// it identifies this node.
fn apply_proxy_header(accepted: &mut Accepted, header: proxy::Header, authenticates: bool) {
    if header.source.is_some() {
        accepted.set_peer(header.source);
    }
    if let Some(tls) = header.tls {
        accepted.secure = true;
        if tls.common_name.is_some() {
            // Authenticators use only a certificate that has a list of alternative names.
            let subject_alternative_names = authenticates.then(Vec::new);
            let certificate = PeerCertificate {
                common_name: tls.common_name,
                subject_alternative_names,
            };
            accepted.certificate = Some(Box::new(certificate));
        }
    }
}

#[cfg(test)]
#[path = "connection_test.rs"]
mod tests;
