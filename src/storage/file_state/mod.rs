//! The state of all groups, in the database `state/`.
//!
//! Each group has its own keyspace, `meta-g<n>` or `shard-<k>-g<n>`, where n is the generation. It
//! holds the group's records, and `applied` under a reserved key. New messages are packed into runs
//! (`run`), which refer to the write-ahead log for their bytes. Callers see only their own records.
//!
//! A snapshot is written to a new generation. One flushed record in the keyspace `control` then
//! makes that generation current, and the old one is deleted. Clearing and refilling a single
//! keyspace would lose the state in a crash. The engine's `clear` can also resurrect a table that
//! is being written at that moment.

mod check;
mod edit;
mod file_check;
mod incoming;
mod log_copy;
mod long_key;
mod pack;
mod reclaim;
mod references;
mod repair;
mod retired;
mod run;
mod view;
mod write_chain;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fjall::{Database, Keyspace, OwnedWriteBatch, PersistMode};
use parking_lot::{Mutex, RwLock};

use crate::engine::folder::BlobFolders;
use crate::engine::idle::IdleDetector;
use crate::engine::journal_check::{self, Proof};
use crate::engine::journal_reset::Handles;
use crate::engine::record::{KEY_LEN_MAX, VALUE_LEN_MAX, seal, unseal};
use crate::engine::{self, Sizes};
use crate::interface::error::{StorageError, closed};
use crate::interface::repair::{Checked, DamagedKeys, FromSummary, ScanVisitor, intact_or_error};
use crate::interface::state::{Changes, Incoming, NewRecord, Reads, StateStore, Summarize};
use crate::interface::stats::{self, Health};
use crate::wal::Wal;

pub(crate) use file_check::StateFile;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use run::fuzz_run;

use edit::Edit;
use file_check::BitCorrection;
use reclaim::{Garbage, Pressure};
use references::{LOG_END_KEY, References, Versions, log_end};
use run::Run;
use view::{Detail, View};

const CONTROL: &str = "control";
/// Written after each flush. If it appears after damage in a journal, the damaged bytes had been
/// flushed.
const FLUSHED_KEY: &[u8] = b"troupemq: flushed before this";
pub(super) const PROOF: Proof = Proof::Key(FLUSHED_KEY);
/// Written before the journal is reset.
const RESET_KEY: &[u8] = b"troupemq: journal reset";
const RESERVED: &[u8] = &[0xFF; 8];
const APPLIED_KEY: &[u8] = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFapplied";
/// Bytes of a key that error messages show.
const KEY_LEN_SHOWN: usize = 64;

/// The states of all groups.
pub(super) struct FileStates {
    shared: Arc<Shared>,
}

struct Shared {
    dir: PathBuf,
    sizes: Sizes,
    health: Arc<Health>,
    /// `None` after closing.
    engine: RwLock<Option<Engine>>,
    /// The number of batches written. `flush` does nothing if it has not changed.
    written: AtomicU64,
    /// Read-locked while a batch is written, and write-locked from a sync until its mark is
    /// written. A batch between the two would pass for flushed.
    flushed: RwLock<Flushed>,
    blob_folders: Mutex<BlobFolders>,
    idle: Mutex<IdleDetector>,
    /// The references of the snapshots that are being received. Held while a new generation number
    /// is chosen.
    receiving: Mutex<Vec<std::sync::Weak<Versions>>>,
    #[cfg(test)]
    fail_next_sync: std::sync::atomic::AtomicBool,
    #[cfg(test)]
    before_next_mark: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    #[cfg(test)]
    before_next_write: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// By group.
    garbage: Vec<Garbage>,
    references: Vec<Versions>,
    damaged: Vec<DamagedKeys>,
    wal: Arc<Wal>,
    /// Set while the retired segments waste much space.
    waste: Mutex<Option<retired::Waste>>,
    /// The segments before this one may have held a copy of a group that was dropped.
    dropped_before: AtomicU64,
    /// Held during a compaction, an idle flush or a journal reset.
    maintenance: Mutex<()>,
    /// Read-locked during each scan of a whole keyspace.
    scans: RwLock<()>,
    /// Held during a correction, so that no bit is flipped twice.
    bit_correction: Mutex<BitCorrection>,
    /// The newest sealed journal for which all memtables were flushed.
    flushed_journal: Mutex<Option<u64>>,
}

