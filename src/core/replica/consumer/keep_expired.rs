//! Consumers whose queues keep expired messages.
//!
//! `Declaration` is released with all its fields, so the setting is a checkpoint under the consumer's
//! client id, in the consumer's shard. Such a queue reserves all its entries against expiry. Discarding
//! depends on `QueueHead::sent_seq`, and is not affected.

use bytestring::ByteString;

use super::{Checkpoint, ConsumerCommand, client_id};
use crate::replica::expiry::DueKey;
use crate::replica::record_key::QueueOwner;
use crate::replica::session::{Queue, QueueHead};
use crate::replica::state::State;

/// The text of the checkpoint while the setting is on. It is part of the data format.
const KEEP_EXPIRED: &str = "keep-expired";
const ALL_ENTRIES: u64 = u64::MAX;

fn is_on(setting: Option<&Checkpoint>) -> bool {
    setting.is_some_and(|setting| &*setting.text == KEEP_EXPIRED)
}

/// The last entry of a consumer's queue that must not expire.
pub(in crate::replica) fn reservation(setting: Option<&Checkpoint>, head: &QueueHead) -> u64 {
    if is_on(setting) { ALL_ENTRIES } else { head.sent_seq }
}

impl Queue {
    pub(in crate::replica) fn keeps_expired(&self) -> bool {
        self.reserved_seq == ALL_ENTRIES
    }
}

impl State {
    /// The command that changes whether a consumer keeps expired messages, or `None` if the setting is
    /// `keep` already. It needs the cluster version of checkpoints, and may precede the declaration.
    #[doc(hidden)]
    pub fn keep_expired_command(&self, name: &str, keep: bool) -> Option<ConsumerCommand> {
        let client = client_id(name);
        let stored = self.checkpoint(&client);
        let text = if keep { KEEP_EXPIRED } else { "" };
        (is_on(Some(&stored)) != keep)
            .then(|| Checkpoint { revision: stored.revision + 1, text: text.into() }.into_command(&client))
    }

    /// Applies the setting and `QueueHead::sent_seq` to the deadlines of a consumer's queue.
    pub(super) fn update_reservation(&mut self, client: &ByteString) {
        let Some(session) = self.sessions.get_mut(client) else { return };
        let before_ms = session.queue.next_expiry_ms();
        session.queue.reserve(reservation(self.checkpoints.get(client), &session.queue_head));
        self.due.change(before_ms, session.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Session(client.clone())));
    }
}
