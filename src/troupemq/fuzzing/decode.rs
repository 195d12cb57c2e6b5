//! Fuzzes the decoder of each MQTT version with a byte stream.

use bytes::{Bytes, BytesMut};

use crate::mqtt::codec::{
    DecodeError, Frame, MAX_PACKET_SIZE, connect_version, decode, encode, encoded_len, frame,
};
use crate::mqtt::packet::{Packet, SubscriptionRequest};
use crate::mqtt::{ProtocolVersion, UserProperties};

/// Bound on the heap that a decoded packet owns, excluding slices of its input. The worst case is
/// an empty string in an UNSUBSCRIBE: two bytes on the wire for a 32-byte slot, in a vector that
/// may be half empty.
const OWNED_FIXED_BYTES: usize = 1024;
const OWNED_PER_BYTE: usize = 32;
/// A size limit low enough for fuzz inputs to exceed.
const SMALL_PACKET_BYTES: usize = 64;

pub fn decode_v3_1(data: &[u8]) {
    decode_stream(data, ProtocolVersion::V3_1);
}

pub fn decode_v3_1_1(data: &[u8]) {
    decode_stream(data, ProtocolVersion::V3_1_1);
}

pub fn decode_v5(data: &[u8]) {
    decode_stream(data, ProtocolVersion::V5);
}

fn decode_stream(data: &[u8], version: ProtocolVersion) {
    let stream = Bytes::copy_from_slice(data);
    // Both before and after the connection's version is known.
    for negotiated in [None, Some(version)] {
        for limit in [SMALL_PACKET_BYTES, MAX_PACKET_SIZE] {
            let whole = read(&stream, negotiated, limit, &[]);
            for (packet, version) in &whole.packets {
                survives_a_round_trip(packet, *version);
            }
            for at in split_places(data.len()) {
                assert_eq!(
                    read(&stream, negotiated, limit, &[at]),
                    whole,
                    "split at {at}"
                );
            }
        }
    }
    // Also decode with a fixed header that matches the input's length, to reach packet bodies more
    // often.
    if let Some(&first_byte) = data.first() {
        let frame = Frame {
            first_byte,
            header_len: 1,
            remaining_len: data.len() - 1,
        };
        for negotiated in [None, Some(version)] {
            if let Ok(packet) = decode(frame, stream.clone(), negotiated) {
                assert!(owned_bytes(&packet) <= OWNED_FIXED_BYTES + OWNED_PER_BYTE * data.len());
                survives_a_round_trip(&packet, negotiated.unwrap_or(version));
            }
        }
    }
}

/// The result of decoding a stream.
#[derive(Debug, PartialEq)]
struct Reading {
    packets: Vec<(Packet, ProtocolVersion)>,
    error: Option<DecodeError>,
    /// The version in which a malformed CONNECT is refused.
    refused_in: Option<ProtocolVersion>,
    /// Bytes of an incomplete packet.
    left: usize,
}

/// Decodes the stream in chunks that end at `ends`.
fn read(
    stream: &Bytes,
    mut version: Option<ProtocolVersion>,
    limit: usize,
    ends: &[usize],
) -> Reading {
    let mut reading = Reading {
        packets: Vec::new(),
        error: None,
        refused_in: None,
        left: 0,
    };
    let mut buffer = BytesMut::new();
    let mut start = 0;
    for end in ends.iter().copied().chain([stream.len()]) {
        buffer.extend_from_slice(&stream[start..end]);
        start = end;
        loop {
            let framed = match frame(&buffer, limit) {
                Ok(Some(framed)) => framed,
                Ok(None) => break,
                Err(error) => {
                    // The fixed header alone is enough for this error.
                    assert_eq!(
                        frame(&buffer[..buffer.len().min(5)], limit),
                        Err(error.clone())
                    );
                    reading.error = Some(error);
                    return reading;
                }
            };
            assert!(framed.total_len() <= limit && (2..=5).contains(&framed.header_len));
            if buffer.len() < framed.total_len() {
                break;
            }
            let bytes = buffer.split_to(framed.total_len()).freeze();
            match decode(framed, bytes.clone(), version) {
                Ok(packet) => {
                    assert!(
                        owned_bytes(&packet) <= OWNED_FIXED_BYTES + OWNED_PER_BYTE * bytes.len()
                    );
                    if let (Packet::Connect(connect), None) = (&packet, version) {
                        assert_eq!(connect_version(&bytes), Some(connect.protocol));
                        version = Some(connect.protocol);
                    }
                    // Only a CONNECT decodes without a version.
                    reading
                        .packets
                        .push((packet, version.unwrap_or(ProtocolVersion::V5)));
                }
                Err(error) => {
                    reading.refused_in = connect_version(&bytes);
                    reading.error = Some(error);
                    return reading;
                }
            }
        }
    }
    reading.left = buffer.len();
    reading
}