struct Flushed {
    /// `Shared::written` at the last flush.
    written: u64,
    /// The number of flushes since the directory was created.
    number: u64,
}

#[derive(Clone)]
struct Engine {
    db: Database,
    control: Keyspace,
    groups: Arc<Vec<Generation>>,
    /// Declared last, so that it is dropped after the handles.
    users: Arc<()>,
}

impl Engine {
    fn open(
        dir: &Path,
        sizes: Sizes,
        groups: u16,
        initialised: bool,
        closed: bool,
    ) -> Result<Self, StorageError> {
        let (db, _) = engine::open(dir, sizes, PROOF, initialised, closed)?;
        let control = engine::keyspace(
            &db,
            dir,
            CONTROL,
            Sizes {
                separates_values: false,
                ..sizes
            },
            !initialised,
        )?;
        let groups = (0..groups)
            .map(|group| {
                let place = format!("group {group} generation");
                let number = number(&control, dir, &group.to_be_bytes(), &place)?.unwrap_or(0);
                let name = keyspace_name(group, number);
                Ok(Generation::new(
                    number,
                    engine::keyspace(&db, dir, &name, sizes, !initialised)?,
                ))
            })
            .collect::<Result<Vec<_>, StorageError>>()?;
        Ok(Self {
            db,
            control,
            groups: Arc::new(groups),
            users: Arc::default(),
        })
    }
}

impl Handles for Engine {
    fn db(&self) -> &Database {
        &self.db
    }

    fn users(&self) -> &Arc<()> {
        &self.users
    }

    /// The engine resumes after the highest sequence number of a record. That must not be below
    /// the numbers that it used to create and delete keyspaces.
    fn before_reset(&self) -> Result<(), fjall::Error> {
        self.control.insert(RESET_KEY, seal(RESET_KEY, &[]))
    }
}

#[derive(Clone)]
struct Generation {
    number: u64,
    keyspace: Keyspace,
    /// The record count after the last compaction, or at startup.
    kept: Arc<AtomicU64>,
}

impl Generation {
    fn new(number: u64, keyspace: Keyspace) -> Self {
        let kept = Arc::new(AtomicU64::new(keyspace.approximate_len() as u64));
        Self {
            number,
            keyspace,
            kept,
        }
    }
}

impl FileStates {
    pub(super) fn disk_bytes(&self) -> u64 {
        stats::disk_bytes(&self.shared.dir)
    }

