//! Moves shards from keyspaces without key-value separation, as commit 5cd2421 created them, to
//! keyspaces with it.
//!
//! The engine fixes this option when it creates a keyspace. So the records are copied to a new
//! generation like a snapshot, and an interruption leaves the old one intact. Older releases can
//! read the result.

use super::FileStates;
use crate::interface::error::StorageError;
use crate::interface::space::fits;
use crate::interface::state::StateStore;

/// A larger shard would delay the start. It works as before, and is migrated at a later start or
/// when it receives a snapshot.
const SHARD_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// Free space that must remain, in addition to the copy and its journal.
const SPARE_BYTES: u64 = 32 * 1024 * 1024;
const BATCH_BYTES: usize = 1024 * 1024;

impl FileStates {
    /// Migrates the shards that are small enough. Nothing else may use the states yet.
    pub(crate) fn migrate(&self) -> Result<(), StorageError> {
        for (group, usage) in (0..).zip(self.usage()).skip(1) {
            let is_separated = self
                .shared
                .engine()?
                .groups
                .get(usize::from(group))
                .is_none_or(|old| old.keyspace.is_kv_separated());
            let bytes = usage.table_bytes + usage.memtable_bytes;
            if !is_separated
                && bytes <= SHARD_BYTES_MAX
                && fits(&self.shared.dir, 3 * bytes + SPARE_BYTES)
                && let Some(state) = self.group(group)
            {
                copy_to_new_generation(state.as_ref())?;
            }
        }
        Ok(())
    }
}

fn copy_to_new_generation(state: &dyn StateStore) -> Result<(), StorageError> {
    let Some(applied) = state.applied()? else {
        return Ok(());
    };
    let mut incoming = state.receive()?;
    let mut batch = Vec::new();
    let mut bytes = 0;
    state.load(&mut |key, value| {
        batch.push((key.to_vec(), value.to_vec()));
        bytes += key.len() + value.len();
        if bytes < BATCH_BYTES {
            return Ok(());
        }
        bytes = 0;
        incoming.write(std::mem::take(&mut batch))
    })?;
    incoming.write(batch)?;
    incoming.make_current(applied)
}
