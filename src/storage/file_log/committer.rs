//! The single thread that writes the Raft logs of all groups.
//!
//! Groups add their changes to one list. The committer takes the whole list, writes it as one
//! batch, flushes once, and notifies the callers in order. Meanwhile the list fills again, for
//! longer if the CPU is busy (`pacing`).
//!
//! Within a batch, a later operation on a key replaces an earlier one, because the engine does not
//! define which of two writes to a key wins.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{Database, Keyspace, PersistMode};
use parking_lot::{Condvar, Mutex, RwLock};
use smallvec::SmallVec;

use super::flushed_mark::FlushedMark;
use super::log_segments::{self, Segments};
use super::pacing::Pacing;
use crate::engine::journal_reset::Handles;
use crate::engine::record::{seal, seal_reference};
use crate::interface::error::{StorageError, closed};
use crate::interface::log::{Flushed, SOON};
use crate::interface::stats::Health;
use crate::memory::log_index::LogIndex;

/// Memory for recent entries that are already written: the total, shared evenly by the groups, and
/// the limit per group. It can be small, because `cluster::raft` caches the entries being
/// replicated and the engine caches its latest writes.
const TAILS_BYTES_MAX: usize = 1024 * 1024;
const TAIL_BYTES_MAX: usize = 512 * 1024;
/// Maximum keys per batch. A long purge is split into several batches.
const BATCH_KEYS_MAX: usize = 16_384;

/// An entry's key is `group u16 BE | index u64 BE`. Votes and purge marks use
/// `0xFFFF | kind u8 | group u16 BE`. Group ids are below 0xFFFF.
pub(crate) type Key = SmallVec<[u8; 10]>;

pub(crate) fn entry_key(group: u16, index: u64) -> Key {
    group.to_be_bytes().into_iter().chain(index.to_be_bytes()).collect()
}

pub(crate) fn vote_key(group: u16) -> Key {
    [0xFF, 0xFF, b'v'].into_iter().chain(group.to_be_bytes()).collect()
}

pub(crate) fn purged_key(group: u16) -> Key {
    [0xFF, 0xFF, b'p'].into_iter().chain(group.to_be_bytes()).collect()
}

/// Holds the number of the last batch. Every batch increments it.
pub(crate) const BATCH_NUMBER_KEY: &[u8] = &[0xFF, 0xFF, b'n'];

/// One group, shared by its handles and the committer.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: u16,
    pub(crate) index: RwLock<LogIndex>,
}

pub(crate) enum Change {
    Append {
        entries: Vec<(u64, Bytes)>,
        epoch: u64,
        flushed: Flushed,
    },
    /// Removes keys from last to first, so that the log stays contiguous if this is interrupted.
    Truncate {
        removed: std::ops::Range<u64>,
        done: Done,
    },
    Purge {
        removed: std::ops::Range<u64>,
        through: u64,
        marker: Bytes,
        done: Done,
    },
    Vote {
        vote: Bytes,
        done: Done,
    },
    /// Forces a batch, even if it holds only the batch number.
    Number {
        done: Done,
    },
}

pub(crate) type Done = SyncSender<Result<(), StorageError>>;

/// A channel on which a caller waits for its change.
pub(crate) fn done() -> (Done, Receiver<Result<(), StorageError>>) {
    sync_channel(1)
}

#[derive(Clone)]
pub(crate) struct LogEngine {
    pub(crate) db: Database,
    pub(crate) keyspace: Keyspace,
    /// Declared last, so that it is dropped after the handles.
    pub(crate) users: Arc<()>,
}

impl Handles for LogEngine {
    fn db(&self) -> &Database {
        &self.db
    }

    fn users(&self) -> &Arc<()> {
        &self.users
    }
}

/// When a change must be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Now,
    /// With the next urgent change, or after `SOON` at the latest.
    Soon,
}

#[derive(Default)]
struct Pending {
    changes: Vec<(Arc<Group>, Change)>,
    /// When the first urgent change arrived.
    since: Option<Instant>,
    /// The deadline of the non-urgent changes.
    due: Option<Instant>,
    stopped: bool,
}

