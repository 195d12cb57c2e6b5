//! Framing, and the codecs for MQTT 3.1, 3.1.1 and 5.0. The module `v3_1_1` also handles 3.1.
//!
//! A packet's size is checked before its body is read, and nothing is allocated from an unchecked
//! length. Every packet can be both encoded and decoded, because the tests and the load generator
//! act as clients.

mod connect;
mod copy;
mod delivery;
mod error;
mod fixed_header;
mod reader;
mod utf8;
mod v3_1_1;
mod v5;
mod writer;

#[cfg(test)]
mod arbitrary;
#[cfg(test)]
mod frame_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod round_trip_test;
#[cfg(test)]
mod v3_test;
#[cfg(test)]
mod v5_test;

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub use connect::connect_client_id;
pub use connect::connect_version;
pub use copy::copy_packet;
pub use delivery::encode_delivery;
pub use error::DecodeError;
pub use utf8::has_discouraged;
#[cfg(test)]
use v3_1_1::v3_return_code;
pub use v5::{disconnect_code_from_client, user_properties_fault};

use super::packet::{PacketId, Publish, PublishAck};
use super::{Packet, ProtocolVersion, ReasonCode};
use fixed_header::{check_flags, first_byte};
use reader::Reader;
use writer::{Counter, Sink, VAR_INT_MAX, var_int_len};

/// Bytes of the largest packet the protocol can carry: five of fixed header, and the largest
/// Remaining Length.
pub const MAX_PACKET_SIZE: usize = 268_435_460;

/// The fixed header of one packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame {
    /// First byte: packet type and flags.
    pub first_byte: u8,
    /// Bytes of the fixed header, 2 to 5.
    pub header_len: usize,
    /// Bytes after the fixed header.
    pub remaining_len: usize,
}

impl Frame {
    /// Bytes of the whole packet.
    pub fn total_len(&self) -> usize {
        self.header_len.saturating_add(self.remaining_len)
    }
}

/// Reads a fixed header from the start of `buffer`: `None` until it is complete.
///
/// # Errors
/// `RemainingLength` for a fifth length byte [MQTT 5 section 1.5.5] and for a length in more bytes
/// than needed [MQTT-1.5.5-1], `PacketTooLarge` where the whole packet would be above
/// `max_packet_size`.
pub fn frame(buffer: &[u8], max_packet_size: usize) -> Result<Option<Frame>, DecodeError> {
    read_frame(buffer, max_packet_size, false)
}

/// Like [`frame`], but leaves a length in more bytes than needed to [`decode`], because MQTT 3
/// allows one.
pub fn frame_of_any_version(
    buffer: &[u8],
    max_packet_size: usize,
) -> Result<Option<Frame>, DecodeError> {
    read_frame(buffer, max_packet_size, true)
}

#[inline]
fn read_frame(
    buffer: &[u8],
    max_packet_size: usize,
    allows_padding: bool,
) -> Result<Option<Frame>, DecodeError> {
    let Some((&first_byte, length)) = buffer.split_first() else {
        return Ok(None);
    };
    let mut remaining_len = 0usize;
    for (index, &byte) in length.iter().take(4).enumerate() {
        remaining_len |= usize::from(byte & 0x7F) << (7 * index);
        if byte & 0x80 != 0 {
            continue;
        }
        if byte == 0 && index > 0 && !allows_padding {
            return Err(DecodeError::RemainingLength);
        }
        let frame = Frame {
            first_byte,
            header_len: index + 2,
            remaining_len,
        };
        if frame.total_len() > max_packet_size {
            return Err(DecodeError::PacketTooLarge {
                size: frame.total_len(),
                max: max_packet_size,
            });
        }
        return Ok(Some(frame));
    }
    if length.len() >= 4 {
        Err(DecodeError::RemainingLength)
    } else {
        Ok(None)
    }
}

/// Decodes one packet. `packet` holds exactly the bytes of `frame`, including the fixed header; the
/// topic and payload become slices of it. `version` is `None` before CONNECT, and then only CONNECT
/// is accepted.
///
/// # Errors
/// Any [`DecodeError`] except `PacketTooLarge`, which `frame` returns. `RemainingLength` is for a
/// length in more bytes than needed, which only MQTT 3 allows.
pub fn decode(
    frame: Frame,
    mut packet: Bytes,
    version: Option<ProtocolVersion>,
) -> Result<Packet, DecodeError> {
    if packet.len() != frame.total_len() {
        return Err(DecodeError::Malformed(
            "packet is not as long as its fixed header says",
        ));
    }
    // [MQTT-1.5.5-1]
    let is_overlong = frame.header_len > 2 && packet.get(frame.header_len - 1) == Some(&0);
    if is_overlong
        && version
            .or_else(|| connect_version(&packet))
            .is_none_or(ProtocolVersion::is_v5)
    {
        return Err(DecodeError::RemainingLength);
    }
    let packet_type = frame.first_byte >> 4;
    let flags = frame.first_byte & 0x0F;
    check_flags(packet_type, flags, version)?;
    packet.advance(frame.header_len);
    let mut reader = Reader::new(packet);
    let decoded = if packet_type == fixed_header::CONNECT {
        connect::read(&mut reader)?
    } else {
        match version {
            // [MQTT-3.1.0-1]
            None => return Err(DecodeError::Protocol("first packet is not CONNECT")),
            Some(ProtocolVersion::V5) => v5::read(packet_type, flags, &mut reader)?,
            Some(version) => v3_1_1::read(packet_type, flags, version, &mut reader)?,
        }
    };
    reader.finish()?;
    Ok(decoded)
}

