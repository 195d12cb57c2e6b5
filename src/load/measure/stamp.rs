//! The stamp that identifies each message (run, stream, sequence number and scheduled send time),
//! and a pre-encoded PUBLISH that carries it.

use bytes::{Bytes, BytesMut};

use crate::failure::Failure;
use crate::mqtt::codec::{self, Frame};
use crate::mqtt::packet::{Publish, PublishProperties};
use crate::mqtt::{Packet, ProtocolVersion, QoS};

/// Size of a stamp, which is the minimum payload size.
pub(crate) const STAMP_BYTES: usize = 24;
/// Number of digits at the end of every topic.
pub(crate) const TOPIC_DIGITS: usize = 7;
/// Maximum number of topics in a run.
pub(crate) const TOPICS_MAX: usize = 10_000_000;

const DUP: u8 = 0b1000;

/// The first bytes of each payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// Identifies the run, so that leftovers from another run are not counted.
    pub(crate) run: u32,
    pub(crate) stream: u32,
    /// Consecutive within a stream, starting at 0.
    pub(crate) sequence: u64,
    /// The scheduled send time on the run's clock.
    pub(crate) at_ns: u64,
}

impl Stamp {
    fn write(self, to: &mut [u8]) {
        let Some(to) = to.first_chunk_mut::<STAMP_BYTES>() else {
            return;
        };
        to[..4].copy_from_slice(&self.run.to_be_bytes());
        to[4..8].copy_from_slice(&self.stream.to_be_bytes());
        to[8..16].copy_from_slice(&self.sequence.to_be_bytes());
        to[16..].copy_from_slice(&self.at_ns.to_be_bytes());
    }

    pub(crate) fn read(from: &[u8]) -> Option<Self> {
        let [a, b, c, d, e, f, g, h, rest @ ..] = *from.first_chunk::<STAMP_BYTES>()?;
        let (sequence, at) = rest.split_first_chunk::<8>()?;
        Some(Self {
            run: u32::from_be_bytes([a, b, c, d]),
            stream: u32::from_be_bytes([e, f, g, h]),
            sequence: u64::from_be_bytes(*sequence),
            at_ns: u64::from_be_bytes(at.try_into().ok()?),
        })
    }
}

pub(crate) fn topic(prefix: &str, number: usize) -> String {
    format!("{prefix}/{number:0TOPIC_DIGITS$}")
}

/// An encoded PUBLISH, with the offsets of the fields that change per message.
pub(crate) struct Template {
    packet: Vec<u8>,
    digits_at: usize,
    packet_id_at: Option<usize>,
    stamp_at: usize,
    run: u32,
}

impl Template {
    pub(crate) fn new(
        version: ProtocolVersion,
        qos: QoS,
        retain: bool,
        prefix: &str,
        payload_bytes: usize,
        run: u32,
    ) -> Self {
        Self::with_properties(
            version,
            (qos, retain),
            prefix,
            PublishProperties::default(),
            payload_bytes,
            run,
        )
    }

    pub(crate) fn with_properties(
        version: ProtocolVersion,
        (qos, retain): (QoS, bool),
        prefix: &str,
        properties: PublishProperties,
        payload_bytes: usize,
        run: u32,
    ) -> Self {
        let topic = topic(prefix, 0);
        let topic_len = topic.len();
        let has_id = qos != QoS::AtMostOnce;
        let publish = Publish {
            dup: false,
            qos,
            retain,
            topic: topic.into(),
            packet_id: has_id.then_some(std::num::NonZeroU16::MIN),
            properties,
            payload: Bytes::from(vec![b'.'; payload_bytes]),
        };
        let mut out = BytesMut::new();
        codec::encode(&Packet::Publish(Box::new(publish)), version, &mut out);
        let header_len = codec::frame(&out, codec::MAX_PACKET_SIZE)
            .ok()
            .flatten()
            .map_or(0, |frame| frame.header_len);
        Self {
            digits_at: header_len + 2 + topic_len - TOPIC_DIGITS,
            packet_id_at: has_id.then_some(header_len + 2 + topic_len),
            stamp_at: out.len() - payload_bytes,
            packet: out.to_vec(),
            run,
        }
    }

    /// Appends one message.
    pub(crate) fn append(&mut self, message: &Message, out: &mut Vec<u8>) {
        let Message {
            packet_id,
            dup,
            topic,
            stream,
            sequence,
            at_ns,
        } = *message;
        let mut rest = topic;
        if let Some(digits) = self
            .packet
            .get_mut(self.digits_at..self.digits_at + TOPIC_DIGITS)
        {
            for digit in digits.iter_mut().rev() {
                *digit = b'0' + u8::try_from(rest % 10).unwrap_or(0);
                rest /= 10;
            }
        }
        if let Some(id) = self
            .packet_id_at
            .and_then(|at| self.packet.get_mut(at..at + 2))
        {
            id.copy_from_slice(&packet_id.to_be_bytes());
        }
        if let Some(payload) = self.packet.get_mut(self.stamp_at..) {
            Stamp {
                run: self.run,
                stream,
                sequence,
                at_ns,
            }
            .write(payload);
        }
        let at = out.len();
        out.extend_from_slice(&self.packet);
        if dup && let Some(first) = out.get_mut(at) {
            *first |= DUP;
        }
    }
}

