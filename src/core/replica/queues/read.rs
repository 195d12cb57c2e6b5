//! Reads queues for delivery. Entries in memory are returned directly. Entries on disk are read by
//! a [`Fetch`], which does not need the state's lock.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::Ordering;

use super::backlog::Backlogs;
use super::cursor::Link;
use super::on_disk::{READ_BYTES_MAX, fetch_entries};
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
    /// The `seq` and the link of each entry, if their messages are in backlogs.
    links: Vec<(u64, Link)>,
}

impl Fetch {
    /// Changes the range to the entries from `first` to `last` of a shared subscription's queue.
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
            None if !self.links.is_empty() => self.run_linked(force)?,
            None => fetch_entries(&self.disk, &self.owner, (self.first, self.last), force)?,
        };
        Ok(read.map(|read| {
            read.into_iter()
                .map(|entry| shifted_entry(entry, self.by_ms))
                .collect()
        }))
    }

    /// Reads each backlog's range once, and ends before the first entry that a read has not reached.
    fn run_linked(&self, force: bool) -> Result<Option<Vec<QueueEntry>>, ReadError> {
        let mut by_backlog = BTreeMap::new();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (seq, link) in &self.links {
            let read = match by_backlog.entry(link.backlog) {
                Entry::Occupied(read) => read.into_mut(),
                Entry::Vacant(_) if bytes >= READ_BYTES_MAX => break,
                Entry::Vacant(unread) => {
                    let last = (self.links.iter()).rfind(|(_, it)| it.backlog == link.backlog);
                    let range = (link.position, last.map_or(0, |(_, it)| it.position));
                    let owner = QueueOwner::Backlog(link.backlog);
                    let read = match fetch_entries(&self.disk, &owner, range, force) {
                        Ok(Some(read)) => read,
                        result if entries.is_empty() => return result,
                        Ok(None) | Err(_) => break,
                    };
                    bytes += read.iter().map(QueueEntry::memory_bytes).sum::<usize>();
                    unread.insert(read.into_iter())
                }
            };
            match read.find(|entry| entry.seq >= link.position) {
                Some(entry) if entry.seq == link.position => {
                    entries.push(link.options.entry(*seq, entry));
                }
                Some(_) | None => break,
            }
        }
        Ok(Some(entries))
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
    pub fn size_bytes(&self) -> usize {
        self.bytes
    }

    pub fn first(&self) -> u64 {
        self.first
    }
}

/// What reads of a shard's queues need beside the entries.
#[derive(Clone, Copy)]
pub(crate) struct QueueReader<'a> {
    pub backlogs: &'a Backlogs,
    pub disk: Option<&'a DiskReader>,
    /// How far the reader's clock is ahead of the shard's.
    pub by_ms: i64,
}

impl QueueReader<'_> {
    /// The caller sets `QueueRead::queue`.
    pub(crate) fn read<'a>(
        self,
        slots: impl Iterator<Item = Cow<'a, Slot>>,
        owner: impl FnOnce() -> QueueOwner,
    ) -> QueueRead {
        let mut stubs = Vec::new();
        let mut is_first_run = true;
        let found = slots.map(|slot| {
            let found = Found {
                seq: slot.seq(),
                expires_at_ms: slot.expires_at_ms().map(|at_ms| shift(at_ms, self.by_ms)),
                entry: (self.backlogs.entry(&slot)).map(|it| shifted_entry(it, self.by_ms)),
            };
            is_first_run &= found.entry.is_none() || stubs.is_empty();
            if is_first_run && found.entry.is_none() {
                stubs.push(slot);
            }
            found
        });
        let found = found.collect();
        let fetch = self.fetch(stubs.into_iter(), usize::MAX, owner);
        QueueRead {
            queue: 0,
            found,
            fetch: fetch.map(|fetch| Fetch { bytes: 0, ..fetch }),
        }
    }

    /// A connection's read of the first of these entries, and of the next ones within `bytes_max`.
    /// It ends before an entry that is in memory.
    pub(crate) fn for_connection<'a>(
        self,
        slots: impl Iterator<Item = Cow<'a, Slot>>,
        bytes_max: usize,
        owner: QueueOwner,
    ) -> Option<Fetch> {
        let stubs = slots.take_while(|slot| self.backlogs.entry(slot).is_none());
        let fetch = self.fetch(stubs, bytes_max, || owner)?;
        Some(Fetch {
            disk: fetch.disk.for_connection(),
            ..fetch
        })
    }

    /// The read of entries that are on disk. They are all linked or all not.
    pub(crate) fn fetch<'a>(
        self,
        mut stubs: impl Iterator<Item = Cow<'a, Slot>>,
        bytes_max: usize,
        owner: impl FnOnce() -> QueueOwner,
    ) -> Option<Fetch> {
        let size = |slot: &Slot| usize::try_from(slot.bytes()).unwrap_or(usize::MAX);
        let first = stubs.next()?;
        let unwritten = match first.link() {
            Some(link) => (self.backlogs.source(link)?.reference())
                .map(|(entry, id)| (link.options.entry(first.seq(), entry.clone()), *id)),
            None => first.reference().cloned(),
        };
        let mut fetch = Fetch {
            disk: self.disk?.clone(),
            owner: owner(),
            first: first.seq(),
            last: first.seq(),
            by_ms: self.by_ms,
            bytes: size(&first),
            unwritten: unwritten.map(Box::new),
            links: Vec::from_iter(first.link().map(|link| (first.seq(), link))),
        };
        for slot in stubs.take_while(|slot| slot.link().is_some() == first.link().is_some()) {
            if fetch.bytes.saturating_add(size(&slot)) > bytes_max {
                break;
            }
            fetch.bytes += size(&slot);
            fetch.last = slot.seq();
            (fetch.links).extend(slot.link().map(|link| (slot.seq(), link)));
        }
        Some(fetch)
    }
}

/// Completes the entry of `Slot::reference`. `None` if its payload was deleted meanwhile.
fn fetch_unwritten(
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
