//! The state of one shard: its parts, read access to them, and their records. Commands change it
//! only through `apply`.

mod assigned;
mod backlogs;
mod channels;
mod copies;
mod digest;
mod disk;
pub(super) mod excess;
mod footprint;
mod identity;
mod load;
pub(super) mod lost;
pub(super) mod presence;
mod queues;
pub(super) mod received;
mod records;

pub(super) mod repair;
mod retained;
pub(super) mod search;
mod sharing;
mod write;

#[cfg(test)]
mod changes_test;
#[cfg(test)]
mod footprint_test;
#[cfg(test)]
mod layout_test;
#[cfg(test)]
mod on_disk_test;
#[cfg(test)]
mod record_test;
#[cfg(test)]
mod repair_test;
#[cfg(test)]
mod sharing_test;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::{GroupId, Message};
use crate::replica::access::{AccessChanges, AccessTable};
use crate::replica::channel::{ChannelTable, ChannelUpdate};
use crate::replica::command::Command;
use crate::replica::due::DueTimes;
use crate::replica::format::EventReader;
use crate::replica::ids::{Incarnation, NodeId, PartKey, ShardId, limit_factor};
use crate::replica::message::{shift, shifted};
use crate::replica::outbox::{Outbox, OutboxEvent};
use crate::replica::payloads::{DiskReader, PayloadStore};
use crate::replica::presence::PresenceLog;
use crate::replica::queues::{Cursor, Excesses, Group, Groups, NewEntries, Queue, Queues, Waits};
use crate::replica::records::{DirtyRecords, Position, QueueOwner, ReadError};
use crate::replica::retained::RetainedStore;
use crate::replica::retained::cursor::{RetainedCursor, RetainedRange};
use crate::replica::rules::Rules;
use crate::replica::sessions::{
    Checkpoint, ConsumerState, Declaration, SessionFormat, Sessions, StoredSession, client_id,
    keep_expired_change, live_client_id, name_of,
};
use crate::replica::since;
use crate::replica::time::shifted_event;

pub use crate::replica::records::{Record, RecordError};

/// One shard's replicated state.
#[derive(Debug)]
pub struct State {
    pub(super) shard: ShardId,
    /// The cluster's number of shards, or 0 if it is not known. It is fixed at bootstrap.
    shards: u16,
    pub(super) head: Head,
    pub(super) rules: Rules,
    pub(super) sessions: Sessions,
    pub(super) groups: Groups,
    pub(super) waits: Waits,
    pub(super) queues: Queues,
    pub(super) excesses: Excesses,
    pub(crate) channels: ChannelTable,
    pub(super) access: AccessTable,
    pub(super) retained: RetainedStore,
    pub(super) outbox: Outbox,
    /// See `partly_taken`.
    pub(super) partly_taken: BTreeMap<ShardId, (Position, PartKey)>,
    /// It is not part of `records` or the digest, because replicas keep different parts of it.
    pub(super) presence: PresenceLog,
    /// Payloads that are stored apart from the messages above.
    pub(super) payloads: PayloadStore,
    /// The shard's time minus the wall clock, for the nodes where they differ.
    pub(super) clock_skews: BTreeMap<NodeId, i64>,

    /// Derived from the above; rebuilt by `finish_load`.
    pub(super) due: DueTimes,
    /// Records that the next `take_changes` returns.
    pub(super) dirty: DirtyRecords,

