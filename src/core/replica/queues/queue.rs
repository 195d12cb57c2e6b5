//! One replicated queue: push within limits, remove, and shield entries that may be in flight. The
//! callers report dropped messages.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use super::block::{ExpiryKey, Protected};
use super::cursor::{Cursor, DeliveryOptions, Link};
use super::entries::Entries;
use super::limits::Bounds;
use super::slot::{QueueEntry, Slot};
use super::tally::Tally;
use crate::mqtt::QoS;
use crate::replica::footprint::queue_bytes;

/// The default send window of a client, and the largest before cluster version 7. Entries are sent
/// in order, so in-flight entries are always within the window at the head of the queue.
pub const IN_FLIGHT_MAX: usize = 50;

/// Limit of entries of retained origin in one queue.
pub(crate) const RETAINED_ORIGIN_MAX: usize = 100_000;

/// A connected session has at most this many linked entries beyond its window, for reading ahead.
/// Changing it needs a new cluster version.
const LINKED_AHEAD_MAX: usize = 64;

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
    /// What a session has unread in backlogs follows these.
    pub entries: Entries,
    /// Entries of retained origin, which have their own limit. It includes unread ones.
    pub retained_count: u32,
    /// Of `entries`.
    pub(super) tally: Tally,
    pub(super) cursors: Box<[Cursor]>,
    /// The entries whose messages are in backlogs.
    pub(super) link_count: u32,
    pub(super) is_backlog: bool,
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

    /// The number of entries, with those that are unread in backlogs.
    #[inline]
    pub fn len(&self) -> usize {
        self.entries.len() + self.unread_len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes that count for `StoredLimits::queue_bytes_max`.
    pub fn bytes(&self) -> u64 {
        self.tally().bytes
    }

    #[inline]
    pub(crate) fn tally(&self) -> Tally {
        let mut tally = self.tally;
        self.cursors.iter().for_each(|it| tally += it.unread);
        tally
    }

    pub(crate) fn is_full(&self, head: &QueueHead, bounds: Bounds) -> bool {
        self.counted() >= (head.limit as usize).saturating_add(bounds.extra_entries)
    }

    /// The bytes that must leave before a message fits. It always fits an empty queue.
    fn bytes_to_free(&self, message_bytes: usize, bounds: Bounds) -> u64 {
        (self.bytes() + message_bytes as u64)
            .saturating_sub(bounds.bytes_max)
            .min(self.bytes())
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
            || (bytes_before < nearly_bytes && self.bytes() >= nearly_bytes)
    }

    /// How many more messages the queue accepts; `None` if it discards its oldest entry when full.
    pub(crate) fn free_capacity(&self, head: &QueueHead) -> Option<usize> {
        (!head.discard_oldest).then(|| (head.limit as usize).saturating_sub(self.counted()))
    }

    /// Entries that count for the limit.
    pub(crate) fn counted(&self) -> usize {
        self.len().saturating_sub(self.retained_count as usize)
    }

    /// Appends an entry that has its `seq` already.
    pub(crate) fn append(&mut self, entry: Slot) {
        self.retained_count += u32::from(entry.is_retained_origin());
        self.tally += Tally::of(&entry);
        self.link_count += u32::from(entry.link().is_some());
        if entry.expires_at_ms().is_some() && self.entries.expiry_count() == 0 {
            self.entries.protect(self.protected());
        }
        self.entries.push(entry);
        self.update_protection();
    }

    /// Takes an entry out.
    pub(crate) fn take(&mut self, seq: u64) -> Option<Slot> {
        let entry = self.entries.remove(seq)?;
        self.retained_count -= u32::from(entry.is_retained_origin());
        self.tally -= Tally::of(&entry);
        self.link_count -= u32::from(entry.link().is_some());
        self.update_protection();
        Some(entry)
    }

    /// Forgets the message of an entry: it waits for PUBCOMP and can't expire any more. Returns the
    /// entry as it was.
    pub(super) fn forget_message(&mut self, seq: u64) -> Option<Slot> {
        let former = self.entries.forget_message(seq)?;
        self.tally -= Tally::of(&former);
        self.link_count -= u32::from(former.link().is_some());
        Some(former)
    }

    /// The queue's part of `Footprint::queues`.
    pub(crate) fn footprint(&self) -> u64 {
        queue_bytes(
            self.entries.len(),
            self.entries.expiry_count(),
            self.cursors.len(),
        )
    }

    /// Up to `max` entries with `seq > after`.
    pub(crate) fn after(&self, after: u64, max: usize) -> impl Iterator<Item = Cow<'_, Slot>> {
        self.entries.starting_at(after.saturating_add(1)).take(max)
    }

    /// The highest `seq` that a connection with this send window may have been sent.
    pub(crate) fn last_possibly_sent(&self, window: usize) -> u64 {
        let last = self.entries.len().min(window);
        last.checked_sub(1)
            .and_then(|index| self.entries.get(index))
            .map_or(0, |slot| slot.seq())
    }

    /// Records how far messages were sent. A sent QoS 2 message does not expire.
    pub(crate) fn set_begun(&mut self, sent_seq: u64) {
        self.begun_seq = self.begun_seq.max(sent_seq);
        self.update_protection();
    }

    /// Shields the first `count` entries from expiry and discarding.
    pub(crate) fn shield(&mut self, count: usize) {
        debug_assert_eq!(
            self.reserved_seq, 0,
            "a session's queue has no prefetch window"
        );
        self.shielded = u32::try_from(count).unwrap_or(u32::MAX);
        self.update_protection();
    }

    /// Protects exactly the entries up to `through`, including future ones. Only for the queues of
    /// shared subscriptions and consumers, which do not use `shield`.
    pub(crate) fn reserve(&mut self, through: u64) {
        debug_assert_eq!(self.shielded, 0, "a shared queue has no shielded entries");
        self.reserved_seq = through;
        self.update_protection();
    }

    /// The entries up to this `seq` are shielded.
    fn shielded_seq(&self) -> u64 {
        let Some(last) = (self.shielded as usize).checked_sub(1) else {
            return 0;
        };
        self.entries.get(last).map_or(u64::MAX, |slot| slot.seq())
    }

    fn protected(&self) -> Protected {
        Protected {
            through_seq: self.shielded_seq().max(self.reserved_seq),
            begun_seq: self.begun_seq,
            expired: self.entries.expired_through(),
        }
    }

    #[inline]
    fn update_protection(&mut self) {
        if self.entries.expiry_count() > 0 {
            self.entries.protect(self.protected());
        }
    }

    pub(crate) fn keeps_expired(&self) -> bool {
        self.reserved_seq == ALL_ENTRIES
    }

    /// The sequence numbers of up to `max` entries after `after` that an operator may discard.
    pub fn discardable(&self, after: u64, max: usize) -> Vec<u64> {
        let slots = self.discardable_after(after).take(max);
        slots.map(|slot| slot.seq()).collect()
    }

    /// Those of `seqs` that an operator may discard.
    pub(crate) fn discardable_among(&self, seqs: &[u64]) -> Vec<u64> {
        let through_seq = self.protected().through_seq;
        let unprotected = seqs.iter().copied().filter(|seq| *seq > through_seq);
        unprotected
            .filter(|seq| (self.entries.by_seq(*seq)).is_some_and(|slot| !self.has_begun(&slot)))
            .collect()
    }

    /// An entry stays if it may be in flight, or if its QoS 2 exchange has begun.
    fn discardable_after(&self, after: u64) -> impl DoubleEndedIterator<Item = Cow<'_, Slot>> {
        let first = after.max(self.protected().through_seq).saturating_add(1);
        (self.entries.starting_at(first)).filter(|slot| !self.has_begun(slot))
    }

    /// Whether the client holds the Packet Identifier of a QoS 2 entry.
    fn has_begun(&self, slot: &Slot) -> bool {
        slot.qos() == QoS::ExactlyOnce && (slot.seq() <= self.begun_seq || !slot.has_message())
    }

    /// The entries that may be removed as excess.
    pub(crate) fn excess_slots(&self) -> impl DoubleEndedIterator<Item = Cow<'_, Slot>> {
        (self.discardable_after(0)).filter(|slot| !slot.is_retained_origin())
    }

    /// When the first entry that is not shielded expires, in shard time.
    #[inline]
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        self.entries.first_expiring().map(|(at_ms, _)| at_ms)
    }

    /// Takes out the entry that expires first.
    pub(crate) fn take_first_expiring(&mut self) -> Option<Slot> {
        let (_, seq) = self.entries.first_expiring()?;
        self.take(seq)
    }

    /// Takes out the oldest entries of one kind that are not in flight: at least one, and at least
    /// `bytes`. Takes none if there are too few. An entry after PUBREC is in flight by definition.
    fn discard_oldest(
        &mut self,
        sent_seq: u64,
        retained_origin: bool,
        mut bytes: u64,
    ) -> Vec<Slot> {
        let mut seqs = Vec::new();
        for entry in self
            .after(sent_seq.max(self.shielded_seq()), usize::MAX)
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
        seqs.into_iter().filter_map(|seq| self.take(seq)).collect()
    }
}

