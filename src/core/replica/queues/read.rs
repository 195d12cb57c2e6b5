//! Reads queues for delivery. Entries in memory are returned directly. Entries on disk are read by
//! a [`Fetch`], which does not need the state's lock.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use super::on_disk::fetch_entries;
use super::queue::Queue;
use super::slot::{QueueEntry, Slot};
use crate::replica::message::{shift, shifted, with_payload};
use crate::replica::payloads::DiskReader;
use crate::replica::records::{PayloadId, QueueOwner, ReadError};

/// Larger entries are not read ahead, but when they are needed.
pub(crate) const AHEAD_ENTRY_BYTES_MAX: u64 = 512;

/// A snapshot of part of a queue.
#[derive(Debug, Default)]
pub struct QueueRead {
    /// Identifies the queue. A queue that is recreated for the same owner gets a new number.
    pub queue: u64,
    pub found: Vec<Found>,
    /// Reads the first run of entries in `found` that are on disk.
    pub fetch: Option<Fetch>,
}

/// An entry of a queue.
#[derive(Debug)]
pub struct Found {
    pub seq: u64,
    /// Wall clock ms; `None` if the message never expires.
    pub expires_at_ms: Option<u64>,
    /// `None` if the message is on disk only.
    pub entry: Option<QueueEntry>,
}

/// A pending disk read of consecutive queue entries.
#[derive(Debug, Clone)]
pub struct Fetch {
    disk: DiskReader,
    owner: QueueOwner,
    first: u64,
    last: u64,
    /// Converts shard time to this node's wall clock.
    by_ms: i64,
    /// The size of the messages, for a connection's read. Otherwise it is 0.
    bytes: usize,
    /// The first entry, if it has no record yet. Only its payload is read then.
    unwritten: Option<Box<(QueueEntry, PayloadId)>>,
}

impl Fetch {
    /// Changes the range to the entries from `first` to `last`.
    #[must_use]
    pub fn of(self, first: u64, last: u64) -> Self {
        Self {
            first,
            last,
            unwritten: self.unwritten.filter(|it| it.0.seq == first),
            ..self
        }
    }

    /// Reads one batch of the entries, in order, blocking on the disk.
    ///
    /// The queue can change meanwhile. Deleted entries are left out, and the caller must check that
    /// the others are still queued before it delivers them.
    pub fn run(&self) -> Result<Vec<QueueEntry>, ReadError> {
        Ok(self.run_within_budget(true)?.unwrap_or_default())
    }

    /// Like `run`. Unless `force` is set, returns `None` instead of loading a payload while the
    /// shard's fetched payloads fill their budget.
    pub fn run_within_budget(&self, force: bool) -> Result<Option<Vec<QueueEntry>>, ReadError> {
        let read = match &self.unwritten {
            Some(reference) => Some(Vec::from_iter(fetch_unwritten(&self.disk, reference)?)),
            None => fetch_entries(&self.disk, &self.owner, (self.first, self.last), force)?,
        };
        Ok(read.map(|read| {
            read.into_iter()
                .map(|entry| shifted_entry(entry, self.by_ms))
                .collect()
        }))
    }

    pub fn is_budget_spent(&self) -> bool {
        self.disk.fetched.is_spent()
    }

    /// Returns true for one of the shard's fetches per `interval_ms` of a monotonic clock.
    pub fn may_exceed_budget(&self, now_ms: u64, interval_ms: u64) -> bool {
        let is_due =
            |last_ms: u64| (now_ms.saturating_sub(last_ms) >= interval_ms).then_some(now_ms);
        self.disk
            .exceeded_at_ms
            .try_update(Ordering::Relaxed, Ordering::Relaxed, is_due)
            .is_ok()
    }
}

impl Fetch {
    /// A connection's read of the first of these entries, and of the next ones within `bytes_max`.
    /// It ends before an entry that is in memory.
    pub(crate) fn for_connection<'a>(
        slots: impl Iterator<Item = Cow<'a, Slot>>,
        bytes_max: usize,
        by_ms: i64,
        disk: &DiskReader,
        owner: QueueOwner,
    ) -> Option<Self> {
        let mut slots = slots.peekable();
        let unwritten = slots.peek()?.reference().cloned().map(Box::new);
        let mut stubs = slots.take_while(|slot| slot.is_stub()).map(|slot| {
            let bytes = usize::try_from(slot.bytes()).unwrap_or(usize::MAX);
            (slot.seq(), bytes)
        });
        let (first, mut bytes) = stubs.next()?;
        let mut last = first;
        for (seq, more) in stubs {
            if bytes.saturating_add(more) > bytes_max {
                break;
            }
            bytes += more;
            last = seq;
        }
        Some(Self {
            disk: disk.for_connection(),
            owner,
            first,
            last,
            by_ms,
            bytes,
            unwritten,
        })
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes
    }

    pub fn first(&self) -> u64 {
        self.first
    }
}

impl QueueRead {
    /// Up to `max` entries with `seq > after`, on a clock that is `by_ms` ahead of the shard's.
    pub(crate) fn of(
        queue: &Queue,
        (after, max): (u64, usize),
        by_ms: i64,
        disk: Option<&DiskReader>,
        owner: impl FnOnce() -> QueueOwner,
    ) -> Self {
        let found: Vec<Found> = queue
            .after(after, max)
            .map(|slot| Found::of(&slot, by_ms))
            .collect();
        let mut stubs = found
            .iter()
            .skip_while(|found| found.entry.is_some())
            .take_while(|found| found.entry.is_none());
        let fetch = stubs.next().and_then(|first| {
            let last = stubs.last().map_or(first.seq, |last| last.seq);
            let slot = queue.entries.by_seq(first.seq)?;
            Some(Fetch {
                disk: disk?.clone(),
                owner: owner(),
                first: first.seq,
                last,
                by_ms,
                bytes: 0,
                unwritten: slot.reference().cloned().map(Box::new),
            })
        });
        Self {
            queue: queue.id.number(),
            found,
            fetch,
        }
    }
}

impl Found {
    fn of(slot: &Slot, by_ms: i64) -> Self {
        let expires_at_ms = slot.expires_at_ms().map(|at_ms| shift(at_ms, by_ms));
        Self {
            seq: slot.seq(),
            expires_at_ms,
            entry: slot.entry().map(|entry| shifted_entry(entry, by_ms)),
        }
    }
}

/// Completes the entry of `Slot::reference`. `None` if its payload was deleted meanwhile.
pub(crate) fn fetch_unwritten(
    disk: &DiskReader,
    (entry, id): &(QueueEntry, PayloadId),
) -> Result<Option<QueueEntry>, ReadError> {
    let whole = entry.message.as_ref().zip(disk.payload(*id, true)?);
    Ok(whole.map(|(header, payload)| QueueEntry {
        message: Some(with_payload(header, payload)),
        ..entry.clone()
    }))
}

fn shifted_entry(mut entry: QueueEntry, by_ms: i64) -> QueueEntry {
    if by_ms != 0 {
        entry.message = entry.message.map(|message| shifted(&message, by_ms));
    }
    entry
}
