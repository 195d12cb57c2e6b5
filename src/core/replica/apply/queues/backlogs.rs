//! Moves the entries of backlogs into their sessions' queues, and expires and deletes them.
//!
//! After each command, a connected session with cursors has `Queue::links_wanted` of 0. So its
//! connection reads only its queue, and `apply` reads no message to fill that.

use std::collections::BTreeMap;

use bytestring::ByteString;

use super::removal::count_tally;
use crate::replica::apply::scope::Scope;
use crate::replica::command::Command;
use crate::replica::due::DueKey;
use crate::replica::queues::{
    BacklogName, Cursor, DeliveryOptions, Queue, STEP_ENTRIES, Slot, Tally,
};
use crate::replica::records::{QueueOwner, RecordKey};
use crate::replica::state::{State, queue_mut};
use crate::signal::removal::RemovalReason;
use crate::tenant;

impl State {
    /// Changes any queue, and updates its deadline.
    fn change_queue<R>(
        &mut self,
        owner: &QueueOwner,
        change: impl FnOnce(&mut Queue) -> R,
    ) -> Option<R> {
        let queue = queue_mut(&mut self.sessions, &mut self.groups, owner)?;
        let before_ms = queue.next_expiry_ms();
        let result = self.queues.change(queue, || owner.clone(), change);
        (self.due).change(before_ms, queue.next_expiry_ms(), || {
            DueKey::Queue(owner.clone())
        });
        Some(result)
    }

    /// Changes a session's cursors, and drops the closed ones that have nothing unread.
    pub(super) fn change_cursors(
        &mut self,
        client: &ByteString,
        change: impl FnOnce(&mut Vec<Cursor>),
    ) {
        let Some(session) = self.sessions.get_mut(client) else {
            return;
        };
        // The tables share the session's copy of the id.
        let client = session.client.clone();
        let mut after = session.queue.cursors().to_vec();
        change(&mut after);
        after.retain(|cursor| cursor.is_open() || cursor.unread.messages() > 0);
        let owner = || QueueOwner::Session(client.clone());
        let before = (self.queues).change(&mut session.queue, owner, |it| it.set_cursors(&after));
        self.record_cursors(&client, &before, &after);
    }

    fn record_cursors(&mut self, client: &ByteString, before: &[Cursor], after: &[Cursor]) {
        if !self.sessions.backlogs.move_cursors(client, before, after) {
            return;
        }
        let key = RecordKey::Cursors(client.clone());
        match (before, after) {
            ([], _) => self.dirty.created(key),
            (_, []) => self.dirty.gone(key),
            _ => self.dirty.mark(key),
        }
        for cursor in before {
            (self.sessions.backlogs).remove_if_unused(cursor.backlog, &mut self.dirty);
        }
    }

    /// The entry must be counted as unwritten.
    pub(super) fn append_to_backlog(&mut self, id: u64, slot: Slot) {
        self.change_queue(&QueueOwner::Backlog(id), |queue| queue.append(slot));
        self.dirty.backlog_queue(id);
    }

    /// Moves the entry that was just pushed behind those that the session has unread.
    pub(super) fn move_behind_unread(&mut self, client: &ByteString) {
        let Some(session) = self.sessions.get_mut(client) else {
            return;
        };
        session.queue_head.next_seq -= 1;
        let seq = session.queue_head.next_seq;
        let mut cursors = session.queue.cursors().iter();
        let own = cursors.find_map(|it| (it.options == DeliveryOptions::OWN).then_some(it.backlog));
        let owner = QueueOwner::Session(client.clone());
        let Some(mut slot) = self.change_queue(&owner, |queue| queue.take(seq)).flatten() else {
            return;
        };
        let id = own.unwrap_or_else(|| {
            let name = BacklogName {
                filter: None,
                tenant: tenant::of_key(client).map(ByteString::from),
            };
            let id = self.sessions.backlogs.create(name, &mut self.dirty);
            let cursor = Cursor::open(id, id, DeliveryOptions::OWN);
            self.change_cursors(client, |cursors| cursors.push(cursor));
            id
        });
        slot.set_seq(self.sessions.backlogs.draw_number(&mut self.dirty));
        self.change_queue(&owner, |queue| queue.add_unread(id, &slot));
        self.append_to_backlog(id, slot);
    }

