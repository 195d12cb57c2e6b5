//! Keeps a member's damaged data out of use, and discards it when the cluster has no more need of
//! it.
//!
//! A group in *quarantine* keeps its files, but the node runs on an empty log and state in their
//! place. Quarantine begins and ends with a restart, so no handle ever changes its store. Each step
//! is stored in `identity` before it takes effect, and a start completes an interrupted one.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::salvage::Salvage;
use super::{Backend, Storage, next_incarnation};
use crate::directory::Directory;
use crate::directory::identity::{IdentityFile, Stored};
use crate::file_log::{self, flushed_mark};
use crate::interface::damage::Damage;
use crate::interface::error::StorageError;
use crate::interface::state::StateStore;
use crate::interface::stats::Health;
use crate::memory::Memory;

/// The damage that this process started with.
pub(super) struct Quarantine {
    damage: Damage,
    /// The empty stores that stand in for the damaged ones.
    substitutes: Memory,
    /// Set if the databases are not open. The backend is then in memory, and only `identity` is
    /// written.
    pub(super) unopened: Option<Unopened>,
}

pub(super) struct Unopened {
    pub(super) identity: IdentityFile,
    pub(super) path: PathBuf,
    /// Opened when a peer first asks for a copy.
    pub(super) salvage: Mutex<Option<Salvage>>,
    _directory: Directory,
}

impl Quarantine {
    /// The quarantine of single groups that `stored` records, in a directory that has been opened.
    pub(super) fn of_groups(stored: &Stored, health: &Arc<Health>) -> Option<Self> {
        let damage = stored
            .repair
            .damage
            .clone()
            .filter(|_| stored.has_peers())?;
        health.ignore(damage.clone());
        Some(Self {
            damage,
            substitutes: Memory::new(stored.identity.shards + 1, health),
            unopened: None,
        })
    }
}

impl Storage {
    /// Opens only the identity of a member whose databases failed to open with `error`. Returns
    /// that error if it is not damage, or if no peer could refill the node.
    pub(super) fn open_quarantined(
        path: &Path,
        error: StorageError,
        now_ms: u64,
    ) -> Result<Self, StorageError> {
        let Some(found) = Damage::of(&error) else {
            return Err(error);
        };
        let directory = Directory::claim(path)?;
        let identity = IdentityFile::in_directory(path);
        let Some(mut stored) = identity.read().ok().flatten().filter(Stored::has_peers) else {
            return Err(error);
        };
        // The finding is not stored, so the node starts normally if an operator puts a missing file
        // back.
        let recorded = stored
            .repair
            .damage
            .clone()
            .filter(|damage| damage.groups.is_none());
        let damage = recorded.unwrap_or(Damage {
            groups: None,
            ..found
        });
        stored.note_start(None);
        stored.identity.incarnation = next_incarnation(&stored.identity, now_ms);
        identity.write(&stored)?;
        let health = Arc::<Health>::default();
        let groups = stored.identity.shards + 1;
        let unopened = Some(Unopened {
            identity,
            path: path.to_owned(),
            salvage: Mutex::default(),
            _directory: directory,
        });
        let quarantine = Quarantine {
            damage,
            substitutes: Memory::new(groups, &health),
            unopened,
        };
        let backend = Backend::Memory(Memory::new(groups, &health));
        let mut storage = Self::new(stored, health, backend);
        storage.quarantine = Some(quarantine);
        Ok(storage)
    }

    /// The empty stores of a group that is in quarantine.
    pub(super) fn substitutes(&self, group: u16) -> Option<&Memory> {
        self.quarantine
            .as_ref()
            .filter(|it| it.damage.affects(group))
            .map(|it| &it.substitutes)
    }

    /// The damage for which groups are in quarantine. It does not change while the storage is open.
    pub fn quarantined(&self) -> Option<&Damage> {
        self.quarantine
            .as_ref()
            .map(|quarantine| &quarantine.damage)
    }

    /// The damage that was found outside the quarantine since the start.
    pub fn found_damage(&self) -> Option<Damage> {
        self.health.damage()
    }

    /// Adds `error` to `found_damage`, if it reports damage. The storage keeps working.
    pub fn note_damage(&self, error: &StorageError) {
        self.health.note_damage(error);
    }

