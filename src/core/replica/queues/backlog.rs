//! Backlogs: queues that sessions read through cursors; since cluster version 12. The design is in
//! docs/internals/backlogs.md.
//!
//! The `seq` of an entry is its *position*. All backlogs of a shard draw their positions and their
//! ids from one counter, so a session merges its cursors by position.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::block::ExpiryKey;
use super::cursor::{Cursor, Link};
use super::queue::Queue;
use super::slot::{QueueEntry, Slot};
use super::tally::Tally;
use crate::replica::footprint::backlog_bytes;
use crate::replica::records::{DirtyRecords, RecordKey};

/// What the sessions of a backlog have in common. The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BacklogName {
    /// `None` for a session's own backlog.
    pub filter: Option<ByteString>,
    pub tenant: Option<ByteString>,
}

/// The value of a backlog's record. The entries up to the key have expired, and stay only for links.
pub(crate) type BacklogRecord = (BacklogName, ExpiryKey);

#[derive(Debug, PartialEq)]
pub(crate) struct Backlog {
    pub name: BacklogName,
    pub queue: Queue,
    /// The sessions that have a cursor here, in order. This and the rest is derived from the sessions.
    followers: Vec<ByteString>,
    open_count: usize,
    /// Each `Cursor::range` in order, with the number of its cursors.
    ranges: Vec<((u64, u64), u32)>,
    /// The number of links to each position that has any.
    links: BTreeMap<u64, u32>,
}

impl Backlog {
    pub(crate) fn followers(&self) -> &[ByteString] {
        &self.followers
    }

    /// The number of open cursors. A session has at most one in a backlog.
    pub(crate) fn open_count(&self) -> usize {
        self.open_count
    }

    pub(crate) fn record(&self) -> BacklogRecord {
        (self.name.clone(), self.queue.entries.expired_through())
    }

    pub(crate) fn has_expired(&self, slot: &Slot) -> bool {
        let expired = self.queue.entries.expired_through();
        (slot.expires_at_ms()).is_some_and(|at_ms| (at_ms, slot.seq()) <= expired)
    }

    pub(crate) fn is_linked(&self, position: u64) -> bool {
        self.links.contains_key(&position)
    }

    /// Whether the entry at this position is there, and no session needs it.
    pub(crate) fn is_unneeded(&self, position: u64) -> bool {
        let is_covered = || {
            let mut begun = (self.ranges.iter()).take_while(|((next, _), _)| *next <= position);
            begun.any(|((_, end), _)| position < *end)
        };
        !self.is_linked(position)
            && (self.queue.entries.by_seq(position))
                .is_some_and(|slot| self.has_expired(&slot) || !is_covered())
    }

    /// The positions of the entries that no cursor covers and no link needs.
    pub(crate) fn unneeded(&self) -> impl Iterator<Item = u64> {
        let ranges = self.ranges.iter().map(|(range, _)| *range);
        let gap = |covered: &mut u64, (next, end): (u64, u64)| {
            let start = std::mem::replace(covered, end.max(*covered));
            (start < u64::MAX).then_some(start..next)
        };
        let gaps = ranges.chain([(u64::MAX, u64::MAX)]).scan(0, gap);
        gaps.filter(|gap| !gap.is_empty())
            .flat_map(|gap| {
                let positions = self.queue.entries.starting_at(gap.start);
                (positions.map(|slot| slot.seq())).take_while(move |it| *it < gap.end)
            })
            .filter(|position| !self.is_linked(*position))
    }

    fn add_cursor(&mut self, cursor: &Cursor) {
        self.open_count += usize::from(cursor.is_open());
        match (self.ranges).binary_search_by_key(&cursor.range(), |(range, _)| *range) {
            Ok(at) => self.ranges[at].1 += 1,
            Err(at) => insert(&mut self.ranges, at, (cursor.range(), 1)),
        }
    }

