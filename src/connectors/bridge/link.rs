//! One MQTT connection to the remote broker, after CONNACK.
//!
//! An incoming message is acknowledged when it is stored, so the remote session holds it until
//! then.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, OptionFuture};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use troupemq_mqtt::packet::{
    Connack, ConnackProperties, PacketId, Publish, PublishAck, PublishProperties, Subscribe,
    Unsubscribe,
};
use troupemq_mqtt::{
    Message, Origin, Packet, ProtocolVersion, QoS, ReasonCode, UserProperties, codec,
};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{Cause, LeftOut, PublishError, Publisher, Reporter, origin};

use super::connect::{Connected, next_frame};
use super::copies::{self, Copies, Granted};
use super::exchanges::{self, Incoming, Shared, Step};
use super::forwarding::Forwarding;
use super::job::Job;
use super::lenient::{self, Decoded};
use super::refusal;
use super::subscriptions::Changes;
use crate::bridging::ingress::publish_all;

/// Unacknowledged messages towards a broker that announces no Receive Maximum, and towards any.
const WINDOW_DEFAULT: u16 = 100;
const WINDOW_MAX: u16 = 500;
/// No more packets are encoded while this many bytes wait for the socket.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;
const READ_BYTES: usize = 64 * 1024;
/// Reading pauses while this many received bytes wait to be stored.
const INBOX_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The ping interval if the Keep Alive is 0.
const PING_DEFAULT: Duration = Duration::from_secs(60);
/// A remote broker that answers pings, but no message for this long, gets a new connection.
const PUBACK_WAIT: Duration = Duration::from_secs(30);
/// The interval of the pings while an acknowledgement is overdue.
const OVERDUE_PING: Duration = Duration::from_secs(5);
/// After the broker has refused an incoming message, the link ends within this time, in order to
/// get it again.
const REFUSAL_PAUSE: Duration = Duration::from_secs(2);

/// What the sink knows about a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    Subscribing,
    Up,
    /// Outgoing messages pass, but incoming ones do not.
    Impaired(String),
    Ended(String),
}

/// The results of storing received messages, and the acknowledgement for each packet.
type Stored = (Publisher, Vec<Received>, Vec<Result<(), PublishError>>);

struct Received {
    /// `None` if the message is not forwarded.
    message: Option<Message>,
    acknowledgement: Option<Packet>,
    /// Set for QoS 2.
    incoming: Option<Incoming>,
}

pub(super) struct Link {
    forwarding: Arc<Forwarding>,
    reporter: Arc<OnceLock<Reporter>>,
    exchanges: Shared,
    state: watch::Sender<State>,
    limits: ConnackProperties,
    origin: Origin,
    output: BytesMut,
    last_id: PacketId,
    job: Option<Job>,
    /// When it is cancelled, only the exchanges in progress are completed.
    finishing: CancellationToken,
    /// What the end of the connection says about the messages in flight.
    ending: Cause,
    /// The batch index of each unacknowledged packet, or `None` for the notification and for a
    /// PUBREL outside the batch.
    in_flight: HashMap<PacketId, Option<usize>>,
    /// When a message was last sent or acknowledged.
    progressed_at: Instant,
    unanswered_pings: u32,
    /// Notified at intervals while queued messages wait behind the job.
    pub held_up: Arc<Notify>,
    /// A value of `progressed_at`, and how many of those intervals have ended with it.
    stalled: (Instant, u32),
    /// The filter of each unacknowledged SUBSCRIBE and UNSUBSCRIBE.
    subscribing: HashMap<PacketId, String>,
    refused_filters: Vec<String>,
    /// Gets the refused filters when all are answered.
    subscribed: Option<oneshot::Sender<Vec<String>>>,
    copies: Copies,
    granted: Granted,
    inbox: Vec<Received>,
    inbox_bytes: usize,
    /// `None` while a batch is being stored.
    publisher: Option<Publisher>,
    /// Why an incoming message was refused, and when the link ends for it.
    refusal: Option<(String, Instant)>,
}

