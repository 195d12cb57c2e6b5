//! The budget of log entries, and group commit across shards.
//!
//! Every node appends the entries of all groups, so each keeps the same budget by itself. Leaders
//! that wait for it are due at the same time, and their entries share one flush.
//!
//! A *round* has at most one entry of each shard. The first leader whose collected commands are due
//! starts it. The other leaders follow when that entry reaches their nodes, so no clocks need to
//! agree. Each node delays its flush briefly, until it has as many entries as the last rounds had.
//!
//! An entry outside a round is flushed at once. No entry is acknowledged before its flush.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The time that an entry takes from the budget of all groups, which so allows 350 a second. An
/// entry costs three nodes as much CPU as dozens of commands.
const ENTRY_COST: Duration = Duration::from_nanos(1_000_000_000 / 350);
const BURST: Duration = ENTRY_COST.saturating_mul(30);
/// The longest wait of a command for others, and so the longest time from one round to the next.
pub const WAIT_MAX: Duration = Duration::from_millis(10);
/// Waiting clients can start rounds far more often than the budget allows. A shard without such
/// clients joins none of those for this long after its last entry.
pub const JOIN_PAUSE: Duration = Duration::from_millis(5);
/// A round is open for this part of the time since the previous one, up to the limit.
const OPEN_FRACTION: u32 = 3;
const OPEN_MAX: Duration = Duration::from_millis(3);

/// One node's view of the rounds.
#[derive(Default)]
pub struct Rounds {
    state: Mutex<State>,
    pub started: Notify,
    pub is_single_node: bool,
}

#[derive(Default)]
struct State {
    round: Option<Round>,
    /// By group, the index of its last entry that was part of a round.
    last_indexes: BTreeMap<u16, u64>,
    budget: Budget,
}

struct Round {
    started: Instant,
    open_until: Instant,
    /// It was started when the budget allowed it.
    is_due: bool,
    /// The groups that have joined, and whether their entries are appended.
    groups: BTreeMap<u16, bool>,
    /// The entries that were appended while this round was open, and likewise in the previous one.
    entries: usize,
    previous_entries: usize,
    /// The flush waits for this many entries.
    awaited: usize,
}

struct Budget {
    /// When the budget will be whole again.
    full_at: Instant,
    entry_cost: Duration,
    /// When the last entry that exceeded the budget is paid for.
    repaid: Option<Instant>,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            full_at: Instant::now(),
            entry_cost: ENTRY_COST,
            repaid: None,
        }
    }
}

impl Budget {
    /// See `Rounds::next_start`.
    fn next_start(&self, now: Instant) -> Option<Instant> {
        self.repaid.filter(|repaid| now < *repaid + WAIT_MAX)
    }

    /// Entries that do not wait can exceed the budget for good, so the debt is limited.
    fn charge(&mut self, now: Instant) {
        let full_at = self.full_at.max(now) + self.entry_cost;
        let debt = (full_at - now).saturating_sub(BURST);
        if debt <= WAIT_MAX {
            self.full_at = full_at;
        }
        if !debt.is_zero() {
            self.repaid = Some(now + debt.min(WAIT_MAX));
        }
    }
}

impl Rounds {
    pub fn new(is_single_node: bool) -> Self {
        Self {
            is_single_node,
            ..Self::default()
        }
    }

    /// Makes the group's next append part of the current round, or of a new one.
    pub fn join(&self, group: u16, now: Instant) {
        let mut state = self.state.lock();
        let is_due = state.budget.next_start(now).is_some_and(|at| at <= now);
        // The entry of a distant leader comes late, and starts no round before the next is due.
        if let Some(round) = &mut state.round
            && (now < round.open_until || (!is_due && now < round.started + WAIT_MAX))
            && !round.groups.contains_key(&group)
        {
            round.groups.insert(group, false);
            return;
        }
        let (pause, previous_entries, earlier_entries) =
            state.round.as_ref().map_or((WAIT_MAX, 0, 0), |last| {
                (now - last.started, last.entries, last.previous_entries)
            });
        // After a short pause, only the shards that join every round can be expected.
        let awaited = if pause < JOIN_PAUSE {
            previous_entries.min(earlier_entries)
        } else {
            previous_entries.max(earlier_entries)
        };
        state.round = Some(Round {
            started: now,
            open_until: now + OPEN_MAX.min(pause / OPEN_FRACTION),
            is_due,
            groups: BTreeMap::from([(group, false)]),
            entries: 0,
            previous_entries,
            awaited,
        });
        drop(state);
        self.started.notify_waiters();
    }

    /// Charges the budget for an append that ends at `index`. Returns how long its flush should
    /// wait for the other entries of its round.
    pub fn appended(&self, group: u16, index: u64, now: Instant) -> Option<Duration> {
        let state = &mut *self.state.lock();
        state.budget.charge(now);
        let round = state.round.as_mut()?;
        if std::mem::replace(round.groups.get_mut(&group)?, true) {
            return None;
        }
        state.last_indexes.insert(group, index);
        let left = round.open_until.checked_duration_since(now)?;
        round.entries += 1;
        (round.entries < round.awaited).then_some(left)
    }