    fn remove_cursor(&mut self, cursor: &Cursor) {
        self.open_count -= usize::from(cursor.is_open());
        if let Ok(at) = (self.ranges).binary_search_by_key(&cursor.range(), |(range, _)| *range) {
            self.ranges[at].1 -= 1;
            if self.ranges[at].1 == 0 {
                remove(&mut self.ranges, at);
            }
        }
    }

    fn set_follower(&mut self, client: &ByteString, follows: bool) {
        match (self.followers.binary_search(client), follows) {
            (Err(at), true) => insert(&mut self.followers, at, client.clone()),
            (Ok(at), false) => remove(&mut self.followers, at),
            (Ok(_), true) | (Err(_), false) => {}
        }
    }

    /// For the start and the end of each cursor, the unexpired entries before it.
    pub(crate) fn tallies_before(&self) -> BTreeMap<u64, Tally> {
        let edges = self
            .ranges
            .iter()
            .flat_map(|((next, end), _)| [*next, *end]);
        let mut tallies: BTreeMap<_, _> = edges.map(|edge| (edge, Tally::default())).collect();
        let slots = self.queue.entries.iter();
        let mut slots = slots.filter(|slot| !self.has_expired(slot)).peekable();
        let mut sum = Tally::default();
        for (edge, tally) in &mut tallies {
            while let Some(slot) = slots.next_if(|slot| slot.seq() < *edge) {
                sum += Tally::of(&slot);
            }
            *tally = sum;
        }
        tallies
    }
}

/// A session's own backlog has one item in each list, so the first takes no spare capacity.
fn insert<T>(list: &mut Vec<T>, at: usize, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(1 + list.len() / 4);
    }
    list.insert(at, item);
}

fn remove<T>(list: &mut Vec<T>, at: usize) {
    list.remove(at);
    if list.len() * 2 < list.capacity() {
        list.shrink_to_fit();
    }
}

/// The backlogs of a shard.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Backlogs {
    by_id: BTreeMap<u64, Box<Backlog>>,
    /// The last position or id that was drawn, or 0.
    pub last_number: u64,
    /// The backlogs that have `unneeded` entries.
    untrimmed: BTreeSet<u64>,
    /// The memory of `by_id`, without the queues.
    footprint: u64,
}

impl Backlogs {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Backlog> {
        self.by_id.get(&id).map(|it| &**it)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Backlog> {
        self.by_id.get_mut(&id).map(|it| &mut **it)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Backlog)> {
        self.by_id.iter().map(|(id, backlog)| (*id, &**backlog))
    }

    pub(crate) fn untrimmed(&self) -> impl Iterator<Item = u64> {
        self.untrimmed.iter().copied()
    }

    pub(crate) fn footprint(&self) -> u64 {
        self.footprint
    }

