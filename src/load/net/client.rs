//! A simple MQTT client, used to connect and subscribe before a run and to disconnect after it.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::timeout;
use troupemq_dial::{DialError, Peer, Stream, dial};

use super::inbox::Inbox;
use super::target::{Server, Target};
use super::websocket;
use crate::failure::Failure;
use crate::mqtt::packet::{
    Connack, Connect, ConnectProperties, Disconnect, DisconnectProperties, Publish,
    PublishProperties, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
};
use crate::mqtt::{Packet, ProtocolVersion, QoS, ReasonCode, UserProperties, codec};

/// Time limit for a SUBACK.
const SUBACK_WITHIN: Duration = Duration::from_secs(20);
const PORTS: &str =
    "; each local address has about 28,000 ports per server, so add addresses with --source";
/// Time allowed for the server to close the connection after a DISCONNECT.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

/// The session options of a CONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub clean_start: bool,
    /// Session Expiry Interval in seconds. MQTT 3 only distinguishes zero from non-zero.
    pub expiry_s: u32,
    pub receive_maximum: Option<u16>,
}

impl Session {
    /// A session that ends with its connection.
    pub const CLEAN: Self = Self {
        clean_start: true,
        expiry_s: 0,
        receive_maximum: None,
    };

    /// A persistent session that expires `expiry_s` seconds after its connection ends.
    pub fn kept(expiry_s: u32) -> Self {
        Self {
            clean_start: false,
            expiry_s,
            receive_maximum: None,
        }
    }
}

/// A connection the server has accepted.
pub struct Client {
    pub stream: Stream,
    pub inbox: Inbox,
    pub version: ProtocolVersion,
    /// The Session Present flag of the CONNACK.
    pub session_present: bool,
    /// The server's Receive Maximum.
    pub receive_maximum: u16,
}

impl Client {
    /// Connects and waits for the CONNACK, within the target's connect timeout. `number` selects
    /// the server and the source address.
    ///
    /// # Errors
    /// `Unreachable`, `Refused`, `Timeout`, or a connection error.
    pub async fn open(
        target: &Target,
        number: usize,
        id: &str,
        session: &Session,
    ) -> Result<Self, Failure> {
        Self::open_within(
            target.connect_timeout,
            target,
            number,
            connect_packet(target, id, session),
        )
        .await
    }

    pub(crate) async fn open_within(
        within: Duration,
        target: &Target,
        number: usize,
        connect: Box<Connect>,
    ) -> Result<Self, Failure> {
        let opened = timeout(within, Self::opened(target, number, connect)).await;
        opened.map_err(|_| Failure::Timeout {
            what: "CONNACK",
            ms: within.as_millis(),
        })?
    }

    async fn opened(
        target: &Target,
        number: usize,
        connect: Box<Connect>,
    ) -> Result<Self, Failure> {
        let server = target
            .server(number)
            .ok_or_else(|| Failure::Plan("no server given".into()))?;
        let stream = open_stream(target, server, number).await?;
        let mut client = Self {
            stream,
            inbox: Inbox::for_handshake(),
            version: target.version,
            session_present: false,
            receive_maximum: u16::MAX,
        };
        client.send(&Packet::Connect(connect)).await?;
        client.inbox.fill(&mut client.stream).await?;
        if let Some(failure) = Failure::of_other_protocol(server.address, client.inbox.unread()) {
            return Err(failure);
        }
        match client.next_packet().await? {
            Packet::Connack(connack) => client.accept_connack(&connack, server.address)?,
            other => return Err(unexpected("CONNACK", &other)),
        }
        Ok(client)
    }

    /// Subscribes to one filter, without its retained messages, and waits for the SUBACK.
    pub async fn subscribe(&mut self, filter: &str, qos: QoS) -> Result<(), Failure> {
        self.subscribe_as(filter, qos, &format!("the subscription to {filter}"), false)
            .await
    }

    /// Like [`Self::subscribe`], but discards the messages that a resumed session gets before the
    /// SUBACK. A refusal does not name the filter, so that the refusals of many clients have one
    /// reason.
    pub(crate) async fn subscribe_discarding(
        &mut self,
        filter: &str,
        qos: QoS,
    ) -> Result<(), Failure> {
        self.subscribe_as(filter, qos, "the subscription", true)
            .await
    }

