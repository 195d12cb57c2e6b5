//! openraft's state machine over a `Machine` (a shard or `meta`) and its `storage::StateStore`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, OptionalSend};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::env::blocking::{blocking, in_place};
use crate::protocol::codec::{decode, encode};
use crate::protocol::control::LeaderId;
use crate::protocol::history::{History, Sample};
use crate::replica::{NodeId, Unwritten};
use crate::storage::state::{Changes, Incoming, NewRecord};
use crate::storage::{LogStore, StateStore, StorageError};

use super::early_commit::is_volatile;
use super::encoding;
use super::estimate::BYTES_MAX;
use super::log_hold::LogHold;
use super::log_store::RaftLog;
use super::snapshot::{ChunkReader, SnapshotBuilder, SnapshotData};
use super::type_config::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum entries applied before their results are published. Bounds a batch while a replica
/// catches up.
const APPLY_ENTRIES_MAX: usize = 64;
/// Changed records, and bytes of the commands that changed them, that force a state write. The log
/// covers the delay, and a record that is created and deleted within it (an outbox event, an
/// acknowledged message, a brief connection) is never written. Unwritten records use memory, so the
/// limits rise only while messages pass through queues.
pub(crate) const UNWRITTEN_RECORDS_MAX: usize = 1024;
const UNWRITTEN_BYTES_MAX: usize = 1024 * 1024;
/// The limits while messages pass through queues. They must exceed the messages in flight, or most
/// of those are written and then deleted. The group applies nothing while it writes them.
const PASSING_RECORDS_MAX: usize = 16 * 1024;
const PASSING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Records, and KiB, added to the limits for each message that passed through.
const FOR_EACH_PASSED: usize = 8;
/// Bounds the replay at a start.
const UNWRITTEN_COMMANDS_MAX: usize = 64 * 1024;
/// A periodic write is skipped while messages pass and this many commands were applied in the last
/// period. It would only rewrite the heads of their queues, and delay every delivery meanwhile.
const BUSY_COMMANDS_MIN: usize = 512;
const SKIPPED_WRITES_MAX: usize = 10;

/// The state that a group replicates. `apply` and the writing methods are called by one thread at a
/// time.
pub(crate) trait Machine: Send + Sync + 'static {
    /// Applies an entry. Its events and outcomes are held back until `publish`.
    fn apply(&self, index: u64, payload: &Payload);
    /// Whether applying an entry may take long, although the entry is small.
    fn may_block(&self, _payload: &Payload) -> bool {
        false
    }
    /// The amount of changed state that is not yet written.
    fn unwritten(&self) -> Unwritten;
    /// Multiplies the limits that depend on the messages in flight. A single shard has all of them.
    fn limit_factor(&self) -> usize {
        1
    }
    /// Publishes the events and outcomes since the last call. Fails if they must not become
    /// visible.
    fn publish(&self) -> io::Result<()>;
    /// The records changed since the last call. Fails if they must not be written.
    fn take_changes(&self) -> io::Result<Changes>;
    /// Like `take_changes`, with the records for `StateStore::write_with_new` apart.
    fn take_changes_and_new(&self) -> io::Result<(Changes, Vec<NewRecord>)> {
        Ok((self.take_changes()?, Vec::new()))
    }
    /// The changes are written, and nothing was applied since they were taken.
    fn written(&self);
    /// Replaces the state with a received one and publishes the change. The old state is served
    /// while the new one loads. Blocks on the disk.
    fn install(&self, incoming: &mut dyn Incoming, applied: Vec<u8>) -> io::Result<()>;
}

/// The applied position and membership, stored in one batch with the state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct AppliedMarker {
    #[serde(with = "encoding")]
    pub log_id: Option<LogId>,
    #[serde(with = "encoding")]
    pub membership: StoredMembership,
}

impl AppliedMarker {
    /// The stored form. That of a dropped copy has one more byte, so older releases refuse it.
    fn encode(&self, is_dropped: bool) -> io::Result<Vec<u8>> {
        if is_dropped {
            encode(&(self, true))
        } else {
            encode(self)
        }
    }

