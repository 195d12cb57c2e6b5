//! Reads the Raft logs that releases before cluster version 7 kept in one keyspace of the database
//! `raft/`. A start converts them (`conversion`).

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fjall::{Database, Guard, Keyspace};
use smallvec::SmallVec;

use super::log_segments::{self, Location};
use crate::engine::journal_check::Proof;
use crate::engine::record::{unseal, unseal_reference};
use crate::engine::{self, Sizes};
use crate::file_log::{DIRECTORY, Opening, missing};
use crate::interface::error::StorageError;
use crate::wal::{Applied, Wal};

pub(crate) const KEYSPACE: &str = "log";

/// An entry's key is `group u16 BE | index u64 BE`. Votes and purge marks use
/// `0xFFFF | kind u8 | group u16 BE`. Group ids are below 0xFFFF.
pub(crate) type Key = SmallVec<u8, 10>;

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
pub(crate) const PROOF: Proof = Proof::Numbered(BATCH_NUMBER_KEY);

pub(crate) struct EngineLog {
    dir: PathBuf,
    keyspace: Keyspace,
    _db: Database,
}

/// One group's log, without the content of its entries.
pub(crate) struct StoredGroup {
    pub(crate) vote: Option<Bytes>,
    /// The last purged index and its marker.
    pub(crate) purged: Option<(u64, Bytes)>,
    pub(crate) entries: Range<u64>,
}

impl EngineLog {
    /// Opens the database in `data`. `None` if there is none, or if a write-ahead log has replaced
    /// it.
    pub(crate) fn find(data: &Path, opening: Opening) -> Result<Option<Self>, StorageError> {
        let dir = data.join(DIRECTORY);
        let is_replaced = || match Wal::new(data, opening.groups).load() {
            // It may have been in use, so it needs a repair.
            Err(error) if error.is_damage() => Ok(true),
            is_complete => is_complete,
        };
        if !dir.exists() || is_replaced()? {
            return Ok(None);
        }
        let (db, _) = engine::open(&dir, Sizes::RAFT, PROOF, true, opening.closed_at.is_some())?;
        Ok(Some(Self {
            keyspace: engine::keyspace(&db, &dir, KEYSPACE, Sizes::RAFT, false)?,
            _db: db,
            dir,
        }))
    }

    pub(crate) fn last_batch(&self) -> Result<u64, StorageError> {
        let place = "batch number";
        self.get(BATCH_NUMBER_KEY, place)?
            .map_or(Ok(0), |number| Ok(u64_in(&self.dir, place, &number)?.0))
    }

    /// Fails if flushed batches are missing.
    pub(crate) fn check_end(&self, opening: Opening) -> Result<(), StorageError> {
        opening.check_end(&self.dir, self.last_batch()?)
    }

    /// A group's log, as it would be after a purge up to `applied`.
    pub(crate) fn group(
        &self,
        group: u16,
        applied: Option<Applied>,
    ) -> Result<StoredGroup, StorageError> {
        let dir = &self.dir;
        let place = format!("group {group} purge mark");
        let marks = [
            self.get(&purged_key(group), &place)?,
            log_segments::purge_mark(dir, group),
        ];
        let mut purged = applied;
        for mark in marks.iter().flatten() {
            purged = purged.max(Some(u64_in(dir, &place, mark)?));
        }
        // An interrupted purge has left entries before its mark.
        let start = purged.as_ref().map(|(through, _)| through + 1);
        let index_of = |entry: Guard| {
            let key = entry.key().map_err(|error| {
                StorageError::engine_read(dir, &format!("group {group} entries"), error)
            })?;
            index_of(dir, group, &key)
        };
        let all = || {
            self.keyspace
                .range(entry_key(group, start.unwrap_or(0))..=entry_key(group, u64::MAX))
        };
        let first = start
            .map(Ok)
            .or_else(|| all().next().map(index_of))
            .transpose()?;
        let last = all().next_back().map(index_of).transpose()?;
        Ok(StoredGroup {
            vote: self.get(&vote_key(group), &format!("group {group} vote"))?,
            purged,
            entries: first
                .zip(last)
                .map_or(0..0, |(first, last)| first..last + 1),
        })
    }

    /// Reads an entry, which must exist.
    pub(crate) fn entry(&self, group: u16, index: u64) -> Result<Bytes, StorageError> {
        let key = entry_key(group, index);
        let place = format!("group {group} index {index}");
        let stored = self
            .sealed(&key, &place)?
            .ok_or_else(|| missing(&self.dir, group, index))?;
        let damaged = |what: String| StorageError::damaged(&self.dir, &place, what);
        match unseal_reference(&key, &stored) {
            None => unseal(&key, &stored)
                .map(Bytes::copy_from_slice)
                .map_err(damaged),
            Some(location) => Location::decode(location.map_err(damaged)?)
                .ok_or_else(|| damaged("the entry's location is invalid".to_owned()))?
                .read(&self.dir, group, &place),
        }
    }

    fn get(&self, key: &[u8], place: &str) -> Result<Option<Bytes>, StorageError> {
        self.sealed(key, place)?
            .map(|stored| unseal(key, &stored).map(Bytes::copy_from_slice))
            .transpose()
            .map_err(|what| StorageError::damaged(&self.dir, place, what))
    }

    fn sealed(&self, key: &[u8], place: &str) -> Result<Option<fjall::Slice>, StorageError> {
        self.keyspace
            .get(key)
            .map_err(|error| StorageError::engine_read(&self.dir, place, error))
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
