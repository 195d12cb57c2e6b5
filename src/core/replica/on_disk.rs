//! Queued messages whose only copy is on disk.
//!
//! A queue holds a small `Slot` per entry. After an entry's record is written (`State::written`),
//! its message stays in memory only if all of these hold: the owner is connected or is a shared
//! subscription, the entry is among the first `RESIDENT_FIRST`, and the shard's budget allows it. A
//! message is never evicted before its record is written.
//!
//! `apply` reads an evicted message when it has to report or assign it. Since `apply` cannot fail,
//! a read error is recorded in `State::failure`. The caller must then stop the group without
//! writing or emitting anything.
//!
//! A state without a disk (`State::new`) keeps everything in memory.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ahash::RandomState;
use bytes::Bytes;

use super::changes::NewEntries;
use super::large_payload::with_payload;
use super::loaded::{Buffer, Loaded};
use super::payload_store::PayloadId;
use super::record::{decode_entry, decode_part};
use super::record_key::{QueueOwner, RecordKey};
use super::session::{Queue, QueueEntry};
use super::sharing::APART_BYTES_MIN;
use super::slot::{Budget, Slot};
use super::state::State;
use crate::mqtt::{GroupId, Message};

/// Entries at the head of a queue that may stay in memory: a little more than twice the largest
/// send window.
pub(super) const RESIDENT_FIRST: usize = 128;

/// Entries per disk read. `READ_BYTES_MAX` is the approximate limit in bytes.
pub const READ_ENTRIES_MAX: usize = 64;
const READ_BYTES_MAX: usize = 256 * 1024;

/// Limits on the entries read ahead while one log entry is applied.
const READ_AHEAD_MAX: usize = 1024;
const READ_AHEAD_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The budget for fetched payloads is this many times that for resident entries, and at least
/// `FETCHED_BYTES_MIN`.
const FETCHED_PER_RESIDENT: usize = 4;
const FETCHED_BYTES_MIN: usize = 4 * 1024 * 1024;
/// A smaller fetched payload is not worth the allocation of a charge.
const CHARGED_BYTES_MIN: usize = 1024;

/// Read access to the state's records on disk.
pub trait StoredRecords: Send + Sync {
    /// The value of a record; `None` where there is no such record.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;
    /// Visits the records from `first` to `last` inclusive, in key order, until `visit` returns
    /// false. `visit` must not call back into this object.
    fn range(&self, first: &[u8], last: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), ReadError>;
}

/// A record is unreadable or missing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(pub String);

/// Reads records from disk. Clones share the loaded payloads and the memory budgets.
#[derive(Clone)]
pub(super) struct DiskReader {
    records: Arc<dyn StoredRecords>,
    loaded: Loaded,
    /// For resident entries.
    pub(super) budget: Arc<Budget>,
    /// For payloads that queue actors have fetched and not yet written to their sockets.
    pub(super) fetched: Arc<Budget>,
    /// See `Fetch::may_exceed_budget`.
    pub(super) exceeded_at_ms: Arc<AtomicU64>,
}

impl fmt::Debug for DiskReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskReader").field("budget", &self.budget).finish_non_exhaustive()
    }
}

/// A decoded entry, and the stored payload that its message lacks.
type Read = (QueueEntry, Option<PayloadId>);

impl DiskReader {
    pub(super) fn new(records: Arc<dyn StoredRecords>, loaded: Loaded, resident_bytes_max: usize) -> Self {
        let fetched = Budget::new(resident_bytes_max.saturating_mul(FETCHED_PER_RESIDENT).max(FETCHED_BYTES_MIN));
        Self { records, loaded, budget: Budget::new(resident_bytes_max), fetched, exceeded_at_ms: Arc::default() }
    }

    pub(super) fn records(&self) -> &dyn StoredRecords {
        &*self.records
    }

    pub(super) fn get(&self, key: &RecordKey) -> Result<Vec<u8>, ReadError> {
        let key = key.encode();
        self.records.get(&key)?.ok_or_else(|| missing(&key))
    }

