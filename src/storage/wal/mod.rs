//! The write-ahead log: numbered segment files in `wal/` that hold the Raft logs of all groups.
//!
//! The files form one sequence of batches, and a start replays its newest part. A segment before
//! that part is *retired*. It stays for as long as the state refers to messages in it, and is then
//! reused or deleted.
//!
//! Writes use the page cache. Direct I/O makes a flush slightly cheaper, but then every drain of a
//! queue reads from the disk.

mod bit_flips;
mod check;
mod files;
mod format;
mod index;
mod messages;
mod page_cache;
mod rebuild;
mod replay;
mod summary;
mod writer;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::interface::error::StorageError;
use crate::interface::space::Volume;
use files::Files;
use index::{Index, Segment};

pub(crate) use check::SegmentCheck;
pub(crate) use format::{CLEAR, Kind};
pub(crate) use index::{GroupLog, Position};
pub(crate) use messages::MessageWriter;
pub(crate) use rebuild::Applied;
pub(crate) use summary::FILE_NAME as SUMMARY_FILE;
pub(crate) use writer::Writer;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use {format::fuzz_frame, summary::fuzz_summary};

/// The folder in the data directory.
pub(crate) const DIRECTORY: &str = "wal";
/// A segment is closed at this share of the volume, within these limits.
const SEGMENTS_PER_VOLUME: u64 = 128;
const SEGMENT_BYTES_MIN: u64 = 256 * 1024;
const SEGMENT_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// The log counts as busy for this long after a segment was started.
const BUSY_FOR: Duration = Duration::from_secs(3);
/// Spare files are kept for this long after a segment was started. One purge frees about
/// `SPARES_MAX`.
const SPARES_KEPT_FOR: Duration = Duration::from_secs(10);
const SPARES_MAX: u64 = 8;

#[derive(Debug)]
pub(crate) struct Wal {
    files: Files,
    index: RwLock<Index>,
    segment_bytes: AtomicU64,
    rolled_at: Mutex<Option<Instant>>,
    message_writer: Mutex<Option<Arc<dyn MessageWriter>>>,
    /// The batch that the summary describes.
    summarized: Mutex<Option<u64>>,
    /// Set when a damaged entry keeps its segment from being retired. A purge ends that.
    pub(crate) needs_purge: AtomicBool,
    /// Set when a segment that a start would replay is damaged, so that even a small log is retired.
    pub(crate) needs_retirement: AtomicBool,
    /// Held while sectors of a segment are rewritten, and while segments are released.
    rewriting: Mutex<()>,
}

/// Disk space of the segments.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sizes {
    /// What purging all logs would retire, and the spare files.
    pub(crate) log_bytes: u64,
    pub(crate) retired_bytes: u64,
}

