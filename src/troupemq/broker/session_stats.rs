//! Statistics that need a scan of all sessions: queue lengths, wills and persistent sessions.
//!
//! A shard applies no commands during a scan and may hold a million sessions. So each sample scans
//! at most [`BUDGET`] sessions, starting with the shards scanned longest ago, and reuses earlier
//! counts for the rest. A shard above the budget is scanned at most once per [`LARGE_MS`]. On a
//! node with fewer sessions than the budget, every sample is current.

use std::collections::BTreeMap;

use crate::replica::session::{Queue, QueueHead};
use crate::replica::{ShardId, State};
use crate::telemetry::Histogram;
use crate::telemetry::histogram::MESSAGES;

/// Sessions scanned per sample, which takes about 2 ms.
const BUDGET: usize = 50_000;
/// Minimum time between scans of a shard that exceeds the budget on its own.
const LARGE_MS: u64 = 10_000;

/// The result of a scan.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SessionCounts {
    pub(super) persistent: usize,
    pub(super) wills: usize,
    pub(super) nearly_full: usize,
    /// Lengths of the queues of persistent sessions, and of shared subscriptions.
    pub(super) sessions: Histogram,
    pub(super) groups: Histogram,
}

impl Default for SessionCounts {
    fn default() -> Self {
        Self {
            persistent: 0,
            wills: 0,
            nearly_full: 0,
            sessions: Histogram::new(MESSAGES),
            groups: Histogram::new(MESSAGES),
        }
    }
}

impl SessionCounts {
    #[expect(
        clippy::cast_precision_loss,
        reason = "lengths of queues, far below 2^53"
    )]
    pub(super) fn of(state: &State) -> Self {
        let mut counted = Self::default();
        let nearly_bytes = state
            .limits()
            .map_or(u64::MAX, |limits| limits.queue_bytes_max / 5 * 4);
        let is_nearly_full = |queue: &Queue, head: &QueueHead| {
            queue.is_nearly_full(head) || queue.bytes() >= nearly_bytes
        };
        for session in state
            .stored_sessions_to_count()
            .filter(|session| !crate::replica::consumer::is_internal(&session.client))
        {
            counted.wills += usize::from(session.will.is_some());
            if session.is_persistent() {
                counted.persistent += 1;
                counted.sessions.observe(session.queue.len() as f64);
            }
            let is_limited = !state.is_session_unlimited(&session.client);
            counted.nearly_full +=
                usize::from(is_limited && is_nearly_full(&session.queue, &session.queue_head));
        }
        for (_, group) in state.groups() {
            counted.groups.observe(group.queue.entries.len() as f64);
            let is_limited = !state.has_unlimited_queues();
            counted.nearly_full +=
                usize::from(is_limited && is_nearly_full(&group.queue, &group.queue_head));
        }
        counted
    }

    pub(super) fn add_all<'a>(&mut self, others: impl Iterator<Item = &'a Self>) {
        for other in others {
            self.persistent += other.persistent;
            self.wills += other.wills;
            self.nearly_full += other.nearly_full;
            self.sessions.add(&other.sessions);
            self.groups.add(&other.groups);
        }
    }
}

/// The latest counts for the shards that this node leads.
#[derive(Debug, Default)]
pub(super) struct SessionStats {
    counts: BTreeMap<ShardId, (u64, SessionCounts)>,
}

