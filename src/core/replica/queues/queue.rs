//! One replicated queue: push within limits, remove, and shield entries that may be in flight. The
//! callers report dropped messages.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use super::limits::Bounds;
use super::slot::{QueueEntry, Slot};
use crate::lazy_box::LazyBox;
use crate::mqtt::QoS;
use crate::replica::footprint::{
    ENTRY_BYTES, EXPIRING_ENTRY_BYTES, EXPIRING_QUEUE_BYTES, QUEUE_BYTES,
};

/// The default send window of a client, and the largest before cluster version 7. Entries are sent
/// in order, so in-flight entries are always within the window at the head of the queue.
pub const IN_FLIGHT_MAX: usize = 50;

/// Limit of entries of retained origin in one queue.
pub(crate) const RETAINED_ORIGIN_MAX: usize = 100_000;

/// The `reserved_seq` of a queue that keeps expired messages.
pub(crate) const ALL_ENTRIES: u64 = u64::MAX;

/// The part of a queue that is stored with its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueHead {
    /// `seq` of the next entry. A session's first is 1.
    pub next_seq: u64,
    /// For a session, the highest `seq` known to have been sent; entries up to it are resent with
    /// DUP. For a shared subscription, the end of the prefetch window (`Command::LendShared`).
    pub sent_seq: u64,
    /// Limit on entries, including those in flight and excluding those of retained origin.
    pub limit: u32,
    pub discard_oldest: bool,
}

impl QueueHead {
    /// The head of a queue that never had an entry.
    pub(crate) fn new(limit: u32, discard_oldest: bool) -> Self {
        Self {
            next_seq: 1,
            sent_seq: 0,
            limit,
            discard_oldest,
        }
    }
}

impl Default for QueueHead {
    fn default() -> Self {
        Self::new(0, false)
    }
}

/// A queue's entries in `seq` order, with gaps where the middle was acknowledged.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Queue {
    /// A slot holds its message, or only metadata if the message is on disk (see `on_disk`).
    pub entries: VecDeque<Slot>,
    /// Entries of retained origin, which have their own limit.
    pub retained_count: u32,
    /// See `Queue::bytes`.
    pub(crate) bytes: u64,
    /// (expiry, `seq`) of the entries the shard may expire: those that have an expiry and are not
    /// shielded.
    pub(crate) expiring: LazyBox<BTreeSet<(u64, u64)>>,
    /// The entries that have an expiry, shielded or not.
    pub(crate) expiry_count: u32,
    /// This many entries at the head may be in flight, so the shard does not expire or discard
    /// them.
    pub(crate) shielded: u32,
    /// The end of a shared queue's prefetch window. Entries up to it are protected like shielded
    /// ones.
    pub(crate) reserved_seq: u64,
    /// Copy of `QueueHead::sent_seq` for expiry: a QoS 2 message that was sent is resent even if it
    /// has expired [MQTT-4.3.3-7].
    pub(crate) begun_seq: u64,
    pub(crate) id: QueueId,
}

/// Distinguishes a queue from its owner's earlier queues, which used the same sequence numbers. It
/// is local to the process and not part of the replicated state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueId(u64);

static QUEUES_MADE: AtomicU64 = AtomicU64::new(0);

impl QueueId {
    pub(crate) fn number(self) -> u64 {
        self.0
    }
}

impl Default for QueueId {
    fn default() -> Self {
        Self(QUEUES_MADE.fetch_add(1, Ordering::Relaxed))
    }
}

impl PartialEq for QueueId {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The result of pushing an entry.
#[derive(Debug, PartialEq)]
pub(crate) enum Pushed {
    Queued,
    /// Queued, after discarding the oldest discardable entries.
    QueuedInstead {
        discarded: Vec<Slot>,
    },
    Refused,
}

impl Queue {
    /// Assigns the entry its `seq` and appends it, subject to the limits. Entries of retained
    /// origin have a separate limit.
    pub(crate) fn push(
        &mut self,
        head: &mut QueueHead,
        mut entry: QueueEntry,
        bounds: Bounds,
    ) -> Pushed {
        let (is_full, bytes_to_free) = if entry.retained_origin {
            (self.retained_count as usize >= RETAINED_ORIGIN_MAX, 0)
        } else {
            (
                self.is_full(head, bounds),
                self.bytes_to_free(entry.size_bytes(), bounds),
            )
        };
        let mut discarded = Vec::new();
        if is_full || bytes_to_free > 0 {
            if head.discard_oldest && bounds.may_discard {
                discarded = self.discard_oldest(
                    head.sent_seq.max(bounds.kept_seq),
                    entry.retained_origin,
                    bytes_to_free,
                );
            }
            if discarded.is_empty() {
                return Pushed::Refused;
            }
        }
        entry.seq = head.next_seq;
        head.next_seq += 1;
        self.append(Slot::new(entry));
        if discarded.is_empty() {
            Pushed::Queued
        } else {
            Pushed::QueuedInstead { discarded }
        }
    }

