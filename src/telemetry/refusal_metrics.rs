//! `troupemq_connect_refusals_total`, which counts every refused MQTT connect by its cause.

use prometheus::{IntCounter, IntCounterVec, Opts, Registry};

use super::native_metrics::added;
use crate::signal::refusal::RefusalCause;

#[derive(Debug)]
pub struct RefusalMetrics {
    /// In the order of `RefusalCause::ALL`.
    by_cause: [IntCounter; RefusalCause::ALL.len()],
}

impl RefusalMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let options = Opts::new(
            "troupemq_connect_refusals_total",
            "MQTT connections that were refused, by cause.",
        );
        let all = added(registry, IntCounterVec::new(options, &["cause"])?)?;
        Ok(Self {
            by_cause: RefusalCause::ALL.map(|cause| all.with_label_values(&[cause.label()])),
        })
    }

    pub fn count(&self, cause: RefusalCause) {
        if let Some(counter) = self.by_cause.get(cause as usize) {
            counter.inc();
        }
    }

    /// The refusals of all causes.
    pub fn total(&self) -> u64 {
        self.by_cause.iter().map(IntCounter::get).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn every_cause_has_its_own_series_from_the_start() {
        let metrics = Metrics::new().unwrap();
        for (before, cause) in (0..).zip(RefusalCause::ALL) {
            let label = cause.label();
            let has = |count| {
                let line =
                    format!("troupemq_connect_refusals_total{{cause=\"{label}\"}} {count}\n");
                metrics.encode().contains(&line)
            };
            assert!(has(0), "{label}");
            metrics.refusals.count(cause);
            assert!(has(1), "{label}");
            assert_eq!(metrics.refusals.total(), before + 1);
        }
    }
}
