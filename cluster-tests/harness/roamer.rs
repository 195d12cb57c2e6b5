//! A client with a persistent session that moves to another node whenever it loses its connection.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use troupemq_mqtt::QoS;
use troupemq_mqtt::packet::{PacketId, Publish};

use super::client::{Client, Gone, Options, Session};

/// Timeout for resuming a session after a node is lost, on a busy machine.
const CONNECT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Roamer {
    addresses: Vec<SocketAddr>,
    options: Options,
    next: usize,
    client: Option<Client>,
    session: Session,
    /// The QoS 1 messages received, each with the connection it last arrived on. They may be
    /// redelivered with DUP.
    received: HashMap<(PacketId, Bytes), u64>,
    pub connects: u64,
    /// The number of legal QoS 1 redeliveries after a lost connection.
    pub redelivered: u64,
    /// Illegal redeliveries: on the same connection, or without DUP [MQTT-3.3.1-1].
    pub wrongly_redelivered: Vec<String>,
}

impl Roamer {
    /// Connects first to the node `start`.
    pub(crate) async fn connect(
        addresses: Vec<SocketAddr>,
        start: usize,
        options: Options,
    ) -> Self {
        let mut roamer = Self {
            addresses,
            options,
            next: start,
            client: None,
            session: Session::default(),
            received: HashMap::new(),
            connects: 0,
            redelivered: 0,
            wrongly_redelivered: Vec::new(),
        };
        roamer.client().await;
        roamer
    }

    /// Returns the client, reconnecting if necessary. The broker must still have the session.
    pub(crate) async fn client(&mut self) -> &mut Client {
        let deadline = Instant::now() + CONNECT;
        while self.client.is_none() {
            let address = self.addresses[self.next % self.addresses.len()];
            match Client::try_resume(address, &self.options, std::mem::take(&mut self.session))
                .await
            {
                Ok(client) => {
                    self.connects += 1;
                    assert!(
                        self.connects == 1 || client.session_present(),
                        "the session of {} is gone",
                        self.options.client_id()
                    );
                    self.client = Some(client);
                }
                Err((error, session)) => {
                    self.session = session;
                    self.next += 1;
                    let id = self.options.client_id();
                    assert!(
                        Instant::now() < deadline,
                        "{id} finds no node within {CONNECT:?}: {error:?}"
                    );
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        self.client.as_mut().expect("connected just now")
    }

    /// Marks the connection as lost, so that the next call connects to the next node.
    pub(crate) fn lost(&mut self) {
        if let Some(client) = self.client.take() {
            self.session = client.into_session();
        }
        self.next += 1;
    }

    /// The next Application Message, or `None` on timeout. QoS 1 redeliveries are recognised by
    /// Packet Identifier and content, and skipped.
    pub(crate) async fn message(&mut self, within: Duration) -> Option<Publish> {
        let deadline = Instant::now() + within;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.client().await.try_message(left).await {
                Ok(message) => {
                    let Some(id) = message
                        .packet_id
                        .filter(|_| message.qos == QoS::AtLeastOnce)
                    else {
                        return Some(message);
                    };
                    let Some(earlier) = self
                        .received
                        .insert((id, message.payload.clone()), self.connects)
                    else {
                        return Some(message);
                    };
                    if !message.dup || earlier == self.connects {
                        let what = format!(
                            "first on connection {earlier}, again on {}: {message:?}",
                            self.connects
                        );
                        self.wrongly_redelivered.push(what);
                    }
                    self.redelivered += 1;
                }
                Err(Gone::Timeout) => return None,
                Err(Gone::Closed(_)) => self.lost(),
            }
            if self
                .client
                .as_ref()
                .is_some_and(|client| client.disconnect.is_some())
            {
                self.lost();
            }
        }
    }
}
