//! The WebSocket limits and handshake errors of the load generator.

use tokio::io::{AsyncRead, AsyncWrite};
use troupemq_dial::websocket::{Error, Options, Uri, WebSocket};

use crate::failure::Failure;
use crate::mqtt::codec::MAX_PACKET_SIZE;

const OPTIONS: Options = Options {
    // The library's default of 128 KiB is too much for thousands of clients.
    read_buffer_bytes: 8 * 1024,
    // The largest MQTT packet, batched with some others.
    message_bytes_max: MAX_PACKET_SIZE + 1024 * 1024,
    frame_bytes_max: 64 * 1024,
    skips_text: false,
};

/// Performs the opening handshake. `authority` is the value of the Host header.
pub(super) async fn upgrade<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
    authority: &str,
    path: &str,
) -> Result<WebSocket<S>, Failure> {
    let url = format!("ws://{authority}{path}");
    let uri: Uri = url
        .parse()
        .map_err(|error| Failure::Plan(format!("invalid WebSocket URL {url:?}: {error}")))?;
    WebSocket::connect(socket, uri, "mqtt", &OPTIONS)
        .await
        .map_err(|error| match error {
            Error::Io(error) => error.into(),
            Error::Http(response) => Failure::Protocol(format!(
                "the WebSocket upgrade failed with HTTP {}; check the path",
                response.status()
            )),
            error => Failure::Protocol(format!("the WebSocket upgrade failed: {error}")),
        })
}

#[cfg(test)]
#[path = "websocket_test.rs"]
mod tests;
