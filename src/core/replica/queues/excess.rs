//! The queues that may exceed their limit in messages.
//!
//! A queue may do so during the grace period, and for a burst of the broker's own messages. What it
//! holds beyond the limit is its *excess*.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::grace::GracePeriod;
use super::held::Held;
use super::limits::{Arrival, Bounds};
use super::queue::{Queue, QueueHead};
use super::slot::QueueEntry;
use crate::replica::footprint::EXCESS_BYTES;
use crate::replica::records::{
    DirtyRecords, QueueOwner, Record, RecordEncoder, RecordError, RecordKey, decode, encode,
    split_prefix,
};
use crate::signal::shortage::Shortage;

/// The state of one such queue. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Excess {
    /// When this state began, or the subscriber last acknowledged a message, in shard time. From
    /// cluster version 10, a connect and a disconnect count too.
    pub active_ms: u64,
    /// The number of entries that do not count towards the limit. Each message of a burst adds one,
    /// and each finished delivery takes one.
    pub exempt: u32,
    /// The queue has used the grace period, and has not been short since.
    pub is_catching_up: bool,
    /// The size of the queue when it passed its limit.
    pub base_bytes: u64,
    pub held: Held,
    /// The last entry of a burst. `discard-oldest` spares the entries up to it.
    pub burst_seq: u64,
    /// It is the prefix of the record.
    #[serde(skip)]
    pub period: Option<GracePeriod>,
}

impl Excess {
    /// The state after the queue has changed, or `None` if it needs none any more.
    pub(crate) fn recounted(mut self, queue: &Queue, head: &QueueHead) -> Option<Self> {
        let entries = u32::try_from(queue.counted()).unwrap_or(u32::MAX);
        if entries <= head.limit {
            self.base_bytes = queue.bytes();
        }
        self.held = Held {
            entries: entries.saturating_sub(head.limit),
            bytes: queue.bytes().saturating_sub(self.base_bytes),
        };
        self.exempt = self.exempt.min(entries);
        let has_burst = queue
            .entries
            .front()
            .is_some_and(|first| first.seq() <= self.burst_seq);
        let is_needed = has_burst || self.exempt > 0 || self.is_catching_up;
        (is_needed && !is_short(queue, head)).then_some(self)
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.period.is_some_and(|period| period.is_used_up)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let prefix = self.period.is_some().then_some(&self.period);
        RecordEncoder::with_prefix(prefix).encode(self)
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, RecordError> {
        let (period, rest) = split_prefix(key, value)?;
        Ok(Self {
            period,
            ..decode(key, rest)?
        })
    }
}

/// Whether a queue is so short that its publishers do not wait for it.
fn is_short(queue: &Queue, head: &QueueHead) -> bool {
    queue.counted() * 8 < head.limit as usize
}

impl Bounds {
    /// Whether a push depends on the queue's `Excess`, or changes it. From cluster version 10, which
    /// `has_periods`, so does each one that the limit in bytes would affect.
    pub(crate) fn may_exceed(
        self,
        (queue, head): (&Queue, &QueueHead),
        entry: &QueueEntry,
        has_periods: bool,
    ) -> bool {
        let is_long = match self.arrival {
            Some(Arrival::Published) => queue.counted() >= head.limit as usize,
            Some(Arrival::Burst) => !is_short(queue, head),
            None => return false,
        };
        is_long || (has_periods && queue.bytes() > 0 && queue.lacks_bytes(entry.size_bytes(), self))
    }
}

/// All such queues of a shard.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Excesses {
    /// See `Command::SetShortage`.
    pub shortage: Option<Shortage>,
    /// See `Command::SetExcessMax`.
    pub max: Option<Held>,
    by_owner: BTreeMap<QueueOwner, Excess>,
    /// The sum of the excess.
    total: Held,
}

impl Excesses {
    pub(crate) fn get(&self, owner: &QueueOwner) -> Option<Excess> {
        self.by_owner.get(owner).copied()
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = &QueueOwner> {
        self.by_owner.keys()
    }

    /// In cluster version 9, the most excess for a queue that has `own`: half of what the other
    /// queues leave.
    pub(crate) fn share(&self, own: Held) -> Held {
        let others = self.total.minus(own);
        self.max.map_or(Held::MAX, |max| max.minus(others).half())
    }

    pub(crate) fn set_max(&mut self, max: Held, dirty: &mut DirtyRecords) {
        self.max = Some(max);
        dirty.mark(RecordKey::ExcessMax);
    }

    pub(crate) fn set_shortage(&mut self, shortage: Option<Shortage>, dirty: &mut DirtyRecords) {
        let before = std::mem::replace(&mut self.shortage, shortage);
        mark_change(before, shortage, || RecordKey::Shortage, dirty);
    }

    pub(crate) fn set(
        &mut self,
        owner: &QueueOwner,
        next: Option<Excess>,
        dirty: &mut DirtyRecords,
    ) {
        let before = self.replace(owner, next);
        mark_change(before, next, || RecordKey::Excess(owner.clone()), dirty);
    }

    pub(crate) fn load(&mut self, owner: &QueueOwner, excess: Excess) {
        self.replace(owner, Some(excess));
    }

    fn replace(&mut self, owner: &QueueOwner, next: Option<Excess>) -> Option<Excess> {
        let before = match next {
            Some(next) => self.by_owner.insert(owner.clone(), next),
            None => self.by_owner.remove(owner),
        };
        let [from, to] = [before, next].map(Option::unwrap_or_default);
        self.total = self.total.minus(from.held).plus(to.held);
        before
    }

    pub(crate) fn footprint(&self) -> u64 {
        self.by_owner.len() as u64 * EXCESS_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_owner.is_empty()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let max = self
            .max
            .map(|max| (RecordKey::ExcessMax.encode(), encode(&max)));
        let shortage = self
            .shortage
            .map(|shortage| (RecordKey::Shortage.encode(), encode(&shortage)));
        let queues = (self.by_owner.iter())
            .map(|(owner, excess)| (RecordKey::Excess(owner.clone()).encode(), excess.encode()));
        max.into_iter().chain(shortage).chain(queues)
    }
}

/// Marks a record that exists only while it has a value.
fn mark_change<T: PartialEq>(
    before: Option<T>,
    next: Option<T>,
    key: impl FnOnce() -> RecordKey,
    dirty: &mut DirtyRecords,
) {
    match (before, next) {
        (None, Some(_)) => dirty.created(key()),
        (Some(_), None) => dirty.gone(key()),
        (Some(before), Some(next)) if before != next => dirty.mark(key()),
        _ => {}
    }
}
