//! Opens and maintains the fjall databases: memory sizes, checks before opening, and conversion of
//! the engine's panics into errors.

pub(crate) mod bit_flips;
pub(crate) mod disk;
pub(crate) mod files;
pub(crate) mod folder;
pub(crate) mod idle;
pub(crate) mod journal_check;
pub(crate) mod journal_reset;
pub(crate) mod live_journals;
pub(crate) mod manifest;
pub(crate) mod record;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use fjall::{
    AbstractTree, AnyTree, Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions,
    PersistMode,
};

use crate::interface::error::StorageError;
use crate::interface::space::{Usage, fits, usable_bytes};
use files::check_complete;
use folder::BlobFolders;
use journal_check::Proof;

const MIB: u64 = 1024 * 1024;
/// The folder of a database that holds one folder per keyspace.
const KEYSPACES: &str = "keyspaces";

/// The limits of one database. Caches and memtables grow with use, so an idle node needs little.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// Cache of table blocks, shared by all keyspaces.
    pub(super) block_cache_bytes: u64,
    /// Size at which a keyspace's memtable becomes a table. The engine stalls writers at five
    /// memtables.
    pub(super) memtable_bytes: u64,
    pub(super) open_files_max: usize,
    /// Whether new keyspaces keep large values in blob files, which compaction does not rewrite.
    pub(super) separates_values: bool,
}

impl Sizes {
    pub(super) const RAFT: Self = Self {
        block_cache_bytes: 4 * MIB,
        memtable_bytes: 8 * MIB,
        open_files_max: 64,
        separates_values: false,
    };

    /// Memtables dominate the engine's memory, so all shards share about 18 MiB of them. The block
    /// cache is small because the kernel's page cache covers most misses.
    pub(super) fn state(shards: u16) -> Self {
        let memtable_bytes = (18 * MIB / u64::from(shards.max(1))).clamp(2 * MIB, 8 * MIB);
        Self {
            block_cache_bytes: 8 * MIB,
            memtable_bytes,
            open_files_max: 512,
            separates_values: true,
        }
    }

    fn keyspace(self) -> KeyspaceCreateOptions {
        // A blob file is rewritten once half of it is stale. `space` sets aside the space for that.
        let blobs = KvSeparationOptions::default()
            .separation_threshold(BLOB_BYTES_MIN)
            .file_target_size(self.memtable_bytes)
            .staleness_threshold(0.5)
            .age_cutoff(1.0);
        let options = KeyspaceCreateOptions::default().max_memtable_size(self.memtable_bytes);
        options.with_kv_separation(self.separates_values.then_some(blobs))
    }
}

/// The engine seals a journal at 64 MB. When sealed journals exceed this size, it flushes the
/// keyspaces that still need them. This is the smallest value it accepts.
const CLOSED_JOURNALS_BYTES: u64 = 64 * MIB;

/// Values of at least this size go to blob files.
pub(super) const BLOB_BYTES_MIN: u32 = 4096;

/// A record's header, index entry and filter bits in a table.
const RECORD_OVERHEAD_BYTES: u64 = 32;

/// Smaller memtables are not worth a table.
const MEMTABLE_BYTES_MIN: u64 = 64 * 1024;
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long maintenance waits for a flush that it depends on.
const REQUIRED_FLUSH_WAIT_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(2);
/// Polls between two checks of the worker, which take the journal lock.
const WORKER_CHECK_POLLS: u32 = 50;