impl Link {
    pub(crate) fn new(
        forwarding: Arc<Forwarding>,
        publisher: Publisher,
        reporter: Arc<OnceLock<Reporter>>,
        exchanges: Shared,
        state: watch::Sender<State>,
        subscribed: oneshot::Sender<Vec<String>>,
        finishing: CancellationToken,
    ) -> Self {
        Self {
            origin: origin(&forwarding.bridge.connector_name()),
            forwarding,
            reporter,
            exchanges,
            state,
            limits: ConnackProperties::default(),
            output: BytesMut::new(),
            last_id: PacketId::MAX,
            job: None,
            finishing,
            ending: Cause::Unclear,
            in_flight: HashMap::new(),
            progressed_at: Instant::now(),
            unanswered_pings: 0,
            held_up: Arc::default(),
            stalled: (Instant::now(), 0),
            subscribing: HashMap::new(),
            refused_filters: Vec::new(),
            subscribed: Some(subscribed),
            copies: Copies::default(),
            granted: Granted::default(),
            inbox: Vec::new(),
            inbox_bytes: 0,
            publisher: Some(publisher),
            refusal: None,
        }
    }

    /// Serves the connection until it fails.
    pub(crate) async fn run(
        mut self,
        connected: Connected,
        changes: Changes,
        mut jobs: mpsc::Receiver<Job>,
    ) {
        let address = connected.address.clone();
        let mut storing = None;
        let Err(reason) = self
            .serve(connected, changes, &mut jobs, &mut storing)
            .await
        else {
            return;
        };
        self.discard_inbox();
        // The batch may hold QoS 0 messages, which do not come again.
        let stored =
            OptionFuture::from(storing.map(|storing| timeout(REFUSAL_PAUSE, storing))).await;
        stored
            .into_iter()
            .flatten()
            .for_each(|stored| self.acknowledge(stored));
        let reason = format!("{address}: {reason}");
        self.state.send_replace(State::Ended(reason.clone()));
        let overtaken = self.overtaken();
        if let Some(mut job) = self.job.take() {
            if self.ending == Cause::TimedOut {
                (overtaken.into_iter()).for_each(|index| job.reject_overtaken(index));
            }
            job.abort(self.ending, reason);
        }
    }

    async fn serve(
        &mut self,
        connected: Connected,
        changes: Changes,
        jobs: &mut mpsc::Receiver<Job>,
        storing: &mut Option<BoxFuture<'static, Stored>>,
    ) -> Result<(), String> {
        let Connected {
            stream,
            mut input,
            connack,
            address,
        } = connected;
        let (mut reader, mut writer) = tokio::io::split(stream);
        self.begin_session(*connack, &address, changes);
        let period = self.ping_period();
        let mut pings = interval_at(Instant::now() + period, period);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut overdue = interval_at(Instant::now() + OVERDUE_PING, OVERDUE_PING);
        overdue.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_silent = false;
        let mut must_flush = false;
        loop {
            self.handle_input(&mut input)?;
            *storing = storing.take().or_else(|| self.store());
            self.send_job();
            must_flush |= !self.output.is_empty();
            if let Some(job) = self.job.take_if(|job| job.is_answered()) {
                job.finish();
            }
            // A remote broker that sends without reading must not make the acknowledgements pile
            // up.
            let may_read = self.inbox_bytes < INBOX_BYTES_MAX
                && (self.job.is_some() || self.output.len() < INBOX_BYTES_MAX);
            let ends_at = self
                .refusal
                .as_ref()
                .filter(|_| self.job.is_none())
                .map(|(_, at)| sleep_until(*at));
            input.reserve(READ_BYTES);
            tokio::select! {
                biased;
                Some(()) = OptionFuture::from(ends_at) => return Err(self.refusal.take().map(|(reason, _)| reason).unwrap_or_default()),
                _ = pings.tick() => {
                    if is_silent && self.inbox_bytes < INBOX_BYTES_MAX {
                        self.ending = Cause::Slow;
                        return Err(format!("no answer to a ping within {} s", period.as_secs()));
                    }
                    is_silent = true;
                    self.ping();
                }
                _ = overdue.tick(), if !self.in_flight.is_empty() => self.check_overdue()?,
                () = self.held_up.notified(), if !self.in_flight.is_empty() => self.check_stalled()?,
                written = write(&mut writer, &mut self.output), if must_flush => {
                    if written.is_err() {
                        // Acknowledgements may have arrived before the reset.
                        _ = timeout(Duration::from_millis(10), reader.read_buf(&mut input)).await;
                        self.handle_input(&mut input)?;
                    }
                    match written.map_err(|error| format!("the connection failed: {error}"))? {
                        // The ping waits behind a large message that is still moving.
                        Written::Part if !self.output.is_empty() => {
                            is_silent = false;
                            self.progressed_at = Instant::now();
                        }
                        Written::Part => {}
                        Written::Flushed => must_flush = false,
                    }
                }
                Some(stored) = OptionFuture::from(storing.as_mut()) => {
                    *storing = None;
                    self.acknowledge(stored);
                }
                job = jobs.recv(), if self.job.is_none() => match job {
                    Some(job) => self.job = Some(job),
                    None => return Ok(()),
                },
                read = reader.read_buf(&mut input), if may_read => {
                    if read.map_err(|error| format!("the connection failed: {error}"))? == 0 {
                        return Err(self.closed_by_remote());
                    }
                    is_silent = false;
                }
            }
        }
    }