    /// Gives the next `count` unread entries of a session their places in its queue.
    pub(super) fn link_unread(&mut self, client: &ByteString, count: usize) {
        let Some(session) = self.sessions.table.get_mut(client) else {
            return;
        };
        let backlogs = &mut self.sessions.backlogs;
        let mut cursors = session.queue.cursors().to_vec();
        let mut slots: Vec<Slot> = backlogs.unread(&cursors, 0).take(count).collect();
        if slots.is_empty() {
            return;
        }
        for slot in &mut slots {
            let Some(link) = slot.link() else { continue };
            let covers = |it: &&mut Cursor| it.covers(link.backlog, link.position);
            if let Some(cursor) = cursors.iter_mut().find(covers) {
                cursor.next = link.position + 1;
                cursor.unread -= Tally::of(slot);
            }
            backlogs.add_link(link);
            slot.set_seq(session.queue_head.next_seq);
            session.queue_head.next_seq += 1;
            self.dirty.entry_created();
        }
        self.dirty.session_queue(client);
        self.change_queue(&QueueOwner::Session(client.clone()), |queue| {
            slots.into_iter().for_each(|slot| queue.append(slot));
        });
        self.change_cursors(client, |known| *known = cursors);
    }

    /// Fills the queue of a connected session, and drops its cursors once it has nothing unread.
    pub(in crate::replica::apply) fn fill_queue(&mut self, scope: &mut Scope, client: &ByteString) {
        let wants_links = |state: &Self| {
            let queue = &state.sessions.get(client)?.queue;
            (queue.needs_filling()).then(|| (queue.links_wanted(), queue.unread().messages()))
        };
        let Some((wanted, unread)) = wants_links(self) else {
            return;
        };
        if unread > 0 {
            self.link_unread(client, wanted);
            scope.emit_queued(client);
        }
        if unread <= wanted {
            self.change_cursors(client, Vec::clear);
        }
    }

    /// Ends each command. An entry's message is deleted only here, because the command may report it.
    #[inline]
    pub(in crate::replica::apply) fn settle_backlogs(&mut self, scope: &mut Scope) {
        while let Some(owner) = self.queues.to_fill.pop() {
            if let QueueOwner::Session(client) = owner {
                self.fill_queue(scope, &client);
            }
        }
        while let Some(link) = self.queues.unlinked.pop() {
            self.sessions.backlogs.remove_link(link);
            self.delete_if_unneeded(link.backlog, link.position);
        }
    }

    fn delete_if_unneeded(&mut self, id: u64, position: u64) {
        if (self.sessions.backlogs.get(id)).is_some_and(|it| it.is_unneeded(position)) {
            self.delete_from_backlog(id, &[position]);
        }
    }

    fn delete_from_backlog(&mut self, id: u64, positions: &[u64]) {
        let owner = QueueOwner::Backlog(id);
        for position in positions {
            if let Some(slot) = self.change_queue(&owner, |it| it.take(*position)).flatten() {
                (self.queues).forget_entry(&owner, &slot, &mut self.dirty, &mut self.payloads);
            }
        }
        (self.sessions.backlogs).remove_if_unused(id, &mut self.dirty);
    }

    /// See `Command::TrimBacklog`.
    pub(in crate::replica::apply) fn trim_backlog(&mut self, id: u64) {
        let backlog = self.sessions.backlogs.get(id);
        let unneeded = backlog.into_iter().flat_map(|it| it.unneeded());
        let positions: Vec<u64> = unneeded.take(STEP_ENTRIES).collect();
        self.delete_from_backlog(id, &positions);
    }

    /// The commands that together delete about one step's entries.
    pub(super) fn trim_commands(&self) -> impl Iterator<Item = Command> {
        let backlogs = &self.sessions.backlogs;
        let mut entries = 0;
        backlogs.untrimmed().map_while(move |backlog| {
            let has_room = entries < STEP_ENTRIES;
            entries += backlogs.get(backlog)?.queue.len().max(STEP_ENTRIES / 256);
            has_room.then_some(Command::TrimBacklog { backlog })
        })
    }

    /// Forgets cursors that a session no longer has, and what only they had unread.
    pub(super) fn forget_cursors(&mut self, client: &ByteString, cursors: &[Cursor]) {
        self.record_cursors(client, cursors, &[]);
        self.review_backlogs(cursors);
    }

    /// Follows the loss of unread entries by these cursors.
    fn review_backlogs(&mut self, cursors: &[Cursor]) {
        for cursor in cursors {
            self.sessions.backlogs.review(cursor.backlog);
            if cursor.options == DeliveryOptions::OWN && cursor.unread.messages() <= STEP_ENTRIES {
                self.trim_backlog(cursor.backlog);
            }
        }
    }

