//! `Storage`, the handle to a whole data directory.

mod data_version;
mod file_check;
mod history_file;
pub(crate) mod log_repair;
mod quarantine;
mod salvage;
pub(crate) mod scratch;
mod shard_count;

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::directory::identity::{ClosedAt, Identity, IdentityFile, Repair, Stored};
use crate::directory::required_release::RequiredRelease;
use crate::directory::{Directory, access, ballast};
use crate::engine::{bit_flips, folder, journal_reset};
use crate::file_log::flushed_mark::{self, FlushedMark};
use crate::file_log::{FileLogs, Opening};
use crate::file_state::{self, FileStates};
use crate::interface::error::{Advice, LONE_ADVICE, LONE_LOG_ADVICE, StorageError};
use crate::interface::log::LogStore;
use crate::interface::repair::{PurgeMarkOf, Repairs};
use crate::interface::space::{DiskSpace, Volume, free_bytes};
use crate::interface::state::StateStore;
use crate::interface::stats::{Health, StorageStats};
use crate::memory::Memory;
use crate::migrate::{engine_log, log_format, state_keyspaces};
use crate::telemetry::Histogram;
use crate::wal::Wal;
use quarantine::Quarantine;

pub use file_check::{CheckedFiles, FileCheck};

/// `persistence/mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    File,
    InMemory,
}

/// The disk of a simulated node.
#[cfg(feature = "sim")]
pub trait SimulatedDisk: Send + Sync {
    /// The identity that was written last.
    fn identity(&self) -> Option<Vec<u8>>;
    /// Durable on return.
    fn write_identity(&self, identity: Vec<u8>) -> Result<(), StorageError>;
    fn log(&self, group: u16) -> Option<Arc<dyn LogStore>>;
    fn state(&self, group: u16) -> Option<Arc<dyn StateStore>>;
    /// Removes the entries and the purge mark of a group's log, and keeps its vote. Durable on
    /// return.
    fn clear_log(&self, group: u16) -> Result<(), StorageError> {
        Err(StorageError::Engine(format!(
            "this disk cannot clear the log of group {group}"
        )))
    }
    /// The size and free space of the disk. `None` for a disk that never fills.
    fn volume(&self) -> Option<Volume> {
        None
    }
}

/// An open data directory. Dropping it writes pending changes, ends its threads and unlocks the
/// directory. Handles that outlive it return errors.
pub struct Storage {
    /// The stored identity. It is never locked while the disk is used, so a read cannot stall.
    identity: Mutex<Stored>,
    /// Held from the read of `identity` to the end of a write of its file.
    writing_identity: Mutex<()>,
    health: Arc<Health>,
    backend: Backend,
    /// The configured disk reserve in bytes.
    reserve: Mutex<Option<u64>>,
    /// Whether a start puts damaged data in quarantine.
    may_refill: bool,
    quarantine: Option<Quarantine>,
    restart: OnceLock<String>,
    /// Whether no number of shards is configured, so that the peers' number applies.
    follows_peers: bool,
    /// The number of shards that the restart is for.
    adopted_shards: OnceLock<u16>,
    /// The result of `examine_failure`.
    has_corrected_failure: OnceLock<bool>,
}

/// The response to a log that lost flushed entries in a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnLostTail {
    Refuse,
    /// A member becomes an empty replica, and puts any other damage in quarantine.
    Refill,
}

enum Backend {
    Memory(Memory),
    File(Files),
    #[cfg(feature = "sim")]
    Simulated(Arc<dyn SimulatedDisk>),
}

/// The number of shards that a node expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardCount {
    /// Data with a different shard count is refused.
    Exactly(u16),
    /// The stored shard count, or this one for a new directory.
    StoredOr(u16),
}

impl ShardCount {
    fn of_new_data(self) -> u16 {
        match self {
            Self::Exactly(shards) | Self::StoredOr(shards) => shards,
        }
    }
}

impl From<u16> for ShardCount {
    fn from(shards: u16) -> Self {
        Self::Exactly(shards)
    }
}

struct Files {
    logs: FileLogs,
    states: FileStates,
    wal: Arc<Wal>,
    /// Held while segments are retired and released. It keeps the last
    /// `DiskSpace::garbage_bytes_max`.
    garbage_bytes_max: Mutex<Option<u64>>,
    identity: IdentityFile,
    writing_history: Mutex<()>,
    path: PathBuf,
    /// Declared last, so that the lock is released after everything else is closed.
    _directory: Directory,
}

