//! Queued messages whose only copy is on disk.
//!
//! A queue holds a small `Slot` per entry. After an entry's record is written (`State::written`),
//! its message stays in memory only if all of these hold: the owner is connected or is a shared
//! subscription, the entry is among the first `RESIDENT_FIRST`, and the shard's budget allows it. A
//! message is never evicted before its record is written.
//!
//! `apply` reads an evicted message when it has to report or assign it. It reports a damaged one
//! without its content. Since `apply` cannot fail, any other read error is recorded in
//! `State::failure`. The caller must then stop the group without writing or emitting anything.
//!
//! A state without a disk (`State::new`) keeps everything in memory.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ahash::RandomState;

use super::slot::QueueEntry;
use crate::replica::payloads::{APART_BYTES_MIN, Buffer, DiskReader};
use crate::replica::records::{
    PayloadId, QueueOwner, ReadError, RecordError, Reference, damaged, decode_with_reference,
    is_linked, missing,
};

/// Entries at the head of a queue that may stay in memory: a little more than twice the largest
/// send window.
pub(crate) const RESIDENT_FIRST: usize = 128;

/// Entries per disk read. `READ_BYTES_MAX` is the approximate limit in bytes.
pub(crate) const READ_ENTRIES_MAX: usize = 64;
pub(super) const READ_BYTES_MAX: usize = 256 * 1024;

/// The entries that are read ahead while one log entry is applied fill at most this many reads.
const READS_AHEAD_MAX: usize = 16;

/// A smaller fetched payload is not worth the allocation of a charge.
const CHARGED_BYTES_MIN: usize = 1024;

/// A decoded entry, and the stored payload that its message lacks.
pub(crate) type Read = (QueueEntry, Option<PayloadId>);

pub(crate) const NO_MESSAGE: &str = "it has a payload and no message";

/// Decodes a queue entry. If a reference is returned, the message is incomplete.
pub(crate) fn decode_entry(
    key: &[u8],
    value: &[u8],
) -> Result<(QueueEntry, Option<Reference>), RecordError> {
    let (mut entry, reference) = decode_with_reference::<QueueEntry>(key, value)?;
    entry.finish_decoding(key);
    if reference.is_some() && entry.message.is_none() {
        Err(damaged(key, NO_MESSAGE))
    } else {
        Ok((entry, reference))
    }
}

/// Reads one batch of a queue's stored entries, from `first` up to `last`, without the
/// payloads that they refer to. It ends before a damaged entry, and fails if that is the first.
fn read_entries(
    disk: &DiskReader,
    owner: &QueueOwner,
    first: u64,
    last: u64,
) -> Result<Vec<Read>, ReadError> {
    let key = |seq| owner.entry_key(seq);
    let first = key(first);
    let last = key(last);
    let mut read: Vec<Read> = Vec::new();
    let mut failed = None;
    let mut bytes = 0;
    let mut take = |key: &[u8], value: &[u8]| {
        // One owner's name can be a prefix of another's, so the range may include other owners'
        // entries.
        let is_of_owner =
            key.len() == first.len() && key.iter().rev().skip(8).eq(first.iter().rev().skip(8));
        if !is_of_owner || is_linked(value) {
            return true;
        }
        match decode_entry(key, value) {
            Ok((entry, reference)) => {
                bytes += value.len() + entry.property_overhead_bytes();
                read.push((entry, reference.map(|reference| reference.id)));
                bytes < READ_BYTES_MAX && read.len() < READ_ENTRIES_MAX
            }
            Err(error) => {
                failed = Some(ReadError(error.to_string()));
                false
            }
        }
    };
    if first == last {
        if let Some(value) = disk.records().get(&first)? {
            take(&first, &value);
        }
    } else if let Err(error) = disk.records().range(&first, &last, &mut take)
        && (!error.is_damaged() || read.is_empty())
    {
        return Err(error);
    }
    failed.map_or(Ok(read), Err)
}

