//! Packs the messages of partly used segments into new ones, and makes room for a snapshot in that
//! way.
//!
//! All groups share the segments. So a group that drops its copy frees no file in which another
//! group has messages, and `retired` leaves a segment alone while half of it is used.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::edit::Edit;
use super::reclaim::Pressure;
use super::references::Versions;
use super::run::Item;
use super::view::{Detail, View};
use super::{FileStates, Shared};
use crate::engine;
use crate::interface::error::{StorageError, closed};
use crate::interface::space::{DiskSpace, usable_bytes};
use crate::wal::Position;

/// A segment is packed if at least this part of it is unused. Padding and record headers take less.
const UNUSED_PART: u64 = 16;
/// About the bytes that one batch moves. It shares a flush with clients' entries.
const BATCH_BYTES: u64 = 256 * 1024;
/// The garbage that `free_garbage` leaves.
const GARBAGE_BYTES_MAX: u64 = 1024 * 1024;

/// Messages that were read for a move.
#[derive(Default)]
struct Batch {
    /// The keys of their runs.
    runs: BTreeSet<fjall::UserKey>,
    /// By segment, offset and length. Several records can refer to one message.
    messages: BTreeMap<(u64, u64, u32), Vec<u8>>,
    /// Counted once per reference.
    bytes: u64,
}

fn place(position: Position) -> (u64, u64, u32) {
    (position.segment, position.offset, position.len)
}

impl FileStates {
    /// Compacts the states as on a full volume, and replaces the journal.
    pub(crate) fn free_garbage(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let pressure = Pressure::Tight {
            garbage_bytes_max: GARBAGE_BYTES_MAX,
        };
        (0..shared.groups()).try_for_each(|group| shared.compact(group, pressure))?;
        if engine::journal_reset::journal_bytes(&shared.dir) >= GARBAGE_BYTES_MAX {
            shared.reset_journal().map(drop)
        } else {
            Ok(())
        }
    }

