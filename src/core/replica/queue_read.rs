//! Reads queues for delivery. Entries in memory are returned directly. Entries on disk are read by
//! a [`Fetch`], which does not need the state's lock.

use std::sync::atomic::Ordering;

use bytestring::ByteString;

use super::on_disk::{DiskReader, ReadError};
use super::record_key::QueueOwner;
use super::session::{Queue, QueueEntry};
use super::slot::Slot;
use super::state::State;
use super::time::{shift, shifted};
use crate::mqtt::{GroupId, QoS};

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
}

impl Fetch {
    /// Changes the range to the entries from `first` to `last`.
    #[must_use]
    pub fn of(self, first: u64, last: u64) -> Self {
        Self { first, last, ..self }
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
        let read = self.disk.fetch(&self.owner, (self.first, self.last), force)?;
        Ok(read.map(|read| read.into_iter().map(|entry| shifted_entry(entry, self.by_ms)).collect()))
    }

    pub fn is_budget_spent(&self) -> bool {
        self.disk.fetched.is_spent()
    }

    /// Returns true for one of the shard's fetches per `interval_ms` of a monotonic clock.
    pub fn may_exceed_budget(&self, now_ms: u64, interval_ms: u64) -> bool {
        let is_due = |last_ms: u64| (now_ms.saturating_sub(last_ms) >= interval_ms).then_some(now_ms);
        self.disk.exceeded_at_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, is_due).is_ok()
    }
}

impl State {
    /// Up to `max` entries of a session's queue with `seq > after`, in order.
    pub fn read_queue(&self, client: &str, after: u64, max: usize) -> QueueRead {
        let Some(session) = self.sessions.get(client) else { return QueueRead::default() };
        self.read_range(&session.queue, after, max, || QueueOwner::Session(session.client.clone()))
    }

    /// Like `read_queue`, for a shared subscription.
    pub fn read_group_queue(&self, group: &GroupId, after: u64, max: usize) -> QueueRead {
        let Some(kept) = self.groups.get(group) else { return QueueRead::default() };
        self.read_range(&kept.queue, after, max, || QueueOwner::Group(group.clone()))
    }

    fn read_range(&self, queue: &Queue, after: u64, max: usize, owner: impl FnOnce() -> QueueOwner) -> QueueRead {
        let by_ms = self.to_local_ms();
        let found: Vec<Found> = queue.after(after, max).map(|slot| Found::of(slot, by_ms)).collect();
        let mut stubs = found.iter().skip_while(|found| found.entry.is_some()).take_while(|found| found.entry.is_none());
        let fetch = stubs.next().and_then(|first| {
            let last = stubs.last().map_or(first.seq, |last| last.seq);
            Some(Fetch { disk: self.disk.clone()?, owner: owner(), first: first.seq, last, by_ms })
        });
        QueueRead { queue: queue.id.number(), found, fetch }
    }

    /// (`seq`, expiry in wall clock ms) of the reserved entries that can expire, among the first
    /// `max` of a shared queue.
    pub fn reserved_expiring(&self, group: &GroupId, max: usize) -> Vec<(u64, u64)> {
        let Some(kept) = self.groups.get(group) else { return Vec::new() };
        let reserved = kept.queue.after(0, max).take_while(|slot| slot.seq() <= kept.queue_head.sent_seq);
        reserved.filter_map(|slot| Some((slot.seq(), shift(slot.expires_at_ms()?, self.to_local_ms())))).collect()
    }

    /// The entries of a session's send window with `seq > after` that have expired at `wall_ms`.
    #[doc(hidden)]
    pub fn expired_in_window(&self, client: &str, after: u64, wall_ms: u64) -> Vec<u64> {
        let Some(session) = self.sessions.get(client) else { return Vec::new() };
        let is_expired = |slot: &&Slot| slot.expires_at_ms().is_some_and(|at_ms| shift(at_ms, self.to_local_ms()) <= wall_ms);
        // A QoS 2 delivery that has begun is completed [MQTT-4.3.3-7].
        let may_expire = |slot: &&Slot| slot.qos() != QoS::ExactlyOnce || slot.seq() > session.queue_head.sent_seq;
        let unsent = session.window().saturating_sub(self.handed_out(client, after));
        session.queue.after(after, unsent).filter(is_expired).filter(may_expire).map(Slot::seq).collect()
    }

    /// The entries of `seqs` that are no longer in a shared subscription's queue.
    pub fn missing_in_group(&self, group: &GroupId, seqs: impl Iterator<Item = u64>) -> Vec<u64> {
        let queue = self.groups.get(group).map(|kept| &kept.queue);
        seqs.filter(|seq| queue.is_none_or(|queue| queue.find(*seq).is_none())).collect()
    }

    /// Up to `max` entries of a session's queue with `seq > after`, in order. It blocks on the
    /// disk, so use it only for checks.
    pub fn queue_after(&self, client: &str, after: u64, max: usize) -> Vec<QueueEntry> {
        self.read_after(&QueueOwner::Session(ByteString::from(client)), after, max)
    }

    /// Like `queue_after`, for a shared subscription.
    pub fn group_queue_after(&self, group: &GroupId, after: u64, max: usize) -> Vec<QueueEntry> {
        self.read_after(&QueueOwner::Group(group.clone()), after, max)
    }

    fn read_after(&self, owner: &QueueOwner, after: u64, max: usize) -> Vec<QueueEntry> {
        let Some(queue) = self.queue_of(owner) else { return Vec::new() };
        let read = |seq| self.disk.as_ref()?.fetch(owner, (seq, seq), true).map_err(|error| self.fail(error)).ok()??.pop();
        let whole = |slot: &Slot| slot.entry().or_else(|| read(slot.seq()));
        queue.after(after, max).filter_map(whole).collect()
    }
}

impl Found {
    fn of(slot: &Slot, by_ms: i64) -> Self {
        let expires_at_ms = slot.expires_at_ms().map(|at_ms| shift(at_ms, by_ms));
        Self { seq: slot.seq(), expires_at_ms, entry: slot.entry().map(|entry| shifted_entry(entry, by_ms)) }
    }
}

fn shifted_entry(mut entry: QueueEntry, by_ms: i64) -> QueueEntry {
    if by_ms != 0 {
        entry.message = entry.message.map(|message| shifted(&message, by_ms));
    }
    entry
}
