//! Encodes and decodes the values of records.
//!
//! A value is one byte of format version followed by the fields in bincode. The format of a release never
//! changes: a new one is added, and the old one stays readable. A stored payload has one record per
//! part (see `payloads`), which holds the format version, the total length (u64, big-endian)
//! and the bytes.

use std::sync::Arc;

use bincode::BorrowDecode;
use bincode::de::read::{Reader, SliceReader};
use bincode::de::{Decoder, DecoderImpl};
use bincode::enc::write::{SizeWriter, Writer};
use bincode::error::{DecodeError, EncodeError};
use bincode::serde::BorrowCompat;
use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::payload_id::PayloadId;
use crate::mqtt::{Message, Origin};
use crate::replica::message::{with_payload, without_content};

/// A record of the state as it is stored and sent in snapshots: key and value, both versioned
/// encodings.
pub type Record = (Vec<u8>, Vec<u8>);

/// A stored record cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("record {key} has format version {found}, this program reads up to {known}")]
    NewerFormat { key: String, found: u8, known: u8 },
    #[error("record {key} is damaged: {what}")]
    Damaged { key: String, what: String },
}

/// The format of a record without a reference to the payload store.
const FORMAT: u8 = 1;
/// The format of a record whose message has a stored payload. The payload's id precedes the fields.
const FORMAT_WITH_PAYLOAD_ID: u8 = 2;
/// The format of a record whose whole message is in the payload store; since cluster version 5. The
/// id and the message's size (u64, big-endian) precede the fields, which keep only its expiry.
const FORMAT_WITH_MESSAGE_ID: u8 = 3;
/// The format of a session's record that also holds other parts of the session (see
/// `sessions::layout`); since cluster version 7.
const FORMAT_INLINE: u8 = 4;
/// The format of a head, an inline session or a lifecycle event whose fields follow a version of
/// presence (see `presence`); since cluster version 7.
const FORMAT_VERSIONED: u8 = 5;
/// The format of a session that has a `Lifetime`, or a lifecycle event that has an `EndedOn`. That
/// precedes the record in another format; since cluster version 9. From version 10, the excess of a
/// queue can have a `GracePeriod` in the same way.
const FORMAT_PREFIXED: u8 = 6;
/// The format of a session's queue entry whose message is in a backlog; since cluster version 12.
const FORMAT_LINKED: u8 = 7;

/// A record's reference to the payload store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reference {
    pub id: PayloadId,
    /// The size of the message, if all of it is in the store.
    pub message_bytes: Option<usize>,
}

/// Initial buffer size, enough for most records.
const RECORD_BYTES_USUAL: usize = 128;
/// The same for sessions and lifecycle events, which have the facts of a connection.
const SESSION_BYTES_USUAL: usize = 256;

/// The decoding limit of the largest records.
const RECORD_BYTES_MAX: usize = 1 << 29;

/// The most that one byte of input counts towards the decoding limit. bincode counts an integer
/// with its size in memory.
const COUNTED_PER_BYTE_MAX: usize = size_of::<u128>();

/// Encodes a record without the part of its message that is stored as `id`.
pub(crate) fn encode_referring<T: Serialize>(
    mut fields: T,
    id: Option<PayloadId>,
    message: impl FnOnce(&mut T) -> Option<&mut Arc<Message>>,
) -> Vec<u8> {
    let (Some(id), Some(message)) = (id, message(&mut fields)) else {
        return encode(&fields);
    };
    let start = if id.is_message() {
        let bytes = message.size_bytes() as u64;
        *message = Arc::new(Message {
            topic: ByteString::new(),
            origin: Origin::Broker,
            ..without_content(message)
        });
        [
            &[FORMAT_WITH_MESSAGE_ID][..],
            &id.encode(),
            &bytes.to_be_bytes(),
        ]
        .concat()
    } else {
        *message = with_payload(message, Bytes::new());
        [&[FORMAT_WITH_PAYLOAD_ID][..], &id.encode()].concat()
    };
    encode_after(start, &fields)
}