    fn begin_session(&mut self, connack: Connack, address: &str, changes: Changes) {
        let bridge = &self.forwarding.bridge;
        // MQTT 3.1 does not say whether the session is present.
        let is_resumed = connack.session_present
            || (bridge.remote.version == ProtocolVersion::V3_1 && !bridge.remote.clean_start);
        self.limits = connack.properties;
        let sends_qos_2 = bridge.sends_qos_2() && self.maximum_qos() == QoS::ExactlyOnce;
        self.exchanges
            .lock()
            .connected(address, is_resumed, sends_qos_2);
        self.send_releases();
        self.greet(changes);
    }

    fn ping_period(&self) -> Duration {
        let keep_alive_s = self
            .limits
            .server_keep_alive
            .unwrap_or(self.forwarding.bridge.remote.keep_alive_s);
        if keep_alive_s == 0 {
            PING_DEFAULT
        } else {
            Duration::from_secs(keep_alive_s.into())
        }
    }

    fn ping(&mut self) {
        self.unanswered_pings += 1;
        self.send(&Packet::Pingreq);
    }

    /// A remote broker that answers no ping either is left to the Keep Alive.
    fn check_overdue(&mut self) -> Result<(), String> {
        if self.unanswered_pings > 0 || self.progressed_at.elapsed() < OVERDUE_PING {
            return Ok(());
        }
        if self.progressed_at.elapsed() > PUBACK_WAIT {
            self.ending = Cause::TimedOut;
            return Err(format!(
                "the remote broker sent no acknowledgement within {PUBACK_WAIT:?}; check the user's permissions"
            ));
        }
        self.ping();
        Ok(())
    }

    /// The unacknowledged messages of the job that a later one has overtaken.
    fn overtaken(&self) -> Vec<usize> {
        let is_overtaken =
            |index: &usize| self.job.as_ref().is_some_and(|it| it.is_overtaken(*index));
        let indexes = self.in_flight.values().flatten().copied();
        indexes.filter(is_overtaken).collect()
    }

    /// Gives up messages that the remote broker has read and does not acknowledge. That takes a
    /// new connection, because they occupy its Receive Maximum and it may acknowledge only in order.
    fn check_stalled(&mut self) -> Result<(), String> {
        if self.stalled.0 != self.progressed_at {
            self.stalled = (self.progressed_at, 0);
            self.ping();
        } else if self.unanswered_pings == 0 {
            self.stalled.1 += 1;
        }
        let has_overtaken = !self.overtaken().is_empty();
        let may_wait = |job: &Job| self.stalled.1 < job.stalled_intervals_max(has_overtaken);
        if self.job.as_ref().is_none_or(may_wait) {
            return Ok(());
        }
        self.ending = Cause::TimedOut;
        Err("the remote broker sent no acknowledgement while other messages waited".to_owned())
    }

    fn closed_by_remote(&self) -> String {
        let hint = if self.job.is_none() && self.in_flight.is_empty() {
            "another client with the same id"
        } else {
            "a message that it refuses, and <max-packet-size>"
        };
        format!(
            "the remote broker closed the connection; if this repeats, check its log for {hint}"
        )
    }

