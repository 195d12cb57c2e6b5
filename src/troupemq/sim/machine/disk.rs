//! A simulated disk. Synced writes survive a power loss; of the unsynced ones, a random prefix
//! does. While it stalls, nothing is synced and every call that needs a sync waits.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, RangeInclusive};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::oneshot;

use crate::cluster::clock::monotonic_ms;
use crate::cluster::simulated;
use crate::sim::machine::segments::{Extent, Segments};
use crate::storage::log::{Flushed, LogStore, SOON};
use crate::storage::repair::{Checked, ScanVisitor, Scanned, intact_or_error};
use crate::storage::state::{Changes, Incoming, NewRecord, Reads, StateStore};
use crate::storage::store::SimulatedDisk;
use crate::storage::{StorageError, Volume};
use troupemq_core::fault_injection::{InjectedFault, is_injected};

/// Beyond this many unsynced state writes, the oldest is written back, as an operating system
/// would.
const STATE_WRITES_UNSYNCED_MAX: usize = 64;

/// A node's identity, and the log and state of each Raft group. A handle is valid until the node's
/// process ends.
pub(crate) struct Disk {
    this: Weak<Self>,
    /// `None` if it never fills.
    volume_bytes: Option<u64>,
    /// The size of files that are not the broker's.
    other_bytes: Mutex<u64>,
    has_segments: bool,
    was_damaged: Mutex<bool>,
    identity: Mutex<Option<Vec<u8>>>,
    logs: Vec<Arc<Mutex<Log>>>,
    states: Vec<Arc<Mutex<State>>>,
    generation: Arc<Mutex<u64>>,
    stall: Arc<Mutex<Stall>>,
    written: Arc<Mutex<Written>>,
}

/// What was written to a disk.
#[derive(Default, Clone, Copy)]
pub(crate) struct Written {
    /// Syncs of the logs that had something to write.
    pub flushes: u64,
    /// State records that were put or deleted.
    pub records: u64,
    /// Of log entries and state records.
    pub bytes: u64,
}

#[derive(Default)]
struct Stall {
    is_stalled: bool,
    /// The calls that wait for the next sync.
    blocked: Vec<oneshot::Sender<()>>,
}

/// Ties a handle to one run of the node's process.
#[derive(Clone)]
struct HandleGuard {
    disk: Weak<Disk>,
    generation: Arc<Mutex<u64>>,
    number: u64,
    stall: Arc<Mutex<Stall>>,
    written: Arc<Mutex<Written>>,
}

impl HandleGuard {
    fn check(&self) -> Result<(), StorageError> {
        if *self.generation.lock() == self.number {
            Ok(())
        } else {
            Err(StorageError::Engine("the process is gone".to_owned()))
        }
    }

    /// Makes the caller wait for the next sync if the disk stalls, and returns whether it does.
    fn block_if_stalled(&self) -> bool {
        let mut stall = self.stall.lock();
        if stall.is_stalled {
            let (synced, flushed) = oneshot::channel();
            stall.blocked.push(synced);
            simulated::block_until(flushed);
        }
        stall.is_stalled
    }
}

#[derive(Clone, Default)]
struct LogContent {
    entries: BTreeMap<u64, Bytes>,
    purged: Option<(u64, Bytes)>,
    vote: Option<Bytes>,
}

/// A log change that is not yet synced.
enum LogChange {
    Append(Vec<(u64, Bytes)>),
    Truncate(u64),
    Purge(u64, Bytes),
    Vote(Bytes),
}

#[derive(Default)]
struct Log {
    synced: LogContent,
    /// The content that the process sees.
    now: LogContent,
    unsynced: VecDeque<LogChange>,
    waiting: Vec<Flushed>,
    /// Whether a call waits for the unsynced changes.
    is_awaited: bool,
    /// When the entries from `append_soon` must be synced.
    due_ms: Option<u64>,
}

impl LogContent {
    fn purged_index(&self) -> u64 {
        self.purged.as_ref().map_or(0, |(index, _)| *index)
    }

    /// Two Raft logs with the same entry are equal up to it. Purged entries are committed.
    fn last_common_index(&self, other: &Self) -> u64 {
        let is_common = |(index, entry): &(&u64, &Bytes)| other.entries.get(*index) == Some(*entry);
        self.entries
            .iter()
            .rfind(is_common)
            .map_or_else(|| other.purged_index(), |(index, _)| *index)
    }

