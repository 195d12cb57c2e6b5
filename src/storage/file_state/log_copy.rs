//! Checks that the write-ahead log has the bytes that a new record's `LogCopy` names.
//!
//! The bytes are compared and not their checksums, because a reference to other bytes would lose
//! the message. Bytes that cannot be read count as different. The log reports such damage when it
//! is read itself.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::interface::state::{LogCopy, NewRecord};
use crate::wal::{Position, Wal};

/// Longer bytes are compared in pieces of this size, without the rest of their entry. For shorter
/// ones, the entry is read once for all its records.
const PIECE_BYTES: usize = 32 * 1024;

/// The place of the bytes in the log.
pub(super) struct Found<'a> {
    pub(super) segment: u64,
    pub(super) offset: u64,
    /// The entry's bytes around them, at least as far as the record has any.
    pub(super) before: Cow<'a, [u8]>,
    pub(super) after: Cow<'a, [u8]>,
}

pub(super) struct CopyFinder<'a> {
    wal: &'a Wal,
    group: u16,
    entries: BTreeMap<u64, Option<(Position, Bytes)>>,
    piece: Vec<u8>,
}

impl<'a> CopyFinder<'a> {
    pub(super) fn new(wal: &'a Wal, group: u16) -> Self {
        Self {
            wal,
            group,
            entries: BTreeMap::new(),
            piece: Vec::new(),
        }
    }

    pub(super) fn find(&mut self, record: &NewRecord) -> Option<Found<'_>> {
        let copy = record.copy?;
        let (bytes, value_after) = record.value.get(copy.at..)?.split_at_checked(copy.len)?;
        if bytes.len() > PIECE_BYTES {
            return self.find_large(copy, bytes, value_after.len());
        }
        let read = || self.wal.entry(self.group, copy.index).ok().flatten();
        let (position, entry) = self
            .entries
            .entry(copy.index)
            .or_insert_with(read)
            .as_ref()?;
        let (before, rest) = entry.split_at_checked(entry.len().checked_sub(copy.from_end)?)?;
        let after = rest.strip_prefix(bytes)?;
        Some(Found {
            segment: position.segment,
            offset: position.offset + before.len() as u64,
            before: before.into(),
            after: after.into(),
        })
    }

    fn find_large(&mut self, copy: LogCopy, bytes: &[u8], after_max: usize) -> Option<Found<'_>> {
        let entry = self.wal.position(self.group, copy.index)?;
        let start = (entry.len as usize).checked_sub(copy.from_end)?;
        let mut after = vec![0; copy.from_end.checked_sub(bytes.len())?.min(after_max)];
        let mut before = vec![0; start.min(copy.at)];
        let read = |at: usize, into: &mut [u8]| {
            let offset = entry.offset + at as u64;
            self.wal.read(entry.segment, offset, into, || {}).ok()
        };
        self.piece.resize(PIECE_BYTES, 0);
        for (expected, at) in bytes
            .chunks(PIECE_BYTES)
            .zip((start..).step_by(PIECE_BYTES))
        {
            let piece = &mut self.piece[..expected.len()];
            read(at, piece)?;
            if piece != expected {
                return None;
            }
        }
        read(start - before.len(), &mut before)?;
        read(start + bytes.len(), &mut after)?;
        // An entry that has moved may have been read from a segment that is being reused.
        (self.wal.position(self.group, copy.index) == Some(entry)).then(|| Found {
            segment: entry.segment,
            offset: entry.offset + start as u64,
            before: before.into(),
            after: after.into(),
        })
    }
}
