//! Metrics of the delays that come from a node's environment: its CPU limit and the network.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{Counter, GaugeVec, IntCounter, Opts, Registry};

use super::cpu_throttling::CpuThrottling;
use super::native_metrics::{added, counter};

#[derive(Debug)]
pub struct DelayMetrics {
    periods_total: IntCounter,
    throttled_periods_total: IntCounter,
    throttled_seconds_total: Counter,
    round_trips: GaugeVec,
    /// The peers that have a series. The lock also keeps two scrapes from adding the same increase.
    peers: Mutex<Vec<String>>,
}

impl DelayMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let seconds = Counter::new(
            "troupemq_cpu_throttled_seconds_total",
            "Time for which the CPU limit stopped the node's control group, summed over all CPUs.",
        )?;
        let round_trips = Opts::new(
            "troupemq_peer_link_round_trip_seconds",
            "The smoothed round trip of this node's pings to another node.",
        );
        Ok(Self {
            periods_total: counter(
                registry,
                "cpu_periods_total",
                "Periods in which the node's control group ran under a CPU limit.",
            )?,
            throttled_periods_total: counter(
                registry,
                "cpu_throttled_periods_total",
                "Periods in which the node's control group used up its CPU limit.",
            )?,
            throttled_seconds_total: added(registry, seconds)?,
            round_trips: added(registry, GaugeVec::new(round_trips, &["peer"])?)?,
            peers: Mutex::default(),
        })
    }

    /// `round_trips` is by the peer's name.
    pub fn sample(&self, round_trips: &BTreeMap<String, Duration>) {
        self.set(CpuThrottling::current().unwrap_or_default(), round_trips);
    }

    fn set(&self, cpu: CpuThrottling, round_trips: &BTreeMap<String, Duration>) {
        let mut peers = self.peers.lock();
        for (counter, total) in [
            (&self.periods_total, cpu.periods),
            (&self.throttled_periods_total, cpu.throttled_periods),
        ] {
            counter.inc_by(total.saturating_sub(counter.get()));
        }
        let seconds = Duration::from_micros(cpu.throttled_us).as_secs_f64();
        let increase = seconds - self.throttled_seconds_total.get();
        self.throttled_seconds_total.inc_by(increase.max(0.0));
        for peer in peers.iter().filter(|it| !round_trips.contains_key(*it)) {
            let _absent = self.round_trips.remove_label_values(&[peer]);
        }
        *peers = round_trips.keys().cloned().collect();
        for (peer, round_trip) in round_trips {
            let gauge = self.round_trips.with_label_values(&[peer]);
            gauge.set(round_trip.as_secs_f64());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn totals_are_copied_and_a_lost_peer_has_no_round_trip() {
        let metrics = Metrics::new().unwrap();
        for (periods, peer) in [(4, "lost"), (10, "b")] {
            let cpu = CpuThrottling {
                periods,
                throttled_periods: periods / 2,
                throttled_us: periods * 250_000,
            };
            let round_trips = [(peer.to_owned(), Duration::from_millis(30))].into();
            metrics.vitals.delays.set(cpu, &round_trips);
        }
        let text = metrics.encode();
        for line in [
            "troupemq_cpu_periods_total 10",
            "troupemq_cpu_throttled_periods_total 5",
            "troupemq_cpu_throttled_seconds_total 2.5",
            "troupemq_peer_link_round_trip_seconds{peer=\"b\"} 0.03",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
        assert!(!text.contains("peer=\"lost\""));
    }
}
