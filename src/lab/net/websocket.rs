//! A WebSocket connection as a byte stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Endpoint, Socket, Stream, with_advice, within_timeout};

const SUBPROTOCOL: &str = "sec-websocket-protocol";
/// The largest MQTT packet.
const MESSAGE_BYTES_MAX: usize = 268_435_460;
/// The library's default of 128 KiB is too much for thousands of connections.
const READ_BYTES: usize = 4096;

fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
        .max_message_size(Some(MESSAGE_BYTES_MAX))
}

pub(crate) async fn connect(stream: Stream, endpoint: &Endpoint) -> io::Result<Stream> {
    let mut request = endpoint.to_string().into_client_request().map_err(io_error)?;
    request.headers_mut().insert(SUBPROTOCOL, HeaderValue::from_static("mqtt"));
    let handshake =
        async { tokio_tungstenite::client_async_with_config(request, stream, Some(config())).await.map_err(io_error) };
    let advise = |error| with_advice(&error, "check that this port and path serve MQTT over WebSocket");
    let (socket, _) = within_timeout(Box::pin(handshake)).await.map_err(advise)?;
    Ok(Box::new(Adapter { socket, unread: Bytes::new() }))
}

#[expect(clippy::result_large_err, reason = "the library defines the callback's type")]
pub(crate) async fn accept(stream: Stream) -> io::Result<Stream> {
    let select_subprotocol = |request: &Request, mut response: Response| {
        let offered = request.headers().get(SUBPROTOCOL).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if let Some(name) =
            offered.split(',').map(str::trim).find(|name| name.starts_with("mqtt")).and_then(|name| name.parse().ok())
        {
            response.headers_mut().insert(SUBPROTOCOL, name);
        }
        Ok(response)
    };
    let handshake = async {
        tokio_tungstenite::accept_hdr_async_with_config(stream, select_subprotocol, Some(config())).await.map_err(io_error)
    };
    Ok(Box::new(Adapter { socket: within_timeout(Box::pin(handshake)).await?, unread: Bytes::new() }))
}

fn io_error(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        other => io::Error::other(format!("WebSocket: {other}")),
    }
}

struct Adapter {
    socket: WebSocketStream<Stream>,
    unread: Bytes,
}

impl Socket for Adapter {
    fn tcp(&self) -> &TcpStream {
        self.socket.get_ref().tcp()
    }
}

impl AsyncRead for Adapter {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.socket.poll_next_unpin(cx)) {
                Some(Ok(Message::Binary(bytes))) => self.unread = bytes,
                None | Some(Ok(Message::Close(_)) | Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) => break,
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(io_error(error))),
            }
        }
        let len = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Adapter {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.socket.poll_ready_unpin(cx)).map_err(io_error)?;
        self.socket.start_send_unpin(Message::binary(bytes.to_vec())).map_err(io_error)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(io_error)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(cx).map_err(io_error)
    }
}
