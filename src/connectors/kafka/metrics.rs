//! The metrics of the Kafka bridge: HiveMQ's, whose names contain the mapping's id, and
//! `troupemq_kafka_*`.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts};
use troupemq_server::internal_client::InternalClient;
use troupemq_server::service::{ServiceContext, StartError};

use super::settings::{KafkaSettings, connector_name};

const TOTAL_SUCCESS: (&str, &str) = (
    "kafka_extension_total_success_count",
    "Records that Kafka acknowledged",
);

/// The counts of one mapping on this node. They survive a reload.
#[derive(Default)]
pub(super) struct Counters(Mutex<Counts>);

#[derive(Default, Clone)]
pub(super) struct Counts {
    /// Records handed to the producer, or read from Kafka.
    pub taken: u64,
    /// Records that Kafka acknowledged, or messages published.
    pub passed: u64,
    /// Records that Kafka can never take, by reason.
    pub failed: BTreeMap<&'static str, u64>,
    /// Records and headers that were left out, by reason.
    pub skipped: BTreeMap<&'static str, u64>,
    pub lag: u64,
    pub connected: bool,
}

impl Counters {
    pub(crate) fn update(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.0.lock());
    }

    pub(crate) fn skip(&self, reason: &'static str) {
        *self.0.lock().skipped.entry(reason).or_default() += 1;
    }
}

pub(super) struct KafkaMetrics {
    client: InternalClient,
    outbound: Mutex<BTreeMap<String, Arc<Counters>>>,
    inbound: Mutex<BTreeMap<String, Arc<Counters>>>,
    /// The counters of removed mappings, which may still be writing their queues.
    removed: Mutex<Vec<Arc<Counters>>>,
}

/// The registry's side. It is weak, because the client holds the registry.
struct Exporter(Desc, Weak<KafkaMetrics>);

impl KafkaMetrics {
    pub(crate) fn register(context: &ServiceContext) -> Result<Arc<Self>, StartError> {
        let failed = |error: &dyn std::fmt::Display| {
            StartError(format!("cannot register the Kafka metrics: {error}"))
        };
        let client = context.client().clone();
        let metrics = Arc::new(Self {
            client,
            outbound: Mutex::default(),
            inbound: Mutex::default(),
            removed: Mutex::default(),
        });
        let description = Desc::new(
            TOTAL_SUCCESS.0.to_owned(),
            TOTAL_SUCCESS.1.to_owned(),
            Vec::new(),
            HashMap::new(),
        );
        let exporter = Exporter(
            description.map_err(|error| failed(&error))?,
            Arc::downgrade(&metrics),
        );
        context
            .node()
            .metrics
            .register(Box::new(exporter))
            .map_err(|error| failed(&error))?;
        Ok(metrics)
    }

    pub(crate) fn outbound(&self, id: &str) -> Arc<Counters> {
        Arc::clone(self.outbound.lock().entry(id.to_owned()).or_default())
    }

    pub(crate) fn inbound(&self, id: &str) -> Arc<Counters> {
        Arc::clone(self.inbound.lock().entry(id.to_owned()).or_default())
    }

    /// Stops exporting the mappings that `settings` lacks.
    pub(crate) fn retain(&self, settings: &KafkaSettings) {
        self.inbound
            .lock()
            .retain(|id, _| settings.from_kafka.iter().any(|mapping| mapping.id == *id));
        let mut outbound = self.outbound.lock();
        let removed = outbound.extract_if(.., |id, _| {
            settings.to_kafka.iter().all(|mapping| mapping.id != *id)
        });
        self.removed
            .lock()
            .extend(removed.map(|(_, counters)| counters));
    }

