//! A shard on this node: its state machine, the events it produces, and its submitter.

pub(crate) mod channel_watch;
pub(crate) mod clock;
pub(crate) mod disk;
pub(crate) mod install_turns;
mod log_copies;
pub(crate) mod meta;
mod retained_totals;
mod state_lock;
pub(crate) mod submit;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLockWriteGuard};
use tokio::sync::watch;

use crate::env::clock::monotonic_ms;
use crate::hooks::Hooks;
use crate::raft::Payload;
use crate::raft::state_machine::Machine;
use crate::replica::broadcast::PART_TARGETS;
use crate::replica::event::{Applied, Event};
use crate::replica::footprint::Footprint;
use crate::replica::{
    Batch, Command, ConnectionRef, Incarnation, NodeId, Position, Proposal, ShardId, State,
    Unwritten,
};
use crate::replica::{since, time};
use crate::storage::StorageError;
use crate::storage::state::{Changes, Incoming, NewRecord};
use crate::telemetry::Metrics;
use crate::telemetry::rate_limited::RateLimited;
use crate::visibility::Visibility;
use crate::warn_limited;

use crate::raft::state_machine::UNWRITTEN_RECORDS_MAX;
use crate::transport::Transport;
use channel_watch::ChannelWatchers;
use clock::ShardClock;
use disk::Disk;
use log_copies::AppliedEntries;
use meta::Meta;
use retained_totals::RetainedTotals;
use state_lock::StateLock;
use submit::Submitter;

/// Limits warnings about queues that are nearly full.
static NEARLY_FULL: RateLimited = RateLimited::new(Duration::from_secs(10));

/// This many new queue entries count as one record towards a write, up to the usual limit of
/// records. A write packs those of one queue into one record, so with many queues, frequent writes
/// leave more records to write, read and delete.
const ENTRIES_PER_RECORD: usize = 8;
/// After this many connects and disconnects, passing messages do not postpone a write. The records
/// of a storm do not go away, and a write of all of them would stop the shard for long.
const CONNECTION_CHANGES_MAX: usize = 256;
const RECENT_MESSAGE_MS: u64 = 5_000;
/// Client reads pause while an outbox holds this many times the shard's resident bytes, and at
/// least `OUTBOX_BYTES_MIN`.
const OUTBOX_PER_RESIDENT: usize = 4;
const OUTBOX_BYTES_MIN: usize = 8 * 1024 * 1024;

/// One shard's replica.
pub struct Shard {
    pub id: ShardId,
    node: NodeId,
    pub state: StateLock<State>,
    pub submitter: Arc<Submitter>,
    pub clock: Arc<ShardClock>,
    pub channel_watchers: Arc<ChannelWatchers>,
    /// Results that are applied but not yet published.
    unpublished: Mutex<Unpublished>,
    leads: AtomicBool,
    /// Copies of the state's byte counts, which are read without its lock.
    stored_bytes: AtomicU64,
    outbox_bytes: AtomicUsize,
    footprint: Mutex<Footprint>,
    retained: RetainedTotals,
    /// The position in each shard's outbox. It is current only while somebody waits for one.
    taken: watch::Sender<Vec<Position>>,
    /// See [`Self::last_connect_index`]. 0 stands for `None`.
    connect_index: AtomicU64,
    /// When a published message was last applied for a queue, in monotonic ms. 0 means never.
    message_ms: AtomicU64,
    /// The connects and disconnects since the last write.
    connection_changes: AtomicUsize,
    hooks: Arc<dyn Hooks>,
    visibility: Arc<Visibility>,
    disk: Disk,
    /// See `State::take_lost_at_load`.
    pub(crate) lost_at_load: Vec<String>,
}

/// The unpublished results of applied entries.
#[derive(Default)]
struct Unpublished {
    applied: Applied,
    /// The index of the last such entry.
    index: u64,
    /// Peers that wait for this node to apply these entries before they acknowledge them to
    /// clients.
    origins: Vec<NodeId>,
    /// The last such entry with a connect of this node, unless a later one restores.
    connect_index: Option<u64>,
}