    async fn subscribe_as(
        &mut self,
        filter: &str,
        qos: QoS,
        name: &str,
        discards: bool,
    ) -> Result<(), Failure> {
        let answered = timeout(SUBACK_WITHIN, async {
            self.send_subscribe(filter, qos, RetainHandling::DoNotSend)
                .await?;
            loop {
                match self.next_packet().await? {
                    Packet::Suback(suback) => return Ok(suback),
                    Packet::Publish(_) if discards => {}
                    other => return Err(unexpected("SUBACK", &other)),
                }
            }
        });
        let suback = answered.await.map_err(|_| no_suback())??;
        match suback.reason_codes.iter().find(|code| code.is_error()) {
            None => Ok(()),
            Some(code) => Err(Failure::Protocol(format!(
                "{name} was refused: {}",
                code.name()
            ))),
        }
    }

    /// Sends a SUBSCRIBE without waiting for the SUBACK.
    pub(crate) async fn send_subscribe(
        &mut self,
        filter: &str,
        qos: QoS,
        retain_handling: RetainHandling,
    ) -> Result<(), Failure> {
        self.send(&subscribe_packet(filter, qos, retain_handling))
            .await
    }

    /// Sends a QoS 1 PUBLISH without waiting for the PUBACK.
    pub async fn publish(
        &mut self,
        topic: &str,
        packet_id: NonZeroU16,
        payload: &[u8],
    ) -> Result<(), Failure> {
        self.send(&publish(topic, QoS::AtLeastOnce, packet_id, payload))
            .await
    }

    /// Returns the next message's payload and sends a PUBACK if it needs one. Skips other packets.
    pub async fn message(&mut self) -> Result<Bytes, Failure> {
        loop {
            if let Packet::Publish(publish) = self.next_packet().await? {
                if let Some(id) = publish.packet_id {
                    self.acknowledge(id).await?;
                }
                return Ok(publish.payload);
            }
        }
    }

    /// Sends a PUBACK.
    pub async fn acknowledge(&mut self, packet_id: NonZeroU16) -> Result<(), Failure> {
        let [high, low] = packet_id.get().to_be_bytes();
        Ok(self.stream.write_all(&[0x40, 2, high, low]).await?)
    }

    /// Sends DISCONNECT and waits for the server to close, which shows that it has read everything.
    pub async fn disconnect(self) -> Result<(), Failure> {
        self.disconnect_with(None).await
    }

    /// Sends DISCONNECT. In MQTT 5, `expiry_s` replaces the Session Expiry Interval.
    pub(crate) async fn disconnect_with(mut self, expiry_s: Option<u32>) -> Result<(), Failure> {
        let properties = DisconnectProperties {
            session_expiry_interval: expiry_s.filter(|_| self.version.is_v5()),
            ..Default::default()
        };
        let disconnect = Packet::Disconnect(Box::new(Disconnect {
            reason_code: ReasonCode::Success,
            properties,
        }));
        let disconnected = timeout(CLOSE_WITHIN, async {
            self.send(&disconnect).await?;
            while self.next_packet().await.is_ok() {}
            Ok(())
        });
        // It is not an error if the server waits for the client to close.
        disconnected.await.unwrap_or(Ok(()))
    }

    /// Whether TLS resumed an earlier session.
    pub(crate) fn is_resumed(&self) -> bool {
        self.stream.is_resumed()
    }

    pub async fn send(&mut self, packet: &Packet) -> Result<(), Failure> {
        self.stream.write_all(&encode(packet, self.version)).await?;
        Ok(())
    }

    pub async fn next_packet(&mut self) -> Result<Packet, Failure> {
        loop {
            if let Some((frame, bytes)) = self.inbox.take()? {
                let packet =
                    codec::decode(frame, Bytes::copy_from_slice(bytes), Some(self.version))?;
                if let Packet::Disconnect(disconnect) = packet {
                    return Err(Failure::Closed(Some(
                        disconnect.reason_code.name().to_owned(),
                    )));
                }
                return Ok(packet);
            }
            self.inbox.fill(&mut self.stream).await?;
        }
    }

