//! The sessions of a shard, by client id.
//!
//! This is a hash table because name comparisons in an ordered tree take nearly half the time of
//! applying a command. Clients choose the names, so the hash is randomly seeded, and the table's
//! order must never affect a result. The id is stored only in the session.
//!
//! A table that grows rehashes all its entries while the shard applies nothing. So the sessions are
//! spread over [`PARTS`] tables, which grow one at a time. These hold only the numbers of the
//! sessions' slots.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use ahash::RandomState;
use bytestring::ByteString;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::layout::Layout;
use super::lifetime::Lifetime;
use super::session::StoredSession;
use super::slots::Slots;
use crate::replica::ids::ConnectionRef;
use crate::replica::presence::Stamp;

const PARTS: usize = 64;

/// All sessions of a shard.
#[derive(Debug)]
pub(crate) struct SessionTable {
    hasher: RandomState,
    parts: Box<[HashTable<u32>; PARTS]>,
    slots: Slots<Stored>,
    /// Tells this table from one that replaces it, where the sessions have other slots.
    identity: Arc<()>,
    len: usize,
    /// The ids in order, for paging. It costs nothing until it is first used.
    ordered: OnceLock<BTreeSet<ByteString>>,
    /// Like `ordered`, for the sessions that have a user name.
    by_user: OnceLock<BTreeSet<UserKey>>,
    /// The slot that was last borrowed for a change.
    last_changed: u32,
}

/// A user name and a client id.
type UserKey = (Arc<str>, ByteString);

fn user_key(session: &StoredSession) -> Option<UserKey> {
    Some((session.facts.username.clone()?, session.client.clone()))
}

/// A session, the records that it has on disk, and its last change of presence.
#[derive(Debug)]
pub(crate) struct Stored {
    pub session: StoredSession,
    pub layout: Layout,
    pub stamp: Stamp,
    pub lifetime: Lifetime,
}

impl Stored {
    /// The value of the session's own record; `None` if it has none.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        self.layout
            .encode(self.lifetime.encoder(), &self.session, self.stamp)
    }
}

/// Where a scan of the sessions continues.
#[derive(Debug)]
pub(crate) struct ScanPosition {
    table: Arc<()>,
    slot: u32,
}

impl Default for SessionTable {
    fn default() -> Self {
        let parts = Box::new(std::array::from_fn(|_| HashTable::new()));
        Self {
            hasher: RandomState::new(),
            parts,
            slots: Slots::default(),
            identity: Arc::default(),
            len: 0,
            ordered: OnceLock::new(),
            by_user: OnceLock::new(),
            last_changed: 0,
        }
    }
}

/// The part for a hash. It uses the middle bits, because a table uses the lowest and the highest.
fn part_of(hash: u64) -> usize {
    (hash >> 32) as usize % PARTS
}

fn is_client(slots: &Slots<Stored>, slot: u32, client: &str) -> bool {
    slots
        .get(slot)
        .is_some_and(|stored| stored.session.client == client)
}

impl PartialEq for SessionTable {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len()
            && self
                .unordered()
                .all(|session| other.get(&session.client) == Some(session))
    }
}

impl SessionTable {
    fn slot_of(&self, client: &str) -> Option<u32> {
        let hash = self.hasher.hash_one(client);
        self.parts[part_of(hash)]
            .find(hash, |slot| is_client(&self.slots, *slot, client))
            .copied()
    }

    pub(crate) fn stored(&self, client: &str) -> Option<&Stored> {
        self.slots.get(self.slot_of(client)?)
    }

    pub(crate) fn stored_mut(&mut self, client: &str) -> Option<&mut Stored> {
        let slot = self.slot_of(client)?;
        // Any change may allocate or empty a queue, so the table frees it and not each caller.
        let previous = std::mem::replace(&mut self.last_changed, slot);
        if previous != slot
            && let Some(stored) = self.slots.get_mut(previous)
        {
            stored.session.queue.free_if_unused();
        }
        self.slots.get_mut(slot)
    }