    /// The index of the last applied entry in the stored form.
    pub(crate) fn index_in(bytes: &[u8]) -> Option<u64> {
        Some(Self::decode(bytes).ok()?.0.log_id?.index())
    }

    fn decode(bytes: &[u8]) -> io::Result<(Self, bool)> {
        decode(bytes)
            .map(|marker| (marker, false))
            .or_else(|error| decode(bytes).map_err(|_| error))
    }
}

/// See `storage::repair::PurgeMarkOf`. A dropped copy holds no entry.
pub fn purge_mark_of(applied: &[u8]) -> Option<(u64, bytes::Bytes)> {
    let (marker, is_dropped) = AppliedMarker::decode(applied).ok()?;
    let log_id = marker.log_id.filter(|_| !is_dropped)?;
    Some((log_id.index(), encoding::encode(&log_id).ok()?.into()))
}

fn leader(id: LogId) -> LeaderId {
    LeaderId {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
    }
}

/// One group's state machine.
pub(crate) struct StateMachine {
    state: Arc<AppliedState>,
    log: RaftLog,
    /// False until openraft has read its initial state. Until then it needs only the snapshot's
    /// position.
    serving: Arc<AtomicBool>,
}

/// The applied state, and how far it is ahead of the store.
pub(crate) struct AppliedState {
    machine: Arc<dyn Machine>,
    store: Arc<dyn StateStore>,
    log: Arc<dyn LogStore>,
    log_hold: Arc<LogHold>,
    /// Held while the disk is used, so async threads take it only through `with_progress`.
    progress: Mutex<Progress>,
    /// A copy of the position in `progress`, for answering peers during a write or an installation.
    last_applied: Mutex<Option<LogId>>,
    pub(crate) history: Mutex<History>,
    /// Set from just before the copy is dropped until a snapshot is installed.
    needs_snapshot: AtomicBool,
    /// Set by a leader's client when a follower answers that it needs a snapshot.
    pub(crate) is_snapshot_wanted: AtomicBool,
    /// By peer, the index of the last snapshot that this replica could not read for it.
    pub(crate) unreadable_snapshots: Mutex<BTreeMap<NodeId, u64>>,
}

/// A replica that applies nothing until this is dropped.
pub(crate) struct Paused<'a>(&'a AppliedState, MutexGuard<'a, Progress>);

impl Paused<'_> {
    /// Makes the store hold everything that is applied.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        self.0.write_locked(&mut self.1)
    }
}

#[derive(Default)]
struct Progress {
    applied: AppliedMarker,
    /// Some applied entries are not in the store.
    is_ahead: bool,
    /// Not all of those are volatile.
    has_durable: bool,
    /// A write failed and its changes are lost, so no later write may claim that the store has
    /// them.
    has_failed: bool,
    /// The state is empty and stays so, whatever `applied` says (`group::dropped_copy`).
    is_dropped: bool,
    commands: usize,
    bytes: usize,
    /// The periodic writes that were skipped, and `commands` at the last of them.
    skipped_writes: usize,
    commands_at_skip: usize,
}

impl Progress {
    /// Decides about a periodic write.
    fn skips_write(&mut self, Unwritten { passed, .. }: Unwritten) -> bool {
        let recent = self.commands - std::mem::replace(&mut self.commands_at_skip, self.commands);
        // The first period after another write is incomplete.
        let is_busy = recent >= BUSY_COMMANDS_MIN || self.skipped_writes == 0;
        self.skipped_writes += 1;
        is_busy && passed >= BUSY_COMMANDS_MIN && self.skipped_writes <= SKIPPED_WRITES_MAX
    }

