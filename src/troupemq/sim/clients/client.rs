//! A simulated MQTT client. It exchanges real packets, keeps the client's session state, and
//! reports what it receives to the oracle.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU16;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::mqtt::packet::{
    Connect, ConnectProperties, Disconnect, Packet, Publish, PublishAck, PublishProperties,
    RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest, Will, WillProperties,
};
use crate::mqtt::{ProtocolVersion, QoS, ReasonCode, codec};

use crate::sim::clients::payload;
use crate::sim::clients::workload::{Profile, Role, STATUS_PREFIX, probe_topic, race_topic};
use crate::sim::machine::pipe::Pipe;
use crate::sim::oracle::{Ending, Oracle, Published, Request};

pub(crate) const VERSION: ProtocolVersion = ProtocolVersion::V5;
/// After this long without a response, a client tries another node.
const RESPONSE_TIMEOUT_MS: u64 = 20_000;
/// Without a fault, only backpressure delays an acknowledgement for this long.
const HELD_MS: u64 = 500;
/// Session Expiry Interval of persistent sessions, seconds.
const EXPIRY_S: u32 = 7_200;

/// A QoS 1 or 2 message whose exchange is not complete.
struct Outgoing {
    message: usize,
    packet_id: u16,
    sent: bool,
    /// Whether the PUBREC has arrived.
    received: bool,
    sent_ms: u64,
}

pub(crate) struct SimClient {
    pub index: usize,
    pub profile: Profile,
    pub connection: Option<Connection>,
    /// Connections that the client abandoned for a takeover and that the node has not yet closed.
    pub left_open: Vec<(usize, Rc<RefCell<Pipe>>)>,
    pub next_connect_ms: u64,
    outgoing: VecDeque<Outgoing>,
    next_packet_id: u16,
    pub next_message_ms: u64,
    /// QoS 2 messages received and not released.
    incoming: BTreeSet<u16>,
    /// The broker has confirmed the subscriptions of the session.
    pub subscribed: bool,
    /// Whether it has stopped creating messages.
    pub quiet: bool,
    /// The number of its connections that were accepted.
    accepted: usize,
    /// The number of probe topics that it has published to.
    probes: usize,
    /// The number of files that it has uploaded.
    files: usize,
}

pub(crate) struct Connection {
    pub node: usize,
    pipe: Rc<RefCell<Pipe>>,
    read: BytesMut,
    pub online: bool,
    /// When it last read anything, or was not waiting for a response.
    waits_since_ms: u64,
    acks: VecDeque<(u64, Packet)>,
    subscribe_sent: bool,
    /// When it sent the SUBSCRIBE that has no SUBACK yet.
    subscribing_ms: Option<u64>,
    will: Option<usize>,
    /// When its role ends the connection.
    pub leave_ms: Option<u64>,
    /// When to abandon the connection without a DISCONNECT and reconnect immediately.
    pub abandon_ms: Option<u64>,
}

impl Connection {
    fn send(&self, packet: &Packet) {
        let mut bytes = BytesMut::new();
        codec::encode(packet, VERSION, &mut bytes);
        self.pipe.borrow_mut().send(&bytes);
    }

    /// Sends a message. The packet identifier of a QoS 0 message is 0.
    fn publish(&self, message: usize, packet_id: u16, now_ms: u64, oracle: &mut Oracle) {
        let published = oracle.message_sent(message, now_ms);
        self.send(&Packet::Publish(Box::new(Publish {
            dup: published.sends > 1,
            qos: published.qos,
            retain: published.retain,
            topic: oracle.profiles[published.publisher]
                .own_topic(&published.topic)
                .into(),
            packet_id: NonZeroU16::new(packet_id),
            properties: PublishProperties {
                message_expiry_interval: published.expiry_s,
                ..PublishProperties::default()
            },
            payload: if published.is_deletion {
                Bytes::new()
            } else {
                payload::encode(message, published.padding_bytes)
            },
        })));
    }
}

impl SimClient {
    pub(crate) fn new(index: usize, profile: Profile) -> Self {
        Self {
            index,
            profile,
            connection: None,
            left_open: Vec::new(),
            next_connect_ms: u64::MAX,
            outgoing: VecDeque::new(),
            next_packet_id: 0,
            next_message_ms: 0,
            incoming: BTreeSet::new(),
            subscribed: false,
            quiet: false,
            accepted: 0,
            probes: 0,
            files: 0,
        }
    }