impl Wal {
    /// An empty log in the data directory `data`. It touches no file until it is loaded or written.
    pub(crate) fn new(data: &Path, groups: u16) -> Self {
        let share =
            Volume::of(data).map_or(u64::MAX, |volume| volume.total_bytes / SEGMENTS_PER_VOLUME);
        Self {
            files: Files::new(data.join(DIRECTORY)),
            index: RwLock::new(Index::new(groups.into())),
            segment_bytes: share.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX).into(),
            rolled_at: Mutex::default(),
            message_writer: Mutex::default(),
            summarized: Mutex::default(),
            needs_purge: false.into(),
            needs_retirement: false.into(),
            rewriting: Mutex::default(),
        }
    }

    /// Like `new`, but all segments count as retired. A state can then read its messages although
    /// the log does not load.
    pub(crate) fn all_retired(data: &Path, groups: u16) -> Self {
        let wal = Self::new(data, groups);
        wal.index.write().replay_start = u64::MAX;
        wal
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.files.dir
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.load(Ordering::Relaxed)
    }

    #[cfg(test)]
    pub(crate) fn set_segment_bytes(&self, bytes: u64) {
        self.segment_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether a segment was started recently, so that the next one will probably follow soon.
    pub(crate) fn is_busy(&self) -> bool {
        self.rolled_at
            .lock()
            .is_some_and(|at| at.elapsed() < BUSY_FOR)
    }

    pub(crate) fn last_batch(&self) -> u64 {
        self.index.read().last_batch
    }

    /// Deletes a log that is not complete.
    pub(crate) fn discard(&self) -> Result<(), StorageError> {
        assert!(
            self.message_writer.lock().is_none(),
            "the node's log is never discarded"
        );
        let mut index = self.index.write();
        *index = Index::new(index.groups.len());
        // The file is usually absent, and a new log replaces it soon.
        let _ = std::fs::remove_file(self.summary_path());
        self.files
            .remove_all()
            .map_err(|error| StorageError::io(self.dir(), error))
    }

    pub(crate) fn with_log<R>(
        &self,
        group: u16,
        read: impl FnOnce(&GroupLog) -> Option<R>,
    ) -> Option<R> {
        read(self.index.read().groups.get(usize::from(group))?)
    }

    /// Where a flushed entry is.
    pub(crate) fn position(&self, group: u16, index: u64) -> Option<Position> {
        self.with_log(group, |log| log.entries.get(&index).copied())
    }

    /// Reads a flushed entry. `None` if the log does not have it.
    pub(crate) fn entry(
        &self,
        group: u16,
        index: u64,
    ) -> Result<Option<(Position, Bytes)>, StorageError> {
        while let Some(position) = self.position(group, index) {
            let mut bytes = vec![0; position.len as usize];
            match self
                .read(position.segment, position.offset, &mut bytes, || {})
                .and_then(|()| self.verify(position, &bytes))
            {
                Ok(()) => return Ok(Some((position, bytes.into()))),
                Err(error) if self.position(group, index) == Some(position) => return Err(error),
                // The entry was moved or removed meanwhile, and its segment released.
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Reads bytes that the caller must `verify`. Calls `before_waiting` if they are not in the
    /// page cache.
    pub(crate) fn read(
        &self,
        segment: u64,
        offset: u64,
        into: &mut [u8],
        before_waiting: impl FnOnce(),
    ) -> Result<(), StorageError> {
        self.files.read(segment, offset, into, before_waiting)
    }

    /// Starts to read the first `bytes_max` of these positions, so that the disk serves them in
    /// parallel.
    pub(crate) fn prefetch(&self, positions: impl Iterator<Item = Position>, bytes_max: u64) {
        let mut left = bytes_max;
        for position in positions {
            let Some(rest) = left.checked_sub(position.len.into()) else {
                break;
            };
            left = rest;
            self.files
                .prefetch(position.segment, position.offset, position.len.into());
        }
    }

    pub(crate) fn verify(&self, position: Position, bytes: &[u8]) -> Result<(), StorageError> {
        if crc32fast::hash(bytes) == position.checksum {
            return Ok(());
        }
        Err(self.files.damaged(
            position.segment,
            position.offset,
            "the checksum does not match",
        ))
    }

    /// Writes verified bytes over damaged ones, each at its offset. A missing segment is created.
    /// `Damaged` means that the disk does not keep them.
    pub(crate) fn overwrite(
        &self,
        segment: u64,
        parts: &[(u64, &[u8])],
    ) -> Result<(), StorageError> {
        let _rewriting = self.rewriting.lock();
        let file_bytes = self.files.overwrite(segment, parts)?;
        let mut index = self.index.write();
        if segment < index.replay_start {
            index.segments.insert(
                segment,
                Segment {
                    file_bytes,
                    end: file_bytes,
                    entry_bytes: 0,
                },
            );
        }
        Ok(())
    }

    /// Makes the next reads open their files again.
    pub(crate) fn close_files(&self) {
        self.files.close_handles();
    }

    /// Fails unless the segment exists and its batches reach `end`. A retired segment passes: what
    /// it lacks is repairable.
    pub(crate) fn check_reaches(&self, segment: u64, end: u64) -> Result<(), StorageError> {
        let index = self.index.read();
        match index.segments.get(&segment) {
            _ if segment < index.replay_start => Ok(()),
            None => Err(self
                .files
                .damaged(segment, 0, "it is missing, and holds stored messages")),
            Some(found) if found.end < end => {
                Err(self
                    .files
                    .damaged(segment, found.end, "stored messages are missing"))
            }
            Some(_) => Ok(()),
        }
    }

    /// The oldest segment that may stay, and the entries before it. See
    /// `Index::first_worth_keeping`.
    pub(crate) fn entries_to_move(&self, slack_bytes: u64) -> Option<(u64, Vec<(u16, u64)>)> {
        let index = self.index.read();
        let first = index.first_worth_keeping(slack_bytes)?;
        let entries = (0..).zip(&index.groups).flat_map(|(group, log)| {
            log.entries
                .iter()
                .filter(|(_, position)| position.segment < first)
                .map(move |(index, _)| (group, *index))
        });
        Some((first, entries.collect()))
    }

    /// The newest segment, and the end of its last batch.
    pub(crate) fn end(&self) -> (u64, u64) {
        self.index
            .read()
            .segments
            .last_key_value()
            .map_or((0, 0), |(number, segment)| (*number, segment.end))
    }

    /// The bytes that `Writer::roll` would retire.
    pub(crate) fn unneeded_bytes(&self) -> u64 {
        self.index.read().unneeded_bytes()
    }

    /// The size of each retired segment.
    pub(crate) fn retired(&self) -> BTreeMap<u64, u64> {
        let index = self.index.read();
        index
            .segments
            .range(..index.replay_start)
            .map(|(number, segment)| (*number, segment.file_bytes))
            .collect()
    }

    /// Reuses or deletes retired segments. Neither a reader nor the flushed state may refer to
    /// them.
    pub(crate) fn release(&self, segments: &[u64], spare_bytes_max: u64) {
        let _rewriting = self.rewriting.lock();
        let mut index = self.index.write();
        assert!(
            segments.iter().all(|number| *number < index.replay_start),
            "only retired segments are released"
        );
        let sizes: Vec<_> = segments
            .iter()
            .filter_map(|number| Some((*number, index.segments.remove(number)?.file_bytes)))
            .collect();
        drop(index);
        let is_wanted = self
            .rolled_at
            .lock()
            .is_some_and(|at| at.elapsed() < SPARES_KEPT_FOR);
        self.files.release(
            sizes,
            if is_wanted {
                spare_bytes_max.min(SPARES_MAX * self.segment_bytes())
            } else {
                0
            },
        );
    }

    pub(crate) fn sizes(&self) -> Sizes {
        let mut sizes = Sizes {
            log_bytes: self.files.spare_bytes(),
            retired_bytes: 0,
        };
        let index = self.index.read();
        for (number, segment) in &index.segments {
            *(if *number < index.replay_start {
                &mut sizes.retired_bytes
            } else {
                &mut sizes.log_bytes
            }) += segment.file_bytes;
        }
        sizes
    }
}
