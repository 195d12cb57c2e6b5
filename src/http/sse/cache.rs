//! The last message of each topic. When the cache is full, the least recently used topic goes.

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_core::bounded_cache::BoundedCache;
use troupemq_core::replica::retained::RetainedTree;

use super::event::Event;

pub(super) struct Cache {
    entries: BoundedCache<ByteString, Entry>,
    /// The messages of `entries`, for searches with wildcards.
    by_topic: RetainedTree,
    turn: u64,
}

struct Entry {
    event: Arc<Event>,
    /// Orders the messages that were received in the same millisecond.
    stored_turn: u64,
}

impl Cache {
    /// With a `len_max` of 0, the cache stays empty.
    pub(super) fn new(len_max: usize, bytes_max: usize) -> Self {
        Self {
            entries: BoundedCache::new(len_max, bytes_max),
            by_topic: RetainedTree::new(),
            turn: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.values().len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.bytes()
    }

    /// Replaces the topic's entry. An empty payload removes it, as it does a retained message.
    pub(super) fn put(&mut self, event: &Arc<Event>) {
        if event.message.payload.is_empty() {
            return self.remove(&event.message.topic);
        }
        self.turn += 1;
        let entry = Entry {
            event: Arc::clone(event),
            stored_turn: self.turn,
        };
        self.by_topic.insert(Arc::clone(&event.message));
        // No entry expires, so they are evicted in the order of their use.
        self.entries.insert_evicting(
            event.message.topic.clone(),
            entry,
            event.size_bytes(),
            (0, u64::MAX),
            |topic| drop(self.by_topic.remove(&topic)),
        );
        debug_assert_eq!(self.by_topic.len(), self.len());
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.by_topic = RetainedTree::new();
    }

    pub(super) fn remove(&mut self, topic: &str) {
        self.entries.remove(topic);
        self.by_topic.remove(topic);
    }

    /// The topic's entry, without counting as a use.
    pub(super) fn peek(&self, topic: &str) -> Option<&Arc<Event>> {
        self.entries.peek(topic).map(|entry| &entry.event)
    }

    pub(super) fn get(&mut self, topic: &str) -> Option<Arc<Event>> {
        self.entries
            .touch(topic)
            .map(|entry| Arc::clone(&entry.event))
    }

    /// Removes the entries that match a filter, except those whose topic `is_kept`.
    pub(super) fn remove_matching(&mut self, filter: &str, is_kept: impl Fn(&str) -> bool) {
        let topics = self.by_topic.matching(filter).map(|it| it.topic.clone());
        for topic in topics.filter(|it| !is_kept(it)).collect::<Vec<_>>() {
            self.remove(&topic);
        }
    }

    /// The entries that match a filter, oldest first.
    pub(super) fn matching(&self, filter: &str) -> Vec<Arc<Event>> {
        let mut found: Vec<_> = self
            .by_topic
            .matching(filter)
            .filter_map(|message| self.entries.peek(&*message.topic))
            .collect();
        found.sort_unstable_by_key(|entry| (entry.event.message.received_at_ms, entry.stored_turn));
        found
            .into_iter()
            .map(|entry| Arc::clone(&entry.event))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::QoS;

    use super::super::event::test_message;
    use super::*;

    fn put(cache: &mut Cache, topic: &str, payload: &str, at_ms: u64) {
        cache.put(&Arc::new(Event::new(
            Arc::new(test_message(topic, payload, at_ms)),
            QoS::AtLeastOnce,
            false,
        )));
    }

    fn topics(cache: &Cache) -> Vec<String> {
        cache
            .matching("#")
            .iter()
            .map(|event| event.message.topic.to_string())
            .collect()
    }

    #[test]
    fn the_least_recently_used_topic_is_evicted() {
        let mut cache = Cache::new(2, usize::MAX);
        put(&mut cache, "a", "1", 5);
        put(&mut cache, "b", "1", 5);
        assert!(cache.get("a").is_some());
        put(&mut cache, "c", "1", 4);
        assert_eq!(topics(&cache), ["c", "a"]);
        put(&mut cache, "c", "", 6);
        assert_eq!(topics(&cache), ["a"]);
    }

    #[test]
    fn bytes_are_limited_and_an_oversized_message_leaves_no_older_value() {
        let mut cache = Cache::new(10, 1000);
        ["a", "b", "c"]
            .into_iter()
            .for_each(|topic| put(&mut cache, topic, &"x".repeat(300), 1));
        assert_eq!(topics(&cache), ["b", "c"]);
        put(&mut cache, "b", &"x".repeat(1000), 2);
        put(&mut cache, "c", "", 2);
        assert_eq!((cache.len(), cache.bytes()), (0, 0));
    }
}
