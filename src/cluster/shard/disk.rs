//! A shard's stored records: reading them, and what happens when one is damaged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use super::install_turns::InstallTurns;
use super::log_copies::AppliedEntries;
use crate::env::blocking::in_place;
use crate::replica::{ReadError, ShardId, State, StoredRecords};
use crate::storage::repair::Scanned;
use crate::storage::state::{Reads, Summarize};
use crate::storage::{StateStore, Storage, StorageError};

/// The source of the cluster version. Without it, records have formats that all releases read.
type VersionSource = OnceLock<Box<dyn Fn() -> u16 + Send + Sync>>;

/// The store of queued messages, and the limit on those that are also kept in memory.
pub(crate) struct Disk {
    pub(super) store: Arc<dyn StateStore>,
    storage: Weak<Storage>,
    pub(super) cluster_version: VersionSource,
    pub(super) resident_bytes_max: usize,
    /// The cluster's number of shards, or 0 if it is not set.
    pub(super) shards: u16,
    pub(super) applied: Mutex<AppliedEntries>,
    pub(super) install_turns: Arc<InstallTurns>,
    /// Set by each read of a record. The next entry is then likely to read too.
    pub(super) was_read: Arc<AtomicBool>,
}

impl Disk {
    pub(crate) fn new(
        store: Arc<dyn StateStore>,
        storage: &Arc<Storage>,
        resident_bytes_max: usize,
    ) -> Self {
        Self {
            store,
            storage: Arc::downgrade(storage),
            cluster_version: OnceLock::new(),
            resident_bytes_max,
            shards: 0,
            applied: Mutex::default(),
            install_turns: Arc::default(),
            was_read: Arc::default(),
        }
    }

    /// Makes this shard take turns with the others when it installs a snapshot.
    pub(crate) fn with_install_turns(self, install_turns: Arc<InstallTurns>) -> Self {
        Self {
            install_turns,
            ..self
        }
    }

    pub(crate) fn with_shards(self, shards: u16) -> Self {
        Self { shards, ..self }
    }

    /// An empty state on these records.
    pub(super) fn new_state(&self, shard: ShardId, records: Arc<Records>) -> State {
        State::with_disk(shard, records, self.resident_bytes_max).with_shards(self.shards)
    }

    /// The records of the current state, or of a received one.
    pub(super) fn records(&self, incoming: Option<Arc<dyn Reads>>) -> Arc<Records> {
        let installed = incoming.is_none().into();
        Arc::new(Records {
            store: Arc::clone(&self.store),
            storage: Weak::clone(&self.storage),
            incoming,
            installed,
            was_read: Arc::clone(&self.was_read),
        })
    }

    /// Loads the stored state. A damaged queued message does not prevent that.
    pub(super) fn load(&self, shard: ShardId) -> Result<State, StorageError> {
        let loaded = self.load_with(shard, State::summary_of_part);
        if self.store.damaged_count() == 0 {
            return loaded;
        }
        // A payload that the state needs is damaged. A scan that reads it can correct a flipped bit.
        drop(loaded);
        self.load_with(shard, |_, _, _| None)
    }

    fn load_with(&self, shard: ShardId, summarize: Summarize) -> Result<State, StorageError> {
        let mut state = self.new_state(shard, self.records(None));
        let mut has_damage = false;
        self.store
            .scan_summarizing(summarize, &mut |key, scanned| match scanned {
                Scanned::Intact(value) => state.load(key, value).map_err(|error| {
                    // The record may need a damaged payload.
                    if has_damage {
                        beyond_repair(shard, error)
                    } else {
                        StorageError::Engine(error.to_string())
                    }
                }),
                Scanned::Damaged(unverified, error) => {
                    has_damage = true;
                    if state.load_damaged(key, unverified) {
                        Ok(())
                    } else {
                        Err(beyond_repair(shard, error))
                    }
                }
            })?;
        state.finish_load();
        match state.failure() {
            Some(error) if error.is_damaged() => Err(beyond_repair(shard, error)),
            Some(error) => Err(StorageError::Engine(error.to_string())),
            None => Ok(state),
        }
    }

    /// Fails if `apply` could not read a message. Its results must not be published or stored, so
    /// the group stops.
    pub(super) fn check_intact(&self, state: &State) -> std::io::Result<()> {
        let Some(error) = state.failure() else {
            return Ok(());
        };
        if let Some(storage) = self.storage.upgrade().filter(|_| error.is_damaged()) {
            storage.stop_for_damage(&beyond_repair(state.shard(), error));
        }
        Err(std::io::Error::other(error.clone()))
    }
}

/// The error for a damaged message that the state cannot wait for, so that the whole replica must
/// be replaced.
fn beyond_repair(shard: ShardId, error: impl std::fmt::Display) -> StorageError {
    let offset = format!("group {} message", shard.0 + 1);
    let what = format!("{error}, and the state cannot do without it");
    StorageError::Damaged {
        file: "state".into(),
        offset,
        what,
    }
}

/// The records of one state. A read that fails stops the storage, unless it met a damaged message.
pub(super) struct Records {
    store: Arc<dyn StateStore>,
    storage: Weak<Storage>,
    /// Holds a received state until it replaces the current one.
    incoming: Option<Arc<dyn Reads>>,
    pub(super) installed: AtomicBool,
    was_read: Arc<AtomicBool>,
}

impl Records {
    fn read<R>(
        &self,
        read: impl FnOnce(&dyn Reads) -> Result<R, StorageError>,
    ) -> Result<R, ReadError> {
        let reads: &dyn Reads = match &self.incoming {
            Some(incoming) if !self.installed.load(Ordering::Acquire) => incoming.as_ref(),
            Some(_) | None => self.store.as_ref(),
        };
        self.was_read.store(true, Ordering::Relaxed);
        in_place(|| read(reads)).map_err(|error| read_error(&error))
    }
}

impl StoredRecords for Records {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.read(|reads| reads.get(key))
    }

    fn get_unverified(
        &self,
        key: &[u8],
        bytes: std::ops::Range<usize>,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        self.read(|reads| reads.get_unverified(key, bytes))
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), ReadError> {
        self.read(|reads| reads.range(first, last, visit))
    }

    fn is_only_copy(&self) -> bool {
        self.storage
            .upgrade()
            .is_some_and(|storage| storage.is_alone())
    }

    fn has_repair(&self) -> bool {
        true
    }
}

fn read_error(error: &StorageError) -> ReadError {
    if error.is_repairable() {
        ReadError::damaged(error)
    } else {
        ReadError(error.to_string())
    }
}
