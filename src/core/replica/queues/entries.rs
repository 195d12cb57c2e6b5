//! The index of a queue: its entries in `seq` order, in blocks.
//!
//! A change touches one block, so it costs the same anywhere in the queue. The borders of the blocks
//! and their packing are local to a replica, and no result depends on them.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::block::{BLOCK_LEN, Block, ExpiryKey, NEVER, Protected};
use super::slot::Slot;

/// A block with this few entries joins a neighbour, so that gaps do not keep memory.
const SPARSE_LEN: usize = BLOCK_LEN / 4;

/// The entries of a queue. A packed one is returned as a copy.
#[derive(Debug, Clone, Default)]
pub struct Entries {
    /// `None` while all entries are in `newest`, as in most queues.
    older: Option<Box<Older>>,
    newest: Block,
    len: usize,
    expiry_count: usize,
    /// It may be outdated while no entry has an expiry.
    protected: Protected,
}

#[derive(Debug, Clone, Default)]
struct Older {
    /// By the highest `seq` that each has had. None is empty.
    blocks: BTreeMap<u64, Block>,
    /// The `first_expiry` of each block that has one.
    expiring: BTreeSet<ExpiryKey>,
}

impl Entries {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entries that have an expiry, protected or not.
    pub(crate) fn expiry_count(&self) -> usize {
        self.expiry_count
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Cow<'_, Slot>> {
        self.starting_at(0)
    }

    /// The entries from `seq` on.
    pub fn starting_at(&self, seq: u64) -> impl DoubleEndedIterator<Item = Cow<'_, Slot>> {
        (self.blocks_from(seq)).flat_map(move |block| block.starting_at(seq))
    }

    pub fn front(&self) -> Option<Cow<'_, Slot>> {
        self.get(0)
    }

    pub fn back(&self) -> Option<Cow<'_, Slot>> {
        let mut blocks = self.blocks_from(0).rev();
        blocks.find_map(|block| block.get(block.len().checked_sub(1)?))
    }

    /// It visits the blocks before the entry, so use it near the head of the queue.
    pub fn get(&self, mut index: usize) -> Option<Cow<'_, Slot>> {
        if index >= self.len {
            return None;
        }
        for block in self.blocks_from(0) {
            match index.checked_sub(block.len()) {
                Some(rest) => index = rest,
                None => return block.get(index),
            }
        }
        None
    }

    pub fn by_seq(&self, seq: u64) -> Option<Cow<'_, Slot>> {
        self.block_of(seq).by_seq(seq)
    }

    pub(crate) fn contains(&self, seq: u64) -> bool {
        self.by_seq(seq).is_some()
    }

    /// The number of entries up to `seq`. It costs as much as `get`.
    pub(crate) fn count_through(&self, seq: u64) -> usize {
        let before = self.older.iter().flat_map(|it| it.blocks.range(..seq));
        before.map(|(_, block)| block.len()).sum::<usize>() + self.block_of(seq).count_through(seq)
    }

    /// The `seq` from which all entries are unwritten. The entries before it are all written.
    pub(crate) fn first_unwritten(&self) -> u64 {
        let mut first = u64::MAX;
        for block in self.blocks_from(0).rev() {
            let unwritten = block.slots.iter().rev().take_while(|it| !it.is_written());
            if unwritten.inspect(|slot| first = slot.seq()).count() < block.len() {
                break;
            }
        }
        first
    }

    /// The block that has the entry with this `seq`, if any has.
    fn block_of(&self, seq: u64) -> &Block {
        let older = self.older.as_ref();
        let found = older.and_then(|older| older.blocks.range(seq..).next());
        found.map_or(&self.newest, |(_, block)| block)
    }

    fn blocks_from(&self, seq: u64) -> impl DoubleEndedIterator<Item = &Block> {
        let older = self.older.as_ref().map(|older| older.blocks.range(seq..));
        let older = older.unwrap_or_default().map(|(_, block)| block);
        older.chain([&self.newest])
    }

    fn blocks_from_mut(&mut self, seq: u64) -> impl Iterator<Item = &mut Block> {
        let older = self.older.as_mut().map(|it| it.blocks.range_mut(seq..));
        let older = older.unwrap_or_default().map(|(_, block)| block);
        older.chain([&mut self.newest])
    }
}

