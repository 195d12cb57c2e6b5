//! The socket of a connection, plain or TLS. It replays the bytes that were read to check for a
//! PROXY header.

mod socket_limit;

use std::io::{self, IoSlice, Write};
use std::num::NonZeroU16;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::actor::Transport;
use crate::actor::memory::buffers::scale::BufferScale;
use socket_limit::SocketLimit;

/// rustls's default limit on records that wait for the socket.
const TLS_BUFFER_BYTES: usize = 64 * 1024;

/// A TCP stream that first returns a prefix that was already read from it.
#[derive(Debug)]
pub struct PrefixedStream {
    /// Usually `None`.
    prefix: Option<Box<Bytes>>,
    stream: TcpStream,
    /// Bytes arrived since this flag was last taken.
    received: bool,
    limit: Option<SocketLimit>,
    /// The most plaintext in a TLS record, if the client asked for a limit.
    tls_record_bytes_max: Option<NonZeroU16>,
}

/// A socket that reports activity by its peer.
pub(super) trait PeerActivity {
    /// Whether bytes arrived since the last call.
    fn take_heard(&mut self) -> bool;
    /// Whether the reactor has seen the peer close.
    fn is_closed_by_peer(&self) -> bool {
        false
    }
    /// See `Transport::send_tcp_ack`.
    fn send_tcp_ack(&self) {}
    /// See `Transport::limit_buffers`.
    fn limit_buffers(&mut self, _buffers: &Arc<BufferScale>) {}
    /// See `Transport::reset_for_memory`.
    fn reset_for_memory(&self, _packet_bytes: u64) -> bool {
        false
    }
    /// See `BufferScale::send_bytes`.
    fn send_bytes(&self) -> usize {
        usize::MAX
    }
}

/// Whether the reactor has seen the peer close.
pub(super) fn is_closed_by_peer(stream: &TcpStream) -> bool {
    matches!(stream.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
}

impl PrefixedStream {
    pub fn new(prefix: Bytes, stream: TcpStream) -> Self {
        Self {
            prefix: (!prefix.is_empty()).then(|| Box::new(prefix)),
            stream,
            received: false,
            limit: None,
            tls_record_bytes_max: None,
        }
    }

    pub(super) fn limit_tls_records(&mut self, bytes_max: Option<NonZeroU16>) {
        self.tls_record_bytes_max = bytes_max;
    }

    /// Keeps the socket's buffers within the node's free memory.
    pub fn limit_buffers(&mut self, buffers: &Arc<BufferScale>) {
        self.limit = Some(SocketLimit::new(Arc::clone(buffers)));
    }

    fn reset_for_memory(&self, packet_bytes: u64) -> bool {
        self.limit
            .as_ref()
            .is_some_and(|limit| limit.reset_for_memory(&self.stream, packet_bytes))
    }

    fn send_bytes(&self) -> usize {
        self.limit
            .as_ref()
            .map_or(usize::MAX, SocketLimit::send_bytes)
    }

    /// The socket, for setting its options.
    pub fn tcp(&self) -> &TcpStream {
        &self.stream
    }

    /// Waits for the first byte without reading it.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        if self.prefix.is_none() {
            self.stream.readable().await
        } else {
            Ok(())
        }
    }
}

impl AsyncRead for PrefixedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(prefix) = &mut self.prefix else {
            let before = buffer.filled().len();
            let outcome = Pin::new(&mut self.stream).poll_read(cx, buffer);
            let count = buffer.filled().len() - before;
            self.received |= count > 0;
            let Self { stream, limit, .. } = &mut *self;
            if let Some(limit) = limit {
                limit.on_read(stream, count);
            }
            return outcome;
        };
        let count = prefix.len().min(buffer.remaining());
        buffer.put_slice(prefix.get(..count).unwrap_or_default());
        prefix.advance(count);
        if prefix.is_empty() {
            self.prefix = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PrefixedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, limit, .. } = &mut *self;
        match limit {
            Some(limit) => limit.poll_write(stream, cx, slices),
            None => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The byte stream below MQTT or WebSocket.
#[derive(Debug)]
pub enum Socket {
    Plain(PrefixedStream),
    Tls(Box<TlsStream<PrefixedStream>>),
}

impl Socket {
    pub(super) fn tcp(&self) -> &TcpStream {
        self.stream().tcp()
    }

    fn stream(&self) -> &PrefixedStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    fn stream_mut(&mut self) -> &mut PrefixedStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_mut().0,
        }
    }
}

