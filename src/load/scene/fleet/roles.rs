//! The behaviour of devices, backends, dashboards and the watcher.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU16;
use std::rc::Rc;

use bytes::Bytes;
use serde::Deserialize;

use super::Fleet;
use super::client::{Context, Role};
use super::events::Event;
use super::ledger::State;
use crate::Failure;
use crate::measure::stamp::{self, read_acknowledgement, topic};
use crate::mqtt::codec::{self, Frame};
use crate::mqtt::packet::{
    Connect, Publish, PublishProperties, RetainHandling, Will, WillProperties,
};
use crate::mqtt::{Packet, QoS, ReasonCode};
use crate::net::client::{encode, subscribe_packet};
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::Subscriber;
use crate::worker::drive::Machine;

const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREL: u8 = 6;
/// The Packet Identifier of a device's state. Those of its readings are lower.
const STATE_ID: NonZeroU16 = NonZeroU16::MAX;
/// The user property of a CONNECT that its CONNECTED event repeats.
const ATTEMPT_PROPERTY: &str = "bench-attempt";
/// Precedes a device's number in its client ID.
pub(super) const DEVICE: &str = "dev-";

/// A publisher and a subscriber on one connection.
#[derive(Clone)]
pub(super) struct Duplex {
    pub(super) publisher: Rc<RefCell<Publisher>>,
    pub(super) subscriber: Rc<RefCell<Subscriber>>,
}

/// The latency in nanoseconds of a message that a packet has completed.
enum Completed {
    Received(u64),
    Acknowledged(u64),
}

impl Duplex {
    fn resume(&self, session_present: bool, receive_maximum: u16) {
        self.publisher
            .borrow_mut()
            .resume(session_present, receive_maximum);
        self.subscriber
            .borrow_mut()
            .resume(session_present, receive_maximum);
    }

    fn produce(&self, context: &mut Context<'_>) {
        self.publisher
            .borrow_mut()
            .produce(context.thread, context.now_ns, context.out);
    }

    /// Leaves it to the caller to record the latency, so that readings and commands stay apart.
    fn handle(
        &self,
        context: &mut Context<'_>,
        frame: Frame,
        packet: &[u8],
    ) -> Result<Option<Completed>, Failure> {
        let mut pass = |machine: &mut dyn Machine| {
            machine.handle(context.thread, frame, packet, context.now_ns, context.out)?;
            let latency_ns = context.thread.latencies.borrow_mut().pop();
            machine.finish_read(context.thread, context.now_ns);
            Ok::<_, Failure>(latency_ns)
        };
        Ok(match frame.first_byte >> 4 {
            PUBLISH | PUBREL => pass(&mut *self.subscriber.borrow_mut())?.map(Completed::Received),
            _ => pass(&mut *self.publisher.borrow_mut())?.map(Completed::Acknowledged),
        })
    }
}

/// Publishes its state and readings, and receives commands.
pub(super) struct Device {
    number: usize,
    duplex: Duplex,
    attempt: u32,
    birth: Birth,
    /// Whether the server's Receive Maximum allows a reading beside the birth message.
    can_overlap: bool,
}

/// The progress of the birth message of the current connection.
#[derive(PartialEq, Eq)]
enum Birth {
    Due,
    Sent,
    Acknowledged,
    Removed,
}

impl Device {
    pub(super) fn new(number: usize, duplex: Duplex) -> Self {
        Self {
            number,
            duplex,
            attempt: 0,
            birth: Birth::Due,
            can_overlap: true,
        }
    }

    fn publish_state(&self, context: &mut Context<'_>, payload: Bytes) {
        context.send(&Packet::Publish(Box::new(Publish {
            dup: false,
            qos: QoS::AtLeastOnce,
            retain: true,
            topic: topic(&context.fleet.topics("states"), self.number).into(),
            packet_id: Some(STATE_ID),
            properties: PublishProperties::default(),
            payload,
        })));
    }
}

impl Role for Device {
    fn duplex(&self) -> Option<&Duplex> {
        Some(&self.duplex)
    }

