//! The Raft logs of all groups, in the write-ahead log.

pub(crate) mod committer;
pub(crate) mod flushed_mark;
mod wal_log;

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::engine::folder;
use crate::engine::record::VALUE_LEN_MAX;
use crate::interface::error::{StorageError, closed};
use crate::interface::log::{Flushed, LogStore};
use crate::interface::space::Usage;
use crate::interface::stats::Health;
use crate::memory::log_index::LogIndex;
use crate::wal::{CLEAR, Wal, Writer};
use committer::{Change, Group, Shared, Urgency};
use flushed_mark::FlushedMark;

/// The folder of a `migrate::engine_log` in the data directory.
pub(super) const DIRECTORY: &str = "raft";
/// The least garbage that is left in the write-ahead log. A new segment's header must not count as
/// much.
const SLACK_BYTES_MIN: u64 = 128 * 1024;

/// The logs of all groups. Closing or dropping writes pending changes and ends the committer.
pub(super) struct FileLogs {
    shared: Arc<Shared>,
    groups: Vec<Arc<Group>>,
    committer: Mutex<Option<JoinHandle<u64>>>,
}

/// What the data directory says about the logs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Opening {
    pub(super) groups: u16,
    /// The last batch number at the last clean close.
    pub(super) closed_at: Option<u64>,
    /// The last batch that is known to be flushed.
    pub(super) marked: Option<u64>,
}

impl Opening {
    /// Fails if the log in `dir`, which ends with `last_batch`, lacks flushed batches.
    pub(super) fn check_end(self, dir: &Path, last_batch: u64) -> Result<(), StorageError> {
        match self.closed_at.max(self.marked) {
            Some(flushed) if flushed > last_batch => Err(StorageError::damaged(
                dir,
                format!("batch {last_batch}"),
                format!("the end of the log is missing: it was flushed up to batch {flushed}"),
            )),
            _ => Ok(()),
        }
    }
}

impl FileLogs {
    /// Opens the logs in `data`.
    ///
    /// If flushed batches are missing, `on_lost_tail` gets the error before anything is written.
    /// The logs open without those batches unless it fails.
    pub(super) fn open(
        data: &Path,
        wal: Arc<Wal>,
        stored: Opening,
        health: Arc<Health>,
        on_lost_tail: impl FnOnce(StorageError) -> Result<(), StorageError>,
    ) -> Result<Self, StorageError> {
        if !wal.load()? {
            return Err(StorageError::damaged(
                wal.dir(),
                "its end",
                "the newest segment of the log is missing",
            ));
        }
        stored
            .check_end(wal.dir(), wal.last_batch())
            .or_else(on_lost_tail)?;
        let mark = FlushedMark::create(data, wal.last_batch())?;
        let loaded = (0..stored.groups).map(|id| {
            Ok(Arc::new(Group {
                id,
                index: RwLock::new(wal_log::load_index(&wal, id)?),
            }))
        });
        let loaded = loaded.collect::<Result<Vec<_>, StorageError>>()?;
        let io = |error| StorageError::io(data, error);
        // A converted log is deleted only now that its copy has been read back.
        folder::remove(&data.join(DIRECTORY)).map_err(io)?;
        let writer = Writer::resume(Arc::clone(&wal));
        let shared = Arc::new(Shared::new(stored.groups, health, wal));
        if let Some(any) = loaded.first().cloned() {
            shared.wal.set_message_writer(Arc::new(wal_log::Committer {
                shared: Arc::downgrade(&shared),
                any,
            }));
        }
        let committer = {
            let shared = shared.clone();
            let thread = std::thread::Builder::new().name("raft-log".into());
            thread
                .spawn(move || committer::run(&shared, mark, writer))
                .map_err(io)?
        };
        Ok(Self {
            shared,
            groups: loaded,
            committer: Mutex::new(Some(committer)),
        })
    }