    /// Makes an entry cost three quarters of a slow commit. One shard never exceeds such a budget.
    /// Several do, and then share their flushes in place of waiting for each other's.
    pub fn committed(&self, took: Duration) {
        self.state.lock().budget.entry_cost = (took.min(WAIT_MAX) * 3 / 4).max(ENTRY_COST);
    }

    /// Whether this is the group's newest entry that was part of a round.
    pub fn includes(&self, group: u16, index: u64) -> bool {
        self.state.lock().last_indexes.get(&group) == Some(&index)
    }

    /// Whether an entry of the group can still share the flush of the current round.
    pub fn is_open_for(&self, group: u16, now: Instant) -> bool {
        let is_open = |round: &Round| now < round.open_until && !round.groups.contains_key(&group);
        self.state.lock().round.as_ref().is_some_and(is_open)
    }

    /// Whether the current round was started when the budget allowed it.
    pub fn was_due(&self) -> bool {
        let state = self.state.lock();
        state.round.as_ref().is_some_and(|round| round.is_due)
    }

    /// When the budget allows the next round, which may have just passed. `None` while the cluster
    /// stays within its budget.
    pub fn next_start(&self, now: Instant) -> Option<Instant> {
        self.state.lock().budget.next_start(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Appends one entry for each of the first groups, and returns the delays of their flushes.
    fn round(rounds: &Rounds, groups: u16, now: Instant) -> Vec<Option<Duration>> {
        let append = |group| {
            rounds.join(group, now);
            rounds.appended(group, 7, now)
        };
        (1..=groups).map(append).collect()
    }

    #[test]
    fn a_flush_waits_for_as_many_entries_as_recent_rounds_had() {
        let rounds = Rounds::default();
        let start = Instant::now();
        let wait = Some(OPEN_MAX);
        for (at, delays) in [
            (0, &[None, None, None][..]),
            (10, &[wait, wait, None]),
            (20, &[wait, wait, None]),
            (23, &[Some(ms(1))]),
            (26, &[None, None]),
            (40, &[wait]),
            (50, &[wait]),
            (60, &[None, None]),
        ] {
            let groups = delays.len() as u16;
            assert_eq!(round(&rounds, groups, start + ms(at)), delays, "at {at}");
        }
    }

    #[test]
    fn an_entry_outside_the_round_is_flushed_at_once() {
        let rounds = Rounds::default();
        let start = Instant::now();
        round(&rounds, 3, start);
        round(&rounds, 3, start + ms(10));
        let now = start + ms(20);
        assert_eq!(round(&rounds, 1, now), [Some(OPEN_MAX)]);
        for group in [1, 2] {
            assert_eq!(rounds.appended(group, 8, now), None);
            assert!(rounds.includes(group, 7) && !rounds.includes(group, 8));
        }
    }

    #[test]
    fn a_distant_leader_is_not_awaited_and_starts_no_further_round() {
        let rounds = Rounds::default();
        let start = Instant::now();
        for now in [0, 10, 20, 30].map(|at| start + ms(at)) {
            assert_eq!(round(&rounds, 1, now), [None]);
            assert!(rounds.is_open_for(2, now) && !rounds.is_open_for(1, now));
            let late = now + ms(6);
            rounds.join(2, late);
            assert_eq!(rounds.appended(2, 7, late), None);
            assert!(!rounds.is_open_for(1, late) && !rounds.is_open_for(3, late));
        }
    }

    #[test]
    fn entries_within_the_budget_cause_no_wait() {
        let rounds = Rounds::default();
        let mut now = Instant::now();
        for group in (0..3).cycle().take(1_000) {
            now += ms(4);
            rounds.appended(group, 7, now);
            assert_eq!(rounds.next_start(now), None);
        }
    }

    #[test]
    fn several_shards_that_wait_for_a_slow_disk_exceed_the_budget_and_one_does_not() {
        for (groups, exceeds) in [(1, false), (2, true), (3, true)] {
            let rounds = Rounds::default();
            let mut now = Instant::now();
            for _ in 0..100 {
                now += ms(9);
                round(&rounds, groups, now);
                rounds.committed(ms(9));
            }
            assert_eq!(rounds.next_start(now).is_some(), exceeds, "{groups}");
        }
    }

    #[test]
    fn the_time_between_rounds_grows_with_their_entries_up_to_the_longest_wait() {
        for (groups, per_second) in [(1, 350), (2, 175), (5, 100), (16, 100)] {
            let rounds = Rounds::default();
            let mut now = Instant::now();
            let [_burst, steady] = [(); 2].map(|()| {
                let start = now;
                for _ in 0..per_second {
                    round(&rounds, groups, now);
                    now = rounds.next_start(now).unwrap_or(now);
                }
                now - start
            });
            assert!(steady.abs_diff(ms(1_000)) < ms(1), "{groups}: {steady:?}");
            assert_eq!(rounds.next_start(now + WAIT_MAX), None);
        }
    }
}
