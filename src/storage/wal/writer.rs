//! Appends batches to the newest segment, and starts the next segment.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Instant;

use super::format::{BLOCK_BYTES, Frame, Header, Kind, NO_INDEX, Record};
use super::index::Segment;
use super::{Wal, page_cache};
use crate::engine::folder;
use crate::interface::error::StorageError;
use crate::interface::space;

/// The most zeros that are written ahead at a time.
const ZEROS_MAX: u64 = 256 * 1024;
/// Fewer zeros would save no more than they cost.
const ZEROS_MIN: u64 = 8 * BLOCK_BYTES as u64;
/// With less free space there are no zeros, because a drain may need the rest.
const ZEROS_FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// The only writer of the segments. After an error, it must not be used again.
#[derive(Debug)]
pub(crate) struct Writer {
    wal: Arc<Wal>,
    /// `None` until the first write. A process never appends after what an earlier one may have
    /// torn.
    open: Option<OpenSegment>,
    staged: Frame,
    is_complete: bool,
    /// The segment and offset of the last batch.
    last_start: (u64, u64),
}

#[derive(Debug)]
struct OpenSegment {
    number: u64,
    file: File,
    salt: u64,
    end: u64,
    file_bytes: u64,
    /// The bytes written since the last batch of more than one block. No more zeros than that are
    /// written.
    small_bytes: u64,
}

impl OpenSegment {
    /// Writes zeros after the last batch, if that batch has reached the end of the file. Returns
    /// whether it did.
    ///
    /// A flush that extends a file also writes its metadata, and takes about twice as long as one
    /// that overwrites. So with zeros ahead, a series of small batches pays that once. Large
    /// batches would be written twice, and gain little.
    fn write_zeros(&mut self, wal: &Wal) -> bool {
        let bytes = self
            .small_bytes
            .min(ZEROS_MAX)
            .min(wal.segment_bytes().saturating_sub(self.end));
        if self.end < self.file_bytes
            || bytes < ZEROS_MIN
            || !space::fits(wal.dir(), ZEROS_FREE_BYTES_MIN)
        {
            return false;
        }
        // The batches need no zeros, so a lack of space is reported when a batch meets it.
        let _ = self
            .file
            .write_all_at(&vec![0; usize::try_from(bytes).unwrap_or(0)], self.end);
        self.file_bytes = self.end + bytes;
        true
    }
}

impl Writer {
    /// Continues a log that was loaded.
    pub(crate) fn resume(wal: Arc<Wal>) -> Self {
        Self {
            wal,
            open: None,
            staged: Frame::default(),
            is_complete: true,
            last_start: (0, 0),
        }
    }

    /// Begins a log whose first batch follows `last_batch`. A start ignores it until `complete`.
    pub(crate) fn begin(wal: Arc<Wal>, last_batch: u64) -> Result<Self, StorageError> {
        wal.discard()?;
        let dir = &wal.files.dir;
        let created = std::fs::create_dir(dir)
            .and_then(|()| dir.parent().into_iter().try_for_each(folder::flush));
        created.map_err(|error| StorageError::io(dir, error))?;
        wal.index.write().last_batch = last_batch;
        Ok(Self {
            wal,
            open: None,
            staged: Frame::default(),
            is_complete: false,
            last_start: (0, 0),
        })
    }

    /// Atomically makes this the node's log. Durable on return.
    pub(crate) fn complete(&mut self) -> Result<(), StorageError> {
        self.is_complete = true;
        self.roll()
    }

    pub(crate) fn stage(&mut self, kind: Kind, group: u16, index: u64, bytes: &[u8]) {
        self.staged.push(Record {
            kind,
            group,
            index,
            bytes,
        });
    }

    /// Stages bytes that belong to no log, in a record that every release replays without effect.
    /// Returns their offset in the batch.
    pub(crate) fn stage_messages(&mut self, bytes: &[u8]) -> u64 {
        self.stage(Kind::Truncate, 0, NO_INDEX, bytes);
        (self.staged.end() - bytes.len()) as u64
    }

    /// The segment and offset of the batch that `flush` wrote last.
    pub(crate) fn last_start(&self) -> (u64, u64) {
        self.last_start
    }

    pub(crate) fn staged_bytes(&self) -> usize {
        self.staged.body_bytes()
    }

