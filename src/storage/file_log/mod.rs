//! The Raft logs of all groups: in the write-ahead log, or in the database `raft/` until they are
//! migrated.

pub(crate) mod committer;
pub(crate) mod engine_log;
pub(crate) mod flushed_mark;
pub(crate) mod log_segments;
mod migration;
mod wal_log;

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::engine::idle::IdleDetector;
use crate::engine::journal_check::Proof;
use crate::engine::record::VALUE_LEN_MAX;
use crate::engine::{self, folder, journal_reset};
use crate::interface::error::{StorageError, closed};
use crate::interface::log::{Flushed, LogStore};
use crate::interface::space::Usage;
use crate::interface::stats::{self, Health};
use crate::memory::log_index::LogIndex;
use crate::wal::{CLEAR, Wal, Writer};
use committer::{Change, Group, Shared, Target, Urgency};
use engine_log::{BATCH_NUMBER_KEY, LogEngine};
use flushed_mark::FlushedMark;
use log_segments::Segments;

/// The database's folder in the data directory.
pub(super) const DIRECTORY: &str = "raft";
pub(super) const PROOF: Proof = Proof::Numbered(BATCH_NUMBER_KEY);
/// The least garbage that is left in the write-ahead log. A new segment's header must not count as
/// much.
const SLACK_BYTES_MIN: u64 = 128 * 1024;

/// The logs of all groups. Closing or dropping writes pending changes and ends the committer.
pub(super) struct FileLogs {
    shared: Arc<Shared>,
    groups: Vec<Arc<Group>>,
    committer: Mutex<Option<JoinHandle<u64>>>,
    idle: Mutex<IdleDetector>,
    /// Held during a compaction, an idle flush, a journal reset or the removal of the database.
    maintenance: Mutex<()>,
    /// The journal lost batches that the tables have, so the next batch would not follow its last.
    has_journal_gap: bool,
}

/// What the data directory says about the logs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Opening {
    pub(super) groups: u16,
    pub(super) initialised: bool,
    /// The last batch number at the last clean close.
    pub(super) closed_at: Option<u64>,
    /// The last batch that is known to be flushed.
    pub(super) marked: Option<u64>,
}