impl Pending {
    /// When the next write is due, or `None` if nothing is pending.
    fn next_due(&self, now: Instant) -> Option<Instant> {
        if self.since.is_some() || self.stopped { Some(now) } else { self.due }
    }
}

/// The changes for one write.
struct Taken {
    changes: Vec<(Arc<Group>, Change)>,
    /// How long the first urgent change waited, if the committer was asleep.
    wake_delay: Option<Duration>,
    /// `Shared::soon` when the changes were taken.
    soon: u64,
}

/// Shared by the committer and all handles.
pub(crate) struct Shared {
    pub(crate) dir: PathBuf,
    pub(crate) health: Arc<Health>,
    /// `None` after closing, so that handles that outlive the storage do not keep the database
    /// open.
    pub(crate) engine: RwLock<Option<LogEngine>>,
    /// Whether large entries may be written to segments, which older releases cannot read.
    pub(crate) uses_segments: AtomicBool,
    pub(crate) segment_bytes: AtomicU64,
    tail_bytes_max: usize,
    pending: Mutex<Pending>,
    wake: Condvar,
    /// The number of non-urgent changes submitted, and the number flushed.
    soon: AtomicU64,
    soon_flushed: AtomicU64,
    #[cfg(test)]
    pub(crate) fail_next_write: AtomicBool,
}

impl Shared {
    pub(crate) fn new(dir: PathBuf, groups: usize, health: Arc<Health>, engine: LogEngine) -> Self {
        Self {
            dir,
            health,
            engine: RwLock::new(Some(engine)),
            uses_segments: AtomicBool::new(false),
            segment_bytes: AtomicU64::new(0),
            tail_bytes_max: (TAILS_BYTES_MAX / groups.max(1)).min(TAIL_BYTES_MAX),
            pending: Mutex::default(),
            wake: Condvar::new(),
            soon: AtomicU64::new(0),
            soon_flushed: AtomicU64::new(0),
            #[cfg(test)]
            fail_next_write: false.into(),
        }
    }

