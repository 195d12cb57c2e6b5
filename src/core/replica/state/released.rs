//! The released accessors of sessions. Each copies the sessions that it returns, and the copy stays
//! in memory until its session changes. The broker uses their `stored_` counterparts.

use super::State;
use crate::replica::sessions::{Session, StoredSession};

impl State {
    /// The session of a client.
    pub fn session(&self, client: &str) -> Option<&Session> {
        self.sessions.table.released(client)
    }

    /// All sessions in client id order. This sorts them, so avoid it on hot paths.
    pub fn sessions(&self) -> Box<dyn Iterator<Item = &Session> + '_> {
        Box::new(self.released(self.stored_sessions()))
    }

    /// The sessions whose client ids follow `after`, in order. The first call builds an index, and
    /// later ones cost one search.
    pub fn sessions_after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Session> + use<'a> {
        self.released(self.stored_sessions_after(after))
    }

    /// All sessions in arbitrary order, for counting.
    pub fn sessions_to_count(&self) -> impl Iterator<Item = &Session> {
        self.released(self.stored_sessions_to_count())
    }

    /// The sessions of this shard that belong to parts of the broker.
    pub fn internal_sessions(&self) -> impl Iterator<Item = &Session> {
        self.released(self.stored_internal_sessions())
    }

    fn released<'a>(
        &'a self,
        sessions: impl Iterator<Item = &'a StoredSession>,
    ) -> impl Iterator<Item = &'a Session> {
        sessions.filter_map(|stored| self.session(&stored.client))
    }
}