    /// Writes the staged records as the next batch, and returns its number. Durable on return.
    pub(crate) fn flush(&mut self) -> Result<u64, StorageError> {
        let mut open = match self
            .open
            .take()
            .filter(|open| open.end < self.wal.segment_bytes())
        {
            Some(open) => open,
            None => self.next_segment()?,
        };
        let files = &self.wal.files;
        let number = self.wal.last_batch() + 1;
        let (blocks, body) = self.staged.seal(number, open.salt);
        let failed = |error| StorageError::io(&files.dir, error);
        let start = open.end;
        open.file.write_all_at(blocks, start).map_err(failed)?;
        open.end += blocks.len() as u64;
        open.small_bytes = if blocks.len() == BLOCK_BYTES {
            open.small_bytes + BLOCK_BYTES as u64
        } else {
            0
        };
        let has_zeros = open.write_zeros(&self.wal);
        files.sync(&open.file).map_err(failed)?;
        if has_zeros {
            page_cache::drop_from(&open.file, open.end);
        }
        let mut index = self.wal.index.write();
        assert!(
            index.apply(open.number, start, body).is_some(),
            "staged records belong to existing groups"
        );
        index
            .segments
            .entry(open.number)
            .and_modify(|segment| segment.file_bytes = segment.file_bytes.max(open.file_bytes));
        index.last_batch = number;
        drop(index);
        self.last_start = (open.number, start);
        self.open = Some(open);
        self.staged.clear();
        Ok(number)
    }

    /// Starts the next segment, which retires the oldest ones that hold no entry.
    pub(crate) fn roll(&mut self) -> Result<(), StorageError> {
        self.open = Some(self.next_segment()?);
        Ok(())
    }

    fn next_segment(&self) -> Result<OpenSegment, StorageError> {
        let Wal { files, index, .. } = &*self.wal;
        let (number, header, mut frame) = {
            let index = index.read();
            let number = index.last_segment() + 1;
            let replay_start = index.first_needed();
            let salt = RandomState::new().hash_one(number);
            let header = Header {
                is_complete: self.is_complete,
                salt,
                last_batch: index.last_batch,
                replay_start,
            };
            let mut frame = Frame::header(header);
            for (group, log) in (0..).zip(&index.groups) {
                log.vote.iter().for_each(|bytes| {
                    frame.push(Record {
                        kind: Kind::Vote,
                        group,
                        index: 0,
                        bytes,
                    })
                });
                log.purged.iter().for_each(|(index, bytes)| {
                    frame.push(Record {
                        kind: Kind::Purge,
                        group,
                        index: *index,
                        bytes,
                    })
                });
            }
            (number, header, frame)
        };
        let (blocks, _) = frame.seal(number, 0);
        let failed = |error: io::Error| StorageError::io(&files.dir, error);
        let (file, spare_bytes) = files.create(number, blocks).map_err(failed)?;
        let end = blocks.len() as u64;
        *self.wal.rolled_at.lock() = Some(Instant::now());
        let mut index = index.write();
        let file_bytes = spare_bytes.max(end);
        index.segments.insert(
            number,
            Segment {
                file_bytes,
                end,
                entry_bytes: 0,
            },
        );
        index.replay_start = header.replay_start;
        Ok(OpenSegment {
            number,
            file,
            salt: header.salt,
            end,
            file_bytes,
            small_bytes: 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_zeros_are_written_ahead_while_free_space_is_short() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::begin(Arc::new(Wal::new(dir.path(), 1)), 0).unwrap();
        writer.complete().unwrap();
        // Writes one small batch, and returns the bytes of the file that follow it.
        let mut zeros_after_batch = |index| {
            writer.stage(Kind::Entry, 0, index, b"entry");
            writer.flush().unwrap();
            let open = writer.open.as_ref().unwrap();
            open.file.metadata().unwrap().len() - open.end
        };
        let batches = 2 * ZEROS_MIN / BLOCK_BYTES as u64;
        space::FREE_BYTES.set(Some(ZEROS_FREE_BYTES_MIN));
        for index in 0..batches {
            assert_eq!(zeros_after_batch(index), 0, "batch {index}");
        }
        space::FREE_BYTES.set(Some(2 * ZEROS_FREE_BYTES_MIN));
        assert!(
            zeros_after_batch(batches) >= ZEROS_MIN,
            "only the lack of space prevented them"
        );
        space::FREE_BYTES.set(None);
    }
}