impl Storage {
    /// Opens or creates the directory for the named node. `now_ms` seeds the incarnation. Refuses a
    /// directory that is in use, is too new, belongs to another node, or has another shard
    /// count (unless the node never joined a cluster). `in-memory` mode does not touch `path`.
    pub fn open(
        path: &Path,
        mode: Mode,
        node_name: &str,
        shards: impl Into<ShardCount>,
        now_ms: u64,
    ) -> Result<Self, StorageError> {
        Self::open_with(
            path,
            mode,
            node_name,
            shards.into(),
            now_ms,
            OnLostTail::Refuse,
            None,
        )
    }

    /// Like `open`, but damaged data is refused only if `repairs` allows nothing better.
    ///
    /// With `may_refill`, a member whose log lost its tail in a crash keeps its remaining data and
    /// becomes an empty replica: it does not vote until a leader has brought it up to date.
    pub fn open_repairing(
        path: &Path,
        mode: Mode,
        node_name: &str,
        shards: impl Into<ShardCount>,
        now_ms: u64,
        repairs: Repairs,
    ) -> Result<Self, StorageError> {
        let on_lost_tail = if repairs.may_refill {
            OnLostTail::Refill
        } else {
            OnLostTail::Refuse
        };
        match Self::open_with(
            path,
            mode,
            node_name,
            shards.into(),
            now_ms,
            on_lost_tail,
            Some(repairs.purge_mark_of),
        ) {
            Err(error) if repairs.may_refill => Self::open_quarantined(path, error, now_ms),
            opened => opened,
        }
    }

    fn new(stored: Stored, health: Arc<Health>, backend: Backend) -> Self {
        Self {
            identity: Mutex::new(stored),
            writing_identity: Mutex::default(),
            health,
            backend,
            reserve: Mutex::default(),
            may_refill: false,
            quarantine: None,
            restart: OnceLock::new(),
            follows_peers: false,
            adopted_shards: OnceLock::new(),
            has_corrected_failure: OnceLock::new(),
        }
    }

    fn open_with(
        path: &Path,
        mode: Mode,
        node_name: &str,
        shards: ShardCount,
        now_ms: u64,
        on_lost_tail: OnLostTail,
        purge_mark_of: Option<PurgeMarkOf>,
    ) -> Result<Self, StorageError> {
        if shards.of_new_data() >= u16::MAX - 1 {
            return Err(StorageError::Engine(format!(
                "{} shards are too many",
                shards.of_new_data()
            )));
        }
        let health = Arc::<Health>::default();
        let (backend, identity) = match mode {
            Mode::InMemory => {
                let shards = shards.of_new_data();
                (
                    Backend::Memory(Memory::new(shards + 1, &health)),
                    new_identity(node_name, shards, now_ms),
                )
            }
            Mode::File => {
                let opened = Files::open(
                    path,
                    node_name,
                    shards,
                    now_ms,
                    &health,
                    on_lost_tail,
                    purge_mark_of,
                );
                let (files, identity) = opened.map_err(|error| with_lone_advice(error, path))?;
                (Backend::File(files), identity)
            }
        };
        let mut storage = Self::new(identity, health, backend);
        if on_lost_tail == OnLostTail::Refill {
            storage.may_refill = true;
            storage.quarantine = Quarantine::of_groups(storage.identity.get_mut(), &storage.health);
        }
        Ok(storage)
    }

    /// Opens the disk of a simulated node, which may be empty.
    #[cfg(feature = "sim")]
    pub fn simulated(
        disk: Arc<dyn SimulatedDisk>,
        node_name: &str,
        shards: u16,
        now_ms: u64,
    ) -> Result<Self, StorageError> {
        let stored = disk
            .identity()
            .and_then(|json| serde_json::from_slice(&json).ok());
        let mut stored = stored.unwrap_or_else(|| new_identity(node_name, shards, 0));
        stored.note_start(Some(0));
        stored.identity.incarnation = next_incarnation(&stored.identity, now_ms);
        write_simulated(disk.as_ref(), &stored)?;
        let mut storage = Self::new(stored, Arc::default(), Backend::Simulated(disk));
        storage.may_refill = true;
        storage.quarantine = Quarantine::of_groups(storage.identity.get_mut(), &storage.health);
        Ok(storage)
    }

    pub fn identity(&self) -> Identity {
        self.identity.lock().identity.clone()
    }

