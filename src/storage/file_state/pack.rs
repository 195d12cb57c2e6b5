//! Makes room for a snapshot: packs the messages of partly used segments into new ones.
//!
//! All groups share the segments. So a group that drops its copy frees no file in which another group has messages,
//! and `retired` leaves a segment alone while half of it is used.

use std::collections::BTreeSet;

use super::edit::Edit;
use super::reclaim::Pressure;
use super::references::Versions;
use super::run::Item;
use super::view::View;
use super::{FileStates, Shared};
use crate::engine;
use crate::interface::error::{StorageError, closed};
use crate::interface::space::usable_bytes;
use crate::wal::Position;

/// A segment is packed if at least this part of it is unused. Padding and record headers take less.
const UNUSED_PART: u64 = 16;
/// About the bytes that one batch moves.
const BATCH_BYTES: u64 = 1024 * 1024;

impl FileStates {
    /// Compacts the states as on a full volume, and replaces the journal.
    pub(crate) fn free_garbage(&self) -> Result<(), StorageError> {
        let (shared, pressure) = (&self.shared, Pressure::Tight { garbage_bytes_max: BATCH_BYTES });
        (0..shared.groups()).try_for_each(|group| shared.compact(group, pressure))?;
        if engine::journal_reset::journal_bytes(&shared.dir) >= BATCH_BYTES { shared.reset_journal() } else { Ok(()) }
    }

    /// Empties the least used retired segments before `end`, until their release will free `wanted_bytes` or the
    /// copies take half of the free space. Returns false if there is no such segment.
    pub(crate) fn pack_segments(&self, end: u64, wanted_bytes: u64) -> Result<bool, StorageError> {
        let shared = &self.shared;
        let _maintenance = shared.maintenance.lock();
        let segments = shared.segments_to_pack(end, wanted_bytes);
        (0..shared.groups()).try_for_each(|group| shared.pack_group(group, &segments))?;
        Ok(segments.iter().any(|segment| shared.used_bytes(*segment) == 0))
    }
}

impl Shared {
    /// See `StateStore::snapshot_bytes`.
    pub(super) fn snapshot_bytes(&self, group: u16) -> Result<u64, StorageError> {
        let versions = self.references.get(usize::from(group)).ok_or_else(closed)?;
        let referenced: u64 = versions.current.read().segments.values().map(|segment| segment.bytes).sum();
        let engine = self.engine()?;
        let keyspace = &engine.groups.get(usize::from(group)).ok_or_else(closed)?.keyspace;
        let usage = engine::usage(keyspace);
        Ok(referenced
            + usage.memtable_bytes
            + usage.table_bytes
            + usage.blob_bytes.saturating_sub(keyspace.fragmented_blob_bytes()))
    }

    /// The segments that a reader or an incoming snapshot keeps, whatever is moved out of them.
    pub(super) fn held_segments(&self) -> BTreeSet<u64> {
        let mut held = self.segments_of_snapshots();
        held.extend(self.references.iter().flat_map(Versions::segments_of_readers));
        held
    }

    pub(super) fn used_bytes(&self, segment: u64) -> u64 {
        self.references.iter().filter_map(|versions| Some(versions.current.read().segments.get(&segment)?.bytes)).sum()
    }

    fn segments_to_pack(&self, end: u64, wanted_bytes: u64) -> BTreeSet<u64> {
        let held = self.held_segments();
        let retired = self.wal.retired().into_iter().filter(|(segment, _)| *segment < end && !held.contains(segment));
        let mut sizes: Vec<_> = retired.map(|(segment, bytes)| (self.used_bytes(segment), bytes, segment)).collect();
        sizes.retain(|(used, bytes, _)| (1..bytes - bytes / UNUSED_PART).contains(used));
        sizes.sort_unstable_by_key(|(used, bytes, _)| used * 1024 / bytes);
        let (room, mut copied, mut freed) = (usable_bytes(&self.dir) / 2, 0, 0);
        let is_taken = |(used, bytes, _): &(u64, u64, u64)| {
            let is_needed = freed < wanted_bytes;
            (copied, freed) = (copied + used, freed + bytes - used);
            is_needed && copied <= room
        };
        sizes.into_iter().take_while(is_taken).map(|(.., segment)| segment).collect()
    }