    /// Subscribes, with one packet per filter, because some brokers limit the filters in a packet.
    fn greet(&mut self, changes: Changes) {
        let bridge = Arc::clone(&self.forwarding.bridge);
        let Changes {
            subscribe: subscriptions,
            unsubscribe,
        } = changes;
        let may_identify = subscriptions.len() > 1
            && self.limits.subscription_identifiers_available != Some(false);
        for request in subscriptions {
            // A shared subscription gets only some messages, so equal ones need not be copies.
            let is_identified =
                may_identify && bridge.remote.version.is_v5() && request.options.no_local;
            let packet_id = self.next_id();
            self.subscribing
                .insert(packet_id, request.filter.to_string());
            let subscribe = Subscribe {
                packet_id,
                subscription_identifier: is_identified.then(|| copies::identifier(&request.filter)),
                user_properties: UserProperties::new(),
                filters: vec![request],
            };
            self.send(&Packet::Subscribe(Box::new(subscribe)));
        }
        for filter in unsubscribe {
            let packet_id = self.next_id();
            let filters = vec![filter.as_str().into()];
            self.subscribing.insert(packet_id, filter);
            self.send(&Packet::Unsubscribe(Box::new(Unsubscribe {
                packet_id,
                user_properties: UserProperties::new(),
                filters,
            })));
        }
        if let Some(topic) = &bridge.notification_topic {
            let topic = topic.as_str().into();
            let payload = Bytes::from_static(b"1");
            let properties = PublishProperties::default();
            // Mosquitto discards a QoS 1 message while the session holds its limit of QoS 2
            // messages.
            let qos = if self.exchanges.lock().has_interrupted() {
                QoS::AtMostOnce
            } else {
                QoS::AtLeastOnce
            };
            self.publish(
                None,
                Publish {
                    dup: false,
                    qos,
                    retain: true,
                    topic,
                    packet_id: None,
                    properties,
                    payload,
                },
            );
        }
        self.report_if_subscribed();
    }

    fn handle_input(&mut self, input: &mut BytesMut) -> Result<(), String> {
        let invalid = |error| format!("invalid packet: {error}");
        while let Some((frame, bytes)) =
            next_frame(input, codec::MAX_PACKET_SIZE).map_err(invalid)?
        {
            match lenient::decode(frame, &bytes, self.forwarding.bridge.remote.version)
                .map_err(invalid)?
            {
                Decoded::Packet(packet) => self.handle(packet)?,
                Decoded::Repaired(publish, error) => {
                    let detail = format!(
                        "an incoming message is passed on without an invalid part: {error}"
                    );
                    self.left_out(LeftOut::InvalidHeader, &detail, &publish.topic);
                    self.receive(*publish);
                }
                Decoded::Unusable {
                    topic,
                    qos,
                    packet_id,
                    error,
                } => {
                    self.left_out(
                        LeftOut::Invalid,
                        &format!("an incoming message is invalid: {error}"),
                        &topic,
                    );
                    self.add_to_inbox(None, qos, packet_id, None);
                }
            }
        }
        Ok(())
    }

