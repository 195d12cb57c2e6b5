//! The Raft logs in one keyspace of the database `raft/`. Releases before cluster version 7 read
//! only this format, so a node keeps it for as long as it can be rolled back (`migration`).
//!
//! Within a batch, a later operation on a key replaces an earlier one, because the engine does not
//! define which of two writes to a key wins.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use fjall::{Database, Guard, Keyspace, PersistMode};
use smallvec::SmallVec;

use super::committer::{Change, Group, Shared};
use super::flushed_mark::FlushedMark;
use super::log_segments::{self, Location, Segments};
use super::{PROOF, missing};
use crate::engine::journal_reset::Handles;
use crate::engine::record::{seal, seal_reference, unseal, unseal_reference};
use crate::engine::{self, Sizes};
use crate::interface::error::StorageError;
use crate::memory::log_index::LogIndex;

const KEYSPACE: &str = "log";
/// Keys removed per batch when finishing an interrupted purge.
const LEFTOVER_KEYS_MAX: usize = 16_384;
/// Maximum keys per batch. A long purge is split into several batches.
const BATCH_KEYS_MAX: usize = 16_384;

/// An entry's key is `group u16 BE | index u64 BE`. Votes and purge marks use
/// `0xFFFF | kind u8 | group u16 BE`. Group ids are below 0xFFFF.
pub(crate) type Key = SmallVec<[u8; 10]>;

pub(crate) fn entry_key(group: u16, index: u64) -> Key {
    group
        .to_be_bytes()
        .into_iter()
        .chain(index.to_be_bytes())
        .collect()
}

pub(crate) fn vote_key(group: u16) -> Key {
    [0xFF, 0xFF, b'v']
        .into_iter()
        .chain(group.to_be_bytes())
        .collect()
}

pub(crate) fn purged_key(group: u16) -> Key {
    [0xFF, 0xFF, b'p']
        .into_iter()
        .chain(group.to_be_bytes())
        .collect()
}

/// Holds the number of the last batch. Every batch increments it.
pub(crate) const BATCH_NUMBER_KEY: &[u8] = &[0xFF, 0xFF, b'n'];

#[derive(Clone)]
pub(crate) struct LogEngine {
    pub(crate) db: Database,
    pub(crate) keyspace: Keyspace,
    /// Declared last, so that it is dropped after the handles.
    pub(crate) users: Arc<()>,
}

impl Handles for LogEngine {
    fn db(&self) -> &Database {
        &self.db
    }

    fn users(&self) -> &Arc<()> {
        &self.users
    }
}

/// Opens the database. Also returns the number of the last batch in its journals.
pub(super) fn open(
    dir: &Path,
    initialised: bool,
    closed: bool,
) -> Result<(LogEngine, Option<u64>), StorageError> {
    let (db, last_batch) = engine::open(dir, Sizes::RAFT, PROOF, initialised, closed)?;
    let keyspace = engine::keyspace(&db, dir, KEYSPACE, Sizes::RAFT, !initialised)?;
    Ok((
        LogEngine {
            db,
            keyspace,
            users: Arc::default(),
        },
        last_batch,
    ))
}

/// Loads the last purged index and its marker, and restores them if only the segments' copy has
/// them.
fn load_purge_mark(
    engine: &LogEngine,
    dir: &Path,
    group: u16,
) -> Result<Option<(u64, Bytes)>, StorageError> {
    let key = purged_key(group);
    let place = format!("group {group} purge mark");
    let stored = get(&engine.keyspace, dir, &key, &place)?
        .map(|value| u64_in(dir, &place, &value))
        .transpose()?;
    let Some(copy) = log_segments::purge_mark(dir, group) else {
        return Ok(stored);
    };
    let (through, marker) = u64_in(dir, &place, &copy)?;
    if stored
        .as_ref()
        .is_some_and(|(stored, _)| *stored >= through)
    {
        return Ok(stored);
    }
    let mut batch = engine.db.batch().durability(Some(PersistMode::SyncData));
    batch.insert(&engine.keyspace, key.as_slice(), seal(&key, &copy));
    batch
        .commit()
        .map_err(|error| StorageError::engine_read(dir, &place, error))?;
    Ok(Some((through, marker)))
}

/// The number of the last batch.
pub(super) fn batch_number(engine: &LogEngine, dir: &Path) -> Result<u64, StorageError> {
    let stored = get(&engine.keyspace, dir, BATCH_NUMBER_KEY, "batch number")?;
    stored.map_or(Ok(0), |number| Ok(u64_in(dir, "batch number", &number)?.0))
}

/// A group's vote, and its last purged index with the marker.
type Marks = (Option<Bytes>, Option<(u64, Bytes)>);

