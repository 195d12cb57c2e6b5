//! Groups a history by client: its connections, and the messages it published and received.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use troupemq_mqtt::packet::{Connect, PacketId, Publish};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use crate::cluster::faults::history::{Record, What};
use crate::harness::client::publish;

/// All clients of a history by id.
pub(crate) struct Lives {
    pub clients: BTreeMap<Arc<str>, Life>,
    /// The times of the injected faults.
    pub faults_at_ms: Vec<u64>,
}

/// One client.
#[derive(Default)]
pub(crate) struct Life {
    /// In the order of their CONNECTs.
    pub connections: Vec<Connection>,
    pub published: Vec<Published>,
    pub delivered: Vec<Delivered>,
    pub subscribed: Vec<Subscribed>,
    /// The payload and the stored copy of each message that came without MQTT.
    pub consumed: Vec<(String, String)>,
    /// Indices into `subscribed`, by topic. A client may have thousands of these.
    exact: HashMap<String, Vec<usize>>,
    /// The other indices.
    wildcards: Vec<usize>,
}

impl Life {
    /// The subscriptions that match the topic, including ended ones.
    pub(crate) fn subscriptions_to<'a>(
        &'a self,
        topic: &'a str,
    ) -> impl Iterator<Item = &'a Subscribed> + Clone {
        let indices = self
            .exact
            .get(topic)
            .into_iter()
            .flatten()
            .chain(&self.wildcards);
        indices
            .map(|index| &self.subscribed[*index])
            .filter(move |one| one.matches(topic))
    }

    /// The payloads that the application got, in order, each with its stored copy if that is known.
    pub(crate) fn payloads(&self) -> impl Iterator<Item = (&[u8], Option<&str>)> {
        let delivered = self
            .delivered
            .iter()
            .map(|delivered| (&delivered.message.payload[..], None));
        delivered.chain(
            self.consumed
                .iter()
                .map(|(payload, stored_as)| (payload.as_bytes(), Some(stored_as.as_str()))),
        )
    }

    /// Whether the client's session outlived each of its connections.
    pub(crate) fn keeps_session(&self) -> bool {
        self.connections.iter().all(Connection::lasts)
    }

    fn subscribe(&mut self, subscribed: Subscribed) {
        match subscribed.topic_filter() {
            filter if filter.ends_with('#') => self.wildcards.push(self.subscribed.len()),
            topic => self
                .exact
                .entry(topic.to_owned())
                .or_default()
                .push(self.subscribed.len()),
        }
        self.subscribed.push(subscribed);
    }
}

pub(crate) struct Connection {
    pub connect: Connect,
    pub connect_at_ms: u64,
    pub outcome: Outcome,
    pub outcome_at_ms: u64,
    /// When the client closed the connection or saw it close.
    pub ended_at_ms: Option<u64>,
    /// When the socket was closed, which follows a DISCONNECT.
    pub closed_at_ms: Option<u64>,
    /// The client sent DISCONNECT with this code.
    pub said_goodbye: Option<ReasonCode>,
    /// The packets of the connection, in order.
    pub records: Vec<(u64, Passed)>,
}

pub(crate) enum Passed {
    Sent(Packet),
    Received(Packet),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// CONNACK with success, and its Session Present.
    Accepted(bool),
    Refused,
    /// The CONNECT was sent, and no CONNACK came.
    Unknown,
}

/// One published message, including its retransmissions.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub message: Publish,
    pub first_sent_ms: u64,
    /// The position in the history, which orders the records of one millisecond.
    pub first_record: usize,
    pub sent: usize,
    /// PUBACK or PUBREC with success, which includes 0x10, No Matching Subscribers.
    pub acknowledged: bool,
}

impl Published {
    pub(crate) fn describe(&self, publisher: &str) -> String {
        let Self {
            message,
            first_sent_ms,
            sent,
            acknowledged,
            ..
        } = self;
        let qos = message.qos;
        let topic = &message.topic;
        let payload = String::from_utf8_lossy(&message.payload);
        let acknowledged = if *acknowledged {
            "acknowledged"
        } else {
            "not acknowledged"
        };
        format!(
            "{payload} of {publisher} on {topic} ({qos:?}, sent {sent} times, first at {first_sent_ms} ms, {acknowledged})"
        )
    }
}

