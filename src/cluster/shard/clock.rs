//! The shard's clock, which its leader stamps into proposals.
//!
//! It never goes back or stands still. After a leader whose wall clock was ahead, the next leader
//! continues from the last stamp at the rate of its monotonic clock, until its own wall clock
//! catches up. Every replica follows the stamps it applies, so any of them can lead next.

use parking_lot::Mutex;

use crate::env::clock::{monotonic_ms, wall_ms};

/// The clock of a shard on this node.
#[derive(Debug, Default)]
pub struct ShardClock {
    last: Mutex<Option<Last>>,
}

/// The latest known time, and the monotonic clock at that moment.
#[derive(Debug, Clone, Copy)]
struct Last {
    at_ms: u64,
    monotonic_ms: u64,
}

impl ShardClock {
    /// The shard's time now, ms since 1970.
    pub fn now_ms(&self) -> u64 {
        self.at(wall_ms(), monotonic_ms())
    }

    /// Advances the clock to at least `at_ms`, a stamp from any leader.
    pub fn follow(&self, at_ms: u64) {
        self.at(at_ms, monotonic_ms());
    }

    /// The shard's time at `monotonic_ms`, and at least `observed_ms`.
    fn at(&self, observed_ms: u64, monotonic_ms: u64) -> u64 {
        let mut last = self.last.lock();
        let gone_on = last.map_or(0, |last| last.at_ms.saturating_add(monotonic_ms.saturating_sub(last.monotonic_ms)));
        if observed_ms > gone_on {
            *last = Some(Last { at_ms: observed_ms, monotonic_ms });
        }
        observed_ms.max(gone_on)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_from_the_last_stamp_where_the_wall_clock_is_behind() {
        let clock = ShardClock::default();
        assert_eq!(clock.at(1_000_000, 5), 1_000_000);
        // The wall clock is set back by 600 s.
        assert_eq!(clock.at(400_100, 105), 1_000_100);
        assert_eq!(clock.at(401_000, 1_005), 1_001_000);
        // The wall clock moves ahead.
        assert_eq!(clock.at(2_000_000, 1_006), 2_000_000);
        assert_eq!(clock.at(2_000_001, 1_007), 2_000_001);
    }

    #[test]
    fn what_another_leader_stamped_is_followed() {
        let clock = ShardClock::default();
        let ahead_ms = clock.now_ms() + 3_600_000;
        clock.follow(ahead_ms);
        clock.follow(5);
        let first = clock.now_ms();
        assert!((ahead_ms..ahead_ms + 60_000).contains(&first));
        let began = std::time::Instant::now();
        while clock.now_ms() < first + 20 {
            assert!(began.elapsed().as_secs() < 60, "it stands still");
        }
    }
}
