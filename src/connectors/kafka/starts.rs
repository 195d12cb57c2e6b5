//! Decides where a mapping starts in each partition.
//!
//! With librdkafka's `auto.offset.reset=latest`, a partition without a committed offset skips
//! whatever arrives during a restart. So the consumer reads from the earliest offset, and
//! `start-at` `latest` commits the end offsets of the topics that are new to the mapping. They are
//! stored in the history first, because Kafka refuses that commit while the group has other
//! members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::health::ProbeError;
use super::history::{History, Novelty, Place, SharedHistory};
use super::settings::{FromKafka, connector_name};

/// The timeout for each request that determines, checks or stores start offsets.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A partition by topic and number, with an offset in it.
pub(super) type PartitionOffset = (String, i32, Option<i64>);

/// It outlives a consumer that is replaced. Its methods block.
pub(super) struct Starts {
    mapping: Arc<FromKafka>,
    history: SharedHistory,
    /// The next offsets that the history lacks.
    reached: Mutex<BTreeMap<(String, i32), i64>>,
}

impl Starts {
    pub(crate) fn new(mapping: Arc<FromKafka>, history: SharedHistory) -> Self {
        Self {
            mapping,
            history,
            reached: Mutex::default(),
        }
    }

    pub(crate) fn are_determined(&self) -> Result<bool, String> {
        Ok(self.history.load()?.0.includes(&self.mapping))
    }

    /// Stores where the mapping starts in those of the existing `partitions` that it has not run
    /// with.
    pub(crate) fn determine<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        partitions: &TopicPartitionList,
    ) -> Result<(), ProbeError> {
        let mapping = &*self.mapping;
        let committed = committed(consumer, partitions)?;
        let has_offsets = committed.iter().any(|(.., offset)| offset.is_some());
        self.history.update(START_TIMEOUT, |history| {
            for of_topic in committed.chunk_by(|one, next| one.0 == next.0) {
                let Some((topic, ..)) = of_topic.first() else {
                    continue;
                };
                let novelty = history.novelty(mapping, topic, has_offsets);
                let starts_at_end = novelty == Novelty::New
                    && mapping.start_at_end
                    && of_topic.iter().all(|(.., offset)| offset.is_none());
                for &(_, partition, offset) in of_topic.iter().filter(|_| novelty != Novelty::Known)
                {
                    let place = if starts_at_end {
                        Place::Start(
                            consumer
                                .fetch_watermarks(topic, partition, START_TIMEOUT)?
                                .1,
                        )
                    } else {
                        offset.map_or(Place::Earliest, Place::Read)
                    };
                    history.set(topic, partition, place);
                }
            }
            history.include(mapping);
            Ok(())
        })
    }

    /// Commits the start offsets of those partitions that have no committed offset. Returns the
    /// offset that is due in each partition.
    pub(crate) fn commit<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        partitions: &TopicPartitionList,
    ) -> Result<Vec<PartitionOffset>, String> {
        let history = self.history.load()?.0;
        let commit = || {
            let mut offsets = committed(consumer, partitions)?;
            let mut starts = TopicPartitionList::new();
            for (topic, partition, due) in offsets
                .iter_mut()
                .filter(|(.., committed)| committed.is_none())
            {
                *due = match history.place(topic, *partition) {
                    None => Some(0),
                    Some(Place::Earliest) => None,
                    Some(Place::Start(start)) => {
                        starts.add_partition_offset(topic, *partition, Offset::Offset(start))?;
                        Some(start)
                    }
                    // The offset has expired, or was deleted with its topic. Continuing from the
                    // history would skip the records of a recreated topic.
                    Some(Place::Read(next)) => Some(next),
                };
            }
            if starts.count() > 0 {
                consumer.commit(&starts, CommitMode::Sync)?;
            }
            KafkaResult::Ok(offsets)
        };
        commit().map_err(|error| {
            format!("cannot read or commit the start offsets of the consumer group: {error}")
        })
    }

    /// Notes that the records before `next` are published.
    pub(crate) fn reach(&self, topic: String, partition: i32, next: i64) {
        self.reached.lock().insert((topic, partition), next);
    }

    /// Stores the offsets that were reached, and forgets deleted topics. After a failure, the next
    /// call tries again.
    pub(crate) fn save(&self, timeout: Duration, is_deleted: impl Fn(&str) -> bool) {
        let reached = self.reached.lock().clone();
        let change = |history: &mut History| {
            reached.iter().for_each(|((topic, partition), next)| {
                history.set(topic, *partition, Place::Read(*next))
            });
            history.forget(&is_deleted);
            Ok::<_, String>(())
        };
        match self.history.update(timeout, change) {
            Ok(()) => self
                .reached
                .lock()
                .retain(|partition, next| reached.get(partition) != Some(&*next)),
            Err(error) => tracing::debug!(
                connector = connector_name(&self.mapping.id),
                error,
                "cannot store the offsets"
            ),
        }
    }
}

/// The committed offsets, sorted by topic.
fn committed<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    partitions: &TopicPartitionList,
) -> KafkaResult<Vec<PartitionOffset>> {
    if partitions.count() == 0 {
        return Ok(Vec::new());
    }
    let mut offsets = Vec::new();
    for element in consumer
        .committed_offsets(partitions.clone(), START_TIMEOUT)?
        .elements()
    {
        element.error()?;
        let offset = if let Offset::Offset(offset) = element.offset() {
            Some(offset)
        } else {
            None
        };
        offsets.push((element.topic().to_owned(), element.partition(), offset));
    }
    offsets.sort_unstable();
    Ok(offsets)
}