    fn apply(&mut self, change: &LogChange) {
        match change {
            LogChange::Append(entries) => self.entries.extend(entries.iter().cloned()),
            LogChange::Truncate(from) => drop(self.entries.split_off(from)),
            LogChange::Purge(through, marker) => {
                self.entries = self.entries.split_off(&(through + 1));
                self.purged = Some((*through, marker.clone()));
            }
            LogChange::Vote(vote) => self.vote = Some(vote.clone()),
        }
    }
}

impl Log {
    fn change(&mut self, change: LogChange) {
        self.now.apply(&change);
        self.unsynced.push_back(change);
    }

    fn sync(&mut self) {
        self.is_awaited = false;
        self.sync_first(self.unsynced.len());
    }

    fn sync_first(&mut self, changes: usize) {
        for change in self.unsynced.drain(..changes) {
            self.synced.apply(&change);
        }
        if self.unsynced.is_empty() {
            self.due_ms = None;
        }
    }

    fn has_due_appends(&self) -> bool {
        !self.waiting.is_empty() || self.due_ms.is_some_and(|due_ms| due_ms <= monotonic_ms())
    }

    fn crash(&mut self, rng: &mut StdRng) {
        let kept = if self.unsynced.is_empty() {
            0
        } else {
            rng.random_range(0..=self.unsynced.len())
        };
        for change in self.unsynced.drain(..).take(kept) {
            self.synced.apply(&change);
        }
        self.now = self.synced.clone();
        self.waiting.clear();
        self.due_ms = None;
    }
}

type Records = BTreeMap<Vec<u8>, Arc<[u8]>>;

#[derive(Clone, Default)]
struct StateContent {
    records: Records,
    applied: Option<Vec<u8>>,
}

#[derive(Default)]
struct State {
    synced: StateContent,
    now: StateContent,
    unsynced: VecDeque<(Changes, Vec<u8>)>,
    snapshots: u64,
    /// The snapshots that are being received.
    incoming: Vec<Weak<Mutex<Records>>>,
    segments: Segments,
}

impl StateContent {
    fn apply(&mut self, changes: Changes, applied: Vec<u8>) {
        for (key, value) in changes {
            match value {
                Some(value) => self.records.insert(key, value.into()),
                None => self.records.remove(&key),
            };
        }
        self.applied = Some(applied);
    }
}

impl State {
    fn sync(&mut self, writes: usize) {
        for (changes, applied) in self.unsynced.drain(..writes) {
            self.synced.apply(changes, applied);
        }
    }

    fn crash(&mut self, rng: &mut StdRng) {
        let kept = if self.unsynced.is_empty() {
            0
        } else {
            rng.random_range(0..=self.unsynced.len())
        };
        self.sync(kept);
        self.unsynced.clear();
        self.now = self.synced.clone();
        self.segments.found = Arc::default();
        self.incoming.clear();
    }

    fn used_bytes(&self) -> usize {
        let incoming = self
            .incoming
            .iter()
            .filter_map(Weak::upgrade)
            .map(|records| record_bytes(&records.lock()));
        record_bytes(&self.now.records) + incoming.sum::<usize>()
    }

    /// The segments, without the records that were deleted.
    fn current_segments(&mut self) -> &mut Segments {
        self.segments.retain(|key, value| {
            self.now
                .records
                .get(key)
                .is_some_and(|stored| **stored == *value)
        });
        &mut self.segments
    }
}