/// A message as the application sees it. A QoS 2 retransmission before PUBREL does not count.
#[derive(Debug, Clone)]
pub(crate) struct Delivered {
    pub at_ms: u64,
    pub message: Publish,
    /// A retransmission: the same message and Packet Identifier, with DUP.
    pub again: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Subscribed {
    pub filter: String,
    pub granted: QoS,
    /// The position of the SUBACK in the history.
    pub from_record: usize,
    /// When the session ended or the client unsubscribed.
    pub until_ms: Option<u64>,
    /// The session outlives its connections.
    pub lasts: bool,
}

impl Subscribed {
    /// Name of the group and its filter.
    pub(crate) fn shared(&self) -> Option<(&str, &str)> {
        self.filter.strip_prefix("$share/")?.split_once('/')
    }

    fn topic_filter(&self) -> &str {
        self.shared()
            .map_or(self.filter.as_str(), |(_, filter)| filter)
    }

    pub(crate) fn matches(&self, topic: &str) -> bool {
        let filter = self.topic_filter();
        match filter.strip_suffix("/#") {
            Some(above) => topic
                .strip_prefix(above)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            None => filter == topic || filter == "#" && !topic.starts_with('$'),
        }
    }

    /// Whether the subscription was active when the message was sent, and still is.
    pub(crate) fn covers(&self, published: &Published) -> bool {
        self.from_record < published.first_record
            && self.until_ms.is_none()
            && self.matches(&published.message.topic)
    }
}

impl Connection {
    pub(crate) fn accepted(&self) -> bool {
        matches!(self.outcome, Outcome::Accepted(_))
    }

    /// Whether the session outlives this connection.
    pub(crate) fn lasts(&self) -> bool {
        match self.connect.protocol.is_v5() {
            true => self
                .connect
                .properties
                .session_expiry_interval
                .is_some_and(|seconds| seconds > 0),
            false => !self.connect.clean_start,
        }
    }
}

impl Lives {
    pub(crate) fn of(records: &[Record]) -> Self {
        let mut lives = Self {
            clients: BTreeMap::new(),
            faults_at_ms: Vec::new(),
        };
        let mut builders: BTreeMap<Arc<str>, Builder> = BTreeMap::new();
        for (position, record) in records.iter().enumerate() {
            if let What::Fault(_) = record.what {
                lives.faults_at_ms.push(record.at_ms);
            } else {
                builders
                    .entry(Arc::clone(&record.client))
                    .or_default()
                    .take(position, record);
            }
        }
        lives.clients = builders
            .into_iter()
            .map(|(id, builder)| (id, builder.life))
            .collect();
        lives
    }

    /// Whether a fault was injected within `within_ms` of `at_ms`.
    pub(crate) fn fault_near(&self, at_ms: u64, within_ms: u64) -> bool {
        self.faults_at_ms
            .iter()
            .any(|fault| fault.abs_diff(at_ms) <= within_ms)
    }
}

#[derive(Default)]
struct Builder {
    life: Life,
    /// Number of a connection in the history -> its index here.
    index: HashMap<u32, usize>,
    /// The client's open exchanges as a publisher, each with the index of its message.
    open: HashMap<PacketId, usize>,
    by_payload: HashMap<Vec<u8>, usize>,
    unreleased: HashSet<PacketId>,
    /// The last payload received under each identifier.
    last_under: HashMap<PacketId, Vec<u8>>,
    subscribing: HashMap<PacketId, Vec<(String, QoS)>>,
    /// The most recently accepted connection. Packets on older ones no longer reach the
    /// application.
    current: usize,
    /// The position in the history of the record that is being taken.
    position: usize,
}

impl Builder {
    fn take(&mut self, position: usize, record: &Record) {
        self.position = position;
        match &record.what {
            What::Produced { topic, payload } => {
                self.published(
                    record.at_ms,
                    &publish(topic, payload.as_bytes(), QoS::AtLeastOnce),
                );
            }
            What::Confirmed(payload) => {
                self.life.published[self.by_payload[payload.as_bytes()]].acknowledged = true
            }
            What::Consumed { payload, stored_as } => self
                .life
                .consumed
                .push((payload.clone(), stored_as.clone())),
            _ => self.take_from_connection(record),
        }
    }

    fn take_from_connection(&mut self, record: &Record) {
        let at_ms = record.at_ms;
        if let What::Sent(Packet::Connect(connect)) = &record.what {
            self.index
                .insert(record.connection, self.life.connections.len());
            self.life.connections.push(Connection {
                connect: (**connect).clone(),
                connect_at_ms: at_ms,
                outcome: Outcome::Unknown,
                outcome_at_ms: at_ms,
                ended_at_ms: None,
                closed_at_ms: None,
                said_goodbye: None,
                records: Vec::new(),
            });
            return;
        }
        // A socket that ended before its CONNECT was sent.
        let Some(&index) = self.index.get(&record.connection) else {
            return;
        };
        match &record.what {
            What::Sent(packet) => {
                self.sent(index, at_ms, packet);
                self.life.connections[index]
                    .records
                    .push((at_ms, Passed::Sent(packet.clone())));
            }
            What::Received(packet) => {
                self.received(index, at_ms, packet);
                self.life.connections[index]
                    .records
                    .push((at_ms, Passed::Received(packet.clone())));
            }
            What::Dropped | What::Closed(_) => {
                let connection = &mut self.life.connections[index];
                connection.ended_at_ms.get_or_insert(at_ms);
                connection.closed_at_ms.get_or_insert(at_ms);
            }
            What::Produced { .. } | What::Confirmed(_) | What::Consumed { .. } | What::Fault(_) => {
            }
        }
    }

