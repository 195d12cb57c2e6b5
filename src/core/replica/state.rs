//! The state of one shard, and read access to it. `apply` and the modules it calls make all
//! changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::changes::NewEntries;
use super::channel::ChannelTable;
use super::dirty::DirtyRecords;
use super::event::{OutboxEvent, Position};
use super::expiry::DueTimes;
use super::ids::{Incarnation, NodeId, ShardId};
use super::limits::StoredLimits;
use super::on_disk::{DiskReader, ReadAhead, ReadError};
use super::outbox::OutboxBytes;
use super::payload_store::PayloadStore;
use super::record_key::QueueOwner;
use super::retained::RetainedTree;
use super::retained_cursor::RetainedCursor;
use super::session::{Group, Session};
use super::sessions::Sessions;
use super::time::{shift, shifted_event};
use crate::mqtt::{GroupId, Message};

pub use super::record::{Record, RecordError};

/// One shard's replicated state.
#[derive(Debug)]
pub struct State {
    pub(super) shard: ShardId,
    pub(super) head: Head,
    pub(super) sessions: Sessions,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// Shared subscriptions that keep a queue even without members, and the nodes that declare
    /// them.
    pub(super) declared: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// Entries of sessions' queues that came from shared subscriptions and were not received yet,
    /// by client and `seq`.
    pub(super) assigned: BTreeMap<ByteString, BTreeMap<u64, GroupId>>,
    /// Subscriptions with retained messages left to queue, by client and Topic Filter.
    pub(super) retained_cursors: BTreeMap<ByteString, BTreeMap<ByteString, RetainedCursor>>,
    /// The byte limits of the sessions that are durable consumers.
    pub(super) consumers: BTreeMap<ByteString, u64>,
    /// The checkpoints of connectors, by name.
    pub(super) checkpoints: BTreeMap<ByteString, super::consumer::Checkpoint>,
    pub(super) channels: ChannelTable,
    pub(super) retained: RetainedTree,
    pub(super) outbox: VecDeque<(Position, Arc<OutboxEvent>)>,
    /// Payloads that are stored apart from the messages above.
    pub(super) payloads: PayloadStore,
    pub(super) limits: Option<StoredLimits>,
    /// The shard's time minus the wall clock, for the nodes where they differ.
    pub(super) clock_skews: BTreeMap<NodeId, i64>,

    // Derived from the above; rebuilt by `finish_load`.
    pub(super) connected: BTreeMap<(NodeId, Incarnation), usize>,
    /// Messages in `outbox` that their topics' shards will retain.
    pub(super) to_retain: VecDeque<(Position, Arc<Message>)>,
    pub(super) outbox_bytes: OutboxBytes,
    pub(super) due: DueTimes,
    pub(super) queued_count: usize,
    pub(super) subscription_count: usize,

    /// Records that the next `take_changes` returns.
    pub(super) dirty: DirtyRecords,

    /// The disk; `None`: everything is in memory.
    pub(super) disk: Option<DiskReader>,
    /// Queue entries among the changes that `take_changes` last returned.
    pub(super) just_written: Vec<NewEntries>,
    /// `take_changes` was called, and `written` not yet.
    pub(super) is_writing: bool,
    /// Sessions whose connections ended since the last `written`.
    pub(super) disconnected: Vec<ByteString>,
    /// A backup was restored since the last `take_changes`.
    pub(super) has_restored: bool,
    pub(super) read_ahead: ReadAhead,
    /// The queue that last became nearly full.
    pub(super) nearly_full: Option<QueueOwner>,
    pub(super) failure: OnceLock<ReadError>,
    /// The shard's time minus this node's wall clock. Only reads use it, never `apply`.
    pub(super) local_skew_ms: AtomicI64,
}

/// The shard-wide part of the state. It is small, and changes with every log entry.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Head {
    /// The shard's time at the last entry, in ms. It never decreases.
    pub last_at_ms: u64,
    pub nodes: BTreeMap<NodeId, NodeProgress>,
    /// How far this shard has consumed each outbox.
    pub taken: BTreeMap<ShardId, Position>,
    /// The last event put into the outbox, and the last trimmed.
    pub outbox_last: Position,
    pub outbox_trimmed: Position,
}