impl Disk {
    pub(crate) fn new(groups: u16, volume_bytes: Option<u64>, has_segments: bool) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            volume_bytes,
            other_bytes: Mutex::default(),
            has_segments,
            was_damaged: Mutex::default(),
            identity: Mutex::default(),
            logs: (0..groups).map(|_| Arc::default()).collect(),
            states: (0..groups).map(|_| Arc::default()).collect(),
            generation: Arc::default(),
            stall: Arc::default(),
            written: Arc::default(),
        })
    }

    /// An empty disk of the same kind.
    pub(crate) fn replacement(&self) -> Arc<Self> {
        let groups = u16::try_from(self.logs.len()).expect("a few groups");
        Self::new(groups, self.volume_bytes, self.has_segments)
    }

    /// Writes other files until this much is free.
    pub(crate) fn fill_until(&self, free_bytes: u64) {
        let before = self.volume().map_or(0, |volume| volume.free_bytes);
        *self.other_bytes.lock() += before.saturating_sub(free_bytes);
    }

    pub(crate) fn delete_other_files(&self) {
        *self.other_bytes.lock() = 0;
    }

    #[cfg(test)]
    pub(crate) fn written(&self) -> Written {
        *self.written.lock()
    }

    /// A new disk with what this one has synced, like a snapshot of a volume.
    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> Arc<Self> {
        let copy = self.replacement();
        copy.identity.lock().clone_from(&self.identity.lock());
        for (from, to) in self.logs.iter().zip(&copy.logs) {
            let synced = from.lock().synced.clone();
            *to.lock() = Log {
                now: synced.clone(),
                synced,
                ..Log::default()
            };
        }
        for (from, to) in self.states.iter().zip(&copy.states) {
            let synced = from.lock().synced.clone();
            *to.lock() = State {
                now: synced.clone(),
                synced,
                ..State::default()
            };
        }
        copy
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.stall.lock().is_stalled = is_stalled;
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stall.lock().is_stalled
    }

    /// Syncs all changes to the logs, runs their flush callbacks and resumes the blocked calls.
    /// It does nothing while all changes are appends that may still wait.
    pub(crate) fn sync(&self) {
        let mut is_due = !self.stall.lock().blocked.is_empty();
        for log in &self.logs {
            let log = log.lock();
            is_due |= log.is_awaited || log.has_due_appends();
        }
        if !is_due {
            return;
        }
        self.written.lock().flushes +=
            u64::from(self.logs.iter().any(|log| log.lock().has_due_appends()));
        for log in &self.logs {
            let waiting = {
                let mut log = log.lock();
                if log.is_awaited || !is_injected(InjectedFault::AcknowledgeBeforeFlush) {
                    log.sync();
                }
                std::mem::take(&mut log.waiting)
            };
            waiting.into_iter().for_each(|flushed| flushed(Ok(())));
        }
        for blocked in std::mem::take(&mut self.stall.lock().blocked) {
            let _ = blocked.send(());
        }
    }

    /// Ends the process and invalidates its handles. A power loss keeps a random prefix of the
    /// unsynced writes. A process crash keeps all of them.
    pub(crate) fn crash(&self, rng: &mut StdRng, power_lost: bool) {
        *self.generation.lock() += 1;
        *self.stall.lock() = Stall::default();
        for log in &self.logs {
            let mut log = log.lock();
            if !power_lost {
                log.sync();
            }
            log.crash(rng);
        }
        for state in &self.states {
            let mut state = state.lock();
            if !power_lost {
                let all = state.unsynced.len();
                state.sync(all);
            }
            state.crash(rng);
        }
    }

    /// Whether every shard's log lacks its first entries, so that an empty replica needs a
    /// snapshot.
    pub(crate) fn has_purged_shard_logs(&self) -> bool {
        self.logs
            .iter()
            .skip(1)
            .all(|log| log.lock().now.purged.is_some())
    }

    /// The number of snapshots installed since the last call.
    pub(crate) fn take_snapshot_count(&self) -> u64 {
        self.states
            .iter()
            .map(|state| std::mem::take(&mut state.lock().snapshots))
            .sum()
    }

    /// Damages stored messages of each shard, and returns how many. It takes only those that the
    /// `spared` disk has flushed, if only to its log.
    pub(crate) fn damage(&self, rng: &mut StdRng, extent: Extent, spared: &Self) -> u64 {
        let mut records = 0;
        for ((state, log), other) in self.states.iter().zip(&self.logs).zip(&spared.logs) {
            let through = log.lock().now.last_common_index(&other.lock().synced);
            records += state.lock().current_segments().damage(rng, extent, through);
        }
        *self.was_damaged.lock() |= records > 0;
        records
    }

    pub(crate) fn was_damaged(&self) -> bool {
        *self.was_damaged.lock()
    }

    pub(crate) fn has_damage(&self) -> bool {
        self.states
            .iter()
            .any(|state| state.lock().current_segments().has_damage())
    }

    /// The number of records repaired since the last call.
    pub(crate) fn take_repair_count(&self) -> u64 {
        self.states
            .iter()
            .map(|state| std::mem::take(&mut state.lock().segments.repaired))
            .sum()
    }

    /// Whether the value of any state record satisfies `wanted`.
    pub(crate) fn has_record(&self, wanted: impl Fn(&[u8]) -> bool) -> bool {
        self.states
            .iter()
            .any(|state| state.lock().now.records.values().any(|value| wanted(value)))
    }

    fn guard(&self) -> HandleGuard {
        HandleGuard {
            disk: Weak::clone(&self.this),
            generation: Arc::clone(&self.generation),
            number: *self.generation.lock(),
            stall: Arc::clone(&self.stall),
            written: Arc::clone(&self.written),
        }
    }
}