    /// Stores the cluster id, which cannot be changed later. Durable on return. `founded` means
    /// that the node this one voted for bootstrapped the cluster. Otherwise the bootstrap vote is
    /// discarded, and this node joins as an empty replica.
    pub fn set_cluster_id(&self, cluster_id: &str, bootstrapped: bool) -> Result<(), StorageError> {
        self.change_stored(|stored, path| match &stored.identity.cluster_id {
            Some(found) if found != cluster_id => {
                Err(wrong_owner(path, "cluster", found, cluster_id))
            }
            Some(_) => Ok(()),
            None => {
                stored.identity.cluster_id = Some(cluster_id.to_owned());
                stored.empty_replica = !(bootstrapped && stored.identity.promised_to.is_some());
                if stored.empty_replica {
                    stored.voting.clear();
                    stored.identity.promised_to = None;
                }
                Ok(())
            }
        })
    }

    /// Whether the node joined its cluster without data and may not yet vote in all groups.
    pub fn is_empty_replica(&self) -> bool {
        self.identity.lock().empty_replica
    }

    /// Whether the node may vote in a group: it is not an empty replica, or has caught up there.
    pub fn votes_in(&self, group: u16) -> bool {
        self.substitutes(group).is_none() && self.identity.lock().votes_in(group)
    }

