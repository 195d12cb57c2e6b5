//! Reclaims disk space and memory, also on an idle node.
//!
//! Under load, openraft purges the log by entry count, `shard_tick` purges it by size, and the
//! storage engine compacts as it writes. Both purges keep a reserve for followers that were briefly
//! away. That reserve remains when the load ends: hundreds of MiB on disk and tens in memory.
//!
//! This task purges all but the last few seconds of the log, provided that all members are alive
//! and have the entries. While a member is away, the log is kept up to its limits, to avoid sending
//! a snapshot. When the node is quiet, the task compacts purged logs and states with many
//! deletions.
//!
//! If disk space is short, it waits neither for a quiet node nor for a member that is away.

use std::sync::Arc;
use std::time::Duration;

use crate::env::blocking::blocking;
use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::state::ClusterState;
use crate::storage::{DiskSpace, Storage};

/// The logs are checked every 5 s.
const INTERVAL_STEP: Duration = Duration::from_millis(500);
const INTERVAL_STEPS: u64 = 10;
/// Interval of checks of the free disk space.
const SPACE_INTERVAL: Duration = Duration::from_millis(200);
/// A log is purged again only after it has grown by this much.
const CUT_BYTES: u64 = 1024 * 1024;
/// A group is quiet if it appends less than this in one interval.
const QUIET_BYTES: u64 = 256 * 1024;
/// The logs are compacted after this much has been purged from them in total.
const COMPACT_BYTES: u64 = 4 * 1024 * 1024;

/// The observed state of one group's log. Byte counts come from `Group::appended_bytes`.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    /// The byte count and the last log index, applied or not, at the previous check.
    bytes: u64,
    last: u64,
    /// The byte count at the last purge. `None` before the first, while the log may hold entries
    /// from earlier processes.
    cut_bytes: Option<u64>,
    /// The index and byte count of the purge in progress. They stay fixed while entries are
    /// appended, or a slowly growing log would never be purged.
    cutting: Option<(u64, u64)>,
}

impl Seen {
    /// The index and byte count to purge up to now. `last` is the current last log index.
    fn next_cut(&mut self, bytes: u64, last: u64) -> Option<(u64, u64)> {
        // A new leader may have truncated the target entry, so do not wait for it.
        self.cutting = self.cutting.filter(|(through, _)| *through <= last);
        let is_worth_it = self.last > 0
            && self
                .cut_bytes
                .is_none_or(|cut_bytes| bytes - cut_bytes >= CUT_BYTES);
        if self.cutting.is_none() && is_worth_it {
            self.cutting = Some((self.last, self.bytes));
        }
        self.cutting
    }

    fn cut(&mut self) {
        if let Some((_, cut_bytes)) = self.cutting.take() {
            self.cut_bytes = Some(cut_bytes);
        }
    }
}

pub(crate) async fn run(node: Arc<ClusterState>) {
    tokio::join!(biased; reclaim_when_idle(&node), reclaim_for_space(&node));
}

async fn reclaim_when_idle(node: &ClusterState) {
    // Purged bytes at the last compaction. Entries from earlier processes are purged and compacted
    // once.
    let mut compacted_bytes = (node.storage.log_table_bytes() < COMPACT_BYTES).then_some(0);
    let at_start = Seen {
        cut_bytes: compacted_bytes,
        ..Seen::default()
    };
    let mut seen: Vec<Seen> = node.groups.iter().map(|_| at_start).collect();
    // A purge writes the state, which pauses the replica. Nodes that started together must not all
    // do so at once.
    let mut steps = 1 + node.id % INTERVAL_STEPS;
    loop {
        for _ in 0..std::mem::replace(&mut steps, INTERVAL_STEPS) {
            sleep_aligned(INTERVAL_STEP).await;
        }
        let all_here = all_here(node);
        let mut quiet = true;
        for (group, seen) in node.groups.iter().zip(&mut seen) {
            let bytes = group.appended_bytes();
            let last = group.last_index();
            quiet &= bytes - seen.bytes < QUIET_BYTES;
            if all_here
                && let Some((through, _)) = seen.next_cut(bytes, last)
                && group.purge_log(through).await
            {
                seen.cut();
            }
            seen.bytes = bytes;
            seen.last = last;
        }
        if !quiet {
            continue;
        }
        for group in &node.groups {
            compact_state(group).await;
        }
        // Only purged bytes count, because later entries are still needed.
        let Some(cut_bytes) = seen.iter().map(|seen| seen.cut_bytes).sum::<Option<u64>>() else {
            continue;
        };
        if compacted_bytes
            .is_none_or(|compacted_bytes| cut_bytes - compacted_bytes >= COMPACT_BYTES)
        {
            let storage = Arc::clone(&node.storage);
            if done("logs", blocking(move || storage.compact_logs()).await) {
                compacted_bytes = Some(cut_bytes);
            }
        }
    }
}