pub(super) fn marks(engine: &LogEngine, dir: &Path, group: u16) -> Result<Marks, StorageError> {
    Ok((
        get(
            &engine.keyspace,
            dir,
            &vote_key(group),
            &format!("group {group} vote"),
        )?,
        load_purge_mark(engine, dir, group)?,
    ))
}

/// The indexes of a group's entries from `start` on.
pub(super) fn bounds(
    engine: &LogEngine,
    dir: &Path,
    group: u16,
    start: u64,
) -> Result<Range<u64>, StorageError> {
    let index_at = |end: Option<Guard>, what: &str| match end {
        None => Ok(None),
        Some(guard) => {
            let key = guard.key().map_err(|error| {
                StorageError::engine_read(dir, &format!("group {group} {what}"), error)
            })?;
            index_of(dir, group, &key).map(Some)
        }
    };
    let entries = || {
        engine
            .keyspace
            .range(entry_key(group, start)..=entry_key(group, u64::MAX))
    };
    let first = index_at(entries().next(), "first entry")?;
    let last = index_at(entries().next_back(), "last entry")?;
    Ok(first
        .zip(last)
        .map_or(start..start, |(first, last)| first..last + 1))
}

/// Loads the bounds, vote and purge mark of a group's log, and finishes an interrupted purge.
pub(super) fn load_index(
    engine: &LogEngine,
    dir: &Path,
    group: u16,
) -> Result<LogIndex, StorageError> {
    let (vote, purged) = marks(engine, dir, group)?;
    let start = purged.as_ref().map_or(0, |(through, _)| through + 1);
    remove_leftovers(engine, dir, group, 0..start)?;
    let bounds = bounds(engine, dir, group, start)?;
    if bounds.is_empty() && purged.is_none() {
        return Ok(LogIndex::fresh(vote));
    }
    if purged.is_some() && bounds.start != start {
        return Err(missing(dir, group, start));
    }
    if let Some(last) = bounds.clone().last() {
        read(&engine.keyspace, dir, group, last..last + 1)?;
    }
    Ok(LogIndex::found(
        bounds,
        purged.map(|(_, marker)| marker),
        vote,
    ))
}