    /// Sets or clears the empty replica mark for all groups. Durable on return.
    pub fn set_empty_replica(&self, empty_replica: bool) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.empty_replica = empty_replica;
            stored.voting.clear();
            Ok(())
        })
    }

    /// Sets the groups in which an empty replica may vote again. Durable on return.
    pub fn set_voting(&self, groups: Vec<u16>) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.voting = groups;
            Ok(())
        })
    }

    /// The last stored names of the other members.
    pub fn peer_names(&self) -> Option<Vec<String>> {
        self.identity.lock().others.clone()
    }

    /// Stores the names of the other members. Durable on return.
    pub fn set_peer_names(&self, names: Vec<String>) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.others = Some(names);
            Ok(())
        })
    }

    /// The release that the directory names as necessary for its data.
    pub fn required_release(&self) -> Option<RequiredRelease> {
        self.identity.lock().requires.clone()
    }

    /// Makes earlier releases refuse the directory. Durable on return.
    pub fn require_release(&self, required: RequiredRelease) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.requires = Some(required);
            Ok(())
        })
    }

    /// Records that the node left its cluster, so the directory cannot be opened again. Durable on
    /// return.
    pub fn set_left(&self) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.left = true;
            Ok(())
        })
    }

    /// Whether stored data survives a restart.
    pub fn is_on_disk(&self) -> bool {
        !matches!(self.backend, Backend::Memory(_)) || self.quarantine.is_some()
    }

    /// Stores the node that this one chose to bootstrap the cluster. Durable on return.
    pub fn set_bootstrap_vote(&self, candidate: Option<&str>) -> Result<(), StorageError> {
        self.change_identity(|identity, _| {
            identity.promised_to = candidate.map(str::to_owned);
            Ok(())
        })
    }

    /// Like `set_bootstrap_vote`, but an earlier vote stays. Returns the node that holds the vote.
    pub fn cast_bootstrap_vote(&self, candidate: String) -> Result<String, StorageError> {
        self.change_identity(|identity, _| {
            Ok(identity.promised_to.get_or_insert(candidate).clone())
        })
    }

    /// Starts a new incarnation for a running node that was declared dead. Durable on return.
    pub fn renew_incarnation(&self, now_ms: u64) -> Result<u64, StorageError> {
        self.change_identity(|identity, _| {
            identity.incarnation = next_incarnation(identity, now_ms);
            Ok(identity.incarnation)
        })
    }

    /// Group 0 is `meta`, group `1 + k` is shard `k`.
    pub fn log(&self, group: u16) -> Result<Arc<dyn LogStore>, StorageError> {
        let log = match &self.backend {
            Backend::Memory(memory) => memory.log(group),
            #[cfg(feature = "sim")]
            Backend::Simulated(disk) => disk.log(group),
            Backend::File(files) => files.logs.group(group),
        };
        self.substitutes(group)
            .map_or(log, |empty| empty.log(group))
            .ok_or_else(|| no_group(group))
    }

    pub fn state(&self, group: u16) -> Result<Arc<dyn StateStore>, StorageError> {
        let state = match &self.backend {
            Backend::Memory(memory) => memory.state(group),
            #[cfg(feature = "sim")]
            Backend::Simulated(disk) => disk.state(group),
            Backend::File(files) => files.states.group(group),
        };
        self.substitutes(group)
            .map_or(state, |empty| empty.state(group))
            .ok_or_else(|| no_group(group))
    }

    /// Reclaims the disk space of purged log entries. This can be slow, so call it when idle.
    pub fn compact_logs(&self) -> Result<(), StorageError> {
        match &self.backend {
            Backend::Memory(_) => Ok(()),
            #[cfg(feature = "sim")]
            Backend::Simulated(_) => Ok(()),
            Backend::File(files) => {
                let _reclaiming = files.garbage_bytes_max.lock();
                files.reclaim_segments(Some(0))
            }
        }
    }

    /// Sets the disk reserve, where `None` is the default for the volume's size, and creates the
    /// ballast file.
    pub fn set_disk_reserve(&self, bytes: Option<u64>) {
        *self.reserve.lock() = bytes;
        if let (Backend::File(files), Some(space)) = (&self.backend, self.disk_space()) {
            ballast::adjust(&files.path, space.reserve_bytes);
        }
    }

    /// Samples the volume. `None` without a disk, or if its size is unknown. May block on the disk.
    pub fn disk_space(&self) -> Option<DiskSpace> {
        let reserve = *self.reserve.lock();
        match &self.backend {
            Backend::Memory(_) => None,
            #[cfg(feature = "sim")]
            Backend::Simulated(disk) => Some(DiskSpace::new(
                disk.volume()?,
                reserve,
                Default::default(),
                &[],
            )),
            Backend::File(files) => {
                // Memtables are read first, so that one that is being flushed is not missed.
                let log = files.logs.usage();
                let states = files.states.usage();
                Some(DiskSpace::new(
                    Volume::of(&files.path)?,
                    reserve,
                    log,
                    &states,
                ))
            }
        }
    }

    /// Reclaims the space of journals and deleted records, as far as `space` makes it necessary.
    /// Call it several times per second, also under load. Blocks on the disk.
    pub fn reclaim(&self, space: &DiskSpace) -> Result<(), StorageError> {
        let Backend::File(files) = &self.backend else {
            return Ok(());
        };
        ballast::adjust(&files.path, space.reserve_bytes);
        let garbage_bytes_max = space.garbage_bytes_max();
        let segments = {
            let mut last = files.garbage_bytes_max.lock();
            *last = garbage_bytes_max;
            files.reclaim_segments(garbage_bytes_max)
        };
        files
            .states
            .reclaim(garbage_bytes_max)
            .and(segments)
            .and_then(|()| files.states.pack_after_snapshots(space))
    }

    /// Frees all that it can until a snapshot of `bytes` fits. Returns
    /// `DiskSpace::snapshot_room_bytes`. Blocks on the disk.
    pub fn make_room(&self, bytes: u64) -> Result<u64, StorageError> {
        let room = || {
            self.disk_space()
                .map_or(u64::MAX, |space| space.snapshot_room_bytes())
        };
        if let (Backend::File(files), true) = (&self.backend, room() < bytes) {
            let (end, _) = files.wal.end();
            files.states.free_garbage()?;
            loop {
                let reclaiming = files.garbage_bytes_max.lock();
                files.reclaim_segments(Some(0))?;
                drop(reclaiming);
                let missing = bytes.saturating_sub(room());
                if missing == 0 || !files.states.pack_segments(end, missing)? {
                    break;
                }
            }
        }
        Ok(room())
    }

    /// The free bytes of the volume, or the maximum without one. It does not wait for the
    /// databases.
    pub fn free_bytes(&self) -> u64 {
        match &self.backend {
            Backend::Memory(_) => u64::MAX,
            #[cfg(feature = "sim")]
            Backend::Simulated(disk) => disk.volume().map_or(u64::MAX, |volume| volume.free_bytes),
            Backend::File(files) => free_bytes(&files.path),
        }
    }

    /// The disk space of the old copies that `storage recover` left. Blocks on the disk.
    pub fn set_aside_bytes(&self) -> u64 {
        if let Backend::File(files) = &self.backend {
            crate::directory::set_aside_bytes(&files.path)
        } else {
            0
        }
    }

    /// Why the storage has stopped, and what the operator should do. `None` while it works.
    pub fn failure(&self) -> Option<String> {
        let failure = self.health.failure()?;
        Some(match &failure.advice {
            Advice::Damage { finding } if self.identity.lock().is_alone() => {
                format!("{finding}{LONE_ADVICE}")
            }
            Advice::Damage { .. } | Advice::FullDisk => failure.message.clone(),
            Advice::Missing => format!(
                "{} (check the disk, run `troupemq storage check`, then start the node again)",
                failure.message
            ),
        })
    }

    /// Flushes the memtables of idle databases to free memory, and poisons the storage if a
    /// background write has failed. Call it twice per second. May block on the disk.
    pub fn flush_idle_memtables(&self) -> Result<(), StorageError> {
        match &self.backend {
            Backend::Memory(_) => Ok(()),
            #[cfg(feature = "sim")]
            Backend::Simulated(_) => Ok(()),
            Backend::File(files) => {
                files.states.check_worker()?;
                files.wal.write_summary();
                // `reclaim` does this too, but a long compaction delays it.
                files
                    .garbage_bytes_max
                    .try_lock()
                    .map_or(Ok(()), |bytes_max| files.reclaim_segments(*bytes_max))?;
                files.states.flush_idle_memtables()
            }
        }
    }

    /// Whether a damaged log entry was found since the last call. The logs should then be purged,
    /// which removes it.
    pub fn needs_purge(&self) -> bool {
        matches!(&self.backend, Backend::File(files) if files.wal.needs_purge.swap(false, Ordering::Relaxed))
    }

    /// The disk space that purging all logs would free.
    pub fn log_table_bytes(&self) -> u64 {
        match &self.backend {
            Backend::Memory(_) => 0,
            #[cfg(feature = "sim")]
            Backend::Simulated(_) => 0,
            Backend::File(files) => files.wal.sizes().log_bytes,
        }
    }

    /// Durations of log flushes, in seconds.
    pub fn flush_seconds(&self) -> Histogram {
        self.health.flush_seconds()
    }

    /// Disk usage of the logs and of the states in bytes, including space not yet reclaimed. Both
    /// are 0 without a disk.
    pub fn disk_bytes(&self) -> (u64, u64) {
        match &self.backend {
            Backend::Memory(_) => (0, 0),
            #[cfg(feature = "sim")]
            Backend::Simulated(_) => (0, 0),
            Backend::File(files) => (
                files.wal.sizes().log_bytes,
                files.states.disk_bytes() + files.wal.sizes().retired_bytes,
            ),
        }
    }

    /// Poisons the storage, because the caller found that required data is missing.
    pub fn stop(&self, why: String) {
        self.health.poison(&StorageError::Engine(why));
    }

    /// Poisons the storage, because a group's state is damaged beyond the repair of single records.
    pub fn stop_for_damage(&self, damage: &StorageError) {
        self.health.poison(damage);
    }

    /// Whether the node is known to be its cluster's only member.
    pub fn is_alone(&self) -> bool {
        self.identity.lock().is_alone()
    }

    pub fn stats(&self) -> StorageStats {
        self.health.stats()
    }

    fn change_identity<R>(
        &self,
        change: impl FnOnce(&mut Identity, &Path) -> Result<R, StorageError>,
    ) -> Result<R, StorageError> {
        self.change_stored(|stored, path| change(&mut stored.identity, path))
    }

    fn change_stored<R>(
        &self,
        change: impl FnOnce(&mut Stored, &Path) -> Result<R, StorageError>,
    ) -> Result<R, StorageError> {
        let _writing = self.writing_identity.lock();
        let current = self.identity.lock().clone();
        let mut changed = current.clone();
        let result = match &self.backend {
            Backend::Memory(_) => {
                match self.quarantine.as_ref().and_then(|it| it.unopened.as_ref()) {
                    Some(unopened) => {
                        let result = change(&mut changed, unopened.identity.path())?;
                        unopened.identity.write(&changed)?;
                        result
                    }
                    None => change(&mut changed, Path::new("in-memory"))?,
                }
            }
            #[cfg(feature = "sim")]
            Backend::Simulated(disk) => {
                let result = change(&mut changed, Path::new("simulated"))?;
                write_simulated(disk.as_ref(), &changed)?;
                result
            }
            Backend::File(files) => {
                let result = change(&mut changed, files.identity.path())?;
                if changed != current {
                    files.identity.write(&changed)?;
                }
                result
            }
        };
        *self.identity.lock() = changed;
        Ok(result)
    }

    #[cfg(test)]
    pub(super) fn file_states(&self) -> &FileStates {
        let Backend::File(files) = &self.backend else {
            panic!("the storage has no files")
        };
        &files.states
    }

    #[cfg(test)]
    pub(super) fn wal(&self) -> &Wal {
        let Backend::File(files) = &self.backend else {
            panic!("the storage has no files")
        };
        &files.wal
    }

    #[cfg(test)]
    pub(super) fn fail_next_state_flush(&self) {
        if let Backend::File(files) = &self.backend {
            files.states.fail_next_sync();
        }
    }

    #[cfg(test)]
    pub(super) fn fail_next_log_write(&self) {
        if let Backend::File(files) = &self.backend {
            files.logs.fail_next_write();
        }
    }
}