    /// Has the next start put `found_damage` in quarantine, and asks for that restart. Does nothing
    /// if there is none, or if the node has no peers. An unreadable log entry or a flipped bit only
    /// needs the restart. Blocks on the disk.
    pub fn quarantine_found_damage(&self) -> Result<(), StorageError> {
        if *self
            .has_corrected_failure
            .get_or_init(|| self.examine_failure())
        {
            self.restart.get_or_init(|| {
                "a flipped bit was corrected; the node must restart to read its data again"
                    .to_owned()
            });
        }
        self.found_damage()
            .map_or(Ok(()), |damage| self.quarantine_at_restart(damage))?;
        if let Some(reason) = self.health.unreadable_log() {
            self.restart
                .get_or_init(|| format!("{reason}; the node must restart to rebuild its log"));
        }
        Ok(())
    }

    fn quarantine_at_restart(&self, damage: Damage) -> Result<(), StorageError> {
        if !self.may_refill || !self.identity.lock().has_peers() || self.restart.get().is_some() {
            return Ok(());
        }
        let reason = format!(
            "{}; the node must restart to be refilled by its peers",
            damage.reason
        );
        self.change_stored(|stored, _| {
            damage.add_to(&mut stored.repair.damage);
            Ok(())
        })?;
        self.restart.get_or_init(|| reason);
        Ok(())
    }

    /// Gives up the data in quarantine, makes its groups empty replicas, and asks for a restart.
    /// Releases before cluster version 8 cannot read a log from which one group was removed. So
    /// unless `may_clear_groups`, this only extends the quarantine to all groups. Blocks on the
    /// disk.
    pub fn discard_quarantined(&self, may_clear_groups: bool) -> Result<(), StorageError> {
        let Some(Quarantine {
            damage, unopened, ..
        }) = &self.quarantine
        else {
            return Ok(());
        };
        if unopened.is_none() && !may_clear_groups {
            return self.quarantine_at_restart(Damage {
                groups: None,
                ..damage.clone()
            });
        }
        self.change_stored(|stored, _| {
            stored.withhold_votes(|group| damage.affects(group));
            // Damage that was recorded meanwhile stays, and is handled after the restart.
            stored
                .repair
                .damage
                .take_if(|recorded| damage.covers(recorded));
            match &damage.groups {
                Some(groups) => stored.repair.discarded.extend(groups),
                // A start deletes the databases of a directory that is not initialised.
                None => {
                    stored.initialised = false;
                    stored.closed_at = None;
                    stored.marked = false;
                    stored.repair.discarded.clear();
                }
            }
            Ok(())
        })?;
        self.restart.get_or_init(|| {
            "the damaged data is given up; the node must restart to be refilled by its peers"
                .to_owned()
        });
        Ok(())
    }

    /// Empties the log and state of the groups that `discard_quarantined` gave up. `applied` is the
    /// position of an empty state. Call it before any group is loaded. Blocks on the disk.
    pub fn clear_discarded(&self, applied: &[u8]) -> Result<(), StorageError> {
        let discarded = self.identity.lock().repair.discarded.clone();
        if discarded.is_empty() {
            return Ok(());
        }
        for group in discarded {
            let clear = |state: Option<Arc<dyn StateStore>>| {
                let state = state.ok_or_else(|| super::no_group(group))?;
                state.receive()?.make_current(applied.to_vec())
            };
            match &self.backend {
                Backend::Memory(_) => return Ok(()),
                #[cfg(feature = "sim")]
                Backend::Simulated(disk) => {
                    clear(disk.state(group))?;
                    disk.clear_log(group)?;
                }
                Backend::File(files) => {
                    clear(files.states.group(group))?;
                    files.logs.clear(group)?;
                }
            }
        }
        self.change_stored(|stored, _| {
            stored.repair.discarded.clear();
            Ok(())
        })
    }

    /// Why the process must restart in order to go on with a refill.
    pub fn restart_reason(&self) -> Option<&str> {
        self.restart.get().map(String::as_str)
    }

    /// How often this directory's data was found damaged or stale, and refilled.
    pub fn refills(&self) -> u64 {
        self.identity.lock().repair.refills
    }
}

/// Deletes the logs and states. The identity must say that the directory is not initialised.
pub(super) fn delete_data(path: &Path) -> Result<(), StorageError> {
    let folders = [file_log::DIRECTORY, crate::wal::DIRECTORY, "state"]
        .map(|name| fs::remove_dir_all(path.join(name)));
    let mut results = folders
        .into_iter()
        .chain([fs::remove_file(path.join(flushed_mark::FILE_NAME))]);
    let failed = results.find_map(|result| {
        result
            .err()
            .filter(|error| error.kind() != ErrorKind::NotFound)
    });
    failed.map_or(Ok(()), |error| Err(StorageError::io(path, error)))
}