    /// Opens or creates the states of groups `0..groups`. `closed_at` is the last flush number at
    /// the last clean close.
    pub(super) fn open(
        dir: PathBuf,
        groups: u16,
        initialised: bool,
        closed_at: Option<u64>,
        health: Arc<Health>,
        wal: Arc<Wal>,
    ) -> Result<Self, StorageError> {
        let sizes = Sizes::state(groups.saturating_sub(1));
        let engine = Engine::open(&dir, sizes, groups, initialised, closed_at.is_some())?;
        let flushes = number(
            &engine.control,
            &dir,
            FLUSHED_KEY,
            "number of the last flush",
        )?
        .unwrap_or(0);
        if let Some(closed_at) = closed_at.filter(|closed_at| *closed_at > flushes) {
            let what = format!("later data is missing: the state was flushed up to {closed_at}");
            return Err(StorageError::damaged(
                &dir,
                format!("flush {flushes}"),
                what,
            ));
        }
        let references = (0..).zip(engine.groups.iter()).map(|(group, generation)| {
            References::load(
                &generation.keyspace,
                &wal,
                &dir,
                &place(group, "references"),
            )
            .map(Versions::new)
        });
        let shared = Shared {
            references: references.collect::<Result<_, _>>()?,
            wal,
            damaged: engine
                .groups
                .iter()
                .map(|_| DamagedKeys::default())
                .collect(),
            waste: Mutex::default(),
            dropped_before: 0.into(),
            garbage: engine
                .groups
                .iter()
                .map(|group| Garbage::new(&group.keyspace))
                .collect(),
            dir,
            sizes,
            health,
            engine: RwLock::new(Some(engine)),
            maintenance: Mutex::default(),
            scans: RwLock::default(),
            bit_correction: Mutex::new(BitCorrection::Forbidden),
            flushed_journal: Mutex::default(),
            written: AtomicU64::new(0),
            flushed: RwLock::new(Flushed {
                written: 0,
                number: flushes,
            }),
            blob_folders: Mutex::default(),
            idle: Mutex::default(),
            receiving: Mutex::default(),
            #[cfg(test)]
            fail_next_sync: false.into(),
            #[cfg(test)]
            before_next_mark: Mutex::default(),
            #[cfg(test)]
            before_next_write: Mutex::default(),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.shared.dir
    }

    /// Whether the group's keyspace keeps large values apart from their keys.
    pub(super) fn separates_values(&self, group: u16) -> Result<bool, StorageError> {
        let engine = self.shared.engine()?;
        let generation = engine.groups.get(usize::from(group));
        Ok(generation.is_none_or(|it| it.keyspace.is_kv_separated()))
    }

    pub(super) fn group(&self, id: u16) -> Option<Arc<dyn StateStore>> {
        let groups = self
            .shared
            .engine
            .read()
            .as_ref()
            .map_or(0, |engine| engine.groups.len());
        (usize::from(id) < groups).then(|| {
            Arc::new(FileState {
                shared: self.shared.clone(),
                group: id,
            }) as Arc<dyn StateStore>
        })
    }

    /// The newest segment of the write-ahead log that a record refers to.
    pub(crate) fn last_referenced_segment(&self) -> u64 {
        self.shared
            .references
            .iter()
            .flat_map(Versions::segments_in_use)
            .max()
            .unwrap_or(0)
    }

    /// Deletes generations left by an interrupted snapshot install. This writes, so the directory
    /// must already be marked as open.
    pub(super) fn delete_abandoned(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let engine = shared.engine()?;
        let current = |name: &str| {
            name == CONTROL
                || engine
                    .groups
                    .iter()
                    .any(|group| &**group.keyspace.name() == name)
        };
        let names = engine.db.list_keyspace_names().into_iter();
        let abandoned: Vec<String> = names
            .filter(|name| !current(name))
            .map(|name| name.to_string())
            .collect();
        if abandoned.is_empty() {
            return Ok(());
        }
        tracing::info!(
            ?abandoned,
            "deleting the remains of an interrupted snapshot"
        );
        shared.delete_all(&engine, &abandoned)
    }

    /// Flushes the memtables once the database is idle. Call it periodically.
    pub(super) fn flush_idle_memtables(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let Some(_maintenance) = shared.maintenance.try_lock() else {
            return Ok(());
        };
        let engine = shared.engine()?;
        if !shared.idle.lock().poll(engine.db.write_buffer_size()) {
            return Ok(());
        }
        let failed = |error| shared.engine_error("memtables", error);
        engine::flush_memtables(
            &engine.db,
            &shared.dir,
            engine.groups.iter().map(|group| &group.keyspace),
        )
        .map_err(failed)?;
        shared.release_obsolete(&engine)
    }

    /// Flushes the names of the files that the engine has written in the background, and poisons
    /// the storage if such a write has failed. Call it periodically.
    pub(super) fn check_worker(&self) -> Result<(), StorageError> {
        let engine = self.shared.engine()?;
        self.shared.stop_on_error(
            engine::check_worker(&engine.db)
                .map_err(|error| self.shared.engine_error("flush", error)),
        )?;
        self.shared.flush_blob_folders(&engine)
    }

    /// Has the engine's worker flush a group's memtable, as it does with a full one.
    #[cfg(test)]
    pub(super) fn flush_memtable(&self, group: usize) {
        self.shared.engine().unwrap().groups[group]
            .keyspace
            .rotate_memtable_and_wait()
            .unwrap();
    }

    /// Runs `hook` in the next flush, between the sync and the mark.
    #[cfg(test)]
    pub(super) fn before_next_mark(&self, hook: impl FnOnce() + Send + 'static) {
        *self.shared.before_next_mark.lock() = Some(Box::new(hook));
    }

    /// Runs `hook` in the next write, just before its batch is committed.
    #[cfg(test)]
    pub(super) fn before_next_write(&self, hook: impl FnOnce() + Send + 'static) {
        *self.shared.before_next_write.lock() = Some(Box::new(hook));
    }

    #[cfg(test)]
    pub(super) fn memtable_bytes(&self) -> u64 {
        let groups = self
            .shared
            .engine()
            .map(|engine| engine.groups)
            .unwrap_or_default();
        groups
            .iter()
            .map(|group| engine::memtable_bytes(&group.keyspace))
            .sum()
    }

    #[cfg(test)]
    pub(super) fn fail_next_sync(&self) {
        self.shared.fail_next_sync.store(true, Ordering::SeqCst);
    }

    /// Flushes and closes the database. Returns the last flush number, or `None` on failure.
    pub(super) fn close(&self) -> Option<u64> {
        let flushed = self.shared.flush().and_then(|()| self.shared.sync());
        self.shared.engine.write().take();
        flushed.ok().map(|()| self.shared.flushed.read().number)
    }
}

impl Drop for FileStates {
    fn drop(&mut self) {
        self.close();
    }
}

/// Undoes the writes to the closed database at `dir` from the first one that refers to bytes beyond
/// the end of the log. The rest of the log brings the state up to date again. Opening the database
/// still fails if such a write is in a table already, or if a segment or generation was deleted
/// after it.
pub(super) fn roll_back(dir: &Path, wal: &Wal) -> Result<(), StorageError> {
    let (segment, offset) = wal.end();
    if journal_check::roll_back(dir, LOG_END_KEY, log_end(segment, offset))
        .map_err(|error| StorageError::unreadable(dir, "journal", error))?
    {
        tracing::warn!(
            dir = %dir.display(),
            "undid the state's last writes, which refer to the lost end of the log"
        );
    }
    Ok(())
}

struct FileState {
    shared: Arc<Shared>,
    group: u16,
}

impl Reads for FileState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        View::current(&self.shared, self.group)?.get(key)
    }

    fn get_unverified(
        &self,
        key: &[u8],
        bytes: std::ops::Range<usize>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        View::current(&self.shared, self.group)?.get_unverified(key, bytes)
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        View::current(&self.shared, self.group)?.range(first, last, visit)
    }
}

