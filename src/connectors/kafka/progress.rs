//! How far a consumer is in its partitions, and which records Kafka deleted before it read them.
//!
//! The library moves to the oldest record when its offset is out of range. The gap that this leaves
//! looks like one from compaction or a transaction, until the partition's first offset is known.

use std::collections::BTreeMap;
use std::ops::Range;

/// The gaps that a partition remembers until its next sample. The largest are kept.
const GAPS_MAX: usize = 16;

/// The assigned partitions, by topic and number.
#[derive(Default)]
pub(super) struct Progress(BTreeMap<String, BTreeMap<i32, Partition>>);

#[derive(Default)]
struct Partition {
    /// The offset after the last record that was read. `None` until that is known.
    next: Option<i64>,
    /// Whether `next` has changed since `take_moved`.
    has_moved: bool,
    gaps: Vec<Range<i64>>,
}

/// What the library's statistics say about a partition.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// The offset of the oldest record. Negative if it is unknown.
    pub first: i64,
    /// The library's position, which is also past transaction markers. `None` while records wait to
    /// be polled, because statistics overtake them.
    pub drained_at: Option<i64>,
}

impl Progress {
    pub(crate) fn assign(&mut self, topic: &str, partition: i32, next: Option<i64>) {
        self.0
            .entry(topic.to_owned())
            .or_default()
            .entry(partition)
            .or_default()
            .next = next;
    }

    pub(crate) fn revoke(&mut self, topic: &str, partition: i32) {
        if self.0.get_mut(topic).is_some_and(|partitions| {
            partitions.remove(&partition).is_some() && partitions.is_empty()
        }) {
            self.0.remove(topic);
        }
    }

    /// Records that a record was read. Returns the offset that was due, if the partition went back.
    pub(crate) fn read(&mut self, topic: &str, partition: i32, offset: i64) -> Option<i64> {
        let partition = self.0.get_mut(topic)?.get_mut(&partition)?;
        partition.has_moved = true;
        let due = partition.next.replace(offset + 1)?;
        if offset > due {
            partition.gaps.push(due..offset);
            partition
                .gaps
                .sort_unstable_by_key(|gap| gap.start - gap.end);
            partition.gaps.truncate(GAPS_MAX);
        }
        (offset < due).then_some(due)
    }

    /// Returns the offsets that were deleted before they were read, each only once.
    pub(crate) fn deleted(
        &mut self,
        topic: &str,
        partition: i32,
        sample: Sample,
    ) -> Vec<Range<i64>> {
        let partition = self
            .0
            .get_mut(topic)
            .and_then(|partitions| partitions.get_mut(&partition));
        let Some(partition) = partition.filter(|_| sample.first >= 0) else {
            return Vec::new();
        };
        if let Some((next, drained_at)) = partition.next.zip(sample.drained_at) {
            let moved = if next < sample.first {
                sample.first
            } else {
                drained_at.max(next)
            };
            partition.gaps.push(next..moved);
            partition.has_moved |= moved != next;
            partition.next = Some(moved);
        }
        partition
            .gaps
            .drain(..)
            .map(|gap| gap.start..gap.end.min(sample.first))
            .filter(|gap| !gap.is_empty())
            .collect()
    }

    /// Makes the next `take_moved` return the partition again.
    pub(crate) fn mark_moved(&mut self, topic: &str, partition: i32) {
        if let Some(partition) = self.0.get_mut(topic).and_then(|it| it.get_mut(&partition)) {
            partition.has_moved = true;
        }
    }

    /// The next offsets of the partitions that have moved since the last call.
    pub(crate) fn take_moved(&mut self) -> Vec<(String, i32, i64)> {
        let mut moved = Vec::new();
        for (topic, partitions) in &mut self.0 {
            for (number, partition) in partitions {
                let next = partition
                    .next
                    .filter(|_| std::mem::take(&mut partition.has_moved));
                moved.extend(next.map(|next| (topic.clone(), *number, next)));
            }
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(next: Option<i64>) -> Progress {
        let mut progress = Progress::default();
        progress.assign("t", 0, next);
        progress
    }

    fn deleted(progress: &mut Progress, first: i64, drained_at: Option<i64>) -> i64 {
        progress
            .deleted("t", 0, Sample { first, drained_at })
            .iter()
            .map(|gap| gap.end - gap.start)
            .sum()
    }

    #[test]
    fn a_gap_counts_once_and_only_below_the_oldest_record() {
        let mut progress = at(Some(3));
        for offset in (0..40).map(|step| 10 + 2 * step) {
            assert_eq!(progress.read("t", 0, offset), None);
        }
        assert_eq!(
            [-1, 9, 9].map(|first| deleted(&mut progress, first, None)),
            [0, 6, 0]
        );
        assert_eq!(progress.take_moved(), [("t".to_owned(), 0, 89)]);
        assert!(progress.take_moved().is_empty());
    }

    #[test]
    fn an_emptied_partition_counts_unless_its_records_wait_to_be_polled() {
        let mut progress = at(Some(3));
        assert_eq!(
            [None, Some(-1), Some(-1)].map(|drained_at| deleted(&mut progress, 10, drained_at)),
            [0, 7, 0]
        );
        assert_eq!(progress.take_moved(), [("t".to_owned(), 0, 10)]);
    }

    #[test]
    fn transaction_markers_and_records_from_before_the_start_do_not_count() {
        let mut progress = at(None);
        assert_eq!(deleted(&mut progress, 10, Some(-1)), 0);
        progress.read("t", 0, 10);
        assert_eq!(
            [10, 12].map(|first| deleted(&mut progress, first, Some(12))),
            [0, 0]
        );
    }

    #[test]
    fn a_partition_that_begins_again_is_reported_and_a_revoked_one_is_forgotten() {
        let mut progress = at(Some(50));
        assert_eq!(
            [0, 1].map(|offset| progress.read("t", 0, offset)),
            [Some(50), None]
        );
        progress.revoke("t", 0);
        assert!(progress.take_moved().is_empty());
    }
}
