//! The messages that a queue holds before a restore, so that the restore does not add them again.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use troupemq_core::replica::backup::Owner;
use troupemq_core::replica::time::shifted;
use troupemq_core::replica::{QueueRead, ShardId};
use troupemq_mqtt::Message;

use super::error::BackupError;
use super::job::Job;
use super::skews::Skews;

/// Entries read under the shard's lock at a time.
const PAGE_ENTRIES: usize = 64;

/// A multiset of the hashes of messages with their shard times. It takes about 32 bytes per queued message.
#[derive(Default)]
pub(super) struct Queued {
    hasher: RandomState,
    counts: HashMap<u64, u32>,
    /// The sum of `counts`.
    untaken: usize,
    /// The positions of the entries that have had their PUBREC.
    received: HashSet<u64>,
}

impl Queued {
    /// Reads a queue from the local replica.
    pub(super) fn read(job: &Job, shard: ShardId, owner: &Owner) -> Result<Self, BackupError> {
        let mut queued = Self::default();
        let mut after = 0;
        loop {
            let (QueueRead { found, fetch, .. }, skew_ms) = job.read(shard, |state| {
                let page = match owner {
                    Owner::Session(client) => state.peek_session(client, after, PAGE_ENTRIES),
                    Owner::Group(group) => state.read_group_queue(group, after, PAGE_ENTRIES),
                };
                (page, state.local_skew_ms())
            })?;
            let Some(first) = found.first().map(|first| first.seq) else {
                return Ok(queued);
            };
            let mut entries: Vec<_> = found.into_iter().map_while(|found| found.entry).collect();
            if let Some(fetch) = fetch.filter(|_| entries.is_empty()) {
                entries = fetch.run().map_err(std::io::Error::other)?;
            }
            after = entries.last().map_or(first, |last| last.seq);
            queued.received.extend(
                entries
                    .iter()
                    .filter(|entry| entry.message.is_none())
                    .map(|entry| entry.seq),
            );
            for message in entries.iter().filter_map(|entry| entry.message.as_ref()) {
                let stored_ms = shifted(message, skew_ms).received_at_ms;
                let hash = queued.hasher.hash_one((queued.content(message), stored_ms));
                *queued.counts.entry(hash).or_default() += 1;
                queued.untaken += 1;
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Whether `take` has matched all messages, so that the queue lacks any further one.
    pub(super) fn is_all_taken(&self) -> bool {
        self.untaken == 0
    }

    pub(super) fn awaits_pubcomp(&self, seq: u64) -> bool {
        self.received.contains(&seq)
    }

    /// Whether the queue holds the message. Each queued copy matches once.
    pub(super) fn take(&mut self, message: &Message, skews: &Skews) -> bool {
        if self.counts.is_empty() {
            return false;
        }
        let content = self.content(message);
        let is_held = skews.stored_times_of(message).any(|stored_ms| {
            self.counts
                .get_mut(&self.hasher.hash_one((content, stored_ms)))
                .filter(|count| **count > 0)
                .map(|count| *count -= 1)
                .is_some()
        });
        self.untaken -= usize::from(is_held);
        is_held
    }

    /// The hash of a message without its time.
    fn content(&self, message: &Message) -> u64 {
        let properties = (
            &message.content_type,
            &message.response_topic,
            &message.correlation_data,
            &message.user_properties,
        );
        self.hasher.hash_one((
            &message.topic,
            &message.payload,
            message.publisher(),
            properties,
        ))
    }
}
