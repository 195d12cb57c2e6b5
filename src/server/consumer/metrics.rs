//! The `troupemq_connector_*` metrics. A node without connectors exports none of them.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, Opts};

use super::left_out::LeftOut;
use super::status::{ConnectorState, ConnectorStatus};

const LABELS: [&str; 2] = ["connector", "kind"];

type Metric = (&'static str, &'static str, fn(&ConnectorStatus) -> u64);

const GAUGES: [Metric; 7] = [
    (
        "troupemq_connector_running",
        "1 if this node runs the connector and it works",
        |status| u64::from(status.state == ConnectorState::Running),
    ),
    (
        "troupemq_connector_failing",
        "1 if this node runs the connector and it is retrying or falling behind",
        |status| u64::from(status.state == ConnectorState::Failing),
    ),
    (
        "troupemq_connector_backlog_messages",
        "Messages in the connector's queue",
        |status| status.backlog,
    ),
    (
        "troupemq_connector_backlog_bytes",
        "Bytes in the connector's queue",
        |status| status.backlog_bytes,
    ),
    (
        "troupemq_connector_backlog_limit_messages",
        "The limit of the connector's queue, or 0 if it has none",
        |status| status.backlog_max,
    ),
    (
        "troupemq_connector_oldest_message_age_seconds",
        "Age of the oldest queued message",
        |status| status.oldest_age_ms.unwrap_or(0) / 1000,
    ),
    (
        "troupemq_connector_dead_letters",
        "Dead letters that the broker holds for the connector",
        |status| status.dead_letters.unwrap_or(0),
    ),
];
const COUNTERS: [Metric; 3] = [
    (
        "troupemq_connector_delivered_total",
        "Messages that the connector passed on",
        |status| status.delivered,
    ),
    (
        "troupemq_connector_rejected_total",
        "Messages that the connector could never pass on",
        |status| status.rejected,
    ),
    (
        "troupemq_connector_failures_total",
        "Failed attempts of the connector",
        |status| status.failures,
    ),
];

const LEFT_OUT: (&str, &str) = (
    "troupemq_connector_left_out_total",
    "Messages that the connector did not pass on, by reason",
);

/// A connector's status, and how many messages it has left out for each reason.
pub(super) type Sample = (ConnectorStatus, Vec<(LeftOut, u64)>);

/// Builds the metrics from the connectors' status at each scrape.
pub(super) struct ConnectorMetrics<F> {
    descriptions: Vec<Desc>,
    read: F,
}

impl<F> ConnectorMetrics<F> {
    pub(super) fn new(read: F) -> Self {
        let describe = |(name, help, _): &Metric| {
            Desc::new(
                (*name).to_owned(),
                (*help).to_owned(),
                LABELS.map(str::to_owned).into(),
                std::collections::HashMap::new(),
            )
            .ok()
        };
        let left_out = left_out()
            .map(|counter| counter.desc().into_iter().cloned().collect::<Vec<_>>())
            .unwrap_or_default();
        Self {
            descriptions: GAUGES
                .iter()
                .chain(&COUNTERS)
                .filter_map(describe)
                .chain(left_out)
                .collect(),
            read,
        }
    }
}

impl<F: Fn() -> Vec<Sample> + Send + Sync> Collector for ConnectorMetrics<F> {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (connectors, reasons): (Vec<_>, Vec<_>) = (self.read)().into_iter().unzip();
        let mut families = Vec::new();
        for (name, help, value) in GAUGES {
            let Ok(gauge) = GaugeVec::new(Opts::new(name, help), &LABELS) else {
                continue;
            };
            connectors.iter().for_each(|status| {
                gauge
                    .with_label_values(&[&status.name, &status.kind])
                    .set(value(status) as f64)
            });
            families.extend(gauge.collect());
        }
        for (name, help, value) in COUNTERS {
            let Ok(counter) = CounterVec::new(Opts::new(name, help), &LABELS) else {
                continue;
            };
            for status in &connectors {
                counter
                    .with_label_values(&[&status.name, &status.kind])
                    .inc_by(value(status) as f64);
            }
            families.extend(counter.collect());
        }
        if let Ok(counter) = left_out() {
            for (status, reasons) in connectors.iter().zip(reasons) {
                // The zeros let `increase` see the first loss.
                for (reason, count) in LeftOut::ALL
                    .map(|reason| (reason, 0))
                    .into_iter()
                    .chain(reasons)
                {
                    counter
                        .with_label_values(&[&*status.name, &*status.kind, reason.label()])
                        .inc_by(count as f64);
                }
            }
            families.extend(counter.collect());
        }
        families
    }
}

fn left_out() -> prometheus::Result<CounterVec> {
    CounterVec::new(
        Opts::new(LEFT_OUT.0, LEFT_OUT.1),
        &[LABELS[0], LABELS[1], "reason"],
    )
}
