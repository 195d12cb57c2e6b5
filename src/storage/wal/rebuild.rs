//! Rebuilds a damaged log without its damaged part, if the states already hold the entries of that
//! part.
//!
//! The batches after the last damage are read as usual, and the summary stands in for all earlier
//! ones. The result is the log that a purge up to each group's state would have left, with the same
//! votes and the same last entries. So the node forgets nothing that it has promised. The old
//! segments are retired, and their damage then costs single messages.
//!
//! An operator can have a log that lacks its tail rebuilt in the same way, which does lose entries.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;

use super::Wal;
use super::files::Files;
use super::format::{Body, Frame, Header, Kind, Record};
use super::index::{GroupLog, Index};
use super::replay::{header_of, later_batch};
use super::summary::{GroupSummary, Summary};
use crate::engine::disk;
use crate::interface::error::StorageError;

/// The last entry that a group's state holds, and the marker of a purge up to it.
pub(crate) type Applied = (u64, Bytes);

impl Wal {
    /// Loads the batches after the last damage. `flushed` is a batch that is known to have been
    /// flushed. Returns the last batch that was left out. Changes no file, and leaves all segments
    /// retired.
    pub(crate) fn load_after_damage(&self, flushed: u64) -> Result<u64, StorageError> {
        let files = &self.files;
        let mut index = self.index.write();
        let flushed = self
            .read_summary()
            .map_or(flushed, |summary| summary.batch.max(flushed));
        let numbers: Vec<u64> = files
            .list()
            .map_err(|error| StorageError::io(&files.dir, error))?
            .into_keys()
            .collect();
        let newest_header = numbers.iter().rev().find_map(|number| {
            Some(
                header_of(files, *number, &salvage(files, *number).ok()?)
                    .ok()?
                    .0,
            )
        });
        let first = newest_header.map_or(0, |header| header.replay_start);
        let mut loaded = Loaded {
            index: &mut index,
            left_out: None,
        };
        for number in numbers.iter().copied().filter(|number| *number >= first) {
            // The batches of an unreadable segment are missed when the next one is loaded.
            let bytes = match salvage(files, number) {
                Err(error) if error.is_damage() => continue,
                bytes => bytes?,
            };
            if let Ok((header, body)) = header_of(files, number, &bytes) {
                loaded
                    .add_segment(number, &bytes, header, body)
                    .ok_or_else(|| files.damaged(number, 0, "a record is malformed"))?;
            }
        }
        loaded.continue_after(loaded.index.last_batch.max(flushed));
        let left_out = loaded.left_out.unwrap_or(flushed);
        index
            .segments
            .entry(numbers.last().copied().unwrap_or(0))
            .or_default();
        index.replay_start = u64::MAX;
        Ok(left_out)
    }

    /// Writes the rebuilt log as one new segment, atomically. Call it after `load_after_damage`,
    /// with its result, and with flushed states. `last_referenced` is the newest segment that a
    /// state refers to, which may be missing.
    ///
    /// Returns false, and changes nothing, if an entry or vote could be lost.
    pub(crate) fn rebuild(
        &self,
        left_out: u64,
        applied: &[Option<Applied>],
        last_referenced: u64,
    ) -> Result<bool, StorageError> {
        let covers_damage =
            |summary: &Summary| summary.batch >= left_out && summary.groups.len() == applied.len();
        let Some(summary) = self.read_summary().filter(covers_damage) else {
            return Ok(false);
        };
        self.write_rebuilt(&summary, applied, last_referenced)
    }

    /// Makes a loaded log count the batches up to `flushed` as its own, and as empty. Changes no
    /// file, and leaves all segments retired.
    pub(crate) fn give_up_tail(&self, flushed: u64) {
        let mut index = self.index.write();
        index.last_batch = index.last_batch.max(flushed);
        index.replay_start = u64::MAX;
    }

    /// Like `rebuild`, after `give_up_tail`. Returns false only if entries are missing between a
    /// state and its log.
    pub(crate) fn rebuild_without_tail(
        &self,
        applied: &[Option<Applied>],
        last_referenced: u64,
    ) -> Result<bool, StorageError> {
        let loaded = Summary::of(&self.index.read());
        self.write_rebuilt(&loaded, applied, last_referenced)
    }

