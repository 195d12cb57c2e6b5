//! The publishers that wait for a full stored queue, or for the cluster's memory or disks.
//!
//! Such a wait can last for days, and thousands of publishers can share it. So each sample resumes
//! only a few of them, and twice as many as have found room after the last one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use ahash::AHashMap;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::receiver_window::{Usage, Wait};
use crate::replica::QueueOwner;

/// The fewest publishers that try again at a time.
const RESUMED_MIN: usize = 8;
/// They try this often although their queue is still full. Its subscription may have ended, or its
/// subscriber may have stopped acknowledging.
const RETRY_MS: u64 = 1_000;
/// A subscriber that finishes no message for this long does not acknowledge.
const STALL_MS: u64 = 2_000;
/// A cause is forgotten once no message has met it for this long.
const FORGET_MS: u64 = 10_000;

/// What publishers wait for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Cause {
    Queue(QueueOwner),
    /// A limit of the cluster, or a tenant's share of it.
    Limit {
        tenant: Option<Box<str>>,
    },
}

/// All times are monotonic.
#[derive(Debug, Default)]
struct Waiting {
    /// Its address identifies this wait among those for receivers.
    key: Box<AtomicU32>,
    publishers: VecDeque<oneshot::Sender<u32>>,
    /// When the last message came.
    met_ms: u64,
    resumed_ms: u64,
    /// The publishers of the last sample that have not come back.
    passed: usize,
    /// The position of the queue's subscriber, and since when it has that.
    progress: Option<(u64, u64)>,
}

impl Waiting {
    fn resume(&mut self, mono_ms: u64) {
        let count = (2 * self.passed).max(RESUMED_MIN);
        let turns = std::iter::from_fn(|| self.publishers.pop_front());
        let resumed = turns.filter_map(|turn| turn.send(1).ok());
        self.passed = resumed.take(count).count();
        self.resumed_ms = mono_ms;
    }
}

#[derive(Debug, Default)]
pub(crate) struct RoomWaits {
    by_cause: Mutex<AHashMap<Cause, Waiting>>,
}

impl RoomWaits {
    /// Queues a publisher. One that `has_turn` was resumed, and has found no room.
    pub(crate) fn wait(&self, cause: Cause, has_turn: bool, mono_ms: u64) -> Wait {
        let mut by_cause = self.by_cause.lock();
        let waiting = by_cause.entry(cause).or_default();
        let (resume, turn) = oneshot::channel();
        if waiting.publishers.len() == waiting.publishers.capacity() {
            // Clients can reconnect faster than their turns come.
            waiting.publishers.retain(|it| !it.is_closed());
            waiting.publishers.reserve(waiting.publishers.len());
        }
        waiting.publishers.push_back(resume);
        waiting.passed = waiting.passed.saturating_sub(has_turn.into());
        waiting.met_ms = mono_ms;
        Wait {
            receiver: Usage(&waiting.key).key(),
            turn,
            place: 0,
            backlog_len: Arc::default(),
            delayed: Vec::new(),
        }
    }

    /// Whether the subscriber of a full queue, which is at this position, still finishes messages.
    pub(crate) fn is_acknowledging(&self, owner: QueueOwner, position: u64, mono_ms: u64) -> bool {
        let mut by_cause = self.by_cause.lock();
        let waiting = by_cause.entry(Cause::Queue(owner)).or_default();
        waiting.met_ms = mono_ms;
        waiting.progress.take_if(|(known, _)| *known != position);
        let (_, since_ms) = waiting.progress.get_or_insert((position, mono_ms));
        mono_ms.saturating_sub(*since_ms) < STALL_MS
    }

    /// Call it after each sample of the room.
    pub(crate) fn resume(&self, mono_ms: u64, is_full: impl Fn(&QueueOwner) -> bool) {
        let mut by_cause = self.by_cause.lock();
        by_cause.retain(|_, it| {
            !it.publishers.is_empty() || mono_ms.saturating_sub(it.met_ms) < FORGET_MS
        });
        let mut queues = Vec::new();
        for (cause, waiting) in &mut *by_cause {
            let is_due =
                waiting.passed > 0 || mono_ms.saturating_sub(waiting.resumed_ms) >= RETRY_MS;
            match cause {
                Cause::Queue(owner) if !is_due && !waiting.publishers.is_empty() => {
                    queues.push(owner.clone());
                }
                Cause::Queue(_) | Cause::Limit { .. } => waiting.resume(mono_ms),
            }
        }
        // Publishers must not wait for this lock while a shard is read.
        drop(by_cause);
        for owner in queues.into_iter().filter(|it| !is_full(it)) {
            if let Some(waiting) = self.by_cause.lock().get_mut(&Cause::Queue(owner)) {
                waiting.resume(mono_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> QueueOwner {
        QueueOwner::Session("backend".into())
    }

    fn wait(waits: &RoomWaits, has_turn: bool) -> Wait {
        waits.wait(Cause::Queue(owner()), has_turn, 0)
    }

    /// Takes a sample, and removes and counts the publishers that it resumes.
    fn resumed(waits: &RoomWaits, waiting: &mut Vec<Wait>, mono_ms: u64, is_full: bool) -> usize {
        waits.resume(mono_ms, |_| is_full);
        let resumed = waiting.extract_if(.., |it| it.turn.try_recv().is_ok());
        resumed.count()
    }

    #[test]
    fn few_publishers_try_while_the_queue_is_full_and_all_follow_once_it_has_room() {
        let waits = RoomWaits::default();
        let mut waiting: Vec<Wait> = (0..1_000).map(|_| wait(&waits, false)).collect();
        assert_eq!(resumed(&waits, &mut waiting, 100, true), 0);
        assert_eq!(resumed(&waits, &mut waiting, 1_000, true), 8);
        waiting.extend((0..8).map(|_| wait(&waits, true)));
        assert_eq!(resumed(&waits, &mut waiting, 1_100, true), 0);
        let counts = [(); 7].map(|()| resumed(&waits, &mut waiting, 1_200, false));
        assert_eq!(counts, [8, 16, 32, 64, 128, 256, 496]);
    }

    #[test]
    fn publishers_that_have_left_take_no_memory_and_no_turn() {
        let waits = RoomWaits::default();
        (0..1_000).for_each(|_| drop(wait(&waits, false)));
        let mut waiting = vec![wait(&waits, false)];
        assert!(
            waits
                .by_cause
                .lock()
                .values()
                .all(|it| it.publishers.len() < 9)
        );
        assert_eq!(resumed(&waits, &mut waiting, 100, false), 1);
        waits.resume(FORGET_MS, |_| false);
        assert!(waits.by_cause.lock().is_empty());
    }

    #[test]
    fn a_subscriber_acknowledges_until_it_has_finished_nothing_for_two_seconds() {
        let waits = RoomWaits::default();
        let readings = [(1, 0), (1, 1_999), (1, 2_000), (2, 5_000), (2, 7_000)];
        let results = readings.map(|(position, ms)| waits.is_acknowledging(owner(), position, ms));
        assert_eq!(results, [true, true, false, true, false]);
    }
}