/// Opens or creates the database at `dir`. If `initialised`, it was complete before and nothing may
/// be missing. `closed` means that it was closed cleanly. Also returns the number of the last
/// numbered batch in the journals.
pub(super) fn open(
    dir: &Path,
    sizes: Sizes,
    proof: Proof,
    initialised: bool,
    closed: bool,
) -> Result<(Database, Option<u64>), StorageError> {
    let mut last_batch = None;
    if initialised {
        check_complete(dir)?;
        last_batch = journal_check::check(dir, proof, closed)?;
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
    let opened = match catch_unwind(AssertUnwindSafe(|| builder.open())) {
        Ok(opened) => opened.map_err(|error| StorageError::engine_read(dir, "open", error)),
        Err(_) => Err(StorageError::damaged(
            dir,
            "open",
            "the storage engine panicked while reading it, see the log",
        )),
    };
    let db = opened.map_err(|error| {
        // The engine does not name the damaged file.
        let of_files = error.is_damage().then(|| files::verify_all(dir));
        of_files
            .into_iter()
            .flatten()
            .find(StorageError::is_damage)
            .unwrap_or(error)
    })?;
    // The database may be new, or a process was killed between creating a name and flushing it.
    let flushed = dir
        .join(KEYSPACES)
        .ancestors()
        .take(3)
        .filter(|folder| folder.is_dir())
        .try_for_each(folder::flush);
    flushed.map_err(|error| StorageError::io(dir, error))?;
    Ok((db, last_batch))
}

/// Flushes the memtables of the closed database at `dir`, without a worker that could start a
/// compaction. Returns false if they do not fit on the disk.
pub(super) fn flush_closed(dir: &Path, proof: Proof, closed: bool) -> Result<bool, StorageError> {
    check_complete(dir)?;
    journal_check::check(dir, proof, closed)?;
    let flush = || {
        let db = Database::builder(dir)
            .cache_size(MIB)
            .worker_threads_unchecked(0)
            .open()?;
        let all = all_keyspaces(&db)?;
        if !memtables_fit(dir, &all) {
            return Ok(false);
        }
        for keyspace in &all {
            keyspace.tree.rotate_memtable();
            keyspace
                .tree
                .flush(&keyspace.tree.get_flush_lock(), db.seqno())?;
        }
        BlobFolders::default().flush(&all)?;
        Ok(true)
    };
    let flushed = catch_unwind(AssertUnwindSafe(flush)).unwrap_or(Err(fjall::Error::Unrecoverable));
    flushed.map_err(|error| StorageError::engine(dir, "flush", error))
}

/// Opens a keyspace, or creates it if `may_be_new`.
pub(super) fn keyspace(
    db: &Database,
    dir: &Path,
    name: &str,
    sizes: Sizes,
    may_be_new: bool,
) -> Result<Keyspace, StorageError> {
    let is_new = !db.keyspace_exists(name);
    if is_new && !may_be_new {
        return Err(StorageError::damaged(
            dir,
            format!("keyspace {name}"),
            "it is missing",
        ));
    }
    let keyspace = db
        .keyspace(name, || sizes.keyspace())
        .map_err(|error| StorageError::engine(dir, name, error))?;
    if is_new {
        // The engine flushes the keyspace's folder, but not the one that holds its name.
        folder::flush(&dir.join(KEYSPACES)).map_err(|error| StorageError::io(dir, error))?;
    }
    Ok(keyspace)
}

/// Fails if the engine's worker has stopped after an error, which it has logged.
pub(super) fn check_worker(db: &Database) -> Result<(), fjall::Error> {
    db.persist(PersistMode::Buffer)
}

pub(super) fn usage(keyspace: &Keyspace) -> Usage {
    let table_bytes = match &keyspace.tree {
        AnyTree::Standard(tree) => tree.disk_space(),
        AnyTree::Blob(tree) => tree.index.disk_space(),
    };
    let sealed_bytes = keyspace.sealed_memtable_count() as u64 * Sizes::RAFT.memtable_bytes;
    let memtable_bytes = keyspace.tree.active_memtable().size()
        + sealed_bytes.min(keyspace.tree.version_memtable_size_sum());
    Usage {
        memtable_bytes,
        table_bytes,
        blob_bytes: keyspace.disk_space().saturating_sub(table_bytes),
        retired_bytes: 0,
    }
}

/// Flushes the memtable and merges all tables, dropping deleted and replaced records. The engine
/// compacts only after further writes, so an idle database would keep deleted data on disk. Returns
/// false if the result might not fit on the disk. `release` must make a write and then call
/// `release_obsolete`.
pub(super) fn compact(
    db: &Database,
    dir: &Path,
    keyspace: &Keyspace,
    release: impl Fn() -> Result<(), StorageError>,
) -> Result<bool, StorageError> {
    let failed =
        |error| StorageError::engine(dir, &format!("compaction of {}", &**keyspace.name()), error);
    if !memtables_fit(dir, std::slice::from_ref(keyspace)) {
        return Ok(false);
    }
    flush(db, keyspace).map_err(failed)?;
    // The flush may start a background compaction, and there may be no space for both results. The
    // worker takes its jobs in order, and each release is one. So that compaction is queued by the
    // end of the first release, is done by the end of the second, and the third frees its inputs.
    for _ in 0..3 {
        release()?;
    }
    if !compaction_fits(dir, keyspace).map_err(failed)? {
        return Ok(false);
    }
    keyspace.major_compact().map_err(failed)?;
    release().map(|()| true)
}

fn memtables_fit(dir: &Path, keyspaces: &[Keyspace]) -> bool {
    let bytes: u64 = keyspaces
        .iter()
        .map(|keyspace| usage(keyspace).memtable_bytes)
        .sum();
    fits(dir, bytes)
        || fits(
            dir,
            bytes.saturating_sub(keyspaces.iter().map(superseded_bytes).sum()),
        )
}

/// Bytes of deleted and replaced values in the active memtable, which a flush does not write.
fn superseded_bytes(keyspace: &Keyspace) -> u64 {
    let memtable = keyspace.tree.active_memtable();
    let mut last_key = None;
    // The versions of a key come newest first.
    let superseded = memtable.iter().filter(|item| {
        last_key.replace(item.key.user_key.clone()).as_ref() == Some(&item.key.user_key)
    });
    superseded.map(|item| item.value.len() as u64).sum()
}

/// Whether the output of a major compaction fits on the disk: the live records, and the live blobs
/// of the files that are at least half stale.
fn compaction_fits(dir: &Path, keyspace: &Keyspace) -> Result<bool, fjall::Error> {
    let stale_bytes = keyspace.fragmented_blob_bytes();
    if fits(dir, usage(keyspace).table_bytes + stale_bytes) {
        return Ok(true);
    }
    // Measure what is live. This does not read the blobs.
    let usable_bytes = usable_bytes(dir);
    let mut table_bytes = 0;
    let mut blob_bytes = 0;
    for record in keyspace.iter() {
        let key = record.key()?;
        let size = keyspace.size_of(&key)?.unwrap_or(0);
        let is_blob = size >= BLOB_BYTES_MIN && keyspace.is_kv_separated();
        *(if is_blob {
            &mut blob_bytes
        } else {
            &mut table_bytes
        }) += u64::from(size);
        table_bytes += key.len() as u64 + RECORD_OVERHEAD_BYTES;
        if table_bytes + stale_bytes.min(blob_bytes) > usable_bytes {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Flushes the memtables of `keyspaces` that hold at least `MEMTABLE_BYTES_MIN`, if they fit on the
/// disk. Waits at most `FLUSH_WAIT_MAX`, after which the engine continues in the background.
/// Flushed memtables stay in memory until `release_obsolete`.
pub(super) fn flush_memtables<'a>(
    db: &Database,
    dir: &Path,
    keyspaces: impl Iterator<Item = &'a Keyspace>,
) -> Result<(), fjall::Error> {
    let large = keyspaces.filter(|keyspace| usage(keyspace).memtable_bytes >= MEMTABLE_BYTES_MIN);
    flush_if_it_fits(db, dir, &large.cloned().collect::<Vec<_>>()).map(drop)
}

/// Flushes all memtables of a database. Returns false if they do not fit on the disk, or are not
/// written within `FLUSH_WAIT_MAX`.
pub(super) fn flush_all(db: &Database, dir: &Path) -> Result<bool, fjall::Error> {
    let all = all_keyspaces(db)?;
    let is_flushed = flush_if_it_fits(db, dir, &all)?;
    // The caller deletes the journals next.
    BlobFolders::default().flush(&all)?;
    Ok(is_flushed)
}

pub(super) fn all_keyspaces(db: &Database) -> Result<Vec<Keyspace>, fjall::Error> {
    Ok(db
        .supervisor
        .keyspaces
        .read()
        .map_err(|_| fjall::Error::Poisoned)?
        .values()
        .cloned()
        .collect())
}

fn flush_if_it_fits(
    db: &Database,
    dir: &Path,
    keyspaces: &[Keyspace],
) -> Result<bool, fjall::Error> {
    if !memtables_fit(dir, keyspaces) {
        return Ok(false);
    }
    flush_within(db, keyspaces, FLUSH_WAIT_MAX)
}

fn flush(db: &Database, keyspace: &Keyspace) -> Result<(), fjall::Error> {
    if flush_within(db, std::slice::from_ref(keyspace), REQUIRED_FLUSH_WAIT_MAX)? {
        return Ok(());
    }
    Err(std::io::Error::new(
        std::io::ErrorKind::TimedOut,
        "the storage engine did not flush a memtable in time",
    )
    .into())
}

/// Returns false on timeout. The engine's `rotate_memtable_and_wait` would wait forever once its
/// worker has stopped.
fn flush_within(
    db: &Database,
    keyspaces: &[Keyspace],
    timeout: Duration,
) -> Result<bool, fjall::Error> {
    check_worker(db)?;
    for keyspace in keyspaces {
        keyspace.rotate_memtable()?;
    }
    await_sealed_within(db, keyspaces, timeout)
}

/// Waits at most `FLUSH_WAIT_MAX` until a keyspace's full memtables are written. The engine itself
/// lets four of them wait in memory.
pub(super) fn await_sealed(db: &Database, keyspace: &Keyspace) -> Result<(), fjall::Error> {
    await_sealed_within(db, std::slice::from_ref(keyspace), FLUSH_WAIT_MAX).map(drop)
}

fn await_sealed_within(
    db: &Database,
    keyspaces: &[Keyspace],
    timeout: Duration,
) -> Result<bool, fjall::Error> {
    let began = Instant::now();
    let mut polls = 0_u32;
    while keyspaces
        .iter()
        .any(|keyspace| keyspace.sealed_memtable_count() > 0)
    {
        if began.elapsed() >= timeout {
            return Ok(false);
        }
        poll();
        polls += 1;
        if polls.is_multiple_of(WORKER_CHECK_POLLS) {
            check_worker(db)?;
        }
    }
    Ok(true)
}

/// Bytes in the keyspace's memtables, including flushed ones that are not yet released.
#[cfg(test)]
pub(super) fn memtable_bytes(keyspace: &Keyspace) -> u64 {
    keyspace.tree.version_memtable_size_sum()
}

#[expect(
    clippy::disallowed_methods,
    reason = "the engine has no notification for a finished memtable flush"
)]
pub(super) fn poll() {
    thread::sleep(POLL);
}

/// Releases compacted tables and flushed memtables in all keyspaces of the database. The engine
/// keeps old versions for readers and collects them only when a memtable is flushed, which never
/// happens in an idle database. `keyspace` must have been written to since they became obsolete.
pub(super) fn release_obsolete(db: &Database, keyspace: &Keyspace) -> Result<(), fjall::Error> {
    flush(db, keyspace)
}
