//! The state that all queues of a shard have in common, and the changes to a queue that update it.

use super::limits::{Bounds, StoredLimits};
use super::on_disk::ReadAhead;
use super::queue::{Pushed, Queue, QueueHead};
use super::slot::{QueueEntry, QueueStep, Slot};
use super::tenants::TenantEntries;
use crate::mqtt::{Message, QoS};
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::payloads::PayloadStore;
use crate::replica::records::{DirtyRecords, QueueOwner, RecordKey};
use crate::signal::DropReason;

/// With `reject`, QoS 2 messages from an outbox may exceed a queue's limits by this much, because
/// their publishers have already been acknowledged.
const ACKNOWLEDGED_ENTRIES: usize = 65_535;
const ACKNOWLEDGED_BYTES: u64 = 64 * 1024 * 1024;

/// The limits and counts of a shard's queues. A queue itself is part of its session or group.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    pub limits: Option<StoredLimits>,
    pub read_ahead: ReadAhead,
    /// The queue that last became nearly full.
    pub nearly_full: Option<QueueOwner>,
    pub tenants: TenantEntries,
    entry_count: usize,
    footprint: u64,
}

/// The new entries of a queue: those from `first` to its end. The index is valid until the next
/// `apply`.
#[derive(Debug)]
pub(crate) struct NewEntries {
    pub owner: QueueOwner,
    pub first: usize,
}

/// Why a delivery step removed an entry that was not delivered.
#[derive(Debug)]
pub(crate) enum Loss {
    Expired,
    Dropped(DropReason),
}

impl Queues {
    pub(crate) fn entry_count(&self) -> usize {
        self.entry_count
    }

    /// The sum of `Queue::footprint`.
    pub(crate) fn footprint(&self) -> u64 {
        self.footprint
    }

    /// Adds or removes entries, and updates the footprint.
    pub(crate) fn change<R>(
        &mut self,
        queue: &mut Queue,
        change: impl FnOnce(&mut Queue) -> R,
    ) -> R {
        let before = queue.footprint();
        let result = change(queue);
        self.changed(queue, before);
        result
    }

    fn changed(&mut self, queue: &mut Queue, footprint_before: u64) {
        queue.shrink();
        self.footprint = self.footprint + queue.footprint() - footprint_before;
    }

    pub(crate) fn set_limits(&mut self, limits: StoredLimits, dirty: &mut DirtyRecords) {
        self.limits = Some(limits);
        dirty.mark(RecordKey::Limits);
    }

    pub(crate) fn rejects(&self) -> bool {
        self.limits.is_some_and(|limits| limits.reject)
    }

    pub(crate) fn bounds(&self) -> Bounds {
        let of = |limits: StoredLimits| Bounds {
            bytes_max: limits.queue_bytes_max,
            extra_entries: 0,
            may_discard: !limits.reject,
            kept_seq: 0,
            arrival: None,
            is_lifted: false,
        };
        self.limits.map_or(Bounds::NONE, of)
    }

    /// The bounds for a message that comes from an outbox.
    pub(crate) fn bounds_after_outbox(&self, message: &Message) -> Bounds {
        let bounds = self.bounds();
        if !self.rejects() || message.qos != QoS::ExactlyOnce || message.publisher().is_none() {
            return bounds;
        }
        Bounds {
            bytes_max: bounds.bytes_max.saturating_add(ACKNOWLEDGED_BYTES),
            extra_entries: ACKNOWLEDGED_ENTRIES,
            ..bounds
        }
    }

    /// Pushes an entry and updates the queue's deadline. The caller counts an accepted entry with
    /// `count_entry`.
    pub(crate) fn push(
        &mut self,
        (queue, head): (&mut Queue, &mut QueueHead),
        entry: QueueEntry,
        bounds: Bounds,
        owner: impl Fn() -> QueueOwner,
        due: &mut DueTimes,
    ) -> Pushed {
        let before_ms = queue.next_expiry_ms();
        let bytes_before = queue.bytes();
        let pushed = self.change(queue, |queue| queue.push(head, entry, bounds));
        if pushed != Pushed::Refused {
            due.change(before_ms, queue.next_expiry_ms(), || DueKey::Queue(owner()));
            if !bounds.is_lifted && queue.became_nearly_full(head, bytes_before, bounds) {
                self.nearly_full = Some(owner());
            }
        }
        pushed
    }

