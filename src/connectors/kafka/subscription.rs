//! Keeps a consumer subscribed to the topics of its mapping.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::metadata::Metadata;

use super::health::{self, Health, ProbeError};
use super::settings::FromKafka;
use super::starts::{START_TIMEOUT, Starts};

/// The topics that one consumer is subscribed to.
#[derive(Default)]
pub(super) struct Subscription(BTreeSet<String>);

impl Subscription {
    /// Subscribes to the mapping's topics that exist now, and checks that they can be read.
    ///
    /// Patterns are matched here, because librdkafka's regular expressions lack much of Java's
    /// syntax.
    pub(crate) fn refresh<C: ConsumerContext>(
        &mut self,
        consumer: &BaseConsumer<C>,
        mapping: &FromKafka,
        starts: &Starts,
        health: &Health,
        timeout: Duration,
    ) -> Result<(), ProbeError> {
        let named = mapping.topics.iter().map(|topic| Some(topic.as_str()));
        let requests = named.chain((!mapping.patterns.is_empty()).then_some(None));
        let metadata = requests
            .map(|topic| consumer.fetch_metadata(topic, timeout))
            .collect::<KafkaResult<Vec<Metadata>>>()?;
        let topics: BTreeMap<_, _> = metadata
            .iter()
            .flat_map(Metadata::topics)
            .filter(|topic| mapping.reads(topic.name()))
            .map(|topic| (topic.name(), topic))
            .collect();
        let checked = metadata
            .iter()
            .try_for_each(|metadata| health.check_topics(metadata, |topic| mapping.reads(topic)));
        if matches!(checked, Err(ProbeError::Unreachable(_))) && self.0.is_empty() {
            return checked;
        }
        let mut partitions = TopicPartitionList::new();
        let are_determined = starts.are_determined()?;
        for (name, topic) in &topics {
            // The topic may exist, so its start offsets cannot be determined yet.
            let is_undecided = |code| {
                !matches!(
                    code,
                    RDKafkaErrorCode::UnknownTopicOrPartition
                        | RDKafkaErrorCode::LeaderNotAvailable
                )
            };
            if let Some(code) = topic
                .error()
                .map(RDKafkaErrorCode::from)
                .filter(|code| is_undecided(*code) && mapping.start_at_end)
                && !are_determined
            {
                return Err(ProbeError::Refused(health::topic_failure(name, code)));
            }
            for partition in topic.partitions() {
                partitions.add_partition(name, partition.id());
            }
        }
        let existing = topics
            .iter()
            .filter(|(_, topic)| topic.error().is_none())
            .map(|(name, _)| (*name).to_owned());
        let mut wanted: BTreeSet<String> = existing.collect();
        if !are_determined {
            starts.determine(consumer, &partitions)?;
        }
        // A missing topic causes no rebalance, because it may be missing for a moment only.
        if !wanted.is_subset(&self.0) {
            if self.0.is_empty() {
                // This fails if other nodes have joined the group. The assignment then commits the
                // offsets.
                _ = starts.commit(consumer, &partitions);
            }
            wanted.extend(
                self.0
                    .iter()
                    .filter(|name| mapping.topics.contains(name))
                    .cloned(),
            );
            consumer.subscribe(&wanted.iter().map(String::as_str).collect::<Vec<_>>())?;
            self.0 = wanted;
        }
        let is_unknown =
            |code| RDKafkaErrorCode::from(code) == RDKafkaErrorCode::UnknownTopicOrPartition;
        starts.save(START_TIMEOUT, |name| {
            mapping.reads(name)
                && topics
                    .get(name)
                    .is_none_or(|topic| topic.error().is_some_and(is_unknown))
        });
        checked
    }
}
