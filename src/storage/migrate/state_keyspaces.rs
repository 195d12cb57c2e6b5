//! Moves shards from keyspaces without key-value separation to keyspaces with it.
//!
//! The engine fixes this option when it creates a keyspace. So the records are copied to a new
//! generation like a snapshot, and an interruption leaves the old one intact. Older releases can
//! read the result.

use crate::file_state::FileStates;
use crate::interface::error::StorageError;
use crate::interface::space::fits;
use crate::interface::state::StateStore;

/// A larger shard would delay the start. It works as before, and is migrated at a later start or
/// when it receives a snapshot.
const SHARD_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// Free space that must remain, in addition to the copy and its journal.
const SPARE_BYTES: u64 = 32 * 1024 * 1024;
const BATCH_BYTES: usize = 1024 * 1024;

/// Migrates the shards that are small enough. Nothing else may use the states yet.
pub(crate) fn separate_values(states: &FileStates) -> Result<(), StorageError> {
    for (group, usage) in (0..).zip(states.usage()).skip(1) {
        let bytes = usage.table_bytes + usage.memtable_bytes;
        if !states.separates_values(group)?
            && bytes <= SHARD_BYTES_MAX
            && fits(states.directory(), 3 * bytes + SPARE_BYTES)
            && let Some(state) = states.group(group)
        {
            copy_to_new_generation(state.as_ref())?;
        }
    }
    Ok(())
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
