//! The deadlines of a shard. Every node handles them in the same order: by time, kind and name.

use std::collections::BTreeSet;

use bytestring::ByteString;

use super::records::{ChannelId, QueueOwner, WaitCause};
use crate::mqtt::GroupId;

/// An item with a deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DueKey {
    /// A client's Will Delay Interval ends.
    Will(ByteString),
    /// A client's session expires.
    Session(ByteString),
    /// A queued message expires. Each queue has one deadline, its earliest.
    Queue(QueueOwner),
    /// The retained message of a topic expires.
    Retained(ByteString),
    /// A channel has work that is due.
    Channel(ChannelId),
    /// A shared subscription stops waiting for its members.
    Waiting(GroupId, WaitCause),
}

/// All due times of a shard.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DueTimes {
    times: BTreeSet<(u64, DueKey)>,
}

impl DueTimes {
    pub(super) fn next_ms(&self) -> Option<u64> {
        self.times.first().map(|(at_ms, _)| *at_ms)
    }

    /// Moves a due time; `key` is built only if something changes.
    pub(super) fn change(
        &mut self,
        before_ms: Option<u64>,
        after_ms: Option<u64>,
        key: impl FnOnce() -> DueKey,
    ) {
        if before_ms == after_ms {
            return;
        }
        let mut entry = (0, key());
        if let Some(at_ms) = before_ms {
            entry.0 = at_ms;
            self.times.remove(&entry);
        }
        if let Some(at_ms) = after_ms {
            entry.0 = at_ms;
            self.times.insert(entry);
        }
    }

    /// The deadlines up to `now_ms`, in order.
    pub(super) fn through(&self, now_ms: u64) -> impl Iterator<Item = &(u64, DueKey)> {
        self.times
            .iter()
            .take_while(move |(at_ms, _)| *at_ms <= now_ms)
    }

    pub(super) fn pop_due(&mut self, now_ms: u64) -> Option<DueKey> {
        if self.next_ms()? > now_ms {
            return None;
        }
        self.times.pop_first().map(|(_, key)| key)
    }
}