    /// The bytes that count for `StoredLimits::queue_bytes_max`.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn is_full(&self, head: &QueueHead, bounds: Bounds) -> bool {
        self.counted() >= (head.limit as usize).saturating_add(bounds.extra_entries)
    }

    /// The bytes that must leave before a message fits. It always fits an empty queue.
    fn bytes_to_free(&self, message_bytes: usize, bounds: Bounds) -> u64 {
        (self.bytes + message_bytes as u64)
            .saturating_sub(bounds.bytes_max)
            .min(self.bytes)
    }

    pub(crate) fn lacks_bytes(&self, bytes: usize, bounds: Bounds) -> bool {
        self.bytes_to_free(bytes, bounds) > 0
    }

    pub(crate) fn is_full_for(&self, head: &QueueHead, bytes: usize, bounds: Bounds) -> bool {
        self.is_full(head, bounds) || self.lacks_bytes(bytes, bounds)
    }

    /// Whether the queue has reached four fifths of its limit.
    pub fn is_nearly_full(&self, head: &QueueHead) -> bool {
        self.counted() * 5 >= head.limit as usize * 4 && head.limit > 0
    }

    /// Whether the last push made the queue nearly full.
    pub(super) fn became_nearly_full(
        &self,
        head: &QueueHead,
        bytes_before: u64,
        bounds: Bounds,
    ) -> bool {
        let nearly_bytes = bounds.bytes_max / 5 * 4;
        (self.is_nearly_full(head) && (self.counted() - 1) * 5 < head.limit as usize * 4)
            || (bytes_before < nearly_bytes && self.bytes >= nearly_bytes)
    }

    /// How many more messages the queue accepts; `None` if it discards its oldest entry when full.
    pub(crate) fn free_capacity(&self, head: &QueueHead) -> Option<usize> {
        (!head.discard_oldest).then(|| (head.limit as usize).saturating_sub(self.counted()))
    }

    /// Entries that count for the limit.
    pub(crate) fn counted(&self) -> usize {
        self.entries
            .len()
            .saturating_sub(self.retained_count as usize)
    }

    /// Appends an entry that has its `seq` already.
    pub(crate) fn append(&mut self, entry: Slot) {
        self.retained_count += u32::from(entry.is_retained_origin());
        self.bytes += counted_bytes(&entry);
        self.expiry_count += u32::from(entry.expires_at_ms().is_some());
        if self.entries.len() >= self.shielded() && entry.seq() > self.reserved_seq {
            self.watch(&entry);
        }
        let len = self.entries.len();
        if len == self.entries.capacity() && len >= 16 {
            // The capacity grows to 24, 32, 48, 64 and so on. With doubling, an entry would take up
            // to twice its size, and no fixed price would fit.
            self.entries.reserve_exact(1 << (len.ilog2() - 1));
        }
        self.entries.push_back(entry);
    }

    /// Takes an entry out.
    pub(crate) fn take(&mut self, index: usize) -> Option<Slot> {
        let entry = self.entries.remove(index)?;
        self.retained_count -= u32::from(entry.is_retained_origin());
        self.bytes -= counted_bytes(&entry);
        self.expiry_count -= u32::from(entry.expires_at_ms().is_some());
        debug_assert!(
            self.retained_count as usize <= self.entries.len(),
            "only queued entries are counted"
        );
        self.unwatch_entry(&entry);
        // The first unshielded entry has moved into the shielded range.
        let shielded = self.shielded();
        if index < shielded && !self.expiring.is_empty() && self.entries.len() >= shielded {
            self.unwatch(shielded - 1);
        }
        Some(entry)
    }

