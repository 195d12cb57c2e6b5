//! MQTT over WebSocket: adapts the messages of tokio-tungstenite to a byte stream.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::http::Uri;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use crate::failure::Failure;
use crate::mqtt::codec::MAX_PACKET_SIZE;

/// Maximum payload of an outgoing frame.
const FRAME_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of an incoming message: the largest MQTT packet, batched with some others.
const MESSAGE_BYTES_MAX: usize = MAX_PACKET_SIZE + 1024 * 1024;
/// Each connection allocates this up front, so the library's default of 128 KiB is too much for
/// thousands of clients.
const READ_BUFFER_BYTES: usize = 8 * 1024;

pub struct WebSocket<S> {
    stream: WebSocketStream<S>,
    /// The part of the last message that has not been read yet.
    unread: Bytes,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    pub(super) fn socket(&self) -> &S {
        self.stream.get_ref()
    }

    /// Performs the opening handshake. `authority` is the value of the Host header.
    pub(super) async fn upgrade(socket: S, authority: &str, path: &str) -> Result<Self, Failure> {
        let url = format!("ws://{authority}{path}");
        let uri: Uri = url.parse().map_err(|error| Failure::Plan(format!("invalid WebSocket URL {url:?}: {error}")))?;
        // The library checks that the server selects this subprotocol [MQTT-6.0.0-4].
        let request = ClientRequestBuilder::new(uri).with_sub_protocol("mqtt");
        // Callers batch their writes, so each frame goes straight to the socket.
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .write_buffer_size(0)
            .max_frame_size(Some(MESSAGE_BYTES_MAX))
            .max_message_size(Some(MESSAGE_BYTES_MAX));
        match client_async_with_config(request, socket, Some(config)).await {
            Ok((stream, _)) => Ok(Self { stream, unread: Bytes::new() }),
            Err(Error::Io(error)) => Err(error.into()),
            Err(Error::Http(response)) => {
                Err(Failure::Protocol(format!("the WebSocket upgrade failed with HTTP {}; check the path", response.status())))
            }
            Err(error) => Err(Failure::Protocol(format!("the WebSocket upgrade failed: {error}"))),
        }
    }

    /// Reads payload bytes. Returns 0 once the server has closed the connection.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        while self.unread.is_empty() {
            match ready!(self.stream.poll_next_unpin(cx)) {
                Some(Ok(Message::Binary(payload))) => self.unread = payload,
                // The library answers pings during the next read or write.
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
                // [MQTT-6.0.0-1]
                Some(Ok(Message::Text(_))) => {
                    return Poll::Ready(Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "the server sent a WebSocket text frame",
                    )));
                }
                None | Some(Ok(Message::Close(_)) | Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) => {
                    return Poll::Ready(Ok(0));
                }
                Some(Err(error)) => return Poll::Ready(Err(io_error(error))),
            }
        }
        let count = self.unread.len().min(buffer.len());
        self.unread.copy_to_slice(&mut buffer[..count]);
        if self.unread.is_empty() {
            // Release the library's read buffer, so that it can be reused.
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(count))
    }

    /// Sends one frame. Pending while the previous frame is unwritten, which bounds the buffer.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.stream.poll_ready_unpin(cx)).map_err(io_error)?;
        let payload = &bytes[..bytes.len().min(FRAME_BYTES_MAX)];
        self.stream.start_send_unpin(Message::Binary(Bytes::copy_from_slice(payload))).map_err(io_error)?;
        Poll::Ready(Ok(payload.len()))
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_flush_unpin(cx).map_err(io_error)
    }
}

/// Keeps the error kinds by which [`Failure`] tells a closed connection from a protocol violation.
fn io_error(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        Error::ConnectionClosed | Error::AlreadyClosed | Error::Protocol(ProtocolError::SendAfterClosing) => {
            io::ErrorKind::UnexpectedEof.into()
        }
        error => io::Error::new(io::ErrorKind::InvalidData, error),
    }
}

#[cfg(test)]
#[path = "websocket_test.rs"]
mod tests;
