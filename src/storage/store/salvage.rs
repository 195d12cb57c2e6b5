//! Reads what is left of the data in quarantine, which may hold the last good copy of a message.
//!
//! A record may be outdated, because damaged batches are skipped. So these reads are only for a
//! peer that verifies the result with its own checksum.

use std::path::Path;
use std::sync::Arc;

use super::scratch::ScratchCopy;
use super::{Backend, Storage};
use crate::engine::journal_check;
use crate::file_state::FileStates;
use crate::interface::damage::Damage;
use crate::interface::error::StorageError;
use crate::interface::state::StateStore;
use crate::interface::stats::Health;
use crate::wal::Wal;

/// The scratch copy in the data directory. Each start deletes it.
pub(super) const DIRECTORY: &str = ".troupemq-salvage";

pub(super) struct Salvage {
    /// `None` if damage keeps the database from opening.
    states: Option<FileStates>,
    /// Declared last, so that it is deleted after the database is closed.
    _copy: ScratchCopy,
}

impl Salvage {
    fn open(data: &Path, groups: u16, damage: &Damage) -> Result<Self, StorageError> {
        let copy = ScratchCopy::make(data, &[data.to_owned()], DIRECTORY)?;
        let dir = copy.path.join("state");
        journal_check::remove_unreadable(&dir, false, &mut drop)
            .map_err(|error| StorageError::io(&dir, error))?;
        // One damaged record must not stop the reads of the others.
        let health = Arc::<Health>::default();
        health.ignore(damage.clone());
        let wal = Arc::new(Wal::all_retired(&copy.path, groups));
        let states = match FileStates::open(dir, groups, true, None, health, wal) {
            Err(error) if error.is_damage() => None,
            opened => Some(opened?),
        };
        Ok(Self {
            states,
            _copy: copy,
        })
    }
}

impl Storage {
    /// The damaged state of a group in quarantine. `None` if none of it can be read. Blocks on the
    /// disk.
    pub fn salvaged_state(&self, group: u16) -> Result<Option<Arc<dyn StateStore>>, StorageError> {
        if let Backend::File(files) = &self.backend {
            return Ok(files.states.group(group));
        }
        #[cfg(feature = "sim")]
        if let Backend::Simulated(disk) = &self.backend {
            return Ok(disk.state(group));
        }
        let unopened = self.quarantine.as_ref().and_then(|it| it.unopened.as_ref());
        let Some((unopened, damage)) = unopened.zip(self.quarantined()) else {
            return Ok(None);
        };
        let groups = self.identity().shards + 1;
        let mut salvage = unopened.salvage.lock();
        if salvage.is_none() {
            *salvage = Some(Salvage::open(&unopened.path, groups, damage)?);
        }
        Ok(salvage
            .as_ref()
            .and_then(|it| it.states.as_ref()?.group(group)))
    }
}
