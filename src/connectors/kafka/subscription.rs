//! Keeps a consumer subscribed to the topics of its mapping, and fixes where a new group starts.
//!
//! With librdkafka's `auto.offset.reset=latest`, a partition that has no committed offset yet
//! skips whatever arrives during a restart, and a topic that is created later loses its first
//! records. So the consumer reads from the earliest offset, and `start-at` `latest` commits the end
//! offsets of the topics that exist at the start.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::metadata::Metadata;
use rdkafka::{Offset, TopicPartitionList};

use super::health::{self, Health, ProbeError};
use super::settings::FromKafka;

/// The timeout for each request that determines or checks start offsets.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The start offsets that are not known to be committed. It outlives a consumer that is replaced.
#[derive(Default)]
pub(super) struct Starts(Mutex<Option<BTreeMap<(String, i32), i64>>>);

impl Starts {
    /// Commits the start offset of each of these partitions that has no committed offset.
    pub fn commit<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>, partitions: &TopicPartitionList) -> KafkaResult<()> {
        let starts = self.0.lock().clone().unwrap_or_default();
        let start_of = |topic: &str, partition| starts.get(&(topic.to_owned(), partition)).copied();
        let mut open = TopicPartitionList::new();
        for element in partitions.elements().iter().filter(|element| start_of(element.topic(), element.partition()).is_some()) {
            open.add_partition(element.topic(), element.partition());
        }
        if open.count() == 0 {
            return Ok(());
        }
        let committed = consumer.committed_offsets(open, START_TIMEOUT)?;
        let mut missing = TopicPartitionList::new();
        for element in committed.elements() {
            element.error()?;
            if let (Offset::Invalid, Some(start)) = (element.offset(), start_of(element.topic(), element.partition())) {
                missing.add_partition_offset(element.topic(), element.partition(), Offset::Offset(start))?;
            }
        }
        if missing.count() > 0 {
            consumer.commit(&missing, CommitMode::Sync)?;
        }
        if let Some(starts) = self.0.lock().as_mut() {
            for element in committed.elements() {
                starts.remove(&(element.topic().to_owned(), element.partition()));
            }
        }
        Ok(())
    }

    /// Finds the end offsets of the topics that are new to the group. A topic that only a pattern
    /// matches counts as new only if the whole group is, because it may have been created while
    /// all nodes were down.
    fn determine<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        mapping: &FromKafka,
        partitions: TopicPartitionList,
    ) -> KafkaResult<()> {
        if self.0.lock().is_some() {
            return Ok(());
        }
        let mut starts = BTreeMap::new();
        if mapping.start_at_end && partitions.count() > 0 {
            let committed = consumer.committed_offsets(partitions, START_TIMEOUT)?;
            let elements = committed.elements();
            elements.iter().try_for_each(|element| element.error())?;
            let known: HashSet<&str> =
                elements.iter().filter(|element| element.offset() != Offset::Invalid).map(|element| element.topic()).collect();
            let is_new =
                |topic: &str| known.is_empty() || !known.contains(topic) && mapping.topics.iter().any(|name| name == topic);
            for element in elements.iter().filter(|element| is_new(element.topic())) {
                let (_, end) = consumer.fetch_watermarks(element.topic(), element.partition(), START_TIMEOUT)?;
                starts.insert((element.topic().to_owned(), element.partition()), end);
            }
        }
        *self.0.lock() = Some(starts);
        Ok(())
    }
}

/// The topics that one consumer is subscribed to.
#[derive(Default)]
pub(super) struct Subscription(BTreeSet<String>);

impl Subscription {
    /// Subscribes to the mapping's topics that exist now, and checks that they can be read.
    ///
    /// Patterns are matched here, because librdkafka's regular expressions lack much of Java's syntax.
    pub fn refresh<C: ConsumerContext>(
        &mut self,
        consumer: &BaseConsumer<C>,
        mapping: &FromKafka,
        starts: &Starts,
        health: &Health,
        timeout: Duration,
    ) -> Result<(), ProbeError> {
        let named = mapping.topics.iter().map(|topic| Some(topic.as_str()));
        let requests = named.chain((!mapping.patterns.is_empty()).then_some(None));
        let metadata = requests.map(|topic| consumer.fetch_metadata(topic, timeout)).collect::<KafkaResult<Vec<Metadata>>>()?;
        let topics: BTreeMap<_, _> = metadata
            .iter()
            .flat_map(Metadata::topics)
            .filter(|topic| mapping.reads(topic.name()))
            .map(|topic| (topic.name(), topic))
            .collect();
        let checked = metadata.iter().try_for_each(|metadata| health.check_topics(metadata, |topic| mapping.reads(topic)));
        if matches!(checked, Err(ProbeError::Unreachable(_))) && self.0.is_empty() {
            return checked;
        }
        let mut partitions = TopicPartitionList::new();
        for (name, topic) in &topics {
            // The topic may exist, so its start offsets cannot be determined yet.
            let is_undecided =
                |code| !matches!(code, RDKafkaErrorCode::UnknownTopicOrPartition | RDKafkaErrorCode::LeaderNotAvailable);
            if let Some(code) =
                topic.error().map(RDKafkaErrorCode::from).filter(|code| is_undecided(*code) && mapping.start_at_end)
                && starts.0.lock().is_none()
            {
                return Err(ProbeError::Refused(health::topic_failure(name, code)));
            }
            for partition in topic.partitions() {
                partitions.add_partition(name, partition.id());
            }
        }
        let existing = topics.iter().filter(|(_, topic)| topic.error().is_none()).map(|(name, _)| (*name).to_owned());
        let mut wanted: BTreeSet<String> = existing.collect();
        starts.determine(consumer, mapping, partitions.clone())?;
        // A missing topic causes no rebalance, because it may be missing for a moment only.
        if !wanted.is_subset(&self.0) {
            if self.0.is_empty() {
                // This fails if other nodes have joined the group. The assignment then commits the offsets.
                _ = starts.commit(consumer, &partitions);
            }
            wanted.extend(self.0.iter().filter(|name| mapping.topics.contains(name)).cloned());
            consumer.subscribe(&wanted.iter().map(String::as_str).collect::<Vec<_>>())?;
            self.0 = wanted;
        }
        checked
    }
}
