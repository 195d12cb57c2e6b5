//! Carries the details of the PROXY header and the TLS handshake to the client actor.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio_rustls::rustls::{ProtocolVersion, ServerConnection};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

use super::proxy::Header;
use crate::actor::mailbox::transport::{
    CertificateDetails, ProxyDetails, TlsDetails, Transport, TransportDetails,
};
use crate::actor::memory::buffers::scale::BufferScale;

pub(super) fn proxy(header: &Header) -> ProxyDetails {
    let common_name = header
        .tls
        .as_ref()
        .and_then(|tls| tls.common_name.as_deref())
        .map(str::to_owned);
    ProxyDetails {
        source: header.source,
        destination: header.destination,
        common_name,
    }
}

pub(super) fn tls(session: &ServerConnection) -> TlsDetails {
    TlsDetails {
        version: if session.protocol_version() == Some(ProtocolVersion::TLSv1_3) {
            "TLSv1.3"
        } else {
            "TLSv1.2"
        },
        cipher_suite: session
            .negotiated_cipher_suite()
            .and_then(|suite| suite.suite().as_str())
            .unwrap_or_default(),
        certificate: session
            .peer_certificates()
            .and_then(<[_]>::first)
            .and_then(|leaf| certificate(leaf))
            .map(Box::new),
    }
}

/// The `digests` of the client's certificate.
pub(super) fn certificate_sha256(session: &ServerConnection) -> Option<Arc<str>> {
    session
        .peer_certificates()?
        .first()
        .map(|leaf| crate::auth::certificate::digests(leaf))
}

fn certificate(der: &[u8]) -> Option<CertificateDetails> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let text = |name: Option<&AttributeTypeAndValue<'_>>| name?.as_str().ok().map(str::to_owned);
    let subject = certificate.subject();
    let details = CertificateDetails {
        common_name: text(subject.iter_common_name().next()),
        organization: text(subject.iter_organization().next()),
        organizational_unit: text(subject.iter_organizational_unit().next()),
        country: text(subject.iter_country().next()),
        state: text(subject.iter_state_or_province().next()),
        serial: certificate.serial.to_string(),
        valid_from_s: certificate.validity().not_before.timestamp(),
        valid_until_s: certificate.validity().not_after.timestamp(),
        // The encoding counts from 0.
        version: certificate.version().0.saturating_add(1),
    };
    Some(details)
}

/// Adds the details to a transport, if there are any.
pub(super) fn wrap(
    inner: Box<dyn Transport>,
    details: TransportDetails,
    sha256: Option<Arc<str>>,
) -> Box<dyn Transport> {
    if details.proxy.is_none() && details.tls.is_none() {
        return inner;
    }
    Box::new(Described {
        inner,
        details: Some(Box::new(details)),
        sha256,
    })
}

struct Described {
    inner: Box<dyn Transport>,
    details: Option<Box<TransportDetails>>,
    sha256: Option<Arc<str>>,
}

impl Transport for Described {
    fn take_details(&mut self) -> Option<Box<TransportDetails>> {
        self.details.take()
    }

    fn certificate_sha256(&self) -> Option<Arc<str>> {
        self.sha256.clone()
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.inner.poll_read(cx, buffer)
    }

    fn limit_buffers(&mut self, buffers: &Arc<BufferScale>) {
        self.inner.limit_buffers(buffers);
    }

    fn reset_for_memory(&self, packet_bytes: u64) -> bool {
        self.inner.reset_for_memory(packet_bytes)
    }

    fn take_heard(&mut self) -> bool {
        self.inner.take_heard()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.inner.is_closed_by_peer()
    }

    fn send_tcp_ack(&self) {
        self.inner.send_tcp_ack();
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.inner.poll_write(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_write_vectored(cx, slices)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_flush(cx)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_shutdown(cx)
    }
}
