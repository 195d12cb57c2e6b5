//! A cache with exact limits on its entries and bytes. The caller supplies the time, in monotonic
//! ms.
//!
//! The cache crates that expire entries read the clock themselves, which pure code must not do, and
//! have one limit, not both.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// When an entry expires, and the turn at which it was last inserted or touched.
type Rank = (u64, u64);

/// When it is full, the entry that expires first is evicted. Among equal ones, that is the least
/// recently inserted or touched.
pub struct BoundedCache<K, V> {
    entries: HashMap<K, Entry<V>>,
    by_rank: BTreeMap<Rank, K>,
    turn: u64,
    bytes: usize,
    len_max: usize,
    bytes_max: usize,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    rank: Rank,
}

impl<K: Clone + Eq + Hash, V> BoundedCache<K, V> {
    pub fn new(len_max: usize, bytes_max: usize) -> Self {
        Self {
            entries: HashMap::new(),
            by_rank: BTreeMap::new(),
            turn: 0,
            bytes: 0,
            len_max,
            bytes_max,
        }
    }

    /// The sum of the sizes that the entries were inserted with.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// In no order. Includes expired entries that `get` or `insert` has not removed yet.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.entries.values().map(|entry| &entry.value)
    }

    /// Removes the expired entries, and returns the key's value.
    pub fn get(&mut self, key: &K, now_ms: u64) -> Option<&V> {
        self.evict(now_ms, 0, 0, drop);
        self.peek::<K>(key)
    }

    /// Returns the key's value, even if it has expired.
    pub fn peek<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// Like `peek`, and makes the entry the most recently used.
    pub fn touch<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let entry = self.entries.get_mut(key)?;
        let key = self.by_rank.remove(&entry.rank)?;
        self.turn += 1;
        entry.rank.1 = self.turn;
        self.by_rank.insert(entry.rank, key);
        Some(&entry.value)
    }

    /// Replaces the key's entry. If the value cannot fit or `ttl_ms` is 0, the key is left without
    /// one.
    pub fn insert(&mut self, key: K, value: V, bytes: usize, now_ms: u64, ttl_ms: u64) {
        self.insert_evicting(key, value, bytes, (now_ms, ttl_ms), drop);
    }

    /// Like `insert`, and passes each key that is left without an entry to `evicted`.
    pub fn insert_evicting(
        &mut self,
        key: K,
        value: V,
        bytes: usize,
        (now_ms, ttl_ms): (u64, u64),
        mut evicted: impl FnMut(K),
    ) {
        self.remove::<K>(&key);
        if self.len_max == 0 || bytes > self.bytes_max || ttl_ms == 0 {
            return evicted(key);
        }
        self.evict(now_ms, 1, bytes, evicted);
        self.turn += 1;
        self.bytes += bytes;
        let rank = (now_ms.saturating_add(ttl_ms), self.turn);
        self.by_rank.insert(rank, key.clone());
        self.entries.insert(key, Entry { value, bytes, rank });
    }

    pub fn remove<Q: Eq + Hash + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        if let Some(entry) = self.entries.remove(key) {
            self.by_rank.remove(&entry.rank);
            self.bytes -= entry.bytes;
        }
    }

    pub fn clear(&mut self) {
        *self = Self::new(self.len_max, self.bytes_max);
    }

    /// Removes the expired entries, and more until `len` entries with `bytes` fit.
    fn evict(&mut self, now_ms: u64, len: usize, bytes: usize, mut evicted: impl FnMut(K)) {
        while let Some(first) = self.by_rank.first_entry()
            && (first.key().0 <= now_ms
                || self.entries.len() + len > self.len_max
                || self.bytes > self.bytes_max - bytes)
        {
            let key = first.remove();
            self.bytes -= self.entries.remove(&key).map_or(0, |entry| entry.bytes);
            evicted(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(cache: &mut BoundedCache<u8, u8>, now_ms: u64) -> Vec<u8> {
        (1..=4)
            .filter(|key| cache.get(key, now_ms).is_some())
            .collect()
    }

    #[test]
    fn entries_are_evicted_by_count_by_size_and_by_age() {
        let mut cache = BoundedCache::new(2, 10);
        (1..=3).for_each(|key| cache.insert(key, 0, 1, key.into(), 100));
        assert_eq!(
            (keys(&mut cache, 101), keys(&mut cache, 102)),
            (vec![2, 3], vec![3])
        );
        cache.insert(4, 0, 10, 102, 100);
        assert_eq!((keys(&mut cache, 102), cache.bytes()), (vec![4], 10));
        assert_eq!((keys(&mut cache, 202), cache.bytes()), (vec![], 0));
    }

    #[test]
    fn a_replaced_entry_has_its_new_size_and_expiry() {
        let mut cache = BoundedCache::new(2, 10);
        cache.insert(1, 10, 7, 0, 5_000);
        cache.insert(1, 11, 2, 0, 1_000);
        assert_eq!((cache.get(&1, 999).copied(), cache.bytes()), (Some(11), 2));
        assert_eq!((cache.get(&1, 1_000).copied(), cache.bytes()), (None, 0));
    }

    #[test]
    fn a_full_cache_evicts_the_entry_that_expires_first_but_not_the_new_one() {
        let mut cache = BoundedCache::new(usize::MAX, 10);
        for (key, bytes, ttl_ms) in [(1, 5, 900), (2, 5, 100), (3, 5, 50), (4, 11, 900)] {
            cache.insert(key, 0, bytes, 0, ttl_ms);
        }
        assert_eq!(keys(&mut cache, 0), [1, 3]);
    }

    #[test]
    fn a_value_that_is_not_stored_leaves_no_older_one() {
        for (len_max, bytes, ttl_ms) in [(0, 1, 100), (2, 11, 100), (2, 1, 0)] {
            let mut cache = BoundedCache::new(len_max, 10);
            cache.insert(1_u8, 10_u8, 1, 5, 100);
            cache.insert(1, 11, bytes, 5, ttl_ms);
            assert_eq!(
                (cache.values().len(), cache.bytes()),
                (0, 0),
                "{len_max} {bytes} {ttl_ms}"
            );
        }
    }
}