fn remove_leftovers(
    engine: &LogEngine,
    dir: &Path,
    group: u16,
    purged: Range<u64>,
) -> Result<(), StorageError> {
    let failed = |error| StorageError::engine(dir, &format!("group {group} purge"), error);
    loop {
        let mut batch = engine.db.batch().durability(Some(PersistMode::SyncData));
        let keys = engine
            .keyspace
            .range(entry_key(group, purged.start)..entry_key(group, purged.end));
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
pub(super) fn read(
    keyspace: &Keyspace,
    dir: &Path,
    group: u16,
    range: Range<u64>,
) -> Result<Vec<(u64, Bytes)>, StorageError> {
    let mut entries = Vec::new();
    let mut expected = range.clone();
    for entry in keyspace.range(entry_key(group, range.start)..entry_key(group, range.end)) {
        let Some(index) = expected.next() else { break };
        let place = format!("group {group} index {index}");
        let (key, value) = entry
            .into_inner()
            .map_err(|error| StorageError::engine_read(dir, &place, error))?;
        if index_of(dir, group, &key)? != index {
            return Err(missing(dir, group, index));
        }
        let damaged = |what: String| StorageError::damaged(dir, &place, what);
        let entry = match unseal_reference(&key, &value) {
            None => Bytes::copy_from_slice(unseal(&key, &value).map_err(damaged)?),
            Some(location) => {
                let location = Location::decode(location.map_err(damaged)?);
                location
                    .ok_or_else(|| damaged("the entry's location is invalid".to_owned()))?
                    .read(dir, group, &place)?
            }
        };
        entries.push((index, entry));
    }
    expected
        .next()
        .map_or(Ok(entries), |index| Err(missing(dir, group, index)))
}

fn get(
    keyspace: &Keyspace,
    dir: &Path,
    key: &[u8],
    place: &str,
) -> Result<Option<Bytes>, StorageError> {
    match keyspace
        .get(key)
        .map_err(|error| StorageError::engine_read(dir, place, error))?
    {
        None => Ok(None),
        Some(stored) => {
            let value =
                unseal(key, &stored).map_err(|what| StorageError::damaged(dir, place, what))?;
            Ok(Some(Bytes::copy_from_slice(value)))
        }
    }
}

fn index_of(dir: &Path, group: u16, key: &[u8]) -> Result<u64, StorageError> {
    let index = key
        .strip_prefix(&group.to_be_bytes())
        .and_then(|index| index.try_into().ok());
    index.map(u64::from_be_bytes).ok_or_else(|| {
        StorageError::damaged(dir, format!("group {group}"), "invalid log entry key")
    })
}

/// Splits `number u64 BE | rest`.
fn u64_in(dir: &Path, place: &str, value: &Bytes) -> Result<(u64, Bytes), StorageError> {
    let (number, rest) = value
        .split_first_chunk()
        .ok_or_else(|| StorageError::damaged(dir, place, "too short"))?;
    Ok((u64::from_be_bytes(*number), value.slice_ref(rest)))
}

/// Writes and flushes the changes, as at least one batch.
pub(super) fn write(
    shared: &Shared,
    engine: &LogEngine,
    changes: &[(Arc<Group>, Change)],
    mark: &mut FlushedMark,
    segments: &mut Segments,
) -> Result<(), StorageError> {
    let mut batch = Batch {
        shared,
        engine,
        mark,
        segments,
        staged: BTreeMap::new(),
    };
    for (group, change) in changes {
        match change {
            Change::Append { entries, .. } => {
                for (index, entry) in entries {
                    batch.put_entry(group.id, *index, entry)?;
                }
            }
            Change::Truncate { removed, .. } => {
                if !removed.is_empty() {
                    batch.segments.truncate(group.id, removed.start);
                }
                for index in removed.clone().rev() {
                    batch.remove(entry_key(group.id, index))?;
                }
            }
            Change::Purge {
                removed,
                through,
                marker,
                ..
            } => {
                // Write the mark first. If the removals are interrupted, the next start finishes
                // them.
                batch.put(purged_key(group.id), &purged_value(*through, marker));
                for index in removed.clone() {
                    batch.remove(entry_key(group.id, index))?;
                }
            }
            Change::Vote { vote, .. } => batch.put(vote_key(group.id), vote),
            Change::Number { .. }
            | Change::Move { .. }
            | Change::Messages { .. }
            | Change::Roll { .. } => {}
        }
    }
    batch.flush()?;
    for (group, change) in changes {
        if let Change::Purge {
            through, marker, ..
        } = change
        {
            segments.purge(group.id, *through, &purged_value(*through, marker));
        }
    }
    shared
        .segment_bytes
        .store(segments.bytes(), Ordering::Relaxed);
    Ok(())
}

/// Staged writes. Each batch is flushed before the next is written, which `journal_check` relies
/// on.
struct Batch<'a> {
    shared: &'a Shared,
    engine: &'a LogEngine,
    mark: &'a mut FlushedMark,
    segments: &'a mut Segments,
    staged: BTreeMap<Key, Option<Vec<u8>>>,
}

impl Batch<'_> {
    fn put(&mut self, key: Key, value: &[u8]) {
        let value = seal(&key, value);
        self.staged.insert(key, Some(value));
    }

    fn put_entry(&mut self, group: u16, index: u64, entry: &[u8]) -> Result<(), StorageError> {
        let key = entry_key(group, index);
        if entry.len() < log_segments::ENTRY_BYTES_MIN
            || !self.shared.uses_segments.load(Ordering::Relaxed)
        {
            self.put(key, entry);
            return Ok(());
        }
        let location = self
            .segments
            .append(group, index, entry)
            .map_err(|error| StorageError::io(&self.shared.dir, error))?;
        let reference = seal_reference(&key, &location.encode());
        self.staged.insert(key, Some(reference));
        Ok(())
    }

    fn remove(&mut self, key: Key) -> Result<(), StorageError> {
        self.staged.insert(key, None);
        if self.staged.len() >= BATCH_KEYS_MAX {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        let next = self.mark.number() + 1;
        let started = Instant::now();
        self.segments
            .flush()
            .map_err(|error| StorageError::io(&self.shared.dir, error))?;
        let LogEngine { db, keyspace, .. } = self.engine;
        let mut batch = db.batch().durability(Some(PersistMode::SyncData));
        for (key, value) in std::mem::take(&mut self.staged) {
            match value {
                Some(value) => batch.insert(keyspace, key.as_slice(), value),
                None => batch.remove(keyspace, key.as_slice()),
            }
        }
        batch.insert(
            keyspace,
            BATCH_NUMBER_KEY,
            seal(BATCH_NUMBER_KEY, &next.to_be_bytes()),
        );
        assert!(
            self.segments.is_flushed(),
            "a batch refers only to segments that are durable"
        );
        batch
            .commit()
            .map_err(|error| StorageError::engine(&self.shared.dir, "write of the log", error))?;
        self.mark.advance(next)?;
        self.shared.health.flushed(started.elapsed());
        Ok(())
    }
}

/// `through u64 BE | marker`.
fn purged_value(through: u64, marker: &[u8]) -> Vec<u8> {
    [&through.to_be_bytes(), marker].concat()
}
