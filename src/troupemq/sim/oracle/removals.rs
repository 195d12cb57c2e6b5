//! Collects the removals of queued messages that a node has seen.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::actor::context::observers::{Observer, Seen};
use crate::replica::ShardId;
use troupemq_core::signal::removal::{Removal, RemovalReason};

/// A log entry, a queue and a reason. It is the same on every node.
pub(crate) type RemovalKey = ((ShardId, u64), String, RemovalReason);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Removed {
    pub messages: u64,
    /// Those that the node has added to its metrics, because it has submitted their command.
    pub counted: u64,
}

#[derive(Default)]
pub(crate) struct Removals(Mutex<BTreeMap<RemovalKey, Removed>>);

impl Removals {
    /// The removals from replicated queues since the last call.
    pub(crate) fn take(&self) -> BTreeMap<RemovalKey, Removed> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Observer for Removals {
    fn removed(&self, removal: &Removal, seen: Seen) {
        let Some(entry) = seen.entry else { return };
        let mut all = self.0.lock();
        let removed = all
            .entry((entry, removal.queue().to_owned(), removal.reason))
            .or_default();
        removed.messages += removal.messages;
        removed.counted += removal.messages * u64::from(seen.is_counted_here);
    }
}