/// Changes.
impl Entries {
    /// Appends an entry whose `seq` is above that of every earlier one.
    pub(crate) fn push(&mut self, slot: Slot) {
        if self.newest.len() == BLOCK_LEN {
            let mut full = std::mem::take(&mut self.newest);
            let last_seq = full.get(BLOCK_LEN - 1).map_or(0, |last| last.seq());
            full.pack();
            self.older.get_or_insert_default().insert(last_seq, full);
        }
        self.len += 1;
        self.expiry_count += usize::from(slot.expires_at_ms().is_some());
        if let Some(key) = self.protected.key(&slot) {
            self.newest.first_expiry = self.newest.first_expiry.min(key);
        }
        self.newest.slots.push_back(slot);
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Slot> {
        let slot = self.change(seq, Block::remove)?;
        self.len -= 1;
        Some(slot)
    }

    /// See `Slot::forget_message`. Returns the entry as it was.
    pub(super) fn forget_message(&mut self, seq: u64) -> Option<Slot> {
        self.change(seq, Block::forget_message)
    }

    /// Applies a change after which the entry cannot expire. `change` returns the former entry.
    fn change(&mut self, seq: u64, change: fn(&mut Block, u64) -> Option<Slot>) -> Option<Slot> {
        let protected = self.protected;
        let change = |block: &mut Block| {
            let slot = change(block, seq)?;
            if block.first_expiry.1 == seq {
                block.first_expiry = block.expiry_keys(protected).min().unwrap_or(NEVER);
            }
            Some(slot)
        };
        let slot = if let Some(older) = &mut self.older
            && let Some((&last_seq, block)) = older.blocks.range_mut(seq..).next()
        {
            let before = block.first_expiry;
            let slot = change(block)?;
            move_key(&mut older.expiring, before, block.first_expiry);
            if block.len() == 0 || (block.len() <= SPARSE_LEN && block.slots.is_empty()) {
                older.tidy(last_seq);
                self.older.take_if(|older| older.blocks.is_empty());
            }
            slot
        } else {
            change(&mut self.newest)?
        };
        self.expiry_count -= usize::from(slot.expires_at_ms().is_some());
        Some(slot)
    }

    /// The entries from `seq` on that are not packed. The caller must not change their `seq`, QoS or
    /// expiry.
    pub(crate) fn unpacked_mut(&mut self, seq: u64) -> impl Iterator<Item = &mut Slot> {
        self.blocks_from_mut(seq).flat_map(move |block| {
            let first = block.slots.partition_point(|slot| slot.seq() < seq);
            block.slots.range_mut(first..)
        })
    }

    /// Like `unpacked_mut`, for the entry that was just pushed.
    pub(crate) fn newest_mut(&mut self) -> Option<&mut Slot> {
        self.newest.slots.back_mut()
    }

    /// Packs the evicted entries from `seq` on.
    pub(crate) fn pack(&mut self, seq: u64) {
        self.blocks_from_mut(seq).for_each(Block::pack);
    }

    /// Evicts and packs at least the first `count` entries. They must be written.
    pub(crate) fn evict_first(&mut self, mut count: usize) {
        for block in self.blocks_from_mut(0) {
            block.slots.iter_mut().for_each(Slot::evict);
            block.pack();
            count = count.saturating_sub(block.len());
            if count == 0 {
                break;
            }
        }
    }
}

/// Expiry.
impl Entries {
    /// Sets the entries that may not expire. It visits the blocks for which that changes.
    pub(super) fn protect(&mut self, protected: Protected) {
        let former = std::mem::replace(&mut self.protected, protected);
        for (one, other) in [
            (former.through_seq, protected.through_seq),
            (former.begun_seq, protected.begun_seq),
        ] {
            if one != other && self.expiry_count > 0 {
                self.index_again(one.min(other) + 1, one.max(other));
            }
        }
    }

