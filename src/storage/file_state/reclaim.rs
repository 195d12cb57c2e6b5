//! Reclaims the disk space of deleted records and of the journal.
//!
//! The engine compacts by table size. Tables hold only references to large values, so they grow too
//! slowly to trigger it. This module therefore counts the deleted bytes itself.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Keyspace};
use parking_lot::Mutex;

use super::{Engine, FileStates, Generation, Shared};
use crate::engine::{self, BLOB_BYTES_MIN, journal_check, journal_reset};
use crate::interface::error::{StorageError, closed};
use crate::interface::space::Usage;

const MIB: u64 = 1024 * 1024;
/// An idle compaction needs at least this many deleted records, or `DELETED_BYTES_MIN` of them.
const DELETED_MIN: u64 = 64;
const DELETED_BYTES_MIN: u64 = MIB;
/// A busy node with enough space compacts a group after this many bytes of blobs were deleted.
const BUSY_BYTES_MIN: u64 = 256 * MIB;
/// The pause after a compaction that did not fit on the disk.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// The situation of the node, which decides how much garbage is worth a compaction.
#[derive(Debug, Clone, Copy)]
pub(super) enum Pressure {
    Idle,
    Busy,
    /// Space is short, and all groups together may keep this much garbage.
    Tight {
        garbage_bytes_max: u64,
    },
}

/// The garbage of one group since its last compaction.
#[derive(Debug)]
pub(super) struct Garbage {
    records: AtomicU64,
    /// Bytes of deleted and replaced blobs.
    blob_bytes: AtomicU64,
    /// There may be more than the counters say: after a start, or an unfinished compaction.
    is_unknown: AtomicBool,
    /// Whether deletions must look up the size of the old value.
    has_blobs: AtomicBool,
    /// When a compaction last did not fit on the disk.
    postponed: Mutex<Option<Instant>>,
}

/// The garbage that one batch makes.
#[derive(Debug, Default)]
pub(super) struct Deleted {
    records: u64,
    blob_bytes: u64,
}

impl Deleted {
    pub(super) fn add_record(&mut self) {
        self.records += 1;
    }
}

impl Garbage {
    pub(super) fn new(keyspace: &Keyspace) -> Self {
        // The memtable was replayed from the journal, and may hold large values.
        let has_blobs = keyspace.blob_file_count() > 0
            || keyspace.tree.active_memtable().size() >= DELETED_BYTES_MIN;
        Self {
            records: 0.into(),
            blob_bytes: 0.into(),
            is_unknown: true.into(),
            has_blobs: has_blobs.into(),
            postponed: Mutex::default(),
        }
    }

    /// Records that a snapshot replaced the group's records.
    pub(super) fn replaced(&self, keyspace: &Keyspace) {
        self.has_blobs.store(
            Self::new(keyspace).has_blobs.into_inner(),
            Ordering::Relaxed,
        );
    }

    /// Measures a change before it is written. `len` is the length of the new value, or `None` for
    /// a deletion.
    pub(super) fn measure(
        &self,
        keyspace: &Keyspace,
        key: &[u8],
        len: Option<usize>,
        deleted: &mut Deleted,
    ) {
        match len {
            None => deleted.records += 1,
            Some(len) if len >= BLOB_BYTES_MIN as usize => {
                self.has_blobs.store(true, Ordering::Relaxed)
            }
            Some(_) => return,
        }
        // A read error is reported when the record itself is read.
        if self.has_blobs.load(Ordering::Relaxed)
            && let Ok(Some(old @ BLOB_BYTES_MIN..)) = keyspace.size_of(key)
        {
            deleted.blob_bytes += u64::from(old);
        }
    }

    /// Counts a batch after it is written. A compaction clears the counts that it began with, so it
    /// would forget garbage that was counted before it existed.
    pub(super) fn add(&self, deleted: &Deleted) {
        self.records.fetch_add(deleted.records, Ordering::Release);
        self.blob_bytes
            .fetch_add(deleted.blob_bytes, Ordering::Release);
    }
}

impl FileStates {
    /// The sizes of each group's keyspace.
    pub(crate) fn usage(&self) -> Vec<Usage> {
        let Ok(engine) = self.shared.engine() else {
            return Vec::new();
        };
        engine
            .groups
            .iter()
            .map(|group| engine::usage(&group.keyspace))
            .collect()
    }

    /// Reclaims space without waiting for the node to be idle. `garbage_bytes_max` is set if space
    /// is short.
    pub(crate) fn reclaim(&self, garbage_bytes_max: Option<u64>) -> Result<(), StorageError> {
        let shared = &self.shared;
        if garbage_bytes_max.is_some_and(|max| journal_reset::journal_bytes(&shared.dir) >= max) {
            shared.reset_journal()?;
        }
        shared.flush_sealed_journals()?;
        let pressure = garbage_bytes_max.map_or(Pressure::Busy, |garbage_bytes_max| {
            Pressure::Tight { garbage_bytes_max }
        });
        shared.move_messages(pressure)?;
        (0..shared.groups()).try_for_each(|group| shared.compact(group, pressure))
    }
}

