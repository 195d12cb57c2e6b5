//! Reads evicted messages for `apply`, and keeps the first read error (see `queues::on_disk`).

use std::sync::Arc;

use super::State;
use crate::mqtt::{GroupId, Message};
use crate::replica::format::damaged::awaited;
use crate::replica::ids::ShardId;
use crate::replica::message::{marked_without_content, unreadable_message};
use crate::replica::payloads::DiskReader;
use crate::replica::queues::Slot;
use crate::replica::records::{
    PayloadId, QueueOwner, ReadError, RecordKey, StoredRecords, missing,
};

impl State {
    /// Creates a state backed by a disk. Written messages leave memory, except for up to
    /// `resident_bytes_max` bytes.
    pub fn with_disk(
        shard: ShardId,
        records: Arc<dyn StoredRecords>,
        resident_bytes_max: usize,
    ) -> Self {
        let mut state = Self::new(shard);
        state.disk = Some(DiskReader::new(
            records,
            state.payloads.loaded(),
            resident_bytes_max,
        ));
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
        self.disk.as_ref().map_or(0, |disk| {
            disk.fetched.used() + disk.fetched_by_connections.used()
        })
    }

    /// Whether dispatchers and connectors hold half of their budget for fetched payloads.
    pub fn is_fetch_budget_short(&self) -> bool {
        self.disk
            .as_ref()
            .is_some_and(|disk| disk.fetched.is_half_spent())
    }

    /// The topics of the retained messages, outbox events and uploads that `load` left out, because
    /// their only copy is damaged.
    pub fn take_lost_at_load(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lost_at_load)
    }

    /// The message of an entry that was taken out of its queue, for a report. If it is damaged
    /// here, the report is incomplete on this replica. Nothing in `apply` depends on the content of
    /// a report.
    pub(crate) fn message_of_taken(
        &mut self,
        owner: &QueueOwner,
        slot: Slot,
    ) -> Option<Arc<Message>> {
        let (header, payload) = self.header_of_taken(owner, slot)?;
        self.with_stored_payload(header, payload)
    }

    /// Like `message_of_taken`, but a stored payload is not read. Its id is returned instead.
    pub(crate) fn header_of_taken(
        &mut self,
        owner: &QueueOwner,
        slot: Slot,
    ) -> Option<(Arc<Message>, Option<PayloadId>)> {
        if let Some(link) = slot.link() {
            let source = self.sessions.backlogs.source(link)?.into_owned();
            return self.header_of_taken(&QueueOwner::Backlog(link.backlog), source);
        }
        if !slot.is_stub() {
            return Some((slot.into_message()?, None));
        }
        if let Some((entry, id)) = slot.reference() {
            return Some((entry.message.clone()?, Some(*id)));
        }
        match self.read_header(owner, slot.seq()) {
            Err(error) if error.is_damaged() => Some((
                self.damaged_to_report(unreadable_message(slot.qos(), self.head.last_at_ms)),
                None,
            )),
            read => read.map_err(|error| self.fail(error)).ok(),
        }
    }

    /// Completes the result of `header_of_taken`.
    pub(crate) fn with_stored_payload(
        &mut self,
        header: Arc<Message>,
        id: Option<PayloadId>,
    ) -> Option<Arc<Message>> {
        match self.read_payload(&header, id) {
            Err(error) if error.is_damaged() => {
                Some(self.damaged_to_report(marked_without_content(&header)))
            }
            read => read.map_err(|error| self.fail(error)).ok(),
        }
    }

    /// What is readable of a damaged message, for a report. The report waits for the rest if a peer
    /// can supply it.
    pub(crate) fn damaged_to_report(&self, readable: Arc<Message>) -> Arc<Message> {
        let can_ask_peers = self
            .disk
            .as_ref()
            .is_some_and(|disk| disk.records().has_repair() && !disk.records().is_only_copy());
        if can_ask_peers {
            awaited(readable)
        } else {
            readable
        }
    }

    /// The message of an entry that moves to another queue, which needs all of it. If it is
    /// damaged, the event of the move is incomplete on this replica.
    pub(crate) fn message_to_move(
        &mut self,
        owner: &QueueOwner,
        slot: &Slot,
    ) -> Option<Arc<Message>> {
        if !slot.is_stub() {
            return slot.message().cloned();
        }
        match self
            .read_header(owner, slot.seq())
            .and_then(|(header, id)| self.read_payload(&header, id))
        {
            Err(error)
                if error.is_damaged()
                    && self
                        .disk
                        .as_ref()
                        .is_some_and(|disk| disk.records().has_repair()) =>
            {
                Some(awaited(unreadable_message(
                    slot.qos(),
                    self.head.last_at_ms,
                )))
            }
            read => read.map_err(|error| self.fail(error)).ok(),
        }
    }

    /// Like `message_to_move`, for an entry that is still in a shared subscription's queue.
    pub(crate) fn message_of_group(&mut self, id: &GroupId, seq: u64) -> Option<Arc<Message>> {
        let queue = &self.groups.get(id)?.queue;
        let slot = queue.entries.by_seq(seq)?.into_owned();
        if !slot.is_stub() {
            return slot.into_message();
        }
        self.message_to_move(&QueueOwner::Group(id.clone()), &slot)
    }

    /// Whether a read failed on a damaged message that has no other copy.
    pub(super) fn is_lost(&self, error: &ReadError) -> bool {
        error.is_damaged()
            && self
                .disk
                .as_ref()
                .is_some_and(|disk| disk.records().is_only_copy())
    }

    fn read_header(
        &mut self,
        owner: &QueueOwner,
        seq: u64,
    ) -> Result<(Arc<Message>, Option<PayloadId>), ReadError> {
        let absent = || missing(&owner.entry_key(seq));
        let (entry, id) =
            self.queues
                .read_ahead
                .read(self.disk.as_ref().ok_or_else(absent)?, owner, seq)?;
        let header = entry.message.ok_or_else(absent)?;
        if id.is_some_and(PayloadId::is_message) {
            Ok((self.read_payload(&header, id)?, None))
        } else {
            Ok((header, id))
        }
    }

    fn read_payload(
        &mut self,
        header: &Arc<Message>,
        id: Option<PayloadId>,
    ) -> Result<Arc<Message>, ReadError> {
        let Some(id) = id else {
            return Ok(Arc::clone(header));
        };
        let resolved = self.payloads.resolve(header, id, self.disk.as_ref());
        let message = resolved.map_err(|error| error.about(&header.topic))?;
        self.payloads.adopt(id, &message);
        Ok(message)
    }

    pub(crate) fn fail(&self, error: ReadError) {
        // The first error is kept.
        let _ = self.failure.set(error);
    }

    /// The stored value of a record whose content is not in memory.
    pub(crate) fn stored_value(&self, key: &RecordKey) -> Option<Vec<u8>> {
        self.disk
            .as_ref()?
            .get(key)
            .map_err(|error| self.fail(error))
            .ok()
    }
}