    pub(crate) fn is_online(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|connection| connection.online)
    }

    pub(crate) fn is_publisher(&self) -> bool {
        !self.profile.topics.is_empty()
    }

    pub(crate) fn connects_once(&self) -> bool {
        matches!(self.profile.role, Role::OneShot | Role::Guest)
    }

    /// Whether its only connection has ended.
    pub(crate) fn is_gone(&self) -> bool {
        self.connects_once() && self.accepted > 0 && self.connection.is_none()
    }

    /// The node that it is connected to.
    pub(crate) fn node(&self) -> Option<usize> {
        self.connection
            .as_ref()
            .filter(|connection| connection.online)
            .map(|connection| connection.node)
    }

    /// The SUBSCRIBE or PUBLISH of this connection that has waited longest for its response.
    pub(crate) fn oldest_request(&self) -> Option<Request> {
        let subscribe = self
            .connection
            .as_ref()?
            .subscribing_ms
            .map(|sent_ms| Request {
                packet: "SUBSCRIBE",
                sent_ms,
            });
        let unanswered = self
            .outgoing
            .iter()
            .filter(|out| !out.received && out.sent_ms != 0);
        let publishes = unanswered.map(|out| Request {
            packet: "PUBLISH",
            sent_ms: out.sent_ms,
        });
        publishes
            .chain(subscribe)
            .min_by_key(|request| request.sent_ms)
    }

    /// Whether it is gone, or online without an unfinished exchange.
    pub(crate) fn is_at_rest(&self) -> bool {
        if self.is_gone() {
            return true;
        }
        self.is_online()
            && self.outgoing.is_empty()
            && self.incoming.is_empty()
            && (self.subscribed || self.profile.filters.is_empty())
            && self
                .connection
                .as_ref()
                .is_some_and(|connection| connection.acks.is_empty())
    }

    /// Sends CONNECT on a fresh connection.
    pub(crate) fn open(
        &mut self,
        node: usize,
        pipe: Rc<RefCell<Pipe>>,
        now_ms: u64,
        rng: &mut StdRng,
        oracle: &mut Oracle,
    ) {
        let will = self
            .profile
            .will_delays_s
            .choose(rng)
            .map(|delay_s| (oracle.will_created(self.index, node, *delay_s), *delay_s));
        let ending = self.profile.ending_queue;
        let connect = Connect {
            protocol: VERSION,
            clean_start: !self.profile.persistent,
            keep_alive: 0,
            client_id: self.profile.own_id().into(),
            will: will.map(|(id, delay_s)| Will {
                topic: will_topic(&self.profile).into(),
                payload: format!("w{id}").into(),
                qos: QoS::AtLeastOnce,
                retain: self.profile.role == Role::Device,
                properties: WillProperties {
                    will_delay_interval: Some(delay_s),
                    ..WillProperties::default()
                },
            }),
            username: self.profile.tenant.map(Into::into),
            password: None,
            properties: ConnectProperties {
                session_expiry_interval: ending
                    .map(|queue| queue.session_expiry_s)
                    .or(self.profile.persistent.then_some(EXPIRY_S)),
                // Half of the clients change between the default window and a large one.
                receive_maximum: self
                    .profile
                    .receive_maximum
                    .or((self.index % 2 == 1 && node % 2 == 1).then_some(400)),
                ..ConnectProperties::default()
            },
        };
        let connection = Connection {
            node,
            pipe,
            read: BytesMut::new(),
            online: false,
            waits_since_ms: now_ms,
            acks: VecDeque::new(),
            subscribe_sent: false,
            subscribing_ms: None,
            will: will.map(|(id, _)| id),
            leave_ms: None,
            abandon_ms: None,
        };
        connection.send(&Packet::Connect(Box::new(connect)));
        oracle.trace.record(
            now_ms,
            format_args!("{} connects to node {node}", self.profile.id),
        );
        oracle.connect_sent(self.index, now_ms);
        self.connection = Some(connection);
    }

    /// Ends or abandons the connection as `how` specifies.
    pub(crate) fn leave(&mut self, how: Ending, now_ms: u64, oracle: &mut Oracle) {
        let Some(connection) = self.connection.take() else {
            return;
        };
        oracle.trace.record(
            now_ms,
            format_args!(
                "{} leaves node {}: {how:?}",
                self.profile.id, connection.node
            ),
        );
        match how {
            Ending::Disconnect => {
                let disconnect = Disconnect {
                    reason_code: ReasonCode::Success,
                    properties: Default::default(),
                };
                connection.send(&Packet::Disconnect(Box::new(disconnect)));
                connection.pipe.borrow_mut().close();
            }
            Ending::Abort => connection.pipe.borrow_mut().close(),
            Ending::Takeover => self
                .left_open
                .push((connection.node, Rc::clone(&connection.pipe))),
            Ending::ByNode => oracle.closed_by(self.index, connection.node),
        }
        oracle.ended(self.index, connection.will, how, now_ms);
        self.over();
    }

    fn over(&mut self) {
        self.subscribed &= self.profile.role != Role::Fetcher;
        if !self.profile.persistent {
            self.subscribed = false;
            self.incoming.clear();
        }
        // A device's birth message is valid for one connection only.
        if !self.profile.persistent || self.profile.role == Role::Device {
            self.outgoing.clear();
        }
    }

    pub(crate) fn step(&mut self, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        self.left_open
            .retain(|(_, pipe)| !pipe.borrow().node_closed);
        let Some(connection) = &mut self.connection else {
            return;
        };
        let (bytes, closed) = {
            let mut pipe = connection.pipe.borrow_mut();
            (pipe.take(), pipe.node_closed)
        };
        if !bytes.is_empty() {
            connection.waits_since_ms = now_ms;
            connection.read.extend_from_slice(&bytes);
        }
        while let Some(packet) = self.next_packet(oracle) {
            self.receive(packet, now_ms, rng, oracle);
            if self.connection.is_none() {
                return;
            }
        }
        if closed {
            self.leave(Ending::ByNode, now_ms, oracle);
            self.next_connect_ms = now_ms + rng.random_range(20..=500);
            return;
        }
        self.act(now_ms, rng, oracle);
    }

    fn next_packet(&mut self, oracle: &mut Oracle) -> Option<Packet> {
        let read = &mut self.connection.as_mut()?.read;
        match codec::frame(read, codec::MAX_PACKET_SIZE) {
            Ok(Some(frame)) if read.len() >= frame.total_len() => {
                let bytes = read.split_to(frame.total_len()).freeze();
                match codec::decode(frame, bytes, Some(VERSION)) {
                    Ok(packet) => Some(packet),
                    Err(error) => {
                        oracle.fail(format!(
                            "{} received a malformed packet: {error}",
                            self.profile.id
                        ));
                        None
                    }
                }
            }
            Ok(_) => None,
            Err(error) => {
                oracle.fail(format!(
                    "{} received a malformed packet: {error}",
                    self.profile.id
                ));
                None
            }
        }
    }

    fn receive(&mut self, packet: Packet, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        match packet {
            Packet::Connack(connack) => {
                if connack.reason_code != ReasonCode::Success {
                    oracle.trace.record(
                        now_ms,
                        format_args!("{} is refused: {:?}", self.profile.id, connack.reason_code),
                    );
                    oracle.coverage.hit("connections refused");
                    if connack.reason_code == ReasonCode::QuotaExceeded {
                        oracle.session_refused(self.index, self.accepted == 0, now_ms);
                    }
                    connection.pipe.borrow_mut().close();
                    oracle.ended(self.index, None, Ending::ByNode, now_ms);
                    self.connection = None;
                    self.next_connect_ms = now_ms + rng.random_range(100..=1_000);
                    return;
                }
                connection.online = true;
                let node = connection.node;
                let present = connack.session_present;
                oracle.trace.record(
                    now_ms,
                    format_args!(
                        "{} is online at node {node}, session present {present}",
                        self.profile.id
                    ),
                );
                let will = connection.will;
                oracle.connected(
                    (self.index, node),
                    will,
                    present,
                    self.accepted > 0 && self.profile.persistent,
                    now_ms,
                );
                self.accepted += 1;
                self.resume();
                if self.profile.role == Role::Device {
                    let qos = if self.accepted.is_multiple_of(3) {
                        QoS::AtMostOnce
                    } else {
                        QoS::AtLeastOnce
                    };
                    let birth = Published {
                        birth_of: will,
                        ..self.message(self.profile.full_topic(&will_topic(&self.profile)), qos)
                    };
                    self.publish(birth, now_ms, oracle);
                }
                self.plan_leaving(now_ms, rng);
            }
            Packet::Suback(suback) => {
                connection.subscribing_ms = None;
                if suback.reason_codes.iter().any(|code| (*code as u8) >= 0x80) {
                    oracle.trace.record(
                        now_ms,
                        format_args!(
                            "{} may not subscribe: {:?}",
                            self.profile.id, suback.reason_codes
                        ),
                    );
                    connection.subscribe_sent = false;
                    return;
                }
                self.subscribed = true;
                if self.profile.role == Role::Collector {
                    connection.subscribe_sent = false;
                    self.next_message_ms = now_ms + pause_ms(&self.profile, rng);
                    oracle.probe_topics += 1;
                }
                self.plan_leaving(now_ms, rng);
                oracle
                    .trace
                    .record(now_ms, format_args!("{} has SUBACK", self.profile.id));
                oracle.subscribed(self.index, now_ms);
            }
            Packet::Publish(mut publish) => {
                publish.topic = self.profile.full_topic(&publish.topic).into();
                self.delivered(&publish, now_ms, rng, oracle);
            }
            Packet::Pubrel(ack) => {
                self.incoming.remove(&ack.packet_id.get());
                let due_ms = now_ms + rng.random_range(0..=self.profile.ack_delay_ms);
                connection
                    .acks
                    .push_back((due_ms, Packet::Pubcomp(self::ack(ack.packet_id.get()))));
            }
            Packet::Puback(ack) => self.acknowledged(&ack, false, now_ms, oracle),
            Packet::Pubrec(ack) => self.acknowledged(&ack, true, now_ms, oracle),
            Packet::Pubcomp(ack) => {
                let id = ack.packet_id.get();
                self.outgoing
                    .retain(|out| !(out.packet_id == id && out.received));
            }
            Packet::Disconnect(disconnect) => {
                oracle.trace.record(
                    now_ms,
                    format_args!("{} is told {:?}", self.profile.id, disconnect.reason_code),
                );
            }
            other => oracle.fail(format!(
                "{} received an unexpected {other:?}",
                self.profile.id
            )),
        }
    }

    /// Schedules the end of the connection, once it has its subscriptions.
    fn plan_leaving(&mut self, now_ms: u64, rng: &mut StdRng) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        if self.quiet || !(self.subscribed || self.profile.filters.is_empty()) {
            return;
        }
        connection.leave_ms = match self.profile.role {
            Role::Visitor => Some(now_ms + 3_000),
            Role::Sleeper => Some(now_ms + rng.random_range(100..=1_000)),
            Role::Device | Role::Guest | Role::Fetcher => {
                Some(now_ms + rng.random_range(self.profile.period_ms.clone()))
            }
            Role::Steady
            | Role::OneShot
            | Role::Collector
            | Role::Prober
            | Role::Racer
            | Role::Responder
            | Role::Uploader => None,
        };
    }

    fn leave_as_planned(
        &mut self,
        node: usize,
        now_ms: u64,
        rng: &mut StdRng,
        oracle: &mut Oracle,
    ) {
        let (how, away_ms) = match self.profile.role {
            Role::Device => (
                if rng.random_ratio(1, 3) {
                    Ending::Abort
                } else {
                    Ending::Takeover
                },
                1..=30,
            ),
            Role::Sleeper | Role::Guest | Role::Fetcher => {
                (Ending::Disconnect, self.profile.period_ms.clone())
            }
            _ => {
                oracle.visited(self.index, node, now_ms);
                (Ending::Disconnect, 100..=2_000)
            }
        };
        self.leave(how, now_ms, oracle);
        self.next_connect_ms = now_ms + rng.random_range(away_ms);
    }

    fn delivered(&mut self, publish: &Publish, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        // A slow worker's backlog grows with the length of the run, and must drain at its end.
        let delay_ms = if self.quiet && self.profile.receive_maximum.is_some() {
            0
        } else {
            self.profile.ack_delay_ms
        };
        let due_ms = now_ms + rng.random_range(0..=delay_ms);
        let id = publish.packet_id.map_or(0, NonZeroU16::get);
        let mut is_new = true;
        match publish.qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => connection.acks.push_back((due_ms, Packet::Puback(ack(id)))),
            QoS::ExactlyOnce => {
                is_new = self.incoming.insert(id);
                connection.acks.push_back((due_ms, Packet::Pubrec(ack(id))));
            }
        }
        let (text, _) = payload::split(&publish.payload);
        let qos = publish.qos as u8;
        let line = if text.len() > 40 { "event" } else { &text };
        oracle.trace.record(
            now_ms,
            format_args!(
                "{} gets {line} on {} (QoS {qos}, id {id}, dup {}, retain {})",
                self.profile.id, publish.topic, publish.dup, publish.retain
            ),
        );
        if is_new {
            oracle.delivered(self.index, connection.node, publish, id, now_ms);
            self.respond(&text, now_ms, oracle);
        }
    }

    /// Answers one in four of the racers' messages, with QoS 1 and 2 in turn.
    fn respond(&mut self, label: &str, now_ms: u64, oracle: &mut Oracle) {
        let number = label.strip_prefix('m').and_then(|it| it.parse().ok());
        let Some((number, request)) = number
            .filter(|_| self.profile.role == Role::Responder && !self.quiet)
            .and_then(|number: usize| Some((number, oracle.messages.get(number)?)))
        else {
            return;
        };
        if number % 4 == usize::from(self.profile.persistent)
            && oracle.profiles[request.publisher].role == Role::Racer
            && self.outgoing.len() < self.profile.window
        {
            let qos = [QoS::AtLeastOnce, QoS::ExactlyOnce][number / 4 % 2];
            let answer = self.message(request.topic.clone(), qos);
            oracle.coverage.hit("retained messages answered");
            self.publish(answer, now_ms, oracle);
        }
    }

    /// Handles a PUBACK or PUBREC.
    fn acknowledged(
        &mut self,
        ack: &PublishAck,
        exactly_once: bool,
        now_ms: u64,
        oracle: &mut Oracle,
    ) {
        let id = ack.packet_id.get();
        let Some(at) = self
            .outgoing
            .iter()
            .position(|out| out.packet_id == id && out.sent && !out.received)
        else {
            return;
        };
        let message = self.outgoing[at].message;
        let code = ack.reason_code;
        oracle.trace.record(
            now_ms,
            format_args!("{} has {code:?} for m{message}", self.profile.id),
        );
        let refused = (code as u8) >= 0x80;
        oracle.acknowledged(message, code, now_ms);
        if exactly_once && !refused {
            self.outgoing[at].received = true;
            if let Some(connection) = &self.connection {
                connection.send(&Packet::Pubrel(self::ack(id)));
            }
        } else {
            self.outgoing.remove(at);
        }
    }

    /// Resends the session's unfinished exchanges [MQTT-4.4.0-1].
    fn resume(&mut self) {
        let Some(connection) = &self.connection else {
            return;
        };
        for out in &mut self.outgoing {
            if out.received {
                connection.send(&Packet::Pubrel(ack(out.packet_id)));
            } else {
                // Makes `send_queued` send it again.
                out.sent_ms = 0;
            }
        }
    }

    fn act(&mut self, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let waits = !connection.online
            || self.outgoing.iter().any(|out| out.sent && out.sent_ms != 0)
            || (connection.subscribe_sent
                && (!self.subscribed || self.profile.role == Role::Collector));
        if !waits {
            connection.waits_since_ms = now_ms;
        } else if now_ms - connection.waits_since_ms > RESPONSE_TIMEOUT_MS {
            self.leave(Ending::Abort, now_ms, oracle);
            self.next_connect_ms = now_ms + rng.random_range(20..=500);
            return;
        }
        if !connection.online {
            return;
        }
        if connection.leave_ms.is_some_and(|at| now_ms >= at) {
            let node = connection.node;
            return self.leave_as_planned(node, now_ms, rng, oracle);
        }
        if connection.abandon_ms.is_some_and(|at| now_ms >= at) {
            oracle
                .coverage
                .hit("publishers gone before they were answered");
            if (self.oldest_request()).is_some_and(|it| now_ms > it.sent_ms + HELD_MS) {
                oracle
                    .coverage
                    .hit("publishers gone while their messages waited");
            }
            let how = if rng.random_ratio(1, 2) {
                Ending::Abort
            } else {
                Ending::Takeover
            };
            self.leave(how, now_ms, oracle);
            self.next_connect_ms = now_ms + rng.random_range(1..=30);
            return;
        }
        while connection
            .acks
            .front()
            .is_some_and(|(due_ms, _)| *due_ms <= now_ms)
        {
            if let Some((_, packet)) = connection.acks.pop_front() {
                if let Packet::Puback(ack) = &packet {
                    oracle.puback_sent(self.index, ack.packet_id.get());
                }
                connection.send(&packet);
            }
        }
        let collects = self.profile.role == Role::Collector;
        let is_due =
            !self.subscribed || (collects && !self.quiet && now_ms >= self.next_message_ms);
        if is_due && !connection.subscribe_sent && !self.profile.filters.is_empty() {
            connection.subscribe_sent = true;
            connection.subscribing_ms = Some(now_ms);
            let own = |(filter, qos): &(String, QoS)| (self.profile.own_topic(filter), *qos);
            let filters = if collects {
                vec![(probe_topic(oracle.probe_topics), QoS::AtLeastOnce)]
            } else {
                self.profile.filters.iter().map(own).collect()
            };
            connection.send(&Packet::Subscribe(Box::new(subscribe(&filters))));
            oracle.subscribing(self.index, connection.node, now_ms);
        }
        self.send_queued(now_ms, rng, oracle);
        if !self.quiet && self.outgoing.len() < self.profile.window {
            self.create_message(now_ms, rng, oracle);
        }
    }

    fn send_queued(&mut self, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        for out in self
            .outgoing
            .iter_mut()
            .filter(|out| !out.received && out.sent_ms == 0)
        {
            out.sent = true;
            out.sent_ms = now_ms;
            connection.publish(out.message, out.packet_id, now_ms, oracle);
            if !self.quiet
                && self
                    .profile
                    .abandon_one_in
                    .is_some_and(|one_in| rng.random_ratio(1, one_in))
            {
                connection.abandon_ms = Some(now_ms + rng.random_range(1..=80));
            }
        }
    }

    /// Creates the next message if one is due.
    fn create_message(&mut self, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        if self.profile.role == Role::Prober && self.probes < oracle.probe_topics {
            self.probes = oracle.probe_topics;
            oracle
                .coverage
                .hit("messages published right after a SUBACK");
            let probe = self.message(probe_topic(self.probes - 1), QoS::AtLeastOnce);
            return self.queue(oracle.message_created(probe));
        }
        if now_ms < self.next_message_ms {
            return;
        }
        if self.profile.role == Role::Uploader {
            return self.upload(now_ms, rng, oracle);
        }
        let Some(topic) = self.profile.topics.choose(rng) else {
            return;
        };
        let mut message = self.message(topic.clone(), QoS::AtLeastOnce);
        self.next_message_ms = now_ms + pause_ms(&self.profile, rng);
        if self.profile.role == Role::Racer {
            message.topic = race_topic(now_ms);
            message.qos =
                [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][rng.random_range(0..3)];
        } else if !self.profile.retain {
            message.qos = [
                QoS::AtMostOnce,
                QoS::AtLeastOnce,
                QoS::AtLeastOnce,
                QoS::ExactlyOnce,
                QoS::ExactlyOnce,
            ][rng.random_range(0..5)];
            if rng.random_ratio(1, self.profile.expiry_one_in) {
                message.expiry_s = [1, 2, 3, 4, 10, 25].choose(rng).copied();
            }
        }
        if self
            .profile
            .large_one_in
            .is_some_and(|one_in| rng.random_ratio(1, one_in))
        {
            message.padding_bytes =
                payload::large_padding_bytes(rng).min(self.profile.padding_bytes_max);
        }
        message.is_deletion = self.profile.deletes && rng.random_ratio(1, 5);
        self.publish(message, now_ms, oracle);
    }

    fn upload(&mut self, now_ms: u64, rng: &mut StdRng, oracle: &mut Oracle) {
        let last = self.profile.topics.len() - 1;
        let topic = self.profile.topics[self.files.min(last)].clone();
        let file = Published {
            padding_bytes: payload::file_padding_bytes(rng),
            is_deletion: self.files > last && self.profile.deletes && rng.random_ratio(1, 5),
            ..self.message(topic, QoS::AtLeastOnce)
        };
        if self.files >= last {
            self.next_message_ms = now_ms + pause_ms(&self.profile, rng);
        }
        self.files += 1;
        self.publish(file, now_ms, oracle);
    }

    /// Replaces the large messages that it may have retained with small ones.
    pub(crate) fn replace_large_values(&mut self, now_ms: u64, oracle: &mut Oracle) {
        let profile = &self.profile;
        if profile.role == Role::Uploader || (profile.retain && profile.large_one_in.is_some()) {
            for topic in profile.topics.clone() {
                self.publish(self.message(topic, QoS::AtLeastOnce), now_ms, oracle);
            }
        }
    }

    /// Sends or queues a new message, and returns its number.
    fn publish(&mut self, message: Published, now_ms: u64, oracle: &mut Oracle) -> usize {
        let qos = message.qos;
        let message = oracle.message_created(message);
        match &self.connection {
            Some(connection) if qos == QoS::AtMostOnce => {
                connection.publish(message, 0, now_ms, oracle)
            }
            _ => self.queue(message),
        }
        message
    }

    /// Publishes one message on its first topic, and returns its number.
    pub(crate) fn publish_now(
        &mut self,
        qos: QoS,
        expiry_s: Option<u32>,
        now_ms: u64,
        oracle: &mut Oracle,
    ) -> Option<usize> {
        let message = Published {
            expiry_s,
            ..self.message(self.profile.topics.first()?.clone(), qos)
        };
        Some(self.publish(message, now_ms, oracle))
    }

    /// Publishes a value or a deletion on `topic`, and returns its number.
    #[cfg(test)]
    pub(crate) fn retain_now(
        &mut self,
        (topic, qos, is_deletion): (&str, QoS, bool),
        now_ms: u64,
        oracle: &mut Oracle,
    ) -> usize {
        let message = Published {
            is_deletion,
            ..self.message(topic.to_owned(), qos)
        };
        self.publish(message, now_ms, oracle)
    }

    /// A small message that does not expire.
    fn message(&self, topic: String, qos: QoS) -> Published {
        Published {
            publisher: self.index,
            session: if self.profile.persistent {
                0
            } else {
                self.accepted
            },
            topic,
            qos,
            expiry_s: None,
            retain: self.profile.retain,
            is_deletion: false,
            padding_bytes: 0,
            birth_of: None,
            sends: 0,
            first_sent_ms: 0,
            acked_ms: None,
        }
    }

    /// Queues a QoS 1 or 2 message for sending.
    fn queue(&mut self, message: usize) {
        self.next_packet_id = self.next_packet_id % 60_000 + 1;
        self.outgoing.push_back(Outgoing {
            message,
            packet_id: self.next_packet_id,
            sent: false,
            received: false,
            sent_ms: 0,
        });
    }
}

/// Draws the time until a client's next message or subscription.
fn pause_ms(profile: &Profile, rng: &mut StdRng) -> u64 {
    let pause = Duration::from_secs_f64(rng.random_range(0.0..2.0) / profile.rate);
    u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)
}

fn will_topic(profile: &Profile) -> String {
    format!(
        "{}{}",
        if profile.role == Role::Device {
            STATUS_PREFIX
        } else {
            "w/"
        },
        profile.own_id()
    )
}

pub(crate) fn ack(packet_id: u16) -> PublishAck {
    PublishAck {
        packet_id: NonZeroU16::new(packet_id).unwrap_or(NonZeroU16::MIN),
        reason_code: ReasonCode::Success,
        reason_string: None,
        user_properties: Default::default(),
    }
}

pub(crate) fn subscribe(filters: &[(String, QoS)]) -> Subscribe {
    let options = |qos| SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    Subscribe {
        packet_id: NonZeroU16::MAX,
        subscription_identifier: None,
        user_properties: Default::default(),
        filters: filters
            .iter()
            .map(|(filter, qos)| SubscriptionRequest {
                filter: filter.as_str().into(),
                options: options(*qos),
            })
            .collect(),
    }
}
