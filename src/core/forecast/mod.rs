//! Forecasts when the largest stored queues will be full.
//!
//! Each period that ends now gives one estimate, and the earliest counts. Two rules keep a burst
//! from raising an alarm: only the slowest third of the period counts, and an estimate reaches at
//! most [`REACH`] times as far ahead as its period is long. So a queue that grows steadily is named
//! after a twenty-fifth of the time that it had, whether that is minutes or months.

#[cfg(test)]
mod forecast_test;
mod notice;
mod series;

use serde::{Deserialize, Serialize};

pub use notice::{Forecast, Receiver, Urgency, rounded};
use series::{Series, scale};

const REACH: u64 = 24;
const PERIOD_MS_MIN: u64 = 6_000;
/// The most queues that have a history.
pub const QUEUES_MAX: usize = 32;
/// A queue that shrinks at times must cause at least this fraction of all growth. Otherwise a queue
/// that only fluctuates would be named when something else fills the disk.
const GROWTH_SHARE_MIN: u64 = 16;

/// The size at which a queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// It falls by as much as the stored data grows.
    Room(u64),
    Fixed(u64),
}

impl Limit {
    fn bytes(self) -> u64 {
        match self {
            Self::Room(bytes) | Self::Fixed(bytes) => bytes,
        }
    }
}

/// The sizes of the largest queues, and of all stored data, over time.
///
/// Its time passes only with the samples. What was stored while the node was down is therefore one
/// step, which affects the forecast as little as a burst does.
///
/// Nodes save it as JSON, so the names of its fields must not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History<K> {
    now_ms: u64,
    stored: Series,
    queues: Vec<(K, Series)>,
}

impl<K> Default for History<K> {
    fn default() -> Self {
        Self {
            now_ms: 0,
            stored: Series::default(),
            queues: Vec::new(),
        }
    }
}

impl<K: Clone + PartialEq> History<K> {
    /// The queues that have a history.
    pub fn queues(&self) -> impl Iterator<Item = &K> {
        self.queues.iter().map(|(queue, _)| queue)
    }

    /// Adds a sample. `sizes` has those of [`Self::queues`] that still hold messages, and the largest
    /// other queues.
    pub fn sample(&mut self, elapsed_ms: u64, stored_bytes: u64, sizes: &[(K, u64)]) {
        self.now_ms = self.now_ms.saturating_add(elapsed_ms);
        let now_ms = self.now_ms;
        self.stored.push(now_ms, stored_bytes);
        self.queues.retain_mut(|(queue, series)| {
            let size = sizes.iter().find(|(it, _)| it == queue);
            size.map(|(_, bytes)| series.push(now_ms, *bytes)).is_some()
        });
        for (queue, bytes) in sizes {
            if !self.queues().any(|it| it == queue) && self.make_room(*bytes) {
                let mut series = Series::default();
                series.push(now_ms, *bytes);
                self.queues.push((queue.clone(), series));
            }
        }
    }

    /// A new queue replaces only one of less than half its size. Otherwise many similar queues would
    /// replace each other, and none would have a history.
    fn make_room(&mut self, bytes: u64) -> bool {
        if self.queues.len() < QUEUES_MAX {
            return true;
        }
        let sizes = self.queues.iter().map(|(_, series)| series.last_bytes());
        let smallest = sizes.enumerate().min_by_key(|(_, bytes)| *bytes);
        let replaced = smallest.filter(|(_, smallest)| *smallest < bytes / 2);
        replaced.map(|(at, _)| self.queues.remove(at)).is_some()
    }

    /// The time until a queue reaches its limit. `None` unless it has grown steadily for long enough.
    pub fn full_in_ms(&self, queue: &K, limit: Limit) -> Option<u64> {
        let (_, series) = self.queues.iter().find(|(it, _)| it == queue)?;
        let left_bytes = limit.bytes().saturating_sub(series.last_bytes());
        let rising_since_ms = series.rising_since_ms();
        let estimate = |start_ms: u64| {
            let period_ms = self.now_ms.checked_sub(start_ms)?;
            let own = series.steady_growth(start_ms, self.now_ms);
            if period_ms < PERIOD_MS_MIN || own == 0 {
                return None;
            }
            let all = match limit {
                Limit::Room(_) => own.max(self.stored.steady_growth(start_ms, self.now_ms)),
                Limit::Fixed(_) => 0,
            };
            let is_cause = start_ms >= rising_since_ms || own >= all / GROWTH_SHARE_MIN;
            scale(left_bytes, period_ms, own.saturating_add(all))
                .filter(|ms| is_cause && *ms <= period_ms.saturating_mul(REACH))
        };
        series.times().filter_map(estimate).min()
    }
}
