//! The state that all queues of a shard have in common, and the changes to a queue that update it.

use std::collections::BTreeSet;

use super::cursor::{DeliveryOptions, Link};
use super::limits::{Bounds, StoredLimits};
use super::on_disk::ReadAhead;
use super::queue::{Pushed, Queue, QueueHead};
use super::removed::RemovedQueues;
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
/// `Queues::largest` leaves out smaller queues.
const LARGE_BYTES: u64 = 64 * 1024;

/// The limits and counts of a shard's queues. A queue itself is part of its session or group.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    pub limits: Option<StoredLimits>,
    pub read_ahead: ReadAhead,
    /// The queue that last became nearly full.
    pub nearly_full: Option<QueueOwner>,
    pub tenants: TenantEntries,
    pub removed: RemovedQueues,
    /// The queues that the current command has left with `Queue::needs_filling`.
    pub to_fill: Vec<QueueOwner>,
    /// The links that it has ended.
    pub unlinked: Vec<Link>,
    entry_count: usize,
    footprint: u64,
    /// The large queues by `Size::class`: those that are not `Size::is_shared`, and those that are.
    large: [BTreeSet<(u64, QueueOwner)>; 2],
}

/// What a queue adds to the counts of `Queues`.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    entries: usize,
    footprint: u64,
    /// The four highest bits of the bytes of a large queue, which seldom change. Otherwise 0.
    class: u64,
    /// It is large, and most of its bytes are in one shared backlog.
    is_shared: bool,
    needs_filling: bool,
}

impl Size {
    #[inline]
    fn of(queue: &Queue) -> Self {
        // The entries of a backlog count for the sessions that have them unread.
        let bytes = u64::from(!queue.is_backlog) * queue.bytes();
        Self {
            entries: usize::from(!queue.is_backlog) * queue.len(),
            needs_filling: queue.needs_filling(),
            footprint: queue.footprint(),
            is_shared: bytes >= LARGE_BYTES
                && (queue.cursors().iter())
                    .any(|it| it.options != DeliveryOptions::OWN && it.unread.bytes > bytes / 2),
            class: if bytes < LARGE_BYTES {
                0
            } else {
                bytes & (u64::MAX << (bytes.ilog2() - 3))
            },
        }
    }
}

/// The new entries of a queue: those from the `seq` `first` on.
#[derive(Debug)]
pub(crate) struct NewEntries {
    pub owner: QueueOwner,
    pub first: u64,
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

    /// The owners of the `max` largest queues that are mostly a shared backlog, and of the `max`
    /// largest others. The order is exact to an eighth.
    pub(crate) fn largest(&self, max: usize) -> impl Iterator<Item = &QueueOwner> {
        let largest = (self.large.iter()).flat_map(move |it| it.iter().rev().take(max));
        largest.map(|(_, owner)| owner)
    }

    /// Adds or removes entries, and updates the counts.
    pub(crate) fn change<R>(
        &mut self,
        queue: &mut Queue,
        owner: impl Fn() -> QueueOwner,
        change: impl FnOnce(&mut Queue) -> R,
    ) -> R {
        let before = Size::of(queue);
        let result = change(queue);
        self.resize(owner, before, Size::of(queue));
        result
    }

    #[inline]
    fn resize(&mut self, owner: impl Fn() -> QueueOwner, before: Size, after: Size) {
        self.entry_count = self.entry_count + after.entries - before.entries;
        self.footprint = self.footprint + after.footprint - before.footprint;
        if after.needs_filling && !before.needs_filling {
            self.to_fill.push(owner());
        }
        if (before.class, before.is_shared) != (after.class, after.is_shared) {
            self.large[usize::from(before.is_shared)].remove(&(before.class, owner()));
            if after.class > 0 {
                self.large[usize::from(after.is_shared)].insert((after.class, owner()));
            }
        }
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
        let pushed = self.change(queue, &owner, |queue| queue.push(head, entry, bounds));
        if pushed != Pushed::Refused {
            due.change(before_ms, queue.next_expiry_ms(), || DueKey::Queue(owner()));
            if !bounds.is_lifted && queue.became_nearly_full(head, bytes_before, bounds) {
                self.nearly_full = Some(owner());
            }
        }
        pushed
    }

