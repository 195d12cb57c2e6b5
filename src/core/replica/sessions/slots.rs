//! Values that keep their number until they are removed, so that a scan can continue from a number.
//!
//! The values lie in small chunks. So growth moves no value, and a chunk is freed with its last
//! value.

use std::collections::BTreeSet;

const CHUNK_SLOTS: u32 = u32::BITS;

#[derive(Debug)]
pub(super) struct Slots<T> {
    chunks: Vec<Option<Chunk<T>>>,
    /// The indexes in `chunks` that have room. The lowest is filled first, so that the others can
    /// become empty.
    open: BTreeSet<u32>,
    /// An empty chunk, so that a value which comes and goes does not allocate each time.
    spare: Option<Chunk<T>>,
}

#[derive(Debug)]
struct Chunk<T> {
    /// One bit for each value that is `Some`.
    used: u32,
    /// A slice, because a boxed array is built on the stack and then copied.
    values: Box<[Option<T>]>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            open: BTreeSet::new(),
            spare: None,
        }
    }
}

/// The index of a slot's chunk, and its index there.
fn place(slot: u32) -> (usize, usize) {
    ((slot / CHUNK_SLOTS) as usize, (slot % CHUNK_SLOTS) as usize)
}

impl<T> Slots<T> {
    pub(super) fn get(&self, slot: u32) -> Option<&T> {
        let (chunk, index) = place(slot);
        self.chunks.get(chunk)?.as_ref()?.values[index].as_ref()
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        let (chunk, index) = place(slot);
        self.chunks.get_mut(chunk)?.as_mut()?.values[index].as_mut()
    }

    /// Returns the value's slot, which is the lowest free one.
    pub(super) fn insert(&mut self, value: T) -> u32 {
        let number = self
            .open
            .first()
            .copied()
            .unwrap_or_else(|| self.add_chunk());
        let empty = || Chunk {
            used: 0,
            values: (0..CHUNK_SLOTS).map(|_| None).collect(),
        };
        let chunk = self.chunks[number as usize]
            .get_or_insert_with(|| self.spare.take().unwrap_or_else(empty));
        let index = chunk.used.trailing_ones();
        chunk.values[index as usize] = Some(value);
        chunk.used |= 1 << index;
        if chunk.used == u32::MAX {
            self.open.remove(&number);
        }
        number * CHUNK_SLOTS + index
    }

    fn add_chunk(&mut self) -> u32 {
        let number = u32::try_from(self.chunks.len()).unwrap_or(u32::MAX);
        assert!(
            number < u32::MAX / CHUNK_SLOTS,
            "memory runs out before the slot numbers do"
        );
        self.chunks.push(None);
        self.open.insert(number);
        number
    }

    pub(super) fn remove(&mut self, slot: u32) -> Option<T> {
        let (number, index) = place(slot);
        let entry = self.chunks.get_mut(number)?;
        let chunk = entry.as_mut()?;
        let value = chunk.values[index].take()?;
        if chunk.used == u32::MAX {
            self.open.insert(slot / CHUNK_SLOTS);
        }
        chunk.used &= !(1 << index);
        if chunk.used == 0 {
            self.spare = entry.take();
        }
        Some(value)
    }

    /// The values from the slot `start` on, with their slots.
    pub(super) fn iter_from(&self, start: u32) -> impl Iterator<Item = (u32, &T)> {
        let chunks = (start / CHUNK_SLOTS..).zip(self.chunks.iter().skip(place(start).0));
        chunks
            .filter_map(|(number, chunk)| {
                Some((number * CHUNK_SLOTS..).zip(&chunk.as_ref()?.values))
            })
            .flatten()
            .filter_map(move |(slot, value)| {
                Some((slot, value.as_ref().filter(|_| slot >= start)?))
            })
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.chunks
            .iter_mut()
            .flatten()
            .flat_map(|chunk| chunk.values.iter_mut().flatten())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn slots_equal_a_map_that_uses_the_lowest_free_key(steps in prop::collection::vec((any::<bool>(), 0..150_u32, 1..70_u32), 0..20)) {
            let mut slots = Slots::default();
            let mut map = BTreeMap::new();
            let mut values = 0_u32..;
            for (is_insert, start, count) in steps {
                for (slot, value) in (start..start + count).zip(&mut values) {
                    if is_insert {
                        let free = (0..)
                            .zip(map.keys())
                            .take_while(|(slot, used)| slot == *used)
                            .count();
                        let slot = slots.insert(value);
                        prop_assert_eq!((slot as usize, map.insert(slot, value)), (free, None));
                    } else {
                        prop_assert_eq!(slots.get(slot), map.get(&slot));
                        prop_assert_eq!(slots.remove(slot), map.remove(&slot));
                    }
                }
                prop_assert!(
                    slots
                        .iter_from(start)
                        .eq(map.range(start..).map(|(slot, value)| (*slot, value)))
                );
                let needed: BTreeSet<u32> = map.keys().map(|slot| slot / CHUNK_SLOTS).collect();
                prop_assert_eq!(slots.chunks.iter().flatten().count(), needed.len());
            }
        }
    }
}
