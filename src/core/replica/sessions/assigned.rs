//! QoS 2 messages of shared subscriptions in their members' queues.
//!
//! Once delivery to a member has begun, it completes with that member [MQTT-4.8.2-4] or not at all
//! [MQTT-4.8.2-5]. A message that was assigned but never sent returns to the group when the
//! member's connection ends or gives it back. So the shard tracks each such entry's group until the
//! entry is removed or received. If the entry is dropped or expires, the report names the group.

use bytestring::ByteString;

use super::shard::Sessions;
use crate::mqtt::GroupId;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::assignment_bytes;
use crate::replica::queues::{Queues, Slot};
use crate::replica::records::{DirtyRecords, QueueOwner, RecordKey};
use crate::signal::Receiver;

impl Sessions {
    /// Starts to track the group of an entry.
    pub(crate) fn assign(
        &mut self,
        client: &ByteString,
        seq: u64,
        group: &GroupId,
        dirty: &mut DirtyRecords,
    ) {
        let former = self
            .assigned
            .entry(client.clone())
            .or_default()
            .insert(seq, group.clone());
        self.footprint.queues += assignment_bytes(group);
        self.footprint.queues -= former.as_ref().map_or(0, assignment_bytes);
        dirty.created(RecordKey::Assigned(client.clone(), seq));
    }

    /// Takes the chosen assigned entries that were never sent out of a session's queue, in order.
    pub(crate) fn take_unsent(
        &mut self,
        client: &ByteString,
        is_chosen: impl Fn(u64) -> bool,
        queues: &mut Queues,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> Vec<(GroupId, Slot)> {
        let Some(session) = self.table.get_mut(client) else {
            return Vec::new();
        };
        let Some(assigned) = self.assigned.get_mut(client) else {
            return Vec::new();
        };
        let first = session.queue_head.sent_seq.saturating_add(1);
        let unsent: Vec<_> = assigned
            .extract_if(first.., |seq, _| is_chosen(*seq))
            .collect();
        if assigned.is_empty() {
            self.assigned.remove(client);
        }
        let before_ms = session.queue.next_expiry_ms();
        let mut returned = Vec::new();
        for (seq, group) in unsent {
            self.footprint.queues -= assignment_bytes(&group);
            dirty.gone(RecordKey::Assigned(client.clone(), seq));
            let owner = || QueueOwner::Session(client.clone());
            let Some(slot) = queues.change(&mut session.queue, owner, |it| it.take(seq)) else {
                continue;
            };
            returned.push((group, slot));
        }
        due.change(before_ms, session.queue.next_expiry_ms(), || {
            DueKey::Queue(QueueOwner::Session(client.clone()))
        });
        returned
    }

    /// The receiver to name when an entry is lost. For an entry assigned to a member, this is the
    /// shared subscription.
    pub(crate) fn receiver_of(&self, owner: &QueueOwner, seq: u64) -> Receiver {
        let QueueOwner::Session(client) = owner else {
            return owner.receiver();
        };
        let group = self
            .assigned
            .get(client)
            .and_then(|groups| groups.get(&seq));
        group.map_or_else(
            || owner.receiver(),
            |group| Receiver::SharedSubscription(group.full()),
        )
    }

    /// Stops tracking the group of an entry that was removed or received.
    pub(crate) fn forget_assigned(
        &mut self,
        owner: &QueueOwner,
        seq: u64,
        dirty: &mut DirtyRecords,
    ) {
        let QueueOwner::Session(client) = owner else {
            return;
        };
        let Some(groups) = self.assigned.get_mut(client) else {
            return;
        };
        if let Some(group) = groups.remove(&seq) {
            self.footprint.queues -= assignment_bytes(&group);
            dirty.gone(RecordKey::Assigned(client.clone(), seq));
        }
        if groups.is_empty() {
            self.assigned.remove(client);
        }
    }
}
