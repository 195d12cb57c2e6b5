//! Whether a stored queue is in its grace period, or drops messages already.

use troupemq_core::replica::{QueueOwner, State};

use super::Admin;
use crate::rest::model::Timestamp;

/// What a stored queue does with a further message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueLimit {
    NotReached,
    /// It takes messages beyond its limit until this time.
    GraceUntil(Timestamp),
    /// It drops or refuses messages.
    Full,
}

impl QueueLimit {
    pub fn of(state: &State, owner: &QueueOwner) -> Self {
        match state.grace_end_ms(owner).map(Timestamp) {
            Some(end) if end > Timestamp::now() => Self::GraceUntil(end),
            None if !state.is_queue_full(owner) => Self::NotReached,
            // An idle shard has not noticed that the period is over.
            Some(_) | None => Self::Full,
        }
    }
}

impl Admin {
    /// `None` unless the queue is in its grace period.
    pub(crate) fn grace_end(&self, owner: &QueueOwner) -> Option<Timestamp> {
        let shard = match owner {
            QueueOwner::Session(client) => self.node.shard_of(client),
            QueueOwner::Group(group) => self.node.shard_of_group(group),
            QueueOwner::Backlog(_) => return None,
        };
        match self
            .cluster
            .read(shard, |state| QueueLimit::of(state, owner))?
        {
            QueueLimit::GraceUntil(end) => Some(end),
            QueueLimit::NotReached | QueueLimit::Full => None,
        }
    }
}