/// Applies the socket's allowance to the records that wait for it.
fn limited(tls: &mut TlsStream<PrefixedStream>) -> Pin<&mut TlsStream<PrefixedStream>> {
    let (stream, session) = tls.get_mut();
    session.set_buffer_limit(Some(stream.send_bytes().min(TLS_BUFFER_BYTES)));
    Pin::new(tls)
}

/// Writes records of at most `record_bytes_max` each. They share their system calls.
fn poll_write_records(
    tls: &mut TlsStream<PrefixedStream>,
    cx: &mut Context<'_>,
    slices: &[IoSlice<'_>],
    record_bytes_max: NonZeroU16,
) -> Poll<io::Result<usize>> {
    ready!(limited(tls).poll_flush(cx))?;
    let mut count = 0;
    let record_bytes_max = record_bytes_max.get().into();
    for record in slices
        .iter()
        .flat_map(|slice| slice.chunks(record_bytes_max))
    {
        let written = tls.get_mut().1.writer().write(record)?;
        count += written;
        if written < record.len() {
            break;
        }
    }
    // As after any write to a TLS stream, the caller flushes what the socket has not taken.
    let _ = Pin::new(tls).poll_flush(cx)?;
    Poll::Ready(Ok(count))
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl PeerActivity for Socket {
    fn take_heard(&mut self) -> bool {
        std::mem::take(&mut self.stream_mut().received)
    }

    fn limit_buffers(&mut self, buffers: &Arc<BufferScale>) {
        self.stream_mut().limit_buffers(buffers);
    }

    fn reset_for_memory(&self, packet_bytes: u64) -> bool {
        self.stream().reset_for_memory(packet_bytes)
    }

    fn send_bytes(&self) -> usize {
        self.stream().send_bytes()
    }

    fn is_closed_by_peer(&self) -> bool {
        is_closed_by_peer(self.tcp())
    }

    #[cfg(target_os = "linux")]
    fn send_tcp_ack(&self) {
        // A broken socket shows at the next read.
        let _ = socket2::SockRef::from(self.tcp()).set_tcp_quickack(true);
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(_) => self.poll_write_vectored(cx, &[IoSlice::new(bytes)]),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Tls(stream) => match stream.get_ref().0.tls_record_bytes_max {
                None => limited(stream).poll_write_vectored(cx, slices),
                Some(bytes_max) => poll_write_records(stream, cx, slices, bytes_max),
            },
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// MQTT directly over the socket.
pub(crate) struct StreamTransport {
    socket: Socket,
}

impl StreamTransport {
    pub(crate) fn new(socket: Socket) -> Self {
        Self { socket }
    }
}

impl Transport for StreamTransport {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut read = ReadBuf::new(buffer);
        let outcome = Pin::new(&mut self.socket)
            .poll_read(cx, &mut read)
            .map_ok(|()| read.filled().len());
        if outcome.is_ready() {
            self.socket.take_heard();
        }
        outcome
    }

    fn take_heard(&mut self) -> bool {
        self.socket.take_heard()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.socket.is_closed_by_peer()
    }

    fn limit_buffers(&mut self, buffers: &Arc<BufferScale>) {
        self.socket.limit_buffers(buffers);
    }

    fn reset_for_memory(&self, packet_bytes: u64) -> bool {
        self.socket.reset_for_memory(packet_bytes)
    }

    fn send_tcp_ack(&self) {
        self.socket.send_tcp_ack();
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
