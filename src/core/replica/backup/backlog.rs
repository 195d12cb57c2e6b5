//! Backlogs in a backup; since cluster version 12. The order of the fields is part of the backup
//! format.
//!
//! Each entry of a backlog is an `Item::Shared`, so a cursor is a range of their numbers. A restore
//! publishes the entries again, in their order, to the sessions that had them unread.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::item::{EntryItem, Held, Item, Owner};
use crate::mqtt::{QoS, SubscriptionIds};
use crate::replica::queues::{BacklogRecord, Cursor, DeliveryOptions, QueueEntry};

/// An entry of a backlog.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BacklogEntry {
    /// Orders the entries of one session's cursors.
    pub position: u64,
    /// No cursor has it any more. Only an `Item::Linked` may need it.
    pub has_expired: bool,
    pub qos: QoS,
    pub retain: bool,
    pub retained_origin: bool,
    pub subscription_ids: SubscriptionIds,
    pub message: Held,
}

impl BacklogEntry {
    /// The entry as a session gets it. It has no `seq` yet.
    pub fn for_session(&self, client: ByteString, options: DeliveryOptions) -> EntryItem {
        let mut item = EntryItem {
            owner: Owner::Session(client),
            seq: 0,
            was_sent: false,
            qos: self.qos,
            retain: self.retain,
            retained_origin: self.retained_origin,
            subscription_ids: self.subscription_ids.clone(),
            routing_ns: None,
            message: Some(self.message.clone()),
        };
        options.apply(&mut item.qos, &mut item.retain, &mut item.subscription_ids);
        item
    }
}

/// The entries of a backlog that a session has unread.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorItem {
    /// The number of the backlog's first entry, which identifies it.
    pub backlog: u64,
    /// `None` for the session's own backlog.
    pub filter: Option<ByteString>,
    /// The number of the first unread entry, and the number after the last.
    pub next: u64,
    pub end: u64,
    pub options: DeliveryOptions,
}

/// What an export keeps of one backlog: 8 bytes for each entry.
#[derive(Debug)]
pub(super) struct ExportedBacklog {
    record: BacklogRecord,
    first_number: u64,
    positions: Vec<u64>,
    /// The numbers of the entries that have expired.
    expired: Vec<u64>,
}

impl ExportedBacklog {
    pub(super) fn new(record: BacklogRecord) -> Self {
        Self {
            record,
            first_number: 0,
            positions: Vec::new(),
            expired: Vec::new(),
        }
    }

    /// Adds the next entry, which gets this number. The numbers of a backlog have no gaps.
    pub(super) fn add(&mut self, number: u64, entry: QueueEntry, message: Held) -> BacklogEntry {
        let expires_at_ms = entry.message.and_then(|message| message.expires_at_ms());
        let has_expired = expires_at_ms.is_some_and(|at_ms| (at_ms, entry.seq) <= self.record.1);
        self.first_number = number - self.positions.len() as u64;
        self.positions.push(entry.seq);
        self.expired.extend(has_expired.then_some(number));
        BacklogEntry {
            position: entry.seq,
            has_expired,
            qos: entry.qos,
            retain: entry.retain,
            retained_origin: entry.retained_origin,
            subscription_ids: entry.subscription_ids,
            message,
        }
    }

    /// `None` if the entry was left out as damaged.
    pub(super) fn number_of(&self, position: u64) -> Option<u64> {
        Some(self.first_number + self.positions.binary_search(&position).ok()? as u64)
    }

    /// The item of a cursor, with the number of its messages.
    fn item_of(&self, cursor: &Cursor) -> (CursorItem, u64) {
        let number = |at| self.first_number + self.positions.partition_point(|it| *it < at) as u64;
        let (next, end) = cursor.range();
        let (next, end) = (number(next), number(end.max(next)));
        let expired_before = |number| self.expired.partition_point(|it| *it < number) as u64;
        let item = CursorItem {
            backlog: self.first_number,
            filter: self.record.0.filter.clone(),
            next,
            end,
            options: cursor.options,
        };
        (
            item,
            end - next - (expired_before(end) - expired_before(next)),
        )
    }
}

/// `None` if the cursors have nothing unread.
pub(super) fn cursors_item(
    client: ByteString,
    cursors: &[Cursor],
    backlogs: &BTreeMap<u64, ExportedBacklog>,
) -> Option<Item> {
    let items = (cursors.iter()).filter_map(|it| Some(backlogs.get(&it.backlog)?.item_of(it)));
    let (cursors, counts): (Vec<_>, Vec<u64>) = items.filter(|(_, count)| *count > 0).unzip();
    (!cursors.is_empty()).then(|| Item::Cursors {
        client,
        cursors,
        messages: counts.iter().sum(),
    })
}

/// Visits the entries that some cursors have unread, so that each session gets its own in order.
#[derive(Debug, Default)]
pub struct Replay {
    cursors: BTreeMap<u64, Vec<(ByteString, CursorItem)>>,
    /// The backlogs whose next entry has not been read.
    unread: Vec<u64>,
    /// The position of each other backlog's next entry.
    next: BinaryHeap<Reverse<(u64, u64)>>,
}

/// An entry with the sessions that have it unread.
#[derive(Debug)]
pub struct Replayed {
    pub entry: BacklogEntry,
    /// `None` for a session's own entry.
    pub filter: Option<ByteString>,
    pub receivers: Vec<(ByteString, DeliveryOptions)>,
}

impl Replay {
    /// Add all cursors before the first `next`.
    pub fn add(&mut self, client: ByteString, cursor: CursorItem) {
        if cursor.next < cursor.end {
            let cursors = self.cursors.entry(cursor.backlog).or_insert_with(|| {
                self.unread.push(cursor.backlog);
                Vec::with_capacity(1)
            });
            cursors.push((client, cursor));
        }
    }

    /// Whether every entry was visited.
    pub fn is_done(&self) -> bool {
        self.cursors.is_empty()
    }

    /// Moves the rest of the cursors to another replay.
    pub fn move_to(self, other: &mut Self) {
        for (client, cursor) in self.cursors.into_values().flatten() {
            other.add(client, cursor);
        }
    }

    /// The next entry that has not expired. `read` returns the entry with a number.
    pub fn next<E>(
        &mut self,
        read: impl Fn(u64) -> Result<BacklogEntry, E>,
    ) -> Result<Option<Replayed>, E> {
        let first = |cursors: &[(ByteString, CursorItem)]| cursors.iter().map(|it| it.1.next).min();
        loop {
            while let Some(backlog) = self.unread.pop() {
                if let Some(number) = self.cursors.get(&backlog).and_then(|it| first(it)) {
                    self.next.push(Reverse((read(number)?.position, backlog)));
                }
            }
            let Some(Reverse((_, backlog))) = self.next.pop() else {
                return Ok(None);
            };
            let mut cursors = self.cursors.remove(&backlog).unwrap_or_default();
            let Some(number) = first(&cursors) else {
                continue;
            };
            let filter = cursors.first().and_then(|(_, it)| it.filter.clone());
            let mut receivers = Vec::new();
            cursors.retain_mut(|(client, cursor)| {
                if cursor.next == number {
                    cursor.next += 1;
                    receivers.push((client.clone(), cursor.options));
                }
                cursor.next < cursor.end
            });
            if !cursors.is_empty() {
                self.cursors.insert(backlog, cursors);
                self.unread.push(backlog);
            }
            let entry = read(number)?;
            if !entry.has_expired {
                return Ok(Some(Replayed {
                    entry,
                    filter,
                    receivers,
                }));
            }
        }
    }
}