    fn index_again(&mut self, first_seq: u64, last_seq: u64) {
        let protected = self.protected;
        let first_expiry = |block: &Block| block.expiry_keys(protected).min().unwrap_or(NEVER);
        if let Some(Older { blocks, expiring }) = self.older.as_deref_mut() {
            for (end, block) in blocks.range_mut(first_seq..) {
                let after = first_expiry(block);
                move_key(expiring, block.first_expiry, after);
                block.first_expiry = after;
                if *end >= last_seq {
                    return;
                }
            }
        }
        self.newest.first_expiry = first_expiry(&self.newest);
    }

    /// See `Protected::expired`.
    pub(crate) fn expired_through(&self) -> ExpiryKey {
        self.protected.expired
    }

    /// Leaves the first of `expiring` in place, but as expired, and returns it.
    pub(crate) fn expire_first(&mut self) -> Option<Slot> {
        let key @ (_, seq) = self.first_expiring()?;
        self.protected.expired = key;
        self.index_again(seq, seq);
        self.by_seq(seq).map(Cow::into_owned)
    }

    /// The first of `expiring`.
    #[inline]
    pub(crate) fn first_expiring(&self) -> Option<ExpiryKey> {
        let older = self.older.as_ref().and_then(|it| it.expiring.first());
        let first = self
            .newest
            .first_expiry
            .min(older.copied().unwrap_or(NEVER));
        (first != NEVER).then_some(first)
    }

    /// The entries that are not protected and have an expiry, in the order in which they expire.
    pub(crate) fn expiring(&self) -> impl Iterator<Item = ExpiryKey> {
        let keys_of = |block| Block::expiry_keys(block, self.protected).map(Reverse);
        let mut unopened = self.older.iter().flat_map(|it| &it.expiring).peekable();
        let mut opened: BinaryHeap<_> = keys_of(&self.newest).collect();
        std::iter::from_fn(move || {
            let is_next = |key: &&ExpiryKey| opened.peek().is_none_or(|first| **key < first.0);
            if let Some((_, seq)) = unopened.next_if(is_next) {
                opened.extend(keys_of(self.block_of(*seq)));
            }
            opened.pop().map(|Reverse(key)| key)
        })
    }
}

impl Older {
    fn insert(&mut self, last_seq: u64, block: Block) {
        move_key(&mut self.expiring, NEVER, block.first_expiry);
        self.blocks.insert(last_seq, block);
    }

    fn remove(&mut self, last_seq: u64) -> Block {
        let block = self.blocks.remove(&last_seq).unwrap_or_default();
        move_key(&mut self.expiring, block.first_expiry, NEVER);
        block
    }

    /// Removes an empty block, or joins a sparse one with a neighbour.
    fn tidy(&mut self, last_seq: u64) {
        let mut from_here = self.blocks.range(last_seq..);
        let own = from_here.next();
        if own.is_some_and(|(_, block)| block.len() == 0) {
            self.remove(last_seq);
            return;
        }
        let previous = self.blocks.range(..last_seq).next_back();
        let pairs = [previous.zip(own), own.zip(from_here.next())];
        let pair = (pairs.into_iter().flatten()).find(|((_, one), (_, next))| one.can_join(next));
        if let Some(((&one, _), (&next, _))) = pair {
            let mut joined = self.remove(one);
            joined.join(&self.remove(next));
            self.insert(next, joined);
        }
    }
}

fn move_key(expiring: &mut BTreeSet<ExpiryKey>, before: ExpiryKey, after: ExpiryKey) {
    if before != after {
        expiring.remove(&before);
        if after != NEVER {
            expiring.insert(after);
        }
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter()) && self.expiring().eq(other.expiring())
    }
}

#[cfg(test)]
#[path = "entries_test.rs"]
mod tests;
