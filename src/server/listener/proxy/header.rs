//! Parses PROXY protocol headers, versions 1 and 2, as specified in
//! <https://www.haproxy.org/download/3.2/doc/proxy-protocol.txt>.
//!
//! ppp parses the fields. This module finds the end of a header, so that the caller never reads
//! past it, limits its size, and verifies the checksum, which ppp does not. It is pure.

use std::net::SocketAddr;

use bytestring::ByteString;
use ppp::{v1, v2};

const V1_PREFIX: &[u8] = b"PROXY ";
/// Length of `PROXY UNKNOWN` and its line ending.
const V1_LEN_MIN: usize = 15;
/// Length of the longest line that the specification allows, with its line ending.
const V1_LEN_MAX: usize = 107;
const V2_SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_FIXED_LEN: usize = 16;
/// Limit for addresses and TLVs. It is a quarter of what the length field allows, and enough for a
/// client certificate.
const V2_BODY_LEN_MAX: usize = 16 * 1024;

const TLV_CRC32C: u8 = 0x03;
const TLV_SSL: u8 = 0x20;
const SSL_COMMON_NAME: u8 = 0x22;
/// Flag in the SSL TLV: the client connected over TLS.
const CLIENT_SSL: u8 = 0x01;

/// The result of parsing the bytes read so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// If there is a header, at least this many more bytes belong to it.
    More(usize),
    /// There is no header.
    Absent,
    /// The bytes are exactly one header.
    Header(Header),
}

/// The contents of a PROXY header.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Header {
    /// The proxy connected on its own behalf, for example for a health check.
    pub local: bool,
    /// The client's address. `None` if the proxy does not know it or the client did not use IP.
    pub source: Option<SocketAddr>,
    pub destination: Option<SocketAddr>,
    /// Set if the client connected to the proxy over TLS.
    pub tls: Option<ProxyTls>,
}

impl From<v2::IPv4> for Header {
    fn from(of: v2::IPv4) -> Self {
        Self {
            source: Some((of.source_address, of.source_port).into()),
            destination: Some((of.destination_address, of.destination_port).into()),
            ..Self::default()
        }
    }
}

impl From<v2::IPv6> for Header {
    fn from(of: v2::IPv6) -> Self {
        Self {
            source: Some((of.source_address, of.source_port).into()),
            destination: Some((of.destination_address, of.destination_port).into()),
            ..Self::default()
        }
    }
}

/// TLS between the client and the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProxyTls {
    /// The common name of the client's certificate, if the proxy verified one.
    pub common_name: Option<ByteString>,
}

/// The peer sent an invalid PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error("a PROXY line is longer than {V1_LEN_MAX} bytes")]
    LineTooLong,
    #[error("a PROXY line is malformed")]
    Line,
    #[error("a PROXY header has an unknown version, command or address family")]
    Kind,
    #[error("a PROXY header is longer than {V2_BODY_LEN_MAX} bytes")]
    TooLong,
    #[error("a PROXY header ends inside its addresses or TLVs")]
    Truncated,
    #[error("a PROXY header has a wrong checksum")]
    Checksum,
}

/// The version, the command and the family are checked before ppp sees a header.
impl From<v2::ParseError> for HeaderError {
    fn from(_: v2::ParseError) -> Self {
        Self::Truncated
    }
}

/// Parses all bytes read so far.
pub(super) fn parse(bytes: &[u8]) -> Result<Step, HeaderError> {
    if bytes.len() < V2_SIGNATURE.len() {
        let begins = |with: &[u8]| bytes.iter().zip(with).all(|(a, b)| a == b);
        return Ok(if begins(V1_PREFIX) || begins(V2_SIGNATURE) {
            Step::More(V2_SIGNATURE.len() - bytes.len())
        } else {
            Step::Absent
        });
    }
    if bytes.starts_with(V1_PREFIX) {
        version_1(bytes)
    } else if bytes.starts_with(V2_SIGNATURE) {
        version_2(bytes)
    } else {
        Ok(Step::Absent)
    }
}

