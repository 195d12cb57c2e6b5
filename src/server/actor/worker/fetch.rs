//! Reads queued messages from disk, off the arbiter threads. A node runs a few reads at a time, and
//! a queue runs one. Queues that need the same payload share one copy.
//!
//! Dispatchers and connectors share a budget in each shard. A connection does not: it reads what
//! its socket's allowance holds, or one larger message, which it frees if the socket is full
//! (`client/write/download.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::actor::context::ServerContext;
use crate::actor::context::limits::FETCHES_MAX;
use crate::actor::memory::buffers::scale::BATCH_BYTES;
use crate::cluster::blocking::blocking_read;
use crate::cluster::clock::monotonic_ms;
use crate::mqtt::Message;
use crate::replica::session::QueueEntry;
use crate::replica::{Command, Fetch, QueueRead, ReadError, ShardId, State};

/// A queued payload of this size is stored apart from its entry, so it can be freed and read again.
pub(crate) use crate::replica::large_payload::APART_BYTES_MIN as RELOADED_BYTES_MIN;

/// A large read takes one permit for each of these, so that the largest ones run alone.
const PERMIT_BYTES: usize = 8 * 1024 * 1024;

/// Delay before an empty or failed read is retried. A delivery waits like this for the repair of a
/// damaged message.
pub(crate) const RETRY: Duration = Duration::from_millis(100);

/// Delay before a read checks again whether the budget for fetched payloads allows it.
const BUDGET_POLL: Duration = Duration::from_millis(50);
/// One read per shard may exceed the budget this often, so that stalled connectors and shared
/// subscriptions which hold all of it cannot stop the others.
const EXCEED_INTERVAL_MS: u64 = 250;

/// Waits for a permit and for the shard's budget, then reads the entries.
pub(crate) async fn run(turns: Arc<Semaphore>, fetch: Fetch) -> Result<Vec<QueueEntry>, ReadError> {
    let mut force = false;
    loop {
        let Ok(turn) = Arc::clone(&turns).acquire_owned().await else {
            return Ok(Vec::new());
        };
        let attempt = fetch.clone();
        let reading = blocking_read(move || {
            let read = attempt.run_within_budget(force);
            drop(turn);
            read
        });
        if let Some(entries) = reading.await.map_err(task_failed)?? {
            return Ok(entries);
        }
        while fetch.is_budget_spent() && !force {
            tokio::time::sleep(BUDGET_POLL).await;
            force = fetch.may_exceed_budget(monotonic_ms(), EXCEED_INTERVAL_MS);
        }
    }
}

/// Like `run`, but a connection's large message waits only for other large messages.
pub(crate) async fn run_by_size(
    node: Arc<ServerContext>,
    fetch: Fetch,
) -> Result<Vec<QueueEntry>, ReadError> {
    if fetch.size_bytes() <= BATCH_BYTES {
        return run(Arc::clone(&node.limits.fetches), fetch).await;
    }
    let permits = fetch.size_bytes().div_ceil(PERMIT_BYTES).min(FETCHES_MAX);
    let turn = Arc::clone(&node.limits.large_fetches)
        .acquire_many_owned(u32::try_from(permits).unwrap_or(1))
        .await;
    // The permits come back with the result, so that results cannot pile up for a busy arbiter.
    let reading = blocking_read(move || (fetch.run(), turn));
    reading.await.map_err(task_failed)?.0
}

pub(crate) fn task_failed(error: impl std::fmt::Display) -> ReadError {
    ReadError(format!("the read task failed: {error}"))
}

/// The result of `read_message`.
pub(crate) enum Lookup {
    Found(Arc<Message>),
    /// The entry has left its queue, or its message was given up as damaged.
    Gone,
    /// The connection that needs the message is being closed.
    Abandoned,
}