impl SimulatedDisk for Disk {
    fn volume(&self) -> Option<Volume> {
        let total_bytes = self.volume_bytes?;
        let logs = self.logs.iter().map(|log| {
            log.lock()
                .now
                .entries
                .values()
                .map(Bytes::len)
                .sum::<usize>()
        });
        let states = self.states.iter().map(|state| state.lock().used_bytes());
        let used_bytes: usize = logs.chain(states).sum();
        Some(Volume {
            total_bytes,
            free_bytes: total_bytes.saturating_sub(used_bytes as u64 + *self.other_bytes.lock()),
        })
    }

    fn identity(&self) -> Option<Vec<u8>> {
        self.identity.lock().clone()
    }

    fn write_identity(&self, identity: Vec<u8>) -> Result<(), StorageError> {
        *self.identity.lock() = Some(identity);
        Ok(())
    }

    fn log(&self, group: u16) -> Option<Arc<dyn LogStore>> {
        let log = Arc::clone(self.logs.get(usize::from(group))?);
        Some(Arc::new(LogHandle {
            log,
            guard: self.guard(),
        }))
    }

    fn clear_log(&self, group: u16) -> Result<(), StorageError> {
        let mut log = self.logs[usize::from(group)].lock();
        log.now = LogContent {
            vote: log.now.vote.take(),
            ..LogContent::default()
        };
        log.synced = log.now.clone();
        Ok(())
    }

    fn state(&self, group: u16) -> Option<Arc<dyn StateStore>> {
        let state = Arc::clone(self.states.get(usize::from(group))?);
        Some(Arc::new(StateHandle {
            state,
            guard: self.guard(),
            has_segments: self.has_segments,
        }))
    }
}

struct LogHandle {
    log: Arc<Mutex<Log>>,
    guard: HandleGuard,
}

impl LogHandle {
    /// Makes a change that is durable when the blocking call returns.
    fn change_durably(&self, log: &mut Log, change: LogChange) {
        log.change(change);
        if self.guard.block_if_stalled() {
            log.is_awaited = true;
        } else {
            log.sync();
        }
    }

    fn append_unsynced(&self, entries: Vec<(u64, Bytes)>) -> Result<(), StorageError> {
        self.guard.check()?;
        let mut log = self.log.lock();
        if let (Some((&last, _)), Some((first, _))) =
            (log.now.entries.last_key_value(), entries.first())
            && *first != last + 1
        {
            return Err(StorageError::Engine(format!(
                "entry {first} does not follow {last}"
            )));
        }
        self.guard.written.lock().bytes += entries
            .iter()
            .map(|(_, entry)| entry.len() as u64)
            .sum::<u64>();
        log.change(LogChange::Append(entries));
        Ok(())
    }
}

impl LogStore for LogHandle {
    fn append(&self, entries: Vec<(u64, Bytes)>, flushed: Flushed) -> Result<(), StorageError> {
        self.append_unsynced(entries)?;
        self.log.lock().waiting.push(flushed);
        Ok(())
    }

    fn append_soon(&self, entries: Vec<(u64, Bytes)>) -> Result<(), StorageError> {
        self.append_unsynced(entries)?;
        let due_ms = monotonic_ms() + u64::try_from(SOON.as_millis()).expect("a short delay");
        self.log.lock().due_ms.get_or_insert(due_ms);
        Ok(())
    }

    fn flush_through(&self, index: u64) -> Result<(), StorageError> {
        self.guard.check()?;
        let mut log = self.log.lock();
        let is_needed = |change: &LogChange| match change {
            LogChange::Append(entries) => entries.first().is_some_and(|(at, _)| *at <= index),
            LogChange::Truncate(_) | LogChange::Purge(..) | LogChange::Vote(_) => false,
        };
        if let Some(last) = log.unsynced.iter().rposition(is_needed) {
            // Otherwise the sync that runs the callbacks is counted.
            self.guard.written.lock().flushes += u64::from(log.waiting.is_empty());
            log.sync_first(last + 1);
            self.guard.block_if_stalled();
        }
        Ok(())
    }

