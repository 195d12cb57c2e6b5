//! Verifies the journals of an open database in steps, from the disk, while the engine appends to
//! them. `journal_check` has their format.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Database};

use super::disk::{DiskReader, READ_BYTES_MAX};
use super::journal_check::{Last, consecutive_journals, only_zeros, read_batch};
use super::journal_reset::journal_bytes;
use crate::interface::error::StorageError;

pub(crate) struct LiveJournals {
    /// The journals that are left, and the offset in the first of them.
    paths: VecDeque<PathBuf>,
    offset: u64,
    last: Last,
    /// The batches that were in no table at the beginning, and have not been read yet.
    needed_seqnos: BTreeSet<u64>,
    /// The rest of a preallocated journal is not on the disk.
    allocated_bytes: u64,
}

enum Outcome {
    More,
    End,
    Fault(&'static str),
}

impl LiveJournals {
    pub(crate) fn of(db: &Database, dir: &Path) -> Result<Self, StorageError> {
        let needed_seqnos = memtable_seqnos(db, dir)?;
        Ok(Self {
            paths: consecutive_journals(dir)?.into(),
            offset: 0,
            last: Last::default(),
            needed_seqnos,
            allocated_bytes: journal_bytes(dir),
        })
    }

    /// Reads the next part. Returns its length, or `None` once all journals are verified.
    pub(crate) fn verify_next(&mut self, db: &Database) -> Result<Option<u64>, StorageError> {
        let Some(path) = self.paths.front().cloned() else {
            return Ok(None);
        };
        let start = self.offset;
        let mut outcome = self.read(&path);
        if matches!(outcome, Ok(Outcome::Fault(_))) && self.offset == start {
            // This waits for a batch that is being written.
            super::check_worker(db)
                .map_err(|error| StorageError::engine(&path, "journal", error))?;
            // The engine may have written tables and deleted their journal meanwhile.
            self.needed_seqnos = &self.needed_seqnos & &memtable_seqnos(db, &path)?;
            outcome = self.read(&path);
        }
        let bytes = self.offset - start;
        let place = format!("byte {}", self.offset);
        match outcome {
            Ok(Outcome::Fault(what)) if bytes == 0 => {
                return Err(StorageError::damaged(&path, place, what));
            }
            Ok(Outcome::More | Outcome::Fault(_)) => return Ok(Some(bytes)),
            Ok(Outcome::End) => {}
            // The engine has deleted it, because tables hold its records.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(StorageError::unreadable(&path, place, error)),
        }
        self.paths.pop_front();
        self.offset = 0;
        Ok(Some(bytes))
    }

    fn read(&mut self, path: &Path) -> io::Result<Outcome> {
        let pause_at = self.offset + 4 * READ_BYTES_MAX as u64;
        let mut reader =
            BufReader::with_capacity(READ_BYTES_MAX, DiskReader::open(path, self.offset)?);
        while let Some(batch) = read_batch(&mut reader, None)? {
            if let Some(fault) = self.last.follow(&batch) {
                return Ok(Outcome::Fault(fault));
            }
            self.needed_seqnos.remove(&batch.seqno);
            self.offset += batch.len;
            if self.offset >= pause_at {
                return Ok(Outcome::More);
            }
        }
        let rest_bytes = self.allocated_bytes.saturating_sub(self.offset);
        if !only_zeros(&mut DiskReader::open(path, self.offset)?.take(rest_bytes))? {
            return Ok(Outcome::Fault("a batch is unreadable"));
        }
        if self.paths.len() == 1 && !self.needed_seqnos.is_empty() {
            return Ok(Outcome::Fault(
                "a batch is missing, or its sequence number is wrong",
            ));
        }
        Ok(Outcome::End)
    }
}

/// The sequence numbers of the batches that a start would have to replay. Of a memtable that is
/// being flushed, the engine shows at most the highest.
fn memtable_seqnos(db: &Database, path: &Path) -> Result<BTreeSet<u64>, StorageError> {
    let keyspaces =
        super::all_keyspaces(db).map_err(|error| StorageError::engine(path, "journal", error))?;
    let mut seqnos = BTreeSet::new();
    for keyspace in keyspaces {
        seqnos.extend(
            keyspace
                .tree
                .active_memtable()
                .iter()
                .map(|it| it.key.seqno),
        );
        seqnos.extend(keyspace.tree.get_highest_memtable_seqno());
    }
    Ok(seqnos)
}
