//! Shared subscriptions that wait for members whose connections have ended.
//!
//! The wait is state of the member's shard, and not of the queue's. So it begins in the log entry
//! that ends the member's session, and no routing table is ever without the shared subscription.

use std::collections::BTreeMap;

use crate::mqtt::GroupId;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::group_bytes;
use crate::replica::records::{DirtyRecords, Record, RecordKey, encode};

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Waits {
    /// The length of a wait. `None` before cluster version 8.
    pub seconds: Option<u32>,
    /// In shard time.
    pub until_ms: BTreeMap<GroupId, u64>,
    pub footprint: u64,
}

impl Waits {
    pub(crate) fn set_seconds(&mut self, seconds: u32, dirty: &mut DirtyRecords) {
        self.seconds = Some(seconds);
        dirty.mark(RecordKey::MemberWait);
    }

    /// Starts a wait, or starts it again. Returns true if the shared subscription was not waiting
    /// before.
    pub(crate) fn start(
        &mut self,
        group: &GroupId,
        now_ms: u64,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> bool {
        let Some(seconds) = self.seconds.filter(|seconds| *seconds > 0) else {
            return false;
        };
        let until_ms = now_ms.saturating_add(u64::from(seconds) * 1000);
        let before_ms = self.until_ms.insert(group.clone(), until_ms);
        if before_ms.is_none() {
            self.footprint += group_bytes(group);
        }
        due.change(before_ms, Some(until_ms), || DueKey::Waiting(group.clone()));
        dirty.mark(RecordKey::Waiting(group.clone()));
        before_ms.is_none()
    }

    /// Starts all waits again. Shard time also passes while every node is down, and no member can
    /// return then.
    pub(crate) fn restart(&mut self, now_ms: u64, due: &mut DueTimes, dirty: &mut DirtyRecords) {
        for group in self.until_ms.keys().cloned().collect::<Vec<_>>() {
            self.start(&group, now_ms, due, dirty);
        }
    }

    /// Ends a wait whose deadline the caller has popped.
    pub(crate) fn end(&mut self, group: &GroupId, dirty: &mut DirtyRecords) {
        if self.until_ms.remove(group).is_some() {
            self.footprint -= group_bytes(group);
        }
        dirty.mark(RecordKey::Waiting(group.clone()));
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let setting = self
            .seconds
            .map(|seconds| (RecordKey::MemberWait.encode(), encode(&seconds)));
        let waits = self.until_ms.iter().map(|(group, until_ms)| {
            (RecordKey::Waiting(group.clone()).encode(), encode(until_ms))
        });
        setting.into_iter().chain(waits)
    }

    /// Rebuilds the footprint, and the deadlines, which the caller has cleared.
    pub(crate) fn finish_load(&mut self, due: &mut DueTimes) {
        self.footprint = self.until_ms.keys().map(group_bytes).sum();
        for (group, until_ms) in &self.until_ms {
            due.change(None, Some(*until_ms), || DueKey::Waiting(group.clone()));
        }
    }
}
