//! The replicated queues of shared subscriptions.
//!
//! Only the dispatcher knows which entries members have in flight. So it reserves a prefetch window
//! at the head of the queue (see `queue::prefetch`). The shard does not expire or discard reserved
//! entries; the dispatcher expires them with `QueueStep::Expired`. A former leader's reservation
//! stays in place until the next dispatcher changes it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::held::Held;
use super::limits::Bounds;
use super::queue::{Queue, QueueHead};
use super::returned::ReturnedEntries;
use crate::mqtt::GroupId;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::group_bytes;
use crate::replica::ids::NodeId;
use crate::replica::records::{DirtyRecords, QueueOwner, RecordKey};

/// A shared subscription's queue.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Group {
    #[serde(skip)]
    pub queue: Queue,
    pub queue_head: QueueHead,
}

/// The shared subscriptions of a shard that have a queue.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Groups {
    pub by_id: BTreeMap<GroupId, Group>,
    /// Shared subscriptions that keep a queue even without members, and the nodes that declare
    /// them.
    pub declared: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// The part of each queue that does not count towards its limits. It may exceed a queue that
    /// has shrunk since.
    pub held: BTreeMap<GroupId, Held>,
    /// The first `seq` of a new queue, which is above those of all removed queues. A former member
    /// or leader may still acknowledge one of those, and must not remove a new message with it.
    pub first_seq: Option<u64>,
    /// The numbers in the identities of the queues: the log index of their creation. In cluster
    /// version 8, a queue got one only from its first `Command::DiscardDamaged`.
    pub epochs: BTreeMap<GroupId, u64>,
    pub returned: ReturnedEntries,
    /// An index of the queues whose limit is `WAITING_LIMIT`.
    pub restored: BTreeSet<GroupId>,
    /// The memory of `by_id`, without the entries.
    pub footprint: u64,
}

impl Groups {
    /// See `Restore::WAITING_LIMIT`.
    pub(crate) const WAITING_LIMIT: u32 = u32::MAX - 1;

    /// Call it when a queue is added or gets another limit.
    pub(crate) fn index_limit(&mut self, id: &GroupId, limit: u32) {
        if limit == Self::WAITING_LIMIT {
            self.restored.insert(id.clone());
        } else {
            self.restored.remove(id);
        }
    }

    pub(crate) fn get(&self, id: &GroupId) -> Option<&Group> {
        self.by_id.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &GroupId) -> Option<&mut Group> {
        self.by_id.get_mut(id)
    }

    /// Returns whether the queue is new.
    pub(crate) fn create_if_missing(
        &mut self,
        id: &GroupId,
        head: &QueueHead,
        dirty: &mut DirtyRecords,
    ) -> bool {
        // The `entry` API would clone the id for every message.
        let is_missing = !self.by_id.contains_key(id);
        if is_missing {
            self.by_id.insert(
                id.clone(),
                Group {
                    queue: Queue::default(),
                    queue_head: QueueHead {
                        next_seq: self.first_seq.unwrap_or(head.next_seq),
                        ..*head
                    },
                },
            );
            self.index_limit(id, head.limit);
            self.footprint += group_bytes(id);
            dirty.created(RecordKey::Group(id.clone()));
        }
        is_missing
    }

    pub(crate) fn finish_load(&mut self) {
        self.footprint = self.by_id.keys().map(group_bytes).sum();
    }

    /// Keeps new queues from using the numbers below `seq`.
    pub(crate) fn raise_first_seq(&mut self, seq: u64, dirty: &mut DirtyRecords) {
        self.first_seq = self.first_seq.max(Some(seq));
        dirty.mark(RecordKey::FirstGroupSeq);
    }

    /// The part of a queue that does not count towards its limits.
    pub(crate) fn held(&self, id: &GroupId) -> Held {
        self.held
            .get(id)
            .and_then(|held| Some(held.within(&self.get(id)?.queue)))
            .unwrap_or_default()
    }

    /// The limits for a new entry of a queue.
    pub(crate) fn bounds_for(&self, id: &GroupId, bounds: Bounds) -> Bounds {
        if bounds.is_lifted {
            return Bounds::UNLIMITED;
        }
        let group = self.held.get(id).and_then(|_| self.get(id));
        group.map_or(bounds, |group| self.held(id).extend(bounds, &group.queue))
    }

