//! Pauses a consumer's partitions while the broker takes no messages, so that it can keep polling.
//!
//! A consumer that does not poll gets no statistics, and leaves its group after
//! `max.poll.interval.ms`. The library learns the end of a partition only by fetching, so the lag of
//! a paused one needs a query.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList, statistics};

/// The paused partitions by topic and number, each with its end once that is known.
#[derive(Default)]
pub(super) struct Paused(Mutex<BTreeMap<(String, i32), Option<i64>>>);

impl Paused {
    /// Pauses all assigned partitions. Call it before each poll, because a poll can assign more.
    pub fn pause<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) -> KafkaResult<()> {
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
    pub fn resume<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) -> KafkaResult<()> {
        let Some(partitions) = self.list() else {
            return Ok(());
        };
        self.0.lock().clear();
        consumer.resume(&partitions)
    }

    /// Asks Kafka for the ends of the paused partitions. Blocks.
    pub fn query_ends<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        timeout: Duration,
    ) -> KafkaResult<()> {
        let Some(mut partitions) = self.list() else {
            return Ok(());
        };
        partitions.set_all_offsets(Offset::End)?;
        for element in consumer.offsets_for_times(partitions, timeout)?.elements() {
            let partition = (element.topic().to_owned(), element.partition());
            if let Offset::Offset(offset) = element.offset()
                && let Some(end) = self.0.lock().get_mut(&partition)
            {
                *end = Some(offset);
            }
        }
        Ok(())
    }

    /// The unpublished records of a partition, if it is paused and its end is known.
    pub fn lag(&self, topic: &str, partition: &statistics::Partition) -> Option<u64> {
        let end = (*self
            .0
            .lock()
            .get(&(topic.to_owned(), partition.partition))?)?;
        let offsets = [
            partition.stored_offset,
            partition.committed_offset,
            partition.lo_offset,
        ];
        let next = offsets.into_iter().find(|offset| *offset >= 0)?;
        u64::try_from(end - next).ok()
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