    fn is_far_ahead(&self, machine: &dyn Machine) -> bool {
        let Unwritten { records, passed } = machine.unwritten();
        let more = passed.saturating_mul(FOR_EACH_PASSED);
        let factor = machine.limit_factor();
        records
            >= UNWRITTEN_RECORDS_MAX
                .saturating_add(more)
                .min(PASSING_RECORDS_MAX * factor)
            || self.bytes
                >= UNWRITTEN_BYTES_MAX
                    .saturating_add(more.saturating_mul(1024))
                    .min(PASSING_BYTES_MAX * factor)
            || self.commands >= UNWRITTEN_COMMANDS_MAX * factor
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied.log_id,
            last_membership: self.applied.membership.clone(),
        }
    }
}

/// The entries that are applied and not yet published. Pings and leases share their thread.
#[derive(Default)]
struct Work {
    entries: usize,
    bytes: usize,
    may_block: bool,
}

impl Work {
    fn run<R>(&self, step: impl FnOnce() -> R) -> R {
        if self.may_block {
            in_place(step)
        } else {
            step()
        }
    }
}

impl AppliedState {
    /// Returns whether the state must be written.
    fn apply(&self, progress: &mut Progress, entry: &Entry, work: &mut Work) -> bool {
        let log_id = entry.log_id();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(_) if progress.is_dropped => {}
            EntryPayload::Normal(payload) => {
                let (commands, bytes) = payload.weight();
                progress.commands += commands;
                progress.bytes += bytes;
                work.bytes += bytes;
                work.may_block |= bytes > BYTES_MAX || self.machine.may_block(payload);
                work.run(|| self.machine.apply(log_id.index(), payload));
            }
            EntryPayload::Membership(membership) => {
                progress.applied.membership =
                    StoredMembership::new(Some(log_id), membership.clone());
            }
        }
        progress.applied.log_id = Some(log_id);
        let at_ms = if let EntryPayload::Normal(Payload::Shard(proposal)) = &entry.payload {
            Some(proposal.at_ms)
        } else {
            None
        };
        self.set_last_applied(Some(log_id), at_ms);
        progress.is_ahead = true;
        progress.has_durable |= !is_volatile(entry);
        progress.is_far_ahead(&*self.machine)
    }

    fn set_last_applied(&self, log_id: Option<LogId>, at_ms: Option<u64>) {
        *self.last_applied.lock() = log_id;
        if let Some(id) = log_id {
            self.history.lock().record(Sample {
                index: id.index(),
                leader: leader(id),
                at_ms,
            });
        }
    }

    pub(crate) fn last_applied(&self) -> Option<LogId> {
        *self.last_applied.lock()
    }

    /// Publishes the applied results. Writes the state first if too much is unwritten.
    async fn publish(self: &Arc<Self>, work: Work) -> io::Result<()> {
        if self
            .with_progress(|progress| progress.has_failed || progress.is_far_ahead(&*self.machine))
            .await?
        {
            self.write_off_thread().await?;
        }
        work.run(|| self.machine.publish())
    }

    /// Like `write`. A stalled disk must not block the async threads, which also answer pings and
    /// grant leases.
    async fn write_off_thread(self: &Arc<Self>) -> io::Result<SnapshotMeta> {
        let state = Arc::clone(self);
        blocking(move || state.write()).await?
    }

    /// Waits off the async threads for a write or pause on another thread, and then calls `f`.
    async fn with_progress<R>(
        self: &Arc<Self>,
        f: impl FnOnce(&mut Progress) -> R,
    ) -> io::Result<R> {
        loop {
            if let Some(mut progress) = self.progress.try_lock() {
                return Ok(f(&mut progress));
            }
            let state = Arc::clone(self);
            blocking(move || drop(state.progress.lock())).await?;
        }
    }

    /// Writes the changes since the last write and the applied position in one batch. Nothing is
    /// applied meanwhile.
    pub(crate) fn write(&self) -> io::Result<SnapshotMeta> {
        let mut progress = self.progress.lock();
        self.write_locked(&mut progress)?;
        Ok(progress.meta())
    }

    /// Like `write`, but does nothing for a few periods while many messages pass through the
    /// queues. Volatile entries alone wait for a period in which they are due, because the write
    /// flushes the log.
    pub(crate) fn write_periodically(&self, are_volatile_due: bool) -> io::Result<()> {
        let mut progress = self.progress.lock();
        if !progress.has_durable && !are_volatile_due {
            return Ok(());
        }
        if progress.is_ahead && progress.skips_write(self.machine.unwritten()) {
            Ok(())
        } else {
            self.write_locked(&mut progress)
        }
    }

    /// Returns `None` if the replica stays busy for `wait`.
    pub(crate) fn pause(&self, wait: Duration) -> Option<Paused<'_>> {
        Some(Paused(self, self.progress.try_lock_for(wait)?))
    }

    pub(crate) fn store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.store)
    }

    pub(crate) fn log_hold(&self) -> &LogHold {
        &self.log_hold
    }

    fn write_locked(&self, progress: &mut Progress) -> io::Result<()> {
        if !progress.is_ahead {
            return Ok(());
        }
        if std::mem::replace(&mut progress.has_failed, true) {
            return Err(io::Error::other("an earlier write of the state failed"));
        }
        // The stored state must never be ahead of the log after a crash.
        let applied = progress.applied.log_id.map_or(0, |id| id.index());
        self.log.flush_through(applied).map_err(io::Error::other)?;
        let (changes, new) = self.machine.take_changes_and_new()?;
        self.store
            .write_with_new(changes, new, progress.applied.encode(progress.is_dropped)?)
            .map_err(io::Error::other)?;
        self.machine.written();
        *progress = Progress {
            applied: std::mem::take(&mut progress.applied),
            is_dropped: progress.is_dropped,
            ..Progress::default()
        };
        Ok(())
    }

    /// Whether only a snapshot can bring this replica up to date.
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.needs_snapshot.load(Ordering::Acquire)
    }

    /// Sets `needs_snapshot`, and replaces the state with an empty one if it ends before
    /// `committed` and `is_unused` agrees. Returns whether it did. Durable on return.
    pub(crate) fn drop_copy(
        &self,
        committed: LogId,
        is_unused: impl FnOnce() -> bool,
    ) -> io::Result<bool> {
        let mut progress = self.progress.lock();
        if progress.is_dropped
            || progress.has_failed
            || progress
                .applied
                .log_id
                .is_none_or(|applied| applied >= committed)
        {
            return Ok(false);
        }
        // The stored position must never be ahead of the log after a crash.
        self.log.flush().map_err(io::Error::other)?;
        let mut empty = self.store.receive().map_err(io::Error::other)?;
        let marker = progress.applied.encode(true)?;
        self.needs_snapshot.store(true, Ordering::SeqCst);
        if !is_unused() {
            self.needs_snapshot.store(false, Ordering::SeqCst);
            return Ok(false);
        }
        progress.is_dropped = true;
        progress.has_failed = true;
        self.machine.install(&mut *empty, marker)?;
        *progress = Progress {
            applied: std::mem::take(&mut progress.applied),
            is_dropped: true,
            ..Progress::default()
        };
        Ok(true)
    }
}