fn version_1(bytes: &[u8]) -> Result<Step, HeaderError> {
    if !bytes.ends_with(b"\r\n") {
        let ending = if bytes.ends_with(b"\r") { 1 } else { 2 };
        if bytes.len() + ending > V1_LEN_MAX {
            return Err(HeaderError::LineTooLong);
        }
        // A line cannot contain a bare line feed.
        if bytes.contains(&b'\n') {
            return Err(HeaderError::Line);
        }
        return Ok(Step::More(
            ending.max(V1_LEN_MIN.saturating_sub(bytes.len())),
        ));
    }
    // The specification says to ignore the rest of such a line. ppp allows only four words there.
    if bytes.starts_with(b"PROXY UNKNOWN ") {
        return Ok(Step::Header(Header::default()));
    }
    let header = match v1::Header::try_from(bytes)
        .map_err(|_| HeaderError::Line)?
        .addresses
    {
        v1::Addresses::Unknown => Header::default(),
        // The library would accept a port with a sign.
        _ if bytes.contains(&b'+') => return Err(HeaderError::Line),
        v1::Addresses::Tcp4(addresses) => addresses.into(),
        v1::Addresses::Tcp6(addresses) => addresses.into(),
    };
    Ok(Step::Header(header))
}

fn version_2(bytes: &[u8]) -> Result<Step, HeaderError> {
    let Some((fixed, body)) = bytes.split_first_chunk::<V2_FIXED_LEN>() else {
        return Ok(Step::More(V2_FIXED_LEN - bytes.len()));
    };
    let [.., version_command, family, len_high, len_low] = *fixed;
    let len = usize::from(u16::from_be_bytes([len_high, len_low]));
    let local = match version_command {
        0x20 => true,
        0x21 => false,
        _ => return Err(HeaderError::Kind),
    };
    if len > V2_BODY_LEN_MAX {
        return Err(HeaderError::TooLong);
    }
    if body.len() < len {
        return Ok(Step::More(len - body.len()));
    }
    // The specification says to skip the rest of such a header.
    if local {
        return Ok(Step::Header(Header {
            local,
            ..Header::default()
        }));
    }
    // ppp would trust the addresses of a header whose transport protocol is unspecified.
    if !matches!(family, 0x00 | 0x11 | 0x12 | 0x21 | 0x22 | 0x31 | 0x32) {
        return Err(HeaderError::Kind);
    }
    let parsed = v2::Header::try_from(bytes)?;
    let mut header = match parsed.addresses {
        v2::Addresses::IPv4(addresses) => addresses.into(),
        v2::Addresses::IPv6(addresses) => addresses.into(),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => Header::default(),
    };
    for tlv in parsed.tlvs() {
        let tlv = tlv?;
        match tlv.kind {
            TLV_SSL => header.tls = ssl(&tlv.value)?,
            TLV_CRC32C if !is_intact(bytes, &tlv.value) => return Err(HeaderError::Checksum),
            _ => {}
        }
    }
    Ok(Step::Header(header))
}

fn ssl(value: &[u8]) -> Result<Option<ProxyTls>, HeaderError> {
    let (&[client, verification @ ..], tlvs) = value
        .split_first_chunk::<5>()
        .ok_or(HeaderError::Truncated)?;
    let mut tls = ProxyTls::default();
    for tlv in v2::TypeLengthValues::from(tlvs) {
        let tlv = tlv?;
        // Ignore a certificate that failed the proxy's verification.
        if tlv.kind == SSL_COMMON_NAME && verification == [0; 4] {
            tls.common_name = str::from_utf8(&tlv.value).ok().map(ByteString::from);
        }
    }
    Ok((client & CLIENT_SSL != 0).then_some(tls))
}

/// Verifies the CRC32c of the header, with the checksum field taken as zero. `field` is a subslice
/// of `header`, so its address gives its offset.
fn is_intact(header: &[u8], field: &[u8]) -> bool {
    let Ok(stated) = <[u8; 4]>::try_from(field) else {
        return false;
    };
    let start = (field.as_ptr() as usize).saturating_sub(header.as_ptr() as usize);
    let bytes = header.iter().enumerate().map(|(n, byte)| {
        if (start..start + 4).contains(&n) {
            0
        } else {
            *byte
        }
    });
    crc32c(bytes) == u32::from_be_bytes(stated)
}

fn crc32c(bytes: impl Iterator<Item = u8>) -> u32 {
    /// The Castagnoli polynomial, lowest bit first.
    const POLYNOMIAL: u32 = 0x82F6_3B78;
    !bytes.fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(byte), |crc, _| {
            if crc & 1 == 1 {
                (crc >> 1) ^ POLYNOMIAL
            } else {
                crc >> 1
            }
        })
    })
}

#[cfg(test)]
#[path = "header_test.rs"]
mod tests;
