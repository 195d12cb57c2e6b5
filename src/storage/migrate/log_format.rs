//! Gives a data directory its write-ahead log: an empty one, or a copy of an older release's log.

use std::path::Path;
use std::sync::Arc;

use super::conversion::Conversion;
use super::engine_log::EngineLog;
use crate::directory::identity::{IdentityFile, Stored};
use crate::file_log::Opening;
use crate::interface::error::StorageError;
use crate::interface::repair::PurgeMarkOf;
use crate::store::{OnLostTail, accept_lost_tail, log_repair};
use crate::wal::{Wal, Writer};

/// Creates the write-ahead log, unless the directory has had one. Returns what the directory then
/// says about its logs.
pub(crate) fn ensure_wal(
    data: &Path,
    stored: &mut Stored,
    opening: Opening,
    on_lost_tail: OnLostTail,
    purge_mark_of: Option<PurgeMarkOf>,
) -> Result<Opening, StorageError> {
    let file = IdentityFile::in_directory(data);
    let new_wal = || Arc::new(Wal::new(data, opening.groups));
    if !stored.initialised {
        raise_format(stored, &file)?;
        Writer::begin(new_wal(), 0)?.complete()?;
        return Ok(opening);
    }
    let Some(old) = EngineLog::find(data, opening)? else {
        return Ok(opening);
    };
    let end = old.check_end(opening);
    // After a lost tail, the log's entries may not continue the state.
    let purge_mark_of = purge_mark_of.filter(|_| end.is_ok());
    end.or_else(|error| accept_lost_tail(error, on_lost_tail, stored, &file))?;
    let wal = new_wal();
    // An interrupted copy may hold the space that this one needs.
    wal.discard()?;
    let whole = Conversion::plan(data, &old, vec![None; opening.groups.into()]);
    let conversion = match (whole, purge_mark_of) {
        (Err(error), Some(purge_mark_of)) => {
            let closed_at = stored.closed_at.map(|at| at.state);
            let (applied, _) =
                log_repair::flush_states(data, opening, closed_at, new_wal(), purge_mark_of)?;
            let rest = Conversion::plan(data, &old, applied)?;
            tracing::warn!(
                cause = if error.is_damage() {
                    error.finding()
                } else {
                    "the whole log cannot be copied to the volume".to_owned()
                },
                "converting only those entries of the Raft log that the state does not hold"
            );
            rest
        }
        (whole, _) => whole?,
    };
    conversion.run(&wal, || raise_format(stored, &file))?;
    tracing::info!("the Raft log is now stored in segment files");
    Ok(Opening {
        marked: Some(wal.last_batch()),
        ..opening
    })
}

/// Makes the releases that would ignore the write-ahead log refuse the directory.
fn raise_format(stored: &mut Stored, file: &IdentityFile) -> Result<(), StorageError> {
    if std::mem::replace(&mut stored.allows_wal, true) {
        return Ok(());
    }
    file.write(stored)
}