/// Waits until the replica has the message of entry `seq`. `read` returns the first entry from
/// there on, or `None` if the message is no longer needed.
pub(crate) async fn read_message(
    node: &Arc<ServerContext>,
    (shard, seq): (ShardId, u64),
    read: impl Fn(&State) -> Option<QueueRead>,
) -> Lookup {
    let of = |entry: QueueEntry| entry.message.map_or(Lookup::Gone, Lookup::Found);
    let incarnation = node.incarnation();
    let mut fetched = Fetched::default();
    let mut has_caught_up = false;
    while node.incarnation() == incarnation
        && let Some(mut read) = node.read(shard, &read).flatten()
    {
        match read.found.pop().map(|found| (found.seq, found.entry)) {
            Some((next, _)) if next != seq => return Lookup::Gone,
            Some((_, Some(entry))) => return of(entry),
            Some((_, None)) => {
                let Some(fetch) = read.fetch else { break };
                fetched.begin(read.queue, seq);
                if fetched.end(run_by_size(Arc::clone(node), fetch).await) {
                    return fetched.take(read.queue, seq).map_or(Lookup::Abandoned, of);
                }
                fetched.stop_where_missing(node);
                fetched.resume();
            }
            None if has_caught_up => return Lookup::Gone,
            None => {
                has_caught_up = node.submit(shard, Command::no_op()).await.is_ok();
                if has_caught_up {
                    continue;
                }
            }
        }
        tokio::time::sleep(RETRY).await;
    }
    Lookup::Abandoned
}

/// One queue's entries that were read but not yet delivered, and the state of its current read.
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    queue: u64,
    entries: VecDeque<QueueEntry>,
    under_way: bool,
    /// The first entry of the read, and how many consecutive reads did not find it.
    first: u64,
    missed: u32,
    /// The reads of this queue that succeeded.
    reads: u8,
}

/// A queue reads ahead while it holds fewer entries than this.
const HELD_MAX: usize = 64;
/// Each of them counts this much towards the socket's allowance.
const HELD_ENTRY_BYTES: usize = 1024;

/// About 10 s of retries, enough for a snapshot to finish replacing the state.
const MISSED_MAX: u32 = 100;

impl Fetched {
    /// Takes an entry if it has been read, and discards earlier ones.
    pub(crate) fn take(&mut self, queue: u64, seq: u64) -> Option<QueueEntry> {
        if queue != self.queue {
            self.entries.clear();
        }
        while self.entries.pop_front_if(|entry| entry.seq < seq).is_some() {}
        self.entries.pop_front_if(|entry| entry.seq == seq)
    }

    /// Marks the start of a read from entry `first`. Returns false if a read is already running.
    pub(crate) fn begin(&mut self, queue: u64, first: u64) -> bool {
        if self.under_way {
            return false;
        }
        if (self.queue, self.first) != (queue, first) {
            self.missed = 0;
        }
        if self.queue != queue {
            self.entries = VecDeque::new();
            self.reads = 0;
        }
        self.queue = queue;
        self.first = first;
        self.under_way = true;
        true
    }

    /// Stores the result of a read. Returns false if it failed or lacks the first entry, which may
    /// have been removed. The caller then waits, calls `resume` and retries.
    pub(crate) fn end(&mut self, read: Result<Vec<QueueEntry>, ReadError>) -> bool {
        match read {
            Ok(entries) => {
                let is_there = entries.first().is_some_and(|entry| entry.seq == self.first);
                self.entries.retain(|held| held.seq < self.first);
                self.entries.extend(entries);
                self.reads = self.reads.saturating_add(is_there.into());
                self.under_way = !is_there;
                self.missed += u32::from(!is_there);
                is_there
            }
            // The cluster repairs the message or gives it up, and logs that.
            Err(error) if error.is_damaged() => false,
            Err(error) => {
                tracing::error!(%error, "a queued message cannot be read");
                false
            }
        }
    }

    /// The queue and the entry after which to read ahead, for a queue that has delivered up to
    /// `cursor`. It takes two reads to get there, so a client that acknowledges nothing holds no
    /// more than its window.
    pub(crate) fn ahead_of(&self, cursor: u64, allowance: usize) -> Option<(u64, u64)> {
        let held_max = HELD_MAX.min(allowance / HELD_ENTRY_BYTES);
        let is_due = self.reads >= 2 && !self.under_way && self.entries.len() < held_max;
        is_due.then(|| {
            (
                self.queue,
                self.entries
                    .back()
                    .map_or(cursor, |last| last.seq.max(cursor)),
            )
        })
    }

    /// Frees a message that exceeds the allowance. Such a message is read alone.
    pub(crate) fn free_above(&mut self, allowance: usize) {
        let is_large = |message: &Arc<Message>| message.memory_bytes() > allowance;
        self.entries
            .pop_back_if(|entry| entry.message.as_ref().is_some_and(is_large));
    }

    /// Ends reading ahead, until the queue has needed two more reads.
    pub(crate) fn rest(&mut self) {
        self.reads = 0;
    }