    /// Counts a new entry whose message has this size.
    pub(crate) fn count_entry(bytes: u64, dirty: &mut DirtyRecords, payloads: &mut PayloadStore) {
        payloads.entry_added(bytes);
        dirty.entry_created();
    }

    /// Deletes the record of an entry that has left its queue, and releases its message.
    pub(crate) fn forget_entry(
        &mut self,
        owner: &QueueOwner,
        slot: &Slot,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) {
        self.release(slot, payloads);
        dirty.entry_gone(owner, slot.seq(), slot.is_written());
    }

    /// Ends an entry's need for its message.
    fn release(&mut self, slot: &Slot, payloads: &mut PayloadStore) {
        payloads.release(slot.stored());
        self.tenants.release(slot);
        self.unlinked.extend(slot.link());
    }

    /// Forgets a queue whose owner was removed. With `end_seq`, its written entries are left to
    /// `delete_removed`.
    pub(crate) fn forget_queue(
        &mut self,
        (mut queue, end_seq): (Queue, Option<u64>),
        owner: &QueueOwner,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) {
        due.change(queue.next_expiry_ms(), None, || {
            DueKey::Queue(owner.clone())
        });
        self.resize(|| owner.clone(), Size::of(&queue), Size::default());
        self.read_ahead.forget(owner);
        let Some(end_seq) = end_seq else {
            for slot in queue.entries.iter() {
                self.forget_entry(owner, &slot, dirty, payloads);
            }
            return;
        };
        // A link must end on all replicas at once.
        let mut seqs: Vec<u64> = queue.links().map(|(seq, _)| seq).collect();
        let entries = &mut queue.entries;
        let unwritten = entries.starting_at(entries.first_unwritten());
        seqs.extend(unwritten.map(|slot| slot.seq()));
        for slot in seqs.into_iter().filter_map(|seq| entries.remove(seq)) {
            self.forget_entry(owner, &slot, dirty, payloads);
        }
        self.removed.add(owner.clone(), end_seq, queue.entries);
        dirty.mark(RecordKey::Removed(owner.clone()));
    }

    /// See `Command::DeleteRemoved`.
    pub(crate) fn delete_removed(
        &mut self,
        owner: &QueueOwner,
        through: u64,
        dirty: &mut DirtyRecords,
        payloads: &mut PayloadStore,
    ) {
        while let Some(slot) = self.removed.pop(owner, through, dirty) {
            self.forget_entry(owner, &slot, dirty, payloads);
        }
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
        let before = Size::of(queue);
        let mut lost = Vec::new();
        for (seq, step) in steps {
            let loss = match step {
                QueueStep::Received => {
                    if let Some(former) = queue.forget_message(*seq) {
                        self.release(&former, payloads);
                        if former.is_written() {
                            dirty.mark(RecordKey::Entry(owner.clone(), *seq));
                        }
                    }
                    continue;
                }
                QueueStep::Completed => None,
                QueueStep::Expired => Some(Loss::Expired),
                QueueStep::Dropped(reason) => Some(Loss::Dropped(*reason)),
            };
            let Some(entry) = queue.take(*seq) else {
                continue;
            };
            self.forget_entry(owner, &entry, dirty, payloads);
            if let Some(loss) = loss {
                lost.push((entry, loss));
            }
        }
        self.resize(|| owner.clone(), before, Size::of(queue));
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
        self.large.iter_mut().for_each(BTreeSet::clear);
        for (owner, queue) in queues {
            self.resize(|| owner.clone(), Size::default(), Size::of(queue));
            due.change(None, queue.next_expiry_ms(), || DueKey::Queue(owner));
        }
    }
}
