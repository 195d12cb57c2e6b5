//! Tracks the records that changed since the last write. A record that is created and deleted
//! between two writes never reaches the disk.
//!
//! New queue entries are not listed one by one. Their queue is listed once, and they are the
//! unwritten slots at its end. A session is listed once too, and the write decides which records it
//! gets. Written entries that left their queue are listed as ranges.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ahash::RandomState;
use bytestring::ByteString;

use super::key::{ChannelRecord, QueueOwner, RecordKey};
use crate::mqtt::{GroupId, Message};

/// Limit on the capacity that each table keeps after a write.
const RESERVED_MAX: usize = 1024;

/// The records that changed since the last write.
#[derive(Debug, Default)]
pub(crate) struct DirtyRecords {
    keys: HashMap<RecordKey, Change, RandomState>,
    /// Sessions whose own record is new or changed.
    sessions: HashSet<ByteString, RandomState>,
    /// Queues whose head changed, and that may end with new entries.
    session_queues: HashSet<ByteString, RandomState>,
    group_queues: HashSet<GroupId, RandomState>,
    backlog_queues: HashSet<u64, RandomState>,
    new_entries: usize,
    /// Entries that left their queue and have a record, and their number.
    removed: Vec<(QueueOwner, RangeInclusive<u64>)>,
    removed_entries: usize,
    /// Queue entries removed since the last write, and between the two writes before that.
    entries_gone: usize,
    entries_gone_before: usize,
}

/// How much the state differs from what was last written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unwritten {
    /// Records that were created, changed or deleted. A session that was never written counts as
    /// one.
    pub records: usize,
    /// Queue entries that were removed recently. A high count suggests that the current entries
    /// will also be removed soon.
    pub passed: usize,
}

#[derive(Debug)]
pub(crate) struct Change {
    pub may_be_on_disk: bool,
    /// For the record of a retained message, the current message. It saves two searches per write.
    pub retained: Option<Arc<Message>>,
}

impl Change {
    const OF_EXISTING: Self = Self {
        may_be_on_disk: true,
        retained: None,
    };
    const OF_NEW: Self = Self {
        may_be_on_disk: false,
        retained: None,
    };
}

impl DirtyRecords {
    /// The changed records, except for `sessions`, `take_removed`, and the heads and new entries of
    /// `queues`.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&RecordKey, &Change)> {
        self.keys.iter()
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = &ByteString> {
        self.sessions.iter()
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = QueueOwner> {
        let sessions = self.session_queues.iter().cloned().map(QueueOwner::Session);
        let groups = self.group_queues.iter().cloned().map(QueueOwner::Group);
        let backlogs = self.backlog_queues.iter().copied().map(QueueOwner::Backlog);
        sessions.chain(groups).chain(backlogs)
    }

    /// The written entries that left their queue, by queue and in order. A new queue can have their
    /// keys by now.
    pub(crate) fn take_removed(&mut self) -> Vec<(QueueOwner, RangeInclusive<u64>)> {
        let mut removed = std::mem::take(&mut self.removed);
        removed.sort_by_cached_key(|(owner, seqs)| owner.entry_key(*seqs.start()));
        self.removed_entries = 0;
        removed
    }

    pub(crate) fn new_entries(&self) -> usize {
        self.new_entries
    }

    /// Whether `changes` has the key.
    pub(crate) fn contains(&self, key: &RecordKey) -> bool {
        self.keys.contains_key(key)
    }

    pub(crate) fn unwritten(&self) -> Unwritten {
        let listed = self.keys.len()
            + self.sessions.len()
            + self.session_queues.len()
            + self.group_queues.len()
            + self.backlog_queues.len();
        let records = listed + self.new_entries + self.removed_entries;
        Unwritten {
            records,
            passed: self.entries_gone.max(self.entries_gone_before),
        }
    }

    /// Forgets all changes. The next batch is probably as large, so the tables keep some capacity.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.keys.shrink_to(RESERVED_MAX);
        self.sessions.clear();
        self.sessions.shrink_to(RESERVED_MAX);
        self.session_queues.clear();
        self.session_queues.shrink_to(RESERVED_MAX);
        self.group_queues.clear();
        self.group_queues.shrink_to(RESERVED_MAX);
        self.backlog_queues.clear();
        self.backlog_queues.shrink_to(RESERVED_MAX);
        self.new_entries = 0;
        self.removed = Vec::new();
        self.removed_entries = 0;
        self.entries_gone_before = std::mem::take(&mut self.entries_gone);
    }