    /// Frees what replaced and abandoned snapshots left in shared segments, if the node is near its
    /// reserve. A snapshot may use the reserve, and all nodes refuse messages until it is free again.
    pub(crate) fn pack_after_snapshots(&self, space: &DiskSpace) -> Result<(), StorageError> {
        let shared = &self.shared;
        let end = shared.dropped_before.load(Ordering::Relaxed);
        let wanted_bytes = (space.reserve_bytes / 4).saturating_sub(space.available_bytes);
        if end > 0
            && wanted_bytes > 0
            && !shared.segments_to_pack(end, wanted_bytes).is_empty()
            && !self.pack_segments(end, wanted_bytes)?
        {
            // Damaged messages keep these segments, so another attempt would only read them again.
            shared.dropped_before.store(0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Empties the least used retired segments before `end`, until their release will free
    /// `wanted_bytes` or the copies take half of the free space. Returns false if there is no such
    /// segment.
    pub(crate) fn pack_segments(&self, end: u64, wanted_bytes: u64) -> Result<bool, StorageError> {
        let shared = &self.shared;
        let _maintenance = shared.maintenance.lock();
        let segments = shared.segments_to_pack(end, wanted_bytes);
        (0..shared.groups()).try_for_each(|group| shared.pack_group(group, &segments))?;
        Ok(segments
            .iter()
            .any(|segment| shared.used_bytes(*segment) == 0))
    }
}

impl Shared {
    /// See `StateStore::snapshot_bytes`.
    pub(super) fn snapshot_bytes(&self, group: u16) -> Result<u64, StorageError> {
        let versions = self.references.get(usize::from(group)).ok_or_else(closed)?;
        let referenced: u64 = versions
            .current
            .read()
            .segments
            .values()
            .map(|segment| segment.bytes)
            .sum();
        let engine = self.engine()?;
        let keyspace = &engine
            .groups
            .get(usize::from(group))
            .ok_or_else(closed)?
            .keyspace;
        let usage = engine::usage(keyspace);
        Ok(referenced
            + usage.memtable_bytes
            + usage.table_bytes
            + usage
                .blob_bytes
                .saturating_sub(keyspace.fragmented_blob_bytes()))
    }

    /// The segments that a reader or an incoming snapshot keeps, whatever is moved out of them.
    pub(super) fn held_segments(&self) -> BTreeSet<u64> {
        let mut held = self.segments_of_snapshots();
        held.extend(
            self.references
                .iter()
                .flat_map(Versions::segments_of_readers),
        );
        held
    }

    pub(super) fn used_bytes(&self, segment: u64) -> u64 {
        self.references
            .iter()
            .filter_map(|versions| Some(versions.current.read().segments.get(&segment)?.bytes))
            .sum()
    }

    fn segments_to_pack(&self, end: u64, wanted_bytes: u64) -> BTreeSet<u64> {
        let held = self.held_segments();
        let retired = self
            .wal
            .retired()
            .into_iter()
            .filter(|(segment, _)| *segment < end && !held.contains(segment));
        let mut sizes: Vec<_> = retired
            .map(|(segment, bytes)| (self.used_bytes(segment), bytes, segment))
            .collect();
        sizes.retain(|(used, bytes, _)| (1..bytes - bytes / UNUSED_PART).contains(used));
        sizes.sort_unstable_by_key(|(used, bytes, _)| used * 1024 / bytes);
        let room = usable_bytes(&self.dir) / 2;
        let mut copied = 0;
        let mut freed = 0;
        let is_taken = |(used, bytes, _): &(u64, u64, u64)| {
            let is_needed = freed < wanted_bytes;
            copied += used;
            freed = freed + bytes - used;
            is_needed && copied <= room
        };
        sizes
            .into_iter()
            .take_while(is_taken)
            .map(|(.., segment)| segment)
            .collect()
    }

    /// Moves what a group has in `segments` to the end of the log. A damaged message stays where it
    /// is until it is repaired.
    pub(super) fn pack_group(
        &self,
        group: u16,
        segments: &BTreeSet<u64>,
    ) -> Result<(), StorageError> {
        let view = View::current(self, group)?;
        if !segments
            .iter()
            .any(|segment| view.references.segments.contains_key(segment))
        {
            return Ok(());
        }
        let mut batch = Batch::default();
        for first in view.references.first_bytes() {
            for record in view.stored_from(&[first]) {
                let read = record.into_inner_if(|key| view.references.is_run(key));
                let (key, stored) =
                    self.stop_on_error(read.map_err(|error| view.failed("scan of runs", error)))?;
                if key.first() != Some(&first) {
                    break;
                }
                let Some(stored) = stored else { continue };
                let items = self.stop_on_error(self.run(group, &key, &stored))?.items;
                for (byte, item) in items {
                    let Some(position) = item
                        .position()
                        .filter(|position| segments.contains(&position.segment))
                    else {
                        continue;
                    };
                    let Some(message) = self.read_intact(position) else {
                        // This read notes the damage for its repair.
                        let is_it = |key: &[u8]| key.last() == Some(&byte);
                        self.stop_on_error(view.expand_scanned(
                            (&key, &stored),
                            &is_it,
                            Detail::Value,
                            &mut |_, _| Ok(true),
                        ))?;
                        continue;
                    };
                    batch.runs.insert(key.clone());
                    batch.messages.insert(place(position), message);
                    batch.bytes += u64::from(position.len);
                    if batch.bytes >= BATCH_BYTES {
                        self.store_packed(group, &std::mem::take(&mut batch))?;
                        // The engine stalls all writers of a keyspace whose memtables pile up.
                        self.stop_on_error(view.wait_for_memtables())?;
                    }
                }
            }
        }
        self.store_packed(group, &batch)
    }

    /// Appends the messages that the runs still refer to. They were read before, because the
    /// group's writes wait for this.
    fn store_packed(&self, group: u16, batch: &Batch) -> Result<(), StorageError> {
        let mut edit = Edit::begin(self, group)?;
        let mut stored = Vec::new();
        for key in &batch.runs {
            let now = edit
                .keyspace
                .get(key)
                .map_err(|error| self.read_error("scan of runs", error))?;
            stored.extend(now.map(|now| (key, now)));
        }
        let mut runs = stored
            .iter()
            .map(|(key, now)| self.run(group, key, now))
            .collect::<Result<Vec<_>, _>>()?;
        stored
            .iter()
            .zip(&runs)
            .for_each(|((key, _), run)| edit.remove_run(key, run));
        let mut moving = Vec::new();
        let mut bytes = Vec::new();
        for (_, item) in runs.iter_mut().flat_map(|run| &mut run.items) {
            let Item::InLog { position, .. } = item else {
                continue;
            };
            if let Some(message) = batch.messages.get(&place(*position)) {
                bytes.extend_from_slice(message);
                moving.push(position);
            }
        }
        self.append_moved(moving, bytes)?;
        runs.iter().for_each(|run| edit.add_run(run));
        edit.commit()
    }

    fn read_intact(&self, position: Position) -> Option<Vec<u8>> {
        let mut bytes = vec![0; position.len as usize];
        self.wal
            .read(position.segment, position.offset, &mut bytes, || {})
            .ok()?;
        self.wal.verify(position, &bytes).ok().map(|()| bytes)
    }

    /// Appends the bytes of these positions to the log, and changes the positions.
    fn append_moved(
        &self,
        positions: Vec<&mut Position>,
        bytes: Vec<u8>,
    ) -> Result<(), StorageError> {
        if positions.is_empty() {
            return Ok(());
        }
        let (segment, mut offset) = self.wal.append_messages(bytes)?;
        for position in positions {
            *position = Position {
                segment,
                offset,
                ..*position
            };
            offset = position.end();
        }
        Ok(())
    }
}