    fn handle(&mut self, packet: Packet) -> Result<(), String> {
        match packet {
            Packet::Publish(publish) => self.receive(*publish),
            Packet::Puback(ack) if exchanges::IDS.contains(&ack.packet_id.get()) => {
                return Err(
                    "the remote broker answers a QoS 2 message with PUBACK; set <max-qos> to 1"
                        .to_owned(),
                );
            }
            Packet::Puback(ack) => self.answered(ack.packet_id, ack.reason_code),
            Packet::Pubrec(ack) => {
                self.progressed_at = Instant::now();
                let is_refused = self
                    .exchanges
                    .lock()
                    .is_refused_by(ack.packet_id, ack.reason_code);
                if is_refused {
                    self.answered(ack.packet_id, ack.reason_code);
                }
            }
            Packet::Pubcomp(ack) => {
                // "Packet Identifier not found" means that an earlier PUBREL has arrived.
                let is_complete = self.exchanges.lock().complete(ack.packet_id);
                if is_complete {
                    self.answered(ack.packet_id, ReasonCode::Success);
                }
            }
            Packet::Pubrel(ack) => {
                self.exchanges.lock().release_incoming(ack.packet_id);
                self.send(&Packet::Pubcomp(PublishAck::new(
                    ack.packet_id,
                    ReasonCode::Success,
                )));
            }
            Packet::Suback(suback) => {
                if let Some(filter) = self.subscribing.get(&suback.packet_id)
                    && !filter.starts_with("$share/")
                    && let [code] = suback.reason_codes[..]
                    && !code.is_error()
                {
                    self.granted
                        .add(filter, code.byte() == QoS::AtMostOnce as u8);
                }
                self.subscription_answered(
                    suback.packet_id,
                    suback
                        .reason_codes
                        .iter()
                        .copied()
                        .find(|code| code.is_error()),
                );
            }
            Packet::Unsuback(unsuback) => self.subscription_answered(unsuback.packet_id, None),
            Packet::Pingresp => {
                self.unanswered_pings = self.unanswered_pings.saturating_sub(1);
                if let Some(job) = self.job.as_mut().filter(|_| self.unanswered_pings == 0) {
                    job.pings_answered();
                }
            }
            Packet::Disconnect(disconnect) => {
                let code = disconnect.reason_code;
                self.ending = refusal::cause_of_code(code);
                if self.ending == Cause::Refused && self.in_flight.values().any(Option::is_none) {
                    // The notification may be what it refuses.
                    self.ending = Cause::Unclear;
                } else if let Some(job) =
                    self.job.as_mut().filter(|_| self.ending == Cause::Refused)
                {
                    job.reject_if_alone(code);
                }
                return Err(format!("the remote broker disconnected: {}", code.name()));
            }
            _ => return Err("the remote broker sent an unexpected packet".to_owned()),
        }
        Ok(())
    }

    /// Handles the last answer to an outgoing message.
    fn answered(&mut self, packet_id: PacketId, code: ReasonCode) {
        self.progressed_at = Instant::now();
        if let (Some(Some(index)), Some(job)) = (self.in_flight.remove(&packet_id), &mut self.job) {
            job.acknowledged(index, code);
        }
    }

    /// Handles a SUBACK, with its failure if it has one, or an UNSUBACK.
    fn subscription_answered(&mut self, packet_id: PacketId, failure: Option<ReasonCode>) {
        let Some(filter) = self.subscribing.remove(&packet_id) else {
            return;
        };
        if let Some(code) = failure {
            let reason = format!(
                "the remote broker refused the subscription to {filter}: {}; check the user's permissions",
                code.name()
            );
            self.impair(reason);
            self.refused_filters.push(filter);
        }
        self.report_if_subscribed();
    }

    fn report_if_subscribed(&mut self) {
        let Some(reply) = self.subscribed.take_if(|_| self.subscribing.is_empty()) else {
            return;
        };
        if *self.state.borrow() == State::Subscribing {
            self.state.send_replace(State::Up);
        }
        _ = reply.send(std::mem::take(&mut self.refused_filters));
    }

    /// Reports at once, because the sink is not checked while it has messages to write.
    fn impair(&self, reason: String) {
        self.reporter
            .get()
            .into_iter()
            .for_each(|reporter| reporter.failing(&reason));
        self.state.send_replace(State::Impaired(reason));
    }