    fn truncate_from(&self, from: u64) -> Result<(), StorageError> {
        self.guard.check()?;
        self.change_durably(&mut self.log.lock(), LogChange::Truncate(from));
        Ok(())
    }

    fn purge_through(&self, through: u64, marker: Bytes) -> Result<(), StorageError> {
        self.guard.check()?;
        let mut log = self.log.lock();
        if log
            .now
            .purged
            .as_ref()
            .is_none_or(|(before, _)| *before < through)
        {
            self.change_durably(&mut log, LogChange::Purge(through, marker));
        }
        Ok(())
    }

    fn read(&self, range: RangeInclusive<u64>) -> Result<Vec<(u64, Bytes)>, StorageError> {
        self.guard.check()?;
        if range.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self
            .log
            .lock()
            .now
            .entries
            .range(range)
            .map(|(index, bytes)| (*index, bytes.clone()))
            .collect())
    }

    fn last(&self) -> Result<Option<(u64, Bytes)>, StorageError> {
        self.guard.check()?;
        Ok(self
            .log
            .lock()
            .now
            .entries
            .last_key_value()
            .map(|(index, bytes)| (*index, bytes.clone())))
    }

    fn purged(&self) -> Result<Option<Bytes>, StorageError> {
        self.guard.check()?;
        Ok(self
            .log
            .lock()
            .now
            .purged
            .as_ref()
            .map(|(_, marker)| marker.clone()))
    }

    fn save_vote(&self, vote: Bytes) -> Result<(), StorageError> {
        self.guard.check()?;
        let mut log = self.log.lock();
        if is_injected(InjectedFault::VoteNotPersisted) {
            log.now.vote = Some(vote);
            return Ok(());
        }
        self.change_durably(&mut log, LogChange::Vote(vote));
        Ok(())
    }

    fn vote(&self) -> Result<Option<Bytes>, StorageError> {
        self.guard.check()?;
        Ok(self.log.lock().now.vote.clone())
    }
}

struct StateHandle {
    state: Arc<Mutex<State>>,
    guard: HandleGuard,
    has_segments: bool,
}

impl Reads for StateHandle {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.guard.check()?;
        let state = self.state.lock();
        get(&state.now.records, key)
            .map(|value| state.segments.verify(key, &value).map(|()| value))
            .transpose()
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        self.guard.check()?;
        let state = self.state.lock();
        let mut verified = Ok(());
        range(&state.now.records, first, last, &mut |key, value| {
            verified = state.segments.verify(key, value);
            verified.is_ok() && visit(key, value)
        });
        verified
    }
}

fn record_bytes(records: &Records) -> usize {
    records
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum()
}

fn get(records: &Records, key: &[u8]) -> Option<Vec<u8>> {
    records.get(key).map(|value| value.to_vec())
}

fn range(
    records: &Records,
    first: &[u8],
    last: &[u8],
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) {
    if first <= last {
        let bounds = (Bound::Included(first), Bound::Included(last));
        let _ = records
            .range::<[u8], _>(bounds)
            .all(|(key, value)| visit(key, value));
    }
}

impl StateStore for StateHandle {
    fn write(&self, changes: Changes, applied: Vec<u8>) -> Result<(), StorageError> {
        self.guard.check()?;
        let mut state = self.state.lock();
        let mut written = self.guard.written.lock();
        written.records += changes.len() as u64;
        written.bytes += changes
            .iter()
            .map(|(key, value)| (key.len() + value.as_ref().map_or(0, Vec::len)) as u64)
            .sum::<u64>();
        state.now.apply(changes.clone(), applied.clone());
        state.unsynced.push_back((changes, applied));
        if state.unsynced.len() > STATE_WRITES_UNSYNCED_MAX {
            state.sync(1);
        }
        Ok(())
    }

