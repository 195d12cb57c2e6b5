//! The limits of replicated queues that come from the configuration. They reach `apply` through the
//! log (`Command::SetLimits`), so every replica uses the same.

use serde::{Deserialize, Serialize};

use super::record_key::RecordKey;
use super::session::Session;
use super::state::State;
use crate::mqtt::{GroupId, Message, QoS};

/// The limits for every queue of a shard. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLimits {
    /// Limit on the messages of one queue, as `Message::size_bytes` counts them. Entries of
    /// retained origin do not count, and an empty queue takes a message of any size.
    pub queue_bytes_max: u64,
    /// A full queue discards nothing, and the publisher is refused with 0x97.
    pub reject: bool,
}

/// With `reject`, QoS 2 messages from an outbox may exceed a queue's limits by this much, because
/// their publishers have already been acknowledged.
const ACKNOWLEDGED_ENTRIES: usize = 65_535;
const ACKNOWLEDGED_BYTES: u64 = 64 * 1024 * 1024;

/// The rules for one push, in addition to those in the queue's head.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub bytes_max: u64,
    /// Entries allowed beyond the queue's limit.
    pub extra_entries: usize,
    pub may_discard: bool,
}

impl Bounds {
    /// Only the queue's head applies.
    pub(super) const NONE: Self = Self { bytes_max: u64::MAX, extra_entries: 0, may_discard: true };
}

impl State {
    /// `None` until a node has set them, which needs cluster version 5.
    pub fn limits(&self) -> Option<StoredLimits> {
        self.limits
    }

    pub(super) fn set_limits(&mut self, limits: StoredLimits) {
        self.limits = Some(limits);
        self.dirty.mark(RecordKey::Limits);
    }

    pub(super) fn rejects(&self) -> bool {
        self.limits.is_some_and(|limits| limits.reject)
    }

    pub(super) fn bounds(&self) -> Bounds {
        let of =
            |limits: StoredLimits| Bounds { bytes_max: limits.queue_bytes_max, extra_entries: 0, may_discard: !limits.reject };
        self.limits.map_or(Bounds::NONE, of)
    }

    /// The bounds for a message that comes from an outbox.
    pub(super) fn bounds_after_outbox(&self, message: &Message) -> Bounds {
        let bounds = self.bounds();
        if !self.rejects() || message.qos != QoS::ExactlyOnce || message.publisher().is_none() {
            return bounds;
        }
        Bounds { bytes_max: bounds.bytes_max.saturating_add(ACKNOWLEDGED_BYTES), extra_entries: ACKNOWLEDGED_ENTRIES, ..bounds }
    }

    /// Whether a session's queue would reject the message.
    pub fn would_reject(&self, client: &str, message: &Message) -> bool {
        let session = self.sessions.get(client).filter(|_| self.rejects());
        let bounds = self.bounds_for(client, self.bounds());
        let discards = |session: &Session| bounds.may_discard && session.queue_head.discard_oldest;
        session.is_some_and(|session| !discards(session) && session.queue.is_full_for(&session.queue_head, message, bounds))
    }

    /// Like `would_reject`, for a shared subscription.
    pub fn group_would_reject(&self, group: &GroupId, message: &Message) -> bool {
        let kept = self.groups.get(group).filter(|_| self.rejects());
        kept.is_some_and(|kept| kept.queue.is_full_for(&kept.queue_head, message, self.bounds()))
    }
}