impl SessionStats {
    /// Refreshes and returns the counts of the shards in `led`. `size` returns a shard's number of
    /// sessions, and `count` scans it.
    pub(super) fn sample(
        &mut self,
        led: &[ShardId],
        now_ms: u64,
        size: impl Fn(ShardId) -> usize,
        count: impl Fn(ShardId) -> SessionCounts,
    ) -> impl Iterator<Item = &SessionCounts> {
        self.counts.retain(|shard, _| led.contains(shard));
        let counted_ms = |shard: &ShardId| self.counts.get(shard).map(|(at_ms, _)| *at_ms);
        let mut oldest_first: Vec<(Option<u64>, ShardId)> = led
            .iter()
            .map(|shard| (counted_ms(shard), *shard))
            .collect();
        oldest_first.sort_unstable();
        let mut left = BUDGET;
        for (counted_ms, shard) in oldest_first {
            let sessions = size(shard);
            let is_large = sessions > BUDGET;
            let is_due = counted_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= LARGE_MS);
            let affordable = if is_large {
                is_due && left == BUDGET
            } else {
                sessions <= left
            };
            // A shard without earlier counts is always scanned.
            if affordable || counted_ms.is_none() {
                left = left.saturating_sub(sessions);
                self.counts.insert(shard, (now_ms, count(shard)));
            }
        }
        self.counts.values().map(|(_, counted)| counted)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Takes a sample and returns the shards that were scanned.
    fn scanned(session_stats: &mut SessionStats, sizes: &[(u16, usize)], now_ms: u64) -> Vec<u16> {
        let led: Vec<ShardId> = sizes.iter().map(|(shard, _)| ShardId(*shard)).collect();
        let size = |of: ShardId| {
            sizes
                .iter()
                .find(|(shard, _)| *shard == of.0)
                .map_or(0, |(_, size)| *size)
        };
        let seen = RefCell::new(Vec::new());
        let count = |shard: ShardId| {
            seen.borrow_mut().push(shard.0);
            SessionCounts {
                persistent: size(shard),
                ..SessionCounts::default()
            }
        };
        let mut sum = SessionCounts::default();
        sum.add_all(session_stats.sample(&led, now_ms, size, count));
        assert_eq!(
            sum.persistent,
            sizes.iter().map(|(_, size)| size).sum::<usize>(),
            "nothing is missing"
        );
        let mut seen = seen.into_inner();
        seen.sort_unstable();
        seen
    }

    #[test]
    fn few_sessions_are_counted_in_each_scan() {
        let mut session_stats = SessionStats::default();
        for now_ms in [0, 1, 2] {
            assert_eq!(
                scanned(
                    &mut session_stats,
                    &[(0, 10), (1, 20), (2, BUDGET - 30)],
                    now_ms
                ),
                [0, 1, 2]
            );
        }
    }

    #[test]
    fn many_sessions_are_counted_in_turns() {
        let mut session_stats = SessionStats::default();
        let sizes = [(0, BUDGET / 2), (1, BUDGET / 2), (2, BUDGET / 2)];
        assert_eq!(
            scanned(&mut session_stats, &sizes, 0),
            [0, 1, 2],
            "the first time"
        );
        assert_eq!(scanned(&mut session_stats, &sizes, 1), [0, 1]);
        assert_eq!(scanned(&mut session_stats, &sizes, 2), [0, 2]);
        assert_eq!(scanned(&mut session_stats, &sizes, 3), [0, 1]);
    }

    #[test]
    fn a_large_shard_is_counted_now_and_then_and_one_at_a_time() {
        let mut session_stats = SessionStats::default();
        let sizes = [(0, BUDGET * 4), (1, BUDGET * 4), (2, 1)];
        assert_eq!(
            scanned(&mut session_stats, &sizes, 0),
            [0, 1, 2],
            "the first time"
        );
        assert_eq!(scanned(&mut session_stats, &sizes, LARGE_MS - 1), [2]);
        let first = scanned(&mut session_stats, &sizes, LARGE_MS);
        let second = scanned(&mut session_stats, &sizes, LARGE_MS + 1);
        let large: Vec<u16> = first
            .iter()
            .chain(&second)
            .copied()
            .filter(|shard| *shard < 2)
            .collect();
        assert_eq!(large, [0, 1], "{first:?} {second:?}");
        assert!(first.iter().filter(|shard| **shard < 2).count() == 1);
    }

    #[test]
    fn a_shard_that_is_not_led_any_more_is_forgotten() {
        let mut session_stats = SessionStats::default();
        scanned(&mut session_stats, &[(0, 10), (1, 20)], 0);
        assert_eq!(scanned(&mut session_stats, &[(1, 20)], 1), [1]);
        assert_eq!(session_stats.counts.len(), 1);
    }
}
