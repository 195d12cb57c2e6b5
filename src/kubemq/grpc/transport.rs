//! The gRPC port: accepting, TLS and HTTP/2.

use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use parking_lot::RwLock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::listener::availability::ClientPort;
use troupemq_server::listener::socket::bind_shared;
use troupemq_server::listener::stream::PrefixedStream;
use troupemq_server::listener::tls::reload::{PERIOD, Reloader};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::intake::Intake;
use super::proto::{self, kubemq_server::KubemqServer};
use super::service::Service;
use super::subscribing::{Dispatch, Frames, Subscribing};
use crate::mqtt::EventErrors;
use crate::patterns::Operations;
use crate::settings::GrpcSettings;

const STREAMS_MAX: u32 = 16_384;
/// The time for the HTTP/2 preface, and for a TLS handshake without a timeout of its own.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The server pings a silent client after this time, and closes the connection after as much again.
/// That returns the queue messages of a client that has vanished.
const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// The pause after a failed accept, usually caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

static NO_MEMORY: RateLimited = RateLimited::new(Duration::from_secs(10));
static HANDSHAKE_FAILED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The other end of a connection.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// The verified client certificate, in DER.
    pub(super) certificate: Option<Bytes>,
    pub(super) subscribing: Subscribing,
}

pub(crate) fn start(
    context: &ServiceContext,
    operations: Arc<Operations>,
    settings: GrpcSettings,
    event_errors: EventErrors,
) -> Result<(), StartError> {
    let runtime = context.runtime();
    let _entered = runtime.enter();
    let (listener, address) = bind(settings.address).map_err(|error| {
        StartError(format!(
            "cannot listen for gRPC on address {} port {}, configured in <kubemq/grpc>: {error}{}",
            settings.address.ip(),
            settings.address.port(),
            troupemq_telemetry::bind_advice(&error)
        ))
    })?;
    let tls = settings
        .tls
        .clone()
        .map(|tls| Tls::start(context, tls))
        .transpose()?;
    context.announce(
        "KubeMQ gRPC",
        format!(
            "{}://{address}",
            if tls.is_some() { "grpcs" } else { "grpc" }
        ),
    );

    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(proto::DESCRIPTOR)
    };
    let invalid = |error| StartError(format!("the built-in gRPC descriptor is invalid: {error}"));
    let connections_max = settings.connections_max;
    let message_bytes_max = operations.settings.channels.message_bytes_max;
    let partial_bytes_max = context
        .node()
        .settings
        .incomplete_bytes_max
        .max(2 * message_bytes_max);
    let service = KubemqServer::new(Service::start(context, operations, settings, event_errors))
        .max_decoding_message_size(message_bytes_max);
    let service = Intake::new(
        service,
        partial_bytes_max,
        Arc::clone(&context.node().memory().buffers),
    );
    let server = Server::builder()
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE));
    let routes = Routes::new(service.with(reflection().build_v1().map_err(invalid)?))
        .add_service(service.with(reflection().build_v1alpha().map_err(invalid)?))
        .add_service(service)
        .prepare();

    let (opened, incoming) = mpsc::channel(1);
    let stopping = context.stopping();
    let node = Arc::clone(context.node());
    context.spawn(async move {
        let slots = Arc::new(Semaphore::new(connections_max));
        let run = |socket| {
            accept(
                &node,
                socket,
                tls.clone(),
                Arc::clone(&slots),
                opened.clone(),
            )
        };
        let port = ClientPort::default();
        stopping
            .run_until_cancelled(port.serve(&node, listener, run))
            .await
    });
    let incoming = ReceiverStream::new(incoming).map(Ok::<_, io::Error>);
    let stopping = context.stopping();
    context.spawn(async move {
        if let Err(error) = server
            .serve_with_incoming_shutdown(Dispatch(routes), incoming, stopping.cancelled())
            .await
        {
            tracing::error!(%address, %error, "the gRPC server failed");
        }
    });
    Ok(())
}

fn bind(address: SocketAddr) -> io::Result<(StdListener, SocketAddr)> {
    let socket = bind_shared(address, 1)?
        .pop()
        .ok_or(io::ErrorKind::AddrNotAvailable)?;
    let bound = socket.local_addr()?;
    Ok((socket, bound))
}

