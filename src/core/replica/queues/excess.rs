//! The queues that may exceed their limit in messages, and what they hold beyond it.
//!
//! A queue may do so during the grace period, and for a burst of the broker's own messages. What it
//! holds beyond the limit is its *excess*. The shard's leader sets a maximum for all excess from
//! the free space, and no queue may hold more of that than is still free.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::held::Held;
use super::limits::{Arrival, Bounds};
use super::queue::{Queue, QueueHead};
use crate::replica::records::{DirtyRecords, QueueOwner, Record, RecordKey, encode};

/// The state of one such queue. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Excess {
    /// When this state began, or the subscriber last acknowledged a message, in shard time.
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
}

/// Whether a queue is so short that its publishers do not wait for it.
fn is_short(queue: &Queue, head: &QueueHead) -> bool {
    queue.counted() * 8 < head.limit as usize
}

impl Bounds {
    /// Whether a push depends on the queue's `Excess`, or changes it.
    pub(crate) fn may_exceed(self, queue: &Queue, head: &QueueHead) -> bool {
        match self.arrival {
            Some(Arrival::Published) => queue.counted() >= head.limit as usize,
            Some(Arrival::Burst) => !is_short(queue, head),
            None => false,
        }
    }
}

/// All such queues of a shard.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Excesses {
    /// See `Extension::SetExcessMax`.
    pub max: Option<Held>,
    by_owner: BTreeMap<QueueOwner, Excess>,
    /// The sum of the excess.
    total: Held,
}

impl Excesses {
    pub(crate) fn get(&self, owner: &QueueOwner) -> Option<Excess> {
        self.by_owner.get(owner).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&QueueOwner, &Excess)> {
        self.by_owner.iter()
    }

    pub(crate) fn total(&self) -> Held {
        self.total
    }

    /// The most excess for a queue that has `own`: half of what the other queues leave.
    pub(crate) fn share(&self, own: Held) -> Held {
        let others = self.total.minus(own);
        self.max.map_or(Held::MAX, |max| max.minus(others).half())
    }

    pub(crate) fn set_max(&mut self, max: Held, dirty: &mut DirtyRecords) {
        self.max = Some(max);
        dirty.mark(RecordKey::ExcessMax);
    }

    pub(crate) fn set(
        &mut self,
        owner: &QueueOwner,
        next: Option<Excess>,
        dirty: &mut DirtyRecords,
    ) {
        let before = match next {
            Some(next) => self.by_owner.insert(owner.clone(), next),
            None => self.by_owner.remove(owner),
        };
        if before == next {
            return;
        }
        let held = |excess: Option<Excess>| excess.unwrap_or_default().held;
        self.total = self.total.minus(held(before)).plus(held(next));
        let key = RecordKey::Excess(owner.clone());
        match (before, next) {
            (None, _) => dirty.created(key),
            (_, None) => dirty.gone(key),
            (Some(_), Some(_)) => dirty.mark(key),
        }
    }

    pub(crate) fn load(&mut self, owner: QueueOwner, excess: Excess) {
        self.total = self.total.plus(excess.held);
        self.by_owner.insert(owner, excess);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let max = self
            .max
            .map(|max| (RecordKey::ExcessMax.encode(), encode(&max)));
        let queues = self
            .iter()
            .map(|(owner, excess)| (RecordKey::Excess(owner.clone()).encode(), encode(excess)));
        max.into_iter().chain(queues)
    }
}
