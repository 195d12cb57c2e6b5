//! Turns the dirty records into the changes of one write, and evicts messages after it.

use super::State;
use super::records::retained_value;
use crate::replica::queues::{NewEntries, RESIDENT_FIRST, Slot};
use crate::replica::records::{
    ChannelRecord, DirtyRecords, NewRecord, QueueOwner, RecordKey, Unwritten,
};
use crate::replica::sessions::{Layout, SessionFormat, Stored};

/// The key of a record, and its value or `None` to delete it.
type RecordChange = (Vec<u8>, Option<Vec<u8>>);

impl State {
    /// Writes each session in the inline format from its next change on, and stores the versions of
    /// presence. Older releases cannot read that, in a data directory or in a snapshot, so call it
    /// only from `since::INLINE_SESSIONS`.
    pub fn allow_inline_sessions(&mut self) {
        self.session_format = SessionFormat::Inline;
        self.presence.store(&mut self.dirty);
    }

    /// Returns the records changed since the last call, in key order; `None` means deleted.
    ///
    /// Write them in one atomic batch with the applied index, then call `written` if the state has
    /// a disk. Call this periodically even if nothing is stored, or the dirty keys accumulate.
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let (mut changes, new) = self.take_changes_and_new();
        changes.extend(
            new.into_iter()
                .map(|record| (record.key, Some(record.value))),
        );
        changes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        changes
    }

    /// Like `take_changes`, but lists apart the new records with messages, of which the disk has no
    /// earlier version. Those of one queue, channel or payload are adjacent and in order.
    pub fn take_changes_and_new(&mut self) -> (Vec<RecordChange>, Vec<NewRecord>) {
        let with_start = |owner| {
            Some(NewEntries {
                first: self.queue_of(&owner)?.entries.first_unwritten(),
                owner,
            })
        };
        let queues: Vec<NewEntries> = self.dirty.queues().filter_map(with_start).collect();
        self.share_payloads(&queues);
        self.is_writing = self.disk.is_some();
        // Taken out, because `reference_of` hides the reference of a dirty record.
        let mut dirty = std::mem::take(&mut self.dirty);
        let mut changes = Vec::with_capacity(dirty.unwritten().records);
        let mut new = Vec::new();
        self.update_layouts(&dirty, &mut changes);
        for NewEntries { owner, .. } in &queues {
            if let QueueOwner::Session(client) = owner
                && let Some(Stored {
                    session, layout, ..
                }) = self.sessions.table.stored_mut(client)
            {
                layout.add_head_if_needed(session);
            }
            let head = owner.head_key();
            changes.extend(self.value(&head).map(|value| (head.encode(), Some(value))));
        }
        for (key, change) in dirty.changes() {
            if let Some(record) = (!change.may_be_on_disk)
                .then(|| self.new_record(key))
                .flatten()
            {
                new.push(record);
                continue;
            }
            let value = match &change.retained {
                Some(message) => Some(retained_value(message, self.reference_of(key))),
                None => self.value(key),
            };
            changes.push((key.encode(), value));
        }
        let removed = dirty.take_removed();
        dirty.clear();
        self.dirty = dirty;
        new.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        changes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        if !removed.is_empty() {
            for (owner, seqs) in removed {
                let queue = self.queue_of(&owner);
                let value = |seq| self.slot_value(&owner, &*queue?.entries.by_seq(seq)?);
                changes.extend(seqs.map(|seq| (owner.entry_key(seq), value(seq))));
            }
            // The stable sort merges parts that are already in order.
            changes.sort_by(|(one, _), (other, _)| one.cmp(other));
        }
        let mut replacing = Vec::new();
        for NewEntries { owner, first } in &queues {
            let start = new.len();
            let slots = self
                .queue_of(owner)
                .into_iter()
                .flat_map(|queue| queue.entries.starting_at(*first));
            new.extend(slots.filter_map(|slot| self.new_entry(owner, &slot)));
            // A queue that was removed and created again has the keys of its predecessor.
            let keys = new
                .get(start)
                .zip(new.last())
                .map(|(first, last)| (&first.key, &last.key));
            let next_change =
                |key| changes.get(changes.partition_point(|(changed, _)| changed < key));
            if keys.is_some_and(|(first, last)| {
                next_change(first).is_some_and(|(changed, _)| changed <= last)
            }) {
                replacing.extend(
                    new.drain(start..)
                        .map(|record| (record.key, Some(record.value))),
                );
            }
        }
        if !replacing.is_empty() {
            changes.append(&mut replacing);
            changes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        }
        if self.disk.is_some() {
            self.just_written = queues;
        }
        // A record can be listed by its key, its session and its queue. All have its current value.
        changes.dedup_by(|(one, _), (other, _)| one == other);
        (changes, new)
    }

    fn new_entry(&self, owner: &QueueOwner, slot: &Slot) -> Option<NewRecord> {
        let key = owner.entry_key(slot.seq());
        let value = self.slot_value(owner, slot)?;
        Some(
            match slot
                .message()
                .filter(|_| self.payloads.id_of(slot.stored()).is_none())
            {
                Some(whole) => NewRecord {
                    summary: slot.summary(),
                    ..NewRecord::new(key, value, &whole.payload, whole.topic.len())
                },
                None => NewRecord::new(key, value, &[], 0),
            },
        )
    }

    /// A created record, if it is a channel's message or a part of a payload.
    fn new_record(&self, key: &RecordKey) -> Option<NewRecord> {
        if let RecordKey::Channel(ChannelRecord::Message(id, number)) = key {
            return self.channels.new_record(*id, *number);
        }
        let RecordKey::PayloadPart(id, ordinal) = key else {
            return None;
        };
        let (value, (_, part)) = self.value(key).zip(self.payloads.part(*id, *ordinal))?;
        let at = value.len().saturating_sub(part.len());
        Some(NewRecord::new(key.encode(), value, part, at))
    }

    /// Gives the changed sessions their new layouts. Adds their own records to `changes`, and the
    /// records that they gain or lose.
    fn update_layouts(&mut self, dirty: &DirtyRecords, changes: &mut Vec<RecordChange>) {
        let mut moved = Vec::new();
        for client in dirty.sessions() {
            let Some(stored) = self.sessions.table.stored_mut(client) else {
                continue;
            };
            let layout = Layout::of(&stored.session, self.session_format);
            let before = std::mem::replace(&mut stored.layout, layout);
            changes.push((RecordKey::Session(client.clone()).encode(), stored.encode()));
            layout.for_each_difference(before, &stored.session, |key| moved.push(key));
        }
        changes.extend(moved.iter().map(|key| (key.encode(), self.value(key))));
    }

    /// Evicts messages that are not needed soon. Call it after the result of `take_changes` is
    /// written, and before the next `apply`.
    pub fn written(&mut self) {
        let Some(disk) = &self.disk else { return };
        self.is_writing = false;
        for NewEntries { owner, first } in std::mem::take(&mut self.just_written) {
            let (queue, is_served) = match &owner {
                QueueOwner::Session(client) => {
                    let Some(session) = self.sessions.get_mut(client) else {
                        continue;
                    };
                    (&mut *session.queue, session.connection.is_some())
                }
                QueueOwner::Group(group) => {
                    let Some(group) = self.groups.get_mut(group) else {
                        continue;
                    };
                    (&mut group.queue, true)
                }
                QueueOwner::Backlog(id) => {
                    let Some(backlog) = self.sessions.backlogs.get_mut(*id) else {
                        continue;
                    };
                    (&mut backlog.queue, false)
                }
            };
            let entries = &mut queue.entries;
            let last_resident = (entries.get(RESIDENT_FIRST - 1)).map_or(u64::MAX, |it| it.seq());
            for slot in entries.unpacked_mut(first).filter(|it| it.is_written()) {
                if is_served && slot.seq() <= last_resident && !slot.is_stub() {
                    slot.keep_within(&disk.budget);
                } else {
                    slot.evict();
                }
            }
            entries.pack(first);
        }
        for client in std::mem::take(&mut self.disconnected) {
            if let Some(session) = self
                .sessions
                .get_mut(&client)
                .filter(|session| session.connection.is_none())
            {
                session.queue.entries.evict_first(RESIDENT_FIRST);
            }
        }
        self.payloads.evict();
        self.channels.written();
    }

    /// How much differs from what was last written.
    pub fn unwritten(&self) -> Unwritten {
        self.dirty.unwritten()
    }

    /// The new queue entries among the `unwritten` records.
    pub fn unwritten_entries(&self) -> usize {
        self.dirty.new_entries()
    }
}