    /// A new position or id.
    pub(crate) fn draw_number(&mut self, dirty: &mut DirtyRecords) -> u64 {
        dirty.mark(RecordKey::BacklogCounter);
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn create(&mut self, name: BacklogName, dirty: &mut DirtyRecords) -> u64 {
        let id = self.draw_number(dirty);
        self.load(id, (name, ExpiryKey::default()));
        dirty.created(RecordKey::Backlog(id));
        id
    }

    pub(crate) fn load(&mut self, id: u64, (name, expired): BacklogRecord) {
        self.footprint += name.bytes();
        let backlog = Backlog {
            name,
            queue: Queue::of_backlog(expired),
            followers: Vec::new(),
            open_count: 0,
            ranges: Vec::new(),
            links: BTreeMap::new(),
        };
        self.by_id.insert(id, Box::new(backlog));
    }

    /// Follows the loss of a backlog's cursors: notes whether it has unneeded entries.
    pub(crate) fn review(&mut self, id: u64) {
        if (self.get(id)).is_some_and(|backlog| backlog.unneeded().next().is_some()) {
            self.untrimmed.insert(id);
        } else {
            self.untrimmed.remove(&id);
        }
    }

    /// Follows the deletion of entries, or the end of cursors that had none unread.
    pub(crate) fn remove_if_unused(&mut self, id: u64, dirty: &mut DirtyRecords) {
        if self.untrimmed.contains(&id) {
            self.review(id);
        }
        let is_unused = |it: &Backlog| it.followers.is_empty() && it.queue.entries.is_empty();
        if self.get(id).is_some_and(is_unused)
            && let Some(backlog) = self.by_id.remove(&id)
        {
            self.footprint -= backlog.name.bytes();
            dirty.backlog_gone(id);
        }
    }

    /// Follows a change of a session's cursors. Returns whether their record has changed.
    pub(crate) fn move_cursors(
        &mut self,
        client: &ByteString,
        before: &[Cursor],
        after: &[Cursor],
    ) -> bool {
        let mut has_changed = false;
        for (cursors, others, is_added) in [(before, after, false), (after, before, true)] {
            for cursor in cursors {
                let is_same = |it: &Cursor| it.backlog == cursor.backlog;
                if (others.iter()).any(|it| is_same(it) && it.range() == cursor.range()) {
                    continue;
                }
                has_changed = true;
                let Some(backlog) = self.get_mut(cursor.backlog) else {
                    continue;
                };
                if is_added {
                    backlog.add_cursor(cursor);
                } else {
                    backlog.remove_cursor(cursor);
                }
                if !others.iter().any(is_same) {
                    backlog.set_follower(client, is_added);
                }
            }
        }
        has_changed
    }

    pub(crate) fn add_link(&mut self, link: Link) {
        if let Some(backlog) = self.get_mut(link.backlog) {
            *backlog.links.entry(link.position).or_default() += 1;
        }
    }

    pub(crate) fn remove_link(&mut self, link: Link) {
        if let Some(backlog) = self.get_mut(link.backlog)
            && let Some(count) = backlog.links.get_mut(&link.position)
        {
            *count -= 1;
            if *count == 0 {
                backlog.links.remove(&link.position);
            }
            if backlog.links.is_empty() {
                // An emptied tree keeps its first node.
                backlog.links = BTreeMap::new();
            }
        }
    }

    /// The entry that a link names.
    pub(crate) fn source(&self, link: Link) -> Option<Cow<'_, Slot>> {
        self.get(link.backlog)?.queue.entries.by_seq(link.position)
    }

    /// Like `Slot::entry`, also for a linked entry.
    pub(crate) fn entry(&self, slot: &Slot) -> Option<QueueEntry> {
        let Some(link) = slot.link() else {
            return slot.entry();
        };
        Some(link.options.entry(slot.seq(), self.source(link)?.entry()?))
    }

    /// What cursors have unread from a position on, in order. Each is a linked entry whose `seq` is
    /// its position.
    pub(crate) fn unread<'a>(
        &'a self,
        cursors: &'a [Cursor],
        from: u64,
    ) -> impl Iterator<Item = Slot> + 'a {
        let of_cursor = |cursor: &'a Cursor| {
            let backlog = self.get(cursor.backlog)?;
            let slots = (backlog.queue.entries.starting_at(cursor.next.max(from)))
                .take_while(move |slot| slot.seq() < cursor.range().1)
                .filter(move |slot| !backlog.has_expired(slot));
            let linked = move |slot: Cow<'_, Slot>| slot.linked_by(cursor.backlog, cursor.options);
            Some(slots.map(linked).peekable())
        };
        let with_unread = cursors.iter().filter(|it| it.unread.messages() > 0);
        let mut all: Vec<_> = with_unread.filter_map(of_cursor).collect();
        std::iter::from_fn(move || {
            let heads = all.iter_mut().filter_map(|it| Some((it.peek()?.seq(), it)));
            heads.min_by_key(|(position, _)| *position)?.1.next()
        })
    }
}

impl BacklogName {
    fn bytes(&self) -> u64 {
        backlog_bytes([&self.filter, &self.tenant].map(|it| it.as_ref().map_or(0, |it| it.len())))
    }
}
