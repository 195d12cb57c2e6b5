//! The entries of shared queues that were assigned to a member at QoS 2 and came back unsent.
//!
//! Such an entry is appended, although it is older than those before it. A dispatcher that keeps
//! keys in order must therefore find it. Every replica notes it when it applies the command, so a
//! new leader knows it too. The notes are neither stored nor part of the replicated state.

use std::collections::{BTreeMap, VecDeque};

use super::queue::Queue;
use crate::mqtt::{GroupId, Message};
use crate::routing::affinity::Affinity;

/// The notes kept for one queue. A member with a key affinity returns at most 50 entries at a time.
const NOTES_MAX: usize = 8192;

/// What a dispatcher needs to know of a returned entry before it reads the message.
#[derive(Debug, Clone, Copy)]
pub struct ReturnedEntry {
    pub seq: u64,
    pub bytes: usize,
    pub retain: bool,
    publisher_key: u64,
    topic_key: u64,
}

impl ReturnedEntry {
    pub fn key(&self, affinity: Affinity) -> u64 {
        match affinity {
            Affinity::Publisher => self.publisher_key,
            Affinity::Topic => self.topic_key,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReturnedEntries(BTreeMap<GroupId, VecDeque<ReturnedEntry>>);

impl ReturnedEntries {
    /// Notes the newest entry of a queue.
    pub(crate) fn note(&mut self, id: &GroupId, queue: &Queue, seq: u64, message: &Message) {
        let notes = self.0.entry(id.clone()).or_default();
        while notes
            .pop_front_if(|note| !queue.entries.contains(note.seq))
            .is_some()
        {}
        if notes.len() < NOTES_MAX {
            notes.push_back(ReturnedEntry {
                seq,
                bytes: message.size_bytes(),
                retain: message.retain,
                publisher_key: Affinity::Publisher.key(message),
                topic_key: Affinity::Topic.key(message),
            });
        }
    }

    /// The notes with `seq > after`, in order. Their entries may have left the queue.
    pub(crate) fn after(&self, id: &GroupId, after: u64) -> Vec<ReturnedEntry> {
        let Some(notes) = self.0.get(id) else {
            return Vec::new();
        };
        notes
            .range(notes.partition_point(|note| note.seq <= after)..)
            .copied()
            .collect()
    }

    pub(crate) fn remove(&mut self, id: &GroupId) {
        self.0.remove(id);
    }
}

impl PartialEq for ReturnedEntries {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