    /// Retires the old segments of the write-ahead log. `garbage_bytes_max` is set if space is
    /// short.
    pub(super) fn retire_segments(
        &self,
        garbage_bytes_max: Option<u64>,
    ) -> Result<(), StorageError> {
        let shared = &self.shared;
        let usual_bytes = 2 * self.shared.wal.segment_bytes();
        let Some(any) = self.groups.first() else {
            return Ok(());
        };
        if garbage_bytes_max == Some(0)
            && shared.wal.needs_retirement.swap(false, Ordering::Relaxed)
        {
            return wal_log::retire(shared, any, 0, true);
        }
        let slack_bytes = garbage_bytes_max.map_or(usual_bytes, |bytes| {
            bytes.max(SLACK_BYTES_MIN).min(usual_bytes)
        });
        wal_log::retire(
            shared,
            any,
            slack_bytes,
            garbage_bytes_max.is_some_and(|bytes| bytes < usual_bytes),
        )
    }

    /// The sizes of the logs. Segments count as blobs.
    pub(super) fn usage(&self) -> Usage {
        let sizes = self.shared.wal.sizes();
        Usage {
            blob_bytes: sizes.log_bytes,
            retired_bytes: sizes.retired_bytes,
            ..Usage::default()
        }
    }

    /// The indexes of a group's first and last entries.
    pub(super) fn bounds(&self, id: u16) -> Option<(u64, u64)> {
        let bounds = self.groups.get(usize::from(id))?.index.read().bounds();
        Some((bounds.start, bounds.last()?))
    }

    pub(super) fn group(&self, id: u16) -> Option<Arc<dyn LogStore>> {
        let group = self.groups.get(usize::from(id))?.clone();
        Some(Arc::new(FileLog {
            shared: self.shared.clone(),
            group,
        }))
    }

    /// Removes a group's entries and its purge mark, and keeps its vote. The log must not be in
    /// use.
    pub(super) fn clear(&self, id: u16) -> Result<(), StorageError> {
        let group = self.groups.get(usize::from(id)).ok_or_else(closed)?.clone();
        FileLog {
            shared: self.shared.clone(),
            group,
        }
        .change(|index, done| {
            *index = LogIndex::fresh(index.vote.clone());
            Some(Change::Purge {
                through: CLEAR,
                marker: Bytes::new(),
                done,
            })
        })
    }

    /// Writes pending changes and ends the committer. Returns the last batch number, or `None` if
    /// a write failed.
    pub(super) fn close(&self) -> Option<u64> {
        let committer = self.committer.lock().take()?;
        self.shared.stop();
        if committer.thread().id() == std::thread::current().id() {
            // A flush callback held the last reference. The thread ends by itself.
            return None;
        }
        committer
            .join()
            .ok()
            .filter(|_| self.shared.health.check().is_ok())
    }

    #[cfg(test)]
    pub(super) fn fail_next_write(&self) {
        self.shared.fail_next_write.store(true, Ordering::SeqCst);
    }
}

impl Drop for FileLogs {
    fn drop(&mut self) {
        self.close();
    }
}

struct FileLog {
    shared: Arc<Shared>,
    group: Arc<Group>,
}

impl LogStore for FileLog {
    fn append(&self, entries: Vec<(u64, Bytes)>, flushed: Flushed) -> Result<(), StorageError> {
        self.append_by(entries, flushed, Urgency::Now)
    }

    fn append_soon(&self, entries: Vec<(u64, Bytes)>) -> Result<(), StorageError> {
        // A failed write poisons the storage, so all later calls report it.
        self.append_by(entries, Box::new(|_| {}), Urgency::Soon)
    }

    fn flush_through(&self, index: u64) -> Result<(), StorageError> {
        if self.shared.is_all_written() && self.group.index.read().is_written_through(index) {
            return self.shared.health.check();
        }
        self.shared.write_now(&self.group)
    }

