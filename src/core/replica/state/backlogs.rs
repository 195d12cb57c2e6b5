//! Reads backlogs, and maps them to and from records.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytestring::ByteString;

use super::State;
use crate::replica::queues::{Cursor, DeliveryOptions, QueueRead, SEQ_MAX, Slot};
use crate::replica::records::{
    QueueOwner, Record, RecordError, RecordKey, damaged, decode, encode, missing,
};
use crate::replica::since;

/// `State::peek_session` numbers an unread entry with this and its position.
const UNREAD_SEQ: u64 = SEQ_MAX / 4 * 3;

impl State {
    /// Whether the shard accepts the commands and restore steps of backlogs.
    pub fn has_backlog_commands(&self) -> bool {
        self.rules.has(since::BACKLOGS)
    }

    /// The number of backlogs, and of their entries. It visits all backlogs.
    pub fn backlog_counts(&self) -> (usize, usize) {
        let lens = self.sessions.backlogs.iter().map(|(_, it)| it.queue.len());
        lens.fold((0, 0), |(count, entries), len| (count + 1, entries + len))
    }

    /// The filter of the shared backlog in which a session has the most bytes unread, the number of
    /// that backlog's sessions, and those bytes.
    pub fn shared_filter(&self, client: &str) -> Option<(&ByteString, usize, u64)> {
        let cursors = self.sessions.get(client)?.queue.cursors().iter();
        let shared = cursors.filter(|cursor| cursor.options != DeliveryOptions::OWN);
        let cursor = shared.max_by_key(|cursor| cursor.unread.bytes)?;
        let backlog = self.sessions.backlogs.get(cursor.backlog)?;
        let filter = backlog.name.filter.as_ref()?;
        Some((filter, backlog.followers().len(), cursor.unread.bytes))
    }

    /// All entries that the backlogs have now are before this position, and no later one is.
    pub fn next_backlog_position(&self) -> u64 {
        self.sessions.backlogs.last_number + 1
    }

    /// How many entries a session has unread before a position. It visits the later ones.
    pub fn unread_before(&self, client: &str, position: u64) -> usize {
        self.sessions.get(client).map_or(0, |session| {
            let later = (self.sessions.backlogs).unread(session.queue.cursors(), position);
            session.queue.unread_len() - later.count()
        })
    }

    /// The `seq` after those that a session's entries from before a position have got, or 0.
    pub fn linked_end_seq(&self, client: &str, position: u64) -> u64 {
        let links = self
            .sessions
            .get(client)
            .into_iter()
            .flat_map(|it| it.queue.links());
        let earlier = links.filter(|(_, link)| link.position < position);
        earlier.last().map_or(0, |(seq, _)| seq + 1)
    }

    /// Like `read_queue`, and goes on with what the session has unread in backlogs. Such an entry has
    /// no `seq` yet, and gets one here that serves only as `after`.
    pub fn peek_session(&self, client: &str, after: u64, max: usize) -> QueueRead {
        let owner = QueueOwner::Session(client.into());
        let slots = self.all_slots_after(&owner, after).take(max);
        let found = self.reader().read(slots, || owner.clone());
        QueueRead {
            queue: self.sessions.get(client).map_or(0, |it| it.queue.number()),
            ..found
        }
    }

    /// The entries of a queue with `seq > after`, as `peek_session` numbers them.
    pub(super) fn all_slots_after<'a>(
        &'a self,
        owner: &QueueOwner,
        after: u64,
    ) -> impl Iterator<Item = Cow<'a, Slot>> + use<'a> {
        self.queue_of(owner).into_iter().flat_map(move |queue| {
            let from = after.saturating_add(1).saturating_sub(UNREAD_SEQ);
            let unread = self.sessions.backlogs.unread(queue.cursors(), from);
            let unread = unread.map(|mut slot| {
                slot.set_seq(UNREAD_SEQ + slot.seq());
                Cow::Owned(slot)
            });
            queue.after(after, usize::MAX).chain(unread)
        })
    }

    pub(super) fn backlog_records(&self) -> impl Iterator<Item = Record> + '_ {
        let backlogs = &self.sessions.backlogs;
        let heads = backlogs.iter().map(|(id, _)| RecordKey::Backlog(id));
        let followers = self.sessions.table.in_order().into_iter();
        let cursors = followers.map(|session| RecordKey::Cursors(session.client.clone()));
        let record = |key: RecordKey| Some((key.encode(), self.value(&key)?));
        let entries = (backlogs.iter())
            .flat_map(|(id, it)| self.entry_records(&it.queue, QueueOwner::Backlog(id)));
        let first = std::iter::once(RecordKey::BacklogCounter).chain(heads);
        (first.filter_map(record).chain(entries)).chain(cursors.filter_map(record))
    }

    pub(super) fn cursors_value(&self, client: &str) -> Option<Vec<u8>> {
        let cursors = self.sessions.get(client)?.queue.cursors();
        (!cursors.is_empty()).then(|| encode(&cursors))
    }

    /// Cursors sort before their sessions, so they wait for `attach_cursors`.
    pub(super) fn load_cursors(
        &mut self,
        client: ByteString,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let cursors: Vec<Cursor> = decode(key, value)?;
        for cursor in &cursors {
            if self.sessions.backlogs.get(cursor.backlog).is_none() {
                return Err(damaged(key, "its backlog is missing"));
            }
            if cursor.end.is_some_and(|end| end < cursor.next) {
                return Err(damaged(key, "a cursor ends before it begins"));
            }
        }
        self.loaded_cursors.push((client, cursors));
        Ok(())
    }

    /// Gives the loaded cursors to their sessions, and counts what they have unread.
    pub(super) fn attach_cursors(&mut self) {
        let mut loaded = std::mem::take(&mut self.loaded_cursors);
        for (client, cursors) in &mut loaded {
            match self.sessions.get(client) {
                Some(session) => *client = session.client.clone(),
                None => return self.fail(missing(&RecordKey::Session(client.clone()).encode())),
            }
            self.sessions.backlogs.move_cursors(client, &[], cursors);
        }
        let backlogs = &mut self.sessions.backlogs;
        let tallies = backlogs.iter().map(|(id, it)| (id, it.tallies_before()));
        let tallies: BTreeMap<_, _> = tallies.collect();
        tallies.keys().for_each(|id| backlogs.review(*id));
        for (client, mut cursors) in loaded {
            for cursor in &mut cursors {
                let before = |edge| tallies.get(&cursor.backlog)?.get(&edge).copied();
                let (next, end) = cursor.range();
                let mut unread = before(end).unwrap_or_default();
                unread -= before(next).unwrap_or_default();
                cursor.unread = unread.with_qos_max(cursor.options.qos_max());
            }
            if let Some(session) = self.sessions.get_mut(&client) {
                session.queue.set_cursors(&cursors);
            }
        }
    }
}
