//! Finds the payloads of a shard's new records in its log entries, so that the store can refer to
//! those instead of writing the messages again.
//!
//! The applied entries are kept until the next write of the state. It encodes them again without
//! output, and notes the offset of each payload by its address. A wrong or missing answer costs
//! only a copy, because the store compares the bytes.

use std::cell::LazyCell;
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use ahash::{AHashMap, AHasher};
use bincode::enc::write::Writer;
use bincode::error::EncodeError;

use crate::raft::estimate::command_bytes;
use crate::replica::large_payload::PART_BYTES;
use crate::replica::{self, Command, PayloadSpan, Proposal};
use crate::storage::state::{LogCopy, NewRecord};

/// Limit on the kept entries. It is above the bytes after which the state is written while queues
/// fill.
const KEPT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Messages count as passing if the new records have less than this part of at least
/// `PASSING_BYTES_MIN`.
const STAYING_PART: usize = 4;
const PASSING_BYTES_MIN: usize = 256 * 1024;
/// About what `command_bytes` counts for a message beyond its record.
const ESTIMATED_EXTRA_BYTES: usize = 192;
/// A payload of this size is worth finding even among passing messages, and even by its content.
const LARGE_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct AppliedEntries {
    /// The index, content and size of the entries with messages since the last write.
    kept: VecDeque<(u64, Arc<Proposal>, usize)>,
    kept_bytes: usize,
    applied_bytes: usize,
    /// Most messages before the last write were delivered before it, so entries of small ones are
    /// not kept.
    is_passing: bool,
}

/// An entry's index, and the distance from the start of some bytes to the entry's end.
type Place = (u64, usize);

impl AppliedEntries {
    pub(super) fn push(&mut self, index: u64, proposal: &Arc<Proposal>) {
        let commands = proposal
            .batches
            .iter()
            .flat_map(|batch| batch.commands.iter());
        let sizes = commands
            .filter(|command| may_store_payload(command))
            .map(command_bytes);
        let (bytes, largest) = sizes.fold((0, 0), |(sum, largest), bytes| {
            (sum + bytes, bytes.max(largest))
        });
        self.applied_bytes += bytes;
        if bytes == 0 || (self.is_passing && largest < LARGE_BYTES) {
            return;
        }
        while self.kept_bytes > KEPT_BYTES_MAX {
            self.kept_bytes -= self
                .kept
                .pop_front()
                .map_or(self.kept_bytes, |(.., bytes)| bytes);
        }
        self.kept.push_back((index, Arc::clone(proposal), bytes));
        self.kept_bytes += bytes;
    }

    /// Adds to each record where the log has its payload, and forgets the entries.
    pub(super) fn locate(&mut self, records: Vec<replica::NewRecord>) -> Vec<NewRecord> {
        let staying_bytes: usize = records
            .iter()
            .map(|record| record.value.len() + ESTIMATED_EXTRA_BYTES)
            .sum();
        let is_passing = self.applied_bytes >= PASSING_BYTES_MIN
            && staying_bytes * STAYING_PART < self.applied_bytes;
        let entries = std::mem::replace(
            self,
            Self {
                is_passing,
                ..Self::default()
            },
        );
        let by_address =
            LazyCell::new(|| entries.places(PayloadSpan::BYTES_MIN, |bytes| bytes.as_ptr().addr()));
        // The parts of an upload are copied into one buffer.
        let by_content = LazyCell::new(|| entries.places(LARGE_BYTES, hash));
        let copy = |record: &replica::NewRecord| {
            let PayloadSpan {
                at, len, address, ..
            } = record.payload?;
            let large = record
                .value
                .get(at..at + len)
                .filter(|_| len >= LARGE_BYTES);
            let (index, from_end) = *by_address
                .get(&(address, len))
                .or_else(|| by_content.get(&(hash(large?), len)))?;
            Some(LogCopy {
                at,
                len,
                index,
                from_end,
            })
        };
        let located = |it: replica::NewRecord| NewRecord {
            copy: copy(&it),
            key: it.key,
            value: it.value,
            summary: it.summary,
        };
        records.into_iter().map(located).collect()
    }

    /// The byte strings of at least `bytes_min` in the entries, by `key` and length. A longer one
    /// is listed in the parts in which it is stored.
    fn places<K: Hash + Eq>(
        &self,
        bytes_min: usize,
        key: impl Fn(&[u8]) -> K,
    ) -> AHashMap<(K, usize), Place> {
        let mut places = AHashMap::new();
        let mut found = Vec::new();
        for (index, proposal, _) in &self.kept {
            let mut len = 0;
            let note = |bytes: &[u8]| {
                if bytes.len() >= bytes_min {
                    let parts = bytes.chunks(PART_BYTES).zip((len..).step_by(PART_BYTES));
                    found.extend(parts.map(|(part, at)| ((key(part), part.len()), at)));
                }
                len += bytes.len();
            };
            // The proposal is the last field of its entry.
            if bincode::serde::encode_into_writer(
                &**proposal,
                Visitor(note),
                bincode::config::standard(),
            )
            .is_ok()
            {
                places.extend(found.drain(..).map(|(key, at)| (key, (*index, len - at))));
            }
            found.clear();
        }
        places
    }
}

fn may_store_payload(command: &Command) -> bool {
    use Command::{Channel, Enqueue, Part, QueueCopies, QueueRetained, Restore, StoreCopy, Take};
    matches!(
        command,
        Enqueue { .. }
            | Take(_)
            | Part(_)
            | Channel(_)
            | QueueRetained(_)
            | Restore(_)
            | QueueCopies { .. }
            | StoreCopy { .. }
    )
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = AHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// Passes the output of an encoding to a function. A byte string arrives as the original slice.
struct Visitor<F>(F);

impl<F: FnMut(&[u8])> Writer for Visitor<F> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        (self.0)(bytes);
        Ok(())
    }
}
