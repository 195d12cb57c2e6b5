//! The envelope around every stored value: a format version and a checksum.
//!
//! The layout is `version u8 | crc32 u32 BE | value`. The checksum covers key, version and value,
//! so it also detects a value under the wrong key. Existing versions never change. A new layout
//! gets a new number, and the old one stays readable.

/// The version that this release writes.
const VERSION: u8 = 1;
/// The version of a record that holds the location of its value (`log_segments`).
const REFERENCE: u8 = 2;
const HEADER_LEN: usize = 5;

/// Maximum key length in bytes, far above what a record's names need.
pub(crate) const KEY_LEN_MAX: usize = 1024 * 1024;
/// Maximum value length in bytes: the engine's limit minus the envelope.
pub(crate) const VALUE_LEN_MAX: usize = u32::MAX as usize - HEADER_LEN;

/// Wraps `value` as it is stored under `key`.
pub(crate) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    seal_as(VERSION, key, value)
}

/// Wraps the location of a value that is stored elsewhere.
#[cfg(test)]
pub(crate) fn seal_reference(key: &[u8], location: &[u8]) -> Vec<u8> {
    seal_as(REFERENCE, key, location)
}

fn seal_as(version: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(HEADER_LEN + value.len());
    stored.push(version);
    stored.extend_from_slice(&checksum(key, version, value).to_be_bytes());
    stored.extend_from_slice(value);
    stored
}

/// Unwraps the value stored under `key`. The error is the description for a `Damaged` error.
pub(crate) fn unseal<'a>(key: &[u8], stored: &'a [u8]) -> Result<&'a [u8], String> {
    unseal_as(VERSION, key, stored)
}

/// Unwraps a location. Returns `None` if the record holds a value instead.
pub(crate) fn unseal_reference<'a>(
    key: &[u8],
    stored: &'a [u8],
) -> Option<Result<&'a [u8], String>> {
    (stored.first() == Some(&REFERENCE)).then(|| unseal_as(REFERENCE, key, stored))
}

fn unseal_as<'a>(known: u8, key: &[u8], stored: &'a [u8]) -> Result<&'a [u8], String> {
    let Some((header, value)) = stored.split_first_chunk::<HEADER_LEN>() else {
        return Err(format!("record of {} bytes is too short", stored.len()));
    };
    let [version, crc @ ..] = *header;
    if version != known {
        return Err(format!(
            "record has format version {version}, this program reads {known}"
        ));
    }
    let expected = u32::from_be_bytes(crc);
    let found = checksum(key, version, value);
    if expected != found {
        return Err(format!(
            "record checksum is {found:08x}, stored is {expected:08x}"
        ));
    }
    Ok(value)
}

/// The number of the one bit in `stored` whose flip explains a wrong checksum, if that bit is in
/// the value.
///
/// A CRC is linear, so the difference of the checksums depends only on the bit's distance from the
/// end. Other damage can give the same difference, so the caller must verify the result with a
/// stronger checksum.
pub(super) fn flipped_bit(key: &[u8], stored: &[u8]) -> Option<usize> {
    let (&[version, a, b, c, d], value) = stored.split_first_chunk::<HEADER_LEN>()?;
    let syndrome = u32::from_be_bytes([a, b, c, d]) ^ checksum(key, version, value);
    Some(HEADER_LEN * 8 + bit_of_syndrome(syndrome, value.len())?)
}

/// Like `flipped_bit`, for the last `len` bytes under a CRC that is wrong by `syndrome`.
pub(crate) fn bit_of_syndrome(syndrome: u32, len: usize) -> Option<usize> {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    if syndrome == 0 {
        return None;
    }
    let mut difference = 1_u32;
    (0..len * 8).rev().find(|_| {
        difference = (difference >> 1) ^ ((difference & 1) * POLYNOMIAL);
        difference == syndrome
    })
}

fn checksum(key: &[u8], version: u8, value: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(key);
    crc.update(&[version]);
    crc.update(value);
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_value_is_returned_unchanged() {
        for value in [&b""[..], b"x", &[7; 5000]] {
            assert_eq!(unseal(b"key", &seal(b"key", value)), Ok(value));
        }
    }

    #[test]
    fn any_flipped_bit_is_found() {
        let stored = seal(b"key", b"value");
        for at in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[at / 8] ^= 1 << (at % 8);
            assert!(unseal(b"key", &damaged).is_err(), "bit {at}");
            assert_eq!(
                flipped_bit(b"key", &damaged),
                (at >= HEADER_LEN * 8).then_some(at)
            );
        }
    }

    #[test]
    fn a_value_under_a_foreign_key_or_cut_short_is_found() {
        let stored = seal(b"key", b"value");
        assert!(unseal(b"kez", &stored).is_err());
        for len in 0..stored.len() {
            assert!(unseal(b"key", &stored[..len]).is_err(), "len {len}");
        }
    }
}