/// Every split position of a short stream, and a sample of those of a long one.
fn split_places(len: usize) -> impl Iterator<Item = usize> {
    (1..len).step_by(len / 48 + 1)
}

/// Checks that a decoded packet re-encodes to its predicted length and decodes to the same packet.
fn survives_a_round_trip(packet: &Packet, version: ProtocolVersion) {
    let again = encoded(packet, version);
    assert_eq!(again.len(), encoded_len(packet, version));
    assert_eq!(decoded(&again, version).as_ref(), Ok(packet));
    if !version.is_v5() {
        return;
    }
    // A packet from an MQTT 5 client may also be encoded for older clients, which must be able to
    // decode it.
    for older in [ProtocolVersion::V3_1, ProtocolVersion::V3_1_1] {
        let bytes = encoded(packet, older);
        assert_eq!(bytes.len(), encoded_len(packet, older));
        let without_topic = matches!(packet, Packet::Publish(publish) if publish.topic.is_empty());
        if !bytes.is_empty() && !without_topic {
            let read = decoded(&bytes, older);
            assert!(read.is_ok(), "{packet:?} for {older:?}: {read:?}");
        }
    }
}

fn encoded(packet: &Packet, version: ProtocolVersion) -> Bytes {
    let mut out = BytesMut::new();
    encode(packet, version, &mut out);
    out.freeze()
}

fn decoded(bytes: &Bytes, version: ProtocolVersion) -> Result<Packet, DecodeError> {
    match frame(bytes, MAX_PACKET_SIZE)? {
        Some(frame) => decode(frame, bytes.clone(), Some(version)),
        None => Err(DecodeError::RemainingLength),
    }
}

/// Heap bytes that the packet owns, excluding slices of its input and its own box.
fn owned_bytes(packet: &Packet) -> usize {
    let pairs =
        |properties: &UserProperties| properties.capacity() * size_of::<(String, String)>().max(64);
    match packet {
        Packet::Connect(p) => {
            pairs(&p.properties.user_properties)
                + p.will
                    .as_ref()
                    .map_or(0, |w| pairs(&w.properties.user_properties))
        }
        Packet::Connack(p) => pairs(&p.properties.user_properties),
        Packet::Publish(p) => {
            pairs(&p.properties.user_properties)
                + p.properties.subscription_identifiers.capacity() * 4
        }
        Packet::Puback(p) | Packet::Pubrec(p) | Packet::Pubrel(p) | Packet::Pubcomp(p) => {
            pairs(&p.user_properties)
        }
        Packet::Subscribe(p) => {
            pairs(&p.user_properties) + p.filters.capacity() * size_of::<SubscriptionRequest>()
        }
        Packet::Suback(p) => pairs(&p.user_properties) + p.reason_codes.capacity(),
        Packet::Unsubscribe(p) => pairs(&p.user_properties) + p.filters.capacity() * 32,
        Packet::Unsuback(p) => pairs(&p.user_properties) + p.reason_codes.capacity(),
        Packet::Disconnect(p) => pairs(&p.properties.user_properties),
        Packet::Auth(p) => pairs(&p.properties.user_properties),
        Packet::Pingreq | Packet::Pingresp => 0,
    }
}