    /// The format in which sessions are written. Like the fields below, it is local to this
    /// replica.
    session_format: SessionFormat,
    /// The disk; `None`: everything is in memory.
    pub(super) disk: Option<DiskReader>,
    /// Queue entries among the changes that `take_changes` last returned.
    just_written: Vec<NewEntries>,
    /// `take_changes` was called, and `written` not yet.
    is_writing: bool,
    /// Sessions whose connections ended since the last `written`.
    pub(super) disconnected: Vec<ByteString>,
    /// A backup was restored since the last `take_changes`.
    pub(super) has_restored: bool,
    /// The queue whose entries are being loaded.
    loading: Option<QueueOwner>,
    loaded_cursors: Vec<(ByteString, Vec<Cursor>)>,
    /// Empty after `finish_load`.
    event_reader: EventReader,
    failure: OnceLock<ReadError>,
    /// See `take_lost_at_load`.
    lost_at_load: Vec<String>,
    /// The shard's time minus this node's wall clock. Only reads use it, never `apply`.
    local_skew_ms: AtomicI64,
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
            shards: 0,
            head: Head::default(),
            rules: Rules::default(),
            sessions: Sessions::default(),
            groups: Groups::default(),
            waits: Waits::default(),
            queues: Queues::default(),
            excesses: Excesses::default(),
            channels: ChannelTable::default(),
            access: AccessTable::default(),
            retained: RetainedStore::default(),
            outbox: Outbox::default(),
            partly_taken: BTreeMap::new(),
            presence: PresenceLog::default(),
            payloads: PayloadStore::default(),
            clock_skews: BTreeMap::new(),
            due: DueTimes::default(),
            dirty: DirtyRecords::default(),
            session_format: SessionFormat::default(),
            disk: None,
            just_written: Vec::new(),
            is_writing: false,
            disconnected: Vec::new(),
            has_restored: false,
            loading: None,
            loaded_cursors: Vec::new(),
            event_reader: EventReader::default(),
            failure: OnceLock::new(),
            lost_at_load: Vec::new(),
            local_skew_ms: AtomicI64::new(0),
        }
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Sets the cluster's number of shards. All replicas must get the same, because it changes
    /// limits of `apply`.
    #[must_use]
    pub fn with_shards(mut self, shards: u16) -> Self {
        self.shards = shards;
        self
    }

    /// The factor for the limits that this shard has for itself.
    pub(super) fn limit_factor(&self) -> usize {
        if self.rules.has(since::SINGLE_SHARD_LIMITS) {
            limit_factor(self.shards).into()
        } else {
            1
        }
    }

    pub(super) fn update_channels(&mut self) -> ChannelUpdate<'_> {
        let limit_factor = self.limit_factor();
        let rules = self.rules;
        let Self {
            channels,
            sessions,
            due,
            dirty,
            head,
            ..
        } = self;
        ChannelUpdate {
            channels,
            sessions,
            due,
            dirty,
            now_ms: head.last_at_ms,
            limit_factor,
            rules,
        }
    }

    /// The access table. It is empty except in `access::SHARD`.
    pub fn access(&self) -> &AccessTable {
        &self.access
    }

    /// The changes of the access table since the last call, if there are any.
    pub fn take_access_changes(&mut self) -> Option<AccessChanges> {
        self.access.take_changes()
    }

    /// The session of a client.
    pub fn stored_session(&self, client: &str) -> Option<&StoredSession> {
        self.sessions.get(client)
    }

    /// All sessions in client id order. This sorts them, so avoid it on hot paths.
    pub fn stored_sessions(&self) -> Box<dyn Iterator<Item = &StoredSession> + '_> {
        Box::new(self.sessions.table.in_order().into_iter())
    }

    /// The sessions whose client ids follow `after`, in order. The first call builds an index, and
    /// later ones cost one search.
    pub fn stored_sessions_after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a StoredSession> + use<'a> {
        self.sessions.table.after(after)
    }

    /// All sessions in arbitrary order, for counting.
    pub fn stored_sessions_to_count(&self) -> impl Iterator<Item = &StoredSession> {
        self.sessions.table.unordered()
    }

    pub fn session_count(&self) -> usize {
        self.sessions.table.len()
    }

    /// Sessions that have a connection.
    pub fn connected_count(&self) -> usize {
        self.sessions.connected().values().sum()
    }

    pub fn consumer(&self, name: &str) -> Option<ConsumerState> {
        let client = client_id(name);
        let session = self.sessions.get(&client)?;
        let bytes_max = *self.sessions.consumers.get(&client)?;
        let declaration = Declaration {
            filters: session
                .subscriptions
                .keys()
                .map(|filter| filter.filter.clone())
                .collect(),
            no_local: session
                .subscriptions
                .values()
                .any(|subscription| subscription.options.no_local),
            messages_max: session.queue_head.limit,
            bytes_max,
            discard_oldest: session.queue_head.discard_oldest,
        };
        Some(ConsumerState {
            epoch: session.facts.connected_at_ms,
            declaration,
            messages: session.queue.entries.len(),
            bytes: session.queue.bytes(),
            reserved_through: session.queue_head.sent_seq,
        })
    }

    /// The names of this shard's durable consumers.
    pub fn consumer_names(&self) -> impl Iterator<Item = &str> {
        self.sessions
            .consumers
            .keys()
            .filter_map(|client| name_of(client))
    }

    /// The sessions of this shard that belong to parts of the broker.
    pub fn stored_internal_sessions(&self) -> impl Iterator<Item = &StoredSession> {
        let live = self
            .head
            .nodes
            .keys()
            .filter_map(|node| self.sessions.get(&live_client_id(*node)));
        self.sessions
            .consumers
            .keys()
            .filter_map(|client| self.sessions.get(client))
            .chain(live)
    }

    /// A checkpoint that was never written has revision 0 and no text.
    pub fn checkpoint(&self, name: &str) -> Checkpoint {
        self.sessions
            .checkpoints
            .get(name)
            .cloned()
            .unwrap_or_default()
    }

    /// The command that changes whether a consumer keeps expired messages, or `None` if the setting
    /// is `keep` already. It may precede the declaration.
    pub fn keep_expired_command(&self, name: &str, keep: bool) -> Option<Command> {
        let client = client_id(name);
        keep_expired_change(&self.checkpoint(&client), keep)
            .map(|change| change.into_command(&client))
    }

    pub fn group(&self, group: &GroupId) -> Option<&Group> {
        self.groups.get(group)
    }

    pub fn groups(&self) -> Box<dyn Iterator<Item = (&GroupId, &Group)> + '_> {
        Box::new(self.groups.by_id.iter())
    }

    /// Shared subscriptions that are declared, with the nodes that declare them.
    pub fn declared(&self) -> impl Iterator<Item = (&GroupId, &BTreeSet<NodeId>)> {
        self.groups.declared.iter()
    }

    pub fn is_declared(&self, group: &GroupId) -> bool {
        self.groups.declared.contains_key(group)
    }

    /// The shared subscriptions that wait for a member, once for each of their waits in this shard.
    pub fn waiting_groups(&self) -> impl Iterator<Item = &GroupId> {
        self.waits.until_ms.keys().map(|(group, _)| group)
    }

    /// The value of the last `Command::SetMemberWait`.
    pub fn member_wait_s(&self) -> Option<u32> {
        self.waits.seconds
    }

    /// The cluster version and the grace period of the last `Command::Configure`, or 0.
    pub fn configured(&self) -> (u16, u32) {
        (self.rules.version, self.rules.grace_s)
    }

    /// Retained messages of this shard whose topic matches `filter`, none expired at `now_ms`.
    pub fn retained_matching(&self, filter: &str, now_ms: u64) -> Vec<Arc<Message>> {
        let now_ms = shift(now_ms, self.local_skew_ms());
        let live = self
            .retained
            .tree
            .matching(filter)
            .filter(|message| !message.is_expired(now_ms));
        live.map(|message| self.in_local_time(message)).collect()
    }

    /// Like `retained_matching`, for one topic.
    pub fn retained_message(&self, topic: &str, now_ms: u64) -> Option<Arc<Message>> {
        let message = self.in_local_time(self.retained.tree.get(topic)?);
        (!message.is_expired(now_ms)).then_some(message)
    }

    /// The log index of the last `Event::Retained`, or 0 if this replica has emitted none.
    pub fn retained_changed_index(&self) -> u64 {
        self.retained.changed_index
    }

    /// Makes a snapshot that replaces `former` count as the next change of retained messages. It is
    /// at least one entry ahead, so later changes have higher indexes.
    pub fn count_retained_change_after(&mut self, former: &Self) {
        self.retained.changed_index = former.retained.changed_index + 1;
    }

    /// Each topic's retained message in `former` and in this state, in shard time. Topics whose
    /// message has only expired are left out.
    pub fn retained_beside<'a>(
        &'a self,
        former: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a Message>, Option<&'a Message>)> {
        let (old, new) = (&former.retained.tree, &self.retained.tree);
        let kept = new
            .iter()
            .map(|message| (old.get(&message.topic).map(|it| &**it), Some(&**message)));
        let removed = old
            .iter()
            .filter(|it| new.get(&it.topic).is_none() && !it.is_expired(self.last_at_ms()))
            .map(|message| (Some(&**message), None));
        kept.chain(removed)
    }

    /// The unexpired messages among the next `max` retained messages that match `filter`. `after`
    /// must match the filter.
    pub fn retained_range(
        &self,
        filter: &str,
        after: Option<&str>,
        max: usize,
        now_ms: u64,
    ) -> RetainedRange {
        let (range, _) = self.retained.tree.search(filter, after, max, usize::MAX);
        self.unexpired(range, now_ms)
    }

    /// The subscriptions of a session that have retained messages left to queue, by Topic Filter.
    pub fn retained_cursors(
        &self,
        client: &str,
    ) -> impl Iterator<Item = (&ByteString, &RetainedCursor)> {
        self.retained.cursors.get(client).into_iter().flatten()
    }

    /// Whether a backup's retained message is newer than the one that its topic has.
    pub(crate) fn would_restore_retained(&self, message: &Message) -> bool {
        self.retained
            .tree
            .get(&message.topic)
            .is_none_or(|present| present.received_at_ms < message.received_at_ms)
    }

    /// Bytes of the message retained for a topic, as `Message::size_bytes` counts them.
    pub fn retained_size(&self, topic: &str) -> Option<usize> {
        self.retained
            .tree
            .get(topic)
            .map(|message| message.size_bytes())
    }

    pub fn retained_count(&self) -> usize {
        self.retained.tree.len()
    }

    /// Bytes of all retained messages, as `Message::size_bytes` counts them.
    pub fn retained_bytes(&self) -> usize {
        self.retained.tree.bytes()
    }

    pub fn subscription_count(&self) -> usize {
        self.sessions.subscription_count()
    }

    /// Up to `max` outbox events after `after`, in order.
    pub fn outbox_after(&self, after: Position, max: usize) -> Vec<(Position, Arc<OutboxEvent>)> {
        let start = self
            .outbox
            .events()
            .partition_point(|(position, _)| *position <= after);
        let by_ms = self.to_local_ms();
        self.outbox
            .events()
            .range(start..)
            .take(max)
            .map(|(position, event)| (*position, shifted_event(event, by_ms).readable_part()))
            .collect()
    }

    /// Whether `is_wanted` accepts any event of the outbox after `after`.
    pub fn outbox_has(&self, after: Position, is_wanted: impl Fn(&OutboxEvent) -> bool) -> bool {
        self.outbox
            .events()
            .iter()
            .rev()
            .take_while(|(position, _)| *position > after)
            .any(|(_, event)| is_wanted(event))
    }

    /// How many events there are in the outbox after `after`.
    pub fn outbox_len_after(&self, after: Position) -> usize {
        self.outbox.events().len()
            - self
                .outbox
                .events()
                .partition_point(|(position, _)| *position <= after)
    }

    /// Messages with RETAIN in the outbox after `after`, in order: those their topics' shards will
    /// retain.
    #[cfg(test)]
    pub(crate) fn to_retain_after(&self, after: Position) -> Vec<(Position, Arc<Message>)> {
        self.outbox
            .to_retain()
            .after(after)
            .map(|(position, message)| (*position, self.in_local_time(message)))
            .collect()
    }

    /// The outbox's last message with RETAIN for each matching topic after `after`, in topic order
    /// and in shard time.
    pub fn to_retain_matching<'a>(
        &'a self,
        filter: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (Position, &'a Arc<Message>)> + use<'a> {
        self.outbox.to_retain().matching(filter, after)
    }

    /// The position of a client's last message with RETAIN on a topic in the outbox.
    pub fn to_retain_position(&self, client: &ByteString, topic: &ByteString) -> Option<Position> {
        self.outbox.to_retain().position(client, topic)
    }

    /// Number of messages with RETAIN in the outbox.
    pub fn to_retain_count(&self) -> usize {
        self.outbox.to_retain().len()
    }

    /// The memory that the outbox's messages take, including consumed events that are not trimmed
    /// yet. Replicas may differ.
    pub fn outbox_bytes(&self) -> usize {
        self.outbox.bytes()
    }

    /// How far this shard has consumed the outbox of `source`, which may be this shard.
    pub fn taken(&self, source: ShardId) -> Position {
        self.head.taken.get(&source).copied().unwrap_or_default()
    }

    /// The event after `taken`, if this shard has queued it for some of its receivers, and the
    /// lowest key of the others (see `CommandOption::TakePart`).
    pub fn partly_taken(&self, source: ShardId) -> Option<(Position, PartKey)> {
        self.partly_taken.get(&source).copied()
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

    /// Like `last_at_ms`, on this node's wall clock. The replica has everything that was committed
    /// before then.
    pub fn last_at_local_ms(&self) -> u64 {
        self.head
            .last_at_ms
            .saturating_add_signed(self.to_local_ms())
    }

    /// The skew that a node last stored with `Command::ClockSkew`.
    pub fn clock_skew_ms(&self, node: NodeId) -> i64 {
        self.clock_skews.get(&node).copied().unwrap_or(0)
    }

    /// Sets this node's skew. From then on, reads of queues, retained messages and the outbox use
    /// its wall clock.
    pub fn set_local_skew_ms(&self, skew_ms: i64) {
        // Readers on all threads call this, so avoid needless writes to the cache line.
        if self.local_skew_ms() != skew_ms {
            self.local_skew_ms.store(skew_ms, Ordering::Relaxed);
        }
    }

    pub fn local_skew_ms(&self) -> i64 {
        self.local_skew_ms.load(Ordering::Relaxed)
    }

    /// The shift from shard time to this node's wall clock.
    pub(super) fn to_local_ms(&self) -> i64 {
        self.local_skew_ms().saturating_neg()
    }

    /// A stored message on this node's wall clock.
    pub(crate) fn in_local_time(&self, message: &Arc<Message>) -> Arc<Message> {
        shifted(message, self.to_local_ms())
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
        progress.map_or(0, |progress| {
            progress.incarnation.max(progress.dead_through.unwrap_or(0))
        })
    }

    /// Client connection counts in this shard, with one pair per node incarnation.
    pub fn connections_by_node(&self) -> Vec<(NodeId, u64)> {
        let live: Vec<_> = self
            .stored_internal_sessions()
            .filter_map(|session| session.connection)
            .collect();
        let own = |of: &(NodeId, Incarnation)| {
            live.iter()
                .filter(|live| (live.node, live.incarnation) == *of)
                .count()
        };
        self.sessions
            .connected()
            .iter()
            .map(|(of, count)| (of.0, (count - own(of)) as u64))
            .collect()
    }

    /// The node incarnations with connections or channel leases in this shard, used to find those
    /// of dead nodes.
    pub fn incarnations(&self) -> Vec<(NodeId, Incarnation)> {
        let holders = self
            .channels
            .holders()
            .filter(|holder| !self.sessions.connected().contains_key(holder));
        self.sessions
            .connected()
            .keys()
            .copied()
            .chain(holders)
            .collect()
    }
}

/// The queue of an owner. It borrows only these two parts, so the caller can change the others.
pub(super) fn queue_mut<'a>(
    sessions: &'a mut Sessions,
    groups: &'a mut Groups,
    owner: &QueueOwner,
) -> Option<&'a mut Queue> {
    match owner {
        QueueOwner::Session(client) => sessions.get_mut(client).map(|session| &mut *session.queue),
        QueueOwner::Group(group) => groups.get_mut(group).map(|group| &mut group.queue),
        QueueOwner::Backlog(id) => sessions.backlogs.get_mut(*id).map(|it| &mut it.queue),
    }
}

/// All queues, in an arbitrary order that must not affect the replicated state.
fn all_queues<'a>(
    sessions: &'a Sessions,
    groups: &'a Groups,
) -> impl Iterator<Item = (QueueOwner, &'a Queue)> {
    let backlogs = (sessions.backlogs.iter()).map(|(id, it)| (QueueOwner::Backlog(id), &it.queue));
    let sessions = sessions
        .table
        .unordered()
        .map(|session| (QueueOwner::Session(session.client.clone()), &*session.queue));
    sessions.chain(backlogs).chain(
        groups
            .by_id
            .iter()
            .map(|(id, group)| (QueueOwner::Group(id.clone()), &group.queue)),
    )
}
