//! Repairs records whose bytes in the write-ahead log are damaged.
//!
//! The good bytes are written over the bad ones, so no record changes, and every reader and every
//! other record that refers to them is repaired too. A reference has their checksum, which proves a
//! copy right wherever it came from.

use std::collections::BTreeMap;

use super::Shared;
use super::edit::Edit;
use super::run::{self, Item};
use super::view::View;
use crate::interface::error::StorageError;
use crate::interface::repair::FromSummary;
use crate::wal::Position;

impl Shared {
    /// See `StateStore::repair`.
    pub(super) fn repair(
        &self,
        group: u16,
        copies: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<Vec<bool>, StorageError> {
        // The view keeps its segments from being reused.
        let view = View::current(self, group)?;
        let mut by_segment: BTreeMap<u64, Vec<(u64, &[u8])>> = BTreeMap::new();
        let mut matched = Vec::with_capacity(copies.len());
        for (key, value) in copies {
            let found = with_item(&view, key, |item| referenced_part(item, value))?;
            if let Some((position, bytes)) = found {
                by_segment
                    .entry(position.segment)
                    .or_default()
                    .push((position.offset, bytes));
            }
            matched.push(found.is_some());
        }
        by_segment
            .iter()
            .try_for_each(|(segment, parts)| self.wal.overwrite(*segment, parts))
            // A refill puts the data in new files.
            .inspect_err(|error| self.health.note_damage(error))?;
        Ok(matched)
    }

    /// See `StateStore::replace_damaged`.
    pub(super) fn replace_damaged(
        &self,
        group: u16,
        key: &[u8],
        value: FromSummary,
    ) -> Result<bool, StorageError> {
        // No write can delete the record between this check and the commit.
        let mut edit = Edit::begin(self, group)?;
        let view = View::current(self, group)?;
        let is_damaged = view.get(key).is_err_and(|error| error.is_repairable());
        let replacement = with_item(&view, key, |item| {
            if let Item::InLog { summary, .. } = item {
                value(summary)
            } else {
                None
            }
        })?;
        let Some(replacement) = replacement.filter(|_| is_damaged) else {
            return Ok(false);
        };
        self.stop_on_error(edit.change(&vec![(key.to_vec(), Some(replacement))]))?;
        edit.commit().map(|()| true)
    }
}

/// The part of `value` that an item refers to, and its place in the log. `None` if the item has
/// another value.
fn referenced_part<'a>(item: Item<'_>, value: &'a [u8]) -> Option<(Position, &'a [u8])> {
    let Item::InLog {
        head,
        position,
        tail,
        ..
    } = item
    else {
        return None;
    };
    let bytes = value.strip_prefix(head)?.strip_suffix(tail)?;
    (Position::of(bytes, position.segment, position.offset) == position)
        .then_some((position, bytes))
}

/// Calls `read` with the item of a record, if that is in a run.
fn with_item<R>(
    view: &View<'_>,
    key: &[u8],
    read: impl FnOnce(Item<'_>) -> Option<R>,
) -> Result<Option<R>, StorageError> {
    let bound = run::bound(key);
    for record in view.stored_from(key) {
        let found = record.into_inner_if(|stored| view.references.is_run(stored));
        let (stored_key, stored) = found.map_err(|error| view.failed("repair", error))?;
        if *stored_key > *bound {
            break;
        }
        let Some(stored) = stored else { continue };
        let run = view.shared.run(view.group, &stored_key, &stored)?;
        if let Some((_, item)) = run
            .items
            .iter()
            .find(|(last, _)| key.split_last() == Some((last, run.stem)))
        {
            return Ok(read(*item));
        }
    }
    Ok(None)
}