impl Unpublished {
    fn add_origins(&mut self, proposal: &Proposal, own: NodeId) {
        for batch in &proposal.batches {
            // A SUBSCRIBE that changes nothing waits for its connect.
            let is_awaited = |command: &Command| {
                command.is_acknowledged_as_effective() || command.connecting().is_some()
            };
            let waits = || batch.commands.iter().any(is_awaited);
            if batch.node != own && !self.origins.contains(&batch.node) && waits() {
                self.origins.push(batch.node);
            }
        }
    }
}

impl Shard {
    /// Loads the stored state and calls `Hooks::shard_loaded`.
    pub(crate) fn load(
        id: ShardId,
        node: NodeId,
        incarnation: Incarnation,
        disk: Disk,
        hooks: Arc<dyn Hooks>,
        visibility: Arc<Visibility>,
    ) -> Result<Arc<Self>, StorageError> {
        let mut state = disk.load(id)?;
        let lost = state.take_lost_at_load();
        for topic in &lost {
            tracing::error!(
                shard = id.0,
                topic,
                "a retained or unrouted message is damaged and has no good copy; it is given up"
            );
        }
        hooks.shard_loaded(id, &state);
        let clock = Arc::new(ShardClock::resume(
            state.last_at_ms(),
            state.clock_skew_ms(node),
        ));
        Ok(Arc::new(Self {
            id,
            node,
            stored_bytes: state.stored_bytes().into(),
            outbox_bytes: state.outbox_bytes().into(),
            footprint: Mutex::new(state.footprint()),
            retained: RetainedTotals::of(&state),
            taken: watch::Sender::new(vec![Position::default(); visibility.applied.len()]),
            connect_index: AtomicU64::new(0),
            message_ms: AtomicU64::new(0),
            connection_changes: AtomicUsize::new(0),
            state: StateLock::new(state),
            submitter: Arc::new(Submitter::new(id, node, incarnation).with_shards(disk.shards)),
            clock,
            channel_watchers: Arc::default(),
            unpublished: Mutex::default(),
            leads: AtomicBool::new(false),
            hooks,
            visibility,
            disk,
            lost_at_load: lost,
        }))
    }

    /// Lets writes use the record formats that the cluster version allows.
    ///
    /// A node that was away or lost its disk can apply a shard's entries before `meta` has caught
    /// up. It takes the version from its peers until then, or it would write sessions in a format
    /// without their presence versions.
    pub(crate) fn follow_cluster_version(
        &self,
        meta: &Arc<Meta>,
        transport: Option<Arc<Transport>>,
    ) {
        let meta = Arc::clone(meta);
        let version = move || {
            meta.cluster_version().max(
                transport
                    .as_ref()
                    .map_or(0, |peers| peers.peers_cluster_version()),
            )
        };
        self.disk.cluster_version.get_or_init(|| Box::new(version));
    }

    /// Reads the state, with message times on this node's wall clock. Returns `None` after a failed
    /// disk read left it incomplete, in which case the node is about to stop.
    pub fn read<R>(&self, f: impl FnOnce(&State) -> R) -> Option<R> {
        let state = self.state.read();
        state.set_local_skew_ms(self.clock.skew_ms());
        state.failure().is_none().then(|| f(&state))
    }

    /// Loads a second copy of the stored state. The replica must stay paused while it is used.
    pub(crate) fn load_stored(&self) -> Result<State, StorageError> {
        self.disk.load(self.id)
    }

    /// The number of damaged records that are known and not repaired.
    pub(crate) fn damaged_count(&self) -> usize {
        self.disk.store.damaged_count() + self.state.read().incomplete_events().len()
    }

    /// Converts a command's messages from this node's wall clock to the shard's time.
    pub(crate) fn in_shard_time(&self, mut command: Command) -> Command {
        command.shift_messages(|| self.clock.skew_ms());
        command
    }

    /// Whether a message that was published on any node has been queued within the last 5 s.
    pub(crate) fn has_recent_message(&self) -> bool {
        let at_ms = self.message_ms.load(Ordering::Relaxed);
        at_ms > 0 && monotonic_ms() < at_ms + RECENT_MESSAGE_MS
    }

    /// See `State::stored_bytes`.
    pub fn stored_bytes(&self) -> u64 {
        self.stored_bytes.load(Ordering::Relaxed)
    }