impl FileState {
    /// Damage that is not repairable poisons the storage. Every snapshot and backup of this node
    /// would otherwise fail, without end.
    fn scan_in(&self, detail: Detail, visit: &mut ScanVisitor<'_>) -> Result<(), StorageError> {
        let view = View::current(&self.shared, self.group)?;
        self.shared
            .stop_on_error(self.shared.check_writes(self.group))?;
        let scanned = view.scan(
            detail,
            &mut |key, value| visit(key, value).map(|()| true),
            &mut Err,
        );
        if matches!(scanned, Err(StorageError::Damaged { .. })) {
            self.shared.stop_on_error(scanned)
        } else {
            scanned
        }
    }
}

impl StateStore for FileState {
    fn write(&self, changes: Changes, applied: Vec<u8>) -> Result<(), StorageError> {
        self.write_with_new(changes, Vec::new(), applied)
    }

    fn refers_to_log(&self) -> bool {
        true
    }

    fn write_with_new(
        &self,
        changes: Changes,
        new: Vec<NewRecord>,
        applied: Vec<u8>,
    ) -> Result<(), StorageError> {
        changes
            .iter()
            .try_for_each(|(key, value)| check_record(key, value.as_deref().unwrap_or_default()))?;
        new.iter()
            .try_for_each(|record| check_record(&record.key, &record.value))?;
        let mut edit = Edit::begin(&self.shared, self.group)?;
        if changes.iter().any(|(key, _)| edit.is_run(key)) {
            return Err(StorageError::Engine(
                "a record has the reserved key of a run of messages".to_owned(),
            ));
        }
        self.shared
            .stop_on_error(edit.change(&last_of_each(changes)))?;
        edit.add(&new);
        edit.set(APPLIED_KEY, Some(&applied));
        #[cfg(test)]
        self.shared
            .before_next_write
            .lock()
            .take()
            .into_iter()
            .for_each(|hook| hook());
        edit.commit()
    }