    /// Raises the held part of a queue to `at_least`, and lowers it to the queue's size. Call it
    /// before the queue grows.
    pub(crate) fn update_held(&mut self, id: &GroupId, at_least: Held, dirty: &mut DirtyRecords) {
        let known = self.held.get(id).copied().unwrap_or_default();
        let wanted = known.max(at_least);
        if wanted == Held::default() {
            return;
        }
        let held = self
            .get(id)
            .map_or_else(Held::default, |group| wanted.within(&group.queue));
        if held == known {
            return;
        }
        if held == Held::default() {
            self.held.remove(id);
        } else {
            self.held.insert(id.clone(), held);
        }
        dirty.mark(RecordKey::Held(id.clone()));
    }

    /// Gives a queue this epoch, unless it has one.
    pub(crate) fn ensure_epoch(&mut self, id: &GroupId, epoch: u64, dirty: &mut DirtyRecords) {
        if self.by_id.contains_key(id) {
            self.epochs.entry(id.clone()).or_insert(epoch);
            dirty.mark(RecordKey::GroupEpoch(id.clone()));
        }
    }

    /// Moves the end of the prefetch window to `through`, if it is currently `from`.
    pub(crate) fn reserve(
        &mut self,
        id: &GroupId,
        from: u64,
        through: u64,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) {
        let Some(group) = self
            .get_mut(id)
            .filter(|group| group.queue_head.sent_seq == from)
        else {
            return;
        };
        let before_ms = group.queue.next_expiry_ms();
        group.queue_head.sent_seq = through;
        group.queue.reserve(through);
        due.change(before_ms, group.queue.next_expiry_ms(), || {
            DueKey::Queue(QueueOwner::Group(id.clone()))
        });
        dirty.mark(RecordKey::Group(id.clone()));
    }

    /// Replaces a node's declared shared subscriptions in this shard. Calls `on_change` when one
    /// gets its first declaring node (true) or loses its last (false).
    pub(crate) fn declare(
        &mut self,
        node: NodeId,
        groups: &[GroupId],
        dirty: &mut DirtyRecords,
        mut on_change: impl FnMut(GroupId, bool),
    ) {
        let withdrawn = |(id, nodes): (&GroupId, &BTreeSet<NodeId>)| {
            (nodes.contains(&node) && !groups.contains(id)).then(|| id.clone())
        };
        let withdrawn: Vec<GroupId> = self.declared.iter().filter_map(withdrawn).collect();
        for id in withdrawn {
            let Some(nodes) = self.declared.get_mut(&id) else {
                continue;
            };
            nodes.remove(&node);
            let is_last = nodes.is_empty();
            dirty.mark(RecordKey::Declared(id.clone()));
            if is_last {
                self.declared.remove(&id);
                on_change(id, false);
            }
        }
        for id in groups {
            let nodes = self.declared.entry(id.clone()).or_default();
            let is_first = nodes.is_empty();
            if !nodes.insert(node) {
                continue;
            }
            dirty.mark(RecordKey::Declared(id.clone()));
            if is_first {
                on_change(id.clone(), true);
            }
        }
    }

    /// A shared subscription, unless it is declared or its queue is not at `next_seq`.
    pub(crate) fn removable(&self, id: &GroupId, next_seq: u64) -> Option<&Group> {
        self.get(id).filter(|group| {
            group.queue_head.next_seq == next_seq && !self.declared.contains_key(id)
        })
    }

    /// Removes a shared subscription if it is `removable`.
    pub(crate) fn remove(
        &mut self,
        id: &GroupId,
        next_seq: u64,
        dirty: &mut DirtyRecords,
    ) -> Option<Group> {
        self.removable(id, next_seq)?;
        if self.held.remove(id).is_some() {
            dirty.mark(RecordKey::Held(id.clone()));
        }
        if self.epochs.remove(id).is_some() {
            dirty.mark(RecordKey::GroupEpoch(id.clone()));
        }
        self.returned.remove(id);
        self.restored.remove(id);
        self.footprint -= group_bytes(id);
        dirty.group_gone(id);
        self.by_id.remove(id)
    }
}