impl Files {
    fn open(
        path: &Path,
        node_name: &str,
        shards: ShardCount,
        now_ms: u64,
        health: &Arc<Health>,
        on_lost_tail: OnLostTail,
        purge_mark_of: Option<PurgeMarkOf>,
    ) -> Result<(Self, Stored), StorageError> {
        let directory = Directory::claim(path)?;
        let file = IdentityFile::in_directory(path);
        if let Some((stored, damage)) = purge_mark_of.and_then(|_| file.replacement()) {
            file.write(&stored)?;
            tracing::warn!(
                damage = damage.finding(),
                "replaced the identity file with its copy; check this node's disk"
            );
        }
        let mut stored =
            Self::load_identity(path, &directory, &file, node_name, shards, on_lost_tail)?;
        if !stored.initialised {
            // The new databases may need the space of discarded ones.
            quarantine::delete_data(path)?;
        }
        let initialised = stored.initialised;
        let closed_at = stored.closed_at;
        let marked = if stored.marked {
            read_mark(path)?
        } else {
            None
        };
        let groups = stored.identity.shards.saturating_add(1);
        let corrects_bits = purge_mark_of.is_some();
        let correct_bits = || corrects_bits && bit_flips::correct_all(&directory.state());
        if initialised {
            Self::reset_full_journals(path, &directory, closed_at.is_some());
        }
        let opening = Opening {
            groups,
            closed_at: closed_at.map(|at| at.log),
            marked,
        };
        let opening =
            log_format::ensure_wal(path, &mut stored, opening, on_lost_tail, purge_mark_of)?;
        let state_closed_at = closed_at.map(|at| at.state);
        let rebuild = |error: &StorageError| {
            // A rebuild needs the states.
            correct_bits();
            purge_mark_of
                .is_some_and(|it| log_repair::rebuild(path, error, opening, state_closed_at, it))
        };
        let (logs, wal) = Self::open_logs(path, opening, health, rebuild, &mut |error| {
            accept_lost_tail(error, on_lost_tail, &mut stored, &file)
        })?;
        if initialised && stored.empty_replica && closed_at.is_none() {
            file_state::roll_back(&directory.state(), &wal)?;
        }
        let open_states = || {
            FileStates::open(
                directory.state(),
                groups,
                initialised,
                state_closed_at,
                health.clone(),
                Arc::clone(&wal),
            )
        };
        let states = match open_states() {
            Err(StorageError::Damaged { .. }) if correct_bits() => open_states()?,
            opened => opened?,
        };
        if corrects_bits {
            states.allow_bit_correction();
        }
        stored.note_start(Some(wal.last_batch()));
        stored.identity.incarnation = next_incarnation(&stored.identity, now_ms);
        stored = Stored {
            initialised: true,
            closed_at: None,
            marked: true,
            ..stored
        };
        file.write(&stored)?;
        access::restrict(path);
        wal.write_summary();
        states.delete_abandoned()?;
        state_keyspaces::separate_values(&states)?;
        let garbage_bytes_max = Mutex::default();
        let path = path.to_owned();
        Ok((
            Self {
                logs,
                states,
                wal,
                garbage_bytes_max,
                identity: file,
                writing_history: Mutex::default(),
                path,
                _directory: directory,
            },
            stored,
        ))
    }

