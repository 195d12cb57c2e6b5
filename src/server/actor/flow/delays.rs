//! The delays that come from a node's CPU limit and from the network. This module is pure.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::flush_time::WINDOW_MS;

/// Nodes send it to each other as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delays {
    /// The share of the recent periods in which the node used up its CPU limit. `None` without one.
    pub throttled_percent: Option<u64>,
    /// By the peer's name.
    pub round_trips_us: BTreeMap<String, u64>,
}

/// Computes the throttled share from samples of the kernel's totals.
#[derive(Debug, Default)]
pub(crate) struct ThrottlingMeter {
    /// The monotonic time in ms, all periods and the throttled ones. Oldest first.
    samples: VecDeque<(u64, u64, u64)>,
}

impl ThrottlingMeter {
    /// Returns the percentage within the window.
    pub(crate) fn sample(&mut self, mono_ms: u64, periods: u64, throttled: u64) -> u64 {
        self.samples.push_back((mono_ms, periods, throttled));
        while (self.samples.get(1)).is_some_and(|(at_ms, ..)| at_ms + WINDOW_MS <= mono_ms) {
            self.samples.pop_front();
        }
        let (_, periods_before, throttled_before) = self.samples[0];
        (throttled.saturating_sub(throttled_before) * 100)
            .checked_div(periods.saturating_sub(periods_before))
            .map_or(0, |percent| percent.min(100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_periods_of_the_last_ten_seconds_count() {
        let mut meter = ThrottlingMeter::default();
        let totals = [(0, 500, 400), (5, 550, 445), (10, 600, 445), (15, 650, 445)];
        assert_eq!(
            totals.map(|(second, all, throttled)| meter.sample(second * 1_000, all, throttled)),
            [0, 90, 45, 0]
        );
    }
}