impl Shared {
    pub(super) fn groups(&self) -> u16 {
        u16::try_from(self.garbage.len()).unwrap_or(u16::MAX)
    }

    /// Flushes all memtables when the engine has sealed a journal, so that it deletes that journal.
    /// The background check cannot tell if the oldest journal is missing, and a start would fail.
    fn flush_sealed_journals(&self) -> Result<(), StorageError> {
        let _maintenance = self.maintenance.lock();
        let engine = self.engine()?;
        if engine.db.journal_count() < 2 {
            return Ok(());
        }
        let journals = journal_check::journals(&self.dir).unwrap_or_default();
        let sealed = journals.iter().nth_back(1).map(|(number, _)| *number);
        if std::mem::replace(&mut *self.flushed_journal.lock(), sealed) < sealed {
            engine::flush_all(&engine.db, &self.dir)
                .map_err(|error| self.engine_error("memtables", error))?;
        }
        Ok(())
    }

    /// Returns false if the database is busy, or its memtables do not fit on the disk.
    pub(super) fn reset_journal(&self) -> Result<bool, StorageError> {
        let _maintenance = self.maintenance.lock();
        self.health.check()?;
        if self.is_scanning() {
            return Ok(false);
        }
        let reopen = || Engine::open(&self.dir, self.sizes, self.groups(), true, true);
        journal_reset::reset(&self.engine, &self.dir, &self.health, reopen)
    }

    /// Whether a snapshot is being read, which keeps all old versions alive.
    fn is_scanning(&self) -> bool {
        self.scans.is_locked()
    }

    /// Compacts a group if it has enough garbage and the result fits on the disk.
    pub(super) fn compact(&self, group: u16, pressure: Pressure) -> Result<(), StorageError> {
        let _maintenance = self.maintenance.lock();
        let engine = self.engine()?;
        let (generation, garbage) = engine
            .groups
            .get(usize::from(group))
            .zip(self.garbage.get(usize::from(group)))
            .ok_or_else(closed)?;
        let is_paused = garbage
            .postponed
            .lock()
            .is_some_and(|at| at.elapsed() < RETRY_PAUSE);
        if is_paused || self.is_scanning() || !self.is_due(generation, garbage, pressure) {
            return Ok(());
        }
        let keyspace = &generation.keyspace;
        let counted = [&garbage.records, &garbage.blob_bytes]
            .map(|counter| (counter, counter.load(Ordering::Acquire)));
        let stale_before = if garbage.is_unknown.load(Ordering::Relaxed) {
            0
        } else {
            keyspace.fragmented_blob_bytes()
        };
        let compact = || {
            let is_done = engine::compact(&engine.db, &self.dir, keyspace, || {
                self.release_obsolete(&engine)
            })?;
            *garbage.postponed.lock() = (!is_done).then(Instant::now);
            Ok::<_, StorageError>(is_done)
        };
        if !compact()? {
            return Ok(());
        }
        for (counter, count) in counted {
            counter.fetch_sub(count, Ordering::Relaxed);
        }
        generation
            .kept
            .store(keyspace.approximate_len() as u64, Ordering::Relaxed);
        // The first compaction only marks blobs as stale. The next one deletes or rewrites their
        // files.
        let is_finished = keyspace.fragmented_blob_bytes() <= stale_before || compact()?;
        garbage.is_unknown.store(!is_finished, Ordering::Relaxed);
        Ok(())
    }

    /// A compaction rewrites all tables of the group, so the garbage must be in proportion to them.
    fn is_due(&self, generation: &Generation, garbage: &Garbage, pressure: Pressure) -> bool {
        let deleted = garbage.records.load(Ordering::Relaxed);
        let blob_bytes = garbage.blob_bytes.load(Ordering::Relaxed);
        let is_unknown = garbage.is_unknown.load(Ordering::Relaxed);
        let usage = engine::usage(&generation.keyspace);
        match pressure {
            Pressure::Busy => blob_bytes >= BUSY_BYTES_MIN.max(usage.table_bytes),
            Pressure::Idle => {
                // Compare with the count after the last compaction. The current count includes
                // every version of a record, and each write adds a version of `applied`. So a
                // compaction rewrites at most four times the deleted records, plus those written
                // since the last one.
                let kept = generation.kept.load(Ordering::Relaxed).max(1);
                let is_worthwhile = deleted >= DELETED_MIN
                    || usage.table_bytes / kept * deleted >= DELETED_BYTES_MIN;
                (is_worthwhile && deleted >= kept.div_ceil(4))
                    || blob_bytes >= DELETED_BYTES_MIN.max(usage.table_bytes / 4)
                    || (is_unknown && usage.blob_bytes >= DELETED_BYTES_MIN.max(usage.table_bytes))
            }
            Pressure::Tight { garbage_bytes_max } => {
                let least = garbage_bytes_max / u64::from(self.groups());
                let mean = (usage.table_bytes + usage.memtable_bytes)
                    / (generation.keyspace.approximate_len() as u64).max(1);
                mean * deleted + blob_bytes >= least.max(usage.table_bytes / 16)
                    || (is_unknown
                        && usage.memtable_bytes + usage.table_bytes + usage.blob_bytes >= least)
            }
        }
    }
}
