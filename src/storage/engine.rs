//! Opens and maintains the fjall databases: memory sizes, checks before opening, and conversion of
//! the engine's panics into errors.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions};

use super::StorageError;
use super::journal_check::{self, Proof};

const MIB: u64 = 1024 * 1024;

/// The limits of one database. Caches and memtables grow with use, so an idle node needs little.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// Cache of table blocks, shared by all keyspaces.
    pub(super) block_cache_bytes: u64,
    /// Size at which a keyspace's memtable becomes a table. The engine stalls writers at five
    /// memtables.
    pub(super) memtable_bytes: u64,
    pub(super) open_files_max: usize,
}

impl Sizes {
    pub(super) const RAFT: Self = Self { block_cache_bytes: 4 * MIB, memtable_bytes: 8 * MIB, open_files_max: 64 };

    /// Memtables dominate the engine's memory, so all shards share about 18 MiB of them. The block
    /// cache is small because the kernel's page cache covers most misses.
    pub(super) fn state(shards: u16) -> Self {
        let memtable_bytes = (18 * MIB / u64::from(shards.max(1))).clamp(2 * MIB, 8 * MIB);
        Self { block_cache_bytes: 8 * MIB, memtable_bytes, open_files_max: 512 }
    }

    fn keyspace(self) -> KeyspaceCreateOptions {
        KeyspaceCreateOptions::default().max_memtable_size(self.memtable_bytes)
    }
}

/// The engine seals a journal at 64 MB. When sealed journals exceed this size, it flushes the
/// keyspaces that still need them. This is the smallest value it accepts.
const CLOSED_JOURNALS_BYTES: u64 = 64 * MIB;

/// Smaller memtables are not worth a table.
const MEMTABLE_BYTES_MIN: u64 = 64 * 1024;
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(5);

/// Opens or creates the database at `dir`. If `initialised`, it was complete before and nothing may
/// be missing. `closed` means that it was closed cleanly.
pub(super) fn open(dir: &Path, sizes: Sizes, proof: Proof, initialised: bool, closed: bool) -> Result<Database, StorageError> {
    if initialised {
        check_complete(dir)?;
        journal_check::check(dir, proof, closed)?;
    } else if dir.exists() {
        // The first start was interrupted. Nothing here was acknowledged, and the engine cannot
        // open a half-created database.
        fs::remove_dir_all(dir).map_err(|error| StorageError::io(dir, error))?;
    }
    // One worker: with two, one of them spins while the other compacts.
    let builder = Database::builder(dir)
        .cache_size(sizes.block_cache_bytes)
        .max_journaling_size(CLOSED_JOURNALS_BYTES)
        .max_cached_files(Some(sizes.open_files_max))
        .worker_threads(1);
    // The engine panics on some kinds of damage.
    match catch_unwind(AssertUnwindSafe(|| builder.open())) {
        Ok(opened) => opened.map_err(|error| StorageError::engine(dir, "open", error)),
        Err(_) => Err(StorageError::damaged(dir, "open", "the storage engine panicked while reading it, see the log")),
    }
}

/// Opens a keyspace, or creates it if `may_be_new`.
pub(super) fn keyspace(db: &Database, dir: &Path, name: &str, sizes: Sizes, may_be_new: bool) -> Result<Keyspace, StorageError> {
    if !may_be_new && !db.keyspace_exists(name) {
        return Err(StorageError::damaged(dir, format!("keyspace {name}"), "it is missing"));
    }
    db.keyspace(name, || sizes.keyspace()).map_err(|error| StorageError::engine(dir, name, error))
}

/// Flushes the memtable and merges all tables, dropping deleted and replaced records. The engine
/// compacts only after further writes, so an idle database would keep deleted data on disk. The old
/// files remain until `release_obsolete`.
pub(super) fn compact(keyspace: &Keyspace) -> Result<(), fjall::Error> {
    keyspace.rotate_memtable_and_wait()?;
    keyspace.major_compact()
}

/// Flushes the memtables of `keyspaces` that hold at least `MEMTABLE_BYTES_MIN`. Waits at most
/// `FLUSH_WAIT_MAX`, after which the engine continues in the background. Flushed memtables stay in
/// memory until `release_obsolete`.
pub(super) fn flush_memtables<'a>(keyspaces: impl Iterator<Item = &'a Keyspace> + Clone) -> Result<(), fjall::Error> {
    for keyspace in keyspaces.clone() {
        if keyspace.tree.active_memtable().size() >= MEMTABLE_BYTES_MIN {
            keyspace.rotate_memtable()?;
        }
    }
    let began = Instant::now();
    while keyspaces.clone().any(|keyspace| keyspace.sealed_memtable_count() > 0) && began.elapsed() < FLUSH_WAIT_MAX {
        poll();
    }
    Ok(())
}

/// Bytes in the keyspace's memtables, including flushed ones that are not yet released.
#[cfg(test)]
pub(super) fn memtable_bytes(keyspace: &Keyspace) -> u64 {
    keyspace.tree.version_memtable_size_sum()
}

#[expect(clippy::disallowed_methods, reason = "the engine has no notification for a finished memtable flush")]
fn poll() {
    thread::sleep(POLL);
}

/// Releases compacted tables and flushed memtables in all keyspaces of the database. The engine
/// keeps old versions for readers and collects them only when a memtable is flushed, which never
/// happens in an idle database. `keyspace` must have been written to since they became obsolete.
pub(super) fn release_obsolete(keyspace: &Keyspace) -> Result<(), fjall::Error> {
    keyspace.rotate_memtable_and_wait()
}

/// Checks for missing files. The engine treats a directory without `version` as new, and deletes a
/// keyspace without `current`.
fn check_complete(dir: &Path) -> Result<(), StorageError> {
    let missing = |path: &Path| StorageError::damaged(path, "byte 0", "it is missing");
    let io = |error| StorageError::io(dir, error);
    let version = dir.join("version");
    if !version.is_file() {
        return Err(missing(&version));
    }
    for keyspace in fs::read_dir(dir.join("keyspaces")).map_err(io)? {
        let keyspace = keyspace.map_err(io)?.path();
        let current = keyspace.join("current");
        let has_tables = fs::read_dir(keyspace.join("tables")).is_ok_and(|mut tables| tables.next().is_some());
        if has_tables && !current.is_file() {
            return Err(missing(&current));
        }
    }
    Ok(())
}