    fn pack_group(&self, group: u16, segments: &BTreeSet<u64>) -> Result<(), StorageError> {
        let view = View::current(self, group)?;
        if !segments.iter().any(|segment| view.references.segments.contains_key(segment)) {
            return Ok(());
        }
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for first in view.references.first_bytes() {
            for record in view.stored_from(&[first]) {
                let read = record.into_inner_if(|key| view.references.is_run(key));
                let (key, stored) = self.stop_on_error(read.map_err(|error| view.failed("scan of runs", error)))?;
                if key.first() != Some(&first) {
                    break;
                }
                let Some(stored) = stored else { continue };
                let items = self.stop_on_error(self.run(group, &key, &stored))?.items;
                let positions = items.iter().filter_map(|(_, item)| item.position());
                let moving: u64 = positions.filter(|it| segments.contains(&it.segment)).map(|it| u64::from(it.len)).sum();
                keys.extend((moving > 0).then(|| key.clone()));
                bytes += moving;
                if bytes >= BATCH_BYTES {
                    bytes = 0;
                    self.pack_runs(group, &std::mem::take(&mut keys), segments)?;
                    self.stop_on_error(view.wait_for_memtables())?;
                }
            }
        }
        self.pack_runs(group, &keys, segments)
    }

    /// Moves what these runs have in `segments` to the end of the log. A damaged message stays where it is.
    fn pack_runs(&self, group: u16, keys: &[fjall::UserKey], segments: &BTreeSet<u64>) -> Result<(), StorageError> {
        let mut edit = Edit::begin(self, group)?;
        let mut stored = Vec::new();
        for key in keys {
            let now = edit.keyspace.get(key).map_err(|error| self.engine_error("scan of runs", error))?;
            stored.extend(now.map(|now| (key, now)));
        }
        let mut runs = stored.iter().map(|(key, now)| self.run(group, key, now)).collect::<Result<Vec<_>, _>>()?;
        stored.iter().zip(&runs).for_each(|((key, _), run)| edit.remove_run(key, run));
        let (mut moving, mut bytes) = (Vec::new(), Vec::new());
        for (_, item) in runs.iter_mut().flat_map(|run| &mut run.items) {
            let Item::InLog { position, .. } = item else { continue };
            if let Some(message) = segments.contains(&position.segment).then(|| self.read_intact(*position)).flatten() {
                bytes.extend(message);
                moving.push(position);
            }
            // One run can refer to 64 large messages.
            if bytes.len() as u64 >= BATCH_BYTES {
                self.append_moved(std::mem::take(&mut moving), std::mem::take(&mut bytes))?;
            }
        }
        self.append_moved(moving, bytes)?;
        runs.iter().for_each(|run| edit.add_run(run));
        edit.commit()
    }

    fn read_intact(&self, position: Position) -> Option<Vec<u8>> {
        let mut bytes = vec![0; position.len as usize];
        self.wal.read(position.segment, position.offset, &mut bytes, || {}).ok()?;
        self.wal.verify(position, &bytes).ok().map(|()| bytes)
    }

    /// Appends the bytes of these positions to the log, and changes the positions.
    fn append_moved(&self, positions: Vec<&mut Position>, bytes: Vec<u8>) -> Result<(), StorageError> {
        if positions.is_empty() {
            return Ok(());
        }
        let (segment, mut offset) = self.wal.append_messages(bytes)?;
        for position in positions {
            *position = Position { segment, offset, ..*position };
            offset = position.end();
        }
        Ok(())
    }
}
