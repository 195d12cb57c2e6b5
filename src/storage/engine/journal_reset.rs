//! Replaces the journals of a database with an empty one.
//!
//! The engine keeps a journal until it has 64 MB, and has no setting for that. On a small or nearly
//! full volume the node cannot afford it. So this module flushes all memtables, closes the
//! database, replaces the journals and opens it again. Other threads wait meanwhile.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fjall::Database;
use parking_lot::RwLock;

use super::folder;
use super::journal_check::{Proof, journals};
use crate::engine;
use crate::interface::error::StorageError;
use crate::interface::stats::{BLOCK_BYTES, Health};

/// How long other threads are blocked while the current users finish.
const USERS_WAIT_MAX: Duration = Duration::from_millis(250);

/// The engine handles of one database.
pub(crate) trait Handles: Clone {
    fn db(&self) -> &Database;
    /// Shared by all clones. A keyspace handle must not outlive the clone that it came from.
    fn users(&self) -> &Arc<()>;
    /// Makes the last write before the database closes.
    fn before_reset(&self) -> Result<(), fjall::Error> {
        Ok(())
    }
}

/// The disk space that the journals in `dir` take.
pub(crate) fn journal_bytes(dir: &Path) -> u64 {
    let journals = journals(dir).unwrap_or_default();
    journals
        .iter()
        .filter_map(|(_, path)| fs::metadata(path).ok())
        .map(|file| file.blocks() * BLOCK_BYTES)
        .sum()
}

/// Resets the journals of the database in `slot`. Returns false and keeps them if the database is
/// busy or its memtables do not fit on the disk. A failure to reopen it poisons the storage.
pub(crate) fn reset<H: Handles>(
    slot: &RwLock<Option<H>>,
    dir: &Path,
    health: &Health,
    reopen: impl FnOnce() -> Result<H, StorageError>,
) -> Result<bool, StorageError> {
    let failed = |error| StorageError::engine(dir, "journal reset", error);
    // Flush most of the data while other threads can still work.
    let Some(handles) = slot.read().clone() else {
        return Ok(false);
    };
    if !engine::flush_all(handles.db(), dir).map_err(failed)? {
        return Ok(false);
    }
    drop(handles);
    let mut slot = slot.write();
    let Some(handles) = slot.as_ref() else {
        return Ok(false);
    };
    let began = Instant::now();
    while Arc::strong_count(handles.users()) > 1 {
        if began.elapsed() >= USERS_WAIT_MAX {
            return Ok(false);
        }
        engine::poll();
    }
    if !handles
        .before_reset()
        .and_then(|()| engine::flush_all(handles.db(), dir))
        .map_err(failed)?
    {
        return Ok(false);
    }
    *slot = None;
    let reopened = replace_journals(dir)
        .map_err(|error| StorageError::io(dir, error))
        .and_then(|()| reopen());
    *slot = Some(reopened.inspect_err(|error| health.poison(error))?);
    tracing::debug!(dir = %dir.display(), blocked = ?began.elapsed(), "reset the journal");
    Ok(true)
}

/// Resets the journals of a database before it is opened, if they take more space than is free. The
/// engine resumes its compactions at once, and they would fail on a full volume. This is best
/// effort, because opening the database reports any fault.
pub(crate) fn reset_if_full(dir: &Path, proof: Proof, closed: bool, free_bytes: u64) {
    if journal_bytes(dir) <= free_bytes {
        return;
    }
    let replace = || replace_journals(dir).map_err(|error| StorageError::io(dir, error));
    match engine::flush_closed(dir, proof, closed)
        .and_then(|is_flushed| is_flushed.then(replace).transpose())
    {
        Ok(Some(())) => {
            tracing::info!(
                dir = %dir.display(),
                "the volume is nearly full; reset the journal before opening it"
            )
        }
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "cannot reset the journal before opening it"),
    }
}

/// Creates the next journal, then removes the others from the oldest on. The database is valid
/// after each step.
fn replace_journals(dir: &Path) -> io::Result<()> {
    let old = journals(dir)?;
    let next = old.last().map_or(0, |(number, _)| number + 1);
    File::create_new(dir.join(format!("{next}.jnl")))?.sync_all()?;
    folder::flush(dir)?;
    old.iter()
        .try_for_each(|(_, path)| fs::remove_file(path).and_then(|()| folder::flush(dir)))
}