    fn send_job(&mut self) {
        if let Some(job) = self.job.as_mut().filter(|_| self.finishing.is_cancelled()) {
            job.stop_sending();
        }
        let window = self
            .limits
            .receive_maximum
            .unwrap_or(WINDOW_DEFAULT)
            .clamp(1, WINDOW_MAX);
        // An MQTT 3 broker announces no limit, and Mosquitto acknowledges and discards the messages
        // above its own.
        let held_max = if self.forwarding.bridge.remote.version.is_v5() {
            usize::from(window)
        } else {
            1
        };
        self.send_releases();
        while self.in_flight.len() < usize::from(window)
            && self.output.len() < OUTPUT_BYTES_MAX
            && let Some((position, qos)) = self.job.as_ref().and_then(Job::peek)
        {
            let qos = qos.min(self.maximum_qos());
            // After a lost connection, an earlier QoS 1 message would need the room of the
            // interrupted exchange.
            if qos == QoS::ExactlyOnce
                && self
                    .in_flight
                    .keys()
                    .any(|id| !exchanges::IDS.contains(&id.get()))
            {
                break;
            }
            let step = self.exchanges.lock().step(position, qos, held_max);
            let Some(job) = self.job.as_mut().filter(|_| step != Step::Wait) else {
                break;
            };
            let Some((index, publish)) = job.next_packet() else {
                break;
            };
            match step {
                Step::Wait => {}
                Step::Skip => job.answered(index, ReasonCode::Success),
                Step::Send => self.publish(Some(index), publish),
                Step::Begin(id) => self.publish(
                    Some(index),
                    Publish {
                        packet_id: Some(id),
                        ..publish
                    },
                ),
                Step::Repeat(id) => self.publish(
                    Some(index),
                    Publish {
                        packet_id: Some(id),
                        dup: true,
                        ..publish
                    },
                ),
            }
        }
        self.send_releases();
        if self.job.as_mut().is_some_and(Job::take_ping) {
            self.ping();
        }
    }

    fn send_releases(&mut self) {
        let ids = self.exchanges.lock().take_releases();
        for id in ids {
            self.send(&Packet::Pubrel(PublishAck::new(id, ReasonCode::Success)));
            self.progressed_at = Instant::now();
            self.in_flight.entry(id).or_default();
        }
    }

    fn maximum_qos(&self) -> QoS {
        self.limits.maximum_qos.unwrap_or(QoS::ExactlyOnce)
    }

    /// A QoS 2 message comes with its Packet Identifier.
    fn publish(&mut self, index: Option<usize>, mut publish: Publish) {
        let remote = &self.forwarding.bridge.remote;
        let version = remote.version;
        let limit = self
            .limits
            .maximum_packet_size
            .into_iter()
            .chain(remote.max_packet_size)
            .min();
        publish.qos = publish.qos.min(self.maximum_qos());
        publish.retain &= self.limits.retain_available != Some(false);
        let exchange_id = publish.packet_id;
        let packet_id =
            exchange_id.or_else(|| (publish.qos != QoS::AtMostOnce).then(|| self.next_id()));
        let packet = Packet::Publish(Box::new(Publish {
            packet_id,
            ..publish
        }));
        // The length is 0 for a packet above the protocol's limit.
        let len = codec::encoded_len(&packet, version);
        if len == 0 || limit.is_some_and(|limit| len > limit as usize) {
            if let Some((job, index)) = self.job.as_mut().zip(index) {
                job.answered(index, ReasonCode::PacketTooLarge);
            }
            return;
        }
        self.send(&packet);
        self.progressed_at = Instant::now();
        self.in_flight
            .extend(packet_id.map(|packet_id| (packet_id, index)));
        if let Some((job, index)) = self.job.as_mut().zip(index) {
            job.sent(index, packet_id.is_some());
            if let Some(id) = exchange_id {
                self.exchanges.lock().sent(id, job.position(index));
            }
        }
    }

    fn receive(&mut self, mut publish: Publish) {
        let identifiers = std::mem::take(&mut publish.properties.subscription_identifiers);
        let topic = publish.topic.clone();
        let qos = publish.qos;
        let packet_id = publish.packet_id;
        let incoming = Incoming::of(&publish);
        let is_repeated = incoming
            .is_some_and(|incoming| self.exchanges.lock().is_repeated(incoming, publish.dup));
        let message = self
            .forwarding
            .inbound(publish, self.origin.clone(), clock::wall_ms());
        if let Err(held) = message {
            let (reason, detail) = held.explain();
            self.left_out(reason, detail, &topic);
        }
        let message = message
            .ok()
            .filter(|_| !self.granted.has_better_copy(&topic, &identifiers))
            .filter(|message| !self.copies.is_copy(message, &identifiers));
        self.add_to_inbox(message.filter(|_| !is_repeated), qos, packet_id, incoming);
    }

