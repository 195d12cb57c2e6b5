//! This node's view of a shard's time, which the shard's leader stamps into proposals.
//!
//! Shard time starts at the first leader's wall clock and then advances at the rate of the
//! monotonic clocks. It ignores steps of any wall clock, so a wrong clock neither expires stored
//! messages nor keeps them alive. Every replica follows the stamps, so any of them can lead next.
//!
//! A node describes shard time as its wall clock plus a *skew* (see `replica::time`). The skew
//! changes only if that sum is off by more than `TOLERANCE_MS`, so with correct clocks it is 0.
//! After a restart, a node asks its peers for the time (`tasks::shard_tick::peer_time`). Only if
//! they do not know it either, the wall clock plus the stored skew tells how long the node was
//! down.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;

use crate::env::clock::{monotonic_ms, wall_ms};
use crate::replica::NodeId;

/// Differences between clocks up to this are ignored. The errors add up: a message's time is
/// converted twice for each of the up to three shards that it passes.
const TOLERANCE_MS: i64 = 200;
/// Bounds that are further apart than this do not show that the wall clock is right.
pub(crate) const PRECISE_MS: i64 = 500;
/// A stamp that seems older than this when it is applied is a reason to measure again.
const STAMP_AGE_MS_MAX: i64 = 300;
/// The cached skew is used until the wall clock has moved this far against the monotonic clock.
const STEP_MS: u64 = 100;

/// The clock of a shard on this node.
#[derive(Debug, Default)]
pub struct ShardClock {
    estimate: Mutex<Estimate>,
    /// A copy of the estimate's skew, and `Reading::wall` at that time. Every read of the shard
    /// needs the skew, and must not wait for the lock.
    skew_ms: AtomicI64,
    wall: AtomicI64,
    /// Whether this node may stamp proposals, because its peers have told it what they know.
    may_lead: AtomicBool,
    /// The peers that have done so.
    pub(crate) reported_by: Mutex<BTreeSet<NodeId>>,
}

/// The local clocks at one moment.
#[derive(Debug, Clone, Copy)]
struct Reading {
    monotonic_ms: i64,
    /// The wall clock as an offset from the monotonic clock. It changes only with a step.
    wall: i64,
}

impl Reading {
    fn now() -> Self {
        Self::of(wall_ms(), monotonic_ms())
    }

    fn of(wall_ms: u64, monotonic_ms: u64) -> Self {
        let monotonic_ms = signed(monotonic_ms);
        Self {
            monotonic_ms,
            wall: signed(wall_ms) - monotonic_ms,
        }
    }

    /// A time as an offset from the monotonic clock.
    fn offset_of(self, at_ms: u64) -> i64 {
        signed(at_ms) - self.monotonic_ms
    }
}

/// Leaves room for sums and differences.
fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).min(i64::MAX / 8)
}

/// Bounds on the shard's time, as offsets from the monotonic clock.
#[derive(Debug, Default)]
struct Estimate {
    /// Any stamp is a lower bound, because it was made before it was applied.
    earliest: Option<i64>,
    /// Unknown until this node has led or has measured a round trip. Until then, the wall clock is
    /// the only evidence of downtime.
    latest: Option<i64>,
    skew_ms: i64,
    /// The last stamp. It falls behind the bounds if this node's clock runs faster than the
    /// leader's.
    followed: i64,
}

impl Estimate {
    fn follow(&mut self, at_ms: u64, now: Reading) {
        self.followed = now.offset_of(at_ms);
        self.earliest = self.earliest.max(Some(now.offset_of(at_ms)));
        self.latest = self.latest.and(self.latest.max(self.earliest));
    }

    /// Never raises the bound, because a slow measurement would let a wrong wall clock fit.
    fn limit(&mut self, at_ms: u64, now: Reading) {
        let latest = self.latest.unwrap_or(i64::MAX).min(now.offset_of(at_ms));
        self.latest = Some(latest);
        self.earliest = self.earliest.map(|earliest| earliest.min(latest));
    }

    fn may_be_ahead(&self) -> bool {
        self.latest
            .and(self.earliest)
            .is_some_and(|earliest| earliest - self.followed > STAMP_AGE_MS_MAX)
    }

    /// Corrects the skew if the bounds rule it out.
    fn correct(&mut self, now: Reading) {
        let Some(earliest) = self.earliest else {
            return;
        };
        let fits = |skew_ms: i64| {
            let offset = now.wall.saturating_add(skew_ms);
            offset >= earliest - TOLERANCE_MS
                && self
                    .latest
                    .is_none_or(|latest| offset <= latest + TOLERANCE_MS)
        };
        // A wrong wall clock also fits between the wide bounds of a slow measurement.
        let may_reset = self
            .latest
            .is_some_and(|latest| latest - earliest <= PRECISE_MS || !fits(self.skew_ms));
        if may_reset && fits(0) {
            self.skew_ms = 0;
        } else if !fits(self.skew_ms) {
            self.skew_ms = earliest - now.wall;
        }
    }