    /// The record may have changed.
    pub(crate) fn mark(&mut self, key: RecordKey) {
        self.keys.entry(key).or_insert(Change::OF_EXISTING);
    }

    /// Marks a record that did not exist before.
    pub(crate) fn created(&mut self, key: RecordKey) {
        self.keys.entry(key).or_insert(Change::OF_NEW);
    }

    /// Marks a deleted record.
    pub(crate) fn gone(&mut self, key: RecordKey) {
        self.entries_gone += usize::from(matches!(
            key,
            RecordKey::Channel(ChannelRecord::Message(..))
        ));
        match self.keys.entry(key) {
            Entry::Occupied(known) if !known.get().may_be_on_disk => {
                known.remove();
            }
            Entry::Occupied(_) => {}
            Entry::Vacant(unknown) => {
                unknown.insert(Change::OF_EXISTING);
            }
        }
    }

    /// A topic's retained message was replaced, or deleted if `message` is `None`.
    pub(crate) fn retained(&mut self, topic: &ByteString, message: Option<Arc<Message>>) {
        self.keys.insert(
            RecordKey::Retained(topic.clone()),
            Change {
                retained: message,
                ..Change::OF_EXISTING
            },
        );
    }

    /// A session is new, or something that its own record holds has changed.
    pub(crate) fn session(&mut self, client: &ByteString) {
        if !self.sessions.contains(client) {
            self.sessions.insert(client.clone());
        }
    }

    /// The head of a session's queue changed. Call it for every new entry.
    pub(crate) fn session_queue(&mut self, client: &ByteString) {
        if !self.session_queues.contains(client) {
            self.session_queues.insert(client.clone());
        }
    }

    /// Like `session_queue`, for a shared subscription.
    pub(crate) fn group_queue(&mut self, group: &GroupId) {
        if !self.group_queues.contains(group) {
            self.group_queues.insert(group.clone());
        }
    }

    /// Like `session_queue`, for a backlog.
    pub(crate) fn backlog_queue(&mut self, id: u64) {
        self.backlog_queues.insert(id);
    }

    pub(crate) fn backlog_gone(&mut self, id: u64) {
        self.backlog_queues.remove(&id);
        self.gone(RecordKey::Backlog(id));
    }

    /// Counts an entry that was appended to a listed queue.
    pub(crate) fn entry_created(&mut self) {
        self.new_entries += 1;
    }

    /// An entry left its queue.
    pub(crate) fn entry_gone(&mut self, owner: &QueueOwner, seq: u64, is_written: bool) {
        self.entries_gone += 1;
        if !is_written {
            self.new_entries -= 1;
            return;
        }
        self.removed_entries += 1;
        match self.removed.last_mut() {
            Some((last, seqs)) if seqs.end().checked_add(1) == Some(seq) && last == owner => {
                *seqs = *seqs.start()..=seq
            }
            _ => self.removed.push((owner.clone(), seq..=seq)),
        }
    }

    /// Forgets the changes of a removed session. The caller marks the records that it has on disk.
    pub(crate) fn session_gone(&mut self, client: &ByteString) {
        self.session_queues.remove(client);
        self.sessions.remove(client);
    }

    /// Marks the head of a shared subscription's queue as deleted.
    pub(crate) fn group_gone(&mut self, group: &GroupId) {
        self.group_queues.remove(group);
        self.gone(RecordKey::Group(group.clone()));
    }
}
