//! The Raft logs of all groups, in one keyspace of the database `raft/`.

pub(crate) mod committer;
pub(crate) mod flushed_mark;
pub(crate) mod log_segments;
mod pacing;

use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use bytes::Bytes;
use fjall::{Guard, Keyspace, PersistMode};
use parking_lot::{Mutex, RwLock};

use crate::engine::idle::IdleDetector;
use crate::engine::journal_check::Proof;
use crate::engine::record::{VALUE_LEN_MAX, seal, unseal, unseal_reference};
use crate::engine::{self, Sizes, journal_reset};
use crate::interface::error::{StorageError, closed};
use crate::interface::log::{Flushed, LogStore};
use crate::interface::space::Usage;
use crate::interface::stats::{self, Health};
use crate::memory::log_index::LogIndex;
use committer::{BATCH_NUMBER_KEY, Change, Group, LogEngine, Shared, Urgency, entry_key, purged_key, vote_key};
use flushed_mark::FlushedMark;
use log_segments::{Location, Segments};

/// The database's folder in the data directory.
pub(super) const DIRECTORY: &str = "raft";
pub(super) const PROOF: Proof = Proof::Numbered(BATCH_NUMBER_KEY);
const KEYSPACE: &str = "log";
/// Keys removed per batch when finishing an interrupted purge.
const LEFTOVER_KEYS_MAX: usize = 16_384;

/// The logs of all groups. Closing or dropping writes pending changes and ends the committer.
pub(super) struct FileLogs {
    shared: Arc<Shared>,
    groups: Vec<Arc<Group>>,
    committer: Mutex<Option<JoinHandle<u64>>>,
    idle: Mutex<IdleDetector>,
    /// Held during a compaction, an idle flush or a journal reset.
    maintenance: Mutex<()>,
    /// The journal lost batches that the tables have, so the next batch would not follow its last.
    has_journal_gap: bool,
}

impl FileLogs {
    /// Opens or creates the logs of groups `0..groups` in `data`. `closed_at` is the last batch
    /// number at the last clean close, and `marked` is the last one known to be flushed.
    ///
    /// If flushed batches are missing, `on_lost_tail` gets the error before anything is written. The
    /// logs open without those batches unless it fails.
    pub(super) fn open(
        data: &Path,
        groups: u16,
        initialised: bool,
        closed_at: Option<u64>,
        marked: Option<u64>,
        health: Arc<Health>,
        on_lost_tail: impl FnOnce(StorageError) -> Result<(), StorageError>,
    ) -> Result<Self, StorageError> {
        let dir = data.join(DIRECTORY);
        let (engine, last_in_journal) = open_engine(&dir, initialised, closed_at.is_some())?;
        let batch_number = match get(&engine.keyspace, &dir, BATCH_NUMBER_KEY, "batch number")? {
            None => 0,
            Some(number) => u64_in(&dir, "batch number", &number)?.0,
        };
        if let Some(flushed) = closed_at.max(marked).filter(|flushed| *flushed > batch_number) {
            let what = format!("the end of the log is missing: it was flushed up to batch {flushed}");
            on_lost_tail(StorageError::damaged(&dir, format!("batch {batch_number}"), what))?;
        }
        let mark = FlushedMark::create(data, batch_number)?;
        let groups = (0..groups)
            .map(|id| Ok(Arc::new(Group { id, index: RwLock::new(load_index(&engine, &dir, id)?) })))
            .collect::<Result<Vec<_>, StorageError>>()?;
        let last_index = |group: u16| groups.get(usize::from(group))?.index.read().bounds().next_back();
        let segments = Segments::load(&dir, last_index).map_err(|error| StorageError::io(&dir, error))?;
        let shared = Arc::new(Shared::new(dir.clone(), groups.len(), health, engine));
        shared.segment_bytes.store(segments.bytes(), Ordering::Relaxed);
        let committer = {
            let shared = shared.clone();
            let thread = std::thread::Builder::new().name("raft-log".into());
            thread
                .spawn(move || committer::run(&shared, batch_number, mark, segments))
                .map_err(|error| StorageError::io(&dir, error))?
        };
        Ok(Self {
            shared,
            groups,
            committer: Mutex::new(Some(committer)),
            idle: Mutex::default(),
            maintenance: Mutex::default(),
            has_journal_gap: last_in_journal.is_some_and(|last| last != batch_number),
        })
    }

