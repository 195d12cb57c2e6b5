//! The `troupemq_*` metric that says when a stored queue will be full.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};

use super::native_metrics::added;

/// The values of the labels `kind`, `queue` and `command`.
type ForecastLabels = [String; 3];

#[derive(Debug)]
pub struct ForecastMetrics {
    seconds: IntGaugeVec,
    last: Mutex<BTreeMap<ForecastLabels, u64>>,
}

impl ForecastMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let seconds = Opts::new(
            "troupemq_queue_full_in_seconds",
            "The time until a steadily growing queue is full, or 0 if it is. The command deletes its messages.",
        );
        let seconds = IntGaugeVec::new(seconds, &["kind", "queue", "command"])?;
        Ok(Self {
            seconds: added(registry, seconds)?,
            last: Mutex::default(),
        })
    }

    /// Replaces all series.
    pub fn set(&self, forecasts: BTreeMap<ForecastLabels, u64>) {
        let mut last = self.last.lock();
        for gone in last.keys().filter(|it| !forecasts.contains_key(*it)) {
            let _absent = self.seconds.remove_label_values(gone);
        }
        for (labels, seconds) in &forecasts {
            let seconds = i64::try_from(*seconds).unwrap_or(i64::MAX);
            self.seconds.with_label_values(labels).set(seconds);
        }
        *last = forecasts;
    }
}