    /// Opens the logs. If they are damaged, it tries `rebuild` before `lost_tail` decides whether
    /// entries may be given up.
    fn open_logs(
        path: &Path,
        opening: Opening,
        health: &Arc<Health>,
        rebuild: impl FnOnce(&StorageError) -> bool,
        lost_tail: &mut dyn FnMut(StorageError) -> Result<(), StorageError>,
    ) -> Result<(FileLogs, Arc<Wal>), StorageError> {
        let open = |lost_tail: &mut dyn FnMut(StorageError) -> Result<(), StorageError>| {
            let wal = Arc::new(Wal::new(path, opening.groups));
            FileLogs::open(path, Arc::clone(&wal), opening, health.clone(), lost_tail)
                .map(|logs| (logs, wal))
        };
        match open(&mut Err) {
            Err(error @ StorageError::Damaged { .. }) => {
                if rebuild(&error) {
                    let damage = error.finding();
                    tracing::warn!(
                        damage,
                        "rebuilt the log without its damaged part, whose entries the state already holds"
                    );
                }
                open(lost_tail)
            }
            opened => opened,
        }
    }

    /// Reads the identity file, or writes it in a new directory. Fails if this node must not use
    /// the directory's data.
    fn load_identity(
        path: &Path,
        directory: &Directory,
        file: &IdentityFile,
        node_name: &str,
        shards: ShardCount,
        on_lost_tail: OnLostTail,
    ) -> Result<Stored, StorageError> {
        let stored = match file.read()? {
            Some(stored) => {
                let stored = with_shards(stored, shards, path, file)?;
                check_owner(file.path(), &stored.identity, node_name, shards)?;
                if stored.left {
                    let cluster = stored.identity.cluster_id.unwrap_or_default();
                    return Err(StorageError::Left {
                        path: path.to_owned(),
                        node: stored.identity.node_name,
                        cluster,
                    });
                }
                stored
            }
            None if directory.raft().exists()
                || path.join(crate::wal::DIRECTORY).exists()
                || directory.state().exists() =>
            {
                return Err(StorageError::damaged(
                    file.path(),
                    "byte 0",
                    "it is missing, but the directory contains data",
                ));
            }
            None => {
                let stored = new_identity(node_name, shards.of_new_data(), 0);
                file.write(&stored)?;
                stored
            }
        };
        if stored.has_peers() {
            folder::remove(&path.join(salvage::DIRECTORY))
                .map_err(|error| StorageError::io(path, error))?;
        }
        if on_lost_tail == OnLostTail::Refill
            && stored.has_peers()
            && let Some(damage) = stored
                .repair
                .damage
                .as_ref()
                .filter(|damage| damage.groups.is_none())
        {
            return Err(StorageError::damaged(
                path,
                "an earlier start",
                damage.reason.as_str(),
            ));
        }
        Ok(stored)
    }

