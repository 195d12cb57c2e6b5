//! A blocking wrapper around the load tool's client, for use with one thread each.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::time::timeout;
use troupemq_load::{Session, Target, TargetPlan, encode};
use troupemq_mqtt::packet::{Publish, RetainHandling, Unsubscribe};
use troupemq_mqtt::{Packet, QoS, codec};

use super::{client, new_runtime};

const PATIENCE: Duration = Duration::from_secs(60);
const SESSION_EXPIRY_S: u32 = 100_000;
const INBOX_BYTES: usize = 64 * 1024;

pub(crate) struct Client {
    runtime: Runtime,
    client: troupemq_load::Client,
    out: Vec<u8>,
    in_flight: usize,
    /// PUBLISH packets that may be unacknowledged.
    pub window: usize,
    /// The Message Expiry Interval of published messages.
    pub expiry_s: Option<u32>,
    packet_id: u16,
}

impl Client {
    /// Connects; a persistent session is resumed or made.
    pub(crate) fn connect(server: SocketAddr, id: &str, persistent: bool) -> Self {
        let session = if persistent {
            Session::kept(SESSION_EXPIRY_S)
        } else {
            Session::CLEAN
        };
        let runtime = new_runtime().expect("a runtime");
        let mut client = runtime
            .block_on(troupemq_load::Client::open(
                &target(server),
                0,
                id,
                &session,
            ))
            .expect("a connection");
        client.inbox.grow_to(INBOX_BYTES);
        let window = usize::from(client.receive_maximum);
        Self {
            runtime,
            client,
            out: Vec::new(),
            in_flight: 0,
            window,
            expiry_s: None,
            packet_id: 0,
        }
    }

    /// Whether the server accepts a client.
    pub(crate) fn is_served(server: SocketAddr) -> bool {
        let runtime = new_runtime().expect("a runtime");
        runtime
            .block_on(troupemq_load::Client::open(
                &target(server),
                0,
                "",
                &Session::CLEAN,
            ))
            .is_ok()
    }

    pub(crate) fn subscribe(&mut self, filter: &str) {
        self.runtime
            .block_on(self.client.subscribe(filter, QoS::AtLeastOnce))
            .expect("a subscription");
    }

    /// Subscribes or unsubscribes while messages arrive. `receive` skips the answer.
    pub(crate) fn set_subscribed(&mut self, filter: &str, is_subscribed: bool) {
        let packet = if is_subscribed {
            client::subscribe(filter, RetainHandling::DoNotSend)
        } else {
            Packet::Unsubscribe(Box::new(Unsubscribe {
                packet_id: NonZeroU16::MIN,
                user_properties: Vec::new(),
                filters: vec![filter.into()],
            }))
        };
        self.out
            .extend_from_slice(&encode(&packet, self.client.version));
        self.flush();
    }

    /// Buffers a QoS 1 message as soon as the window has room. It is sent at the next wait.
    pub(crate) fn publish(&mut self, topic: &str, payload: &[u8]) {
        if self.in_flight >= self.window {
            self.take_acknowledgement();
        }
        self.packet_id = self.packet_id.checked_add(1).unwrap_or(1);
        let id = NonZeroU16::new(self.packet_id).expect("not 0");
        let mut packet = troupemq_load::publish(topic, QoS::AtLeastOnce, id, payload);
        if let Packet::Publish(publish) = &mut packet {
            publish.properties.message_expiry_interval = self.expiry_s;
        }
        self.out
            .extend_from_slice(&encode(&packet, self.client.version));
        self.in_flight += 1;
    }

    /// Publishes one message, and returns false if the broker refuses it.
    pub(crate) fn is_accepted(&mut self, topic: &str, payload: &[u8]) -> bool {
        self.await_acknowledgements();
        self.publish(topic, payload);
        self.in_flight = 0;
        matches!(self.next(), Packet::Puback(ack) if !ack.reason_code.is_error())
    }

    pub(crate) fn await_acknowledgements(&mut self) {
        self.flush();
        while self.in_flight > 0 {
            self.take_acknowledgement();
        }
    }

    /// Receives and acknowledges `count` messages, passing each topic and payload to `visit`.
    pub(crate) fn receive(&mut self, count: usize, mut visit: impl FnMut(&[u8], &[u8])) {
        for _ in 0..count {
            let publish = self.next_publish();
            visit(publish.topic.as_bytes(), &publish.payload);
        }
        self.flush();
    }

    /// Receives one message, and closes without acknowledging it.
    pub(crate) fn glance(mut self, visit: impl FnOnce(&[u8], &[u8])) {
        let publish = self.next_publish();
        visit(publish.topic.as_bytes(), &publish.payload);
        self.out.clear();
    }

    /// Disconnects and waits for the close, after which all earlier packets have been handled.
    pub(crate) fn disconnect(self) {
        self.runtime
            .block_on(self.client.disconnect())
            .expect("sent");
    }

    fn next_publish(&mut self) -> Publish {
        match self.next() {
            Packet::Publish(publish) => {
                let id = publish.packet_id.expect("QoS 1").get().to_be_bytes();
                self.out.extend_from_slice(&[0x40, 2, id[0], id[1]]);
                *publish
            }
            Packet::Suback(ack) if !ack.reason_codes.iter().any(|code| code.is_error()) => {
                self.next_publish()
            }
            Packet::Unsuback(_) => self.next_publish(),
            other => panic!("{other:?} instead of PUBLISH"),
        }
    }

    fn take_acknowledgement(&mut self) {
        match self.next() {
            Packet::Puback(ack) => assert!((ack.reason_code as u8) < 0x80, "{:?}", ack.reason_code),
            other => panic!("{other:?} instead of PUBACK"),
        }
        self.in_flight -= 1;
    }

    fn flush(&mut self) {
        self.runtime
            .block_on(self.client.stream.write_all(&self.out))
            .expect("sent");
        self.out.clear();
    }

    /// Flushes pending output and waits for the next packet.
    fn next(&mut self) -> Packet {
        loop {
            if let Some((frame, bytes)) = self.client.inbox.take().expect("a packet") {
                let packet = Bytes::copy_from_slice(bytes);
                return codec::decode(frame, packet, Some(self.client.version)).expect("a packet");
            }
            self.flush();
            let troupemq_load::Client { inbox, stream, .. } = &mut self.client;
            let filled = self
                .runtime
                .block_on(async { timeout(PATIENCE, inbox.fill(stream)).await });
            filled
                .expect("a packet before the timeout")
                .expect("an open connection");
        }
    }
}

fn target(server: SocketAddr) -> Target {
    let plan = TargetPlan {
        servers: vec![server.to_string()],
        keep_alive: 0,
        connect_timeout: PATIENCE,
        ..TargetPlan::default()
    };
    Target::find(&plan).expect("a server")
}
