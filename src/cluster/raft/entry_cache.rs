//! A cache of the newest decoded log entries. Soon after it is appended, an entry is read once per
//! follower and once to be applied. Then it is evicted.

use std::collections::VecDeque;

use openraft::entry::RaftEntry;

use super::estimate::ENTRIES_IN_FLIGHT_MAX;
use super::type_config::Entry;
use crate::replica::large_payload::INLINE_BYTES_MAX;

/// The `counted_bytes` that one group caches for lagging followers. Decoded entries take about
/// three times as much.
const CACHE_BYTES_MAX: usize = 512 * 1024;
/// Above that limit, the entries in flight still stay until they are applied, up to this size.
/// Large messages would otherwise be read back and decoded just after they were written.
const UNAPPLIED_BYTES_MAX: usize = ENTRIES_IN_FLIGHT_MAX * INLINE_BYTES_MAX;

/// A contiguous run of entries up to the last of the log.
#[derive(Default)]
pub(crate) struct EntryCache {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
    /// The index of the last entry that was taken to be applied.
    applied: u64,
}

impl EntryCache {
    /// Adds the entry that was appended to the log.
    pub(crate) fn push(&mut self, entry: Entry, size_bytes: usize) {
        if self
            .entries
            .back()
            .is_some_and(|(last, _)| last.index() + 1 != entry.index())
        {
            self.clear();
        }
        self.bytes += size_bytes;
        self.entries.push_back((entry, size_bytes));
        self.evict();
    }

    /// The entry that is applied next, if it is cached.
    pub(crate) fn take_to_apply(&mut self, index: u64) -> Option<Entry> {
        let entry = self.entry(index).cloned();
        self.applied = index;
        self.evict();
        entry
    }

    fn evict(&mut self) {
        while self.bytes > CACHE_BYTES_MAX && self.entries.len() > 1 {
            let is_in_flight = self.entries.len() <= ENTRIES_IN_FLIGHT_MAX
                && (self.entries.front()).is_some_and(|(first, _)| first.index() > self.applied);
            if is_in_flight && self.bytes <= UNAPPLIED_BYTES_MAX {
                return;
            }
            self.drop_front();
        }
    }

    /// Forgets entries with index >= `from`.
    pub(crate) fn truncate_from(&mut self, from: u64) {
        while self
            .entries
            .back()
            .is_some_and(|(entry, _)| entry.index() >= from)
        {
            if let Some((_, size)) = self.entries.pop_back() {
                self.bytes -= size;
            }
        }
    }

    /// Forgets entries with index <= `through`.
    pub(crate) fn purge_through(&mut self, through: u64) {
        while self
            .entries
            .front()
            .is_some_and(|(entry, _)| entry.index() <= through)
        {
            self.drop_front();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        let position = index.checked_sub(self.entries.front()?.0.index())?;
        self.entries
            .get(usize::try_from(position).ok()?)
            .map(|(entry, _)| entry)
    }

    /// The entries `start..end`, limited to `bytes_max` but at least one. `None` if `start` is not
    /// cached.
    pub(crate) fn get(&self, start: u64, end: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.index();
        if start < first || start >= end {
            return None;
        }
        let skip = usize::try_from(start - first).ok()?;
        if skip >= self.entries.len() {
            return None;
        }
        let mut bytes = 0;
        let mut found = Vec::new();
        for (entry, size) in self.entries.iter().skip(skip) {
            bytes += size;
            if entry.index() >= end || (!found.is_empty() && bytes > bytes_max) {
                break;
            }
            found.push(entry.clone());
        }
        Some(found)
    }

    fn drop_front(&mut self) {
        if let Some((_, size)) = self.entries.pop_front() {
            self.bytes -= size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::type_config::{LogId, TypeConfig};
    use openraft::type_config::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderId;

    fn entry(index: u64) -> Entry {
        let leader = LeaderIdOf::<TypeConfig>::new(1, 1);
        Entry::new_blank(LogId::new(leader.to_committed(), index))
    }

    fn indexes(found: Option<Vec<Entry>>) -> Option<Vec<u64>> {
        found.map(|entries| entries.iter().map(RaftEntry::index).collect())
    }

    #[test]
    fn only_a_run_that_holds_the_start_is_answered() {
        let mut cache = EntryCache::default();
        (5..10).for_each(|i| cache.push(entry(i), 10));
        assert_eq!(indexes(cache.get(4, 6, 1000)), None);
        assert_eq!(indexes(cache.get(6, 8, 1000)), Some(vec![6, 7]));
        assert_eq!(indexes(cache.get(6, 10, 25)), Some(vec![6, 7]));
        assert_eq!(indexes(cache.get(6, 10, 1)), Some(vec![6]));
        assert_eq!(indexes(cache.get(10, 11, 1000)), None);
    }

    #[test]
    fn truncation_purge_and_gaps_keep_the_run_contiguous() {
        let mut cache = EntryCache::default();
        (5..10).for_each(|i| cache.push(entry(i), 10));
        cache.truncate_from(8);
        cache.purge_through(5);
        assert_eq!(indexes(cache.get(6, 100, 1000)), Some(vec![6, 7]));
        cache.push(entry(20), 10);
        assert_eq!(indexes(cache.get(6, 8, 1000)), None);
        assert_eq!(indexes(cache.get(20, 21, 1000)), Some(vec![20]));
        assert_eq!(cache.bytes, 10);
    }

    #[test]
    fn the_bytes_kept_are_bounded() {
        let mut cache = EntryCache::default();
        (1..=20).for_each(|i| cache.push(entry(i), CACHE_BYTES_MAX / 4));
        assert_eq!(cache.entries.len(), ENTRIES_IN_FLIGHT_MAX);
        cache.take_to_apply(20);
        assert_eq!(cache.entries.len(), 4);
        (21..30).for_each(|i| cache.push(entry(i), UNAPPLIED_BYTES_MAX / 2));
        assert_eq!(cache.entries.len(), 2);
    }

    #[test]
    fn no_large_entry_in_flight_is_read_back_to_be_applied() {
        let mut cache = EntryCache::default();
        let in_flight = 1..=ENTRIES_IN_FLIGHT_MAX as u64;
        for index in in_flight.clone() {
            cache.push(entry(index), CACHE_BYTES_MAX + 100);
        }
        let missed = in_flight.filter(|index| cache.take_to_apply(*index).is_none());
        assert_eq!(missed.count(), 0);
        assert_eq!(cache.entries.len(), 1);
    }
}