    fn reset_full_journals(path: &Path, directory: &Directory, was_closed: bool) {
        let free_bytes = free_bytes(path);
        let log = (directory.raft(), engine_log::PROOF);
        let state = (directory.state(), file_state::PROOF);
        // An older release's log comes twice, because its memtable may fit only after the state has
        // made space.
        for (dir, proof) in [&log, &state, &log] {
            journal_reset::reset_if_full(dir, *proof, was_closed, free_bytes);
        }
    }

    /// Retires the segments that the logs no longer need, and frees those that the state does not
    /// refer to.
    fn reclaim_segments(&self, garbage_bytes_max: Option<u64>) -> Result<(), StorageError> {
        // Deleting comes first, because retiring needs space.
        self.states.release_segments(garbage_bytes_max)?;
        self.logs.retire_segments(garbage_bytes_max)?;
        self.states.release_segments(garbage_bytes_max)
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.close();
    }
}

impl Storage {
    /// Writes pending changes and records a clean close. Handles return errors afterwards. Dropping
    /// does the same, but an exiting process does not drop values that its threads hold.
    pub fn close(&self) {
        let Backend::File(files) = &self.backend else {
            return;
        };
        let log = files.logs.close();
        let state = files.states.close();
        let (Some(log), Some(state)) = (log, state) else {
            return;
        };
        files.wal.write_summary();
        let recorded = self.change_stored(|stored, _| {
            stored.closed_at = Some(ClosedAt { log, state });
            Ok(())
        });
        if let Err(error) = recorded {
            tracing::warn!(
                %error,
                "cannot record the clean close; the next start will treat it as a crash"
            );
        }
    }
}

/// Adds the advice for a single node to a report of damage, if the directory at `path` belongs to
/// one.
fn with_lone_advice(mut error: StorageError, path: &Path) -> StorageError {
    if let StorageError::Damaged { file, what, .. } = &mut error
        && IdentityFile::in_directory(path)
            .read()
            .ok()
            .flatten()
            .is_some_and(|stored| stored.is_alone())
    {
        what.push_str(if file.starts_with(path.join(crate::wal::DIRECTORY)) {
            LONE_LOG_ADVICE
        } else {
            LONE_ADVICE
        });
    }
    error
}