    fn applied(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let (_engine, generation) = self.engine()?;
        let place = self.place("applied");
        let stored = generation
            .keyspace
            .get(APPLIED_KEY)
            .map_err(|error| self.shared.read_error(&place, error))?;
        stored
            .map(|stored| self.unseal(APPLIED_KEY, &stored))
            .transpose()
    }

    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        intact_or_error(|found| self.scan(false, found), visit)
    }

    fn load_summaries(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        intact_or_error(|found| self.scan(true, found), visit)
    }

    fn scan(&self, summaries: bool, visit: &mut ScanVisitor<'_>) -> Result<(), StorageError> {
        let detail = if summaries {
            Detail::Summary(|_, _, _| None)
        } else {
            Detail::Value
        };
        self.scan_in(detail, visit)
    }

    fn scan_summarizing(
        &self,
        summarize: Summarize,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Detail::Summary(summarize), visit)
    }

    fn check(&self, from: &[u8], bytes_max: u64) -> Result<Checked, StorageError> {
        self.shared.check_step(self.group, from, bytes_max)
    }

    fn damaged_count(&self) -> usize {
        self.shared
            .damaged
            .get(usize::from(self.group))
            .map_or(0, DamagedKeys::count)
    }

    fn damaged_keys(&self) -> Result<Vec<Vec<u8>>, StorageError> {
        self.shared
            .damaged
            .get(usize::from(self.group))
            .ok_or_else(closed)?
            .still_damaged(|key| self.get(key))
    }

    fn repair(&self, copies: &[(Vec<u8>, Vec<u8>)]) -> Result<Vec<bool>, StorageError> {
        self.shared.repair(self.group, copies)
    }

    fn replace_damaged(&self, key: &[u8], value: FromSummary) -> Result<bool, StorageError> {
        self.shared.replace_damaged(self.group, key, value)
    }

    fn receive(&self) -> Result<Box<dyn Incoming>, StorageError> {
        let incoming = incoming::FileIncoming::begin(Arc::clone(&self.shared), self.group)?;
        Ok(Box::new(incoming))
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.shared.flush()
    }

    fn snapshot_bytes(&self) -> u64 {
        self.shared.snapshot_bytes(self.group).unwrap_or(0)
    }

    fn compact(&self) -> Result<(), StorageError> {
        self.shared.move_messages(Pressure::Idle)?;
        self.shared.compact(self.group, Pressure::Idle)
    }
}

impl FileState {
    /// The caller must keep the engine for as long as the generation (`Handles::users`).
    fn engine(&self) -> Result<(Engine, Generation), StorageError> {
        let engine = self.shared.engine()?;
        let generation = engine
            .groups
            .get(usize::from(self.group))
            .cloned()
            .ok_or_else(closed)?;
        Ok((engine, generation))
    }

    fn unseal(&self, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, StorageError> {
        unseal(key, stored)
            .map(<[u8]>::to_vec)
            .map_err(|what| self.damaged(key, what))
    }

    fn damaged(&self, key: &[u8], what: String) -> StorageError {
        self.shared.damaged_record(self.group, key, what)
    }

    fn place(&self, what: &str) -> String {
        place(self.group, what)
    }
}

impl Shared {
    fn engine(&self) -> Result<Engine, StorageError> {
        self.health.check()?;
        self.engine.read().clone().ok_or_else(closed)
    }

    fn engine_error(&self, place: &str, error: fjall::Error) -> StorageError {
        StorageError::engine(&self.dir, place, error)
    }

    fn read_error(&self, place: &str, error: fjall::Error) -> StorageError {
        StorageError::engine_read(&self.dir, place, error)
    }