    fn sent(&mut self, index: usize, at_ms: u64, packet: &Packet) {
        match packet {
            Packet::Publish(publish) => self.published(at_ms, publish),
            Packet::Subscribe(subscribe) => {
                let filters = subscribe
                    .filters
                    .iter()
                    .map(|one| (one.filter.to_string(), one.options.qos))
                    .collect();
                self.subscribing.insert(subscribe.packet_id, filters);
            }
            Packet::Disconnect(disconnect) => {
                let connection = &mut self.life.connections[index];
                connection.said_goodbye = Some(disconnect.reason_code);
                connection.ended_at_ms.get_or_insert(at_ms);
            }
            _ => {}
        }
    }

    fn published(&mut self, at_ms: u64, publish: &Publish) {
        let known = self.by_payload.get(&publish.payload[..]).copied();
        let index = known.unwrap_or_else(|| {
            let index = self.life.published.len();
            self.by_payload.insert(publish.payload.to_vec(), index);
            let message = publish.clone();
            let first_record = self.position;
            self.life.published.push(Published {
                message,
                first_sent_ms: at_ms,
                first_record,
                sent: 0,
                acknowledged: false,
            });
            index
        });
        self.life.published[index].sent += 1;
        if let Some(id) = publish.packet_id {
            self.open.insert(id, index);
        }
    }

    fn received(&mut self, index: usize, at_ms: u64, packet: &Packet) {
        match packet {
            Packet::Connack(connack) => {
                let connection = &mut self.life.connections[index];
                connection.outcome_at_ms = at_ms;
                match connack.reason_code {
                    ReasonCode::Success => {}
                    _ => {
                        connection.outcome = Outcome::Refused;
                        return;
                    }
                }
                connection.outcome = Outcome::Accepted(connack.session_present);
                self.current = index;
                if !connack.session_present {
                    self.unreleased.clear();
                    self.open.clear();
                    let ended = self
                        .life
                        .subscribed
                        .iter_mut()
                        .filter(|one| one.until_ms.is_none());
                    ended.for_each(|one| one.until_ms = Some(at_ms));
                }
            }
            Packet::Puback(ack) | Packet::Pubrec(ack) => {
                // A refused message does not count as acknowledged.
                if let Some(published) = self
                    .open
                    .get(&ack.packet_id)
                    .filter(|_| !ack.reason_code.is_error())
                {
                    self.life.published[*published].acknowledged = true;
                }
            }
            Packet::Suback(suback) => {
                let lasts = self.life.connections[index].lasts();
                let asked = self
                    .subscribing
                    .remove(&suback.packet_id)
                    .unwrap_or_default();
                for ((filter, asked), code) in asked.into_iter().zip(&suback.reason_codes) {
                    if code.is_error() {
                        continue;
                    }
                    let granted = match code {
                        ReasonCode::Success => QoS::AtMostOnce,
                        ReasonCode::GrantedQoS1 => QoS::AtLeastOnce,
                        _ => asked,
                    };
                    self.life.subscribe(Subscribed {
                        filter,
                        granted,
                        from_record: self.position,
                        until_ms: None,
                        lasts,
                    });
                }
            }
            Packet::Publish(_) | Packet::Pubrel(_) if index < self.current => {}
            Packet::Publish(publish) => {
                let first = publish.qos != QoS::ExactlyOnce
                    || publish
                        .packet_id
                        .is_none_or(|id| self.unreleased.insert(id));
                if first {
                    let known = publish
                        .packet_id
                        .and_then(|id| self.last_under.insert(id, publish.payload.to_vec()));
                    let again =
                        publish.dup && known.is_some_and(|payload| payload == publish.payload);
                    self.life.delivered.push(Delivered {
                        at_ms,
                        message: (**publish).clone(),
                        again,
                    });
                }
            }
            Packet::Pubrel(ack) => _ = self.unreleased.remove(&ack.packet_id),
            _ => {}
        }
    }
}