    fn families(&self) -> prometheus::Result<Vec<MetricFamily>> {
        let snapshot =
            |mappings: &Mutex<BTreeMap<String, Arc<Counters>>>| -> Vec<(String, Counts)> {
                mappings
                    .lock()
                    .iter()
                    .map(|(id, counters)| (id.clone(), counters.0.lock().clone()))
                    .collect()
            };
        let outbound = snapshot(&self.outbound);
        let inbound = snapshot(&self.inbound);
        let mut families = self.hivemq_families(&outbound, &inbound)?;

        let gauge = |name, help| IntGaugeVec::new(Opts::new(name, help), &["mapping"]);
        let counter =
            |name, help| IntCounterVec::new(Opts::new(name, help), &["mapping", "reason"]);
        let queued = gauge(
            "troupemq_kafka_queued_messages",
            "Messages that wait for Kafka",
        )?;
        let age = gauge(
            "troupemq_kafka_oldest_message_age_seconds",
            "Age of the oldest message that waits for Kafka",
        )?;
        let lag = gauge(
            "troupemq_kafka_consumer_lag",
            "Records in this node's partitions that are not published yet",
        )?;
        let connected = gauge(
            "troupemq_kafka_connected",
            "1 if this node runs the mapping and reaches Kafka",
        )?;
        let failed = counter(
            "troupemq_kafka_failed_total",
            "Messages that Kafka can never take",
        )?;
        let skipped = counter(
            "troupemq_kafka_skipped_total",
            "Records and headers that were left out",
        )?;
        let connectors = self.client.connectors();
        for (id, _) in &outbound {
            let name = connector_name(id);
            let status = connectors.iter().find(|status| status.name == name);
            queued
                .with_label_values(&[id])
                .set(signed(status.map_or(0, |status| status.backlog)));
            age.with_label_values(&[id]).set(signed(
                status.and_then(|status| status.oldest_age_ms).unwrap_or(0) / 1000,
            ));
        }
        inbound
            .iter()
            .for_each(|(id, counts)| lag.with_label_values(&[id]).set(signed(counts.lag)));
        for (id, counts) in outbound.iter().chain(&inbound) {
            connected
                .with_label_values(&[id])
                .set(i64::from(counts.connected));
            for (family, reasons) in [(&failed, &counts.failed), (&skipped, &counts.skipped)] {
                reasons.iter().for_each(|(reason, count)| {
                    family
                        .with_label_values(&[id.as_str(), reason])
                        .inc_by(*count)
                });
            }
        }
        families.extend(
            [queued, age, lag, connected]
                .iter()
                .flat_map(Collector::collect),
        );
        families.extend([failed, skipped].iter().flat_map(Collector::collect));
        Ok(families)
    }

    /// HiveMQ exports its counters as gauges. Ids that differ only in punctuation share a name.
    fn hivemq_families(
        &self,
        outbound: &[(String, Counts)],
        inbound: &[(String, Counts)],
    ) -> prometheus::Result<Vec<MetricFamily>> {
        let removed: u64 = self
            .removed
            .lock()
            .iter()
            .map(|counters| counters.0.lock().passed)
            .sum();
        let total = removed
            + outbound
                .iter()
                .map(|(_, counts)| counts.passed)
                .sum::<u64>();
        let mut values = BTreeMap::from([(TOTAL_SUCCESS.0.to_owned(), (TOTAL_SUCCESS.1, total))]);
        let mut add = |kind: &str, id: &str, what: &str, help: &'static str, count: u64| {
            let id = id.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            values
                .entry(format!("kafka_extension_{kind}_mapping_{id}_{what}_count"))
                .or_insert((help, 0))
                .1 += count;
        };
        for (id, counts) in outbound {
            add(
                "topic",
                id,
                "send",
                "Records handed to the producer",
                counts.taken,
            );
            add("topic", id, "success", TOTAL_SUCCESS.1, counts.passed);
        }
        for (id, counts) in inbound {
            add(
                "kafka_to_mqtt",
                id,
                "polled_record",
                "Records read from Kafka",
                counts.taken,
            );
            add(
                "kafka_to_mqtt",
                id,
                "send_publishes",
                "Messages published",
                counts.passed,
            );
        }
        let mut families = Vec::new();
        for (name, (help, value)) in values {
            let gauge = IntGauge::new(name, help)?;
            gauge.set(signed(value));
            families.extend(gauge.collect());
        }
        Ok(families)
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl Collector for Exporter {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.0]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.1
            .upgrade()
            .and_then(|metrics| metrics.families().ok())
            .unwrap_or_default()
    }
}
