//! Adds up the memory that the parts of a shard have counted.

use super::State;
use crate::replica::footprint::{ENTRY_BYTES, Footprint, PAYLOAD_BYTES, retained_bytes};

impl State {
    /// The memory of all stored items, in constant time. Replicas differ only by the payloads that
    /// they store apart, and by removed queues. It leaves out the bounded tables that no deletion empties: the outbox, the
    /// presence log, claims, cut-offs and caches. `Table::footprint` has the filters and groups.
    pub fn footprint(&self) -> Footprint {
        let without_disk = |bytes| if self.disk.is_none() { bytes } else { 0 };
        let payloads = Footprint {
            queues: self.payloads.len() as u64 * PAYLOAD_BYTES
                + self.queues.removed.entry_count() as u64 * ENTRY_BYTES
                + without_disk(self.payloads.stored_bytes()),
            channels: without_disk(self.channels.stored_bytes()),
            ..Footprint::default()
        };
        self.replicated_footprint() + payloads
    }

    /// What a topic's retained message adds to the footprint.
    pub fn retained_price(&self, topic: &str) -> Option<u64> {
        self.retained
            .tree
            .get(topic)
            .map(|message| retained_bytes(message))
    }

    /// The part that is equal on all replicas.
    pub(crate) fn replicated_footprint(&self) -> Footprint {
        let others = Footprint {
            sessions: self.retained.unconfirmed.bytes as u64,
            subscriptions: self.waits.footprint + self.retained.cursors_footprint,
            wills: self.sessions.due_wills.footprint,
            retained: self.retained.footprint + self.retained.copies.footprint(),
            queues: self.queues.footprint()
                + self.sessions.backlogs.footprint()
                + self.groups.footprint
                + self.excesses.footprint(),
            users: self.access.bytes() as u64,
            channels: self.channel_memory_bytes() + self.channels.staged.bytes as u64,
        };
        self.sessions.footprint + others
    }
}
