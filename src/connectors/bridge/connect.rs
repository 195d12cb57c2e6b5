//! Opens the connection to the remote broker: TCP, TLS, WebSocket, CONNECT and CONNACK.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use troupemq_dial::websocket::{Options, Uri, WebSocket};
use troupemq_dial::{Peer, Stream, Tls, dial};
use troupemq_mqtt::packet::{Connack, Connect, ConnectProperties, Will, WillProperties};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode, codec};

use super::forwarding::Forwarding;
use super::settings::Remote;

/// The time limit for one address, from the name lookup to CONNACK.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNACK_BYTES_MAX: usize = 256 * 1024;
const WEBSOCKET: Options = Options {
    read_buffer_bytes: 128 * 1024,
    message_bytes_max: 64 * 1024 * 1024,
    frame_bytes_max: 64 * 1024,
    skips_text: true,
};
/// The Receive Maximum that the bridge announces.
const RECEIVE_MAXIMUM: u16 = 1_000;
/// In the protocol level, this bit tells Mosquitto and others that the client is a bridge.
const BRIDGE_BIT: u8 = 0x80;

/// A connection that the remote broker has accepted.
pub(super) struct Connected {
    pub stream: Stream,
    /// The bytes that followed CONNACK.
    pub input: BytesMut,
    pub connack: Box<Connack>,
    /// `host:port`, for messages.
    pub address: String,
}

enum ConnectFailure {
    /// The broker may not know the bridge bit.
    Protocol(String),
    Other(String),
}

/// Tries the addresses in order. The error names each address with its failure. `unanswered`
/// counts the CONNECT packets without a CONNACK, each of which may have created a session.
pub(super) async fn connect(
    forwarding: &Forwarding,
    unanswered: &AtomicU32,
) -> Result<Connected, String> {
    let remote = &forwarding.bridge.remote;
    let tls = tls_connector(remote).await?;
    let mut failures = Vec::new();
    for (host, port) in &remote.addresses {
        let address = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let attempt = |as_bridge| {
            let address = &address;
            let tls = tls.as_ref();
            Box::pin(tokio::time::timeout(TIMEOUT, async move {
                let stream = open(remote, host, *port, address, tls)
                    .await
                    .map_err(ConnectFailure::Other)?;
                log_in(stream, forwarding, address, as_bridge, unanswered).await
            }))
        };
        let as_bridge = remote.try_private && !remote.version.is_v5();
        let mut result = attempt(as_bridge).await;
        if as_bridge && matches!(result, Ok(Err(ConnectFailure::Protocol(_)))) {
            result = attempt(false).await;
        }
        match result {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(ConnectFailure::Protocol(reason) | ConnectFailure::Other(reason))) => {
                failures.push(format!("{address}: {reason}"))
            }
            Err(_) => failures.push(format!(
                "{address}: no answer within {} s",
                TIMEOUT.as_secs()
            )),
        }
    }
    Err(failures.join("; "))
}

/// The stores are read for each connection, so a renewed certificate needs no reload.
async fn tls_connector(remote: &Remote) -> Result<Option<TlsConnector>, String> {
    let Some(tls) = remote.tls.clone() else {
        return Ok(None);
    };
    let loaded = tokio::task::spawn_blocking(move || tls.load()?.rustls_config()).await;
    let mut config = loaded
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())?;
    config.alpn_protocols = remote
        .alpn
        .iter()
        .map(|name| name.as_bytes().to_vec())
        .collect();
    Ok(Some(Arc::new(config).into()))
}

async fn open(
    remote: &Remote,
    host: &str,
    port: u16,
    address: &str,
    tls: Option<&TlsConnector>,
) -> Result<Stream, String> {
    let for_host = |connector: &TlsConnector| {
        ServerName::try_from(host.to_owned()).map(|name| Tls {
            connector: connector.clone(),
            name,
        })
    };
    let handshake = tls
        .map(for_host)
        .transpose()
        .map_err(|error| error.to_string())?;
    let stream = dial(Peer::Host(host, port), handshake)
        .await
        .map_err(|error| error.to_string())?;
    let Some((path, subprotocol)) = &remote.websocket else {
        return Ok(stream);
    };
    let url = format!(
        "{}://{address}{path}",
        if tls.is_some() { "wss" } else { "ws" }
    );
    let uri: Uri = url
        .parse()
        .map_err(|_| "<server-path> is not valid in a URL")?;
    let socket = WebSocket::connect(stream, uri, subprotocol, &WEBSOCKET).await;
    Ok(Stream::WebSocket(Box::new(socket.map_err(|error| {
        format!("the WebSocket handshake failed: {error}")
    })?)))
}