    /// Reads one batch of a queue's stored entries, from `first` up to `last`, without the
    /// payloads that they refer to.
    pub(super) fn entries(&self, owner: &QueueOwner, first: u64, last: u64) -> Result<Vec<Read>, ReadError> {
        let key = |seq| owner.entry_key(seq);
        let (first, last) = (key(first), key(last));
        let mut read: Vec<Read> = Vec::new();
        let mut failed = None;
        let mut bytes = 0;
        let mut take = |key: &[u8], value: &[u8]| {
            // One owner's name can be a prefix of another's, so the range may include other owners'
            // entries.
            let is_of_owner = key.len() == first.len() && key.iter().rev().skip(8).eq(first.iter().rev().skip(8));
            if !is_of_owner {
                return true;
            }
            match decode_entry(key, value) {
                Ok((entry, reference)) => {
                    read.push((entry, reference.map(|reference| reference.id)));
                    bytes += value.len();
                    bytes < READ_BYTES_MAX && read.len() < READ_ENTRIES_MAX
                }
                Err(error) => {
                    failed = Some(ReadError(error.to_string()));
                    false
                }
            }
        };
        if first == last {
            if let Some(value) = self.records.get(&first)? {
                take(&first, &value);
            }
        } else {
            self.records.range(&first, &last, &mut take)?;
        }
        failed.map_or(Ok(read), Err)
    }

    /// Reads one batch of whole entries for delivery. It ends before an entry whose payload was
    /// deleted meanwhile.
    ///
    /// While the budget for fetched payloads is spent, a batch has one entry. If that needs a large
    /// payload which is not in memory, the result is `None` unless `force` is set.
    pub(super) fn fetch(
        &self,
        owner: &QueueOwner,
        (first, last): (u64, u64),
        force: bool,
    ) -> Result<Option<Vec<QueueEntry>>, ReadError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (mut entry, id) in self.entries(owner, first, last)? {
            let is_spent = self.fetched.is_spent();
            if bytes >= READ_BYTES_MAX || (is_spent && !entries.is_empty()) {
                break;
            }
            if is_spent && !force && id.map_or(entry.size_bytes() >= APART_BYTES_MIN, |id| !self.loaded.contains(id)) {
                return Ok(None);
            }
            match (&mut entry.message, id) {
                (Some(message), Some(id)) => match self.loaded.resolve(message, id, || self.payload(id, true))? {
                    Some(whole) => *message = whole,
                    None => break,
                },
                (Some(message), None) if message.payload.len() >= CHARGED_BYTES_MIN => {
                    let charge = self.fetched.force(message.payload.len());
                    *message = with_payload(message, Buffer::new(message.payload.clone(), Some(charge)).share());
                }
                (Some(_) | None, _) => {}
            }
            bytes += entry.size_bytes();
            entries.push(entry);
        }
        Ok(Some(entries))
    }

    /// Returns a stored payload, reading it only if no message holds it already. `None` if it is
    /// missing or incomplete.
    pub(super) fn payload(&self, id: PayloadId, is_fetched: bool) -> Result<Option<Bytes>, ReadError> {
        if let Some(buffer) = self.loaded.payloads.get(id) {
            return Ok(Some(buffer.share()));
        }
        let (bytes, bytes_total) = self.parts(id)?;
        if bytes.is_empty() || bytes.len() != bytes_total {
            return Ok(None);
        }
        let charge = is_fetched.then(|| self.fetched.force(bytes_total));
        Ok(Some(self.loaded.payloads.share(id, Buffer::new(bytes.into(), charge)).share()))
    }

    /// The parts of all payloads on disk.
    pub(super) fn part_keys(&self) -> Result<Vec<(PayloadId, u32)>, ReadError> {
        let (first, last) = (RecordKey::PayloadPart(PayloadId::FIRST, 0), RecordKey::PayloadPart(PayloadId::LAST, u32::MAX));
        let mut parts = Vec::new();
        self.records.range(&first.encode(), &last.encode(), &mut |key, _| {
            if let Ok(RecordKey::PayloadPart(id, ordinal)) = RecordKey::decode(key) {
                parts.push((id, ordinal));
            }
            true
        })?;
        Ok(parts)
    }

    /// The stored bytes of a payload, and its total length.
    pub(super) fn parts(&self, id: PayloadId) -> Result<(Vec<u8>, usize), ReadError> {
        let key = |ordinal| RecordKey::PayloadPart(id, ordinal).encode();
        let (mut bytes, mut total) = (Vec::new(), 0);
        let mut failed = None;
        self.records.range(&key(0), &key(u32::MAX), &mut |key, value| match decode_part(key, value) {
            Ok((bytes_total, part)) => {
                if bytes.is_empty() {
                    total = usize::try_from(bytes_total).unwrap_or(usize::MAX);
                    bytes.reserve_exact(total.min(super::large_payload::PAYLOAD_BYTES_MAX));
                }
                bytes.extend_from_slice(part);
                true
            }
            Err(error) => {
                failed = Some(ReadError(error.to_string()));
                false
            }
        })?;
        failed.map_or(Ok((bytes, total)), Err)
    }
}

