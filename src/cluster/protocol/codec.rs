//! The encoding on disk and on the wire: a format version byte, then bincode.

use std::cell::Cell;
use std::io;

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The version this program writes, and the newest it reads.
const FORMAT_VERSION: u8 = 1;

/// A thread keeps a buffer of up to this size, which holds a full log entry of small messages.
const SCRATCH_BYTES_MAX: usize = 256 * 1024;
/// Copying a longer byte string twice costs more than encoding its value twice.
const SCRATCH_STRING_BYTES_MAX: usize = 16 * 1024;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Encodes a value after the version byte.
pub(crate) fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    encode_behind(0, value)
}

/// Like `encode`, with a prefix of `front_bytes` zeros for the caller to fill in.
pub(crate) fn encode_behind<T: Serialize>(front_bytes: usize, value: &T) -> io::Result<Vec<u8>> {
    // A growing vector is copied many times and keeps up to twice the capacity. So the first pass
    // finds the length, and encodes a small value into a buffer that the thread reuses.
    let config = bincode::config::standard();
    let mut scratch = Scratch {
        bytes: SCRATCH.take(),
        len: 0,
    };
    scratch.bytes.clear();
    bincode::serde::encode_into_writer(value, &mut scratch, config).map_err(io::Error::other)?;
    let mut bytes = Vec::with_capacity(front_bytes + 1 + scratch.len);
    bytes.resize(front_bytes, 0);
    bytes.push(FORMAT_VERSION);
    if scratch.bytes.len() == scratch.len {
        bytes.extend_from_slice(&scratch.bytes);
    } else {
        bincode::serde::encode_into_std_write(value, &mut bytes, config)
            .map_err(io::Error::other)?;
    }
    scratch.bytes.shrink_to(SCRATCH_BYTES_MAX);
    SCRATCH.set(scratch.bytes);
    Ok(bytes)
}

/// Counts the bytes of an encoding, and keeps them until it turns out to be large.
struct Scratch {
    bytes: Vec<u8>,
    len: usize,
}

impl Writer for Scratch {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        let is_complete = self.bytes.len() == self.len;
        self.len += bytes.len();
        if is_complete && self.len <= SCRATCH_BYTES_MAX && bytes.len() <= SCRATCH_STRING_BYTES_MAX {
            self.bytes.extend_from_slice(bytes);
        }
        Ok(())
    }
}

/// Memory limit for one decoded value, which bounds the cost of a false length.
const DECODED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The same limit for unauthenticated input.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// Decodes a value; refuses a newer version, a damaged encoding and trailing bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    decode_within::<T, DECODED_BYTES_MAX>(bytes)
}

/// Decodes a small value from an unauthenticated peer.
pub(crate) fn decode_small<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    decode_within::<T, SMALL_BYTES_MAX>(bytes)
}

/// Decodes the first fields of a value.
pub(crate) fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    decode_start::<T, DECODED_BYTES_MAX>(bytes).map(|(value, _)| value)
}

fn decode_within<T: DeserializeOwned, const BYTES_MAX: usize>(bytes: &[u8]) -> io::Result<T> {
    match decode_start::<T, BYTES_MAX>(bytes)? {
        (value, 0) => Ok(value),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "trailing bytes")),
    }
}

/// Also returns the number of bytes after the value.
fn decode_start<T: DeserializeOwned, const BYTES_MAX: usize>(
    bytes: &[u8],
) -> io::Result<(T, usize)> {
    let Some((&version, body)) = bytes.split_first() else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "empty encoding"));
    };
    if version != FORMAT_VERSION {
        let what = format!(
            "unsupported format version {version}; this program reads version {FORMAT_VERSION}"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let config = bincode::config::standard().with_limit::<BYTES_MAX>();
    let (value, read) = bincode::serde::decode_from_slice(body, config)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((value, body.len() - read))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_survives_the_round_trip() {
        let bytes = encode(&(7_u64, "x".to_owned())).unwrap();
        assert_eq!(
            decode::<(u64, String)>(&bytes).unwrap(),
            (7, "x".to_owned())
        );
    }

    #[test]
    fn a_large_string_is_copied_once_and_every_encoding_has_its_exact_size() {
        for len in [0, SCRATCH_STRING_BYTES_MAX, 64 * 1024, 1024 * 1024] {
            for count in [1, 20] {
                let value = (7_u8, vec!["x".repeat(len); count], 9_u8);
                let bytes = encode_behind(2, &value).unwrap();
                let body = bincode::serde::encode_to_vec(&value, bincode::config::standard());
                assert!(bytes == [vec![0, 0, FORMAT_VERSION], body.unwrap()].concat());
                assert_eq!(bytes.capacity(), bytes.len());
                let scratch = SCRATCH.take();
                assert!((1..=SCRATCH_BYTES_MAX).contains(&scratch.capacity()));
                assert!(
                    len <= SCRATCH_STRING_BYTES_MAX || scratch.len() < 16,
                    "{len}"
                );
            }
        }
    }

    #[test]
    fn a_newer_version_an_empty_value_and_trailing_bytes_are_refused() {
        let mut bytes = encode(&7_u64).unwrap();
        bytes.push(0);
        assert!(decode::<u64>(&bytes).is_err());
        bytes.pop();
        bytes[0] = FORMAT_VERSION + 1;
        assert!(decode::<u64>(&bytes).is_err());
        assert!(decode::<u64>(&[]).is_err());
    }

    #[test]
    fn a_length_that_lies_is_refused_before_memory_is_taken() {
        // 253 announces eight bytes of length.
        let mut bytes = vec![FORMAT_VERSION, 253];
        bytes.extend_from_slice(&(1_u64 << 60).to_le_bytes());
        assert!(decode::<String>(&bytes).is_err());
        assert!(decode::<Vec<u8>>(&bytes).is_err());
        assert!(decode_small::<Vec<String>>(&bytes).is_err());
    }

    #[test]
    fn a_small_value_must_be_small() {
        let bytes = encode(&"x".repeat(SMALL_BYTES_MAX + 1)).unwrap();
        assert!(decode::<String>(&bytes).is_ok());
        assert!(decode_small::<String>(&bytes).is_err());
    }
}