    pub(crate) fn get(&self, client: &str) -> Option<&StoredSession> {
        self.stored(client).map(|stored| &stored.session)
    }

    pub(crate) fn get_mut(&mut self, client: &str) -> Option<&mut StoredSession> {
        self.stored_mut(client).map(|stored| &mut stored.session)
    }

    /// The client's session, if `connection` is its current one.
    pub(crate) fn current_mut(
        &mut self,
        client: &str,
        connection: ConnectionRef,
    ) -> Option<&mut StoredSession> {
        self.stored_mut(client)
            .map(|stored| &mut stored.session)
            .filter(|session| session.connection == Some(connection))
    }

    /// A session with its layout, if `connection` may change its subscriptions.
    pub(super) fn subscriber_mut(
        &mut self,
        client: &str,
        connection: ConnectionRef,
    ) -> Option<&mut Stored> {
        self.stored_mut(client).filter(|stored| {
            stored.session.connection == Some(connection) || connection == ConnectionRef::OPERATOR
        })
    }

    /// Inserts a session, replacing any with the same client id.
    pub(super) fn insert(&mut self, session: StoredSession, layout: Layout, stamp: Stamp) {
        self.index_user(&session.client, session.facts.username.as_ref());
        let hash = self.hasher.hash_one(&*session.client);
        let part = &mut self.parts[part_of(hash)];
        let place = part.entry(
            hash,
            |slot| is_client(&self.slots, *slot, &session.client),
            |slot| {
                self.slots
                    .get(*slot)
                    .map_or(0, |known| self.hasher.hash_one(&*known.session.client))
            },
        );
        let stored = Stored {
            session,
            layout,
            stamp,
            lifetime: Lifetime::default(),
        };
        match place {
            Entry::Occupied(slot) => {
                if let Some(known) = self.slots.get_mut(*slot.get()) {
                    *known = stored;
                }
            }
            Entry::Vacant(place) => {
                if let Some(ordered) = self.ordered.get_mut() {
                    ordered.insert(stored.session.client.clone());
                }
                self.len += 1;
                place.insert(self.slots.insert(stored));
            }
        }
    }

    pub(super) fn remove(&mut self, client: &str) -> Option<Stored> {
        let hash = self.hasher.hash_one(client);
        let known = self.parts[part_of(hash)]
            .find_entry(hash, |slot| is_client(&self.slots, *slot, client))
            .ok()?;
        if let Some(ordered) = self.ordered.get_mut() {
            ordered.remove(client);
        }
        self.len -= 1;
        let slot = known.remove().0;
        if let Some(index) = self.by_user.get_mut()
            && let Some(key) = self.slots.get(slot).and_then(|it| user_key(&it.session))
        {
            index.remove(&key);
        }
        self.slots.remove(slot)
    }

    /// Call it before a session gets facts with this user name.
    #[inline]
    pub(crate) fn index_user(&mut self, client: &ByteString, user: Option<&Arc<str>>) {
        if self.by_user.get().is_none() {
            return;
        }
        let former = self.get(client).and_then(user_key);
        if let Some(index) = self.by_user.get_mut() {
            if let Some(former) = former {
                index.remove(&former);
            }
            index.extend(user.map(|user| (Arc::clone(user), client.clone())));
        }
    }

    fn by_user(&self) -> &BTreeSet<UserKey> {
        self.by_user
            .get_or_init(|| self.unordered().filter_map(user_key).collect())
    }