    fn prepare_connect(&mut self, fleet: &Fleet, connect: &mut Connect) {
        self.attempt += 1;
        let tag = fleet.attempt_tag(self.attempt);
        connect.will = Some(Will {
            topic: topic(&fleet.topics("states"), self.number).into(),
            payload: format!("offline {tag}").into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            properties: WillProperties::default(),
        });
        connect
            .properties
            .user_properties
            .push((ATTEMPT_PROPERTY.into(), tag.into()));
        if let Some((name, password)) = fleet.plan.logins.get(self.number) {
            connect.username = Some(name.as_str().into());
            connect.password = Some(password.clone().into());
        }
    }

    fn connected(&mut self, fleet: &Fleet, session_present: bool, receive_maximum: u16) {
        fleet.ledger.lock().events[self.number].accepted(self.attempt);
        self.birth = Birth::Due;
        self.can_overlap = receive_maximum > 1;
        self.duplex
            .resume(session_present, receive_maximum.saturating_sub(1));
    }

    fn disconnected(&mut self, fleet: &Fleet) {
        fleet.ledger.lock().births[self.number] = None;
    }

    fn is_ready(&self) -> bool {
        self.birth == Birth::Acknowledged
    }

    fn produce(&mut self, context: &mut Context<'_>) {
        if context.thread.is_finishing() && self.birth != Birth::Removed {
            self.birth = Birth::Removed;
            self.publish_state(context, Bytes::new());
        } else if self.birth == Birth::Due {
            self.birth = Birth::Sent;
            let tag = context.fleet.attempt_tag(self.attempt);
            self.publish_state(context, format!("online {tag}").into());
        }
        if self.can_overlap || self.is_ready() {
            self.duplex.produce(context);
        }
    }

    fn handle(
        &mut self,
        context: &mut Context<'_>,
        frame: Frame,
        packet: &[u8],
    ) -> Result<(), Failure> {
        let ledger = &context.fleet.ledger;
        if frame.first_byte >> 4 == PUBACK
            && let (id, code) = read_acknowledgement(frame, packet)?
            && id == STATE_ID.get()
        {
            check_accepted("birth message", code)?;
            self.birth = Birth::Acknowledged;
            ledger.lock().births[self.number] = Some(self.attempt);
            return Ok(());
        }
        match self.duplex.handle(context, frame, packet)? {
            Some(Completed::Received(ns)) => ledger.lock().command_latency.record(ns),
            Some(Completed::Acknowledged(ns)) => {
                context.thread.counters.times.lock().acknowledged.record(ns);
                let period_ns = context.now_ns - ns..context.now_ns;
                ledger.lock().outages.acknowledged(self.number, period_ns);
            }
            None => {}
        }
        Ok(())
    }
}

/// Receives readings, and publishes commands.
pub(super) struct Backend(pub(super) Duplex);

impl Role for Backend {
    fn duplex(&self) -> Option<&Duplex> {
        Some(&self.0)
    }

    fn connected(&mut self, _: &Fleet, session_present: bool, receive_maximum: u16) {
        self.0.resume(session_present, receive_maximum);
    }

    fn produce(&mut self, context: &mut Context<'_>) {
        self.0.produce(context);
    }

    fn handle(
        &mut self,
        context: &mut Context<'_>,
        frame: Frame,
        packet: &[u8],
    ) -> Result<(), Failure> {
        if let Some(Completed::Received(ns)) = self.0.handle(context, frame, packet)?
            && let (_, Some(stamp)) = stamp::read(frame, packet, context.fleet.plan.payload_bytes)?
        {
            context.thread.counters.times.lock().latency.record(ns);
            let period_ns = context.now_ns - ns..context.now_ns;
            context
                .fleet
                .ledger
                .lock()
                .outages
                .received(stamp.stream, period_ns);
        }
        Ok(())
    }
}

/// Keeps the last state of each device. Like a web page, it starts afresh with each connection.
pub(super) struct Dashboard {
    pub(super) number: usize,
    /// Whether its moment to subscribe has come.
    pub(super) is_open: bool,
    pub(super) has_subscribed: bool,
}

impl Role for Dashboard {
    fn prepare_connect(&mut self, _: &Fleet, connect: &mut Connect) {
        connect.clean_start = true;
    }

    fn disconnected(&mut self, fleet: &Fleet) {
        self.has_subscribed = false;
        fleet.ledger.lock().dashboards[self.number] = None;
    }

