//! The query cache of one node: responses by channel and key, limited in bytes.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use bytestring::ByteString;

/// The memory of an entry beyond its key and value.
const OVERHEAD_BYTES: usize = 256;

/// A channel and a cache key.
pub(super) type Key = (ByteString, ByteString);

/// When it is full, the entries that would expire first are removed.
#[derive(Debug, Default)]
pub(super) struct Cache {
    bytes_max: usize,
    bytes: usize,
    /// The value, and when it expires in monotonic ms.
    entries: HashMap<Key, (Bytes, u64)>,
    by_expiry: BTreeSet<(u64, Key)>,
}

fn size(key: &Key, value: &Bytes) -> usize {
    key.0.len() + key.1.len() + value.len() + OVERHEAD_BYTES
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn get(&mut self, key: &Key, now_ms: u64) -> Option<Bytes> {
        self.trim(now_ms, 0);
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    pub(super) fn insert(&mut self, key: Key, value: Bytes, now_ms: u64, ttl_ms: u64) {
        self.remove(&key);
        let (bytes, expires_ms) = (size(&key, &value), now_ms.saturating_add(ttl_ms));
        if bytes <= self.bytes_max {
            self.trim(now_ms, bytes);
            self.bytes += bytes;
            self.by_expiry.insert((expires_ms, key.clone()));
            self.entries.insert(key, (value, expires_ms));
        }
    }

    /// Removes the expired entries, and more until `room` bytes are free.
    fn trim(&mut self, now_ms: u64, room: usize) {
        while let Some((expires_ms, key)) = self.by_expiry.first()
            && (*expires_ms <= now_ms || self.bytes + room > self.bytes_max)
        {
            let key = key.clone();
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some((key, (value, expires_ms))) = self.entries.remove_entry(key) {
            self.bytes -= size(&key, &value);
            self.by_expiry.remove(&(expires_ms, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(channel: &str, key: &str) -> Key {
        (channel.into(), key.into())
    }

    #[test]
    fn an_entry_belongs_to_its_channel_and_expires() {
        let mut cache = Cache::new(10_000);
        cache.insert(key("a", "k"), "old".into(), 0, 5_000);
        cache.insert(key("a", "k"), "new".into(), 0, 1_000);
        assert_eq!((cache.get(&key("a", "k"), 999), cache.get(&key("b", "k"), 999)), (Some("new".into()), None));
        assert_eq!((cache.get(&key("a", "k"), 1_000), cache.bytes), (None, 0));
    }

    #[test]
    fn a_full_cache_drops_the_entries_that_expire_first() {
        let mut cache = Cache::new(3_000);
        for (name, ttl_ms, bytes) in [("long", 900, 1_000), ("short", 100, 1_000), ("new", 500, 1_000), ("huge", 900, 3_000)] {
            cache.insert(key("a", name), vec![0; bytes].into(), 0, ttl_ms);
        }
        assert_eq!(
            ["long", "short", "new", "huge"].map(|name| cache.get(&key("a", name), 0).is_some()),
            [true, false, true, false]
        );
    }
}