    /// Frees the spare memory of a queue that has shrunk. An empty one keeps none.
    pub(super) fn shrink(&mut self) {
        if self.entries.len() * 4 < self.entries.capacity() {
            self.entries.shrink_to(self.entries.len() * 2);
        }
        if self.expiry_count == 0 {
            self.expiring.clear();
        }
    }

    /// The queue's part of `Footprint::queues`.
    pub(crate) fn footprint(&self) -> u64 {
        let price = |count: u64, first, each| count.min(1) * first + count * each;
        price(self.entries.len() as u64, QUEUE_BYTES, ENTRY_BYTES)
            + price(
                self.expiry_count.into(),
                EXPIRING_QUEUE_BYTES,
                EXPIRING_ENTRY_BYTES,
            )
    }

    /// Forgets the message of an entry: it waits for PUBCOMP and can't expire any more.
    pub(super) fn forget_message(&mut self, index: usize) {
        self.unwatch(index);
        if let Some(entry) = self.entries.get_mut(index) {
            self.bytes -= counted_bytes(entry);
            self.expiry_count -= u32::from(entry.expires_at_ms().is_some());
            entry.forget_message();
        }
    }

    /// The index of the entry with this `seq`.
    pub(crate) fn find(&self, seq: u64) -> Option<usize> {
        // Entries are nearly always removed in order, which leaves no gaps.
        let without_gaps =
            usize::try_from(seq.checked_sub(self.entries.front()?.seq())?).unwrap_or(usize::MAX);
        if self
            .entries
            .get(without_gaps)
            .is_some_and(|entry| entry.seq() == seq)
        {
            return Some(without_gaps);
        }
        self.entries.binary_search_by_key(&seq, Slot::seq).ok()
    }

    /// The index from which all entries are unwritten. The entries before it are all written.
    pub(crate) fn first_unwritten(&self) -> usize {
        self.entries
            .iter()
            .rposition(Slot::is_written)
            .map_or(0, |last| last + 1)
    }

    /// Up to `max` entries with `seq > after`.
    pub(crate) fn after(&self, after: u64, max: usize) -> impl Iterator<Item = &Slot> {
        let start = self.find(after).map_or_else(
            || self.entries.partition_point(|entry| entry.seq() <= after),
            |at| at + 1,
        );
        self.entries.range(start..).take(max)
    }

    /// The highest `seq` that a connection with this send window may have been sent.
    pub(crate) fn last_possibly_sent(&self, window: usize) -> u64 {
        let last = self.entries.len().min(window);
        last.checked_sub(1)
            .and_then(|index| self.entries.get(index))
            .map_or(0, Slot::seq)
    }

    /// Records how far messages were sent. A sent QoS 2 message does not expire.
    pub(crate) fn set_begun(&mut self, sent_seq: u64) {
        if !self.expiring.is_empty() {
            let start = self
                .entries
                .partition_point(|entry| entry.seq() <= self.begun_seq);
            let sent = self
                .entries
                .range(start..)
                .take_while(|entry| entry.seq() <= sent_seq);
            for key in sent
                .filter(|entry| entry.qos() == QoS::ExactlyOnce)
                .filter_map(|entry| expiry_key(entry, self.begun_seq))
            {
                self.expiring.remove(&key);
            }
        }
        self.begun_seq = self.begun_seq.max(sent_seq);
    }

    fn shielded(&self) -> usize {
        self.shielded as usize
    }

    /// Shields the first `count` entries from expiry and discarding.
    pub(crate) fn shield(&mut self, count: usize) {
        debug_assert_eq!(
            self.reserved_seq, 0,
            "a session's queue has no prefetch window"
        );
        let before = self.shielded().min(self.entries.len());
        self.shielded = u32::try_from(count).unwrap_or(u32::MAX);
        let after = count.min(self.entries.len());
        for index in before..after {
            self.unwatch(index);
        }
        for index in after..before {
            if let Some(entry) = self.entries.get(index)
                && let Some(key) = expiry_key(entry, self.begun_seq)
            {
                self.expiring.insert(key);
            }
        }
    }