/// Backlogs, and a session's part in them.
impl Queue {
    pub(super) fn of_backlog(expired: ExpiryKey) -> Self {
        let mut queue = Self {
            is_backlog: true,
            ..Self::default()
        };
        queue.entries.protect(Protected {
            expired,
            ..Protected::default()
        });
        queue
    }

    pub(crate) fn cursors(&self) -> &[Cursor] {
        &self.cursors
    }

    /// What the cursors have unread.
    pub(crate) fn unread(&self) -> Tally {
        let mut tally = self.tally();
        tally -= self.tally;
        tally
    }

    /// The number of entries that are unread in backlogs. They have no `seq` yet.
    #[inline]
    pub fn unread_len(&self) -> usize {
        self.cursors.iter().map(|it| it.unread.messages()).sum()
    }

    /// The number of entries that no other session has.
    pub(crate) fn own_len(&self) -> usize {
        let own = (self.cursors.iter()).filter(|it| it.options == DeliveryOptions::OWN);
        self.entries.len() + own.map(|it| it.unread.messages()).sum::<usize>()
    }

    /// Returns the former cursors.
    pub(crate) fn set_cursors(&mut self, cursors: &[Cursor]) -> Box<[Cursor]> {
        self.retained_count -= self.unread().retained;
        let former = std::mem::replace(&mut self.cursors, cursors.into());
        self.retained_count += self.unread().retained;
        former
    }