    /// Starts a new journal if appending to the old one would look like damage at the next start.
    pub(super) fn close_journal_gap(&self) -> Result<(), StorageError> {
        if self.has_journal_gap && !self.reset_journal()? {
            let dir = self.shared.dir.display();
            return Err(StorageError::Engine(format!("cannot replace the truncated journal in {dir}; the disk is full or slow")));
        }
        Ok(())
    }

    pub(super) fn allow_segments(&self) {
        self.shared.uses_segments.store(true, Ordering::Relaxed);
    }

    /// The sizes of the logs. Segments count as blobs.
    pub(super) fn usage(&self) -> Usage {
        let usage = self.shared.engine().map_or_else(|_| Usage::default(), |engine| engine::usage(&engine.keyspace));
        Usage { blob_bytes: self.shared.segment_bytes.load(Ordering::Relaxed), ..usage }
    }

    /// Resets the journal if it has at least `bytes_max`.
    pub(super) fn limit_journal(&self, bytes_max: u64) -> Result<(), StorageError> {
        if journal_reset::journal_bytes(&self.shared.dir) >= bytes_max {
            self.reset_journal()?;
        }
        Ok(())
    }

    fn reset_journal(&self) -> Result<bool, StorageError> {
        let (_maintenance, shared) = (self.maintenance.lock(), &self.shared);
        shared.health.check()?;
        journal_reset::reset(&shared.engine, &shared.dir, &shared.health, || Ok(open_engine(&shared.dir, true, true)?.0))
    }

    /// Poisons the storage if a background write of the engine has failed.
    pub(super) fn check_worker(&self) -> Result<(), StorageError> {
        let checked = engine::check_worker(&self.shared.engine()?.db);
        checked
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
        Some(Arc::new(FileLog { shared: self.shared.clone(), group }))
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.shared.engine().map_or(0, |engine| engine.keyspace.disk_space())
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        stats::disk_bytes(&self.shared.dir)
    }

    /// Reclaims the disk space of purged entries.
    pub(super) fn compact(&self) -> Result<(), StorageError> {
        let _maintenance = self.maintenance.lock();
        let engine = self.shared.engine()?;
        if !engine::compact(&engine.db, &self.shared.dir, &engine.keyspace, || self.release_obsolete(&engine))? {
            return Err(StorageError::Engine("there is not enough free disk space to compact the logs".to_owned()));
        }
        Ok(())
    }

    /// Flushes the memtables once the database is idle. Call it periodically.
    pub(super) fn flush_idle_memtables(&self) -> Result<(), StorageError> {
        let Some(_maintenance) = self.maintenance.try_lock() else { return Ok(()) };
        let engine = self.shared.engine()?;
        if !self.idle.lock().poll(engine.db.write_buffer_size()) {
            return Ok(());
        }
        let flushed = engine::flush_memtables(&engine.db, &self.shared.dir, std::iter::once(&engine.keyspace));
        flushed.map_err(|error| StorageError::engine(&self.shared.dir, "memtables", error))?;
        self.release_obsolete(&engine)
    }

    #[cfg(test)]
    pub(super) fn memtable_bytes(&self) -> u64 {
        self.shared.engine().map_or(0, |engine| engine::memtable_bytes(&engine.keyspace))
    }