/// The fields that differ between a publisher's messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Message {
    /// Unused for QoS 0.
    pub(crate) packet_id: u16,
    pub(crate) dup: bool,
    pub(crate) topic: u32,
    pub(crate) stream: u32,
    pub(crate) sequence: u64,
    pub(crate) at_ns: u64,
}

/// Reads the packet identifier, if any, and the stamp of a PUBLISH in place. A full decode would
/// cost more than the rest of the client. The stamp is `None` if the packet is too short to belong
/// to this run.
pub(crate) fn read(
    frame: Frame,
    packet: &[u8],
    payload_bytes: usize,
) -> Result<(Option<[u8; 2]>, Option<Stamp>), Failure> {
    let pair = |at: usize| {
        let pair = packet
            .get(at..at + 2)
            .and_then(|two| <[u8; 2]>::try_from(two).ok());
        pair.ok_or_else(|| Failure::Protocol("truncated PUBLISH".into()))
    };
    let has_id = frame.first_byte & 0b0110 != 0;
    let packet_id = if has_id {
        let topic_len = usize::from(u16::from_be_bytes(pair(frame.header_len)?));
        Some(pair(frame.header_len + 2 + topic_len)?)
    } else {
        None
    };
    let payload = packet
        .len()
        .checked_sub(payload_bytes)
        .and_then(|at| packet.get(at..));
    Ok((packet_id, payload.and_then(Stamp::read)))
}

/// Reads the packet identifier and reason code of an acknowledgement. A missing code is 0.
pub(crate) fn read_acknowledgement(frame: Frame, packet: &[u8]) -> Result<(u16, u8), Failure> {
    match packet.get(frame.header_len..) {
        Some([high, low]) => Ok((u16::from_be_bytes([*high, *low]), 0)),
        Some([high, low, code, ..]) => Ok((u16::from_be_bytes([*high, *low]), *code)),
        _ => Err(Failure::Protocol("truncated acknowledgement".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_produces_decodable_packets_in_every_version() {
        for version in [ProtocolVersion::V3_1_1, ProtocolVersion::V5] {
            for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
                for payload_bytes in [STAMP_BYTES, 64, 20_000] {
                    let mut template = Template::new(version, qos, true, "a/b", payload_bytes, 7);
                    let mut out = Vec::new();
                    let message = Message {
                        packet_id: 515,
                        dup: qos != QoS::AtMostOnce,
                        topic: 1_234_567,
                        stream: 9,
                        sequence: 1 << 40,
                        at_ns: 5,
                    };
                    template.append(&message, &mut out);
                    let frame = codec::frame(&out, codec::MAX_PACKET_SIZE).unwrap().unwrap();
                    let (id, stamp) = read(frame, &out, payload_bytes).unwrap();
                    assert_eq!(
                        stamp,
                        Some(Stamp {
                            run: 7,
                            stream: 9,
                            sequence: 1 << 40,
                            at_ns: 5
                        })
                    );
                    assert_eq!(id, (qos != QoS::AtMostOnce).then_some([2, 3]));
                    let Packet::Publish(publish) =
                        codec::decode(frame, Bytes::from(out), Some(version)).unwrap()
                    else {
                        panic!()
                    };
                    assert_eq!(
                        (
                            &*publish.topic,
                            publish.qos,
                            publish.retain,
                            publish.payload.len()
                        ),
                        ("a/b/1234567", qos, true, payload_bytes)
                    );
                    assert_eq!(publish.dup, message.dup);
                    assert_eq!(
                        publish.packet_id.map(std::num::NonZeroU16::get),
                        (qos != QoS::AtMostOnce).then_some(515)
                    );
                }
            }
        }
    }

    #[test]
    fn a_short_packet_is_foreign_or_malformed() {
        let foreign = [0x30, 5, 0, 1, b'a', b'x', b'y'];
        let frame = codec::frame(&foreign, 100).unwrap().unwrap();
        assert_eq!(read(frame, &foreign, 24), Ok((None, None)));
        let broken = [0x32, 2, 0, 9];
        let frame = codec::frame(&broken, 100).unwrap().unwrap();
        assert!(read(frame, &broken, 24).is_err());
        let ack = [0x40, 3, 1, 2, 0x97];
        assert_eq!(
            read_acknowledgement(codec::frame(&ack, 100).unwrap().unwrap(), &ack),
            Ok((258, 0x97))
        );
        let short = [0x40, 1, 1];
        assert!(read_acknowledgement(codec::frame(&short, 100).unwrap().unwrap(), &short).is_err());
    }
}
