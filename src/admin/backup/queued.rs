//! The messages that a queue holds before a restore, so that the restore does not add them again.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use troupemq_core::replica::backup::Owner;
use troupemq_core::replica::{QueueRead, ShardId};
use troupemq_mqtt::Message;

use super::error::BackupError;
use super::job::Job;

/// Entries read under the shard's lock at a time.
const PAGE_ENTRIES: usize = 64;

/// A multiset of message hashes. It takes about 32 bytes per queued message.
#[derive(Default)]
pub(super) struct Queued {
    hasher: RandomState,
    counts: HashMap<u64, u32>,
    /// The positions of the entries that have had their PUBREC.
    received: HashSet<u64>,
}

impl Queued {
    /// Reads a queue from the local replica.
    pub(super) fn read(job: &Job, shard: ShardId, owner: &Owner) -> Result<Self, BackupError> {
        let mut queued = Self::default();
        let mut after = 0;
        loop {
            let page = job.read(shard, |state| match owner {
                Owner::Session(client) => state.read_queue(client, after, PAGE_ENTRIES),
                Owner::Group(group) => state.read_group_queue(group, after, PAGE_ENTRIES),
            });
            let QueueRead { found, fetch, .. } = page?;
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
                let hash = queued.hash(message);
                *queued.counts.entry(hash).or_default() += 1;
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(super) fn awaits_pubcomp(&self, seq: u64) -> bool {
        self.received.contains(&seq)
    }

    /// Whether the queue holds the message. Each queued copy matches once.
    pub(super) fn take(&mut self, message: &Message) -> bool {
        if self.counts.is_empty() {
            return false;
        }
        let hash = self.hash(message);
        self.counts
            .get_mut(&hash)
            .filter(|count| **count > 0)
            .map(|count| *count -= 1)
            .is_some()
    }

    fn hash(&self, message: &Message) -> u64 {
        let properties = (
            &message.content_type,
            &message.response_topic,
            &message.correlation_data,
            &message.user_properties,
        );
        self.hasher.hash_one((
            &message.topic,
            &message.payload,
            message.received_at_ms,
            message.publisher(),
            properties,
        ))
    }
}
