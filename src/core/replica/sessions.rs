//! The sessions of a shard, by client id.
//!
//! This is a hash table because name comparisons in an ordered tree take nearly half the time of
//! applying a command. Clients choose the names, so the hash is randomly seeded, and the table's
//! order must never affect a result. The id is stored only in the session.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::OnceLock;

use ahash::RandomState;
use bytestring::ByteString;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::ids::ConnectionRef;
use super::session::Session;

/// All sessions of a shard.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    hasher: RandomState,
    by_client: HashTable<Box<Session>>,
    /// The ids in order, for paging. It costs nothing until it is first used.
    ordered: OnceLock<BTreeSet<ByteString>>,
}

impl PartialEq for Sessions {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.unordered().all(|session| other.get(&session.client) == Some(session))
    }
}

impl Sessions {
    pub(super) fn get(&self, client: &str) -> Option<&Session> {
        self.by_client.find(self.hasher.hash_one(client), |session| session.client == client).map(|session| &**session)
    }

    pub(super) fn get_mut(&mut self, client: &str) -> Option<&mut Session> {
        let hash = self.hasher.hash_one(client);
        self.by_client.find_mut(hash, |session| session.client == client).map(|session| &mut **session)
    }

    /// The client's session, if `connection` is its current one.
    pub(super) fn current_mut(&mut self, client: &str, connection: ConnectionRef) -> Option<&mut Session> {
        self.get_mut(client).filter(|session| session.connection == Some(connection))
    }

    /// Inserts a session, replacing any with the same client id.
    pub(super) fn insert(&mut self, session: Session) {
        let hash = self.hasher.hash_one(&*session.client);
        let place =
            self.by_client.entry(hash, |known| known.client == session.client, |known| self.hasher.hash_one(&*known.client));
        match place {
            Entry::Occupied(mut known) => **known.get_mut() = session,
            Entry::Vacant(place) => {
                if let Some(ordered) = self.ordered.get_mut() {
                    ordered.insert(session.client.clone());
                }
                place.insert(Box::new(session));
            }
        }
    }

    pub(super) fn remove(&mut self, client: &str) -> Option<Box<Session>> {
        let hash = self.hasher.hash_one(client);
        let known = self.by_client.find_entry(hash, |session| session.client == client).ok()?;
        if let Some(ordered) = self.ordered.get_mut() {
            ordered.remove(client);
        }
        Some(known.remove().0)
    }

    pub(super) fn len(&self) -> usize {
        self.by_client.len()
    }

    /// The sessions whose client ids follow `after`, in order.
    pub(super) fn after<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a Session> + use<'a> {
        let ordered = self.ordered.get_or_init(|| self.unordered().map(|session| session.client.clone()).collect());
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        ordered.range::<str, _>((start, Bound::Unbounded)).filter_map(|client| self.get(client))
    }

    /// All sessions in client id order.
    pub(super) fn in_order(&self) -> Vec<&Session> {
        let mut sessions: Vec<&Session> = self.unordered().collect();
        sessions.sort_unstable_by(|one, other| one.client.cmp(&other.client));
        sessions
    }

    /// All sessions in arbitrary order, which must not affect the replicated state.
    pub(super) fn unordered(&self) -> impl Iterator<Item = &Session> {
        self.by_client.iter().map(|session| &**session)
    }

    /// Visits all sessions in arbitrary order, which must not affect the replicated state.
    pub(super) fn for_each_mut(&mut self, mut visit: impl FnMut(&mut Session)) {
        self.by_client.iter_mut().for_each(|session| visit(session));
    }
}