impl FileLogs {
    /// Opens or creates the logs in `data`.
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
        let dir = data.join(DIRECTORY);
        let Opening {
            groups,
            initialised,
            closed_at,
            marked,
        } = stored;
        let (engine, last_in_journal) = if initialised && wal.load()? {
            (None, None)
        } else if initialised && !dir.exists() {
            return Err(StorageError::damaged(
                wal.dir(),
                "its end",
                "the newest segment of the log is missing",
            ));
        } else {
            let (engine, last_in_journal) =
                engine_log::open(&dir, initialised, closed_at.is_some())?;
            (Some(engine), last_in_journal)
        };
        let batch_number = engine.as_ref().map_or(Ok(wal.last_batch()), |engine| {
            engine_log::batch_number(engine, &dir)
        })?;
        if let Some(flushed) = closed_at
            .max(marked)
            .filter(|flushed| *flushed > batch_number)
        {
            let what =
                format!("the end of the log is missing: it was flushed up to batch {flushed}");
            let log = if engine.is_some() { &dir } else { wal.dir() };
            on_lost_tail(StorageError::damaged(
                log,
                format!("batch {batch_number}"),
                what,
            ))?;
        }
        let mark = FlushedMark::create(data, batch_number)?;
        let load = |id| {
            engine.as_ref().map_or_else(
                || wal_log::load_index(&wal, id),
                |it| engine_log::load_index(it, &dir, id),
            )
        };
        let loaded = (0..groups).map(|id| {
            Ok(Arc::new(Group {
                id,
                index: RwLock::new(load(id)?),
            }))
        });
        let loaded = loaded.collect::<Result<Vec<_>, StorageError>>()?;
        let io = |error| StorageError::io(&dir, error);
        let (target, segment_bytes) = Self::resume_target(&dir, &wal, &loaded, engine.is_some())?;
        let shared = Arc::new(Shared::new(dir.clone(), groups, health, wal, engine));
        shared.segment_bytes.store(segment_bytes, Ordering::Relaxed);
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
                .spawn(move || committer::run(&shared, mark, target))
                .map_err(io)?
        };
        Ok(Self {
            shared,
            groups: loaded,
            committer: Mutex::new(Some(committer)),
            idle: Mutex::default(),
            maintenance: Mutex::default(),
            has_journal_gap: last_in_journal.is_some_and(|last| last != batch_number),
        })
    }

    /// Returns where new batches are written, and the size of the database's segments.
    fn resume_target(
        dir: &Path,
        wal: &Arc<Wal>,
        groups: &[Arc<Group>],
        has_engine: bool,
    ) -> Result<(Target, u64), StorageError> {
        let io = |error| StorageError::io(dir, error);
        // An interrupted migration leaves a part of one of the two logs.
        if !has_engine {
            folder::remove(dir).map_err(io)?;
            return Ok((Target::Wal(Writer::resume(Arc::clone(wal))), 0));
        }
        wal.discard()?;
        let last_index = |group: u16| {
            groups
                .get(usize::from(group))?
                .index
                .read()
                .bounds()
                .next_back()
        };
        let segments = Segments::load(dir, last_index).map_err(io)?;
        let bytes = segments.bytes();
        let target = Target::Engine {
            segments,
            migration: None,
        };
        Ok((target, bytes))
    }

    /// Moves the logs to the write-ahead log, and deletes the database. Returns false if the copy
    /// failed, which leaves the logs as they were.
    pub(super) fn migrate(&self) -> Result<bool, StorageError> {
        let (shared, Some(any)) = (&self.shared, self.groups.first()) else {
            return Ok(false);
        };
        shared.is_migrating.store(true, Ordering::Release);
        while !shared.wal.is_active() {
            if !shared.is_migrating.load(Ordering::Acquire) {
                return Ok(false);
            }
            shared.write_now(any)?;
        }
        let _maintenance = self.maintenance.lock();
        let engine = shared.engine.write().take();
        // Only reads of entries are left, and no new one gets the database.
        while engine
            .as_ref()
            .is_some_and(|engine| Arc::strong_count(&engine.users) > 1)
        {
            engine::poll();
        }
        drop(engine);
        folder::remove(&shared.dir)
            .map(|()| true)
            .map_err(|error| StorageError::io(&shared.dir, error))
    }

    /// Retires the old segments of the write-ahead log. `garbage_bytes_max` is set if space is
    /// short.
    pub(super) fn retire_segments(
        &self,
        garbage_bytes_max: Option<u64>,
    ) -> Result<(), StorageError> {
        let shared = &self.shared;
        let usual_bytes = 2 * self.shared.wal.segment_bytes();
        let Some(any) = self.groups.first().filter(|_| shared.wal.is_active()) else {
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

    /// Starts a new journal if appending to the old one would look like damage at the next start.
    pub(super) fn close_journal_gap(&self) -> Result<(), StorageError> {
        if self.has_journal_gap && !self.reset_journal()? {
            let dir = self.shared.dir.display();
            return Err(StorageError::Engine(format!(
                "cannot replace the truncated journal in {dir}; the disk is full or slow"
            )));
        }
        Ok(())
    }

    pub(super) fn allow_segments(&self) {
        self.shared.uses_segments.store(true, Ordering::Relaxed);
    }

    /// The sizes of the logs. Segments count as blobs.
    pub(super) fn usage(&self) -> Usage {
        let Ok(Some(engine)) = self.shared.engine() else {
            let sizes = self.shared.wal.sizes();
            return Usage {
                blob_bytes: sizes.log_bytes,
                retired_bytes: sizes.retired_bytes,
                ..Usage::default()
            };
        };
        Usage {
            blob_bytes: self.shared.segment_bytes.load(Ordering::Relaxed),
            ..engine::usage(&engine.keyspace)
        }
    }

    /// Resets the journal if it has at least `bytes_max`.
    pub(super) fn limit_journal(&self, bytes_max: u64) -> Result<(), StorageError> {
        if journal_reset::journal_bytes(&self.shared.dir) >= bytes_max {
            self.reset_journal()?;
        }
        Ok(())
    }

    fn reset_journal(&self) -> Result<bool, StorageError> {
        let _maintenance = self.maintenance.lock();
        let shared = &self.shared;
        shared.health.check()?;
        journal_reset::reset(&shared.engine, &shared.dir, &shared.health, || {
            Ok(engine_log::open(&shared.dir, true, true)?.0)
        })
    }

    /// Poisons the storage if a background write of the engine has failed.
    pub(super) fn check_worker(&self) -> Result<(), StorageError> {
        let Some(engine) = self.shared.engine()? else {
            return Ok(());
        };
        engine::check_worker(&engine.db)
            .map_err(|error| StorageError::engine(&self.shared.dir, "flush", error))
            .inspect_err(|error| self.shared.health.poison(error))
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
        assert!(
            self.shared.wal.is_active(),
            "only the write-ahead log can clear a group"
        );
        let group = self.groups.get(usize::from(id)).ok_or_else(closed)?.clone();
        FileLog {
            shared: self.shared.clone(),
            group,
        }
        .change(|index, done| {
            let removed = std::mem::replace(index, LogIndex::fresh(index.vote.clone())).bounds();
            Some(Change::Purge {
                removed,
                through: CLEAR,
                marker: Bytes::new(),
                done,
            })
        })
    }

    /// The bytes that a compaction may reclaim, once the logs are purged.
    pub(super) fn table_bytes(&self) -> u64 {
        match self.shared.engine() {
            Ok(Some(engine)) => engine.keyspace.disk_space(),
            Ok(None) | Err(_) => self.shared.wal.sizes().log_bytes,
        }
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        stats::disk_bytes(&self.shared.dir) + self.shared.wal.sizes().log_bytes
    }

    /// Reclaims the disk space of purged entries in the database.
    pub(super) fn compact(&self) -> Result<(), StorageError> {
        let _maintenance = self.maintenance.lock();
        let Some(engine) = self.shared.engine()? else {
            return Ok(());
        };
        if !engine::compact(&engine.db, &self.shared.dir, &engine.keyspace, || {
            self.release_obsolete(&engine)
        })? {
            return Err(StorageError::Engine(
                "there is not enough free disk space to compact the logs".to_owned(),
            ));
        }
        Ok(())
    }

    /// Flushes the memtables once the database is idle. Call it periodically.
    pub(super) fn flush_idle_memtables(&self) -> Result<(), StorageError> {
        let Some(_maintenance) = self.maintenance.try_lock() else {
            return Ok(());
        };
        let Some(engine) = self.shared.engine()? else {
            return Ok(());
        };
        if !self.idle.lock().poll(engine.db.write_buffer_size()) {
            return Ok(());
        }
        let flushed = engine::flush_memtables(
            &engine.db,
            &self.shared.dir,
            std::iter::once(&engine.keyspace),
        );
        flushed.map_err(|error| StorageError::engine(&self.shared.dir, "memtables", error))?;
        self.release_obsolete(&engine)
    }

    #[cfg(test)]
    pub(super) fn memtable_bytes(&self) -> u64 {
        self.shared
            .engine()
            .ok()
            .flatten()
            .map_or(0, |engine| engine::memtable_bytes(&engine.keyspace))
    }

    fn release_obsolete(&self, engine: &LogEngine) -> Result<(), StorageError> {
        // `release_obsolete` needs a newer write. The committer makes it, to keep batches in
        // sequence.
        let Some(group) = self.groups.first() else {
            return Ok(());
        };
        self.shared.write_now(group)?;
        engine::release_obsolete(&engine.db, &engine.keyspace)
            .map_err(|error| StorageError::engine(&self.shared.dir, "memtables", error))
    }

    /// Writes pending changes and closes the database. Returns the last batch number, or `None` if
    /// a write failed.
    pub(super) fn close(&self) -> Option<u64> {
        let committer = self.committer.lock().take()?;
        self.shared.stop();
        if committer.thread().id() == std::thread::current().id() {
            // A flush callback held the last reference. The thread ends by itself and closes the
            // database.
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

    fn append_soon(
        &self,
        entries: Vec<(u64, Bytes)>,
        flushed: Flushed,
    ) -> Result<(), StorageError> {
        // A failed write poisons the storage, so all later calls report it.
        self.append_by(entries, Box::new(|_| {}), Urgency::Soon)?;
        // No lock is held, because the callback may re-enter.
        flushed(Ok(()));
        Ok(())
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.flush_through(u64::MAX)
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
            let removed = index.purge_through(through, marker.clone())?;
            Some(Change::Purge {
                removed,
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
            // Asked after the index, because the database lacks the entries that follow its
            // migration.
            let read = match self.shared.engine()? {
                _ if on_disk.is_empty() => return Ok(in_memory),
                Some(engine) => {
                    engine_log::read(&engine.keyspace, &self.shared.dir, self.group.id, on_disk)
                }
                None => wal_log::read(&self.shared.wal, self.group.id, on_disk),
            };
            match read {
                Ok(mut entries) => {
                    entries.extend(in_memory);
                    return Ok(entries);
                }
                Err(error) => {
                    let index = self.group.index.read();
                    if (index.epoch(), index.bounds().start) == (epoch, first) {
                        if self.shared.wal.is_active() {
                            self.shared.health.note_unreadable_log(&error);
                        } else {
                            self.shared.health.note_damage(&error);
                        }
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

fn missing(dir: &Path, group: u16, index: u64) -> StorageError {
    StorageError::damaged(
        dir,
        format!("group {group} index {index}"),
        "the entry is missing",
    )
}
