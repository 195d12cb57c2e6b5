//! Accepts connections and reads their requests.
//!
//! The service has its own small HTTP/1.1 server on httparse, because actix-web and hyper need
//! several times as much memory for each connection.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use troupemq_server::listener::availability::ClientPort;
use troupemq_server::listener::open_files::FileBudget;
use troupemq_server::listener::socket::accept_loop;
use troupemq_server::listener::stream::{PrefixedStream, Socket};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::Service;
use super::connection::StreamSocket;
use super::request::{HeadError, Request};
use super::response::Response;
use super::routes::{self, Answer, Peer};
use super::stream::{self, Opened};

/// The time for a request head to arrive, and for a response to be written.
const TIMEOUT: Duration = Duration::from_secs(10);
/// For how long, and how much, input is discarded before a close. Unread input would make the
/// kernel reset the connection, and the client could lose the response.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: u64 = 1024 * 1024;
/// A client that closes only its sending side still gets an answer that is ready within this time.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(250);

static NO_FILES: RateLimited = RateLimited::new(Duration::from_secs(5));
static NO_MEMORY: RateLimited = RateLimited::new(Duration::from_secs(5));
static HANDSHAKE: RateLimited = RateLimited::new(Duration::from_secs(5));

pub(super) async fn accept(service: Arc<Service>, socket: TcpListener, files: FileBudget) {
    let run = |socket| {
        accept_loop(socket, service.stop.clone(), |stream, peer| {
            if files.is_reserved(&stream) {
                service
                    .router
                    .metrics
                    .refused
                    .with_label_values(&["limit"])
                    .inc();
                warn_limited!(
                    NO_FILES,
                    "closing new SSE connections: the open file limit is reached; raise the hard limit (`ulimit -Hn`)"
                );
            } else if !service.node.memory_admission().admit_socket() {
                let refused = &service.router.metrics.refused;
                refused.with_label_values(&["limit"]).inc();
                warn_limited!(
                    NO_MEMORY,
                    "closing new SSE connections: the memory is full; add nodes, or give them more memory"
                );
            } else {
                tokio::spawn(serve(Arc::clone(&service), stream, peer));
            }
            std::future::ready(())
        })
    };
    // Without a majority, all nodes would close their ports. A proxy then answers 502, after which
    // a browser never reconnects.
    let port = ClientPort::open_until_drained();
    service
        .stop
        .run_until_cancelled(port.serve(&service.node, socket, run))
        .await;
}

async fn serve(service: Arc<Service>, stream: TcpStream, peer: SocketAddr) {
    // Boxed, so that an open stream does not keep the memory of its request.
    match Box::pin(requests(&service, stream, peer)).await {
        Ok(Some(opened)) => stream::run(&service, opened).await,
        Ok(None) => {}
        Err(error) => tracing::debug!(%peer, %error, "an SSE connection failed"),
    }
}

async fn handshake(
    service: &Service,
    stream: TcpStream,
    peer: SocketAddr,
) -> io::Result<(Socket, Peer)> {
    let mut stream = PrefixedStream::new(Bytes::new(), stream);
    stream.limit_buffers(&service.node.memory().buffers);
    let Some(tls) = &service.tls else {
        return Ok((
            Socket::Plain(stream),
            Peer {
                address: peer.ip(),
                certificate: None,
            },
        ));
    };
    let (stream, _) = tls.accept(stream).await.inspect_err(|error| {
        if matches!(
            error.kind(),
            io::ErrorKind::InvalidData | io::ErrorKind::TimedOut
        ) {
            service.node.metrics.own.tls_handshakes_failed_total.inc();
            warn_limited!(HANDSHAKE, address = %peer, %error, "refused an SSE client");
        }
    })?;
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first)
        .map(|leaf| Bytes::copy_from_slice(leaf));
    Ok((
        Socket::Tls(Box::new(stream)),
        Peer {
            address: peer.ip(),
            certificate,
        },
    ))
}

/// Answers requests until one opens a stream, or the connection ends.
async fn requests(
    service: &Service,
    stream: TcpStream,
    peer: SocketAddr,
) -> io::Result<Option<Box<Opened>>> {
    let (mut socket, peer) = handshake(service, stream, peer).await?;
    let mut buffer = Vec::new();
    loop {
        let (request, Answer { response, stream }) =
            match timeout(TIMEOUT, read_head(&mut socket, &mut buffer)).await?? {
                None => return Ok(None),
                Some(Ok(request)) => {
                    let answer = tokio::select! {
                        biased;
                        answer = routes::answer(service, &request, &peer) => answer,
                        () = abandoned(&mut socket, &mut buffer) => return Ok(None),
                    };
                    (request, answer)
                }
                Some(Err(error)) => (Request::default(), unreadable(&error).closing().into()),
            };
        if let Some(reason) = response.refusal {
            service
                .router
                .metrics
                .refused
                .with_label_values(&[reason])
                .inc();
        }
        let is_last =
            request.is_last || response.is_last || stream.is_some() || service.stop.is_cancelled();
        let bytes = response.encode(request.method != "HEAD", is_last);
        timeout(TIMEOUT, socket.write_all(&bytes)).await??;
        timeout(TIMEOUT, socket.flush()).await??;
        if let Some((caller, listener, replay)) = stream {
            return Ok(Some(Box::new(Opened {
                socket: StreamSocket::new(socket, !request.is_http_1_0),
                caller,
                listener,
                replay,
            })));
        }
        if is_last {
            _ = timeout(LINGER, close(socket)).await;
            return Ok(None);
        }
    }
}

/// Returns `None` if the client closes the connection.
async fn read_head(
    socket: &mut Socket,
    buffer: &mut Vec<u8>,
) -> io::Result<Option<Result<Request, HeadError>>> {
    loop {
        match Request::parse(buffer) {
            Ok(Some((request, len))) => {
                buffer.drain(..len);
                return Ok(Some(Ok(request)));
            }
            Ok(None) => buffer.reserve(1024),
            Err(error) => return Ok(Some(Err(error))),
        }
        if socket.read_buf(buffer).await? == 0 {
            return Ok(None);
        }
    }
}

/// Resolves if the client closes the connection while it waits, so that its login leaves the queue.
async fn abandoned(socket: &mut Socket, buffer: &mut Vec<u8>) {
    tokio::time::sleep(HALF_CLOSE_GRACE).await;
    if !buffer.is_empty() || socket.read_buf(buffer).await.is_ok_and(|count| count > 0) {
        std::future::pending::<()>().await;
    }
}

fn unreadable(error: &HeadError) -> Response {
    match error {
        HeadError::Malformed => Response::bad_request("this is not an HTTP/1.1 request"),
        HeadError::TooLarge => Response::error(
            "431 Request Header Fields Too Large",
            "the request head is larger than 32 KiB, or has over 100 headers",
        )
        .refused("bad-request"),
    }
}

async fn close(mut socket: Socket) -> io::Result<u64> {
    socket.shutdown().await?;
    tokio::io::copy(&mut socket.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
}