    fn produce(&mut self, context: &mut Context<'_>) {
        if self.is_open && !self.has_subscribed {
            self.has_subscribed = true;
            let fleet = context.fleet;
            fleet.ledger.lock().dashboards[self.number] =
                Some(vec![State::Unknown; fleet.plan.devices]);
            let filter = fleet.topics("states/+");
            context.send(&subscribe_packet(
                &filter,
                QoS::AtLeastOnce,
                RetainHandling::Send,
            ));
        }
    }

    fn handle(
        &mut self,
        context: &mut Context<'_>,
        frame: Frame,
        packet: &[u8],
    ) -> Result<(), Failure> {
        if let Some(publish) = context.receive(frame, packet)?
            && let Some(Ok(device)) = publish.topic.rsplit('/').next().map(str::parse)
        {
            let state = read_state(context.fleet, &publish.payload).unwrap_or(State::Unknown);
            context.fleet.ledger.lock().show(self.number, device, state);
        }
        Ok(())
    }
}

fn read_state(fleet: &Fleet, payload: &[u8]) -> Option<State> {
    match str::from_utf8(payload).ok()?.split_once(' ')? {
        ("online", tag) => fleet.attempt_of(tag).map(State::Online),
        ("offline", tag) => fleet.attempt_of(tag).map(State::Offline),
        _ => None,
    }
}

/// Receives the lifecycle events.
pub(super) struct Watcher;

impl Role for Watcher {
    fn handle(
        &mut self,
        context: &mut Context<'_>,
        frame: Frame,
        packet: &[u8],
    ) -> Result<(), Failure> {
        if let Some(publish) = context.receive(frame, packet)?
            && let Some((device, event)) = read_event(context.fleet, &publish)
            && let Some(verifier) = context.fleet.ledger.lock().events.get_mut(device)
        {
            let mut hasher = DefaultHasher::new();
            (&publish.payload, &publish.properties.user_properties).hash(&mut hasher);
            verifier.take(event, hasher.finish());
        }
        Ok(())
    }
}

/// Returns `None` unless the event is about a device of the fleet.
fn read_event(fleet: &Fleet, publish: &Publish) -> Option<(usize, Event)> {
    #[derive(Deserialize)]
    struct Payload {
        #[serde(rename = "Event type")]
        kind: String,
        #[serde(rename = "Client ID")]
        client: String,
    }

    let Payload { kind, client } = serde_json::from_slice(&publish.payload).ok()?;
    let device = client
        .strip_prefix(&fleet.names.clients)?
        .strip_prefix(DEVICE)?;
    let mut properties = publish.properties.user_properties.iter();
    let event = match (
        kind.as_str(),
        properties.find(|(name, _)| &**name == ATTEMPT_PROPERTY),
    ) {
        ("CONNECTED", Some((_, tag))) => Event::Connected(Some(fleet.attempt_of(tag)?)),
        ("CONNECTED", None) => Event::Connected(None),
        ("DISCONNECTED", _) => Event::Disconnected,
        _ => return None,
    };
    Some((device.parse().ok()?, event))
}

impl Context<'_> {
    fn send(&mut self, packet: &Packet) {
        self.out
            .extend_from_slice(&encode(packet, self.fleet.names.target.version));
    }

    /// Handles a packet for a QoS 1 subscription. Acknowledges and returns a message.
    fn receive(&mut self, frame: Frame, packet: &[u8]) -> Result<Option<Box<Publish>>, Failure> {
        let version = self.fleet.names.target.version;
        match codec::decode(frame, Bytes::copy_from_slice(packet), Some(version))? {
            Packet::Publish(publish) => {
                if let Some(id) = publish.packet_id {
                    let [high, low] = id.get().to_be_bytes();
                    self.out.extend_from_slice(&[PUBACK << 4, 2, high, low]);
                }
                Ok(Some(publish))
            }
            Packet::Suback(suback) => {
                for code in suback.reason_codes {
                    check_accepted("subscription", code as u8)?;
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    }
}

/// A refusal ends the connection, so that the client tries again at another server.
fn check_accepted(what: &str, code: u8) -> Result<(), Failure> {
    if code < 0x80 {
        return Ok(());
    }
    let name = ReasonCode::from_byte(code).map_or("unknown Reason Code", ReasonCode::name);
    Err(Failure::Protocol(format!("the {what} was refused: {name}")))
}