    /// An error poisons the storage, because the engine may or may not have kept the batch. A
    /// reader sees the batch and what `update` does to the generation's references, or neither.
    fn commit(
        &self,
        mut batch: OwnedWriteBatch,
        place: &str,
        (keyspace, versions): (&Keyspace, &Versions),
        update: impl FnOnce(&mut References),
    ) -> Result<(), StorageError> {
        let _no_flush = self.flushed.read();
        let mut current = versions.current.write();
        let writes = current.writes.extend(&mut batch, keyspace);
        self.stop_on_error(
            batch
                .commit()
                .map_err(|error| self.engine_error(place, error)),
        )?;
        self.written.fetch_add(1, Ordering::Release);
        let references = versions.edit(&mut current);
        references.writes = writes;
        update(references);
        Ok(())
    }

    /// Poisons the storage, unless the error is repairable.
    fn stop_on_error<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.inspect_err(|error| {
            if !error.is_repairable() {
                self.health.poison(error);
            }
        })
    }

    fn flush(&self) -> Result<(), StorageError> {
        let engine = self.engine()?;
        if self.flushed.read().written != self.written.load(Ordering::Acquire) {
            self.sync_and_mark(&engine)?;
        }
        self.flush_blob_folders(&engine)
    }

    fn sync_and_mark(&self, engine: &Engine) -> Result<(), StorageError> {
        let mut flushed = self.flushed.write();
        let written = self.written.load(Ordering::Acquire);
        self.sync()?;
        #[cfg(test)]
        self.before_next_mark
            .lock()
            .take()
            .into_iter()
            .for_each(|hook| hook());
        *flushed = Flushed {
            written,
            number: flushed.number + 1,
        };
        let mark = seal(FLUSHED_KEY, &flushed.number.to_be_bytes());
        self.stop_on_error(
            engine
                .control
                .insert(FLUSHED_KEY, mark)
                .map_err(|error| self.engine_error("flush", error)),
        )?;
        assert_eq!(
            self.written.load(Ordering::Acquire),
            written,
            "a flush mark follows only batches that are synced"
        );
        Ok(())
    }

    fn flush_blob_folders(&self, engine: &Engine) -> Result<(), StorageError> {
        let flushed = engine::all_keyspaces(&engine.db)
            .and_then(|all| Ok(self.blob_folders.lock().flush(&all)?));
        self.stop_on_error(
            flushed.map_err(|error| self.engine_error("flush of the blob folders", error)),
        )
    }

    /// Releases compacted tables and flushed memtables in all groups.
    fn release_obsolete(&self, engine: &Engine) -> Result<(), StorageError> {
        // The flush mark is the newer write that the engine needs.
        self.sync_and_mark(engine)?;
        self.flush_blob_folders(engine)?;
        engine::release_obsolete(&engine.db, &engine.control)
            .map_err(|error| self.engine_error("memtables", error))
    }

    fn sync(&self) -> Result<(), StorageError> {
        #[cfg(test)]
        if self.fail_next_sync.load(Ordering::SeqCst) {
            return self.stop_on_error(Err(StorageError::io(
                &self.dir,
                std::io::Error::from_raw_os_error(5),
            )));
        }
        #[cfg(test)]
        crate::storage_test::power::before_sync(
            &self.dir,
            crate::storage_test::power::Synced::State,
        );
        let synced = self.engine()?.db.persist(PersistMode::SyncData);
        self.stop_on_error(synced.map_err(|error| self.engine_error("flush", error)))
    }

    fn damaged_record(&self, group: u16, key: &[u8], what: String) -> StorageError {
        let start = key.get(..KEY_LEN_SHOWN).unwrap_or(key);
        StorageError::damaged(
            &self.dir,
            place(group, &format!("key {}", start.escape_ascii())),
            what,
        )
    }

