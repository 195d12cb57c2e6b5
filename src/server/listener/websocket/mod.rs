//! MQTT over WebSocket (MQTT 5 section 6). tungstenite handles the upgrade, and `transport` the
//! frames. Packet boundaries need not match frame boundaries.

pub mod forwarded;
mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod transport;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::http::{
    HeaderValue, StatusCode,
    header::{HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL, USER_AGENT},
};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::{accept_hdr_async_with_config, tungstenite};

use crate::cluster::linger;
use crate::config::settings::ListenerSettings;
use crate::telemetry::RateLimited;

static FOREIGN_ORIGIN: RateLimited = RateLimited::new(Duration::from_secs(10));
/// Characters of a refused origin that the log repeats.
const ORIGIN_LEN_MAX: usize = 100;

/// The path and subprotocols that a WebSocket listener accepts.
#[derive(Debug)]
pub(crate) struct Endpoint {
    /// Matched exactly. `*` matches any path.
    pub path: String,
    pub subprotocols: Vec<String>,
}

/// Performs the upgrade and returns the stream. No byte after the request has been read. If the peer
/// is a trusted proxy, also returns the client's address from `X-Forwarded-For`.
///
/// # Errors
/// A socket error, or `InvalidData` if the request was refused.
pub(super) async fn upgrade<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    endpoint: &Endpoint,
    settings: &ListenerSettings,
    is_from_proxy: bool,
) -> io::Result<(S, Option<SocketAddr>)> {
    let mut client = None;
    // The library's WebSocket is dropped after the handshake, so it needs no buffers.
    let config = WebSocketConfig::default()
        .read_buffer_size(0)
        .write_buffer_size(0);
    let check = |request: &Request, response: Response| {
        if is_from_proxy {
            client = forwarded::client(request.headers(), &settings.trusted_proxies);
        }
        let mut origins = request
            .headers()
            .get_all(ORIGIN)
            .iter()
            .map(|value| String::from_utf8_lossy(value.as_bytes()));
        let [host, user_agent] = [HOST, USER_AGENT].map(|name| {
            let value = request.headers().get(name);
            String::from_utf8_lossy(value.map(HeaderValue::as_bytes).unwrap_or_default())
        });
        if let Some(origin) =
            origins.find(|origin| !settings.allowed_origins.allows(origin, &host, &user_agent))
        {
            return Err(refuse_origin(&origin));
        }
        answer(request, response, endpoint)
    };
    match accept_hdr_async_with_config(&mut stream, check, Some(config))
        .await
        .map(drop)
    {
        Ok(()) => Ok((stream, client)),
        Err(tungstenite::Error::Io(error)) => Err(error),
        Err(error) => {
            // The library sends a response only for requests that `check` refuses.
            if !matches!(error, tungstenite::Error::Http(_)) {
                let _ = refuse(&mut stream, &error).await;
            }
            Err(io::Error::new(io::ErrorKind::InvalidData, error))
        }
    }
}

/// Responds to an invalid opening handshake (RFC 6455 4.2.1) or an unsupported version (4.4). It
/// then drains input, because closing with unread bytes would reset the connection and lose the
/// response.
async fn refuse<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    error: &tungstenite::Error,
) -> io::Result<()> {
    use tungstenite::error::ProtocolError::{
        MissingSecWebSocketVersionHeader, MissingUpgradeWebSocketHeader,
    };
    let status = match error {
        tungstenite::Error::Protocol(
            MissingSecWebSocketVersionHeader | MissingUpgradeWebSocketHeader,
        ) => "426 Upgrade Required",
        _ => "400 Bad Request",
    };
    let text = format!("{error}\n");
    let answer = format!(
        "HTTP/1.1 {status}\r\nUpgrade: websocket\r\nConnection: close\r\nSec-WebSocket-Version: 13\r\nContent-Type: text/plain\r\n\
         Content-Length: {}\r\n\r\n{text}",
        text.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    let rest = async {
        tokio::io::copy(&mut stream.take(linger::BYTES_MAX), &mut tokio::io::sink()).await
    };
    let _ = actix_rt::time::timeout(linger::TIME_MAX, rest).await;
    Ok(())
}

/// Checks the path and subprotocols, and names the chosen subprotocol [MQTT-6.0.0-4].
fn answer(
    request: &Request,
    mut response: Response,
    endpoint: &Endpoint,
) -> Result<Response, ErrorResponse> {
    if endpoint.path != "*" && request.uri().path() != endpoint.path {
        return Err(refusal(
            StatusCode::NOT_FOUND,
            format!("MQTT is served on {}\n", endpoint.path),
        ));
    }
    let offered: Vec<&str> = request
        .headers()
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(',').map(str::trim))
        .filter(|name| !name.is_empty())
        .collect();
    if offered.is_empty() {
        return Ok(response); // Old clients send no subprotocol.
    }
    let chosen = offered
        .iter()
        .find(|name| endpoint.subprotocols.iter().any(|known| known == *name));
    match chosen.and_then(|name| HeaderValue::from_str(name).ok()) {
        Some(value) => {
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, value);
            Ok(response)
        }
        None => {
            let text = format!(
                "sub-protocols served: {}\n",
                endpoint.subprotocols.join(", ")
            );
            Err(refusal(StatusCode::BAD_REQUEST, text))
        }
    }
}

/// RFC 6455 10.2. A browser does not show the response, so the refusal is also logged.
fn refuse_origin(origin: &str) -> ErrorResponse {
    let origin: String = origin.chars().take(ORIGIN_LEN_MAX).collect();
    crate::warn_limited!(
        FOREIGN_ORIGIN,
        origin,
        "refused a WebSocket connection; to allow its origin, add it to <allowed-origins>"
    );
    refusal(
        StatusCode::FORBIDDEN,
        "the origin is not in the listener's <allowed-origins>\n".to_owned(),
    )
}

fn refusal(status: StatusCode, text: String) -> ErrorResponse {
    let mut response = ErrorResponse::new(Some(text));
    *response.status_mut() = status;
    response
}
