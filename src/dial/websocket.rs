//! MQTT over WebSocket: adapts the messages of tokio-tungstenite to a byte stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
pub use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::error::ProtocolError;
pub use tokio_tungstenite::tungstenite::http::Uri;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

pub struct Options {
    /// Each connection allocates this up front.
    pub read_buffer_bytes: usize,
    /// Maximum size of an incoming frame or message.
    pub message_bytes_max: usize,
    /// Maximum payload of an outgoing frame.
    pub frame_bytes_max: usize,
    /// Whether a text message is skipped. Otherwise it is an error [MQTT-6.0.0-1].
    pub skips_text: bool,
}

impl Options {
    pub fn config(&self) -> WebSocketConfig {
        // Callers batch their writes, so each frame goes straight to the socket.
        WebSocketConfig::default()
            .read_buffer_size(self.read_buffer_bytes)
            .write_buffer_size(0)
            .max_frame_size(Some(self.message_bytes_max))
            .max_message_size(Some(self.message_bytes_max))
    }
}

pub struct WebSocket<S> {
    stream: WebSocketStream<S>,
    options: &'static Options,
    /// The part of the last message that has not been read yet.
    unread: Bytes,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    /// Wraps a stream that was opened with `options.config()`.
    pub fn new(stream: WebSocketStream<S>, options: &'static Options) -> Self {
        Self {
            stream,
            options,
            unread: Bytes::new(),
        }
    }

    /// Performs the client's handshake. The server must select `subprotocol` [MQTT-6.0.0-4].
    pub async fn connect(
        socket: S,
        uri: Uri,
        subprotocol: &str,
        options: &'static Options,
    ) -> Result<Self, Error> {
        let request = ClientRequestBuilder::new(uri).with_sub_protocol(subprotocol);
        let (stream, _) = client_async_with_config(request, socket, Some(options.config())).await?;
        Ok(Self::new(stream, options))
    }

    pub(crate) fn socket(&self) -> &S {
        self.stream.get_ref()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            match ready!(this.stream.poll_next_unpin(cx)) {
                Some(Ok(Message::Binary(payload))) => this.unread = payload,
                Some(Ok(Message::Text(_))) if !this.options.skips_text => {
                    let error = io::Error::new(
                        io::ErrorKind::InvalidData,
                        "the server sent a WebSocket text frame",
                    );
                    return Poll::Ready(Err(error));
                }
                None
                | Some(
                    Ok(Message::Close(_))
                    | Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake)),
                ) => break,
                // The library answers pings during the next read or write.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(io_error(error))),
            }
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread[..count]);
        this.unread.advance(count);
        if this.unread.is_empty() {
            // Release the library's read buffer, so that it can be reused.
            this.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WebSocket<S> {
    /// Sends one frame. Pending while the previous frame is unwritten, which bounds the buffer.
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.stream.poll_ready_unpin(cx)).map_err(io_error)?;
        let payload = &bytes[..bytes.len().min(this.options.frame_bytes_max)];
        this.stream
            .start_send_unpin(Message::Binary(Bytes::copy_from_slice(payload)))
            .map_err(io_error)?;
        Poll::Ready(Ok(payload.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream.poll_flush_unpin(cx).map_err(io_error)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream.poll_close_unpin(cx).map_err(io_error)
    }
}

/// A closed connection becomes `UnexpectedEof`, and a protocol violation `InvalidData`.
pub fn io_error(error: Error) -> io::Error {
    let kind = match error {
        Error::Io(error) => return error,
        Error::ConnectionClosed
        | Error::AlreadyClosed
        | Error::Protocol(ProtocolError::SendAfterClosing) => io::ErrorKind::UnexpectedEof,
        _ => io::ErrorKind::InvalidData,
    };
    io::Error::new(kind, format!("WebSocket: {error}"))
}
