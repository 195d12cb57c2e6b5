//! Reports the messages that queues lose with their owners, or by a purge or damage.

use super::ServerContext;
use super::observers::Seen;
use crate::signal::removal::{Removal, RemovalReason};

impl ServerContext {
    /// Reports a removal from an in-memory queue.
    pub(crate) fn report_local_removal(&self, removal: &Removal) {
        self.report_removal(removal, Seen { entry: None, is_counted_here: true });
    }

    pub(crate) fn report_removal(&self, removal: &Removal, seen: Seen) {
        if seen.is_counted_here {
            self.metrics.removed(removal);
        }
        if removal.reason == RemovalReason::Damaged {
            tracing::error!(
                queue = removal.queue(),
                messages = removal.messages,
                "removed damaged messages of which no node has a good copy"
            );
        }
        self.observers.removed(removal, seen);
    }
}