    /// Decodes a stored run.
    fn run<'a>(
        &self,
        group: u16,
        key: &'a [u8],
        stored: &'a [u8],
    ) -> Result<Run<'a>, StorageError> {
        let value = unseal(key, stored).map_err(|what| self.damaged_record(group, key, what))?;
        Run::decode(key, value)
            .ok_or_else(|| self.damaged_record(group, key, "its run is malformed".to_owned()))
    }

    /// Decodes a stored record into its full key and value.
    fn original<'a>(
        &self,
        group: u16,
        key: &'a [u8],
        stored: &'a [u8],
    ) -> Result<(&'a [u8], &'a [u8]), StorageError> {
        let value = unseal(key, stored).map_err(|what| self.damaged_record(group, key, what))?;
        long_key::original(key, value).ok_or_else(|| {
            self.damaged_record(
                group,
                key,
                "its long key does not match the stored digest".to_owned(),
            )
        })
    }

    /// Deletes generations that are not current. The engine forgets a deleted keyspace's sequence
    /// numbers and could reuse them in the same journal, where they must increase. A later record
    /// in a surviving keyspace prevents that.
    fn delete_all(&self, engine: &Engine, names: &[String]) -> Result<(), StorageError> {
        let is_current = |name: &String| {
            engine
                .groups
                .iter()
                .any(|group| **group.keyspace.name() == **name)
        };
        assert!(
            !names.iter().any(is_current),
            "the current generation of a group is never deleted"
        );
        self.sync_and_mark(engine)?;
        self.sync()?;
        for name in names {
            self.delete(
                &engine.db,
                engine::keyspace(&engine.db, &self.dir, name, self.sizes, false)?,
            );
        }
        Ok(())
    }

    /// A failure is harmless, because the next start tries again.
    fn delete(&self, db: &Database, keyspace: Keyspace) {
        let name = keyspace.name().to_string();
        if let Err(error) = db.delete_keyspace(keyspace) {
            tracing::warn!(
                dir = %self.dir.display(),
                name,
                %error,
                "cannot delete an old generation of a group's state"
            );
        }
    }
}

fn place(group: u16, what: &str) -> String {
    format!("group {group} {what}")
}

fn put(batch: &mut OwnedWriteBatch, keyspace: &Keyspace, key: &[u8], value: &[u8]) {
    let (stored, front) = long_key::stored(key);
    let sealed = if front.is_empty() {
        seal(&stored, value)
    } else {
        seal(&stored, &[&front, value].concat())
    };
    batch.insert(keyspace, &*stored, sealed);
}

/// Keeps the last change of each key, because the engine does not define which of two writes in a
/// batch wins. Changes usually arrive sorted and unique.
fn last_of_each(mut changes: Changes) -> Changes {
    if changes.is_sorted_by(|(one, _), (next, _)| one < next) {
        return changes;
    }
    changes.reverse();
    changes.sort_by(|(one, _), (other, _)| one.cmp(other));
    changes.dedup_by(|(one, _), (kept, _)| one == kept);
    changes
}

fn check_record(key: &[u8], value: &[u8]) -> Result<(), StorageError> {
    let fault = match key {
        [] => "has an empty key",
        _ if key.len() > KEY_LEN_MAX => "has a key that is too long",
        _ if value.len() > VALUE_LEN_MAX => "has a value that is too long",
        _ if key.starts_with(RESERVED) => "has a reserved key",
        _ => return Ok(()),
    };
    let start = key.get(..64).unwrap_or(key).escape_ascii();
    Err(StorageError::Engine(format!(
        "a record {fault} (key {start}.., {} bytes)",
        key.len()
    )))
}

fn keyspace_name(group: u16, generation: u64) -> String {
    match group.checked_sub(1) {
        None => format!("meta-g{generation}"),
        Some(shard) => format!("shard-{shard}-g{generation}"),
    }
}

fn number(
    control: &Keyspace,
    dir: &Path,
    key: &[u8],
    place: &str,
) -> Result<Option<u64>, StorageError> {
    let Some(stored) = control
        .get(key)
        .map_err(|error| StorageError::engine_read(dir, place, error))?
    else {
        return Ok(None);
    };
    let value = unseal(key, &stored).map_err(|what| StorageError::damaged(dir, place, what))?;
    let number = value
        .try_into()
        .map_err(|_| StorageError::damaged(dir, place, "not a number"))?;
    Ok(Some(u64::from_be_bytes(number)))
}