fn missing(key: &[u8]) -> ReadError {
    ReadError(format!("record {} is missing", key.escape_ascii()))
}

/// Entries read ahead while one log entry is applied, since it may discard or expire many entries
/// of a queue in a row.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    queues: HashMap<QueueOwner, BTreeMap<u64, Read>, RandomState>,
    entries: usize,
    bytes: usize,
}

impl ReadAhead {
    pub(super) fn clear(&mut self) {
        self.queues.clear();
        (self.entries, self.bytes) = (0, 0);
    }

    /// Drops the entries of a removed queue, because a new queue with that owner reuses their
    /// numbers.
    pub(super) fn forget(&mut self, owner: &QueueOwner) {
        if !self.queues.is_empty() {
            self.queues.remove(owner);
        }
    }

    fn read(&mut self, disk: &DiskReader, owner: &QueueOwner, seq: u64) -> Result<Read, ReadError> {
        let run = self.queues.get_mut(owner);
        // The first read of a queue fetches one entry, since often no second read follows.
        let last = if run.is_some() { seq.saturating_add(READ_ENTRIES_MAX as u64 - 1) } else { seq };
        if let Some(found) = run.and_then(|run| run.remove(&seq)) {
            return Ok(found);
        }
        let mut read = disk.entries(owner, seq, last)?.into_iter();
        let found = read.next().filter(|(entry, _)| entry.seq == seq && entry.message.is_some());
        let found = found.ok_or_else(|| missing(&owner.entry_key(seq)))?;
        let bytes: usize = read.as_slice().iter().map(|(entry, _)| entry.size_bytes()).sum();
        if self.entries + read.len() >= READ_AHEAD_MAX || self.bytes + bytes >= READ_AHEAD_BYTES_MAX {
            self.clear();
        }
        self.bytes += bytes;
        self.entries += read.len() + 1;
        self.queues.entry(owner.clone()).or_default().extend(read.map(|read| (read.0.seq, read)));
        Ok(found)
    }
}

impl State {
    /// Creates a state backed by a disk. Written messages leave memory, except for up to
    /// `resident_bytes_max` bytes.
    pub fn with_disk(shard: super::ids::ShardId, records: Arc<dyn StoredRecords>, resident_bytes_max: usize) -> Self {
        let mut state = Self::new(shard);
        state.disk = Some(DiskReader::new(records, state.payloads.loaded(), resident_bytes_max));
        state
    }

    /// The first failed disk read. Once it is set, the caller must not write changes or emit
    /// events.
    pub fn failure(&self) -> Option<&ReadError> {
        self.failure.get()
    }

    /// Bytes of queued messages that are both on disk and in memory.
    pub fn resident_bytes(&self) -> usize {
        self.disk.as_ref().map_or(0, |disk| disk.budget.used())
    }

    /// Bytes of payloads that were fetched for delivery and are still in memory.
    pub fn fetched_bytes(&self) -> usize {
        self.disk.as_ref().map_or(0, |disk| disk.fetched.used())
    }

