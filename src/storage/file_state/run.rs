//! A *run*: one record of the engine that holds up to 64 records with consecutive keys, such as the
//! messages that a queue got between two writes.
//!
//! The keys of a run differ only in the low six bits of their last byte, and have no gaps. Its key
//! is the last of them and `SUFFIX`, so a search for any of them finds it first. Numbers are
//! LEB128.
//!
//! ```text
//! value:     items, in key order
//! item:      2 * length | value
//!   or:      2 * length + 1 | head | length | tail | length | summary | segment | offset | length | crc32 u32 BE
//! ```
//!
//! The second form stands for the head, the bytes in the write-ahead log, and the tail.

use super::long_key;
use crate::wal::Position;

pub(super) const SUFFIX: &[u8] = &long_key::MARK;
/// The bits in which the keys of a run differ.
const LOW_BITS: u8 = 0b11_1111;
/// Longer keys are never part of a run.
pub(super) const KEY_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Item<'a> {
    Inline(&'a [u8]),
    InLog {
        head: &'a [u8],
        position: Position,
        tail: &'a [u8],
        summary: &'a [u8],
    },
}

impl<'a> Item<'a> {
    pub(super) fn position(&self) -> Option<Position> {
        if let Self::InLog { position, .. } = self {
            Some(*position)
        } else {
            None
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |number: usize, bytes: &[u8]| {
            put_number(out, number as u64);
            out.extend_from_slice(bytes);
        };
        match *self {
            Self::Inline(value) => put(2 * value.len(), value),
            Self::InLog {
                head,
                position,
                tail,
                summary,
            } => {
                put(2 * head.len() + 1, head);
                put(tail.len(), tail);
                put(summary.len(), summary);
                [position.segment, position.offset, position.len.into()]
                    .into_iter()
                    .for_each(|number| put_number(out, number));
                out.extend_from_slice(&position.checksum.to_be_bytes());
            }
        }
    }

    fn decode(rest: &mut &'a [u8]) -> Option<Self> {
        let take = |rest: &mut &'a [u8], len: u64| rest.split_off(..usize::try_from(len).ok()?);
        let counted = |rest: &mut &'a [u8]| take_number(rest).and_then(|len| take(rest, len));
        let tag = take_number(rest)?;
        let head = take(rest, tag / 2)?;
        if tag % 2 == 0 {
            return Some(Self::Inline(head));
        }
        let tail = counted(rest)?;
        let summary = counted(rest)?;
        let segment = take_number(rest)?;
        let offset = take_number(rest)?;
        let len = u32::try_from(take_number(rest)?).ok()?;
        let checksum = u32::from_be_bytes(*take(rest, 4)?.first_chunk()?);
        Some(Self::InLog {
            head,
            position: Position {
                segment,
                offset,
                len,
                checksum,
            },
            tail,
            summary,
        })
    }
}

/// A decoded run.
#[derive(Debug)]
pub(super) struct Run<'a> {
    /// The keys without their last byte.
    pub(super) stem: &'a [u8],
    /// The last byte of each key, and its item.
    pub(super) items: Vec<(u8, Item<'a>)>,
}

impl<'a> Run<'a> {
    /// `None` if the record is malformed.
    pub(super) fn decode(stored_key: &'a [u8], mut value: &'a [u8]) -> Option<Self> {
        let (last, stem) = stored_key.strip_suffix(SUFFIX)?.split_last()?;
        let mut items = Vec::new();
        while !value.is_empty() && items.len() <= usize::from(last & LOW_BITS) {
            items.push((0, Item::decode(&mut value)?));
        }
        items
            .iter_mut()
            .rev()
            .zip((0..=*last).rev())
            .for_each(|(item, byte)| item.0 = byte);
        (value.is_empty() && !items.is_empty()).then_some(Self { stem, items })
    }
}

/// Whether two keys could be in one run.
pub(super) fn are_siblings(one: &[u8], other: &[u8]) -> bool {
    matches!((one.split_last(), other.split_last()), (Some((a, x)), Some((b, y))) if a | LOW_BITS == b | LOW_BITS && x == y)
}

/// The highest key under which a run with `key` can be stored.
pub(super) fn bound(key: &[u8]) -> Vec<u8> {
    key.split_last().map_or_else(Vec::new, |(last, stem)| {
        [stem, &[last | LOW_BITS], SUFFIX].concat()
    })
}

fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Checks that a run survives a round trip. `last` is the last byte of its last key.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_run(last: u8, value: &[u8]) {
    let key = [[last].as_slice(), SUFFIX].concat();
    let Some(run) = Run::decode(&key, value) else {
        return;
    };
    let mut encoded = Vec::new();
    for (byte, item) in &run.items {
        assert!(are_siblings(&[*byte], &[last]));
        item.encode(&mut encoded);
    }
    assert_eq!(
        Run::decode(&key, &encoded).map(|again| again.items),
        Some(run.items)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: Position = Position {
        segment: u64::MAX,
        offset: 300,
        len: 128,
        checksum: 0x0102_0304,
    };
    const ITEMS: [Item<'static>; 2] = [
        Item::Inline(b"v"),
        Item::InLog {
            head: b"h",
            position: POSITION,
            tail: b"",
            summary: b"s",
        },
    ];

    fn encoded() -> Vec<u8> {
        let mut value = Vec::new();
        ITEMS.iter().for_each(|item| item.encode(&mut value));
        value
    }

    #[test]
    fn the_encoding_is_the_stored_one() {
        let expected = b"\x02v\x03h\x00\x01s\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01\xAC\x02\x80\x01\x01\x02\x03\x04";
        assert_eq!(encoded(), expected);
        let key = [b"k\x41", SUFFIX].concat();
        let run = Run::decode(&key, expected).unwrap();
        assert_eq!(
            (run.stem, run.items),
            (&b"k"[..], vec![(0x40, ITEMS[0]), (0x41, ITEMS[1])])
        );
    }

    #[test]
    fn a_run_that_is_cut_or_has_more_items_than_keys_is_refused() {
        let value = encoded();
        let key = [b"k\x41", SUFFIX].concat();
        assert!(
            (0..value.len())
                .filter(|len| *len != 2)
                .all(|len| Run::decode(&key, &value[..len]).is_none())
        );
        assert!(Run::decode(&[b"k\x40", SUFFIX].concat(), &value).is_none());
    }
}
