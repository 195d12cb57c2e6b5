//! Pauses a consumer's partitions while the broker takes no messages, so that it can keep polling.
//!
//! A consumer that does not poll gets no statistics, and leaves its group after
//! `max.poll.interval.ms`. The library learns where a partition begins and ends only by fetching,
//! so the lag of a paused one needs a query.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList, statistics};

/// A topic, and the number of one of its partitions.
type Partition = (String, i32);

/// The paused partitions, each with its offsets once those are known.
#[derive(Default)]
pub(super) struct Paused(Mutex<BTreeMap<Partition, Option<Range<i64>>>>);

impl Paused {
    /// Pauses all assigned partitions. Call it before each poll, because a poll can assign more.
    pub(crate) fn pause<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) -> KafkaResult<()> {
        let assigned = consumer.assignment()?;
        if assigned.count() == 0 {
            return Ok(());
        }
        for element in assigned.elements() {
            let partition = (element.topic().to_owned(), element.partition());
            self.0.lock().entry(partition).or_default();
        }
        consumer.pause(&assigned)
    }

    /// Also resumes revoked partitions, which would otherwise be paused when they return.
    pub(crate) fn resume<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) -> KafkaResult<()> {
        let Some(partitions) = self.list() else {
            return Ok(());
        };
        self.0.lock().clear();
        consumer.resume(&partitions)
    }

    /// Asks Kafka where the paused partitions begin and end. Blocks.
    pub(crate) fn query_offsets<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        timeout: Duration,
    ) -> KafkaResult<()> {
        let Some(partitions) = self.list() else {
            return Ok(());
        };
        let query = |offset: Offset| -> KafkaResult<TopicPartitionList> {
            let mut asked = partitions.clone();
            asked.set_all_offsets(offset)?;
            consumer.offsets_for_times(asked, timeout)
        };
        let starts = query(Offset::Beginning)?.to_topic_map();
        let ends = query(Offset::End)?.to_topic_map();
        for (partition, offsets) in self.0.lock().iter_mut() {
            if let Some(Offset::Offset(start)) = starts.get(partition)
                && let Some(Offset::Offset(end)) = ends.get(partition)
            {
                *offsets = Some(*start..*end);
            }
        }
        Ok(())
    }

    /// The unpublished records of a partition, if it is paused and its offsets are known.
    pub(crate) fn lag(&self, topic: &str, partition: &statistics::Partition) -> Option<u64> {
        let key = (topic.to_owned(), partition.partition);
        let offsets = self.0.lock().get(&key)?.clone()?;
        // The library's offsets are negative while they are unknown.
        let next = if partition.stored_offset >= 0 {
            partition.stored_offset
        } else {
            partition.committed_offset
        };
        u64::try_from(offsets.end - next.max(offsets.start)).ok()
    }

    fn list(&self) -> Option<TopicPartitionList> {
        let paused = self.0.lock();
        (!paused.is_empty()).then(|| {
            let mut partitions = TopicPartitionList::new();
            for (topic, partition) in paused.keys() {
                partitions.add_partition(topic, *partition);
            }
            partitions
        })
    }
}
