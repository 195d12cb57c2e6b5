//! Reads every state record to find damage: at once on a stopped node, or in steps on a running
//! one.

use super::view::{Detail, View};
use super::{FileStates, Shared, place};
use crate::interface::error::{StorageError, closed};
use crate::interface::repair::{Checked, Scanned};

/// A record counts as at least this many bytes, because small ones cost CPU time rather than reads.
const RECORD_BYTES_MIN: u64 = 256;

impl FileStates {
    /// Visits all records of a group. `unreadable` gets each error that is not repairable. Fails
    /// if the engine cannot continue.
    pub(crate) fn check(
        &self,
        group: u16,
        visit: &mut dyn FnMut(&[u8], Scanned<'_>),
        unreadable: &mut dyn FnMut(StorageError),
    ) -> Result<(), StorageError> {
        let mut visit = |key: &[u8], scanned: Scanned<'_>| {
            visit(key, scanned);
            Ok(true)
        };
        let mut report = |error| {
            unreadable(error);
            Ok(())
        };
        View::current(&self.shared, group)?.scan(Detail::Value, &mut visit, &mut report)
    }

    /// See `Shared::check_writes`.
    pub(crate) fn check_writes(&self, group: u16) -> Result<(), StorageError> {
        self.shared.check_writes(group)
    }
}

impl Shared {
    /// Fails if the group lacks a write, other than its last ones.
    pub(super) fn check_writes(&self, group: u16) -> Result<(), StorageError> {
        let versions = self.references.get(usize::from(group)).ok_or_else(closed)?;
        if versions.current.read().writes.is_complete() {
            return Ok(());
        }
        Err(StorageError::damaged(
            &self.dir,
            place(group, "writes"),
            "earlier writes are missing, because a journal was damaged, cut or deleted",
        ))
    }

    /// See `StateStore::check`.
    pub(super) fn check_step(
        &self,
        group: u16,
        from: &[u8],
        bytes_max: u64,
    ) -> Result<Checked, StorageError> {
        if from.is_empty() {
            // An open file stays readable after it is deleted.
            self.wal.close_files();
        }
        let view = View::current(self, group)?;
        let mut bytes = 0;
        for record in view.stored_from(from) {
            let (key, stored) = record
                .into_inner()
                .map_err(|error| view.failed("background check", error))?;
            if bytes >= bytes_max {
                return Ok(Checked {
                    bytes,
                    next: Some(key.to_vec()),
                });
            }
            view.scan_record((&key, &stored), Detail::Value, &mut |_, scanned| {
                let (Scanned::Intact(value) | Scanned::Damaged(value, _)) = scanned;
                bytes += RECORD_BYTES_MIN.max(value.len() as u64);
                Ok(true)
            })?;
        }
        Ok(Checked { bytes, next: None })
    }
}
