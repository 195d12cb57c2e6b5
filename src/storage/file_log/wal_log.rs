//! The Raft logs in the write-ahead log: writing changes, loading, reading and reclaiming space.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;

use super::committer::{Change, Group, Moved, Shared};
use super::flushed_mark::FlushedMark;
use super::missing;
use crate::interface::error::{StorageError, closed};
use crate::interface::space::fits;
use crate::memory::log_index::LogIndex;
use crate::wal::{GroupLog, Kind, MessageWriter, Wal, Writer};

/// More entries than this at once are written as several batches.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Moved entries share a flush with clients' entries, so they come in portions.
const MOVED_BYTES_MAX: usize = 512 * 1024;

/// Writes and flushes the changes.
pub(super) fn write(
    shared: &Shared,
    writer: &mut Writer,
    changes: &[(Arc<Group>, Change)],
    mark: &mut FlushedMark,
) -> Result<(), StorageError> {
    shared.health.check()?;
    #[cfg(test)]
    if shared.fail_next_write.load(Ordering::SeqCst) {
        return Err(StorageError::io(
            shared.wal.dir(),
            std::io::ErrorKind::StorageFull.into(),
        ));
    }
    let mut flush_above = |writer: &mut Writer, bytes: usize| {
        if writer.staged_bytes() <= bytes {
            return Ok(());
        }
        let started = Instant::now();
        mark.advance(writer.flush()?)?;
        shared.health.flushed(started.elapsed());
        Ok::<_, StorageError>(())
    };
    // Moves come first. They are checked against the flushed log, and must not undo a truncation.
    for (_, change) in changes {
        let Change::Move { entries, .. } = change else {
            continue;
        };
        for moved in entries
            .iter()
            .filter(|moved| shared.wal.position(moved.group, moved.index) == Some(moved.from))
        {
            writer.stage(Kind::Entry, moved.group, moved.index, &moved.entry);
        }
    }
    for (group, change) in changes {
        if let Change::Append { entries, .. } = change {
            for (index, entry) in entries {
                writer.stage(Kind::Entry, group.id, *index, entry);
                flush_above(writer, BATCH_BYTES_MAX)?;
            }
        }
        stage_unless_append(writer, group.id, change);
    }
    let mut messages = Vec::new();
    for (_, change) in changes {
        if let Change::Messages { bytes, start, .. } = change {
            messages.push((start, writer.stage_messages(bytes)));
        }
    }
    flush_above(writer, 0)?;
    let (segment, batch_offset) = writer.last_start();
    for (start, offset) in messages {
        start.get_or_init(|| (segment, batch_offset + offset));
    }
    if changes
        .iter()
        .any(|(_, change)| matches!(change, Change::Roll { .. }))
    {
        writer.roll()
    } else {
        Ok(())
    }
}

/// The committer, which the write-ahead log must not keep alive.
#[derive(Debug)]
pub(super) struct Committer {
    pub(super) shared: Weak<Shared>,
    pub(super) any: Arc<Group>,
}

impl MessageWriter for Committer {
    fn append(&self, bytes: Vec<u8>) -> Result<(u64, u64), StorageError> {
        let shared = self.shared.upgrade().ok_or_else(closed)?;
        let start = Arc::new(OnceLock::new());
        shared.wait_for(&self.any, |done| Change::Messages {
            bytes,
            start: Arc::clone(&start),
            done,
        })?;
        start.get().copied().ok_or_else(closed)
    }
}

/// Stages a truncation, purge or vote.
fn stage_unless_append(writer: &mut Writer, group: u16, change: &Change) {
    match change {
        Change::Truncate { removed, .. } if !removed.is_empty() => {
            writer.stage(Kind::Truncate, group, removed.start, &[])
        }
        Change::Purge {
            through, marker, ..
        } => writer.stage(Kind::Purge, group, *through, marker),
        Change::Vote { vote, .. } => writer.stage(Kind::Vote, group, 0, vote),
        Change::Append { .. }
        | Change::Truncate { .. }
        | Change::Barrier { .. }
        | Change::Move { .. }
        | Change::Messages { .. }
        | Change::Roll { .. } => {}
    }
}

/// The bounds, vote and purge mark of a group's log. Fails if an entry is missing.
pub(super) fn load_index(wal: &Wal, group: u16) -> Result<LogIndex, StorageError> {
    let load = |GroupLog {
                    entries,
                    vote,
                    purged,
                }: &GroupLog| {
        let start = purged
            .as_ref()
            .map(|(through, _)| through.saturating_add(1))
            .or_else(|| entries.keys().next().copied());
        let Some(start) = start else {
            return Ok(LogIndex::fresh(vote.clone()));
        };
        if let Some((_, expected)) = entries
            .keys()
            .zip(start..)
            .find(|(index, expected)| **index != *expected)
        {
            return Err(missing(wal.dir(), group, expected));
        }
        let marker = purged.as_ref().map(|(_, marker)| marker.clone());
        Ok(LogIndex::found(
            start..start + entries.len() as u64,
            marker,
            vote.clone(),
        ))
    };
    wal.with_log(group, |log| Some(load(log)))
        .unwrap_or_else(|| Err(missing(wal.dir(), group, 0)))
}

/// Reads a range of entries. A missing entry is an error.
pub(super) fn read(
    wal: &Wal,
    group: u16,
    range: Range<u64>,
) -> Result<Vec<(u64, Bytes)>, StorageError> {
    range
        .map(|index| {
            Ok((
                index,
                wal.entry(group, index)?
                    .ok_or_else(|| missing(wal.dir(), group, index))?
                    .1,
            ))
        })
        .collect()
}

/// Retires old segments, until the others take at most twice their entries and about `slack_bytes`.
/// Unless `is_urgent`, a busy log retires them when it starts its next segment.
pub(super) fn retire(
    shared: &Shared,
    any: &Arc<Group>,
    slack_bytes: u64,
    is_urgent: bool,
) -> Result<(), StorageError> {
    let wal = &shared.wal;
    let roll = || shared.wait_for(any, |done| Change::Roll { done });
    let should_roll = is_urgent || !wal.is_busy();
    if let Some((first_kept, entries)) = wal.entries_to_move(slack_bytes) {
        if first_kept > wal.end().0 {
            roll()?;
        }
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let mut moved = Vec::new();
            let mut bytes = 0;
            while let Some((group, index)) = entries.next_if(|_| bytes < MOVED_BYTES_MAX) {
                let read = match wal.entry(group, index) {
                    Err(error) if error.is_damage() => {
                        wal.needs_purge.store(true, Ordering::Relaxed);
                        None
                    }
                    read => read.inspect_err(|error| shared.health.poison(error))?,
                };
                bytes += read.as_ref().map_or(0, |(_, entry)| entry.len());
                moved.extend(read.map(|(from, entry)| Moved {
                    group,
                    index,
                    from,
                    entry,
                }));
            }
            // A failed write would stop the node, while a purge may still free the space.
            if !fits(wal.dir(), bytes as u64) {
                break;
            }
            shared.wait_for(any, |done| Change::Move {
                entries: moved,
                done,
            })?;
        }
    }
    if should_roll && wal.unneeded_bytes() > slack_bytes / 2 {
        roll()
    } else {
        Ok(())
    }
}
