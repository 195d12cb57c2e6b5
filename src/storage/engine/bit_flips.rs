//! Corrects single flipped bits in a database, after a read has failed.
//!
//! The engine refuses a whole batch or block for one wrong bit, and that unit can hold any kind of
//! record. A bit is written only if the engine's own checksum of the unit, of 64 or 128 bits, then
//! matches, or if the bit has only one valid value. Other damage is left for the engine to report.
//!
//! A table starts with its blocks, and a blob file with its blobs, in little endian.
//! `journal_check` describes a journal.
//!
//! ```text
//! block: "LSM" 3 | type u8 | xxh3 of the data u128 | stored len u32 | len u32 | checksum of the header u32 | data
//! blob:  "BLOB" | xxh3 of key and value u128 | seqno u64 | key len u16 | len u32 | stored len u32 | key | value
//! ```

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::journal_check::{START_LEN, TAG_ITEM, batch_len, journals};
use super::manifest::{self, Manifest};
use super::record::flipped_bit;
use super::{KEYSPACES, files};
use crate::interface::error::StorageError;

/// Each bit of a damaged block is tried, which takes quadratic time. Larger values are in blob
/// files.
const BLOCK_BYTES_MAX: usize = 16 * 1024;
/// Bounds the read after a damaged length. A longer body ends the search in its file.
const BODY_BYTES_MAX: u64 = 16 * 1024 * 1024;
const ITEM_HEADER_LEN: usize = 21;
const READ_BYTES: usize = 64 * 1024;

/// The header of a block or a blob.
struct Header {
    checksum: u128,
    body_len: u64,
    /// `None` for a block.
    key_len: Option<usize>,
}

impl Header {
    fn of_block(bytes: &[u8; 33]) -> Option<Self> {
        let [
            b'L',
            b'S',
            b'M',
            3,
            _,
            checksum @ ..,
            s0,
            s1,
            s2,
            s3,
            _,
            _,
            _,
            _,
            _,
            _,
            _,
            _,
        ] = *bytes
        else {
            return None;
        };
        Some(Self {
            checksum: u128::from_le_bytes(checksum),
            body_len: u32::from_le_bytes([s0, s1, s2, s3]).into(),
            key_len: None,
        })
    }

    fn of_blob(bytes: &[u8; 38]) -> Option<Self> {
        let checksum = u128::from_le_bytes(*bytes.strip_prefix(b"BLOB")?.first_chunk()?);
        let (key_len, value_len) = lengths(bytes)?;
        Some(Self {
            checksum,
            body_len: (key_len + value_len) as u64,
            key_len: Some(key_len),
        })
    }

    /// The bit whose flip makes a damaged body match the checksum.
    fn wrong_bit(&self, body: &mut [u8]) -> Option<usize> {
        let mut candidates = match self.key_len {
            Some(key_len) => {
                let (key, value) = body.split_at_checked(key_len)?;
                let bit = key_len * 8 + flipped_bit(key, value)?;
                bit..bit + 1
            }
            None if body.len() <= BLOCK_BYTES_MAX => 0..body.len() * 8,
            None => return None,
        };
        candidates.find(|bit| {
            flip(body, *bit);
            let is_right = xxh3_128(body) == self.checksum;
            flip(body, *bit);
            is_right
        })
    }
}

/// Corrects the manifests, tables and blob files of the database at `dir`. It may be open, because
/// the engine never changes these files. Returns whether it changed one.
pub(crate) fn correct_tables(dir: &Path) -> bool {
    let mut has_changed = false;
    for keyspace in children(&dir.join(KEYSPACES)) {
        has_changed |= correct_manifest(&keyspace);
        for file in manifest::listed_files(&keyspace).unwrap_or_default() {
            has_changed |= correct_file(&file.path);
        }
    }
    has_changed
}

/// Corrects a table or blob file. Returns whether it changed it.
pub(crate) fn correct_file(path: &Path) -> bool {
    let bits = if path.parent().is_some_and(|it| it.ends_with("blobs")) {
        wrong_bits_of_file(path, Header::of_blob)
    } else {
        wrong_bits_of_file(path, Header::of_block)
    };
    correct(path, bits)
}