/// Decodes a record's fields and its reference to the payload store, if any.
pub(crate) fn decode_with_reference<T: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
) -> Result<(T, Option<Reference>), RecordError> {
    let (format, rest) = match value.split_first() {
        Some((format @ (&FORMAT_WITH_PAYLOAD_ID | &FORMAT_WITH_MESSAGE_ID), rest)) => {
            (*format, rest)
        }
        Some((&found, _)) if found > FORMAT_WITH_MESSAGE_ID => {
            return Err(RecordError::NewerFormat {
                key: shown(key),
                found,
                known: FORMAT_WITH_MESSAGE_ID,
            });
        }
        _ => return Ok((decode(key, value)?, None)),
    };
    let short = || damaged(key, "it is too short");
    let (id, mut fields) = rest.split_at_checked(PayloadId::BYTES).ok_or_else(short)?;
    let id = PayloadId::decode(id).ok_or_else(short)?;
    if id.is_message() != (format == FORMAT_WITH_MESSAGE_ID) {
        return Err(damaged(key, "its format does not match its payload"));
    }
    let mut message_bytes = None;
    if id.is_message() {
        let (bytes, rest) = fields.split_first_chunk().ok_or_else(short)?;
        message_bytes = Some(usize::try_from(u64::from_be_bytes(*bytes)).unwrap_or(usize::MAX));
        fields = rest;
    }
    Ok((
        decode_fields(key, fields)?,
        Some(Reference { id, message_bytes }),
    ))
}

/// Takes fewer instructions for each field than bincode's adapter for `io::Write`.
struct Appender<'a>(&'a mut Vec<u8>);

impl Writer for Appender<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

#[expect(
    clippy::expect_used,
    reason = "writing to memory cannot fail, and bincode can express all fields of records: tests write each kind"
)]
fn encode_after<T: Serialize>(mut bytes: Vec<u8>, value: &T) -> Vec<u8> {
    bincode::serde::encode_into_writer(value, Appender(&mut bytes), bincode::config::standard())
        .expect("record in bincode");
    bytes
}

/// Encodes the value of a record in one buffer, after its prefix if it has one.
pub(crate) struct RecordEncoder(Vec<u8>);

impl RecordEncoder {
    pub(crate) fn with_prefix<P: Serialize>(prefix: Option<&P>) -> Self {
        let mut bytes = Vec::with_capacity(SESSION_BYTES_USUAL);
        Self(match prefix {
            Some(prefix) => {
                bytes.push(FORMAT_PREFIXED);
                encode_after(bytes, prefix)
            }
            None => bytes,
        })
    }

    pub(crate) fn encode<T: Serialize>(mut self, value: &T) -> Vec<u8> {
        self.0.push(FORMAT);
        encode_after(self.0, value)
    }

    pub(crate) fn encode_versioned<V: Serialize, T: Serialize>(
        mut self,
        version: V,
        value: &T,
    ) -> Vec<u8> {
        self.0.push(FORMAT_VERSIONED);
        encode_after(self.0, &(version, value))
    }
}

impl Default for RecordEncoder {
    fn default() -> Self {
        Self(Vec::with_capacity(RECORD_BYTES_USUAL))
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    RecordEncoder::default().encode(value)
}

/// The length of `encode`'s result.
pub(crate) fn encoded_len<T: Serialize>(value: &T) -> usize {
    let mut size = SizeWriter::default();
    let counted = bincode::serde::encode_into_writer(value, &mut size, bincode::config::standard());
    debug_assert!(counted.is_ok(), "see `encode_after`");
    1 + size.bytes_written
}

/// Separates the prefix from a value. A value in an older format has the default prefix.
pub(crate) fn split_prefix<'a, P: DeserializeOwned + Default>(
    key: &[u8],
    value: &'a [u8],
) -> Result<(P, &'a [u8]), RecordError> {
    match value.split_first() {
        Some((&FORMAT_PREFIXED, rest)) => {
            let (prefix, length) =
                bincode::serde::decode_from_slice(rest, bincode::config::standard())
                    .map_err(|error| damaged(key, error))?;
            Ok((prefix, &rest[length..]))
        }
        Some((&found, _)) if found > FORMAT_PREFIXED => Err(RecordError::NewerFormat {
            key: shown(key),
            found,
            known: FORMAT_PREFIXED,
        }),
        Some(_) | None => Ok((P::default(), value)),
    }
}

/// Decodes a record that has a version of presence. `None` if it has an older format.
pub(crate) fn decode_versioned<V: DeserializeOwned, T: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
) -> Result<Option<(V, T)>, RecordError> {
    match value.split_first() {
        Some((&FORMAT_VERSIONED, fields)) => decode_fields(key, fields).map(Some),
        Some((&found, _)) if found > FORMAT_VERSIONED => Err(RecordError::NewerFormat {
            key: shown(key),
            found,
            known: FORMAT_VERSIONED,
        }),
        Some(_) | None => Ok(None),
    }
}

/// Decodes a session's record in the inline format without a version. `None` if it has another
/// format.
pub(crate) fn decode_inline<T: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
) -> Result<Option<T>, RecordError> {
    value
        .strip_prefix(&[FORMAT_INLINE])
        .map(|fields| decode_fields(key, fields))
        .transpose()
}

