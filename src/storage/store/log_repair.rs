//! Rebuilds a damaged log at a start, with the help of the states (`wal::rebuild`).

use std::path::Path;
use std::sync::Arc;

use crate::file_log::Opening;
use crate::file_state::FileStates;
use crate::interface::error::StorageError;
use crate::interface::repair::PurgeMarkOf;
use crate::wal::{Applied, Wal};

/// Returns whether the log at `data`, which failed to open with `error`, was rebuilt. Otherwise it
/// is unchanged.
pub(crate) fn rebuild(
    data: &Path,
    error: &StorageError,
    opening: Opening,
    state_closed_at: Option<u64>,
    purge_mark_of: PurgeMarkOf,
) -> bool {
    let wal = Arc::new(Wal::new(data, opening.groups));
    if !matches!(error, StorageError::Damaged { file, .. } if file.starts_with(wal.dir())) {
        return false;
    }
    let attempt = || {
        let left_out = wal.load_after_damage(opening.closed_at.max(opening.marked).unwrap_or(0))?;
        let (applied, last_referenced) = flush_states(
            data,
            opening,
            state_closed_at,
            Arc::clone(&wal),
            purge_mark_of,
        )?;
        wal.rebuild(left_out, &applied, last_referenced)
    };
    attempt()
        .inspect_err(|error| tracing::debug!(%error, "cannot rebuild the damaged log"))
        .unwrap_or(false)
}

/// Makes the closed states durable. Returns the last entry that each holds, and the newest segment
/// that they refer to.
pub(crate) fn flush_states(
    data: &Path,
    opening: Opening,
    closed_at: Option<u64>,
    wal: Arc<Wal>,
    purge_mark_of: PurgeMarkOf,
) -> Result<(Vec<Option<Applied>>, u64), StorageError> {
    let states = FileStates::open(
        data.join("state"),
        opening.groups,
        true,
        closed_at,
        Arc::default(),
        wal,
    )?;
    let mut applied = Vec::new();
    for state in (0..opening.groups).filter_map(|group| states.group(group)) {
        applied.push(state.applied()?.and_then(|bytes| purge_mark_of(&bytes)));
    }
    let last_referenced = states.last_referenced_segment();
    // Closing flushes the states.
    states.close().ok_or_else(|| {
        StorageError::Engine(format!(
            "cannot flush the state in {}; check the disk and its free space",
            data.display()
        ))
    })?;
    Ok((applied, last_referenced))
}
