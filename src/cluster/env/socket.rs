//! Sockets between nodes: TCP, TLS, or a stream of the simulated network.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
#[cfg(feature = "sim")]
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::{TcpListener, TcpStream, tcp};
#[cfg(feature = "sim")]
use tokio::{io::DuplexStream, sync::mpsc};
use tokio_rustls::TlsStream;

#[cfg(feature = "sim")]
use crate::env::simulated;

/// rustls asks for 4 KiB at a time, which would take four system calls for each full record.
const TLS_READ_BYTES: usize = 64 * 1024;

/// Where peers are accepted.
pub enum Listener {
    Tcp(TcpListener),
    #[cfg(feature = "sim")]
    Simulated(tokio::sync::Mutex<mpsc::Receiver<(Stream, SocketAddr)>>),
}

/// A connection with a peer.
pub enum Stream {
    Tcp(TcpStream),
    /// Over TCP, or nested in the TLS connection to a relay.
    Tls(Box<TlsStream<BufReader<Self>>>),
    /// The flag says whether to discard undelivered data when the stream is dropped.
    #[cfg(feature = "sim")]
    Simulated(DuplexStream, Arc<AtomicBool>),
}

/// The reading side of a connection.
pub enum Reading {
    Tcp(tcp::OwnedReadHalf),
    Tls(Shared),
    #[cfg(feature = "sim")]
    Simulated(tokio::io::ReadHalf<DuplexStream>),
}

/// The writing side of a connection.
pub(crate) enum Writing {
    Tcp(tcp::OwnedWriteHalf),
    Tls(Shared),
    #[cfg(feature = "sim")]
    Simulated(tokio::io::WriteHalf<DuplexStream>, Arc<AtomicBool>),
}

/// A TLS session shared by the two halves of a connection. One task polls both, so the lock is
/// uncontended.
pub struct Shared(Arc<Mutex<TlsStream<BufReader<Stream>>>>);

impl Listener {
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        #[cfg(feature = "sim")]
        if let Some(net) = simulated::net() {
            return net.listen(address);
        }
        TcpListener::bind(address).await.map(Self::Tcp)
    }

    pub(crate) async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => listener
                .accept()
                .await
                .map(|(stream, address)| (Stream::Tcp(stream), address)),
            #[cfg(feature = "sim")]
            Self::Simulated(accepted) => match accepted.lock().await.recv().await {
                Some(accepted) => Ok(accepted),
                None => std::future::pending().await,
            },
        }
    }
}

impl Stream {
    pub(crate) async fn connect(address: &str) -> io::Result<Self> {
        #[cfg(feature = "sim")]
        if simulated::is_on() {
            let connecting = simulated::net().map(|net| net.connect(address));
            return match connecting {
                Some(connecting) => connecting.await,
                None => Err(io::ErrorKind::NotConnected.into()),
            };
        }
        TcpStream::connect(address).await.map(Self::Tcp)
    }

    /// The underlying socket. `None` in a simulated node.
    pub(crate) fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(stream) => Some(stream),
            Self::Tls(stream) => stream.get_ref().0.get_ref().tcp(),
            #[cfg(feature = "sim")]
            Self::Simulated(..) => None,
        }
    }

    /// Adds the read buffer that goes below a TLS session.
    pub(crate) fn buffered(self) -> BufReader<Self> {
        BufReader::with_capacity(TLS_READ_BYTES, self)
    }

    /// Disables Nagle's algorithm.
    pub(crate) fn set_nodelay(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.set_nodelay(true),
            Self::Tls(stream) => stream.get_ref().0.get_ref().set_nodelay(),
            #[cfg(feature = "sim")]
            Self::Simulated(..) => Ok(()),
        }
    }

    pub(crate) fn into_split(self) -> (Reading, Writing) {
        match self {
            Self::Tcp(stream) => {
                let (read, write) = stream.into_split();
                (Reading::Tcp(read), Writing::Tcp(write))
            }
            Self::Tls(stream) => {
                let stream = Arc::new(Mutex::new(*stream));
                (
                    Reading::Tls(Shared(Arc::clone(&stream))),
                    Writing::Tls(Shared(stream)),
                )
            }
            #[cfg(feature = "sim")]
            Self::Simulated(stream, discarded) => {
                let (read, write) = tokio::io::split(stream);
                (
                    Reading::Simulated(read),
                    Writing::Simulated(write, discarded),
                )
            }
        }
    }
}

impl Writing {
    /// Makes closing the connection discard all data that the peer has not acknowledged.
    pub(crate) fn discard_unsent(&self) -> io::Result<()> {
        match self {
            Self::Tcp(write) => {
                socket2::SockRef::from(write.as_ref()).set_linger(Some(Duration::ZERO))
            }
            Self::Tls(Shared(stream)) => match stream.lock().get_ref().0.get_ref().tcp() {
                Some(socket) => socket2::SockRef::from(socket).set_linger(Some(Duration::ZERO)),
                None => Ok(()),
            },
            #[cfg(feature = "sim")]
            Self::Simulated(_, discarded) => {
                discarded.store(true, Ordering::Relaxed);
                Ok(())
            }
        }
    }
}

/// Forwards a call to the underlying stream.
macro_rules! on_either {
    ($self:ident, $inner:ident => $call:expr) => {
        match $self.get_mut() {
            Self::Tcp($inner) => $call,
            Self::Tls($inner) => $call,
            #[cfg(feature = "sim")]
            Self::Simulated($inner, ..) => $call,
        }
    };
}

macro_rules! reads {
    ($what:ty) => {
        impl AsyncRead for $what {
            fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                on_either!(self, inner => Pin::new(inner).poll_read(cx, buffer))
            }
        }
    };
}

macro_rules! writes {
    ($what:ty) => {
        impl AsyncWrite for $what {
            fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                on_either!(self, inner => Pin::new(inner).poll_write(cx, bytes))
            }

            /// Writes several TLS records at once.
            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                on_either!(self, inner => Pin::new(inner).poll_write_vectored(cx, slices))
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                on_either!(self, inner => Pin::new(inner).poll_flush(cx))
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                on_either!(self, inner => Pin::new(inner).poll_shutdown(cx))
            }
        }
    };
}

reads!(Stream);
reads!(Reading);
writes!(Stream);
writes!(Writing);

impl AsyncRead for Shared {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Shared {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