impl StateMachine {
    /// Wraps a machine that was loaded from `store`. Flushes the store, so that it counts as a
    /// snapshot.
    pub(crate) async fn new(
        machine: Arc<dyn Machine>,
        store: Arc<dyn StateStore>,
        log: RaftLog,
        serving: Arc<AtomicBool>,
    ) -> io::Result<Self> {
        let (applied, is_dropped) = match store.applied().map_err(io::Error::other)? {
            Some(bytes) => AppliedMarker::decode(&bytes)?,
            None => Default::default(),
        };
        let flushed = Arc::clone(&store);
        blocking(move || flushed.flush())
            .await?
            .map_err(io::Error::other)?;
        let last_applied = applied.log_id;
        let progress = Mutex::new(Progress {
            applied,
            is_dropped,
            ..Progress::default()
        });
        let state = AppliedState {
            machine,
            store,
            log: log.store(),
            log_hold: Arc::default(),
            progress,
            last_applied: Mutex::default(),
            history: Mutex::default(),
            needs_snapshot: is_dropped.into(),
            is_snapshot_wanted: false.into(),
            unreadable_snapshots: Mutex::default(),
        };
        state.set_last_applied(last_applied, None);
        Ok(Self {
            state: Arc::new(state),
            log,
            serving,
        })
    }

