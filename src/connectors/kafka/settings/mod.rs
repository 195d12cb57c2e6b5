//! The file of HiveMQ's Kafka extension.

mod read;
mod rules;
#[cfg(test)]
#[cfg(feature = "kafka")]
mod settings_test;

use std::sync::Arc;

use regex::Regex;
use tokio_rustls::rustls::SupportedCipherSuite;
use troupemq_config::settings::Secret;
use troupemq_config::tls::ClientTls;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::conversion::Conversion;

/// The contents of `kafka-configuration`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct KafkaSettings {
    pub(super) to_kafka: Vec<Arc<ToKafka>>,
    pub(super) from_kafka: Vec<Arc<FromKafka>>,
    pub(super) clusters: Vec<Arc<Cluster>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cluster {
    pub id: String,
    pub bootstrap_servers: String,
    pub tls: Option<ClientTls>,
    /// The [`stores_hash`] of `tls` when the file was read.
    pub stores_hash: u64,
    pub sasl: Option<Sasl>,
    /// Properties for librdkafka. A value may be a password.
    pub properties: Vec<(String, Secret)>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Sasl {
    pub mechanism: &'static str,
    pub username: String,
    pub password: Secret,
}

/// An `<mqtt-to-kafka-mapping>`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ToKafka {
    pub id: String,
    pub cluster: Arc<Cluster>,
    pub filters: Vec<String>,
    pub topic: String,
    pub acks: Acks,
    pub max_request_bytes: usize,
    pub max_queue_size: Option<u32>,
    pub key: RecordKey,
    pub metadata: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Acks {
    All,
    One,
    Zero,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKey {
    Topic,
    ClientId,
    None,
}

/// A `<kafka-to-mqtt-mapping>`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct FromKafka {
    pub id: String,
    pub cluster: Arc<Cluster>,
    pub topics: Vec<String>,
    pub patterns: Vec<Pattern>,
    pub group: String,
    pub start_at_end: bool,
    pub conversion: Conversion,
}

/// A regular expression that must match a whole topic name.
#[derive(Debug, Clone)]
pub(super) struct Pattern(Regex);

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Pattern {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // Checked alone first, because the group would make `a)|(b` valid.
        Regex::new(text)
            .and_then(|_| Regex::new(&format!("^(?:{text})$")))
            .ok()
            .map(Self)
    }

    /// The pattern as it is in the file.
    pub(crate) fn text(&self) -> &str {
        self.0
            .as_str()
            .strip_prefix("^(?:")
            .and_then(|rest| rest.strip_suffix(")$"))
            .unwrap_or_default()
    }

    /// Patterns do not match Kafka's internal topics.
    pub(crate) fn matches(&self, topic: &str) -> bool {
        !matches!(
            topic,
            "__consumer_offsets" | "__transaction_state" | "__share_group_state"
        ) && self.0.is_match(topic)
    }
}

impl KafkaSettings {
    /// The mappings that write to a topic.
    pub(super) fn writers_of<'a>(
        &'a self,
        cluster: &'a Cluster,
        topic: &'a str,
    ) -> impl Iterator<Item = &'a Arc<ToKafka>> {
        self.to_kafka
            .iter()
            .filter(move |mapping| mapping.topic == topic && mapping.cluster.is_same(cluster))
    }
}

/// The name of a mapping among all connectors.
pub(super) fn connector_name(id: &str) -> String {
    format!("kafka/{id}")
}

impl Cluster {
    /// Whether both definitions lead to the same servers, as far as the file shows.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.bootstrap_servers.split(',').any(|own| {
            other
                .bootstrap_servers
                .split(',')
                .any(|server| server == own)
        })
    }
}

/// Hashes the key and trust stores, to detect a renewal. Performs blocking I/O.
pub(super) fn stores_hash(tls: Option<&ClientTls>) -> u64 {
    let Some(tls) = tls else { return 0 };
    let paths = tls
        .keystore
        .iter()
        .chain(&tls.truststore)
        .map(|store| &store.path)
        .chain(&tls.private_key_path);
    paths.fold(0, |hash, path| {
        xxh3_64_with_seed(&std::fs::read(path).unwrap_or_default(), hash)
    })
}

/// Whether a cipher suite belongs to TLS 1.3.
pub(super) fn is_tls_1_3(suite: &SupportedCipherSuite) -> bool {
    suite.tls13().is_some()
}

impl FromKafka {
    pub(crate) fn reads(&self, topic: &str) -> bool {
        self.topics.iter().any(|name| name == topic)
            || self.patterns.iter().any(|pattern| pattern.matches(topic))
    }
}
