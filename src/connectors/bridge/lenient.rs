//! Decodes the packets of a remote broker, including those that the codec refuses from a client.
//!
//! Brokers pass on messages that they have not fully checked. Ending the connection for one would
//! only make the remote session send it again.

use bytes::Bytes;
use bytestring::ByteString;
use troupemq_mqtt::codec::{self, DecodeError, Frame};
use troupemq_mqtt::packet::{PacketId, Publish, PublishAck, PublishProperties};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode, topic_name};

const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREC: u8 = 5;

#[derive(Debug)]
pub(super) enum Decoded {
    Packet(Packet),
    /// A PUBLISH without its invalid properties.
    Repaired(Box<Publish>, DecodeError),
    /// A PUBLISH that can only be acknowledged.
    Unusable {
        topic: String,
        qos: QoS,
        packet_id: Option<PacketId>,
        error: DecodeError,
    },
}

pub(super) fn decode(
    frame: Frame,
    packet: &Bytes,
    version: ProtocolVersion,
) -> Result<Decoded, DecodeError> {
    let error = match codec::decode(frame, packet.clone(), Some(version)) {
        Ok(packet) => return Ok(Decoded::Packet(packet)),
        Err(error) => error,
    };
    let mut body = Fields(packet.slice(frame.header_len..));
    match frame.first_byte >> 4 {
        PUBLISH => Ok(publish(frame.first_byte, body, version, error)),
        kind @ (PUBACK | PUBREC) => {
            let packet_id = body.packet_id().ok_or(error)?;
            let code = match body.array() {
                Some([code @ 0x80..=0xff]) => {
                    ReasonCode::from_byte(code).unwrap_or(ReasonCode::UnspecifiedError)
                }
                _ => ReasonCode::Success,
            };
            let ack = PublishAck::new(packet_id, code);
            Ok(Decoded::Packet(if kind == PUBACK {
                Packet::Puback(ack)
            } else {
                Packet::Pubrec(ack)
            }))
        }
        _ => Err(error),
    }
}

fn publish(flags: u8, mut body: Fields, version: ProtocolVersion, error: DecodeError) -> Decoded {
    let qos = match (flags >> 1) & 3 {
        0 => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        _ => QoS::ExactlyOnce,
    };
    let name = body.binary();
    let packet_id = if name.is_some() && qos != QoS::AtMostOnce {
        body.packet_id()
    } else {
        None
    };
    let block = if version.is_v5() {
        body.variable_integer().and_then(|len| body.take(len))
    } else {
        Some(Bytes::new())
    };
    let Some((topic, block)) = name.clone().and_then(topic).zip(block) else {
        return Decoded::Unusable {
            topic: String::from_utf8_lossy(&name.unwrap_or_default()).into_owned(),
            qos,
            packet_id,
            error,
        };
    };
    let mut block = Fields(block);
    let mut properties = PublishProperties::default();
    while read_property(&mut block, &mut properties).is_some() {}
    let publish = Publish {
        dup: flags & 8 != 0,
        qos,
        retain: flags & 1 == 1,
        topic,
        packet_id,
        properties,
        payload: body.0,
    };
    Decoded::Repaired(Box::new(publish), error)
}

/// Keeps the next property if it is valid. Returns `None` if its end cannot be found.
fn read_property(block: &mut Fields, properties: &mut PublishProperties) -> Option<()> {
    match block.array()? {
        [0x01] => {
            properties.payload_format_indicator = Some(u8::from_be_bytes(block.array()?))
                .filter(|value| *value <= 1)
                .map(|value| value == 1)
        }
        [0x02] => properties.message_expiry_interval = Some(u32::from_be_bytes(block.array()?)),
        [0x03] => properties.content_type = string(block.binary()?),
        [0x08] => properties.response_topic = topic(block.binary()?),
        [0x09] => properties.correlation_data = Some(block.binary()?),
        // The bridge asks for neither Subscription Identifiers nor Topic Aliases.
        [0x0b] => _ = block.variable_integer()?,
        [0x23] => _ = block.take(2)?,
        [0x26] => properties
            .user_properties
            .extend(string(block.binary()?).zip(string(block.binary()?))),
        _ => return None,
    }
    Some(())
}

fn string(bytes: Bytes) -> Option<ByteString> {
    ByteString::try_from(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
}

fn topic(bytes: Bytes) -> Option<ByteString> {
    string(bytes).filter(|text| topic_name::is_valid(text))
}

/// The unread part of a packet.
struct Fields(Bytes);

impl Fields {
    fn take(&mut self, len: usize) -> Option<Bytes> {
        (len <= self.0.len()).then(|| self.0.split_to(len))
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.first_chunk().copied()
    }

    fn packet_id(&mut self) -> Option<PacketId> {
        PacketId::new(u16::from_be_bytes(self.array()?))
    }

    fn binary(&mut self) -> Option<Bytes> {
        let len = u16::from_be_bytes(self.array()?);
        self.take(len.into())
    }

    fn variable_integer(&mut self) -> Option<usize> {
        let last = self.0.iter().take(4).position(|byte| byte & 0x80 == 0)?;
        Some(
            self.take(last + 1)?
                .iter()
                .rev()
                .fold(0, |value, byte| (value << 7) | usize::from(byte & 0x7f)),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn decoded(first_byte: u8, body: &[u8]) -> Decoded {
        let packet = Bytes::from([&[first_byte, u8::try_from(body.len()).unwrap()], body].concat());
        decode(
            codec::frame(&packet, 200).unwrap().unwrap(),
            &packet,
            ProtocolVersion::V5,
        )
        .unwrap()
    }

    #[test]
    fn a_message_loses_only_its_invalid_property() {
        let invalid: [&[u8]; 8] = [
            b"\x01\x02",
            b"\x08\0\x01#",
            b"\x03\0\x01\xff",
            b"\x26\0\x01\0\0\0",
            b"\x0b\0",
            b"\x23\0\0",
            b"\x7f",
            b"\x09\0\x09",
        ];
        for property in invalid {
            let len = [u8::try_from(property.len()).unwrap() + 7];
            let result = decoded(
                0x32,
                &[
                    &b"\0\x01t\0\x05"[..],
                    &len,
                    b"\x26\0\x01k\0\x01v",
                    property,
                    b"payload",
                ]
                .concat(),
            );
            let Decoded::Repaired(publish, _) = result else {
                panic!("{result:?}")
            };
            let expected = PublishProperties {
                user_properties: vec![("k".into(), "v".into())],
                ..PublishProperties::default()
            };
            assert_eq!(
                (&publish.properties, &publish.payload[..]),
                (&expected, &b"payload"[..])
            );
        }
    }

    #[test]
    fn a_message_without_a_valid_topic_or_payload_can_be_acknowledged() {
        for body in [
            b"\0\x01#\0\x05\0",
            b"\0\x01\xff\0\x05\0",
            b"\0\x01\0\0\x05\0",
            b"\0\x01t\0\x05\x09",
        ] {
            assert!(
                matches!(decoded(0x32, body), Decoded::Unusable { packet_id, .. } if packet_id == PacketId::new(5)),
                "{body:?}"
            );
        }
    }

    #[test]
    fn a_puback_may_have_any_code() {
        for (byte, code) in [
            (0x95, ReasonCode::PacketTooLarge),
            (0xfe, ReasonCode::UnspecifiedError),
            (1, ReasonCode::Success),
        ] {
            assert_matches!(decoded(0x40, &[0, 5, byte]), Decoded::Packet(Packet::Puback(ack)) if ack.reason_code == code);
        }
    }
}