/// Fast path for a PUBACK, PUBREC, PUBREL or PUBCOMP that holds only a Packet Identifier. That form
/// is the same in every version and needs no copy. Returns `None` for anything else; use [`decode`]
/// then.
pub fn decode_bare_ack(packet: &[u8]) -> Option<Packet> {
    let &[first_byte, 2, high, low] = packet else {
        return None;
    };
    let kind = match first_byte >> 4 {
        fixed_header::PUBACK => Packet::Puback,
        fixed_header::PUBREC => Packet::Pubrec,
        fixed_header::PUBREL => Packet::Pubrel,
        fixed_header::PUBCOMP => Packet::Pubcomp,
        _ => return None,
    };
    check_flags(first_byte >> 4, first_byte & 0x0F, None).ok()?;
    Some(kind(PublishAck::new(
        PacketId::new(u16::from_be_bytes([high, low]))?,
        ReasonCode::Success,
    )))
}

/// Appends the packet to `out`, omitting fields that the version lacks. A CONNECT is written in its
/// own version.
///
/// The caller checks lengths: 65,535 bytes per string, and 268,435,460 per packet (see
/// `encoded_len`). A longer string is truncated to keep the framing intact. Nothing is appended for
/// an oversized packet, or for one that the version lacks: AUTH in MQTT 3, or a CONNACK without a
/// `v3_return_code`.
pub fn encode(packet: &Packet, version: ProtocolVersion, out: &mut BytesMut) {
    if let Some(packet_id) = bare_ack_id(packet) {
        let [high, low] = packet_id.get().to_be_bytes();
        return out.extend_from_slice(&[first_byte(packet), 2, high, low]);
    }
    let version = version_of(packet, version);
    let Some(body_len) = body_len(packet, version) else {
        return;
    };
    put_fixed_header(first_byte(packet), body_len, out);
    write_body(packet, version, out);
}

/// Appends a PUBLISH without its payload, for vectored writes of a shared payload. Returns false,
/// appending nothing, if the packet exceeds the protocol's maximum size.
pub fn encode_publish_header(
    publish: &Publish,
    version: ProtocolVersion,
    out: &mut BytesMut,
) -> bool {
    let mut counter = Counter::default();
    write_publish_header(publish, version, &mut counter);
    let Some(body_len) = checked_len(counter.len().saturating_add(publish.payload.len())) else {
        return false;
    };
    out.reserve(5 + counter.len());
    out.put_u8(fixed_header::publish_first_byte(publish));
    out.var_int(body_len);
    write_publish_header(publish, version, out);
    true
}

/// Bytes that `encode` would append.
pub fn encoded_len(packet: &Packet, version: ProtocolVersion) -> usize {
    if bare_ack_id(packet).is_some() {
        return 4;
    }
    match body_len(packet, version_of(packet, version)) {
        Some(len) => 1 + var_int_len(len) + usize::try_from(len).unwrap_or(usize::MAX),
        None => 0,
    }
}

/// The identifier of an acknowledgement that holds nothing else. It is the most frequent packet
/// after PUBLISH, and has the same four bytes in every version.
fn bare_ack_id(packet: &Packet) -> Option<PacketId> {
    let (Packet::Puback(ack) | Packet::Pubrec(ack) | Packet::Pubrel(ack) | Packet::Pubcomp(ack)) =
        packet
    else {
        return None;
    };
    let is_bare = ack.reason_code == ReasonCode::Success
        && ack.reason_string.is_none()
        && ack.user_properties.is_empty();
    is_bare.then_some(ack.packet_id)
}

fn version_of(packet: &Packet, version: ProtocolVersion) -> ProtocolVersion {
    match packet {
        Packet::Connect(connect) => connect.protocol,
        _ => version,
    }
}

/// The Remaining Length; `None` for a packet that is not sent.
fn body_len(packet: &Packet, version: ProtocolVersion) -> Option<u32> {
    if !version.is_v5() && !v3_1_1::has(packet) {
        return None;
    }
    let mut counter = Counter::default();
    write_body(packet, version, &mut counter);
    checked_len(counter.len())
}

fn checked_len(len: usize) -> Option<u32> {
    u32::try_from(len).ok().filter(|len| *len <= VAR_INT_MAX)
}

fn put_fixed_header(first_byte: u8, body_len: u32, out: &mut BytesMut) {
    out.reserve(5 + usize::try_from(body_len).unwrap_or(0));
    out.put_u8(first_byte);
    out.var_int(body_len);
}

fn write_body<S: Sink>(packet: &Packet, version: ProtocolVersion, out: &mut S) {
    match packet {
        Packet::Publish(publish) => {
            write_publish_header(publish, version, out);
            out.put(&publish.payload);
        }
        _ if version.is_v5() => v5::write(packet, out),
        _ => v3_1_1::write(packet, version, out),
    }
}

/// Variable header of a PUBLISH [MQTT 5 section 3.3.2].
fn write_publish_header<S: Sink>(publish: &Publish, version: ProtocolVersion, out: &mut S) {
    out.string(&publish.topic);
    if let Some(id) = publish
        .packet_id
        .filter(|_| publish.qos != super::QoS::AtMostOnce)
    {
        out.u16(id.get());
    }
    if version.is_v5() {
        v5::write_publish_properties(&publish.properties, out);
    }
}