    /// See `State::footprint`.
    pub fn footprint(&self) -> Footprint {
        *self.footprint.lock()
    }

    /// See `State::outbox_bytes`.
    pub(crate) fn outbox_bytes(&self) -> usize {
        self.outbox_bytes.load(Ordering::Relaxed)
    }

    /// The number and bytes of the retained messages, without taking the state's lock. `None` while
    /// the outbox holds messages that will be retained.
    pub fn retained_totals(&self) -> Option<(usize, usize)> {
        self.retained.get()
    }

    /// The last entry with a connect of this node. Up to it, or by their own SUBSCRIBE, this node's
    /// clients got all their subscriptions. `None` if a restore, an operator or a snapshot may have
    /// added some since.
    pub(crate) fn last_connect_index(&self) -> Option<u64> {
        Some(self.connect_index.load(Ordering::Acquire)).filter(|index| *index > 0)
    }

    /// See `Cluster::consumed`.
    pub(crate) async fn consumed(&self, source: ShardId, position: Position) {
        let mut changes = self.taken.subscribe();
        while self.read(|state| state.taken(source) >= position) != Some(true) {
            let changed = changes.changed().await;
            debug_assert!(changed.is_ok(), "the shard holds the sender");
        }
    }

    fn wake_consumed(&self) {
        if self.taken.receiver_count() == 0 {
            return;
        }
        let state = self.state.read();
        self.taken.send_if_modified(|positions| {
            let sources = (0..).map(ShardId).zip(positions);
            sources.fold(false, |has_changed, (source, known)| {
                let taken = state.taken(source);
                (std::mem::replace(known, taken) != taken) | has_changed
            })
        });
    }

    pub(crate) fn outbox_bytes_max(&self) -> usize {
        self.disk
            .resident_bytes_max
            .saturating_mul(OUTBOX_PER_RESIDENT)
            .max(OUTBOX_BYTES_MIN)
    }

    /// Whether client reads must pause until the outbox is trimmed.
    pub fn is_outbox_full(&self) -> bool {
        self.outbox_bytes() >= self.outbox_bytes_max()
    }

    fn state_to_write(&self) -> io::Result<RwLockWriteGuard<'_, State>> {
        let version = self
            .disk
            .cluster_version
            .get()
            .map_or(0, |version| version());
        let mut state = self.state.write();
        self.disk.check_intact(&state)?;
        if version >= since::INLINE_SESSIONS {
            state.allow_inline_sessions();
        }
        Ok(state)
    }

    fn copy_byte_counts(&self, state: &State) {
        self.stored_bytes
            .store(state.stored_bytes(), Ordering::Relaxed);
        self.outbox_bytes
            .store(state.outbox_bytes(), Ordering::Relaxed);
        *self.footprint.lock() = state.footprint();
        self.retained.copy(state);
        self.submitter.set_version(state.configured().0);
    }

    /// Sets this shard's gauges and reports failed commands.
    pub fn sample(&self, metrics: &Metrics) {
        metrics
            .vitals
            .set_shard_clock_skew(self.id.0, self.clock.skew_ms());
        let fetched_bytes = self.state.read().fetched_bytes();
        metrics.vitals.set_shard_bytes(
            self.id.0,
            self.stored_bytes(),
            self.outbox_bytes() as u64,
            fetched_bytes as u64,
        );
        let (backlogs, _) = self.state.read().backlog_counts();
        metrics
            .vitals
            .set_shard_backlogs(self.id.0, backlogs as u64);
        self.submitter.failures.report(metrics);
        self.visibility.failures.report(metrics);
    }

    pub(crate) fn set_leads(&self, leads: bool) {
        self.leads.store(leads, Ordering::Release);
        self.hooks.leadership(self.id, leads);
    }

    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }
}

/// `Retain` is left out, because the birth messages of a connect storm belong to that storm.
fn is_message(command: &Command) -> bool {
    match command {
        Command::Whole { command, .. } | Command::Unheard(command) => is_message(command),
        command => matches!(command, Command::Enqueue { .. } | Command::Receive { .. }),
    }
}