    /// The entry that stays missing, which means that the disk lost acknowledged data.
    fn lost(&self) -> Option<u64> {
        (self.missed >= MISSED_MAX).then_some(self.first)
    }

    /// Stops the node if an entry stays missing. The next start reports the damage, and other
    /// replicas still have the entry.
    pub(crate) fn stop_where_missing(&self, node: &ServerContext) {
        if let (Some(number), Some(cluster)) = (self.lost(), node.cluster()) {
            cluster.stop_storage(format!("message {number} of a queue is missing on disk"));
        }
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.under_way
    }

    pub(crate) fn resume(&mut self) {
        self.under_way = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::{QoS, SubscriptionIds};

    fn entries(seqs: &[u64]) -> Vec<QueueEntry> {
        let entry = |seq: &u64| QueueEntry {
            seq: *seq,
            qos: QoS::AtLeastOnce,
            retain: false,
            retained_origin: false,
            subscription_ids: SubscriptionIds::new(),
            message: None,
            routing_ns: None,
        };
        seqs.iter().map(entry).collect()
    }

    #[test]
    fn fetched_entries_are_found_by_sequence_and_missing_ones_are_skipped() {
        let mut fetched = Fetched::default();
        assert!(fetched.begin(1, 3) && !fetched.begin(1, 3));
        assert!(fetched.end(Ok(entries(&[3, 4, 6, 9]))));
        let found = [4, 5, 6, 8, 9, 10].map(|seq| fetched.take(1, seq).map(|entry| entry.seq));
        assert_eq!(found, [Some(4), None, Some(6), None, Some(9), None]);
    }

    #[test]
    fn a_queue_reads_ahead_after_two_reads_and_keeps_fetched_entries() {
        let mut fetched = Fetched::default();
        assert!(
            fetched.begin(1, 1) && fetched.end(Ok(entries(&[1]))) && fetched.take(1, 1).is_some()
        );
        assert_eq!(fetched.ahead_of(1, usize::MAX), None);
        assert!(fetched.begin(1, 2) && fetched.end(Ok(entries(&[2, 3]))));
        assert_eq!(fetched.ahead_of(1, usize::MAX), Some((1, 3)));
        assert_eq!(fetched.ahead_of(1, 2 * HELD_ENTRY_BYTES), None);
        assert!(fetched.begin(1, 4) && fetched.ahead_of(1, usize::MAX).is_none());
        assert!(fetched.end(Ok(entries(&(4..4 + HELD_MAX as u64).collect::<Vec<_>>()))));
        assert_eq!(fetched.ahead_of(1, usize::MAX), None, "it holds enough");
        assert!((2..6).all(|seq| fetched.take(1, seq).is_some()));
    }

    #[test]
    fn entries_fetched_for_another_queue_of_the_same_name_are_dropped() {
        let mut fetched = Fetched::default();
        assert!(fetched.begin(1, 1));
        assert!(fetched.end(Ok(entries(&[1, 2]))));
        assert_eq!(fetched.take(2, 1), None);
        assert_eq!(fetched.take(1, 1), None);
    }

    #[test]
    fn only_an_entry_that_is_missing_again_and_again_is_lost() {
        let mut fetched = Fetched::default();
        let mut miss = |first, times| {
            for _ in 0..times {
                assert!(fetched.begin(1, first) && !fetched.end(Ok(Vec::new())));
                fetched.resume();
            }
            fetched.lost()
        };
        assert_eq!(miss(5, MISSED_MAX - 1), None);
        assert_eq!(miss(6, MISSED_MAX - 1), None, "another entry");
        assert_eq!(miss(6, 1), Some(6));
    }

    #[test]
    fn nothing_else_is_read_until_a_pause_after_a_failure_is_over() {
        let mut fetched = Fetched::default();
        assert!(fetched.begin(1, 5));
        assert!(!fetched.end(Err(ReadError("broken".to_owned()))));
        assert!(!fetched.begin(1, 5));
        fetched.resume();
        assert!(fetched.begin(1, 5));
        assert!(!fetched.end(Ok(Vec::new())));
        fetched.resume();
        assert!(fetched.begin(1, 5));
        assert!(
            !fetched.end(Ok(entries(&[6]))),
            "the first is gone, or being replaced"
        );
        assert_eq!(fetched.take(1, 6).map(|entry| entry.seq), Some(6));
    }
}
