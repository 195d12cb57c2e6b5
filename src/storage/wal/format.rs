//! The layout of a segment file. All numbers are big-endian.
//!
//! ```text
//! segment: header frame, then one frame per batch; each starts at a multiple of 4 KiB
//! frame:   xxh3 of the rest u64 | number u64 | length of the body u64 | body
//! header:  "TMQWAL" | version u8 | is complete u8 | salt u64 | last batch u64 | replay start u64 | records
//! batch:   records
//! record:  kind u8 | group u16 | index u64 | length u32 | bytes
//! ```
//!
//! Zeros can follow the last batch. A reused file still holds the batches of its earlier use, and
//! clients choose most of their bytes. So a batch's checksum covers its number, and is seeded with
//! the random salt of its segment.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A batch never shares a block with an earlier one, so a torn write cannot damage what is
/// acknowledged. With larger pages, the kernel can write an earlier block again, but with the same
/// bytes.
pub(super) const BLOCK_BYTES: usize = 4096;
pub(super) const RECORD_HEAD_BYTES: usize = 15;
const FRAME_HEAD_BYTES: usize = 24;
/// No entry has this index.
pub(super) const NO_INDEX: u64 = u64::MAX;
const MAGIC: &[u8; 7] = b"TMQWAL\x01";
/// A buffer that a large batch has grown is cut back to this size.
const KEPT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A purge up to this index also removes the purge mark, so the log can start again anywhere. It
/// needs cluster version 8.
pub(crate) const CLEAR: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An entry, or a newer copy of one that is moved out of an old segment.
    Entry = 1,
    /// Removes the entries from the index on. With `NO_INDEX` it removes none, and its bytes are
    /// messages of the state.
    Truncate = 2,
    /// Removes the entries up to the index. The bytes are the purge marker. See also `CLEAR`.
    Purge = 3,
    Vote = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) kind: Kind,
    pub(crate) group: u16,
    pub(crate) index: u64,
    pub(crate) bytes: &'a [u8],
}

/// The first frame of a segment. Its records repeat each group's vote and purge mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    /// False while the entries of an older format are being copied.
    pub(super) is_complete: bool,
    pub(super) salt: u64,
    /// The number of the last batch before this segment.
    pub(super) last_batch: u64,
    /// The oldest segment that holds an entry of a log.
    pub(super) replay_start: u64,
}

/// A frame that is being assembled.
#[derive(Debug)]
pub(super) struct Frame(Vec<u8>);

impl Default for Frame {
    fn default() -> Self {
        Self(vec![0; FRAME_HEAD_BYTES])
    }
}

impl Frame {
    pub(super) fn header(header: Header) -> Self {
        let mut frame = Self::default();
        frame.0.extend_from_slice(MAGIC);
        frame.0.push(header.is_complete.into());
        frame.0.extend(
            [header.salt, header.last_batch, header.replay_start]
                .map(u64::to_be_bytes)
                .as_flattened(),
        );
        frame
    }

    pub(super) fn push(&mut self, record: Record<'_>) {
        let len = u32::try_from(record.bytes.len()).unwrap_or(u32::MAX);
        assert_eq!(
            len as usize,
            record.bytes.len(),
            "the log refuses longer entries"
        );
        self.0.push(record.kind as u8);
        self.0.extend_from_slice(&record.group.to_be_bytes());
        self.0.extend_from_slice(&record.index.to_be_bytes());
        self.0.extend_from_slice(&len.to_be_bytes());
        self.0.extend_from_slice(record.bytes);
    }

    /// The offset in the frame at which the next record starts.
    pub(super) fn end(&self) -> usize {
        self.0.len()
    }

    pub(super) fn body_bytes(&self) -> usize {
        self.0.len() - FRAME_HEAD_BYTES
    }

    /// Returns the whole blocks to write, and the body within them. Call `clear` before the next
    /// `push`.
    pub(super) fn seal(&mut self, number: u64, salt: u64) -> (&[u8], Body<'_>) {
        let len = self.0.len();
        let body_bytes = self.body_bytes() as u64;
        self.0[8..FRAME_HEAD_BYTES]
            .copy_from_slice([number, body_bytes].map(u64::to_be_bytes).as_flattened());
        let checksum = xxh3_64_with_seed(&self.0[8..], salt);
        self.0[..8].copy_from_slice(&checksum.to_be_bytes());
        self.0
            .extend_from_slice(&[0; BLOCK_BYTES][..len.next_multiple_of(BLOCK_BYTES) - len]);
        (
            &self.0,
            Body {
                bytes: &self.0[FRAME_HEAD_BYTES..len],
                at: FRAME_HEAD_BYTES,
            },
        )
    }

    pub(super) fn clear(&mut self) {
        self.0.truncate(FRAME_HEAD_BYTES);
        self.0.shrink_to(KEPT_BYTES_MAX);
    }
}

/// The unread part of a frame's body.
#[derive(Debug, Clone, Copy)]
pub(super) struct Body<'a> {
    bytes: &'a [u8],
    /// The offset of `bytes` in the frame.
    at: usize,
}

