//! Removes the headers of unencrypted tunnels. Each function returns the inner packet, if it knows
//! the format.

use etherparse::{EtherType, LaxSlicedPacket};

type Inner<'a> = Option<LaxSlicedPacket<'a>>;

const TRANSPARENT_ETHERNET: u16 = 0x6558;
const ERSPAN_1_OR_2: u16 = 0x88BE;
const ERSPAN_3: u16 = 0x22EB;
const MPLS: u16 = 0x8847;
const PPPOE_SESSION: u16 = 0x8864;

pub(super) fn in_ethernet(ether_type: u16, bytes: &[u8]) -> Inner<'_> {
    match ether_type {
        // RFC 3032: the last label has the Bottom of Stack bit.
        MPLS => ip(
            bytes,
            4 + 4 * bytes
                .as_chunks::<4>()
                .0
                .iter()
                .position(|label| label[2] & 1 != 0)?,
        ),
        // RFC 2516, with the PPP protocol numbers of IPv4 and IPv6.
        PPPOE_SESSION if matches!(bytes.get(6..8)?, [0, 0x21 | 0x57]) => ip(bytes, 8),
        _ => None,
    }
}

pub(super) fn in_udp(destination_port: u16, bytes: &[u8]) -> Inner<'_> {
    let &[first, _, high, low] = bytes.first_chunk()?;
    match destination_port {
        // VXLAN: IANA's port, and the one that Linux and Flannel use.
        4789 | 8472 => ethernet(bytes, 8),
        // Geneve, RFC 8926: version 0, and the length of the options in words.
        6081 if first >> 6 == 0 => typed(
            u16::from_be_bytes([high, low]),
            bytes.get(8 + 4 * usize::from(first)..)?,
        ),
        2152 => gtp_u(bytes),
        37008 => tzsp(bytes),
        _ => None,
    }
}

/// RFC 2784 and RFC 2890, and draft-foschiano-erspan.
pub(super) fn in_gre(bytes: &[u8]) -> Inner<'_> {
    let &[flags, version, high, low] = bytes.first_chunk()?;
    let has_routing = flags & 0x40 != 0;
    let has_sequence = flags & 0x10 != 0;
    if has_routing || version & 7 != 0 {
        return None;
    }
    // The checksum, the key and the sequence number take one word each.
    let payload = bytes.get(4 + 4 * (flags & 0xB0).count_ones() as usize..)?;
    match u16::from_be_bytes([high, low]) {
        ERSPAN_1_OR_2 => ethernet(payload, if has_sequence { 8 } else { 0 }),
        ERSPAN_3 => {
            let header: &[u8; 12] = payload.first_chunk()?;
            let frame_type = header[10] >> 2 & 0x1F;
            let subheader_len = 8 * usize::from(header[11] & 1);
            match frame_type {
                0 => ethernet(payload, 12 + subheader_len),
                2 => ip(payload, 12 + subheader_len),
                _ => None,
            }
        }
        ether_type => typed(ether_type, payload),
    }
}

/// A G-PDU of 3GPP TS 29.281. Each extension header starts with its length and ends with the type
/// of the next.
fn gtp_u(bytes: &[u8]) -> Inner<'_> {
    let &[flags @ 0x30..=0x3F, 0xFF] = bytes.first_chunk()? else {
        return None;
    };
    let mut at = if flags & 7 == 0 { 8 } else { 12 };
    while flags & 4 != 0 && *bytes.get(at - 1)? != 0 {
        at += 4 * usize::from(*bytes.get(at).filter(|words| **words > 0)?);
    }
    ip(bytes, at)
}

/// MikroTik's sniffer streams TZSP. Tag 0 is padding, tag 1 is the last, and the others have a
/// length.
fn tzsp(bytes: &[u8]) -> Inner<'_> {
    let [1, 0 | 1, 0, 1] = bytes.first_chunk()? else {
        return None;
    };
    let mut at = 4;
    loop {
        at += match bytes.get(at)? {
            0 => 1,
            1 => return ethernet(bytes, at + 1),
            _ => 2 + usize::from(*bytes.get(at + 1)?),
        };
    }
}

fn typed(ether_type: u16, bytes: &[u8]) -> Inner<'_> {
    if ether_type == TRANSPARENT_ETHERNET {
        ethernet(bytes, 0)
    } else {
        Some(LaxSlicedPacket::from_ether_type(
            EtherType(ether_type),
            bytes,
        ))
    }
}

fn ethernet(bytes: &[u8], at: usize) -> Inner<'_> {
    LaxSlicedPacket::from_ethernet(bytes.get(at..)?).ok()
}

pub(super) fn ip(bytes: &[u8], at: usize) -> Inner<'_> {
    LaxSlicedPacket::from_ip(bytes.get(at..)?).ok()
}
