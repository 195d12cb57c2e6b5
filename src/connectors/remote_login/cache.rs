//! Accepted logins, for a fixed time each. When the cache is full, the oldest goes.

use std::collections::{HashMap, VecDeque};

/// A keyed hash of a request.
pub(super) type Key = [u8; 32];

/// The most memory that the entries take, by the sizes given to `put`.
const BYTES_MAX: usize = 64 * 1024 * 1024;

pub(super) struct Cache<T> {
    /// Each value with the monotonic ms at which it expires.
    entries: HashMap<Key, (T, u64)>,
    /// Key, expiry and size of each `put`, oldest first.
    order: VecDeque<(Key, u64, usize)>,
    bytes: usize,
    ttl_ms: u64,
    len_max: usize,
}

impl<T> Cache<T> {
    pub(super) fn new(ttl_ms: u64, len_max: usize) -> Self {
        Self { entries: HashMap::new(), order: VecDeque::new(), bytes: 0, ttl_ms, len_max }
    }

    pub(super) fn get(&self, key: &Key, mono_ms: u64) -> Option<&T> {
        self.entries.get(key).filter(|(_, until_ms)| mono_ms < *until_ms).map(|(value, _)| value)
    }

    pub(super) fn put(&mut self, key: Key, value: T, bytes: usize, mono_ms: u64) {
        let until_ms = mono_ms + self.ttl_ms;
        self.entries.insert(key, (value, until_ms));
        self.order.push_back((key, until_ms, bytes));
        self.bytes += bytes;
        while let Some(&(oldest, until_ms, bytes)) = self.order.front()
            && (until_ms <= mono_ms || self.order.len() > self.len_max || self.bytes > BYTES_MAX)
        {
            self.order.pop_front();
            self.bytes -= bytes;
            // A later `put` may have replaced the entry.
            if self.entries.get(&oldest).is_some_and(|(_, current_ms)| *current_ms == until_ms) {
                self.entries.remove(&oldest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_leave_by_age_by_count_and_by_size() {
        let mut cache = Cache::new(100, 2);
        let known = |cache: &Cache<()>, now_ms| (1..=4).filter(|n| cache.get(&[*n; 32], now_ms).is_some()).collect::<Vec<_>>();
        (1..=3).for_each(|n| cache.put([n; 32], (), 1, n.into()));
        assert_eq!((known(&cache, 3), known(&cache, 102), known(&cache, 103)), (vec![2, 3], vec![3], vec![]));
        cache.put([4; 32], (), BYTES_MAX, 4);
        assert_eq!(known(&cache, 4), [4]);
    }

    #[test]
    fn a_time_of_0_keeps_nothing() {
        let mut cache = Cache::new(0, 10);
        cache.put([1; 32], (), 1, 5);
        assert!(cache.entries.is_empty() && cache.get(&[1; 32], 5).is_none());
    }
}