    /// Call this with the group's lock held, so that changes are listed in the order in which they
    /// changed the index.
    pub(crate) fn submit(&self, group: &Arc<Group>, change: Change, urgency: Urgency) -> Result<(), StorageError> {
        let mut pending = self.pending.lock();
        if pending.stopped {
            return Err(closed());
        }
        let is_first = match urgency {
            Urgency::Now => pending.since.is_none(),
            Urgency::Soon => pending.due.is_none(),
        };
        if is_first {
            let now = Instant::now();
            match urgency {
                Urgency::Now => pending.since = Some(now),
                Urgency::Soon => pending.due = Some(now + SOON),
            }
        }
        if urgency == Urgency::Soon {
            self.soon.fetch_add(1, Ordering::Release);
        }
        pending.changes.push((group.clone(), change));
        if is_first {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Whether all non-urgent changes are flushed.
    pub(crate) fn is_all_written(&self) -> bool {
        self.soon_flushed.load(Ordering::Acquire) == self.soon.load(Ordering::Acquire)
    }

    /// Writes all submitted changes and waits for the flush.
    pub(crate) fn write_now(&self, group: &Arc<Group>) -> Result<(), StorageError> {
        let ((done, wait), submitted) = (done(), self.soon.load(Ordering::Acquire));
        self.submit(group, Change::Number { done }, Urgency::Now)?;
        wait.recv().unwrap_or_else(|_| Err(closed()))?;
        // The state is written next, and must never be ahead of the log.
        assert!(self.soon_flushed.load(Ordering::Acquire) >= submitted, "a flush of the log covers all earlier appends");
        Ok(())
    }

    pub(crate) fn stop(&self) {
        self.pending.lock().stopped = true;
        self.wake.notify_one();
    }

    pub(crate) fn engine(&self) -> Result<LogEngine, StorageError> {
        self.health.check()?;
        self.engine.read().clone().ok_or_else(closed)
    }

    /// Takes all pending changes once a write is due. Returns `None` on timeout. An empty list
    /// means that the committer was stopped.
    fn take(&self, timeout: Option<Duration>) -> Option<Taken> {
        let began = Instant::now();
        let until = timeout.map(|timeout| began + timeout);
        let mut pending = self.pending.lock();
        let mut slept = false;
        let mut now = began;
        loop {
            let due = pending.next_due(now);
            if due.is_some_and(|due| due <= now) {
                break;
            }
            if until.is_some_and(|until| until <= now) {
                return None;
            }
            match due.into_iter().chain(until).min() {
                None => self.wake.wait(&mut pending),
                Some(until) => _ = self.wake.wait_until(&mut pending, until),
            }
            (slept, now) = (true, Instant::now());
        }
        pending.due = None;
        let since = pending.since.take().filter(|_| slept);
        Some(Taken {
            changes: std::mem::take(&mut pending.changes),
            wake_delay: since.map(|since| since.elapsed()),
            soon: self.soon.load(Ordering::Acquire),
        })
    }
}

/// The committer thread. Once it is stopped and nothing is pending, it closes the database and
/// returns the number of the last batch.
pub(crate) fn run(shared: &Shared, mut batch_number: u64, mut mark: FlushedMark, mut segments: Segments) -> u64 {
    let _close = CloseOnExit(shared);
    let mut pacing = Pacing::default();
    let mut began = Instant::now();
    loop {
        let pause = pacing.interval().saturating_sub(began.elapsed());
        if !pause.is_zero() {
            let asleep = Instant::now();
            #[expect(clippy::disallowed_methods, reason = "the pause between flushes is a fixed time")]
            std::thread::sleep(pause);
            pacing.observe_wake_delay(asleep.elapsed().saturating_sub(pause));
        }
        let Some(Taken { changes, wake_delay, soon }) = shared.take(mark.sync_due_in()) else {
            if let Err(error) = mark.sync() {
                shared.health.poison(&error);
                return batch_number;
            }
            continue;
        };
        if changes.is_empty() {
            return batch_number;
        }
        wake_delay.into_iter().for_each(|wake_delay| pacing.observe_wake_delay(wake_delay));
        began = Instant::now();
        let result =
            shared.engine().and_then(|engine| write(shared, &engine, &changes, &mut batch_number, &mut mark, &mut segments));
        pacing.flushed(began.elapsed());
        if let Err(error) = &result {
            shared.health.poison(error);
        }
        if result.is_ok() {
            let before = shared.soon_flushed.swap(soon, Ordering::AcqRel);
            assert!(before <= soon, "changes are flushed in the order of their submission");
        }
        let outcome = || result.is_ok().then_some(()).map_or_else(|| shared.health.check(), Ok);
        for (group, change) in changes {
            finish(&group, change, outcome(), shared.tail_bytes_max);
        }
    }
}

/// Fails all waiting callers when the thread ends, even by a panic.
struct CloseOnExit<'a>(&'a Shared);

impl Drop for CloseOnExit<'_> {
    fn drop(&mut self) {
        let Self(shared) = self;
        if std::thread::panicking() {
            shared.health.poison(&StorageError::Engine("the log writer thread panicked".into()));
        }
        shared.stop();
        for (group, change) in shared.take(None).map(|taken| taken.changes).unwrap_or_default() {
            finish(&group, change, Err(closed()), shared.tail_bytes_max);
        }
        shared.engine.write().take();
    }
}

fn write(
    shared: &Shared,
    engine: &LogEngine,
    changes: &[(Arc<Group>, Change)],
    batch_number: &mut u64,
    mark: &mut FlushedMark,
    segments: &mut Segments,
) -> Result<(), StorageError> {
    let mut batch = Batch { shared, engine, batch_number, mark, segments, staged: BTreeMap::new() };
    for (group, change) in changes {
        match change {
            Change::Append { entries, .. } => {
                for (index, entry) in entries {
                    batch.put_entry(group.id, *index, entry)?;
                }
            }
            Change::Truncate { removed, .. } => {
                if !removed.is_empty() {
                    batch.segments.truncate(group.id, removed.start);
                }
                for index in removed.clone().rev() {
                    batch.remove(entry_key(group.id, index))?;
                }
            }
            Change::Purge { removed, through, marker, .. } => {
                // Write the mark first. If the removals are interrupted, the next start finishes
                // them.
                batch.put(purged_key(group.id), &purged_value(*through, marker));
                for index in removed.clone() {
                    batch.remove(entry_key(group.id, index))?;
                }
            }
            Change::Vote { vote, .. } => batch.put(vote_key(group.id), vote),
            Change::Number { .. } => {}
        }
    }
    batch.flush()?;
    for (group, change) in changes {
        if let Change::Purge { through, marker, .. } = change {
            segments.purge(group.id, *through, &purged_value(*through, marker));
        }
    }
    shared.segment_bytes.store(segments.bytes(), Ordering::Relaxed);
    Ok(())
}