/// Whether the work of a command follows the size of the state, and not its own.
fn is_unbounded(command: &Command) -> bool {
    match command {
        Command::Unheard(command) => is_unbounded(command),
        // With a guard, these are rare, and may remove a whole queue.
        Command::With { command, .. } => {
            is_unbounded(command)
                || matches!(
                    **command,
                    Command::Channel(_)
                        | Command::Purge { .. }
                        | Command::PurgeUnread { .. }
                        | Command::DiscardDamaged { .. }
                        | Command::DropExcess { .. }
                        | Command::RemoveAbandoned { .. }
                )
        }
        command => matches!(
            command,
            Command::NodeDown { .. }
                | Command::RemoveGroup { .. }
                | Command::RemoveSession { .. }
                | Command::DeleteRemoved { .. }
                | Command::TrimBacklog { .. }
                | Command::Whole { .. }
                | Command::Declare(_)
                | Command::SetLimits(_)
                | Command::Restore(_)
        ),
    }
}

impl Machine for Shard {
    fn may_block(&self, payload: &Payload) -> bool {
        let Payload::Shard(proposal) = payload else {
            return false;
        };
        let is_slow = |it: &Command| is_unbounded(it) || it.target_count() >= PART_TARGETS / 4;
        let has_slow = |batch: &Batch| batch.commands.iter().any(is_slow);
        self.disk.was_read.swap(false, Ordering::Relaxed) || proposal.batches.iter().any(has_slow)
    }

    fn apply(&self, index: u64, payload: &Payload) {
        let Payload::Shard(proposal) = payload else {
            tracing::error!(
                index,
                shard = self.id.0,
                "ignoring a log entry meant for another kind of group"
            );
            return;
        };
        let restores = proposal
            .batches
            .iter()
            .flat_map(|batch| batch.commands.iter())
            .any(is_restore);
        if restores {
            self.connect_index.store(0, Ordering::Release);
        }
        let has_message = |batch: &Batch| batch.commands.iter().any(is_message);
        if proposal.batches.iter().any(has_message) {
            self.message_ms.store(monotonic_ms(), Ordering::Relaxed);
        }
        let presence_bytes = self.hooks.presence_bytes();
        let mut applied = {
            let mut state = self.state.write();
            state.keep_presence(presence_bytes);
            state.apply(index, proposal)
        };
        if self.disk.store.refers_to_log() {
            self.disk.applied.lock().push(index, proposal);
        }
        let is_change =
            |event: &&Event| matches!(event, Event::Connected { .. } | Event::Disconnected { .. });
        let changes = applied.events.iter().filter(is_change).count();
        self.connection_changes
            .fetch_add(changes, Ordering::Relaxed);
        self.clock.follow(proposal.at_ms);
        time::shift_events(&mut applied.events, self.clock.skew_ms().saturating_neg());
        let mut unpublished = self.unpublished.lock();
        append(&mut unpublished.applied.answers, applied.answers);
        append(&mut unpublished.applied.events, applied.events);
        unpublished.index = index;
        unpublished.add_origins(proposal, self.node);
        let connects = |batch: &Batch| {
            batch.node == self.node
                && batch
                    .commands
                    .iter()
                    .any(|command| command.connecting().is_some())
        };
        if proposal.batches.iter().any(connects) {
            unpublished.connect_index = Some(index);
        } else if restores {
            unpublished.connect_index = None;
        }
    }

    fn take_changes(&self) -> io::Result<Changes> {
        Ok(self.state_to_write()?.take_changes())
    }

    fn take_changes_and_new(&self) -> io::Result<(Changes, Vec<NewRecord>)> {
        if !self.disk.store.refers_to_log() {
            return Ok((self.take_changes()?, Vec::new()));
        }
        let (changes, new) = self.state_to_write()?.take_changes_and_new();
        Ok((changes, self.disk.applied.lock().locate(new)))
    }

    fn written(&self) {
        self.connection_changes.store(0, Ordering::Relaxed);
        let mut state = self.state.write();
        state.written();
        self.copy_byte_counts(&state);
    }

    fn unwritten(&self) -> Unwritten {
        let state = self.state.read();
        let all = state.unwritten();
        let entries = state
            .unwritten_entries()
            .min(ENTRIES_PER_RECORD * UNWRITTEN_RECORDS_MAX);
        let is_storm = self.connection_changes.load(Ordering::Relaxed) >= CONNECTION_CHANGES_MAX;
        Unwritten {
            records: all.records - entries + entries / ENTRIES_PER_RECORD,
            passed: if is_storm { 0 } else { all.passed },
        }
    }

