//! Up to `BLOCK_LEN` adjacent entries of a queue. The first are packed, and the others are slots.

use std::borrow::Cow;
use std::collections::VecDeque;

use super::packed::Packed;
use super::slot::Slot;
use crate::mqtt::QoS;

/// A change in a block takes time in proportion to this, and the memory of its place in the queue
/// is shared by this many entries.
pub(super) const BLOCK_LEN: usize = 128;

/// The expiry in shard time and the `seq` of an entry. Entries expire in this order.
pub(crate) type ExpiryKey = (u64, u64);

/// The key of a block in which nothing may expire. No entry has this `seq`.
pub(super) const NEVER: ExpiryKey = (u64::MAX, u64::MAX);

/// The entries that the shard may not expire.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Protected {
    /// All entries up to this one.
    pub through_seq: u64,
    /// The entries with QoS 2 up to this one.
    pub begun_seq: u64,
    /// In a backlog, the entries up to this key have expired already.
    pub expired: ExpiryKey,
}

impl Protected {
    /// `None` unless the shard may expire the entry.
    #[inline]
    pub(super) fn key(self, slot: &Slot) -> Option<ExpiryKey> {
        self.key_of(slot.seq(), slot.qos(), slot.expires_at_ms())
    }

    #[inline]
    fn key_of(self, seq: u64, qos: QoS, expires_at_ms: Option<u64>) -> Option<ExpiryKey> {
        let is_protected =
            seq <= self.through_seq || (qos == QoS::ExactlyOnce && seq <= self.begun_seq);
        Some((expires_at_ms?, seq)).filter(|key| !is_protected && *key > self.expired)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Block {
    packed: Packed,
    pub slots: VecDeque<Slot>,
    /// The least of `expiry_keys`, or `NEVER`. `Entries` keeps it current.
    pub first_expiry: ExpiryKey,
}

impl Default for Block {
    fn default() -> Self {
        Self {
            packed: Packed::default(),
            slots: VecDeque::new(),
            first_expiry: NEVER,
        }
    }
}

impl Block {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.packed.len() + self.slots.len()
    }

    /// The entries from `seq` on.
    pub(super) fn starting_at(&self, seq: u64) -> impl DoubleEndedIterator<Item = Cow<'_, Slot>> {
        let first = self.slots.partition_point(|slot| slot.seq() < seq);
        let stubs = self.packed.iter().starting_at(seq);
        let slots = self.slots.range(first..).map(Cow::Borrowed);
        stubs.map(|stub| Cow::Owned(stub.into())).chain(slots)
    }

    pub(super) fn get(&self, index: usize) -> Option<Cow<'_, Slot>> {
        match index.checked_sub(self.packed.len()) {
            Some(index) => self.slots.get(index).map(Cow::Borrowed),
            None => Some(Cow::Owned(self.packed.iter().nth(index)?.into())),
        }
    }

    pub(super) fn by_seq(&self, seq: u64) -> Option<Cow<'_, Slot>> {
        if let Some(index) = self.find_slot(seq) {
            return self.slots.get(index).map(Cow::Borrowed);
        }
        let stub = self.packed.iter().find(|stub| stub.seq >= seq)?;
        (stub.seq == seq).then(|| Cow::Owned(stub.into()))
    }

    /// The index in `slots` of the entry with this `seq`.
    pub(super) fn find_slot(&self, seq: u64) -> Option<usize> {
        // Entries are nearly always removed in order, which leaves no gaps.
        let without_gaps = usize::try_from(seq.checked_sub(self.slots.front()?.seq())?).ok()?;
        if (self.slots.get(without_gaps)).is_some_and(|slot| slot.seq() == seq) {
            return Some(without_gaps);
        }
        self.slots.binary_search_by_key(&seq, Slot::seq).ok()
    }

    pub(super) fn count_through(&self, seq: u64) -> usize {
        match self.slots.partition_point(|slot| slot.seq() <= seq) {
            0 => self.packed.iter().take_while(|it| it.seq <= seq).count(),
            slots => self.packed.len() + slots,
        }
    }

    pub(super) fn remove(&mut self, seq: u64) -> Option<Slot> {
        let Some(index) = self.find_slot(seq) else {
            return self.packed.replace(seq, None).map(Slot::from);
        };
        let slot = self.slots.remove(index);
        self.shrink();
        slot
    }

    /// See `Slot::forget_message`. Returns the entry as it was.
    pub(super) fn forget_message(&mut self, seq: u64) -> Option<Slot> {
        if let Some(index) = self.find_slot(seq) {
            return Some(self.slots.get_mut(index)?.forget_message());
        }
        let mut slot = self.by_seq(seq)?.into_owned();
        let former = slot.forget_message();
        self.packed.replace(seq, Some(slot.stub()));
        Some(former)
    }

    /// Packs the slots before the first one that is unwritten or has its message in memory.
    pub(super) fn pack(&mut self) {
        let count = self.slots.iter().take_while(|it| it.can_pack()).count();
        if count > 0 {
            let stubs = self.slots.drain(..count).map(|slot| slot.stub());
            self.packed.extend(stubs);
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        if self.slots.len() * 4 < self.slots.capacity() {
            self.slots.shrink_to(self.slots.len() * 2);
        }
    }

    pub(super) fn can_join(&self, next: &Self) -> bool {
        self.slots.is_empty() && next.slots.is_empty() && self.len() + next.len() <= BLOCK_LEN
    }

    /// Appends a block that it `can_join`.
    pub(super) fn join(&mut self, next: &Self) {
        self.packed.extend(next.packed.iter());
        self.first_expiry = self.first_expiry.min(next.first_expiry);
    }

    /// The keys of the entries that may expire, in `seq` order.
    pub(super) fn expiry_keys(&self, protected: Protected) -> impl Iterator<Item = ExpiryKey> {
        let stubs = (self.packed.iter())
            .filter_map(move |stub| protected.key_of(stub.seq, stub.qos(), stub.expires_at_ms));
        stubs.chain(self.slots.iter().filter_map(move |it| protected.key(it)))
    }
}