    pub(crate) fn of_user<'a>(
        &'a self,
        user: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a StoredSession> + use<'a> {
        let user: Arc<str> = user.into();
        // No session has an empty client id.
        let start = (
            Arc::clone(&user),
            ByteString::from(after.unwrap_or_default()),
        );
        self.by_user()
            .range((Bound::Excluded(start), Bound::Unbounded))
            .take_while(move |(name, _)| *name == user)
            .filter_map(|(_, client)| self.get(client))
    }

    pub(crate) fn next_user(&self, after: Option<&str>) -> Option<Arc<str>> {
        let successor = after.map(|name| format!("{name}\0")).unwrap_or_default();
        let start: UserKey = (successor.into(), ByteString::new());
        self.by_user()
            .range(start..)
            .next()
            .map(|(name, _)| Arc::clone(name))
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The sessions whose client ids follow `after`, in order.
    pub(crate) fn after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a StoredSession> + use<'a> {
        let ordered = self.ordered.get_or_init(|| {
            self.unordered()
                .map(|session| session.client.clone())
                .collect()
        });
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        ordered
            .range::<str, _>((start, Bound::Unbounded))
            .filter_map(|client| self.get(client))
    }

    /// The sessions from `position` on, each with its slot, in an order that differs between
    /// replicas. A session that stays for a whole scan comes once, unless the table is replaced:
    /// then the scan begins again.
    pub(crate) fn scan<'a>(
        &'a self,
        position: Option<&ScanPosition>,
    ) -> impl Iterator<Item = (u32, &'a Stored)> + use<'a> {
        self.slots.iter_from(
            position
                .filter(|it| Arc::ptr_eq(&it.table, &self.identity))
                .map_or(0, |it| it.slot),
        )
    }

    pub(crate) fn position_after(&self, slot: u32) -> ScanPosition {
        ScanPosition {
            table: Arc::clone(&self.identity),
            slot: slot + 1,
        }
    }

    /// All sessions in client id order.
    pub(crate) fn in_order(&self) -> Vec<&StoredSession> {
        let mut sessions: Vec<&StoredSession> = self.unordered().collect();
        sessions.sort_unstable_by(|one, other| one.client.cmp(&other.client));
        sessions
    }

    /// All sessions in arbitrary order, which must not affect the replicated state.
    pub(crate) fn unordered(&self) -> impl Iterator<Item = &StoredSession> {
        self.slots.iter_from(0).map(|(_, stored)| &stored.session)
    }

    /// Visits all sessions in arbitrary order, which must not affect the replicated state.
    pub(super) fn for_each_mut(&mut self, mut visit: impl FnMut(&mut StoredSession)) {
        for Stored { session, .. } in self.slots.values_mut() {
            visit(session);
            session.queue.free_if_unused();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::ProtocolVersion;
    use crate::signal::ConnectionFacts;

    fn session(number: usize) -> StoredSession {
        let client = ByteString::from(format!("client-{number}"));
        let facts = Arc::new(ConnectionFacts {
            client_id: client,
            client_id_assigned: false,
            client_ip: None,
            node_ip: None,
            listener_port: None,
            secure: false,
            protocol: ProtocolVersion::V5,
            username: None,
            details: Default::default(),
            connected_at_ms: 0,
        });
        StoredSession::offline(facts, 1, Default::default())
    }

    /// With one more byte, a chunk of slots is in a size class that is a quarter larger.
    #[test]
    fn a_slot_has_at_most_256_bytes() {
        assert!(size_of::<Option<Stored>>() <= 256);
    }

    #[test]
    fn no_table_holds_more_than_a_small_share_of_the_sessions() {
        const COUNT: usize = PARTS * 200;
        let mut sessions = SessionTable::default();
        (0..COUNT).chain(0..10).for_each(|number| {
            sessions.insert(session(number), Layout::default(), Stamp::default())
        });
        assert!(
            sessions
                .parts
                .iter()
                .all(|part| part.len() < 2 * COUNT / PARTS)
        );
        assert_eq!(
            (sessions.len(), sessions.unordered().count()),
            (COUNT, COUNT),
            "a replaced session counts once"
        );
        assert!((0..COUNT).all(|number| sessions.remove(&format!("client-{number}")).is_some()));
        assert!(sessions.remove("client-0").is_none());
        assert_eq!(sessions.len(), 0);
    }
}