/// Reclaims the garbage that the volume has no space for, also under load.
async fn reclaim_for_space(node: &ClusterState) {
    let purged = || {
        node.groups
            .iter()
            .map(|group| group.metrics().purged.map_or(0, |id| id.index()))
            .sum::<u64>()
    };
    // The sum of the purge marks at the last compaction.
    let mut compacted = None;
    let mut applied = vec![0; node.groups.len()];
    loop {
        sleep_aligned(SPACE_INTERVAL).await;
        let storage = Arc::clone(&node.storage);
        // One blocking call is enough, unless the logs must be purged first.
        let check = move || {
            let space = storage.disk_space()?;
            let is_damaged = storage.needs_purge();
            let garbage_bytes_max = space.garbage_bytes_max();
            if is_damaged || garbage_bytes_max.is_some_and(|bytes_max| space.log_bytes >= bytes_max)
            {
                return Some((space, is_damaged));
            }
            reclaim(&storage, &space);
            None
        };
        let to_purge = blocking(check).await.ok().flatten();
        if let Some((space, is_damaged)) = to_purge {
            let is_urgent =
                is_damaged || space.log_bytes >= space.available_bytes.max(space.reserve_bytes / 4);
            purge_logs(node, &applied, is_urgent).await;
            let now_purged = Some(purged());
            let storage = Arc::clone(&node.storage);
            if compacted != now_purged
                && matches!(blocking(move || storage.compact_logs()).await, Ok(Ok(())))
            {
                compacted = now_purged;
            }
        }
        applied = node
            .groups
            .iter()
            .map(|group| group.applied_index())
            .collect();
        if let Some((space, _)) = to_purge {
            let storage = Arc::clone(&node.storage);
            let _ = blocking(move || reclaim(&storage, &space)).await;
        }
    }
}

fn reclaim(storage: &Storage, space: &DiskSpace) {
    if let Err(error) = storage.reclaim(space) {
        tracing::debug!(%error, "cannot reclaim disk space");
    }
}

/// Purges each log up to its index in `through`. Entries that a member lacks are kept, unless
/// `is_urgent`: the logs take more space than is left for messages, or hold a damaged entry. That
/// member then needs a snapshot.
async fn purge_logs(node: &ClusterState, through: &[u64], is_urgent: bool) {
    if !is_urgent && !all_here(node) {
        return;
    }
    let mut purges = Vec::new();
    for (group, &through) in node.groups.iter().zip(through) {
        if through > 0 {
            purges.push(purge_log(group, through, is_urgent));
        }
    }
    futures_util::future::join_all(purges).await;
}

async fn purge_log(group: &Group, through: u64, is_urgent: bool) {
    if !group.purge_log(through).await && is_urgent {
        group.applied_state().log_hold().allow_next_snapshot();
        // A purge stops at the last snapshot, so this can take two rounds. An error means that the
        // group has stopped.
        let trigger = group.raft.trigger();
        let _ = (trigger.snapshot().await, trigger.purge_log(through).await);
    }
}

/// Whether all members are alive and connected, so that none will need old entries.
fn all_here(node: &ClusterState) -> bool {
    let here = |id| {
        node.transport
            .as_ref()
            .is_some_and(|transport| transport.connected(id))
    };
    node.is_ready()
        && node
            .meta
            .members()
            .iter()
            .all(|(id, member)| *id == node.id || (member.alive && here(*id)))
}

async fn compact_state(group: &Group) {
    let state = group.applied_state().store();
    done("state", blocking(move || state.compact()).await);
}

/// Logs a compaction's result. Returns false on failure, and a later round retries.
fn done(
    what: &str,
    outcome: Result<Result<(), crate::storage::StorageError>, tokio::task::JoinError>,
) -> bool {
    match &outcome {
        Ok(Ok(())) => tracing::debug!(what, "compacted"),
        Ok(Err(error)) => tracing::warn!(what, %error, "compaction failed"),
        Err(error) => tracing::warn!(what, %error, "compaction failed"),
    }
    matches!(outcome, Ok(Ok(())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compaction_target_does_not_move_with_later_appends() {
        let mut seen = Seen {
            bytes: CUT_BYTES,
            last: 100,
            cut_bytes: Some(0),
            ..Seen::default()
        };
        assert_eq!(seen.next_cut(CUT_BYTES - 1, 100), None, "too little");
        assert_eq!(seen.next_cut(CUT_BYTES, 100), Some((100, CUT_BYTES)));
        seen.bytes = CUT_BYTES + 10;
        seen.last = 101;
        assert_eq!(seen.next_cut(CUT_BYTES + 20, 102), Some((100, CUT_BYTES)));
        seen.cut();
        assert_eq!(seen.next_cut(CUT_BYTES + 30, 103), None);
    }

    #[test]
    fn entries_from_earlier_processes_are_compacted_once() {
        let mut seen = Seen::default();
        assert_eq!(seen.next_cut(10, 90), None, "not looked at before");
        seen.bytes = 10;
        seen.last = 90;
        assert_eq!(seen.next_cut(20, 91), Some((90, 10)));
        seen.cut();
        assert_eq!(seen.next_cut(CUT_BYTES, 92), None);
    }

    #[test]
    fn entries_that_were_taken_back_are_not_waited_for() {
        let mut seen = Seen {
            bytes: CUT_BYTES,
            last: 100,
            cut_bytes: Some(0),
            ..Seen::default()
        };
        assert_eq!(seen.next_cut(CUT_BYTES, 100), Some((100, CUT_BYTES)));
        seen.bytes = CUT_BYTES;
        seen.last = 95;
        assert_eq!(seen.next_cut(CUT_BYTES, 96), Some((95, CUT_BYTES)));
    }
}