    /// Counts a new entry whose message has this size.
    pub(crate) fn count_entry(
        &mut self,
        bytes: u64,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) {
        self.entry_count += 1;
        payloads.entry_added(bytes);
        dirty.entry_created();
    }

    /// Deletes the record of an entry that has left its queue, and stops counting it.
    pub(crate) fn forget_entry(
        &mut self,
        owner: &QueueOwner,
        slot: &Slot,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) {
        payloads.release(slot.stored());
        self.tenants.release(owner, slot);
        self.uncount(owner, slot, dirty);
    }

    /// Forgets the deadline and all entries of a queue whose owner was removed.
    pub(crate) fn forget_queue(
        &mut self,
        queue: &Queue,
        owner: &QueueOwner,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) {
        due.change(queue.next_expiry_ms(), None, || {
            DueKey::Queue(owner.clone())
        });
        queue
            .entries
            .iter()
            .for_each(|slot| self.forget_entry(owner, slot, dirty, payloads));
        self.footprint -= queue.footprint();
        self.read_ahead.forget(owner);
    }

    /// Applies delivery steps to a queue, skipping unknown sequence numbers. Returns the entries
    /// that the steps dropped or expired.
    pub(crate) fn apply_steps(
        &mut self,
        queue: &mut Queue,
        owner: &QueueOwner,
        steps: &[(u64, QueueStep)],
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) -> Vec<(Slot, Loss)> {
        let before_ms = queue.next_expiry_ms();
        let footprint_before = queue.footprint();
        let mut lost = Vec::new();
        for (seq, step) in steps {
            let Some(index) = queue.find(*seq) else {
                continue;
            };
            let Some(slot) = queue.entries.get(index) else {
                continue;
            };
            // Every step ends the entry's need for its message.
            payloads.release(slot.stored());
            self.tenants.release(owner, slot);
            let loss = match step {
                QueueStep::Received => {
                    if slot.is_written() {
                        dirty.mark(RecordKey::Entry(owner.clone(), *seq));
                    }
                    queue.forget_message(index);
                    continue;
                }
                QueueStep::Completed => None,
                QueueStep::Expired => Some(Loss::Expired),
                QueueStep::Dropped(reason) => Some(Loss::Dropped(*reason)),
            };
            let Some(entry) = queue.take(index) else {
                continue;
            };
            self.uncount(owner, &entry, dirty);
            if let Some(loss) = loss {
                lost.push((entry, loss));
            }
        }
        self.changed(queue, footprint_before);
        due.change(before_ms, queue.next_expiry_ms(), || {
            DueKey::Queue(owner.clone())
        });
        lost
    }

    /// Rebuilds the count and the deadlines, which the caller has cleared, from all queues of the
    /// shard.
    pub(crate) fn finish_load<'a>(
        &mut self,
        queues: impl Iterator<Item = (QueueOwner, &'a Queue)>,
        due: &mut DueTimes,
    ) {
        self.entry_count = 0;
        self.footprint = 0;
        self.tenants = TenantEntries::default();
        for (owner, queue) in queues {
            self.tenants.load(&owner, queue);
            due.change(None, queue.next_expiry_ms(), || DueKey::Queue(owner));
            self.entry_count += queue.entries.len();
            self.footprint += queue.footprint();
        }
    }

    fn uncount(&mut self, owner: &QueueOwner, slot: &Slot, dirty: &mut DirtyRecords) {
        self.entry_count -= 1;
        dirty.entry_gone(owner, slot.seq(), slot.is_written());
    }
}
