//! Shared subscriptions that wait for a member.
//!
//! The wait after a lost connection is state of the member's shard, and not of the queue's. So it
//! begins in the log entry that ends the member's session, and no routing table is ever without the
//! shared subscription. The wait for a backlog is state of the queue's shard, because only that
//! shard knows whether there is one.

use std::collections::BTreeMap;

use crate::mqtt::GroupId;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::group_bytes;
use crate::replica::records::{DirtyRecords, Record, RecordKey, WaitCause, encode};

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Waits {
    /// The length of a wait. `None` before cluster version 8.
    pub seconds: Option<u32>,
    /// In shard time.
    pub until_ms: BTreeMap<(GroupId, WaitCause), u64>,
    pub footprint: u64,
}

impl Waits {
    pub(crate) fn set_seconds(&mut self, seconds: u32, dirty: &mut DirtyRecords) {
        self.seconds = Some(seconds);
        dirty.mark(RecordKey::MemberWait);
    }

    pub(crate) fn has(&self, group: &GroupId, cause: WaitCause) -> bool {
        self.until_ms.contains_key(&(group.clone(), cause))
    }

    pub(crate) fn has_any(&self, group: &GroupId) -> bool {
        self.has(group, WaitCause::Connection) || self.has(group, WaitCause::Backlog)
    }

    /// Starts a wait, or starts it again. Returns true if the shared subscription was not waiting
    /// before.
    pub(crate) fn start(
        &mut self,
        (group, cause): (&GroupId, WaitCause),
        now_ms: u64,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> bool {
        let Some(seconds) = self.seconds.filter(|seconds| *seconds > 0) else {
            return false;
        };
        let was_waiting = self.has_any(group);
        let until_ms = now_ms.saturating_add(u64::from(seconds) * 1000);
        let before_ms = self.until_ms.insert((group.clone(), cause), until_ms);
        if before_ms.is_none() {
            self.footprint += group_bytes(group);
        }
        let key = || DueKey::Waiting(group.clone(), cause);
        due.change(before_ms, Some(until_ms), key);
        dirty.mark(RecordKey::Waiting(group.clone(), cause));
        !was_waiting
    }

    /// Starts all waits again. Shard time also passes while every node is down, and no member can
    /// return then.
    pub(crate) fn restart(&mut self, now_ms: u64, due: &mut DueTimes, dirty: &mut DirtyRecords) {
        for (group, cause) in self.until_ms.keys().cloned().collect::<Vec<_>>() {
            self.start((&group, cause), now_ms, due, dirty);
        }
    }

    /// Ends a wait. Returns true if that was the shared subscription's last.
    pub(crate) fn end(
        &mut self,
        (group, cause): (&GroupId, WaitCause),
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> bool {
        let Some(until_ms) = self.until_ms.remove(&(group.clone(), cause)) else {
            return false;
        };
        self.footprint -= group_bytes(group);
        let key = || DueKey::Waiting(group.clone(), cause);
        due.change(Some(until_ms), None, key);
        dirty.mark(RecordKey::Waiting(group.clone(), cause));
        !self.has_any(group)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let setting = self
            .seconds
            .map(|seconds| (RecordKey::MemberWait.encode(), encode(&seconds)));
        let waits = self.until_ms.iter().map(|((group, cause), until_ms)| {
            let key = RecordKey::Waiting(group.clone(), *cause);
            (key.encode(), encode(until_ms))
        });
        setting.into_iter().chain(waits)
    }

    /// Rebuilds the footprint, and the deadlines, which the caller has cleared.
    pub(crate) fn finish_load(&mut self, due: &mut DueTimes) {
        self.footprint = 0;
        for ((group, cause), until_ms) in &self.until_ms {
            self.footprint += group_bytes(group);
            let key = || DueKey::Waiting(group.clone(), *cause);
            due.change(None, Some(*until_ms), key);
        }
    }
}
