//! The time that each node's data volume takes to flush the log. This module is pure.
//!
//! One flush covers all writes that wait, so a volume can be flushing all the time at a small part
//! of its highest rate. A busy volume therefore counts as saturated only if it is also slow, or if
//! publishers are held back.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::replica::NodeId;

/// The figures cover this time. A node's report is ignored after as long.
pub(super) const WINDOW_MS: u64 = 10_000;
/// The nodes take turns in a commit, so even a volume that limits it pauses.
const BUSY_PERCENT: f64 = 50.0;
/// Network SSDs are faster than this, unless they are throttled.
const SLOW_MS: f64 = 10.0;

/// The recent flushes of one node. Nodes send it to each other as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct FlushTime {
    /// The mean. An idle node keeps its last value.
    pub milliseconds: f64,
    /// The percentage of the time that the node spent in flushes.
    pub utilization: f64,
    pub saturated: bool,
}

impl FlushTime {
    /// What an operator should know about a saturated volume.
    pub(crate) fn warning(&self, node: &str) -> Option<String> {
        self.saturated.then(|| format!(
            "{node} is limited by its data volume, which is flushing {:.0} % of the time at {:.1} ms per flush: \
             if stored messages are too slow, use a faster volume",
            self.utilization, self.milliseconds
        ))
    }
}

/// Computes a [`FlushTime`] from samples of the storage's counters.
#[derive(Debug, Default)]
pub(crate) struct FlushMeter {
    /// The monotonic time in ms, the number of flushes and their seconds. Oldest first.
    samples: VecDeque<(u64, u64, f64)>,
    last: Option<FlushTime>,
    /// The state lasts for a window, so that it does not change with each sample.
    saturated_until_ms: u64,
}

impl FlushMeter {
    /// Takes the totals since the start, and whether the node holds back publishers.
    /// Returns `None` until the first flush.
    pub(crate) fn sample(
        &mut self,
        mono_ms: u64,
        flushes: u64,
        seconds: f64,
        holds_back: bool,
    ) -> Option<FlushTime> {
        while self
            .samples
            .get(1)
            .is_some_and(|(at_ms, ..)| at_ms + WINDOW_MS <= mono_ms)
        {
            self.samples.pop_front();
        }
        let (from_ms, flushes_before, seconds_before) =
            self.samples.front().copied().unwrap_or((mono_ms, 0, 0.0));
        self.samples.push_back((mono_ms, flushes, seconds));
        let busy_ms = (seconds - seconds_before) * 1000.0;
        let milliseconds = match flushes.saturating_sub(flushes_before) {
            0 => self.last?.milliseconds,
            count => (busy_ms / count as f64 * 100.0).round() / 100.0,
        };
        let elapsed_ms = mono_ms.saturating_sub(from_ms).max(WINDOW_MS);
        let utilization = (busy_ms * 100.0 / elapsed_ms as f64).round().min(100.0);
        if utilization >= BUSY_PERCENT && (holds_back || milliseconds >= SLOW_MS) {
            self.saturated_until_ms = mono_ms + WINDOW_MS;
        }
        self.last = Some(FlushTime {
            milliseconds,
            utilization,
            saturated: mono_ms < self.saturated_until_ms,
        });
        self.last
    }

    pub(crate) fn is_saturated(&self) -> bool {
        self.last.is_some_and(|last| last.saturated)
    }
}

pub(crate) type FlushReports = Reports<FlushTime>;

/// The last report of each node, including this one, with the monotonic time of its arrival.
#[derive(Debug)]
pub struct Reports<T>(Mutex<BTreeMap<NodeId, (T, u64)>>);

impl<T> Default for Reports<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Reports<T> {
    pub(crate) fn insert(&self, node: NodeId, report: T, mono_ms: u64) {
        let mut reports = self.0.lock();
        reports.retain(|_, (_, at_ms)| mono_ms < *at_ms + WINDOW_MS);
        reports.insert(node, (report, mono_ms));
    }

    /// `None` if the node has not reported recently.
    pub(crate) fn get(&self, node: NodeId, mono_ms: u64) -> Option<T> {
        let (report, at_ms) = self.0.lock().get(&node)?.clone();
        (mono_ms < at_ms + WINDOW_MS).then_some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_volume_is_saturated_if_it_is_slow_or_publishers_are_held_back() {
        let mut meter = FlushMeter::default();
        assert_eq!(meter.sample(0, 0, 0.0, false), None);
        let (mut mono_ms, mut flushes, mut busy_s) = (0, 0, 0.0);
        // Phases of some seconds, each with a rate of flushes.
        for (seconds, rate, milliseconds, holds_back, utilization, saturated) in [
            (2, 250, 4.0, true, 20.0, false),
            (10, 225, 4.0, false, 90.0, false),
            (1, 225, 4.0, true, 90.0, true),
            (9, 225, 4.0, false, 90.0, true),
            (20, 0, 4.0, false, 0.0, false),
            (10, 5, 20.0, false, 10.0, false),
            (10, 40, 20.0, false, 80.0, true),
        ] {
            for _ in 0..seconds {
                mono_ms += 1000;
                flushes += rate;
                busy_s += rate as f64 * milliseconds / 1000.0;
                meter.sample(mono_ms, flushes, busy_s, holds_back);
            }
            assert_eq!(
                meter.last,
                Some(FlushTime {
                    milliseconds,
                    utilization,
                    saturated
                })
            );
            assert!(meter.samples.len() <= 11);
        }
    }

    #[test]
    fn a_report_keeps_its_encoding_and_expires() {
        const JSON: &str = r#"{"milliseconds":4.25,"utilization":93.0,"saturated":true}"#;
        let reports = FlushReports::default();
        reports.insert(1, serde_json::from_str(JSON).unwrap(), 0);
        assert_eq!(
            serde_json::to_string(&reports.get(1, WINDOW_MS - 1)).unwrap(),
            JSON
        );
        assert_eq!(reports.get(1, WINDOW_MS), None);
    }
}