impl<'a> Body<'a> {
    /// The body of the frame at the start of `bytes`, if it is whole and has this number.
    pub(super) fn of(bytes: &'a [u8], number: u64, salt: u64) -> Option<Self> {
        let mut head = Self { bytes, at: 0 };
        let checksum = head.number()?;
        let found = head.number()?;
        let len = usize::try_from(head.number()?).ok()?;
        let body = head.bytes.get(..len).filter(|_| found == number)?;
        (xxh3_64_with_seed(&bytes[8..FRAME_HEAD_BYTES + len], salt) == checksum).then_some(Self {
            bytes: body,
            at: head.at,
        })
    }

    /// The number that a frame at the start of `bytes` would have.
    pub(super) fn claimed_number(bytes: &[u8]) -> Option<u64> {
        Some(u64::from_be_bytes(*bytes.get(8..)?.first_chunk()?))
    }

    /// The size that a frame at the start of `bytes` would have in its file.
    pub(super) fn claimed_bytes(bytes: &[u8]) -> Option<usize> {
        let len = u32::try_from(u64::from_be_bytes(*bytes.get(16..)?.first_chunk()?)).ok()?;
        Some((FRAME_HEAD_BYTES + len as usize).next_multiple_of(BLOCK_BYTES))
    }

    /// The size of the frame in its file.
    pub(super) fn frame_bytes(&self) -> usize {
        (self.at + self.bytes.len()).next_multiple_of(BLOCK_BYTES)
    }

    pub(super) fn header(&mut self) -> Option<Header> {
        self.take(MAGIC.len()).filter(|magic| magic == MAGIC)?;
        let is_complete = self.take(1)? != [0];
        Some(Header {
            is_complete,
            salt: self.number()?,
            last_batch: self.number()?,
            replay_start: self.number()?,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The next record and the offset of its bytes in the frame. `None` if it is malformed.
    pub(super) fn record(&mut self) -> Option<(Record<'a>, usize)> {
        let tag = self.take(1)?;
        let kind = [Kind::Entry, Kind::Truncate, Kind::Purge, Kind::Vote]
            .into_iter()
            .find(|kind| tag == [*kind as u8])?;
        let group = u16::from_be_bytes(*self.take(2)?.first_chunk()?);
        let index = self.number()?;
        let len = u32::from_be_bytes(*self.take(4)?.first_chunk()?);
        let at = self.at;
        Some((
            Record {
                kind,
                group,
                index,
                bytes: self.take(len as usize)?,
            },
            at,
        ))
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(len)?;
        self.bytes = rest;
        self.at += len;
        Some(taken)
    }

    fn number(&mut self) -> Option<u64> {
        Some(u64::from_be_bytes(*self.take(8)?.first_chunk()?))
    }
}

/// Reads `data` as a frame, and as the body of a frame with a valid checksum.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_frame(data: &[u8]) {
    let _ = Body::claimed_bytes(data);
    let _ = Body::of(data, Body::claimed_number(data).unwrap_or_default(), 0);
    let mut frame = Frame::default();
    frame.0.extend_from_slice(data);
    let (stored, mut body) = frame.seal(1, 2);
    assert_eq!(Body::of(stored, 1, 2).map(|read| read.bytes), Some(data));
    let mut after_header = body;
    if after_header.header().is_some() {
        body = after_header;
    }
    let records = body.bytes;
    let mut again = Frame::default();
    while let Some((record, at)) = body.record() {
        assert!(stored[at..].starts_with(record.bytes));
        again.push(record);
    }
    assert!(records.starts_with(&again.0[FRAME_HEAD_BYTES..]));
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: Record<'static> = Record {
        kind: Kind::Entry,
        group: 3,
        index: 9,
        bytes: b"entry",
    };

    fn sealed() -> Vec<u8> {
        let mut frame = Frame::default();
        frame.push(RECORD);
        frame.seal(7, 11).0.to_vec()
    }

    #[test]
    fn a_frame_is_valid_only_with_its_number_and_salt() {
        let bytes = sealed();
        let mut body = Body::of(&bytes, 7, 11).unwrap();
        assert_eq!(
            (body.frame_bytes(), bytes.len()),
            (BLOCK_BYTES, BLOCK_BYTES)
        );
        assert_eq!(
            body.record(),
            Some((RECORD, FRAME_HEAD_BYTES + RECORD_HEAD_BYTES))
        );
        assert!(
            body.is_empty()
                && Body::of(&bytes, 8, 11).is_none()
                && Body::of(&bytes, 7, 12).is_none()
        );
    }

    #[test]
    fn any_flipped_bit_or_cut_is_found() {
        let good = sealed();
        let len = FRAME_HEAD_BYTES + RECORD_HEAD_BYTES + RECORD.bytes.len();
        for bit in 0..len * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Body::of(&bad, 7, 11).is_none() && Body::of(&good[..bit / 8], 7, 11).is_none(),
                "bit {bit}"
            );
        }
    }
}