    fn applied(&self) -> Result<Option<Vec<u8>>, StorageError> {
        self.guard.check()?;
        Ok(self.state.lock().now.applied.clone())
    }

    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        intact_or_error(|found| self.scan(false, found), visit)
    }

    fn scan(&self, summaries: bool, visit: &mut ScanVisitor<'_>) -> Result<(), StorageError> {
        self.guard.check()?;
        let records = self.state.lock().now.records.clone();
        records.iter().try_for_each(|(key, value)| {
            let summary = summaries
                .then(|| self.state.lock().segments.summary(key, value))
                .flatten();
            let verified = if summary.is_some() {
                Ok(())
            } else {
                self.state.lock().segments.verify(key, value)
            };
            match verified {
                Ok(()) => visit(key, Scanned::Intact(summary.as_deref().unwrap_or(value))),
                Err(error) => visit(key, Scanned::Damaged(value, error)),
            }
        })
    }

    fn refers_to_log(&self) -> bool {
        self.has_segments
    }

    fn write_with_new(
        &self,
        mut changes: Changes,
        new: Vec<NewRecord>,
        applied: Vec<u8>,
    ) -> Result<(), StorageError> {
        self.guard.check()?;
        new.iter()
            .for_each(|record| self.state.lock().segments.add(record));
        changes.extend(
            new.into_iter()
                .map(|record| (record.key, Some(record.value))),
        );
        self.write(changes, applied)
    }

    fn check(&self, _: &[u8], _: u64) -> Result<Checked, StorageError> {
        if self.has_segments {
            self.scan(false, &mut |_, _| Ok(()))?;
        }
        Ok(Checked::default())
    }

    fn damaged_count(&self) -> usize {
        self.state.lock().segments.found.count()
    }

    fn damaged_keys(&self) -> Result<Vec<Vec<u8>>, StorageError> {
        let found = Arc::clone(&self.state.lock().segments.found);
        found.still_damaged(|key| self.get(key))
    }

    fn repair(&self, copies: &[(Vec<u8>, Vec<u8>)]) -> Result<Vec<bool>, StorageError> {
        self.guard.check()?;
        Ok(copies
            .iter()
            .map(|(key, copy)| self.state.lock().segments.repair(key, copy))
            .collect())
    }

    fn receive(&self) -> Result<Box<dyn Incoming>, StorageError> {
        self.guard.check()?;
        let records = Arc::default();
        self.state.lock().incoming.push(Arc::downgrade(&records));
        Ok(Box::new(Received {
            state: Arc::clone(&self.state),
            guard: self.guard.clone(),
            records,
        }))
    }

    fn snapshot_bytes(&self) -> u64 {
        record_bytes(&self.state.lock().now.records) as u64
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.guard.check()?;
        let mut state = self.state.lock();
        let all = state.unsynced.len();
        state.sync(all);
        self.guard.block_if_stalled();
        Ok(())
    }
}

/// A snapshot that is being received. A crash discards it.
struct Received {
    state: Arc<Mutex<State>>,
    guard: HandleGuard,
    records: Arc<Mutex<Records>>,
}

/// Read access to a snapshot that is being received.
struct ReceivedReads(Arc<Mutex<Records>>);

impl Reads for ReceivedReads {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(get(&self.0.lock(), key))
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        range(&self.0.lock(), first, last, visit);
        Ok(())
    }
}

impl Incoming for Received {
    fn write(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) -> Result<(), StorageError> {
        self.guard.check()?;
        let bytes: usize = records
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        if self
            .guard
            .disk
            .upgrade()
            .and_then(|disk| disk.volume())
            .is_some_and(|volume| volume.free_bytes < bytes as u64)
        {
            return Err(StorageError::Io {
                path: "state".into(),
                source: std::io::ErrorKind::StorageFull.into(),
            });
        }
        self.records
            .lock()
            .extend(records.into_iter().map(|(key, value)| (key, value.into())));
        Ok(())
    }

    fn reads(&self) -> Arc<dyn Reads> {
        Arc::new(ReceivedReads(Arc::clone(&self.records)))
    }

    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let records = self.records.lock().clone();
        records
            .iter()
            .try_for_each(|(key, value)| visit(key, value))
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.guard.check()
    }

    fn make_current(&mut self, applied: Vec<u8>) -> Result<(), StorageError> {
        self.guard.check()?;
        let records = std::mem::take(&mut *self.records.lock());
        let mut state = self.state.lock();
        state.unsynced.clear();
        state.now = StateContent {
            records,
            applied: Some(applied),
        };
        state.synced = state.now.clone();
        state.snapshots += 1;
        state.segments.retain(|_, _| false);
        Ok(())
    }
}