    fn truncate_from(&self, from: u64) -> Result<(), StorageError> {
        self.change(|index, done| {
            Some(Change::Truncate {
                removed: index.truncate_from(from),
                done,
            })
        })
    }

    fn purge_through(&self, through: u64, marker: Bytes) -> Result<(), StorageError> {
        self.change(|index, done| {
            index.purge_through(through, marker.clone())?;
            Some(Change::Purge {
                through,
                marker,
                done,
            })
        })
    }

    fn read(&self, range: RangeInclusive<u64>) -> Result<Vec<(u64, Bytes)>, StorageError> {
        loop {
            let (epoch, first, on_disk, in_memory) = {
                let index = self.group.index.read();
                let (on_disk, in_memory) = index.read(&range);
                (index.epoch(), index.bounds().start, on_disk, in_memory)
            };
            self.shared.check_open()?;
            if on_disk.is_empty() {
                return Ok(in_memory);
            }
            match wal_log::read(&self.shared.wal, self.group.id, on_disk) {
                Ok(mut entries) => {
                    entries.extend(in_memory);
                    return Ok(entries);
                }
                Err(error) => {
                    let index = self.group.index.read();
                    if (index.epoch(), index.bounds().start) == (epoch, first) {
                        self.shared.health.note_unreadable_log(&error);
                        return Err(error);
                    }
                    // A concurrent truncation or purge removed the entries, so try again.
                }
            }
        }
    }

    fn last(&self) -> Result<Option<(u64, Bytes)>, StorageError> {
        let Some(last) = self.group.index.read().bounds().last() else {
            return self.shared.health.check().map(|()| None);
        };
        Ok(self.read(last..=u64::MAX)?.pop())
    }

    fn purged(&self) -> Result<Option<Bytes>, StorageError> {
        self.shared.health.check()?;
        Ok(self.group.index.read().purged.clone())
    }

    fn save_vote(&self, vote: Bytes) -> Result<(), StorageError> {
        self.change(|index, done| {
            index.vote = Some(vote.clone());
            Some(Change::Vote { vote, done })
        })
    }

    fn vote(&self) -> Result<Option<Bytes>, StorageError> {
        self.shared.health.check()?;
        Ok(self.group.index.read().vote.clone())
    }
}

impl FileLog {
    fn append_by(
        &self,
        entries: Vec<(u64, Bytes)>,
        flushed: Flushed,
        urgency: Urgency,
    ) -> Result<(), StorageError> {
        self.shared.health.check()?;
        if let Some((index, entry)) = entries
            .iter()
            .find(|(_, entry)| entry.len() > VALUE_LEN_MAX)
        {
            return Err(StorageError::Engine(format!(
                "entry {index} of {} bytes is too large",
                entry.len()
            )));
        }
        let mut index = self.group.index.write();
        let bytes = index.append(&entries)?;
        self.shared.health.appended(bytes as u64);
        let epoch = index.epoch();
        self.shared.submit(
            &self.group,
            Change::Append {
                entries,
                epoch,
                flushed,
            },
            urgency,
        )
    }

    /// Updates the index, submits the change and waits until it is durable. `change` returns `None`
    /// if there is nothing to do.
    fn change(
        &self,
        change: impl FnOnce(&mut LogIndex, committer::Done) -> Option<Change>,
    ) -> Result<(), StorageError> {
        self.shared.health.check()?;
        let (done, wait) = committer::done();
        {
            let mut index = self.group.index.write();
            let Some(change) = change(&mut index, done) else {
                return Ok(());
            };
            self.shared.submit(&self.group, change, Urgency::Now)?;
        }
        wait.recv().unwrap_or_else(|_| Err(closed()))
    }
}

pub(super) fn missing(dir: &Path, group: u16, index: u64) -> StorageError {
    StorageError::damaged(
        dir,
        format!("group {group} index {index}"),
        "the entry is missing",
    )
}
