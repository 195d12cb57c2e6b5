//! A client that does only what a scenario asks for, and answers at once.

use std::cell::RefCell;
use std::num::NonZeroU16;
use std::rc::Rc;

use bytes::BytesMut;

use crate::mqtt::packet::{
    Connect, ConnectProperties, Packet, Publish, PublishProperties, Will, WillProperties,
};
use crate::mqtt::{QoS, codec};
use crate::sim::clients::client::{VERSION, ack, subscribe};
use crate::sim::machine::pipe::Pipe;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Session {
    Clean,
    Persistent,
}

pub(crate) struct Device {
    pipe: Rc<RefCell<Pipe>>,
    read: BytesMut,
    /// It subscribes after the CONNACK.
    filter: Option<String>,
    is_ready: bool,
    pub received: usize,
    pub acknowledged: usize,
}

impl Device {
    pub(crate) fn connect(
        pipe: Rc<RefCell<Pipe>>,
        id: &str,
        session: Session,
        filter: Option<&str>,
    ) -> Self {
        Self::open(pipe, id, session, filter, None)
    }

    /// A persistent session whose client id is also the topic of its Will.
    pub(crate) fn with_will(pipe: Rc<RefCell<Pipe>>, id: &str, retain: bool) -> Self {
        let will = Will {
            topic: id.into(),
            payload: "offline".into(),
            qos: QoS::AtLeastOnce,
            retain,
            properties: WillProperties::default(),
        };
        Self::open(pipe, id, Session::Persistent, None, Some(will))
    }

    fn open(
        pipe: Rc<RefCell<Pipe>>,
        id: &str,
        session: Session,
        filter: Option<&str>,
        will: Option<Will>,
    ) -> Self {
        let filter = filter.map(str::to_owned);
        let device = Self {
            pipe,
            read: BytesMut::new(),
            filter,
            is_ready: false,
            received: 0,
            acknowledged: 0,
        };
        let session_expiry_interval = (session == Session::Persistent).then_some(3_600);
        device.send(&Packet::Connect(Box::new(Connect {
            protocol: VERSION,
            client_id: id.into(),
            clean_start: session == Session::Clean,
            keep_alive: 0,
            will,
            username: None,
            password: None,
            properties: ConnectProperties {
                session_expiry_interval,
                ..ConnectProperties::default()
            },
        })));
        device
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Any earlier message with this `id` must be acknowledged.
    pub(crate) fn publish(&self, id: u16, topic: &str, qos: QoS, retain: bool) {
        let packet_id = NonZeroU16::new(id);
        let properties = PublishProperties::default();
        let payload = vec![b'x'; 64].into();
        self.send(&Packet::Publish(Box::new(Publish {
            dup: false,
            qos,
            retain,
            topic: topic.into(),
            packet_id,
            properties,
            payload,
        })));
    }

    /// Handles the packets that have arrived.
    pub(crate) fn poll(&mut self) -> &Self {
        self.read.unsplit(self.pipe.borrow_mut().take());
        while let Some(frame) = codec::frame(&self.read, codec::MAX_PACKET_SIZE)
            .unwrap()
            .filter(|frame| frame.total_len() <= self.read.len())
        {
            match codec::decode(
                frame,
                self.read.split_to(frame.total_len()).freeze(),
                Some(VERSION),
            )
            .unwrap()
            {
                Packet::Connack(connack) if !connack.reason_code.is_error() => {
                    match self.filter.take() {
                        Some(filter) => self.send(&Packet::Subscribe(Box::new(subscribe(&[(
                            filter,
                            QoS::AtLeastOnce,
                        )])))),
                        None => self.is_ready = true,
                    }
                }
                Packet::Suback(suback)
                    if !suback.reason_codes.iter().any(|code| code.is_error()) =>
                {
                    self.is_ready = true
                }
                Packet::Puback(ack) | Packet::Pubrec(ack) if !ack.reason_code.is_error() => {
                    self.acknowledged += 1
                }
                Packet::Publish(publish) => {
                    self.received += 1;
                    self.send(&Packet::Puback(ack(publish.packet_id.unwrap().get())));
                }
                other => panic!("unexpected {other:?}"),
            }
        }
        self
    }

    fn send(&self, packet: &Packet) {
        let mut bytes = BytesMut::new();
        codec::encode(packet, VERSION, &mut bytes);
        self.pipe.borrow_mut().send(&bytes);
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        self.pipe.borrow_mut().close();
    }
}
