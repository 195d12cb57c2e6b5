//! Copies the logs from the database `raft/` to the write-ahead log, before a start opens them.
//!
//! The database stays the node's log until one last segment completes the copy. A start before that
//! begins again, and a start after it deletes the database.

use std::path::Path;
use std::sync::Arc;

use super::engine_log::{EngineLog, StoredGroup};
use crate::file_log::flushed_mark::FlushedMark;
use crate::interface::error::{FULL_ADVICE, StorageError};
use crate::interface::space::usable_bytes;
use crate::wal::{Applied, Kind, Wal, Writer};

const BATCH_BYTES: usize = 1024 * 1024;
/// An upper bound for the header of an entry's record.
const RECORD_HEAD_BYTES: u64 = 32;

/// A conversion whose entries are readable and fit on the volume.
pub(crate) struct Conversion<'a> {
    data: &'a Path,
    old: &'a EngineLog,
    groups: Vec<StoredGroup>,
}

impl<'a> Conversion<'a> {
    /// Reads all entries, and changes no file. `purged` has one element per group. The entries up
    /// to it are left out.
    pub(crate) fn plan(
        data: &'a Path,
        old: &'a EngineLog,
        purged: Vec<Option<Applied>>,
    ) -> Result<Self, StorageError> {
        let mut groups = Vec::new();
        let mut bytes = 0;
        for (id, purged) in (0..).zip(purged) {
            let group = old.group(id, purged)?;
            for index in group.entries.clone() {
                bytes += old.entry(id, index)?.len() as u64 + RECORD_HEAD_BYTES;
            }
            groups.push(group);
        }
        // Batches are padded, and each segment has a header.
        let needed_bytes = bytes + bytes / 64;
        let usable_bytes = usable_bytes(data);
        if needed_bytes > usable_bytes {
            return Err(StorageError::Engine(format!(
                "converting the Raft log of an older release needs {} KiB more in {}{FULL_ADVICE}",
                (needed_bytes - usable_bytes).div_ceil(1024),
                data.display()
            )));
        }
        Ok(Self { data, old, groups })
    }

    /// Writes the copy to `wal`, which must be new. `before_switch` runs when only the last step is
    /// left. Until then, the older release can still use the directory.
    pub(crate) fn run(
        &self,
        wal: &Arc<Wal>,
        before_switch: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut writer = self
            .copy(wal)
            .and_then(|writer| before_switch().map(|()| writer))
            // The next start deletes the copy too, but the older release would not.
            .inspect_err(|_| drop(wal.discard()))?;
        writer.complete()?;
        FlushedMark::create(self.data, wal.last_batch()).map(drop)
    }

    fn copy(&self, wal: &Arc<Wal>) -> Result<Writer, StorageError> {
        // The batch numbers continue, so the file `flushed` is ahead of neither log.
        let mut writer = Writer::begin(Arc::clone(wal), self.old.last_batch()?)?;
        for (id, group) in (0..).zip(&self.groups) {
            if let Some(vote) = &group.vote {
                writer.stage(Kind::Vote, id, 0, vote);
            }
            if let Some((through, marker)) = &group.purged {
                writer.stage(Kind::Purge, id, *through, marker);
            }
            for index in group.entries.clone() {
                writer.stage(Kind::Entry, id, index, &self.old.entry(id, index)?);
                if writer.staged_bytes() >= BATCH_BYTES {
                    writer.flush()?;
                }
            }
        }
        if writer.staged_bytes() > 0 {
            writer.flush()?;
        }
        Ok(writer)
    }
}