    /// See `Command::PurgeUnread`.
    pub(in crate::replica::apply) fn purge_unread(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        before: u64,
    ) -> usize {
        let Some(session) = self.sessions.get(client) else {
            return 0;
        };
        let before = before.min(self.next_backlog_position());
        let former = session.queue.cursors().to_vec();
        let mut purged = session.queue.unread();
        let mut cursors = former.clone();
        for cursor in cursors.iter_mut() {
            let next = cursor.next.max(before).min(cursor.range().1);
            let mut spared = Tally::default();
            for slot in (self.sessions.backlogs).unread(std::slice::from_ref(cursor), next) {
                spared += Tally::of(&slot);
            }
            (cursor.next, cursor.unread) = (next, spared);
            purged -= spared;
        }
        self.change_cursors(client, |known| *known = cursors);
        self.review_backlogs(&former);
        let owner = QueueOwner::Session(client.clone());
        self.recount_excess(&owner);
        count_tally(scope, &owner, purged, RemovalReason::Purged);
        purged.messages()
    }

    /// Takes an entry from the cursors that have it unread. Returns their sessions in order, each with
    /// what it has lost.
    fn take_from_cursors(&mut self, id: u64, slot: &Slot) -> Vec<(ByteString, Tally)> {
        let followers = self
            .sessions
            .backlogs
            .get(id)
            .map(|it| it.followers().to_vec());
        let mut losses = Vec::new();
        for client in followers.into_iter().flatten() {
            let mut lost = None;
            self.change_cursors(&client, |cursors| {
                if let Some(cursor) = cursors.iter_mut().find(|it| it.covers(id, slot.seq())) {
                    let tally = cursor.tally_of(slot);
                    cursor.unread -= tally;
                    lost = Some(tally);
                }
            });
            if let Some(lost) = lost {
                self.recount_excess(&QueueOwner::Session(client.clone()));
                losses.push((client, lost));
            }
        }
        losses
    }

    /// Expires a backlog's earliest expiring entry for all its cursors. Linked entries expire in
    /// their queues. The caller has already popped the backlog's deadline.
    pub(in crate::replica::apply) fn expire_unread(
        &mut self,
        scope: &mut Scope,
        id: u64,
        is_heard: bool,
    ) {
        let owner = QueueOwner::Backlog(id);
        let Some(backlog) = self.sessions.backlogs.get_mut(id) else {
            return;
        };
        let expired = backlog.queue.entries.expire_first();
        (self.due).change(None, backlog.queue.next_expiry_ms(), || {
            DueKey::Queue(owner.clone())
        });
        let Some(slot) = expired else { return };
        self.dirty.mark(RecordKey::Backlog(id));
        let position = slot.seq();
        let losses = self.take_from_cursors(id, &slot);
        let message = match (losses.is_empty(), is_heard) {
            (true, _) => None,
            (false, true) => self.message_to_report(scope, &owner, slot),
            (false, false) => self.header_of_taken(&owner, slot).map(|(it, _)| it),
        };
        for ((client, lost), message) in losses.into_iter().zip(message.iter().cycle()) {
            let receiver = QueueOwner::Session(client).receiver();
            if is_heard {
                self.report_expired(scope, message.clone(), lost.highest_qos(), receiver);
            } else {
                self.count_expired(scope, message, lost.highest_qos(), receiver);
            }
        }
        self.delete_if_unneeded(id, position);
    }

    /// Gives up entries of a backlog that no node can read, in all sessions that need them.
    pub(super) fn discard_from_backlog(&mut self, scope: &mut Scope, id: u64, positions: &[u64]) {
        let mut losses: BTreeMap<ByteString, Tally> = BTreeMap::new();
        let mut linked = Vec::new();
        for position in positions {
            let Some(backlog) = self.sessions.backlogs.get(id) else {
                break;
            };
            linked.extend(backlog.is_linked(*position).then_some(*position));
            let slot = backlog.queue.entries.by_seq(*position);
            if let Some(slot) = slot.filter(|it| !backlog.has_expired(it)) {
                let slot = slot.into_owned();
                for (client, lost) in self.take_from_cursors(id, &slot) {
                    *losses.entry(client).or_default() += lost;
                }
            }
            self.delete_from_backlog(id, &[*position]);
        }
        for (client, lost) in losses {
            count_tally(
                scope,
                &QueueOwner::Session(client),
                lost,
                RemovalReason::Damaged,
            );
        }
        linked.sort_unstable();
        for (client, seqs) in self.entries_linked_to(id, &linked) {
            let owner = QueueOwner::Session(client);
            self.discard_damaged(scope, &owner, self.epoch_of(&owner), &seqs);
        }
    }

    /// The entries of each session that are linked to these positions. It visits all sessions.
    fn entries_linked_to(&self, id: u64, positions: &[u64]) -> BTreeMap<ByteString, Vec<u64>> {
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        if positions.is_empty() {
            return found;
        }
        for session in self.sessions.table.unordered() {
            for (seq, link) in session.queue.links() {
                if link.backlog == id && positions.binary_search(&link.position).is_ok() {
                    found.entry(session.client.clone()).or_default().push(seq);
                }
            }
        }
        found
    }
}
