//! A blocking MQTT 3.1.1 connection that sends bursts of packets, for which MQTT 5 has a window.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::BytesMut;
use troupemq_mqtt::codec::{self, MAX_PACKET_SIZE};
use troupemq_mqtt::{Packet, ProtocolVersion};

use crate::common::Failure;

/// Packet types.
const CONNACK: u8 = 2;
pub(super) const PUBLISH: u8 = 3;
pub(super) const PUBACK: u8 = 4;
pub(super) const SUBACK: u8 = 9;
pub(super) const UNSUBACK: u8 = 11;

const PATIENCE: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    stream: TcpStream,
    input: BytesMut,
}

impl Connection {
    pub(super) fn open(
        address: SocketAddr,
        id: &str,
        is_persistent: bool,
    ) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut connection = Self {
            stream,
            input: BytesMut::new(),
        };
        let flags = if is_persistent { 0 } else { 2 };
        let connect = packet(
            0x10,
            &[text("MQTT"), vec![4, flags, 0, 0], text(id)].concat(),
        );
        connection.exchange(&[connect], &[(CONNACK, 1)])?;
        Ok(connection)
    }

    /// Sends the packets at once, and reads until it has the wanted number of each type. It
    /// acknowledges the messages.
    pub(super) fn exchange(
        &mut self,
        packets: &[Vec<u8>],
        wanted: &[(u8, usize)],
    ) -> Result<(), Failure> {
        self.stream.write_all(&packets.concat())?;
        let mut received = [0; 16];
        let mut buffer = vec![0; 64 * 1024];
        while wanted
            .iter()
            .any(|(kind, count)| received[usize::from(*kind)] < *count)
        {
            let len = self.stream.read(&mut buffer)?;
            if len == 0 {
                return Err("the node closed a connection".into());
            }
            self.input.extend_from_slice(&buffer[..len]);
            let mut acknowledgements = Vec::new();
            while let Some(frame) = codec::frame(&self.input, MAX_PACKET_SIZE)?
                && frame.total_len() <= self.input.len()
            {
                received[usize::from(frame.first_byte >> 4)] += 1;
                let bytes = self.input.split_to(frame.total_len()).freeze();
                if let Packet::Publish(message) =
                    codec::decode(frame, bytes, Some(ProtocolVersion::V3_1_1))?
                    && let Some(id) = message.packet_id
                {
                    acknowledgements.extend(packet(0x40, &id.get().to_be_bytes()));
                }
            }
            self.stream.write_all(&acknowledgements)?;
        }
        Ok(())
    }
}

/// A PUBLISH with QoS 1. Each `number` gives another Packet Identifier.
pub(super) fn publish(number: usize, topic: &str, bytes: usize, retain: bool) -> Vec<u8> {
    let body = [text(topic), two_bytes(number + 1), vec![b'x'; bytes]].concat();
    packet(0x32 | u8::from(retain), &body)
}

pub(super) fn subscribe(number: usize, filters: impl IntoIterator<Item = String>) -> Vec<u8> {
    let mut body = two_bytes(number + 1);
    for filter in filters {
        body.extend(text(&filter));
        body.push(1);
    }
    packet(0x82, &body)
}

pub(super) fn unsubscribe(number: usize, filter: &str) -> Vec<u8> {
    packet(0xa2, &[two_bytes(number + 1), text(filter)].concat())
}

fn packet(first_byte: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![first_byte];
    let mut rest = body.len();
    while rest > 0x7f {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
    bytes.extend_from_slice(body);
    bytes
}

fn text(text: &str) -> Vec<u8> {
    [&two_bytes(text.len()), text.as_bytes()].concat()
}

fn two_bytes(number: usize) -> Vec<u8> {
    u16::try_from(number)
        .expect("a small number")
        .to_be_bytes()
        .into()
}
