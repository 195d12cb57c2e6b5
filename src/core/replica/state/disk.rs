//! Reads evicted messages for `apply`, and keeps the first read error (see `queues::on_disk`).

use std::sync::Arc;

use super::State;
use crate::mqtt::{GroupId, Message};
use crate::replica::ids::ShardId;
use crate::replica::payloads::DiskReader;
use crate::replica::queues::Slot;
use crate::replica::records::{PayloadId, QueueOwner, ReadError, RecordKey, StoredRecords};

impl State {
    /// Creates a state backed by a disk. Written messages leave memory, except for up to
    /// `resident_bytes_max` bytes.
    pub fn with_disk(shard: ShardId, records: Arc<dyn StoredRecords>, resident_bytes_max: usize) -> Self {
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

    /// The message of an entry that was taken out of its queue.
    pub(crate) fn message_of_taken(&mut self, owner: &QueueOwner, slot: Slot) -> Option<Arc<Message>> {
        let (header, payload) = self.header_of_taken(owner, slot)?;
        self.with_stored_payload(header, payload)
    }

    /// Like `message_of_taken`, but a stored payload is not read. Its id is returned instead.
    pub(crate) fn header_of_taken(&mut self, owner: &QueueOwner, slot: Slot) -> Option<(Arc<Message>, Option<PayloadId>)> {
        if slot.is_stub() { self.read_header(owner, slot.seq()) } else { Some((slot.into_message()?, None)) }
    }

    /// The message of an entry of a shared subscription's queue.
    pub(crate) fn message_of_group(&mut self, id: &GroupId, seq: u64) -> Option<Arc<Message>> {
        let queue = &self.groups.get(id)?.queue;
        let slot = queue.entries.get(queue.find(seq)?)?;
        if !slot.is_stub() {
            return slot.message().cloned();
        }
        let (header, payload) = self.read_header(&QueueOwner::Group(id.clone()), seq)?;
        self.with_stored_payload(header, payload)
    }

    fn read_header(&mut self, owner: &QueueOwner, seq: u64) -> Option<(Arc<Message>, Option<PayloadId>)> {
        let read = self.queues.read_ahead.read(self.disk.as_ref()?, owner, seq);
        let (entry, id) = read.map_err(|error| self.fail(error)).ok()?;
        if id.is_some_and(PayloadId::is_message) {
            return Some((self.with_stored_payload(entry.message?, id)?, None));
        }
        Some((entry.message?, id))
    }

    /// Completes the result of `header_of_taken`.
    pub(crate) fn with_stored_payload(&mut self, header: Arc<Message>, id: Option<PayloadId>) -> Option<Arc<Message>> {
        let Some(id) = id else { return Some(header) };
        let unreadable = |error| ReadError(format!("message on {:?}: {error}", header.topic));
        let message =
            self.payloads.resolve(&header, id, self.disk.as_ref()).map_err(|error| self.fail(unreadable(error))).ok()?;
        self.payloads.adopt(id, &message);
        Some(message)
    }

    pub(crate) fn fail(&self, error: ReadError) {
        // The first error is kept.
        let _ = self.failure.set(error);
    }

    /// The stored value of a record whose content is not in memory.
    pub(crate) fn stored_value(&self, key: &RecordKey) -> Option<Vec<u8>> {
        self.disk.as_ref()?.get(key).map_err(|error| self.fail(error)).ok()
    }
}