    /// Protects exactly the entries up to `through`, including future ones. Only for the queues of
    /// shared subscriptions and consumers, which do not use `shield`.
    pub(crate) fn reserve(&mut self, through: u64) {
        debug_assert_eq!(self.shielded, 0, "a shared queue has no shielded entries");
        let before = std::mem::replace(&mut self.reserved_seq, through);
        let end = |seq: u64| self.entries.partition_point(|entry| entry.seq() <= seq);
        for entry in self
            .entries
            .range(end(before.min(through))..end(before.max(through)))
        {
            let Some(key) = expiry_key(entry, self.begun_seq) else {
                continue;
            };
            if through > before {
                self.expiring.remove(&key);
            } else {
                self.expiring.insert(key);
            }
        }
    }

    pub(crate) fn keeps_expired(&self) -> bool {
        self.reserved_seq == ALL_ENTRIES
    }

    /// The sequence numbers of up to `max` entries after `after` that an operator may discard.
    pub fn discardable(&self, after: u64, max: usize) -> Vec<u64> {
        let start = self.entries.partition_point(|slot| slot.seq() <= after);
        let slots = self.entries.range(start..).zip(start..);
        slots
            .filter(|(_, index)| self.may_discard(*index))
            .map(|(slot, _)| slot.seq())
            .take(max)
            .collect()
    }

    /// An entry stays if it may be in flight, or if its QoS 2 exchange has begun, because the
    /// client then holds its Packet Identifier.
    pub(crate) fn may_discard(&self, index: usize) -> bool {
        self.entries.get(index).is_some_and(|slot| {
            let has_begun = slot.qos() == QoS::ExactlyOnce
                && (slot.seq() <= self.begun_seq || !slot.has_message());
            index >= self.shielded as usize && slot.seq() > self.reserved_seq && !has_begun
        })
    }

    /// The entries that may be removed as excess.
    pub(crate) fn excess_slots(&self) -> impl DoubleEndedIterator<Item = &Slot> {
        (self.entries.iter().enumerate())
            .filter(|(index, slot)| self.may_discard(*index) && !slot.is_retained_origin())
            .map(|(_, slot)| slot)
    }

    /// When the first entry that is not shielded expires, in shard time.
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        self.expiring.first().map(|(at_ms, _)| *at_ms)
    }

    /// Takes out the entry that expires first.
    pub(crate) fn take_first_expiring(&mut self) -> Option<Slot> {
        let (_, seq) = self.expiring.pop_first()?;
        let index = self.find(seq)?;
        self.take(index)
    }

    /// Takes out the oldest entries of one kind that are not in flight: at least one, and at least
    /// `bytes`. Takes none if there are too few. An entry after PUBREC is in flight by definition.
    fn discard_oldest(
        &mut self,
        sent_seq: u64,
        retained_origin: bool,
        mut bytes: u64,
    ) -> Vec<Slot> {
        let unsent = self
            .entries
            .partition_point(|entry| entry.seq() <= sent_seq);
        let start = unsent.max(self.shielded()).min(self.entries.len());
        let mut seqs = Vec::new();
        for entry in self
            .entries
            .range(start..)
            .filter(|e| e.is_retained_origin() == retained_origin && e.has_message())
        {
            seqs.push(entry.seq());
            bytes = bytes.saturating_sub(entry.bytes());
            if bytes == 0 {
                break;
            }
        }
        if bytes > 0 {
            return Vec::new();
        }
        seqs.into_iter()
            .filter_map(|seq| self.take(self.find(seq)?))
            .collect()
    }

    fn watch(&mut self, entry: &Slot) {
        if let Some(key) = expiry_key(entry, self.begun_seq) {
            self.expiring.insert(key);
        }
    }

    fn unwatch(&mut self, index: usize) {
        if let Some(key) = self
            .entries
            .get(index)
            .and_then(|entry| expiry_key(entry, self.begun_seq))
        {
            self.expiring.remove(&key);
        }
    }

    fn unwatch_entry(&mut self, entry: &Slot) {
        if let Some(key) = expiry_key(entry, self.begun_seq) {
            self.expiring.remove(&key);
        }
    }
}

fn counted_bytes(entry: &Slot) -> u64 {
    if entry.is_retained_origin() {
        0
    } else {
        entry.bytes()
    }
}

/// (expiry, `seq`) of an entry that can expire.
fn expiry_key(entry: &Slot, begun_seq: u64) -> Option<(u64, u64)> {
    if entry.qos() == QoS::ExactlyOnce && entry.seq() <= begun_seq {
        return None;
    }
    Some((entry.expires_at_ms()?, entry.seq()))
}