    /// The time for a stamp. The leader's time is the shard's by definition, so it is both bounds.
    fn lead(&mut self, now: Reading) -> u64 {
        self.correct(now);
        let by_wall = now.wall.saturating_add(self.skew_ms);
        let offset = self
            .earliest
            .map_or(by_wall, |earliest| earliest.max(by_wall));
        self.earliest = Some(offset);
        self.latest = Some(offset);
        u64::try_from(offset.saturating_add(now.monotonic_ms)).unwrap_or(0)
    }
}

impl ShardClock {
    /// The clock of a loaded shard, from its last stamp and this node's stored skew.
    pub(crate) fn resume(last_at_ms: u64, skew_ms: i64) -> Self {
        let clock = Self {
            estimate: Mutex::new(Estimate {
                skew_ms,
                ..Estimate::default()
            }),
            ..Self::default()
        };
        clock.follow(last_at_ms);
        clock
    }

    /// The shard's time now, in ms. Only the leader may call this.
    pub(crate) fn now_ms(&self) -> u64 {
        self.update(Estimate::lead)
    }

    /// Advances the clock to at least `at_ms`, a stamp from any leader.
    pub(crate) fn follow(&self, at_ms: u64) {
        self.update(|estimate, now| estimate.follow(at_ms, now));
    }

    /// Records that the shard's time is now at most `at_ms`.
    pub(crate) fn limit(&self, at_ms: u64) {
        self.update(|estimate, now| estimate.limit(at_ms, now));
    }

    /// Whether this node has led the shard or measured its time. Until then the skew rests on the
    /// wall clock, which may have changed since the skew was stored.
    pub(crate) fn is_measured(&self) -> bool {
        self.estimate.lock().latest.is_some()
    }

    /// Whether the last stamp was so far behind this node's estimate that the estimate may have
    /// drifted.
    pub(crate) fn may_be_ahead(&self) -> bool {
        self.estimate.lock().may_be_ahead()
    }

    /// The shard's time now, if this node has measured it.
    pub fn measured_ms(&self) -> Option<u64> {
        let estimate = self.estimate.lock();
        let offset = estimate.latest.and(estimate.earliest)?;
        u64::try_from(offset.saturating_add(Reading::now().monotonic_ms)).ok()
    }

    /// Lets this node stamp proposals when it leads.
    pub(crate) fn allow_leading(&self) {
        self.may_lead.store(true, Ordering::Release);
    }

    pub(crate) fn may_lead(&self) -> bool {
        self.may_lead.load(Ordering::Acquire)
    }

    /// The shard's time minus this node's wall clock.
    pub fn skew_ms(&self) -> i64 {
        if Reading::now()
            .wall
            .abs_diff(self.wall.load(Ordering::Acquire))
            > STEP_MS
        {
            self.update(|_, _| ());
        }
        self.skew_ms.load(Ordering::Relaxed)
    }

