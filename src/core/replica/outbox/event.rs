//! The events in an outbox. The order of variants and fields is part of the data format.

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::{GroupId, Message, SubscriptionIds};
use crate::replica::format::damaged::{is_awaited, remove_awaited_mark};
use crate::signal::{Dropped, Expired, Lifecycle};

/// An event that every shard consumes exactly once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OutboxEvent {
    Lifecycle(Lifecycle),
    Dropped(Dropped),
    Expired(Expired),
    /// A QoS 2 message of a shared subscription for the member that was chosen.
    Assigned {
        client: ByteString,
        message: Arc<Message>,
        retain: bool,
        subscription_ids: SubscriptionIds,
    },
    /// A message that the shard publishes: a due Will, a received QoS 2 message, or an add-on
    /// message. `dead_known` means that the check for subscribers, and any dead-message signal, is
    /// already done.
    Publish {
        message: Arc<Message>,
        dead_known: bool,
    },
    /// A message that was assigned to a member but never sent. It returns to the shared
    /// subscription's queue.
    Returned {
        group: GroupId,
        message: Arc<Message>,
    },
    /// `Assigned` with the shared subscription it comes from; since version 3.
    AssignedFrom {
        client: ByteString,
        group: GroupId,
        message: Arc<Message>,
        retain: bool,
        subscription_ids: SubscriptionIds,
    },
    /// An expired message without its content, which is only counted; since version 5.
    ExpiredUnheard(Expired),
}

impl OutboxEvent {
    /// Whether this event publishes a Will. Wills are the only client messages that were not yet
    /// checked for subscribers.
    pub fn is_will(&self) -> bool {
        matches!(self, Self::Publish { message, dead_known: false } if message.publisher().is_some())
    }

    /// Whether its message was damaged on this replica, so that it waits for a peer's copy.
    pub(crate) fn is_incomplete(&self) -> bool {
        message_of_event(self).is_some_and(|message| is_awaited(message))
    }

    /// The event for those who cannot wait until it is complete.
    pub(crate) fn readable_part(mut self: Arc<Self>) -> Arc<Self> {
        if self.is_incomplete()
            && let Some(message) = message_of_event_mut(Arc::make_mut(&mut self))
        {
            remove_awaited_mark(message);
        }
        self
    }

    /// The memory of its message; 0 where there is none.
    pub fn size_bytes(&self) -> usize {
        if let Self::Dropped(dropped) = self {
            return dropped.size_bytes();
        }
        message_of_event(self).map_or(0, |message| message.memory_bytes())
    }
}

/// The message of an outbox event, if it has one.
pub(crate) fn message_of_event(event: &OutboxEvent) -> Option<&Arc<Message>> {
    match event {
        OutboxEvent::Lifecycle(_) => None,
        OutboxEvent::Dropped(dropped) => Some(&dropped.message),
        OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
            Some(&expired.message)
        }
        OutboxEvent::Assigned { message, .. }
        | OutboxEvent::AssignedFrom { message, .. }
        | OutboxEvent::Publish { message, .. }
        | OutboxEvent::Returned { message, .. } => Some(message),
    }
}

/// Mutable version of `message_of_event`.
pub(crate) fn message_of_event_mut(event: &mut OutboxEvent) -> Option<&mut Arc<Message>> {
    match event {
        OutboxEvent::Lifecycle(_) => None,
        OutboxEvent::Dropped(dropped) => Some(&mut dropped.message),
        OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
            Some(&mut expired.message)
        }
        OutboxEvent::Assigned { message, .. }
        | OutboxEvent::AssignedFrom { message, .. }
        | OutboxEvent::Publish { message, .. }
        | OutboxEvent::Returned { message, .. } => Some(message),
    }
}
