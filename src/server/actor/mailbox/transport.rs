//! The byte stream of a connection. `listener` implements it for TCP, TLS and WebSocket.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll};

use bytestring::ByteString;

use crate::actor::memory::buffers::scale::BufferScale;

/// A socket is unwritable above this many unsent bytes, and writable again below half of them. The
/// values are HiveMQ's. Both shrink with the socket's allowance.
pub(crate) const HIGH_WATER_BYTES: usize = 65_536;
/// Smaller payloads are cheaper to copy into the write buffer than to share.
pub(crate) const SHARED_BYTES_MIN: usize = 4096;

/// A byte stream that is polled in the client actor's context.
pub trait Transport {
    /// Reads into `buffer`. Returns 0 if the peer closed the connection.
    ///
    /// # Errors
    ///
    /// The socket's error, or one that wraps a `BadFrame` if the transport rejected the input.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>>;
    /// Whether bytes arrived since the last call that `poll_read` could not return yet, such as
    /// part of a TLS record.
    fn take_heard(&mut self) -> bool {
        false
    }
    /// Whether the peer is known to have closed, without a system call. Unread bytes may remain.
    fn is_closed_by_peer(&self) -> bool {
        false
    }
    /// Sends the TCP ACK for the bytes received so far. The kernel otherwise waits 40 ms or more
    /// for a response that could carry it, and a peer with Nagle's algorithm sends nothing
    /// meanwhile.
    fn send_tcp_ack(&self) {}
    /// Keeps the buffers of the transport and of its socket within the node's free memory.
    fn limit_buffers(&mut self, _buffers: &std::sync::Arc<BufferScale>) {}
    /// Resets the socket if its buffers hold memory that the node must free. The caller must then
    /// end the connection. The first `packet_bytes` that are unread complete one packet.
    fn reset_for_memory(&self, _packet_bytes: u64) -> bool {
        false
    }
    /// Hands over the details of the handshakes, once. A plain connection has none.
    fn take_details(&mut self) -> Option<Box<TransportDetails>> {
        None
    }
    /// The `certificate::digests` of the certificate that the client has presented to the broker.
    fn certificate_sha256(&self) -> Option<std::sync::Arc<str>> {
        None
    }
    /// Writes some of `bytes`.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
    /// Whether the peer sees no difference between several writes and one. False for WebSocket,
    /// where each write is a message.
    fn is_write_vectored(&self) -> bool {
        false
    }
    /// Writes some of `slices`. The first slice is not empty.
    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write(cx, slices.first().map_or(&[], |first| first))
    }
    /// Flushes the transport's own buffer to the socket.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Sends the transport's closing message, and shuts down the sending side.
    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// The peer violated the transport's framing. The transport has already notified it, so no
/// DISCONNECT can follow.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BadFrame(pub String);

impl BadFrame {
    /// Whether an I/O error wraps a `BadFrame`.
    pub(crate) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

/// The details of an accepted connection.
#[derive(Debug, Clone)]
pub struct Accepted {
    /// The client's address, or the one that a trusted proxy reports. IP and port are separate
    /// because a `SocketAddr` is larger.
    pub peer_ip: Option<std::net::IpAddr>,
    pub peer_port: u16,
    /// The node's address that the client connected to.
    pub local: Option<std::net::IpAddr>,
    pub listener_port: u16,
    pub listener: std::sync::Arc<ListenerName>,
    /// Whether the client uses TLS, to the broker or to a proxy in front of it.
    pub secure: bool,
    /// The client's certificate, if it presented one that was verified.
    pub certificate: Option<Box<PeerCertificate>>,
}

impl Accepted {
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.peer_ip.map(|ip| (ip, self.peer_port).into())
    }

    pub(crate) fn set_peer(&mut self, peer: Option<SocketAddr>) {
        self.peer_ip = peer.map(|peer| peer.ip());
        self.peer_port = peer.map_or(0, |peer| peer.port());
    }
}

/// The listener that accepted a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerName {
    pub name: std::sync::Arc<str>,
    /// The listener's type, such as `TCP Listener`.
    pub kind: &'static str,
}

/// The names in a client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerCertificate {
    pub common_name: Option<ByteString>,
    /// DNS names and IP addresses, possibly empty. `None` if only a proxy has seen the certificate.
    pub subject_alternative_names: Option<Vec<ByteString>>,
}

/// The results of the PROXY header and the TLS handshake, for the admin service.
#[derive(Debug, Clone, Default)]
pub struct TransportDetails {
    pub proxy: Option<ProxyDetails>,
    pub tls: Option<TlsDetails>,
}

#[derive(Debug, Clone)]
pub struct ProxyDetails {
    pub source: Option<SocketAddr>,
    pub destination: Option<SocketAddr>,
    /// The common name of a certificate that the proxy verified.
    pub common_name: Option<String>,
}

#[derive(Debug, Clone)]
pub struct TlsDetails {
    /// `TLSv1.2` or `TLSv1.3`.
    pub version: &'static str,
    /// As rustls names it.
    pub cipher_suite: &'static str,
    pub certificate: Option<Box<CertificateDetails>>,
}

/// A client's certificate. The names are those of its subject.
#[derive(Debug, Clone)]
pub struct CertificateDetails {
    pub common_name: Option<String>,
    pub organization: Option<String>,
    pub organizational_unit: Option<String>,
    pub country: Option<String>,
    pub state: Option<String>,
    /// In decimal.
    pub serial: String,
    /// Seconds since the Unix epoch.
    pub valid_from_s: i64,
    pub valid_until_s: i64,
    pub version: u32,
}