async fn accept(
    node: &ServerContext,
    socket: StdListener,
    tls: Option<Arc<Tls>>,
    slots: Arc<Semaphore>,
    opened: mpsc::Sender<Connection>,
) {
    let listener = match TcpListener::from_std(socket) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "cannot register the gRPC socket"),
    };
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((stream, address)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if !node.memory_admission().admit_socket() {
            warn_limited!(
                NO_MEMORY,
                "closing new gRPC connections: the memory is full; add nodes, or give them more memory"
            );
            continue;
        }
        let mut stream = PrefixedStream::new(Bytes::new(), stream);
        stream.limit_buffers(&node.memory().buffers);
        let tls = tls.clone();
        let opened = opened.clone();
        tokio::spawn(async move {
            match open(stream, address, tls.as_deref(), slot).await {
                Ok(connection) => _ = opened.send(connection).await,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    warn_limited!(HANDSHAKE_FAILED, peer = %address, %error, "TLS handshake failed on the gRPC port");
                }
                Err(error) => {
                    tracing::debug!(
                        peer = %address,
                        %error,
                        "a gRPC connection ended before its first call"
                    )
                }
            }
        });
    }
}

async fn open(
    stream: PrefixedStream,
    address: SocketAddr,
    tls: Option<&Tls>,
    slot: OwnedSemaphorePermit,
) -> io::Result<Connection> {
    stream.tcp().set_nodelay(true)?;
    let (stream, certificate): (Pin<Box<dyn Socket>>, _) = match tls {
        None => (Box::pin(stream), None),
        Some(tls) => {
            let acceptor = tls.acceptor.read().clone();
            let stream =
                timeout(tls.handshake_timeout, Box::pin(acceptor.accept(stream))).await??;
            let certificate = stream
                .get_ref()
                .1
                .peer_certificates()
                .and_then(<[_]>::first)
                .map(|leaf| Bytes::copy_from_slice(leaf));
            (Box::pin(stream), certificate)
        }
    };
    let preface = Some((PREFACE_BYTES, sleep(OPEN_TIMEOUT).boxed()));
    let peer = Peer {
        address,
        certificate,
        subscribing: Subscribing::default(),
    };
    Ok(Connection {
        stream,
        peer,
        frames: Frames::new(),
        preface,
        _slot: slot,
    })
}

/// The TLS configuration, which follows its files.
struct Tls {
    acceptor: RwLock<TlsAcceptor>,
    handshake_timeout: Duration,
}

impl Tls {
    fn acceptor(mut config: ServerConfig) -> TlsAcceptor {
        config.alpn_protocols = vec![b"h2".to_vec()];
        TlsAcceptor::from(Arc::new(config))
    }

    fn start(
        context: &ServiceContext,
        settings: troupemq_config::settings::TlsSettings,
    ) -> Result<Arc<Self>, StartError> {
        let handshake_timeout = Some(settings.handshake_timeout_ms)
            .filter(|ms| *ms > 0)
            .map_or(OPEN_TIMEOUT, Duration::from_millis);
        let (mut reloader, config) = Reloader::start(Arc::new(settings))
            .map_err(|error| StartError(format!("cannot load <kubemq/grpc/tls>: {error}")))?;
        let tls = Arc::new(Self {
            acceptor: RwLock::new(Self::acceptor(config)),
            handshake_timeout,
        });
        let followed = Arc::clone(&tls);
        let stopping = context.stopping();
        let check = move || match reloader.check() {
            None => {}
            Some(Ok(config)) => {
                *followed.acceptor.write() = Self::acceptor(config);
                tracing::info!("reloaded the TLS files of the gRPC port for new handshakes");
            }
            Some(Err(error)) => {
                tracing::error!(
                    %error,
                    "cannot load the changed TLS files of the gRPC port; keeping the previous ones"
                );
            }
        };
        context.spawn(async move {
            stopping
                .run_until_cancelled(troupemq_server::reload::poll(PERIOD, check))
                .await
        });
        Ok(tls)
    }
}

/// The length of HTTP/2's connection preface.
pub(super) const PREFACE_BYTES: usize = 24;

trait Socket: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Socket for T {}

/// An accepted connection. It counts against the limit until it is dropped.
struct Connection {
    stream: Pin<Box<dyn Socket>>,
    peer: Peer,
    frames: Frames,
    /// The missing bytes of the preface, and their deadline. Keep-alive pings start only after it.
    preface: Option<(usize, BoxFuture<'static, ()>)>,
    _slot: OwnedSemaphorePermit,
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = self.stream.as_mut().poll_read(cx, buffer);
        let calls = self
            .frames
            .count_calls(buffer.filled().get(before..).unwrap_or_default());
        self.peer.subscribing.receive(calls);
        if let Some((missing, deadline)) = &mut self.preface {
            *missing = missing.saturating_sub(buffer.filled().len() - before);
            if *missing == 0 {
                self.preface = None;
            } else if deadline.poll_unpin(cx).is_ready() {
                self.preface = None;
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(cx)
    }
}