    fn release_obsolete(&self, engine: &LogEngine) -> Result<(), StorageError> {
        // `release_obsolete` needs a newer write. The committer makes it, to keep batches in
        // sequence.
        let Some(group) = self.groups.first() else { return Ok(()) };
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
        committer.join().ok().filter(|_| self.shared.health.check().is_ok())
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

    fn append_soon(&self, entries: Vec<(u64, Bytes)>, flushed: Flushed) -> Result<(), StorageError> {
        // A failed write poisons the storage, so all later calls report it.
        self.append_by(entries, Box::new(|_| {}), Urgency::Soon)?;
        // No lock is held, because the callback may re-enter.
        flushed(Ok(()));
        Ok(())
    }

    fn flush(&self) -> Result<(), StorageError> {
        if self.shared.is_all_written() {
            return self.shared.health.check();
        }
        self.shared.write_now(&self.group)
    }

    fn truncate_from(&self, from: u64) -> Result<(), StorageError> {
        self.change(|index, done| Some(Change::Truncate { removed: index.truncate_from(from), done }))
    }

    fn purge_through(&self, through: u64, marker: Bytes) -> Result<(), StorageError> {
        self.change(|index, done| {
            let removed = index.purge_through(through, marker.clone())?;
            Some(Change::Purge { removed, through, marker, done })
        })
    }

    fn read(&self, range: RangeInclusive<u64>) -> Result<Vec<(u64, Bytes)>, StorageError> {
        let engine = self.shared.engine()?;
        loop {
            let (epoch, first, on_disk, in_memory) = {
                let index = self.group.index.read();
                let (on_disk, in_memory) = index.read(&range);
                (index.epoch(), index.bounds().start, on_disk, in_memory)
            };
            if on_disk.is_empty() {
                return Ok(in_memory);
            }
            match read(&engine.keyspace, &self.shared.dir, self.group.id, on_disk) {
                Ok(mut entries) => {
                    entries.extend(in_memory);
                    return Ok(entries);
                }
                Err(error) => {
                    let index = self.group.index.read();
                    if (index.epoch(), index.bounds().start) == (epoch, first) {
                        return Err(error);
                    }
                    // A concurrent truncation or purge removed the entries, so try again.
                }
            }
        }
    }

    fn last(&self) -> Result<Option<(u64, Bytes)>, StorageError> {
        let Some(last) = self.group.index.read().bounds().last() else { return self.shared.health.check().map(|()| None) };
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
    fn append_by(&self, entries: Vec<(u64, Bytes)>, flushed: Flushed, urgency: Urgency) -> Result<(), StorageError> {
        self.shared.health.check()?;
        if let Some((index, entry)) = entries.iter().find(|(_, entry)| entry.len() > VALUE_LEN_MAX) {
            return Err(StorageError::Engine(format!("entry {index} of {} bytes is too large", entry.len())));
        }
        let mut index = self.group.index.write();
        let bytes = index.append(&entries)?;
        self.shared.health.appended(bytes as u64);
        let epoch = index.epoch();
        self.shared.submit(&self.group, Change::Append { entries, epoch, flushed }, urgency)
    }

    /// Updates the index, submits the change and waits until it is durable. `change` returns `None`
    /// if there is nothing to do.
    fn change(&self, change: impl FnOnce(&mut LogIndex, committer::Done) -> Option<Change>) -> Result<(), StorageError> {
        self.shared.health.check()?;
        let (done, wait) = committer::done();
        {
            let mut index = self.group.index.write();
            let Some(change) = change(&mut index, done) else { return Ok(()) };
            self.shared.submit(&self.group, change, Urgency::Now)?;
        }
        wait.recv().unwrap_or_else(|_| Err(closed()))
    }
}

/// Opens the database. Also returns the number of the last batch in its journals.
fn open_engine(dir: &Path, initialised: bool, closed: bool) -> Result<(LogEngine, Option<u64>), StorageError> {
    let (db, last_batch) = engine::open(dir, Sizes::RAFT, PROOF, initialised, closed)?;
    let keyspace = engine::keyspace(&db, dir, KEYSPACE, Sizes::RAFT, !initialised)?;
    Ok((LogEngine { db, keyspace, users: Arc::default() }, last_batch))
}

/// Loads the last purged index and its marker, and restores them if only the segments' copy has them.
fn load_purge_mark(engine: &LogEngine, dir: &Path, group: u16) -> Result<Option<(u64, Bytes)>, StorageError> {
    let (key, place) = (purged_key(group), format!("group {group} purge mark"));
    let stored = get(&engine.keyspace, dir, &key, &place)?.map(|value| u64_in(dir, &place, &value)).transpose()?;
    let Some(copy) = log_segments::purge_mark(dir, group) else { return Ok(stored) };
    let (through, marker) = u64_in(dir, &place, &copy)?;
    if stored.as_ref().is_some_and(|(stored, _)| *stored >= through) {
        return Ok(stored);
    }
    let mut batch = engine.db.batch().durability(Some(PersistMode::SyncData));
    batch.insert(&engine.keyspace, key.as_slice(), seal(&key, &copy));
    batch.commit().map_err(|error| StorageError::engine(dir, &place, error))?;
    Ok(Some((through, marker)))
}

/// Loads the bounds, vote and purge mark of a group's log, and finishes an interrupted purge.
fn load_index(engine: &LogEngine, dir: &Path, group: u16) -> Result<LogIndex, StorageError> {
    let keyspace = &engine.keyspace;
    let vote = get(keyspace, dir, &vote_key(group), &format!("group {group} vote"))?;
    let purged = load_purge_mark(engine, dir, group)?;
    let start = purged.as_ref().map_or(0, |(through, _)| through + 1);
    remove_leftovers(engine, dir, group, 0..start)?;

    let index_at = |end: Option<Guard>, what: &str| match end {
        None => Ok(None),
        Some(guard) => {
            let key = guard.key().map_err(|error| StorageError::engine(dir, &format!("group {group} {what}"), error))?;
            index_of(dir, group, &key).map(Some)
        }
    };
    let entries = || keyspace.range(entry_key(group, start)..=entry_key(group, u64::MAX));
    let first = index_at(entries().next(), "first entry")?;
    let last = index_at(entries().next_back(), "last entry")?;
    let (Some(first), Some(last)) = (first, last) else {
        return Ok(match purged {
            Some((_, marker)) => LogIndex::found(start..start, Some(marker), vote),
            None => LogIndex::fresh(vote),
        });
    };
    if purged.is_some() && first != start {
        return Err(missing(dir, group, start));
    }
    read(keyspace, dir, group, last..last + 1)?;
    Ok(LogIndex::found(first..last + 1, purged.map(|(_, marker)| marker), vote))
}

fn remove_leftovers(engine: &LogEngine, dir: &Path, group: u16, purged: Range<u64>) -> Result<(), StorageError> {
    let failed = |error| StorageError::engine(dir, &format!("group {group} purge"), error);
    loop {
        let mut batch = engine.db.batch().durability(Some(PersistMode::SyncData));
        let keys = engine.keyspace.range(entry_key(group, purged.start)..entry_key(group, purged.end));
        for key in keys.take(LEFTOVER_KEYS_MAX) {
            batch.remove(&engine.keyspace, key.key().map_err(failed)?);
        }
        if batch.is_empty() {
            return Ok(());
        }
        batch.commit().map_err(failed)?;
    }
}

/// Reads a range of entries. A missing entry is an error.
fn read(keyspace: &Keyspace, dir: &Path, group: u16, range: Range<u64>) -> Result<Vec<(u64, Bytes)>, StorageError> {
    let mut entries = Vec::new();
    let mut expected = range.clone();
    for entry in keyspace.range(entry_key(group, range.start)..entry_key(group, range.end)) {
        let Some(index) = expected.next() else { break };
        let place = format!("group {group} index {index}");
        let (key, value) = entry.into_inner().map_err(|error| StorageError::engine(dir, &place, error))?;
        if index_of(dir, group, &key)? != index {
            return Err(missing(dir, group, index));
        }
        let damaged = |what: String| StorageError::damaged(dir, &place, what);
        let entry = match unseal_reference(&key, &value) {
            None => Bytes::copy_from_slice(unseal(&key, &value).map_err(damaged)?),
            Some(location) => {
                let location = Location::decode(location.map_err(damaged)?);
                location.ok_or_else(|| damaged("the entry's location is invalid".to_owned()))?.read(dir, group, &place)?
            }
        };
        entries.push((index, entry));
    }
    expected.next().map_or(Ok(entries), |index| Err(missing(dir, group, index)))
}

fn get(keyspace: &Keyspace, dir: &Path, key: &[u8], place: &str) -> Result<Option<Bytes>, StorageError> {
    match keyspace.get(key).map_err(|error| StorageError::engine(dir, place, error))? {
        None => Ok(None),
        Some(stored) => {
            let value = unseal(key, &stored).map_err(|what| StorageError::damaged(dir, place, what))?;
            Ok(Some(Bytes::copy_from_slice(value)))
        }
    }
}

fn index_of(dir: &Path, group: u16, key: &[u8]) -> Result<u64, StorageError> {
    let index = key.strip_prefix(&group.to_be_bytes()).and_then(|index| index.try_into().ok());
    index.map(u64::from_be_bytes).ok_or_else(|| StorageError::damaged(dir, format!("group {group}"), "invalid log entry key"))
}

/// Splits `number u64 BE | rest`.
fn u64_in(dir: &Path, place: &str, value: &Bytes) -> Result<(u64, Bytes), StorageError> {
    let (number, rest) = value.split_first_chunk().ok_or_else(|| StorageError::damaged(dir, place, "too short"))?;
    Ok((u64::from_be_bytes(*number), value.slice_ref(rest)))
}

fn missing(dir: &Path, group: u16, index: u64) -> StorageError {
    StorageError::damaged(dir, format!("group {group} index {index}"), "the entry is missing")
}