/// Corrects a bit in a keyspace's manifest, or in the stored checksum of it.
pub(crate) fn correct_manifest(keyspace: &Path) -> bool {
    let Ok(Manifest {
        path,
        mut bytes,
        checksum,
    }) = Manifest::read(keyspace)
    else {
        return false;
    };
    let difference = xxh3_128(&bytes) ^ checksum;
    if difference.is_power_of_two() {
        let bit = manifest::CHECKSUM_AT * 8 + difference.trailing_zeros() as usize;
        correct(&keyspace.join(manifest::CURRENT), Ok(vec![bit]))
    } else if difference != 0 {
        let header = Header {
            checksum,
            body_len: bytes.len() as u64,
            key_len: None,
        };
        correct(&path, Ok(Vec::from_iter(header.wrong_bit(&mut bytes))))
    } else {
        false
    }
}

/// Reports each damaged block and blob of the database at `dir`, without the engine, which stops at
/// the first.
pub(crate) fn list_damaged_blocks(dir: &Path, report: &mut dyn FnMut(StorageError)) {
    fn list<const N: usize>(
        folder: &Path,
        parse: fn(&[u8; N]) -> Option<Header>,
        report: &mut dyn FnMut(StorageError),
    ) {
        for path in children(folder) {
            let listed = for_each_damaged(&path, parse, |at, _, _| {
                report(StorageError::damaged(
                    &path,
                    format!("byte {at}"),
                    "the checksum of a block does not match",
                ));
                true
            });
            if let Err(error) = listed {
                report(StorageError::unreadable(&path, "a sector", error));
            }
        }
    }
    for keyspace in children(&dir.join(KEYSPACES)) {
        list(&keyspace.join("tables"), Header::of_block, report);
        list(&keyspace.join("blobs"), Header::of_blob, report);
    }
}

/// Corrects all files of the closed database at `dir`. Returns whether it changed one.
pub(crate) fn correct_all(dir: &Path) -> bool {
    let mut has_changed = correct_tables(dir);
    if let Ok(Some(damage)) = files::repair_version(dir) {
        tracing::warn!(
            damage = damage.finding(),
            "wrote a damaged file again; check this node's disk"
        );
        has_changed = true;
    }
    for (_, path) in journals(dir).unwrap_or_default() {
        has_changed |= correct(
            &path,
            fs::read(&path).map(|mut bytes| wrong_bits_of_journal(&mut bytes)),
        );
    }
    has_changed
}

/// Corrects the journals of a scratch copy. Returns an error for each bit.
pub(crate) fn list_and_correct_journals(dir: &Path) -> Vec<StorageError> {
    let mut found = Vec::new();
    for (_, path) in journals(dir).unwrap_or_default() {
        for bit in wrong_bits_of_journal(&mut fs::read(&path).unwrap_or_default()) {
            if flip_in_file(&path, bit).is_ok() {
                found.push(StorageError::damaged(
                    &path,
                    format!("byte {}", bit / 8),
                    "a bit is flipped, which a start corrects",
                ));
            }
        }
    }
    found
}

fn children(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect()
}

/// Flips bits of a file, durably. Returns whether there were any.
pub(crate) fn correct(path: &Path, bits: io::Result<Vec<usize>>) -> bool {
    let written = bits.and_then(|bits| {
        for bit in &bits {
            flip_in_file(path, *bit)?;
            let at = bit / 8;
            tracing::warn!(
                file = %path.display(),
                at,
                "corrected a flipped bit in the stored data; check this node's disk"
            );
        }
        Ok(!bits.is_empty())
    });
    written
        .inspect_err(
            |error| tracing::debug!(file = %path.display(), %error, "cannot correct flipped bits"),
        )
        .unwrap_or(false)
}

fn flip_in_file(path: &Path, bit: usize) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let at = (bit / 8) as u64;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    flip(&mut byte, bit % 8);
    file.write_all_at(&byte, at)?;
    file.sync_data()
}

/// The flipped bits before the first damage of another kind.
fn wrong_bits_of_file<const N: usize>(
    path: &Path,
    parse: fn(&[u8; N]) -> Option<Header>,
) -> io::Result<Vec<usize>> {
    let mut bits = Vec::new();
    for_each_damaged(path, parse, |at, header, body| {
        let bit = header.wrong_bit(body);
        bits.extend(bit.map(|bit| at * 8 + bit));
        bit.is_some()
    })?;
    Ok(bits)
}