    fn add_to_inbox(
        &mut self,
        message: Option<Message>,
        qos: QoS,
        packet_id: Option<PacketId>,
        incoming: Option<Incoming>,
    ) {
        let kind = if qos == QoS::ExactlyOnce {
            Packet::Pubrec
        } else {
            Packet::Puback
        };
        let acknowledgement = packet_id.map(|id| kind(PublishAck::new(id, ReasonCode::Success)));
        self.inbox_bytes += message
            .as_ref()
            .map_or(size_of::<Received>(), Message::memory_bytes);
        self.inbox.push(Received {
            message,
            acknowledgement,
            incoming,
        });
        if self.refusal.is_some() {
            self.discard_inbox();
        }
    }

    fn discard_inbox(&mut self) {
        self.inbox_bytes = 0;
        std::mem::take(&mut self.inbox)
            .iter()
            .for_each(|received| self.not_stored(received));
    }

    /// An unacknowledged message comes again on the next connection, but one with QoS 0 is lost.
    fn not_stored(&self, received: &Received) {
        if let (Some(message), None) = (&received.message, &received.acknowledgement) {
            self.left_out(
                LeftOut::NotStored,
                "cannot store a QoS 0 message of the remote broker",
                &message.topic,
            );
        }
    }

    fn left_out(&self, reason: LeftOut, detail: &str, topic: &str) {
        if let Some(reporter) = self.reporter.get() {
            reporter.left_out(reason, 1, format_args!("{detail} (topic {topic:?})"));
        }
    }

    fn store(&mut self) -> Option<BoxFuture<'static, Stored>> {
        let mut publisher = self.publisher.take_if(|_| !self.inbox.is_empty())?;
        let received = std::mem::take(&mut self.inbox);
        self.inbox_bytes = 0;
        Some(Box::pin(async move {
            let messages: Vec<Message> = received
                .iter()
                .filter_map(|received| received.message.clone())
                .collect();
            let results = publish_all(&mut publisher, messages.into_iter()).await;
            (publisher, received, results)
        }))
    }

    /// Acknowledges in order [MQTT-4.6.0-2], up to the first message that must come again.
    fn acknowledge(&mut self, (publisher, received, results): Stored) {
        self.publisher = Some(publisher);
        let mut results = results.into_iter();
        for received in received {
            let result = received.message.as_ref().map(|message| {
                (
                    results.next().unwrap_or(Err(PublishError::Unavailable)),
                    message,
                )
            });
            if let Some(incoming) = received
                .incoming
                .filter(|_| matches!(result, None | Some((Ok(()), _))))
            {
                self.exchanges.lock().mark_stored(incoming);
            }
            match result {
                None => {}
                Some((Ok(()), _)) => self
                    .reporter
                    .get()
                    .into_iter()
                    .for_each(|reporter| reporter.delivered(1)),
                Some((Err(PublishError::Invalid(reason)), message)) => {
                    self.left_out(LeftOut::Refused, reason, &message.topic)
                }
                Some((Err(error), _)) => {
                    self.not_stored(&received);
                    if self.refusal.is_none() {
                        let reason =
                            format!("cannot store a message of the remote broker: {error}");
                        self.impair(reason.clone());
                        self.refusal = Some((reason, Instant::now() + REFUSAL_PAUSE));
                        self.discard_inbox();
                    }
                }
            }
            if let Some(packet) = received.acknowledgement.filter(|_| self.refusal.is_none()) {
                self.send(&packet);
            }
        }
    }

    fn send(&mut self, packet: &Packet) {
        codec::encode(
            packet,
            self.forwarding.bridge.remote.version,
            &mut self.output,
        );
    }

    fn next_id(&mut self) -> PacketId {
        loop {
            self.last_id = self
                .last_id
                .checked_add(1)
                .filter(|id| !exchanges::IDS.contains(&id.get()))
                .unwrap_or(PacketId::MIN);
            if !self.in_flight.contains_key(&self.last_id)
                && !self.subscribing.contains_key(&self.last_id)
            {
                return self.last_id;
            }
        }
    }
}

enum Written {
    Part,
    Flushed,
}

/// Writes some bytes, or flushes if none are left. Cancelling it loses nothing.
async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    output: &mut BytesMut,
) -> std::io::Result<Written> {
    if output.is_empty() {
        return writer.flush().await.map(|()| Written::Flushed);
    }
    if writer.write_buf(output).await? == 0 {
        Err(std::io::ErrorKind::WriteZero.into())
    } else {
        Ok(Written::Part)
    }
}
