//! Long queues whose owners were removed, and whose entries are deleted in steps; since cluster
//! version 12.
//!
//! Only the end of each is replicated. A successor numbers its entries from there, so both can have
//! records. Each replica keeps the entries that it has written, and deletes them as
//! `Command::DeleteRemoved` says.

use std::collections::{BTreeMap, VecDeque};

use super::entries::Entries;
use super::slot::Slot;
use crate::replica::records::{DirtyRecords, QueueOwner, Record, RecordKey, encode};

/// The entries that one step deletes. A queue with no more is deleted with its owner, so changing
/// this needs a new cluster version.
pub(crate) const STEP_ENTRIES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct RemovedQueues {
    by_owner: BTreeMap<QueueOwner, Removed>,
    entry_count: usize,
}

#[derive(Debug, Default)]
struct Removed {
    /// All entries of the owner below this `seq` belong to removed queues.
    end_seq: u64,
    /// Oldest first.
    queues: VecDeque<Entries>,
}

impl RemovedQueues {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_owner.is_empty()
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.entry_count
    }

    /// The lowest `seq` that a new queue of this owner may use, if it has a removed one.
    pub(crate) fn end_seq(&self, owner: &QueueOwner) -> Option<u64> {
        self.by_owner.get(owner).map(|removed| removed.end_seq)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = std::borrow::Cow<'_, Slot>> {
        let queues = self.by_owner.values().flat_map(|it| &it.queues);
        queues.flat_map(Entries::iter)
    }

    /// All `entries` must be written.
    pub(super) fn add(&mut self, owner: QueueOwner, end_seq: u64, entries: Entries) {
        self.entry_count += entries.len();
        let removed = self.by_owner.entry(owner).or_default();
        removed.end_seq = end_seq;
        removed.queues.push_back(entries);
    }

    /// The owner and the last `seq` of the next step.
    pub(crate) fn next_step(&self) -> Option<(&QueueOwner, u64)> {
        let (owner, removed) = self.by_owner.first_key_value()?;
        let mut slots = removed.queues.iter().flat_map(Entries::iter);
        let last = slots.nth(STEP_ENTRIES - 1).map(|slot| slot.seq());
        Some((owner, last.unwrap_or(removed.end_seq)))
    }

    /// Takes the next entry up to `through`. After the last one, it forgets the queue if that ends
    /// there.
    pub(super) fn pop(
        &mut self,
        owner: &QueueOwner,
        through: u64,
        dirty: &mut DirtyRecords,
    ) -> Option<Slot> {
        let removed = self.by_owner.get_mut(owner)?;
        while removed.queues.pop_front_if(|it| it.is_empty()).is_some() {}
        if let Some(entries) = removed.queues.front_mut() {
            let seq = entries.front()?.seq();
            self.entry_count -= usize::from(seq <= through);
            return (seq <= through).then(|| entries.remove(seq))?;
        }
        if through >= removed.end_seq {
            self.by_owner.remove(owner);
            dirty.mark(RecordKey::Removed(owner.clone()));
        }
        None
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.by_owner.iter().map(|(owner, removed)| {
            let key = RecordKey::Removed(owner.clone());
            (key.encode(), encode(&removed.end_seq))
        })
    }

    pub(crate) fn load(&mut self, owner: QueueOwner, end_seq: u64) {
        self.add(owner, end_seq, Entries::default());
    }

    /// Adds an entry below `end_seq`, in order.
    pub(crate) fn load_entry(&mut self, owner: &QueueOwner, slot: Slot) {
        if let Some(entries) = (self.by_owner.get_mut(owner)).and_then(|it| it.queues.back_mut()) {
            entries.push(slot);
            self.entry_count += 1;
        }
    }
}