fn finish(group: &Group, change: Change, result: Result<(), StorageError>, tail_bytes_max: usize) {
    match change {
        Change::Append { entries, epoch, flushed } => {
            if let (Ok(()), Some((last, _))) = (&result, entries.last()) {
                group.index.write().written(epoch, last + 1, tail_bytes_max);
            }
            if catch_unwind(AssertUnwindSafe(|| flushed(result))).is_err() {
                tracing::error!(group = group.id, "a flush callback panicked");
            }
        }
        // The caller may have gone, which is fine.
        Change::Truncate { done, .. } | Change::Purge { done, .. } | Change::Vote { done, .. } | Change::Number { done } => {
            drop(done.send(result));
        }
    }
}

/// Staged writes. Each batch is flushed before the next is written, which `journal_check` relies
/// on.
struct Batch<'a> {
    shared: &'a Shared,
    engine: &'a LogEngine,
    batch_number: &'a mut u64,
    mark: &'a mut FlushedMark,
    segments: &'a mut Segments,
    staged: BTreeMap<Key, Option<Vec<u8>>>,
}

impl Batch<'_> {
    fn put(&mut self, key: Key, value: &[u8]) {
        let value = seal(&key, value);
        self.staged.insert(key, Some(value));
    }

    fn put_entry(&mut self, group: u16, index: u64, entry: &[u8]) -> Result<(), StorageError> {
        let key = entry_key(group, index);
        if entry.len() < log_segments::ENTRY_BYTES_MIN || !self.shared.uses_segments.load(Ordering::Relaxed) {
            self.put(key, entry);
            return Ok(());
        }
        let location = self.segments.append(group, index, entry).map_err(|error| StorageError::io(&self.shared.dir, error))?;
        let reference = seal_reference(&key, &location.encode());
        self.staged.insert(key, Some(reference));
        Ok(())
    }

    fn remove(&mut self, key: Key) -> Result<(), StorageError> {
        self.staged.insert(key, None);
        if self.staged.len() >= BATCH_KEYS_MAX { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        #[cfg(test)]
        if self.shared.fail_next_write.load(Ordering::SeqCst) {
            return Err(StorageError::io(&self.shared.dir, std::io::ErrorKind::StorageFull.into()));
        }
        let next = *self.batch_number + 1;
        let started = Instant::now();
        self.segments.flush().map_err(|error| StorageError::io(&self.shared.dir, error))?;
        let LogEngine { db, keyspace, .. } = self.engine;
        let mut batch = db.batch().durability(Some(PersistMode::SyncData));
        for (key, value) in std::mem::take(&mut self.staged) {
            match value {
                Some(value) => batch.insert(keyspace, key.as_slice(), value),
                None => batch.remove(keyspace, key.as_slice()),
            }
        }
        batch.insert(keyspace, BATCH_NUMBER_KEY, seal(BATCH_NUMBER_KEY, &next.to_be_bytes()));
        assert!(self.segments.is_flushed(), "a batch refers only to segments that are durable");
        batch.commit().map_err(|error| StorageError::engine(&self.shared.dir, "write of the log", error))?;
        *self.batch_number = next;
        self.mark.advance(next)?;
        self.shared.health.flushed(started.elapsed());
        Ok(())
    }
}

/// `through u64 BE | marker`.
fn purged_value(through: u64, marker: &[u8]) -> Vec<u8> {
    [&through.to_be_bytes(), marker].concat()
}