    /// A handle for periodic writes. openraft owns the state machine itself.
    pub(crate) fn applied(&self) -> Arc<AppliedState> {
        Arc::clone(&self.state)
    }

    /// Fails if the state ends before the log starts. The log is purged only up to the flushed
    /// state, so a gap means that the state is damaged.
    pub(crate) fn check_no_gap(&self, group: u16) -> io::Result<()> {
        let purged = self.log.purged()?;
        let applied = self.state.last_applied();
        if purged
            .is_none_or(|purged| applied.is_some_and(|applied| applied.index() >= purged.index()))
        {
            return Ok(());
        }
        let end = |id: Option<LogId>| {
            id.map_or_else(
                || "nothing".to_owned(),
                |id| format!("entry {}", id.index()),
            )
        };
        let what = format!(
            "holds {} but the log starts after {}",
            end(applied),
            end(purged)
        );
        Err(io::Error::other(StorageError::Damaged {
            file: "state".into(),
            offset: format!("group {group} end"),
            what,
        }))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let SnapshotMeta {
            last_log_id,
            last_membership,
            ..
        } = self.state.with_progress(|progress| progress.meta()).await?;
        Ok((last_log_id, last_membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut responders = Vec::new();
        let mut work = Work::default();
        while let Some(next) = entries.next().await {
            let (header, responder) = next?;
            let entry = self.log.complete(header)?;
            let is_far_ahead = self
                .state
                .with_progress(|progress| self.state.apply(progress, &entry, &mut work))
                .await?;
            responders.extend(responder);
            work.entries += 1;
            if work.entries == APPLY_ENTRIES_MAX || work.bytes >= BYTES_MAX || is_far_ahead {
                self.state.publish(std::mem::take(&mut work)).await?;
                responders
                    .drain(..)
                    .for_each(|responder| responder.send(()));
                tokio::task::yield_now().await;
            }
        }
        if work.entries > 0 {
            self.state.publish(work).await?;
        }
        responders
            .into_iter()
            .for_each(|responder| responder.send(()));
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        if force || self.state.log_hold.admit_snapshot() {
            Some(self.get_snapshot_builder().await)
        } else {
            None
        }
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        SnapshotBuilder {
            store: Arc::clone(&self.state.store),
            written: Some(self.state.write_off_thread().await),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let applied = AppliedMarker {
            log_id: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        let marker = encode(&applied)?;
        let SnapshotData::Received(mut received) = snapshot else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "only a received snapshot can be installed",
            ));
        };
        let state = Arc::clone(&self.state);
        // Dropping `received` deletes the previous state, so that must also happen on a blocking
        // thread.
        blocking(move || {
            let mut progress = state.progress.lock();
            state.machine.install(received.incoming(), marker)?;
            state.set_last_applied(applied.log_id, None);
            *progress = Progress {
                applied,
                ..Progress::default()
            };
            state.needs_snapshot.store(false, Ordering::Release);
            Ok(())
        })
        .await?
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        // This task applies nothing until it returns, so the stored state matches `meta`.
        let meta = self.state.write_off_thread().await?;
        if meta.last_log_id.is_none() {
            return Ok(None);
        }
        let snapshot = if self.serving.load(Ordering::Acquire) && !self.state.needs_snapshot() {
            let reader = ChunkReader::open(Arc::clone(&self.state.store)).await;
            SnapshotData::Reading(reader.holding(self.state.log_hold.acquire()))
        } else {
            SnapshotData::MetaOnly
        };
        Ok(Some(openraft::Snapshot { meta, snapshot }))
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::storage::{Mode, Storage};

    /// A machine without state, for blank entries.
    struct Stateless;

    impl Machine for Stateless {
        fn apply(&self, _: u64, _: &Payload) {}
        fn unwritten(&self) -> Unwritten {
            Unwritten {
                records: 0,
                passed: 0,
            }
        }
        fn publish(&self) -> io::Result<()> {
            Ok(())
        }
        fn take_changes(&self) -> io::Result<Changes> {
            Ok(Changes::default())
        }
        fn written(&self) {}
        fn install(&self, _: &mut dyn Incoming, _: Vec<u8>) -> io::Result<()> {
            Ok(())
        }
    }

    async fn stateless() -> Arc<AppliedState> {
        let storage = Storage::open(std::path::Path::new(""), Mode::InMemory, "a", 1, 0).unwrap();
        let machine = StateMachine::new(
            Arc::new(Stateless),
            storage.state(0).unwrap(),
            RaftLog::new(storage.log(0).unwrap()),
            Arc::default(),
        );
        machine.await.unwrap().applied()
    }

    fn apply_blank(state: &AppliedState, term: u64, node: NodeId, index: u64) {
        let entry = Entry::new_blank(LogId::new(
            LeaderIdOf::<TypeConfig>::new(term, node).to_committed(),
            index,
        ));
        state.apply(&mut state.progress.lock(), &entry, &mut Work::default());
    }

    #[test]
    fn the_marker_of_a_dropped_copy_has_one_more_byte() {
        let [whole, dropped] =
            [false, true].map(|is_dropped| AppliedMarker::default().encode(is_dropped).unwrap());
        assert_eq!(dropped, [whole.as_slice(), &[1]].concat());
        assert!(
            AppliedMarker::decode(&dropped).unwrap().1 && !AppliedMarker::decode(&whole).unwrap().1
        );
        assert!(
            decode::<AppliedMarker>(&dropped).is_err(),
            "an older release would take it for a whole state"
        );
    }

    #[tokio::test]
    async fn only_an_unused_copy_that_ends_before_a_committed_entry_is_dropped() {
        let state = stateless().await;
        let committed =
            |index| LogId::new(LeaderIdOf::<TypeConfig>::new(1, 1).to_committed(), index);
        apply_blank(&state, 1, 1, 5);
        assert!(!state.drop_copy(committed(5), || true).unwrap() && !state.needs_snapshot());
        assert!(!state.drop_copy(committed(6), || false).unwrap() && !state.needs_snapshot());
        assert!(
            state
                .drop_copy(committed(7), || state.needs_snapshot())
                .unwrap()
        );
        // An entry that was committed before the drop does not make the copy whole, even after a
        // restart.
        apply_blank(&state, 1, 1, 6);
        state.write().unwrap();
        let restarted = StateMachine::new(
            Arc::new(Stateless),
            state.store(),
            RaftLog::new(Arc::clone(&state.log)),
            Arc::default(),
        );
        assert!(restarted.await.unwrap().applied().needs_snapshot());
    }

    #[test]
    fn periodic_writes_are_skipped_only_while_messages_pass_and_not_for_ever() {
        let skipped = |commands_per_period: &dyn Fn(usize) -> usize, passed| {
            let mut progress = Progress::default();
            let skips = |period: &usize| {
                progress.commands += commands_per_period(*period);
                progress.skips_write(Unwritten {
                    records: 100,
                    passed,
                })
            };
            (0..100).take_while(skips).count()
        };
        assert_eq!(skipped(&|_| 5_000, 2_500), SKIPPED_WRITES_MAX);
        assert_eq!(skipped(&|_| 5_000, 0), 0, "queues fill");
        assert_eq!(
            skipped(&|period| if period < 3 { 5_000 } else { 0 }, 2_500),
            3,
            "the traffic ends"
        );
    }

    #[tokio::test]
    async fn the_applied_position_is_read_while_another_thread_holds_the_state() {
        let state = stateless().await;
        apply_blank(&state, 1, 1, 5);
        let _paused = state.pause(Duration::ZERO).unwrap();
        let reader = Arc::clone(&state);
        let (sender, position) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(reader.last_applied().map(|id| id.index())));
        assert_eq!(position.recv_timeout(Duration::from_secs(60)), Ok(Some(5)));
    }
}
