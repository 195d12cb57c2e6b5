//! Lets a node without peers go on with a log that lacks its tail.
//!
//! The log is rebuilt from what is left of it (`wal::rebuild`). The states keep all that they hold,
//! even if that came from the tail. A message whose content was in the tail is then a damaged one,
//! which the node gives up, counts and logs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::check::{self, Seen};
use crate::directory::Directory;
use crate::directory::identity::{IdentityFile, Stored};
use crate::file_log::Opening;
use crate::file_log::flushed_mark::FlushedMark;
use crate::file_state::FileStates;
use crate::interface::error::StorageError;
use crate::interface::repair::PurgeMarkOf;
use crate::store::{log_repair, read_mark};
use crate::wal::Wal;

/// What a log lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostTail {
    /// The missing batches. There may be more, because the file `flushed` can be outdated too.
    pub batches: u64,
    /// The stored messages that have no content.
    pub messages: u64,
}

/// Tries `accept` on a copy, which is made as for a check. Returns `None` unless the node has no
/// peers, its log lacks its tail, and nothing else would keep it from starting.
pub fn find(
    path: &Path,
    scratch: &[PathBuf],
    purge_mark_of: PurgeMarkOf,
) -> Result<Option<LostTail>, StorageError> {
    let mut batches = None;
    let mut rebuild_copy = |copy: &Path, stored: &mut Stored| {
        batches = match flushed_batch(path, stored)
            .and_then(|flushed| rebuild(copy, stored, flushed, purge_mark_of))
        {
            Err(error) if error.is_damage() => None,
            rebuilt => rebuilt?,
        };
        stored.closed_at = None;
        Ok(batches.is_some())
    };
    let mut messages = 0;
    let mut count = |seen: Seen<'_>| {
        messages += u64::from(matches!(seen, Seen::DamagedMessage { .. }));
    };
    let report = check::run_prepared(
        path,
        scratch,
        Some(purge_mark_of),
        &mut rebuild_copy,
        &mut count,
    )?;
    Ok(batches
        .filter(|_| report.damage.is_empty())
        .map(|batches| LostTail { batches, messages }))
}

/// Gives up the tail that `find` has reported. Deletes no file, and can be run again after an
/// interruption.
pub fn accept(path: &Path, purge_mark_of: PurgeMarkOf) -> Result<(), StorageError> {
    // Check first, because `claim` would create a missing directory.
    drop(Directory::inspect_node(path)?);
    let _directory = Directory::claim(path)?;
    let file = IdentityFile::in_directory(path);
    let mut stored = match file.replacement() {
        Some((stored, _)) => stored,
        None => file.read_existing()?,
    };
    let flushed = flushed_batch(path, &stored)?;
    // The files are not those of a clean close. The mark keeps what that record said of the log.
    FlushedMark::create(path, flushed)?;
    stored.closed_at = None;
    file.write(&stored)?;
    match rebuild(path, &stored, flushed, purge_mark_of)? {
        Some(_) => Ok(()),
        None => Err(StorageError::Engine(format!(
            "the log in {} has changed meanwhile; run the command again",
            path.display()
        ))),
    }
}

fn flushed_batch(path: &Path, stored: &Stored) -> Result<u64, StorageError> {
    let marked = if stored.marked {
        read_mark(path)?
    } else {
        None
    };
    Ok(marked.max(stored.closed_at.map(|at| at.log)).unwrap_or(0))
}

/// Returns the number of missing batches, if it has rebuilt the log.
fn rebuild(
    data: &Path,
    stored: &Stored,
    flushed: u64,
    purge_mark_of: PurgeMarkOf,
) -> Result<Option<u64>, StorageError> {
    let groups = stored.identity.shards + 1;
    let wal = Arc::new(Wal::new(data, groups));
    if !stored.is_alone() || !wal.load()? {
        return Ok(None);
    }
    let missing = flushed.saturating_sub(wal.last_batch());
    if missing == 0 && !states_refer_beyond(data, groups, &wal)? {
        return Ok(None);
    }
    wal.give_up_tail(flushed);
    let opening = Opening {
        groups,
        closed_at: None,
        marked: Some(flushed),
    };
    let (applied, last_referenced) =
        log_repair::flush_states(data, opening, None, Arc::clone(&wal), purge_mark_of)?;
    let is_rebuilt = wal.rebuild_without_tail(&applied, last_referenced)?;
    Ok(is_rebuilt.then_some(missing.max(1)))
}

/// Whether a state holds a message that is stored after the end of the log.
fn states_refer_beyond(data: &Path, groups: u16, wal: &Arc<Wal>) -> Result<bool, StorageError> {
    let dir = data.join("state");
    match FileStates::open(dir, groups, true, None, Arc::default(), Arc::clone(wal)) {
        Ok(_) => Ok(false),
        Err(StorageError::Damaged { file, .. }) if file.starts_with(wal.dir()) => Ok(true),
        Err(error) => Err(error),
    }
}