/// The progress of a node that submits commands.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct NodeProgress {
    /// The newest incarnation that submitted something, and its last applied `seq`.
    pub incarnation: Incarnation,
    pub last_seq: u64,
    /// This incarnation and all older ones are dead.
    pub dead_through: Option<Incarnation>,
}

impl NodeProgress {
    pub(super) fn is_dead(&self, incarnation: Incarnation) -> bool {
        self.dead_through.is_some_and(|dead| incarnation <= dead)
    }
}

impl State {
    /// Creates a state that is held entirely in memory. See also `with_disk`.
    pub fn new(shard: ShardId) -> Self {
        Self {
            shard,
            head: Head::default(),
            sessions: Sessions::default(),
            groups: BTreeMap::new(),
            declared: BTreeMap::new(),
            assigned: BTreeMap::new(),
            retained_cursors: BTreeMap::new(),
            consumers: BTreeMap::new(),
            checkpoints: BTreeMap::new(),
            channels: ChannelTable::default(),
            retained: RetainedTree::default(),
            outbox: VecDeque::new(),
            payloads: PayloadStore::default(),
            limits: None,
            clock_skews: BTreeMap::new(),
            connected: BTreeMap::new(),
            to_retain: VecDeque::new(),
            outbox_bytes: OutboxBytes::default(),
            due: DueTimes::default(),
            queued_count: 0,
            subscription_count: 0,
            dirty: DirtyRecords::default(),
            disk: None,
            just_written: Vec::new(),
            is_writing: false,
            disconnected: Vec::new(),
            has_restored: false,
            read_ahead: ReadAhead::default(),
            nearly_full: None,
            failure: OnceLock::new(),
            local_skew_ms: AtomicI64::new(0),
        }
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The session of a client.
    pub fn session(&self, client: &str) -> Option<&Session> {
        self.sessions.get(client)
    }

    /// All sessions in client id order. This sorts them, so avoid it on hot paths.
    pub fn sessions(&self) -> Box<dyn Iterator<Item = &Session> + '_> {
        Box::new(self.sessions.in_order().into_iter())
    }

