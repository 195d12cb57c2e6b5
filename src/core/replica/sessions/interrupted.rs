//! Sessions whose connections ended with a node's stop or failure.
//!
//! If all nodes crash, connections end only after the restart, so their clients have the whole
//! Session Expiry Interval and Will Delay Interval to return. A planned stop ends them before the
//! outage. The shard therefore remembers these sessions, and its leader starts their deadlines again
//! after an outage. That happens once per connection, so an abandoned session still expires.

use bytestring::ByteString;

use super::session::StoredSession;
use super::shard::Sessions;
use super::table::Stored;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::records::{DirtyRecords, Record, RecordKey, encode};

impl Sessions {
    pub(crate) fn mark_interrupted(&mut self, client: &ByteString, dirty: &mut DirtyRecords) {
        if self.interrupted.insert(client.clone()) {
            dirty.created(RecordKey::Interrupted(client.clone()));
        }
    }

    /// Returns whether the session was interrupted.
    pub(crate) fn clear_interrupted(
        &mut self,
        client: &ByteString,
        dirty: &mut DirtyRecords,
    ) -> bool {
        let was_interrupted = self.interrupted.remove(client);
        if was_interrupted {
            dirty.gone(RecordKey::Interrupted(client.clone()));
        }
        was_interrupted
    }

    /// The session, unless it has expired. An interrupted session expires only by `Command::Expire`,
    /// because other commands can precede the restart of its deadlines.
    pub(crate) fn unexpired(&self, client: &str, now_ms: u64) -> Option<&StoredSession> {
        self.table
            .get(client)
            .filter(|session| !session.is_expired(now_ms) || self.interrupted.contains(client))
    }

    pub(crate) fn unexpired_mut(
        &mut self,
        client: &str,
        now_ms: u64,
    ) -> Option<&mut StoredSession> {
        self.table
            .get_mut(client)
            .filter(|session| !session.is_expired(now_ms) || self.interrupted.contains(client))
    }

    /// Sets the deadlines of all interrupted sessions as if their connections had ended now.
    pub(crate) fn restart_deadlines(
        &mut self,
        now_ms: u64,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) {
        for client in std::mem::take(&mut self.interrupted) {
            dirty.gone(RecordKey::Interrupted(client.clone()));
            let stored = self.table.stored_mut(&client);
            let Some(Stored {
                session, lifetime, ..
            }) = stored.filter(|it| it.session.connection.is_none())
            else {
                continue;
            };
            let expires_at_ms = session.expiry_after(now_ms);
            due.change(session.expires_at_ms, expires_at_ms, || {
                DueKey::Session(client.clone())
            });
            session.expires_at_ms = expires_at_ms;
            let will_due_ms = session.will_due_after(now_ms);
            due.change(session.will_due_ms, will_due_ms, || {
                DueKey::Will(client.clone())
            });
            session.will_due_ms = will_due_ms;
            // The grace period of its queue runs from this time.
            lifetime.changed_ms = now_ms;
            dirty.session(&client);
        }
    }

    pub(crate) fn interrupted_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.interrupted
            .iter()
            .map(|client| (RecordKey::Interrupted(client.clone()).encode(), encode(&())))
    }
}
