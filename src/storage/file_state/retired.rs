//! Frees the retired segments of the write-ahead log.
//!
//! A segment is released once no record refers to it. If the segments take more than twice what is
//! referred to, the messages in those that are less than half used move to the end of the log. They
//! do not move into the state's own records, where damage to one message would cost the whole
//! replica.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::reclaim::Pressure;
use super::references::Versions;
use super::{Engine, FileStates, Shared};
use crate::engine;
use crate::interface::error::StorageError;
use crate::interface::space::usable_bytes;

const MIB: u64 = 1024 * 1024;
/// The space that retired segments may take beyond twice their messages, on an idle and a busy
/// node.
const IDLE_SLACK_BYTES: u64 = MIB;
const BUSY_SLACK_BYTES: u64 = 64 * MIB;
/// A drain is under way while the referenced bytes fall by `1 / DRAINED_PART` in each `DRAIN_TIME`,
/// and the retired segments grow by less than `DRAIN_SLACK_BYTES`.
const DRAIN_TIME: Duration = Duration::from_secs(30);
const DRAINED_PART: u64 = 8;
const DRAIN_SLACK_BYTES: u64 = 512 * MIB;
/// The most that one pass moves unless the tables are larger.
const PASS_BYTES_MAX: u64 = 128 * MIB;
/// A moved byte is written to the log, and its reference, which can be as large, to the journal and
/// to a table.
const WRITTEN_PER_MOVED: u64 = 3;

/// Since when the retired segments of a busy node waste space, and their sizes then.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waste {
    since: Instant,
    used_bytes: u64,
    all_bytes: u64,
}

impl Waste {
    /// The waste that a busy node tolerates `now`. Moving what is being drained would slow the
    /// drain and free nothing sooner. Segments that pile up meanwhile are no drain.
    fn slack_bytes(&mut self, now: Self) -> u64 {
        if now.used_bytes < self.used_bytes - self.used_bytes / DRAINED_PART {
            self.since = now.since;
            self.used_bytes = now.used_bytes;
        }
        let has_grown = now.all_bytes >= self.all_bytes + DRAIN_SLACK_BYTES;
        if has_grown || now.since.duration_since(self.since) >= DRAIN_TIME {
            BUSY_SLACK_BYTES
        } else {
            u64::MAX
        }
    }
}

impl FileStates {
    /// Reuses or deletes the retired segments that nothing refers to. `garbage_bytes_max` is set if
    /// space is short.
    pub(crate) fn release_segments(
        &self,
        garbage_bytes_max: Option<u64>,
    ) -> Result<(), StorageError> {
        let shared = &self.shared;
        let mut unused: Vec<u64> = shared.wal.retired().into_keys().collect();
        if !unused.is_empty() {
            let mut in_use = shared.segments_of_snapshots();
            in_use.extend(shared.references.iter().flat_map(Versions::segments_in_use));
            unused.retain(|segment| !in_use.contains(segment));
        }
        if !unused.is_empty() {
            // A power loss must not bring back the records that referred to them.
            shared.flush()?;
        }
        shared.wal.release(
            &unused,
            garbage_bytes_max.map_or(u64::MAX, |bytes| bytes / 2),
        );
        Ok(())
    }

    /// Moves the messages out of all retired segments.
    #[cfg(test)]
    pub(crate) fn move_all_messages(&self) {
        let shared = &self.shared;
        let segments = self.shared.wal.retired().into_keys().collect();
        (0..shared.groups()).for_each(|group| shared.pack_group(group, &segments).unwrap());
    }
}

impl Shared {
    /// Moves messages out of the least used segments, if these waste enough space.
    pub(super) fn move_messages(&self, pressure: Pressure) -> Result<(), StorageError> {
        let _maintenance = self.maintenance.lock();
        let segments = self.segments_to_empty(pressure);
        if segments.is_empty() {
            return Ok(());
        }
        (0..self.groups()).try_for_each(|group| self.pack_group(group, &segments))
    }

    fn segments_to_empty(&self, pressure: Pressure) -> BTreeSet<u64> {
        let retired = self
            .wal
            .retired()
            .into_iter()
            .map(|(segment, bytes)| (self.used_bytes(segment), bytes, segment));
        // A reader keeps its segments anyway. If space is short, full segments must not hide the
        // waste in others.
        let held = self.held_segments();
        let counts = |(used, bytes, segment): &(u64, u64, u64)| {
            *used > 0
                && !held.contains(segment)
                && (2 * used < *bytes || !matches!(pressure, Pressure::Tight { .. }))
        };
        let mut retired: Vec<(u64, u64, u64)> = retired.filter(counts).collect();
        let (all_used, all_bytes) = retired.iter().fold((0, 0), |sum, (used, bytes, _)| {
            (sum.0 + used.min(bytes), sum.1 + bytes)
        });
        let excess: u64 = all_bytes.saturating_sub(2 * all_used);
        // A pass reads the tables, so it must free space in proportion to them.
        let of_groups = |engine: Engine| {
            engine
                .groups
                .iter()
                .map(|group| engine::usage(&group.keyspace).table_bytes)
                .sum()
        };
        let table_bytes: u64 = self.engine().map_or(0, of_groups);
        let mut waste = self.waste.lock();
        let now = Waste {
            since: Instant::now(),
            used_bytes: all_used,
            all_bytes,
        };
        *waste = (excess > BUSY_SLACK_BYTES).then(|| waste.unwrap_or(now));
        let slack_bytes = match pressure {
            Pressure::Idle => IDLE_SLACK_BYTES.max(table_bytes / 2),
            Pressure::Busy => waste
                .as_mut()
                .map_or(BUSY_SLACK_BYTES, |waste| waste.slack_bytes(now))
                .max(table_bytes / 2),
            Pressure::Tight { garbage_bytes_max } => garbage_bytes_max.max(table_bytes / 16),
        };
        if excess <= slack_bytes {
            return BTreeSet::new();
        }
        retired.retain(|(used, bytes, _)| 2 * used < *bytes);
        retired.sort_unstable();
        let mut left = Some(
            PASS_BYTES_MAX
                .max(table_bytes)
                .min(usable_bytes(&self.dir) / 2 / WRITTEN_PER_MOVED),
        );
        let fits = |(used, ..): &(u64, u64, u64)| {
            left = left.and_then(|left| left.checked_sub(*used));
            left.is_some()
        };
        retired
            .into_iter()
            .take_while(fits)
            .map(|(.., segment)| segment)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many seconds a busy node starts to move messages, given the used and all MiB at
    /// each second.
    fn first_move(sizes: impl Fn(u64) -> (u64, u64)) -> Option<u64> {
        let start = Instant::now();
        let at = |second| {
            let (used, all) = sizes(second);
            Waste {
                since: start + Duration::from_secs(second),
                used_bytes: used * MIB,
                all_bytes: all * MIB,
            }
        };
        let mut waste = at(0);
        (0..100).find(|second| waste.slack_bytes(at(*second)) == BUSY_SLACK_BYTES)
    }

    #[test]
    fn messages_are_not_moved_during_a_drain_but_when_it_stalls_or_segments_pile_up() {
        assert_eq!(first_move(|second| (2_000 - 20 * second, 4_000)), None);
        assert_eq!(first_move(|_| (1_000, 4_000)), Some(30));
        assert_eq!(
            first_move(|second| (if second < 10 { 2_000 } else { 1_000 }, 4_000)),
            Some(40)
        );
        assert_eq!(
            first_move(|second| (2_000 - 20 * second, 4_000 + 64 * second)),
            Some(8)
        );
    }
}