    /// The sessions whose client ids follow `after`, in order. The first call builds an index, and
    /// later ones cost one search.
    pub fn sessions_after<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a Session> + use<'a> {
        self.sessions.after(after)
    }

    /// All sessions in arbitrary order, for counting.
    pub fn sessions_to_count(&self) -> impl Iterator<Item = &Session> {
        self.sessions.unordered()
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// Sessions that have a connection.
    pub fn connected_count(&self) -> usize {
        self.connected.values().sum()
    }

    pub fn group(&self, group: &GroupId) -> Option<&Group> {
        self.groups.get(group)
    }

    pub fn groups(&self) -> Box<dyn Iterator<Item = (&GroupId, &Group)> + '_> {
        Box::new(self.groups.iter())
    }

    /// Shared subscriptions that are declared, with the nodes that declare them.
    pub fn declared(&self) -> impl Iterator<Item = (&GroupId, &BTreeSet<NodeId>)> {
        self.declared.iter()
    }

    pub fn is_declared(&self, group: &GroupId) -> bool {
        self.declared.contains_key(group)
    }

    /// How many more messages a session's queue accepts. `None` if there is no such queue, or if it
    /// discards its oldest entry when full.
    pub fn free_capacity(&self, client: &str) -> Option<usize> {
        self.sessions.get(client).and_then(|session| session.queue.free_capacity(&session.queue_head))
    }

    /// Like `free_capacity`, for a shared subscription.
    pub fn group_free_capacity(&self, group: &GroupId) -> Option<usize> {
        self.groups.get(group).and_then(|kept| kept.queue.free_capacity(&kept.queue_head))
    }

    /// Number of entries up to `seq` that are still in a session's queue. If all were sent, these
    /// are the unacknowledged ones.
    pub fn handed_out(&self, client: &str, seq: u64) -> usize {
        self.sessions.get(client).map_or(0, |session| session.queue.entries.partition_point(|entry| entry.seq() <= seq))
    }

    /// Retained messages of this shard whose topic matches `filter`, none expired at `now_ms`.
    pub fn retained_matching(&self, filter: &str, now_ms: u64) -> Vec<Arc<Message>> {
        let now_ms = shift(now_ms, self.local_skew_ms());
        let live = self.retained.matching(filter).filter(|message| !message.is_expired(now_ms));
        live.map(|message| self.in_local_time(message)).collect()
    }

    /// Bytes of the message retained for a topic, as `Message::size_bytes` counts them.
    pub fn retained_size(&self, topic: &str) -> Option<usize> {
        self.retained.get(topic).map(|message| message.size_bytes())
    }

    pub fn retained_count(&self) -> usize {
        self.retained.len()
    }

    /// Bytes of all retained messages, as `Message::size_bytes` counts them.
    pub fn retained_bytes(&self) -> usize {
        self.retained.bytes()
    }

    /// Queued messages of all sessions and groups.
    pub fn queued_count(&self) -> usize {
        self.queued_count
    }

    /// The owner of the queue that most recently became nearly full since the last call: a client
    /// id or `$share/<name>/<filter>`.
    pub fn take_nearly_full(&mut self) -> Option<ByteString> {
        self.nearly_full.take().map(|owner| match owner {
            QueueOwner::Session(client) => client,
            QueueOwner::Group(group) => group.full(),
        })
    }

    pub fn subscription_count(&self) -> usize {
        self.subscription_count
    }

    /// Up to `max` outbox events after `after`, in order.
    pub fn outbox_after(&self, after: Position, max: usize) -> Vec<(Position, Arc<OutboxEvent>)> {
        let start = self.outbox.partition_point(|(position, _)| *position <= after);
        let by_ms = self.to_local_ms();
        self.outbox.range(start..).take(max).map(|(position, event)| (*position, shifted_event(event, by_ms))).collect()
    }

    /// How many events there are in the outbox after `after`.
    pub fn outbox_len_after(&self, after: Position) -> usize {
        self.outbox.len() - self.outbox.partition_point(|(position, _)| *position <= after)
    }

    /// Messages with RETAIN in the outbox after `after`, in order: those their topics' shards will
    /// retain.
    pub fn to_retain_after(&self, after: Position) -> Vec<(Position, Arc<Message>)> {
        let start = self.to_retain.partition_point(|(position, _)| *position <= after);
        self.to_retain.range(start..).map(|(position, message)| (*position, self.in_local_time(message))).collect()
    }

    /// Number of messages with RETAIN in the outbox.
    pub fn to_retain_count(&self) -> usize {
        self.to_retain.len()
    }

    /// How far this shard has consumed the outbox of `source`, which may be this shard.
    pub fn taken(&self, source: ShardId) -> Position {
        self.head.taken.get(&source).copied().unwrap_or_default()
    }

    /// The position of the last outbox event, and of the last trimmed one.
    pub fn outbox_bounds(&self) -> (Position, Position) {
        (self.head.outbox_last, self.head.outbox_trimmed)
    }

    /// When `Command::Expire` has something to do next, in shard time.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.due.next_ms()
    }

    /// The shard's time at the last entry, in ms; 0 before the first.
    pub fn last_at_ms(&self) -> u64 {
        self.head.last_at_ms
    }

    /// Highest applied `seq` of a node's incarnation; 0 where none is known.
    pub fn applied_seq(&self, node: NodeId, incarnation: Incarnation) -> u64 {
        match self.head.nodes.get(&node) {
            Some(progress) if progress.incarnation == incarnation => progress.last_seq,
            Some(_) | None => 0,
        }
    }

    /// The newest known incarnation of a node, alive or dead; 0 if none is known.
    pub fn newest_incarnation(&self, node: NodeId) -> Incarnation {
        let progress = self.head.nodes.get(&node);
        progress.map_or(0, |progress| progress.incarnation.max(progress.dead_through.unwrap_or(0)))
    }

    /// Client connection counts in this shard, with one pair per node incarnation.
    pub fn connections_by_node(&self) -> Vec<(NodeId, u64)> {
        let live: Vec<_> = self.internal_sessions().filter_map(|session| session.connection).collect();
        let own = |of: &(NodeId, Incarnation)| live.iter().filter(|live| (live.node, live.incarnation) == *of).count();
        self.connected.iter().map(|(of, count)| (of.0, (count - own(of)) as u64)).collect()
    }

    /// The node incarnations with connections or channel leases in this shard, used to find those
    /// of dead nodes.
    pub fn incarnations(&self) -> Vec<(NodeId, Incarnation)> {
        let holders = self.channels.holders().filter(|holder| !self.connected.contains_key(holder));
        self.connected.keys().copied().chain(holders).collect()
    }
}
