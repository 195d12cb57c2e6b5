//! Turns the dirty records into the changes of one write.

use super::dirty::Unwritten;
use super::record::retained_value;
use super::record_key::QueueOwner;
use super::state::State;

/// The new entries of a queue: those from `first` to its end. The index is valid until the next `apply`.
#[derive(Debug)]
pub(super) struct NewEntries {
    pub owner: QueueOwner,
    pub first: usize,
}

impl State {
    /// Returns the records changed since the last call, in key order; `None` means deleted.
    ///
    /// Write them in one atomic batch with the applied index, then call `written` if the state has
    /// a disk. Call this periodically even if nothing is stored, or the dirty keys accumulate.
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let with_start = |owner| Some(NewEntries { first: self.queue_of(&owner)?.first_unwritten(), owner });
        let queues: Vec<NewEntries> = self.dirty.queues().filter_map(with_start).collect();
        self.share_payloads(&queues);
        self.is_writing = self.disk.is_some();
        // Taken out, because `reference_of` hides the reference of a dirty record.
        let mut dirty = std::mem::take(&mut self.dirty);
        let mut changes = Vec::with_capacity(dirty.unwritten().records);
        for NewEntries { owner, first } in &queues {
            let head = owner.head_key();
            changes.push((head.encode(), self.value(&head)));
            let slots = self.queue_of(owner).into_iter().flat_map(|queue| queue.entries.range(*first..));
            changes.extend(slots.map(|slot| (owner.entry_key(slot.seq()), self.slot_value(owner, slot))));
        }
        for (key, change) in dirty.changes() {
            let value = match &change.retained {
                Some(message) => Some(retained_value(message, self.reference_of(key))),
                None => self.value(key),
            };
            changes.push((key.encode(), value));
        }
        dirty.clear();
        self.dirty = dirty;
        if self.disk.is_some() {
            self.just_written = queues;
        }
        changes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        // A record can be listed both by its key and through its queue. Both have its current value.
        changes.dedup_by(|(one, _), (other, _)| one == other);
        changes
    }

    /// How much differs from what was last written.
    pub fn unwritten(&self) -> Unwritten {
        self.dirty.unwritten()
    }
}