pub(crate) fn encode_linked<T: Serialize>(fields: &T) -> Vec<u8> {
    encode_after(vec![FORMAT_LINKED], fields)
}

/// Whether a queue entry's record has no message of its own.
pub(crate) fn is_linked(value: &[u8]) -> bool {
    value.first() == Some(&FORMAT_LINKED)
}

/// `None` if the record has another format.
pub(crate) fn decode_linked<T: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
) -> Result<Option<T>, RecordError> {
    value
        .strip_prefix(&[FORMAT_LINKED])
        .map(|fields| decode_fields(key, fields))
        .transpose()
}

/// The bytes that `encode_part` puts before a part.
pub(crate) const PART_HEAD_BYTES: usize = 1 + size_of::<u64>();

/// Encodes a part of a payload whose total length is `bytes_total`.
pub(crate) fn encode_part(bytes_total: u64, part: &[u8]) -> Vec<u8> {
    [&[FORMAT][..], &bytes_total.to_be_bytes(), part].concat()
}

/// Decodes a payload part into the total length and the part's bytes.
pub(crate) fn decode_part<'a>(key: &[u8], value: &'a [u8]) -> Result<(u64, &'a [u8]), RecordError> {
    match value.split_first() {
        Some((&FORMAT, rest)) => {
            let (bytes_total, part) = rest
                .split_first_chunk()
                .ok_or_else(|| damaged(key, "it is too short"))?;
            Ok((u64::from_be_bytes(*bytes_total), part))
        }
        Some((&found, _)) => Err(RecordError::NewerFormat {
            key: shown(key),
            found,
            known: FORMAT,
        }),
        None => Err(damaged(key, "it is empty")),
    }
}

pub(crate) fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, RecordError> {
    match value.split_first() {
        None => Err(damaged(key, "it is empty")),
        Some((0, _)) => Err(damaged(key, "format version 0 does not exist")),
        Some((&FORMAT, fields)) => decode_fields(key, fields),
        Some((&found, _)) => Err(RecordError::NewerFormat {
            key: shown(key),
            found,
            known: FORMAT,
        }),
    }
}

/// bincode allocates a string before it reads it, and checks the length only against its limit.
/// That limit is a constant, so the part of it that `fields` cannot need is claimed first.
fn decode_fields<T: DeserializeOwned>(key: &[u8], fields: &[u8]) -> Result<T, RecordError> {
    let config = bincode::config::standard().with_limit::<RECORD_BYTES_MAX>();
    let mut decoder = DecoderImpl::new(SliceReader::new(fields), config, ());
    let unneeded =
        RECORD_BYTES_MAX.saturating_sub(fields.len().saturating_mul(COUNTED_PER_BYTE_MAX));
    match decoder
        .claim_bytes_read(unneeded)
        .and_then(|()| BorrowCompat::<T>::borrow_decode(&mut decoder))
    {
        Ok(BorrowCompat(decoded)) if decoder.reader().peek_read(1).is_none() => Ok(decoded),
        Ok(_) => Err(damaged(key, "bytes are left over")),
        Err(DecodeError::LimitExceeded) => Err(damaged(key, "a field is longer than the record")),
        Err(error) => Err(damaged(key, error)),
    }
}

pub(crate) fn damaged(key: &[u8], what: impl ToString) -> RecordError {
    RecordError::Damaged {
        key: shown(key),
        what: what.to_string(),
    }
}

/// Formats a key with non-printable bytes escaped.
fn shown(key: &[u8]) -> String {
    key.escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A length that passes the limit is allocated, and then fails with another error.
    #[test]
    fn a_damaged_length_is_refused_before_it_is_allocated() {
        for length in [1_u64 << 10, 1 << 20, 500 << 20] {
            let value = encode(&(length, "text"));
            let expected = damaged(b"k", "a field is longer than the record");
            assert_eq!(decode::<String>(b"k", &value).unwrap_err(), expected);
            assert_eq!(decode::<Bytes>(b"k", &value).unwrap_err(), expected);
        }
    }

    #[test]
    fn the_shortest_encodings_of_wide_fields_are_accepted() {
        assert_eq!(decode::<u128>(b"k", &encode(&0_u128)), Ok(0));
        let fields = (vec![0_u128; 1000], vec![String::new(); 1000]);
        assert_eq!(
            decode::<(Vec<u128>, Vec<String>)>(b"k", &encode(&fields)),
            Ok(fields)
        );
    }

    #[test]
    fn bytes_after_the_fields_are_refused() {
        assert_eq!(
            decode::<u8>(b"k", &encode(&(1_u8, 2_u8))),
            Err(damaged(b"k", "bytes are left over"))
        );
    }
}