async fn log_in(
    mut stream: Stream,
    forwarding: &Forwarding,
    address: &str,
    as_bridge: bool,
    unanswered: &AtomicU32,
) -> Result<Connected, ConnectFailure> {
    let version = forwarding.bridge.remote.version;
    let closed = |error: io::Error| {
        ConnectFailure::Protocol(format!(
            "closed before CONNACK ({error}); check the port, TLS and the MQTT version"
        ))
    };
    unanswered.fetch_add(1, Ordering::Relaxed);
    stream
        .write_all(&connect_packet(forwarding, as_bridge))
        .await
        .map_err(closed)?;
    let mut input = BytesMut::new();
    let connack = loop {
        let decode = |(frame, bytes)| codec::decode(frame, bytes, Some(version));
        match next_frame(&mut input, CONNACK_BYTES_MAX)
            .and_then(|next| next.map(decode).transpose())
        {
            Ok(Some(Packet::Connack(connack))) => break connack,
            Ok(None) => {}
            Ok(Some(_)) | Err(_) => {
                return Err(ConnectFailure::Protocol(
                    "the answer is not a CONNACK of this MQTT version; check the port, TLS and <version>".to_owned(),
                ));
            }
        }
        if stream.read_buf(&mut input).await.map_err(closed)? == 0 {
            return Err(closed(io::ErrorKind::UnexpectedEof.into()));
        }
    };
    unanswered.fetch_sub(1, Ordering::Relaxed);
    let refused = |advice: &str| {
        format!(
            "the broker refused the connection: {}{advice}",
            connack.reason_code.name()
        )
    };
    match connack.reason_code {
        ReasonCode::UnsupportedProtocolVersion => {
            Err(ConnectFailure::Protocol(refused("; change <version>")))
        }
        ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized => Err(
            ConnectFailure::Other(refused("; check the user name and password")),
        ),
        code if code.is_error() => Err(ConnectFailure::Other(refused(""))),
        _ => Ok(Connected {
            stream,
            input,
            connack,
            address: address.to_owned(),
        }),
    }
}

fn connect_packet(forwarding: &Forwarding, as_bridge: bool) -> BytesMut {
    let bridge = &forwarding.bridge;
    let remote = &forwarding.bridge.remote;
    let client_id = remote
        .client_id
        .clone()
        .unwrap_or_else(|| format!("{}-{:08x}", bridge.name, forwarding.identity >> 32));
    let will = bridge.notification_topic.as_deref().map(|topic| Will {
        topic: topic.into(),
        payload: Bytes::from_static(b"0"),
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: WillProperties::default(),
    });
    let connect = Connect {
        protocol: remote.version,
        clean_start: remote.clean_start,
        keep_alive: remote.keep_alive_s,
        client_id: client_id.into(),
        will,
        username: remote.username.as_deref().map(Into::into),
        password: remote
            .password
            .as_ref()
            .map(|password| Bytes::copy_from_slice(password.expose().as_bytes())),
        properties: ConnectProperties {
            session_expiry_interval: Some(remote.session_expiry_s),
            receive_maximum: Some(RECEIVE_MAXIMUM),
            ..ConnectProperties::default()
        },
    };
    let mut packet = BytesMut::new();
    codec::encode(
        &Packet::Connect(Box::new(connect)),
        remote.version,
        &mut packet,
    );
    // The level follows the protocol name and its two length bytes.
    let name_len = if remote.version == ProtocolVersion::V3_1 {
        "MQIsdp"
    } else {
        "MQTT"
    }
    .len();
    if let Ok(Some(frame)) = codec::frame(&packet, codec::MAX_PACKET_SIZE)
        && let Some(level) = packet
            .get_mut(frame.header_len + 2 + name_len)
            .filter(|_| as_bridge)
    {
        *level |= BRIDGE_BIT;
    }
    packet
}

/// Takes the first packet from `input`, if it is complete.
pub(super) fn next_frame(
    input: &mut BytesMut,
    max_bytes: usize,
) -> Result<Option<(codec::Frame, Bytes)>, codec::DecodeError> {
    let Some(frame) =
        codec::frame(input, max_bytes)?.filter(|frame| frame.total_len() <= input.len())
    else {
        return Ok(None);
    };
    // A copy, so that a small stored message does not keep the whole read buffer alive.
    let packet = Bytes::copy_from_slice(&input.split_to(frame.total_len()));
    Ok(Some((frame, packet)))
}
