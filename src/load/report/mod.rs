//! The result of a run as text, JSON or HTML: figures, latencies, faults, and whether the load
//! generator was the bottleneck.

pub(crate) mod chart;
mod combine;
pub(crate) mod file;
mod headline;
pub(crate) mod html;
mod labels;
pub(crate) mod progress;
mod tables;
pub(crate) mod text;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::file::RunResult;
pub(crate) use self::labels::{FigureKey, TimesKey};
#[cfg(test)]
use self::text::text_report;
use crate::measure::latency::Times;
use crate::measure::units::show;

/// Thread utilisation at which the load generator may be the bottleneck.
pub(crate) const BUSY_MAX: f64 = 0.9;
/// Scheduling lag at p99, in milliseconds, above which an open loop is not keeping its rate.
pub(crate) const LAG_P99_MS_MAX: f64 = 10.0;

/// One measured value.
#[derive(Debug, Clone, PartialEq)]
pub struct Figure {
    /// The stable key in the JSON output.
    pub key: &'static str,
    pub label: &'static str,
    pub unit: &'static str,
    pub value: f64,
}

/// One interval of the time series. Rates are per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Slice {
    /// End of the interval, since the start of the run.
    pub at_ms: f64,
    /// Whether the interval ended within the measurement window.
    pub measured: bool,
    #[serde(rename = "connects_per_s")]
    pub connects: f64,
    #[serde(rename = "sent_per_s")]
    pub sent: f64,
    #[serde(rename = "acknowledged_per_s")]
    pub acknowledged: f64,
    #[serde(rename = "received_per_s")]
    pub received: f64,
    /// Open connections at the end of the interval.
    pub connected: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

/// The load generator's own utilisation.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ToolUse {
    pub threads: usize,
    /// Utilisation of the busiest thread while measuring, from 0 to 1.
    pub busiest: Option<f64>,
    /// Scheduling lag of the open loop at p99, in milliseconds. `None` for a closed loop.
    pub lag_p99_ms: Option<f64>,
}

/// The result of a scene.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    pub scene: &'static str,
    /// The options of the run.
    pub settings: Map<String, Value>,
    pub figures: Vec<Figure>,
    /// Latency summaries, each with its key and label.
    pub times: Vec<(&'static str, &'static str, Times)>,
    pub series: Vec<Slice>,
    /// Failures and violated guarantees. Any entry makes the exit status 1.
    pub faults: Vec<String>,
    /// Hints for interpreting the result.
    pub notes: Vec<String>,
    pub interrupted: bool,
    pub tool: ToolUse,
}

impl ToolUse {
    /// Explains why the load generator may have limited the figures, if it may have.
    pub(crate) fn bottleneck(&self) -> Option<String> {
        let busy = self.busiest.filter(|busy| *busy >= BUSY_MAX);
        let late = self.lag_p99_ms.filter(|lag| *lag > LAG_P99_MS_MAX);
        let mut why = Vec::new();
        if let Some(busy) = busy {
            why.push(format!(
                "one of its {} thread(s) was busy {:.0} % of the time",
                self.threads,
                busy * 100.0
            ));
        }
        if let Some(late) = late {
            why.push(format!("its open loop was {} ms late at p99", show(late)));
        }
        (!why.is_empty()).then(|| {
            format!(
                "the load tool may have been the bottleneck: {}",
                why.join("; ")
            )
        })
    }
}

impl Outcome {
    pub fn is_fine(&self) -> bool {
        self.faults.is_empty()
    }

    /// Looks up a figure by key.
    pub fn figure(&self, key: &str) -> Option<f64> {
        self.figures
            .iter()
            .find(|figure| figure.key == key)
            .map(|figure| figure.value)
    }

    /// Looks up a latency summary by key.
    pub fn times(&self, key: &str) -> Option<Times> {
        self.times
            .iter()
            .find(|(of, _, _)| *of == key)
            .map(|(_, _, times)| *times)
    }

    pub(super) fn add(&mut self, key: FigureKey, value: f64) {
        let key = key.name();
        let label = labels::figure(self.scene, &self.settings, key);
        self.figures.push(Figure {
            key,
            label,
            unit: labels::unit(key),
            value,
        });
    }

    pub(super) fn add_times(&mut self, key: TimesKey, times: Times) {
        let key = key.name();
        self.times
            .push((key, labels::times(self.scene, key), times));
    }

    pub(super) fn fault_if(&mut self, count: u64, what: &str) {
        if count > 0 {
            self.faults.push(format!("{} {what}", show(count as f64)));
        }
    }

    /// Formats the result as a text table.
    #[cfg(test)]
    pub(crate) fn table(&self) -> String {
        text_report(&[RunResult::of(self)])
    }

    /// Formats the result as JSON.
    pub fn json(&self) -> Value {
        RunResult::of(self).json()
    }
}

#[cfg(test)]
#[path = "report_test.rs"]
mod tests;