    /// Evicts messages that are not needed soon. Call it after the result of `take_changes` is
    /// written, and before the next `apply`.
    pub fn written(&mut self) {
        let Some(disk) = &self.disk else { return };
        self.is_writing = false;
        for NewEntries { owner, first } in std::mem::take(&mut self.just_written) {
            let (queue, is_served) = match &owner {
                QueueOwner::Session(client) => {
                    let Some(session) = self.sessions.get_mut(client) else { continue };
                    (&mut session.queue, session.connection.is_some())
                }
                QueueOwner::Group(group) => {
                    let Some(group) = self.groups.get_mut(group) else { continue };
                    (&mut group.queue, true)
                }
            };
            for (index, slot) in queue.entries.iter_mut().enumerate().skip(first).filter(|(_, slot)| slot.is_written()) {
                if is_served && index < RESIDENT_FIRST {
                    slot.keep_within(&disk.budget);
                } else {
                    slot.evict();
                }
            }
        }
        for client in std::mem::take(&mut self.disconnected) {
            if let Some(session) = self.sessions.get_mut(&client).filter(|session| session.connection.is_none()) {
                session.queue.entries.iter_mut().take(RESIDENT_FIRST).for_each(Slot::evict);
            }
        }
        self.payloads.evict();
        self.channels.written();
    }

    /// The message of an entry that was taken out of its queue.
    pub(super) fn message_of_taken(&mut self, owner: &QueueOwner, slot: Slot) -> Option<Arc<Message>> {
        let (header, payload) = self.header_of_taken(owner, slot)?;
        self.with_stored_payload(header, payload)
    }

    /// Like `message_of_taken`, but a stored payload is not read. Its id is returned instead.
    pub(super) fn header_of_taken(&mut self, owner: &QueueOwner, slot: Slot) -> Option<(Arc<Message>, Option<PayloadId>)> {
        if slot.is_stub() { self.read_header(owner, slot.seq()) } else { Some((slot.into_message()?, None)) }
    }

    /// The message of an entry of a shared subscription's queue.
    pub(super) fn message_of_group(&mut self, id: &GroupId, seq: u64) -> Option<Arc<Message>> {
        let queue = &self.groups.get(id)?.queue;
        let slot = queue.entries.get(queue.find(seq)?)?;
        if !slot.is_stub() {
            return slot.message().cloned();
        }
        let (header, payload) = self.read_header(&QueueOwner::Group(id.clone()), seq)?;
        self.with_stored_payload(header, payload)
    }

    fn read_header(&mut self, owner: &QueueOwner, seq: u64) -> Option<(Arc<Message>, Option<PayloadId>)> {
        let read = self.read_ahead.read(self.disk.as_ref()?, owner, seq);
        let (entry, id) = read.map_err(|error| self.fail(error)).ok()?;
        if id.is_some_and(PayloadId::is_message) {
            return Some((self.with_stored_payload(entry.message?, id)?, None));
        }
        Some((entry.message?, id))
    }

    /// Completes the result of `header_of_taken`.
    pub(super) fn with_stored_payload(&mut self, header: Arc<Message>, id: Option<PayloadId>) -> Option<Arc<Message>> {
        let Some(id) = id else { return Some(header) };
        let unreadable = |error| ReadError(format!("message on {:?}: {error}", header.topic));
        let message = self.resolve(&header, id).map_err(|error| self.fail(unreadable(error))).ok()?;
        self.payloads.adopt(id, &message);
        Some(message)
    }

    pub(super) fn fail(&self, error: ReadError) {
        // The first error is kept.
        let _ = self.failure.set(error);
    }

    /// The stored value of a record whose content is not in memory.
    pub(super) fn stored_value(&self, key: &RecordKey) -> Option<Vec<u8>> {
        self.disk.as_ref()?.get(key).map_err(|error| self.fail(error)).ok()
    }

    pub(super) fn queue_of(&self, owner: &QueueOwner) -> Option<&Queue> {
        match owner {
            QueueOwner::Session(client) => self.sessions.get(client).map(|session| &session.queue),
            QueueOwner::Group(group) => self.groups.get(group).map(|group| &group.queue),
        }
    }
}