    /// Counts a new entry of a backlog in which the session has an open cursor.
    pub(crate) fn add_unread(&mut self, backlog: u64, slot: &Slot) {
        let mut cursors = self.cursors.iter_mut();
        if let Some(cursor) = cursors.find(|it| it.backlog == backlog && it.is_open()) {
            let tally = cursor.tally_of(slot);
            cursor.unread += tally;
            self.retained_count += tally.retained;
        }
    }

    /// How many entries a connected session lacks for its window and for reading ahead.
    pub(crate) fn links_wanted(&self) -> usize {
        let window = self.shielded as usize;
        (window + window.min(LINKED_AHEAD_MAX)).saturating_sub(self.entries.len())
    }

    /// Whether a connected session has cursors that must give it entries, or have none left.
    #[inline]
    pub(crate) fn needs_filling(&self) -> bool {
        !self.cursors.is_empty()
            && self.shielded > 0
            && (self.links_wanted() > 0 || self.unread_len() == 0)
    }

    /// The linked entries by `seq`. They are near the head.
    pub(crate) fn links(&self) -> impl Iterator<Item = (u64, Link)> {
        let linked = (self.entries.iter()).filter_map(|slot| Some((slot.seq(), slot.link()?)));
        linked.take(self.link_count as usize)
    }
}