/// Reads one batch of whole entries for delivery. It ends before an entry whose payload is
/// damaged, or was deleted meanwhile.
///
/// While the budget for fetched payloads is spent, a batch has one entry. If that needs a large
/// payload which is not in memory, the result is `None` unless `force` is set.
pub(super) fn fetch_entries(
    disk: &DiskReader,
    owner: &QueueOwner,
    (first, last): (u64, u64),
    force: bool,
) -> Result<Option<Vec<QueueEntry>>, ReadError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for (mut entry, id) in read_entries(disk, owner, first, last)? {
        let is_spent = disk.fetched.is_spent();
        if bytes >= READ_BYTES_MAX || (is_spent && !entries.is_empty()) {
            break;
        }
        if is_spent
            && !force
            && id.map_or(entry.memory_bytes() >= APART_BYTES_MIN, |id| {
                !disk.loaded.contains(id)
            })
        {
            return Ok(None);
        }
        if let Some(message) = &mut entry.message {
            // What this read has decoded. A stored payload has its own charge.
            let decoded_bytes = message.payload.len() + message.property_overhead_bytes();
            if let Some(id) = id {
                match disk.loaded.resolve(message, id, || disk.payload(id, true)) {
                    Ok(Some(whole)) => *message = whole,
                    Err(error) if !error.is_damaged() || entries.is_empty() => return Err(error),
                    Ok(None) | Err(_) => break,
                }
            }
            if decoded_bytes >= CHARGED_BYTES_MIN {
                let charge = disk.fetched.force(decoded_bytes);
                let payload = &mut Arc::make_mut(message).payload;
                *payload = Buffer::new(payload.clone(), Some(charge)).share();
            }
        }
        bytes += entry.memory_bytes();
        entries.push(entry);
    }
    Ok(Some(entries))
}

/// Entries read ahead while one log entry is applied, since it may discard or expire many entries
/// of a queue in a row.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    queues: HashMap<QueueOwner, BTreeMap<u64, Read>, RandomState>,
    entries: usize,
    bytes: usize,
}

impl ReadAhead {
    pub(crate) fn clear(&mut self) {
        self.queues.clear();
        self.entries = 0;
        self.bytes = 0;
    }

    /// Drops the entries of a removed queue, because a new queue with that owner reuses their
    /// numbers.
    pub(super) fn forget(&mut self, owner: &QueueOwner) {
        if !self.queues.is_empty() {
            self.queues.remove(owner);
        }
    }

    pub(crate) fn read(
        &mut self,
        disk: &DiskReader,
        owner: &QueueOwner,
        seq: u64,
    ) -> Result<Read, ReadError> {
        let run = self.queues.get_mut(owner);
        // The first read of a queue fetches one entry, since often no second read follows.
        let last = if run.is_some() {
            seq.saturating_add(READ_ENTRIES_MAX as u64 - 1)
        } else {
            seq
        };
        if let Some(found) = run.and_then(|run| run.remove(&seq)) {
            return Ok(found);
        }
        let mut read = read_entries(disk, owner, seq, last)?.into_iter();
        let found = read
            .next()
            .filter(|(entry, _)| entry.seq == seq && entry.message.is_some());
        let found = found.ok_or_else(|| missing(&owner.entry_key(seq)))?;
        let bytes: usize = read
            .as_slice()
            .iter()
            .map(|(entry, _)| entry.memory_bytes())
            .sum();
        if self.entries + read.len() >= READS_AHEAD_MAX * READ_ENTRIES_MAX
            || self.bytes + bytes >= READS_AHEAD_MAX * READ_BYTES_MAX
        {
            self.clear();
        }
        self.bytes += bytes;
        self.entries += read.len() + 1;
        self.queues
            .entry(owner.clone())
            .or_default()
            .extend(read.map(|read| (read.0.seq, read)));
        Ok(found)
    }
}
