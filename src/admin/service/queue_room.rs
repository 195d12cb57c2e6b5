//! How full a stored queue without a limit in messages is, and when it will be full.

use troupemq_core::replica::QueueOwner;

use super::{Admin, group_id};
use crate::rest::model::{Page, QueueForecast, QueueItem, QueueKind, QueueList};

impl Admin {
    pub(crate) fn with_forecasts(&self, page: Page<QueueItem>) -> QueueList {
        QueueList {
            items: page.items,
            missing_nodes: page.missing_nodes,
            forecasts: QueueForecast::all(&self.node),
        }
    }

    /// A session's limit in messages, or 0 if its stored `limit` does not apply.
    pub(super) fn message_limit(&self, client: &str, limit: u32) -> u64 {
        let is_unlimited = self.cluster.read(self.node.shard_of(client), |state| {
            state.is_session_unlimited(client)
        });
        if is_unlimited == Some(true) {
            0
        } else {
            limit.into()
        }
    }

    /// Compares an unlimited queue with the size at which it is full now. It locks the queue's shard.
    pub(super) fn compared_with_room(&self, queue: QueueItem) -> QueueItem {
        let owner = match queue.kind {
            QueueKind::Session => Some(QueueOwner::Session(queue.owner.as_str().into())),
            QueueKind::SharedSubscription => group_id(&queue.owner).map(QueueOwner::Group),
            QueueKind::InMemory => None,
        };
        let Some(space) = owner.and_then(|owner| self.node.queue_space(&owner)) else {
            return queue;
        };
        QueueItem {
            max_messages: 0,
            percent: (space.bytes.saturating_mul(100) / space.full_bytes.max(1)).min(100),
            ..queue
        }
    }
}