/// Makes a member whose log lost its tail an empty replica, or returns `error`.
///
/// The node may have acknowledged the lost entries or cast a lost vote, which is the position of a
/// node that lost its disk. Its remaining data is kept, because it may be the best copy left.
pub(crate) fn accept_lost_tail(
    error: StorageError,
    policy: OnLostTail,
    stored: &mut Stored,
    file: &IdentityFile,
) -> Result<(), StorageError> {
    let StorageError::Damaged {
        file: log,
        offset,
        what,
    } = error
    else {
        return Err(error);
    };
    // After a clean close, a crash cannot explain the loss.
    if policy == OnLostTail::Refuse || !stored.has_peers() || stored.closed_at.is_some() {
        return Err(StorageError::Damaged {
            file: log,
            offset,
            what,
        });
    }
    tracing::warn!(
        log = %log.display(),
        ends_at = offset,
        "{what}; this node keeps its other data, and will not vote until it has caught up with a majority of its peers"
    );
    stored.withhold_votes(|_| true);
    file.write(stored)
}

/// Reads the file `flushed`, which must exist.
pub(super) fn read_mark(path: &Path) -> Result<Option<u64>, StorageError> {
    let missing = || {
        StorageError::damaged(
            &path.join(flushed_mark::FILE_NAME),
            "byte 0",
            "it is missing",
        )
    };
    FlushedMark::read(path)?.ok_or_else(missing).map(Some)
}

#[cfg(feature = "sim")]
fn write_simulated(disk: &dyn SimulatedDisk, stored: &Stored) -> Result<(), StorageError> {
    disk.write_identity(
        serde_json::to_vec(stored).map_err(|error| StorageError::Engine(error.to_string()))?,
    )
}

fn new_identity(node_name: &str, shards: u16, incarnation: u64) -> Stored {
    let identity = Identity {
        node_name: node_name.to_owned(),
        cluster_id: None,
        shards,
        incarnation,
        promised_to: None,
    };
    let voting = Vec::new();
    let others = None;
    Stored {
        identity,
        initialised: false,
        empty_replica: false,
        voting,
        others,
        left: false,
        closed_at: None,
        marked: false,
        allows_wal: true,
        repair: Repair::default(),
        requires: None,
    }
}

fn next_incarnation(identity: &Identity, now_ms: u64) -> u64 {
    identity.incarnation.saturating_add(1).max(now_ms)
}

/// Adopts a new shard count if the node has neither joined a cluster nor cast a bootstrap vote,
/// because its shards are then empty. A node that was refused for its shard count can thus restart
/// with the right one.
fn with_shards(
    stored: Stored,
    shards: ShardCount,
    path: &Path,
    file: &IdentityFile,
) -> Result<Stored, StorageError> {
    let Identity {
        node_name,
        cluster_id,
        shards: found,
        incarnation,
        promised_to,
    } = &stored.identity;
    let ShardCount::Exactly(wanted) = shards else {
        return Ok(stored);
    };
    if *found == wanted || cluster_id.is_some() || promised_to.is_some() || stored.left {
        return Ok(stored);
    }
    if stored.marked && read_mark(path)? != Some(0) {
        // The log is not empty after all.
        return Ok(stored);
    }
    // The new identity is uninitialised, so the databases are recreated.
    let fresh = new_identity(node_name, wanted, *incarnation);
    file.write(&fresh)?;
    tracing::info!(
        from = found,
        to = wanted,
        "changed the shard count of a node that has not joined a cluster"
    );
    Ok(fresh)
}

fn check_owner(
    path: &Path,
    found: &Identity,
    node_name: &str,
    shards: ShardCount,
) -> Result<(), StorageError> {
    if found.node_name != node_name {
        return Err(wrong_owner(path, "node", &found.node_name, node_name));
    }
    match shards {
        ShardCount::Exactly(shards) if found.shards != shards => Err(StorageError::WrongOwner {
            path: path.to_owned(),
            found: format!("a cluster with shard count {}", found.shards),
            expected: format!(
                "one with {shards}, as <cluster><shards> says (remove that element to keep the data; only a \
                 backup can move it to another count)"
            ),
        }),
        ShardCount::Exactly(_) | ShardCount::StoredOr(_) => Ok(()),
    }
}

fn wrong_owner(path: &Path, what: &str, found: &str, expected: &str) -> StorageError {
    StorageError::WrongOwner {
        path: path.to_owned(),
        found: format!("{what} {found}"),
        expected: format!("{what} {expected}"),
    }
}

fn no_group(group: u16) -> StorageError {
    StorageError::Engine(format!("there is no group {group}"))
}