    fn limit_factor(&self) -> usize {
        crate::replica::ids::limit_factor(self.disk.shards).into()
    }

    fn publish(&self) -> io::Result<()> {
        let (filling, channels, access) = {
            let mut state = self.state.write();
            self.disk.check_intact(&state)?;
            self.copy_byte_counts(&state);
            (
                state.take_nearly_full(),
                state.take_changed_channels(),
                state.take_access_changes(),
            )
        };
        self.channel_watchers.wake(&channels);
        if let Some(changes) = access {
            self.hooks.access_changed(&changes);
        }
        // All nodes see this, but only the leader logs it.
        if let Some(owner) = filling.filter(|_| self.leads()) {
            warn_limited!(NEARLY_FULL, %owner, "a queue has reached 80 % of its limit; messages will be dropped or refused when it is full, unless its grace-period lasts");
        }
        let Unpublished {
            applied: Applied { answers, events },
            index,
            origins,
            connect_index,
        } = std::mem::take(&mut *self.unpublished.lock());
        if !events.is_empty() {
            self.hooks.applied(self.id, &events, self.leads());
            self.hooks.applied_through(index, &events);
        }
        self.visibility.applied_here(self.id, index, &origins);
        self.wake_consumed();
        if let Some(index) = connect_index {
            self.connect_index.store(index, Ordering::Release);
        }
        self.submitter.complete(answers, |node, incarnation| {
            self.state.read().applied_seq(node, incarnation)
        });
        Ok(())
    }

    fn install(&self, incoming: &mut dyn Incoming, applied: Vec<u8>) -> io::Result<()> {
        let turn = self.disk.install_turns.wait();
        let records = self.disk.records(Some(incoming.reads()));
        let mut state = self.disk.new_state(self.id, Arc::clone(&records));
        let load = &mut |key: &[u8], value: &[u8]| {
            state
                .load(key, value)
                .map_err(|error| StorageError::Engine(error.to_string()))
        };
        incoming.load(load).map_err(io::Error::other)?;
        state.finish_load();
        self.disk.check_intact(&state)?;
        incoming.flush().map_err(io::Error::other)?;
        *self.disk.applied.lock() = AppliedEntries::default();
        self.connect_index.store(0, Ordering::Release);
        self.unpublished.lock().connect_index = None;
        let mut present = self.state.write();
        // Done under the lock, so that a reader of the state always finds that state's records in
        // the store.
        incoming.make_current(applied).map_err(io::Error::other)?;
        records.installed.store(true, Ordering::Release);
        state.count_retained_change_after(&present);
        let previous = std::mem::replace(&mut *present, state);
        // Readers may continue now. Only this task writes.
        let present = RwLockWriteGuard::downgrade(present);
        self.clock.follow(present.last_at_ms());
        present.set_local_skew_ms(self.clock.skew_ms());
        self.hooks.shard_loaded(self.id, &present);
        self.hooks.shard_replaced(self.id, &previous, &present);
        drop(present);
        let freed_bytes = previous.footprint().total();
        // Freeing every session takes long, so it must not happen under the lock.
        drop(previous);
        self.channel_watchers.wake_all();
        self.publish()?;
        turn.end(freed_bytes);
        Ok(())
    }
}

/// Most entries are published alone, so their results need no copy.
fn append<T>(all: &mut Vec<T>, mut new: Vec<T>) {
    if all.is_empty() {
        *all = new;
    } else {
        all.append(&mut new);
    }
}

/// Whether the command may add subscriptions that no client has asked for.
fn is_restore(command: &Command) -> bool {
    match command {
        Command::Whole { command, .. }
        | Command::With { command, .. }
        | Command::Unheard(command) => is_restore(command),
        command => matches!(
            command,
            Command::Restore(_)
                | Command::Subscribe {
                    connection: ConnectionRef::OPERATOR,
                    ..
                }
        ),
    }
}

#[cfg(test)]
#[path = "shard_test.rs"]
mod tests;
