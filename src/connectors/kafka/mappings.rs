//! Starts, replaces and stops the mappings of one node.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use tokio_util::sync::DropGuard;
use troupemq_server::consumer::{Consumer, ConsumerSpec};
use troupemq_server::service::{ServiceContext, StartError};
use xxhash_rust::xxh3::xxh3_64;

use super::client::ROUND_BYTES_MAX;
use super::metrics::KafkaMetrics;
use super::settings::{FromKafka, KafkaSettings, ToKafka, connector_name, stores_hash};
use super::sink::KafkaSink;
use super::source;
use crate::bridging::reload::Bridges;

/// The settings in effect. Loop prevention reads them, because it depends on the other mappings.
pub(super) type Current = Arc<RwLock<Arc<KafkaSettings>>>;

pub(super) struct Mappings {
    context: ServiceContext,
    current: Current,
    /// Registered with the first mapping.
    metrics: Option<Arc<KafkaMetrics>>,
    sinks: HashMap<String, (Arc<ToKafka>, Consumer)>,
    sources: HashMap<String, (Arc<FromKafka>, DropGuard)>,
    /// The hashes of the clusters' TLS stores at the last check.
    stores: Vec<u64>,
}

impl Mappings {
    pub(crate) fn new(context: &ServiceContext) -> Self {
        let sinks = HashMap::new();
        let sources = HashMap::new();
        Self {
            context: context.clone(),
            current: Current::default(),
            metrics: None,
            sinks,
            sources,
            stores: Vec::new(),
        }
    }

    fn start_sink(
        &self,
        mapping: &Arc<ToKafka>,
        metrics: &KafkaMetrics,
    ) -> Result<Consumer, StartError> {
        let mut spec = ConsumerSpec::new(connector_name(&mapping.id), "kafka", &mapping.filters);
        spec.no_local = true;
        spec.queue_messages_max = mapping.max_queue_size;
        spec.batch_bytes_max = ROUND_BYTES_MAX;
        spec.keeps_dead_letters = true;
        spec.retry_pause.1 = Duration::from_secs(2);
        let destination = format!(
            "{}, topic {}",
            mapping.cluster.bootstrap_servers, mapping.topic
        );
        let mapping = Arc::clone(mapping);
        let current = Arc::clone(&self.current);
        let counters = metrics.outbound(&mapping.id);
        let reporter = Arc::new(OnceLock::new());
        let shared = Arc::clone(&reporter);
        let make_sink = move || {
            KafkaSink::new(
                Arc::clone(&mapping),
                Arc::clone(&current),
                Arc::clone(&counters),
                Arc::clone(&shared),
            )
        };
        let consumer = self.context.consume(spec, make_sink)?;
        reporter.get_or_init(|| consumer.reporter().clone());
        consumer.reporter().set_destination(destination);
        Ok(consumer)
    }
}

impl Bridges for Mappings {
    type Settings = KafkaSettings;

    fn apply(&mut self, settings: &KafkaSettings) -> Result<(), StartError> {
        *self.current.write() = Arc::new(settings.clone());
        self.stores = settings
            .clusters
            .iter()
            .map(|cluster| cluster.stores_hash)
            .collect();
        let metrics = match &self.metrics {
            Some(metrics) => Arc::clone(metrics),
            None if settings.to_kafka.is_empty() && settings.from_kafka.is_empty() => return Ok(()),
            None => Arc::clone(self.metrics.insert(KafkaMetrics::register(&self.context)?)),
        };
        metrics.retain(settings);
        self.sources
            .retain(|_, (running, _)| settings.from_kafka.contains(running));
        let removed = self
            .sinks
            .extract_if(|id, _| settings.to_kafka.iter().all(|mapping| mapping.id != *id));
        removed.for_each(|(_, (_, consumer))| consumer.retire());
        for mapping in &settings.to_kafka {
            if self
                .sinks
                .get(&mapping.id)
                .is_none_or(|(running, _)| running != mapping)
            {
                let consumer = self.start_sink(mapping, &metrics)?;
                self.sinks
                    .insert(mapping.id.clone(), (Arc::clone(mapping), consumer));
            }
        }
        for mapping in &settings.from_kafka {
            if !self.sources.contains_key(&mapping.id) {
                let running = source::start(
                    &self.context,
                    mapping,
                    &self.current,
                    metrics.inbound(&mapping.id),
                )?;
                self.sources
                    .insert(mapping.id.clone(), (Arc::clone(mapping), running));
            }
        }
        Ok(())
    }

    fn fingerprint(settings: &KafkaSettings) -> u64 {
        let outbound = settings.to_kafka.iter().map(|to| {
            format!(
                "{:?}",
                (
                    &to.id,
                    &to.cluster.id,
                    &to.filters,
                    &to.topic,
                    to.acks,
                    to.max_request_bytes,
                    to.key,
                    to.metadata
                )
            )
        });
        let inbound = settings.from_kafka.iter().map(|from| {
            format!(
                "{:?}",
                (
                    &from.id,
                    &from.cluster.id,
                    &from.topics,
                    &from.patterns,
                    &from.group,
                    &from.conversion
                )
            )
        });
        let clusters = settings
            .clusters
            .iter()
            .map(|cluster| format!("{} {}", cluster.id, cluster.bootstrap_servers));
        // The order of the elements does not matter.
        outbound
            .chain(inbound)
            .chain(clusters)
            .fold(0, |hash, text| hash ^ xxh3_64(text.as_bytes()))
    }

    fn is_outdated(&mut self) -> bool {
        let settings = Arc::clone(&self.current.read());
        let stores: Vec<u64> = settings
            .clusters
            .iter()
            .map(|cluster| stores_hash(cluster.tls.as_ref()))
            .collect();
        std::mem::replace(&mut self.stores, stores) != self.stores
    }
}
