//! The messages that a channel holds before a restore, so that the restore does not add them again.
//!
//! A message is identified by its content, which includes its id, and by its time. Sequences do not
//! identify it, because every cluster counts them from 1.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use troupemq_core::replica::channel::{Content, Pattern};

/// The hash of a content, and a time.
type Key = (u64, u64);

/// A multiset of messages. It takes about 40 bytes per message.
pub(super) struct ChannelIndex {
    is_store: bool,
    hasher: RandomState,
    exact: BTreeMap<Key, u32>,
    /// Events with the time of the event before them. Times in a store never decrease, so these may
    /// have had an earlier one before they were restored.
    at_latest: BTreeMap<Key, u32>,
    last_at_ms: Option<u64>,
}

impl ChannelIndex {
    pub(super) fn new(pattern: Pattern) -> Self {
        let is_store = pattern == Pattern::Store;
        Self {
            is_store,
            hasher: RandomState::new(),
            exact: BTreeMap::new(),
            at_latest: BTreeMap::new(),
            last_at_ms: None,
        }
    }

    /// Insert the events of a store in order.
    pub(super) fn insert(&mut self, content: &Content, at_ms: u64) {
        let key = self.key_of(content)(at_ms);
        let may_be_earlier = self.is_store && self.last_at_ms.replace(at_ms) == Some(at_ms);
        let counts = if may_be_earlier {
            &mut self.at_latest
        } else {
            &mut self.exact
        };
        *counts.entry(key).or_default() += 1;
    }

    /// Whether the channel holds the message at one of these times. Each copy matches once.
    pub(super) fn take(
        &mut self,
        content: &Content,
        times: impl Iterator<Item = u64> + Clone,
    ) -> bool {
        let mut keys = times.map(self.key_of(content));
        (keys.clone()).any(|key| take_first(&mut self.exact, key, key))
            || keys.any(|key| take_first(&mut self.at_latest, key, (key.0, u64::MAX)))
    }

    /// Gives the key for a time. The broker's own ids are 128 random bits, and need no time.
    fn key_of(&self, content: &Content) -> impl Fn(u64) -> Key + Copy + use<> {
        let Content {
            id,
            client_id,
            metadata,
            tags,
            body,
        } = content;
        let is_unique = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let hash = self.hasher.hash_one((id, client_id, metadata, tags, body));
        move |at_ms| (hash, if is_unique { 0 } else { at_ms })
    }
}

fn take_first(counts: &mut BTreeMap<Key, u32>, from: Key, through: Key) -> bool {
    let Some((&key, count)) = counts.range_mut(from..=through).next() else {
        return false;
    };
    *count -= 1;
    if *count == 0 {
        counts.remove(&key);
    }
    true
}

#[cfg(test)]
mod tests {
    use std::iter::once;

    use super::*;

    fn content(id: &str) -> Content {
        Content {
            id: id.into(),
            body: "tick".into(),
            ..Content::default()
        }
    }

    #[test]
    fn a_message_that_reuses_an_id_later_is_another_message() {
        for pattern in [Pattern::Store, Pattern::Queues] {
            let mut index = ChannelIndex::new(pattern);
            index.insert(&content("1"), 20);
            assert_eq!(
                [10, 20, 20].map(|at_ms| index.take(&content("1"), once(at_ms))),
                [false, true, false]
            );
        }
    }

    #[test]
    fn an_event_that_was_restored_behind_a_newer_one_is_found() {
        let mut index = ChannelIndex::new(Pattern::Store);
        index.insert(&content("new"), 20);
        index.insert(&content("old"), 20);
        assert_eq!(
            [30, 10, 10].map(|at_ms| index.take(&content("old"), once(at_ms))),
            [false, true, false]
        );
    }

    #[test]
    fn a_generated_id_is_found_at_any_time() {
        let mut index = ChannelIndex::new(Pattern::Queues);
        let generated = content(&"a1".repeat(16));
        index.insert(&generated, 20);
        assert!(index.take(&generated, once(900)));
    }
}
