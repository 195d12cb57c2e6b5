//! Queues without limits of their own; since cluster version 12.
//!
//! A shard never drops a message for an unlimited queue. The publisher's node decides whether the
//! queue is full. `QueueHead::limit` stays, because it sizes windows and batches, and applies again
//! if the configuration sets a limit.
//!
//! A session whose queue is dropping when the limits are lifted keeps its limit until its client
//! connects. It is probably abandoned, and would grow until it stopped its publishers.

use bytestring::ByteString;

use crate::replica::records::{QueueOwner, RecordKey};
use crate::replica::sessions::is_internal;
use crate::replica::state::State;

impl State {
    /// See `Command::SetUnlimited`.
    pub(in crate::replica::apply) fn set_unlimited(&mut self, unlimited: bool) {
        if self.rules.unlimited == unlimited {
            return;
        }
        for client in self.sessions.limited.clone() {
            self.sessions.lift_limit(&client, &mut self.dirty);
        }
        // With `reject`, a full queue has lost nothing that was acknowledged.
        if unlimited && !self.queues.rejects() {
            for client in self.dropping_sessions() {
                self.sessions.keep_limit(client, &mut self.dirty);
            }
        }
        self.rules.unlimited = unlimited;
        self.dirty.mark(RecordKey::Rules);
        let lifted = self.excesses.owners().filter(|it| self.is_unlimited(it));
        for owner in lifted.cloned().collect::<Vec<_>>() {
            self.excesses.set(&owner, None, &mut self.dirty);
        }
    }

    fn dropping_sessions(&self) -> Vec<ByteString> {
        (self.sessions.table.unordered())
            .filter(|it| it.queue.bytes() > 0 && !is_internal(&it.client))
            .filter(|it| self.is_queue_full(&QueueOwner::Session(it.client.clone())))
            .map(|it| it.client.clone())
            .collect()
    }

    /// Makes the queue of a session unlimited, because its client has connected.
    pub(super) fn lift_kept_limit(&mut self, client: &ByteString) {
        if self.sessions.lift_limit(client, &mut self.dirty) {
            let owner = QueueOwner::Session(client.clone());
            self.excesses.set(&owner, None, &mut self.dirty);
        }
    }

    /// The value of the last `Command::SetUnlimited`.
    pub fn has_unlimited_queues(&self) -> bool {
        self.rules.unlimited
    }

    /// Whether a queue has no limit of its own. It need not exist yet.
    pub fn is_unlimited(&self, owner: &QueueOwner) -> bool {
        if let QueueOwner::Session(client) = owner {
            self.is_session_unlimited(client)
        } else {
            self.rules.unlimited
        }
    }

    /// Like `is_unlimited`, for a session or a consumer.
    pub fn is_session_unlimited(&self, client: &str) -> bool {
        self.rules.unlimited && !self.sessions.has_own_limit(client)
    }

    /// The sessions that keep their limit until their clients connect.
    pub fn sessions_keeping_limit(&self) -> impl Iterator<Item = &ByteString> {
        self.sessions.limited.iter()
    }
}

#[cfg(test)]
#[path = "unlimited_test.rs"]
mod tests;