    fn accept_connack(&mut self, connack: &Connack, address: SocketAddr) -> Result<(), Failure> {
        if connack.reason_code != ReasonCode::Success {
            let reason = connack
                .properties
                .reason_string
                .as_ref()
                .map_or(String::new(), |reason| format!(" ({reason})"));
            return Err(Failure::Refused {
                address: address.to_string(),
                code: connack.reason_code,
                reason,
            });
        }
        self.session_present = connack.session_present;
        self.receive_maximum = connack.properties.receive_maximum.unwrap_or(u16::MAX);
        Ok(())
    }
}

/// Connects, with the TLS and WebSocket handshakes that the target requires.
async fn open_stream(target: &Target, server: &Server, number: usize) -> Result<Stream, Failure> {
    let tls = target
        .tls
        .as_ref()
        .map(|tls| tls.for_server(number, &server.host))
        .transpose()?;
    // Close with a reset, so that no local port is still in TIME_WAIT during the next run.
    let peer = Peer::Address {
        address: server.address,
        source: target.source(number),
        resets: true,
    };
    let stream = dial(peer, tls).await.map_err(|error| {
        let reason = match error {
            DialError::Local(what, error) => return Failure::local(what)(error),
            DialError::Connect(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                format!("{error}{PORTS}")
            }
            DialError::Connect(error) => error.to_string(),
            // A listener without TLS closes the connection when it reads the first record.
            DialError::Tls(error)
                if matches!(
                    error.kind(),
                    ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
                ) =>
            {
                format!("TLS handshake: {error}; if this port has no TLS, remove --tls")
            }
            DialError::Tls(error) => format!("TLS handshake: {error}"),
        };
        Failure::Unreachable {
            address: server.address.to_string(),
            reason,
        }
    })?;
    let Some(path) = &target.websocket else {
        return Ok(stream);
    };
    let host = if server.host.contains(':') {
        format!("[{}]", server.host)
    } else {
        server.host.clone()
    };
    let authority = format!("{host}:{}", server.address.port());
    Ok(Stream::WebSocket(Box::new(
        Box::pin(websocket::upgrade(stream, &authority, path)).await?,
    )))
}

pub(crate) fn connect_packet(target: &Target, id: &str, session: &Session) -> Box<Connect> {
    let kept = session.expiry_s > 0;
    Box::new(Connect {
        protocol: target.version,
        clean_start: if target.version.is_v5() {
            session.clean_start
        } else {
            !kept
        },
        keep_alive: target.keep_alive,
        client_id: id.into(),
        will: None,
        username: target.username.as_deref().map(Into::into),
        password: target
            .password
            .as_ref()
            .map(|password| Bytes::copy_from_slice(password.as_bytes())),
        properties: ConnectProperties {
            session_expiry_interval: kept.then_some(session.expiry_s),
            receive_maximum: session.receive_maximum,
            ..ConnectProperties::default()
        },
    })
}

pub(crate) fn subscribe_packet(filter: &str, qos: QoS, retain_handling: RetainHandling) -> Packet {
    let options = SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling,
    };
    Packet::Subscribe(Box::new(Subscribe {
        packet_id: NonZeroU16::MIN,
        subscription_identifier: None,
        user_properties: UserProperties::new(),
        filters: vec![SubscriptionRequest {
            filter: filter.into(),
            options,
        }],
    }))
}

/// Builds a PUBLISH without properties.
pub fn publish(topic: &str, qos: QoS, packet_id: NonZeroU16, payload: &[u8]) -> Packet {
    Packet::Publish(Box::new(Publish {
        dup: false,
        qos,
        retain: false,
        topic: topic.into(),
        packet_id: (qos != QoS::AtMostOnce).then_some(packet_id),
        properties: PublishProperties::default(),
        payload: Bytes::copy_from_slice(payload),
    }))
}

pub fn encode(packet: &Packet, version: ProtocolVersion) -> BytesMut {
    let mut out = BytesMut::new();
    codec::encode(packet, version, &mut out);
    out
}

fn no_suback() -> Failure {
    Failure::Timeout {
        what: "SUBACK",
        ms: SUBACK_WITHIN.as_millis(),
    }
}

fn unexpected(expected: &str, packet: &Packet) -> Failure {
    let text = format!("{packet:?}");
    Failure::Protocol(format!(
        "expected {expected}, got {}",
        text.chars().take(200).collect::<String>()
    ))
}