    /// `summary` says what the rebuilt log and the states must hold.
    fn write_rebuilt(
        &self,
        summary: &Summary,
        applied: &[Option<Applied>],
        last_referenced: u64,
    ) -> Result<bool, StorageError> {
        let index = self.index.read();
        let number = index.last_segment().max(last_referenced) + 1;
        let salt = RandomState::new().hash_one(number);
        let last_batch = index.last_batch;
        let mut frame = Frame::header(Header {
            is_complete: true,
            salt,
            last_batch,
            replay_start: number,
        });
        for (group, ((log, summary), applied)) in
            (0..).zip(index.groups.iter().zip(&summary.groups).zip(applied))
        {
            let first = applied
                .as_ref()
                .map_or(0, |(last, _)| last.saturating_add(1));
            if !has_all_from(log, summary, first) {
                return Ok(false);
            }
            if let Some(bytes) = log.vote.as_ref().or(summary.vote.as_ref()) {
                frame.push(Record {
                    kind: Kind::Vote,
                    group,
                    index: 0,
                    bytes,
                });
            }
            if let Some((index, bytes)) = applied {
                frame.push(Record {
                    kind: Kind::Purge,
                    group,
                    index: *index,
                    bytes,
                });
            }
            for (index, position) in log.entries.range(first..) {
                let mut bytes = vec![0; position.len as usize];
                self.read(position.segment, position.offset, &mut bytes, || {})?;
                self.verify(*position, &bytes)?;
                frame.push(Record {
                    kind: Kind::Entry,
                    group,
                    index: *index,
                    bytes: &bytes,
                });
            }
        }
        self.files
            .create(number, frame.seal(number, 0).0)
            .map_err(|error| StorageError::io(self.dir(), error))?;
        Ok(true)
    }
}

/// Reads a segment, with zeros in place of its unreadable sectors.
fn salvage(files: &Files, number: u64) -> Result<Vec<u8>, StorageError> {
    let path = files.path(number);
    let read = || {
        let len = usize::try_from(path.metadata()?.len()).map_err(std::io::Error::other)?;
        let mut bytes = vec![0; len];
        disk::salvage(&path, 0, &mut bytes).map(|_| bytes)
    };
    read().map_err(|error| files.error(number, 0, error))
}

/// Whether the loaded part of a log has every entry from `first` on that the whole log had.
fn has_all_from(loaded: &GroupLog, summary: &GroupSummary, first: u64) -> bool {
    let end = first + loaded.entries.range(first..).count() as u64;
    loaded.next_index().max(summary.next_index) <= end
        && loaded
            .purged
            .as_ref()
            .is_none_or(|(through, _)| *through < first)
}

/// The consecutive batches at the end of what was read so far.
struct Loaded<'a> {
    index: &'a mut Index,
    /// The batch before the first of them.
    left_out: Option<u64>,
}

impl Loaded<'_> {
    /// Forgets what is loaded, unless it ends with `batch`.
    fn continue_after(&mut self, batch: u64) {
        if self.left_out.is_none() || self.index.last_batch != batch {
            *self.index = Index {
                last_batch: batch,
                ..Index::new(self.index.groups.len())
            };
            self.left_out = Some(batch);
        }
    }

    /// Returns `None` if a record is malformed.
    fn add_segment(
        &mut self,
        number: u64,
        bytes: &[u8],
        header: Header,
        header_body: Body<'_>,
    ) -> Option<()> {
        self.continue_after(header.last_batch);
        self.index.apply(number, 0, header_body)?;
        let mut end = header_body.frame_bytes();
        while let Some((at, batch, body)) =
            later_batch(bytes, end, self.index.last_batch, header.salt)
        {
            self.continue_after(batch - 1);
            self.index.apply(number, at as u64, body)?;
            end = at + body.frame_bytes();
            self.index.last_batch = batch;
        }
        Some(())
    }
}