/// Visits each damaged body with its offset, until `visit` returns false or a header is unreadable.
fn for_each_damaged<const N: usize>(
    path: &Path,
    parse: fn(&[u8; N]) -> Option<Header>,
    mut visit: impl FnMut(usize, &Header, &mut [u8]) -> bool,
) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(READ_BYTES, File::open(path)?);
    let mut head = [0; N];
    let mut body = Vec::new();
    let mut at = 0;
    while let Some(header) = reader
        .read_exact(&mut head)
        .ok()
        .and_then(|()| parse(&head))
        .filter(|header| header.body_len <= BODY_BYTES_MAX)
    {
        body.clear();
        reader
            .by_ref()
            .take(header.body_len)
            .read_to_end(&mut body)?;
        if xxh3_128(&body) != header.checksum && !visit(at + N, &header, &mut body) {
            break;
        }
        at += N + body.len();
    }
    Ok(())
}

/// Like `wrong_bits_of_file`.
fn wrong_bits_of_journal(journal: &mut [u8]) -> Vec<usize> {
    let mut at = 0;
    let mut bits = Vec::new();
    loop {
        let batch = &mut journal[at..];
        let suspects = suspect_bits(batch);
        suspects.iter().for_each(|bit| flip(batch, *bit));
        let Some(len) = batch_len(batch) else {
            return bits;
        };
        bits.extend(suspects.iter().map(|bit| at * 8 + bit));
        // The engine never sets the highest bit of a sequence number.
        if batch[START_LEN - 1] == 0x80 {
            bits.push((at + START_LEN) * 8 - 1);
        }
        at += len;
    }
}

/// The bits that the checksums of the single records point to, in the batch at the start of
/// `bytes`.
fn suspect_bits(bytes: &[u8]) -> Vec<usize> {
    let item_at = |at: usize| {
        let (header, rest) = bytes
            .get(at..)
            .filter(|item| item.first() == Some(&TAG_ITEM))?
            .split_at_checked(ITEM_HEADER_LEN)?;
        let (key_len, value_len) = lengths(header)?;
        rest.get(..key_len + value_len)?.split_at_checked(key_len)
    };
    let mut at = START_LEN;
    let mut bits = Vec::new();
    while let Some((key, value)) = item_at(at) {
        at += ITEM_HEADER_LEN + key.len();
        bits.extend(flipped_bit(key, value).map(|bit| at * 8 + bit));
        at += value.len();
    }
    bits
}

/// The lengths of the key and the stored value, at the end of the header of a blob or of a
/// journal's item.
fn lengths(header: &[u8]) -> Option<(usize, usize)> {
    let [k0, k1, _, _, _, _, s0, s1, s2, s3] = *header.last_chunk::<10>()?;
    Some((
        u16::from_le_bytes([k0, k1]).into(),
        u32::from_le_bytes([s0, s1, s2, s3]) as usize,
    ))
}

pub(crate) fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

/// Reads `data` as a journal, and as a block or blob with a valid checksum in which `bit` flips.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_bit_flips(bit: usize, data: &[u8]) {
    let mut journal = data.to_vec();
    let bits = wrong_bits_of_journal(&mut journal);
    assert!(bits.iter().all(|wrong| wrong / 8 < data.len()));

    let block = data
        .split_first_chunk()
        .and_then(|(head, rest)| Some((Header::of_block(head)?, rest)));
    let blob = data
        .split_first_chunk()
        .and_then(|(head, rest)| Some((Header::of_blob(head)?, rest)));
    let Some((mut header, rest)) = block.or(blob) else {
        return;
    };
    let mut body = rest.to_vec();
    body.truncate(usize::try_from(header.body_len).unwrap_or(usize::MAX));
    if bit / 8 < body.len() {
        header.checksum = xxh3_128(&body);
        flip(&mut body, bit);
        match header.wrong_bit(&mut body) {
            Some(found) => assert_eq!(found, bit),
            None => assert!(header.key_len.is_some() || body.len() > BLOCK_BYTES_MAX),
        }
    }
}