    fn update<R>(&self, change: impl FnOnce(&mut Estimate, Reading) -> R) -> R {
        let mut estimate = self.estimate.lock();
        let now = Reading::now();
        let result = change(&mut estimate, now);
        estimate.correct(now);
        self.skew_ms.store(estimate.skew_ms, Ordering::Relaxed);
        self.wall.store(now.wall, Ordering::Release);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const START_MS: u64 = 100 * HOUR_MS;

    /// A node that has loaded a shard whose last stamp is `START_MS`.
    fn loaded(skew_ms: i64, now: Reading) -> Estimate {
        let mut estimate = Estimate {
            skew_ms,
            ..Estimate::default()
        };
        estimate.follow(START_MS, now);
        estimate
    }

    #[test]
    fn a_leader_ignores_steps_of_its_wall_clock() {
        let mut estimate = Estimate::default();
        for (monotonic_ms, wall_ms, skew_ms) in [
            (0, START_MS, 0),
            (100, START_MS + 100 - 600_000, 600_000),
            (1_000, START_MS + 1_000 - 600_000, 600_000),
            (2_000, START_MS + 2_000 + HOUR_MS, -3_600_000),
            (3_000, START_MS + 3_000, 0),
        ] {
            assert_eq!(
                estimate.lead(Reading::of(wall_ms, monotonic_ms)),
                START_MS + monotonic_ms
            );
            assert_eq!(estimate.skew_ms, skew_ms);
        }
    }

    #[test]
    fn small_differences_leave_no_skew() {
        let mut estimate = Estimate::default();
        estimate.lead(Reading::of(START_MS, 0));
        assert_eq!(
            estimate.lead(Reading::of(START_MS + 280, 100)),
            START_MS + 280
        );
        assert_eq!(
            estimate.lead(Reading::of(START_MS + 200, 200)),
            START_MS + 380,
            "it never goes back"
        );
        assert_eq!(estimate.skew_ms, 0);
    }

    #[test]
    fn a_difference_that_would_shorten_an_interval_by_seconds_over_three_shards_is_corrected() {
        for ahead_ms in [-400, 400] {
            let now = Reading::of(START_MS.saturating_add_signed(ahead_ms), 0);
            let mut estimate = loaded(0, now);
            estimate.limit(START_MS + 10, now);
            estimate.correct(now);
            assert_eq!(estimate.skew_ms, -ahead_ms);
        }
    }

    #[test]
    fn downtime_counts_at_any_stored_skew() {
        for skew_ms in [-3_600_000, 0, 3_600_000] {
            let now = Reading::of((START_MS + 2 * HOUR_MS).saturating_add_signed(-skew_ms), 5);
            assert_eq!(loaded(skew_ms, now).lead(now), START_MS + 2 * HOUR_MS);
        }
    }

    #[test]
    fn a_stored_time_that_is_ahead_becomes_the_skew() {
        let now = Reading::of(START_MS - HOUR_MS, 5);
        let mut estimate = loaded(0, now);
        assert_eq!(
            (estimate.lead(now), estimate.skew_ms),
            (START_MS, 3_600_000)
        );
    }

    #[test]
    fn a_follower_whose_clock_is_ahead_continues_the_time_of_its_leader() {
        let at = |monotonic_ms| Reading::of(START_MS + HOUR_MS + monotonic_ms, monotonic_ms);
        let mut estimate = loaded(0, at(0));
        estimate.follow(START_MS + 90, at(100));
        estimate.limit(START_MS + 110, at(100));
        assert_eq!(estimate.lead(at(5_000)), START_MS + 5_000);
    }

    #[test]
    fn a_slow_measurement_does_not_let_a_wrong_wall_clock_fit() {
        let now = Reading::of(START_MS + 4_000, 0);
        let mut estimate = loaded(0, now);
        for round_trip_ms in [10, 3_500] {
            estimate.limit(START_MS + round_trip_ms, now);
            estimate.correct(now);
            assert_eq!(estimate.skew_ms, -4_000);
        }
    }

    #[test]
    fn a_slow_first_measurement_keeps_the_stored_skew() {
        let now = Reading::of(START_MS + 4_000, 0);
        let mut estimate = loaded(-4_000, now);
        estimate.limit(START_MS + 5_000, now);
        assert_eq!((estimate.lead(now), estimate.skew_ms), (START_MS, -4_000));
    }

    #[test]
    fn a_follower_notices_that_its_clock_runs_fast() {
        let at = |monotonic_ms| Reading::of(START_MS + monotonic_ms, monotonic_ms);
        let mut estimate = loaded(0, at(0));
        estimate.limit(START_MS + 10, at(0));
        estimate.follow(START_MS + 9_800, at(10_000));
        assert!(!estimate.may_be_ahead());
        estimate.follow(START_MS + 19_600, at(20_000));
        assert!(estimate.may_be_ahead());
        estimate.limit(START_MS + 19_610, at(20_000));
        assert!(!estimate.may_be_ahead());
    }

    #[test]
    fn late_stamps_do_not_change_the_skew() {
        let now = Reading::of(START_MS + HOUR_MS, 5);
        let mut estimate = loaded(0, now);
        estimate.follow(START_MS + 1_000, now);
        estimate.correct(now);
        assert_eq!(estimate.skew_ms, 0, "the replica is catching up");
        estimate.limit(START_MS + HOUR_MS + 20, now);
        estimate.correct(now);
        assert_eq!(estimate.skew_ms, 0);
    }

    #[test]
    fn the_clock_follows_the_timestamps_of_another_leader() {
        let clock = ShardClock::default();
        let ahead_ms = clock.now_ms() + 3_600_000;
        clock.follow(ahead_ms);
        clock.follow(5);
        let first = clock.now_ms();
        assert!((ahead_ms..ahead_ms + 60_000).contains(&first));
        assert!((3_540_000..=3_601_000).contains(&clock.skew_ms()));
        let began = std::time::Instant::now();
        while clock.now_ms() < first + 20 {
            assert!(began.elapsed().as_secs() < 60, "it stands still");
        }
    }
}
