//! WebSocket towards a broker, and on the proxy's listener.

use std::io;

use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};
use troupemq_dial::websocket::{Error, Options, Uri, WebSocket, io_error};

use super::{Endpoint, Stream, with_advice, within_timeout};

const SUBPROTOCOL: &str = "sec-websocket-protocol";
const OPTIONS: Options = Options {
    // The library's default of 128 KiB is too much for thousands of connections.
    read_buffer_bytes: 4096,
    // The largest MQTT packet.
    message_bytes_max: 268_435_460,
    frame_bytes_max: usize::MAX,
    skips_text: true,
};

pub(crate) async fn connect(stream: Stream, endpoint: &Endpoint) -> io::Result<Stream> {
    let uri = endpoint
        .to_string()
        .parse::<Uri>()
        .map_err(|error| io_error(Error::from(error)))?;
    let handshake = async {
        WebSocket::connect(stream, uri, "mqtt", &OPTIONS)
            .await
            .map_err(io_error)
    };
    let advise = |error| {
        with_advice(
            &error,
            "check that this port and path serve MQTT over WebSocket",
        )
    };
    Ok(Stream::WebSocket(Box::new(
        within_timeout(Box::pin(handshake)).await.map_err(advise)?,
    )))
}

pub(crate) async fn accept(stream: Stream) -> io::Result<Stream> {
    let select_subprotocol = |request: &Request, mut response: Response| {
        let offered = request
            .headers()
            .get(SUBPROTOCOL)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        if let Some(name) = offered
            .split(',')
            .map(str::trim)
            .find(|name| name.starts_with("mqtt"))
            .and_then(|name| name.parse().ok())
        {
            response.headers_mut().insert(SUBPROTOCOL, name);
        }
        Ok(response)
    };
    let handshake = async {
        tokio_tungstenite::accept_hdr_async_with_config(
            stream,
            select_subprotocol,
            Some(OPTIONS.config()),
        )
        .await
        .map_err(io_error)
    };
    Ok(Stream::WebSocket(Box::new(WebSocket::new(
        within_timeout(Box::pin(handshake)).await?,
        &OPTIONS,
    ))))
}
