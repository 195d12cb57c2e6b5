//! The topics whose latest message was delivered, but not retained because of a limit.
//!
//! Such a topic has no value, like one that a client has deleted, but its subscribers must not be
//! sent a deletion. A node that installs a snapshot has seen neither command, so the state tells the
//! two apart.

use std::collections::{BTreeMap, BTreeSet};

use crate::replica::records::{DirtyRecords, Record, RecordKey, encode};
use crate::routing::affinity::hash;

/// Above this number, which takes about 1 MiB, the oldest topic is forgotten. Changing it needs a
/// new cluster version.
const TOPICS_MAX: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Unretained {
    /// By the hash of a topic, the log index since which its messages are not retained.
    by_hash: BTreeMap<u64, u64>,
    by_age: BTreeSet<(u64, u64)>,
}

impl Unretained {
    pub(crate) fn contains(&self, topic: &str) -> bool {
        self.by_hash.contains_key(&hash(topic))
    }

    /// A topic that is known keeps its record, so that its further messages write nothing.
    pub(crate) fn add(&mut self, topic: &str, index: u64, dirty: &mut DirtyRecords) {
        if self.contains(topic) {
            return;
        }
        if self.by_hash.len() >= TOPICS_MAX
            && let Some(&(_, oldest)) = self.by_age.first()
        {
            self.forget(oldest, dirty);
        }
        let topic_hash = hash(topic);
        self.load(topic_hash, index);
        dirty.mark(RecordKey::Unretained(topic_hash));
    }

    pub(crate) fn remove(&mut self, topic: &str, dirty: &mut DirtyRecords) {
        if !self.by_hash.is_empty() {
            self.forget(hash(topic), dirty);
        }
    }

    fn forget(&mut self, topic_hash: u64, dirty: &mut DirtyRecords) {
        if let Some(index) = self.by_hash.remove(&topic_hash) {
            self.by_age.remove(&(index, topic_hash));
            dirty.gone(RecordKey::Unretained(topic_hash));
        }
    }

    pub(crate) fn load(&mut self, topic_hash: u64, index: u64) {
        if let Some(former) = self.by_hash.insert(topic_hash, index) {
            self.by_age.remove(&(former, topic_hash));
        }
        self.by_age.insert((index, topic_hash));
    }

    pub(crate) fn value(&self, topic_hash: u64) -> Option<Vec<u8>> {
        self.by_hash.get(&topic_hash).map(encode)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.by_hash
            .iter()
            .map(|(topic_hash, index)| (RecordKey::Unretained(*topic_hash).encode(), encode(index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_topic_is_forgotten_at_the_limit() {
        let mut topics = Unretained::default();
        let mut dirty = DirtyRecords::default();
        for index in 0..=TOPICS_MAX as u64 {
            topics.add(&index.to_string(), index, &mut dirty);
        }
        assert_eq!([topics.by_hash.len(), topics.by_age.len()], [TOPICS_MAX; 2]);
        assert_eq!(["0", "1"].map(|it| topics.contains(it)), [false, true]);
    }

    #[test]
    fn a_topic_keeps_its_bytes() {
        let mut topics = Unretained::default();
        topics.add("t", 5, &mut DirtyRecords::default());
        let expected = (b"\x33\xb6\xfc\xea\x7f\x24\x8b\x15\x3a".to_vec(), vec![1, 5]);
        assert_eq!(topics.records().collect::<Vec<_>>(), [expected]);
    }
}
