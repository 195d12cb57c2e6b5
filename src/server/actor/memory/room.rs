//! Samples the room, and decides whether a stored queue has space for a message.
//!
//! The node that routes a message decides, from its own replicas. A shard drops nothing for lack of
//! room, but reports the drops that a command names, so that the reports survive that node.

use super::state::Need;
use super::state::room::{Activity, GUARANTEED_BYTES, Room, Space};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::fault_injection::queue_limit;
use crate::replica::{QueueOwner, State, Target, consumer};
use crate::signal::shortage::Shortage;

/// A message whose publisher can neither wait nor be refused is queued up to this many times the
/// size at which the queue is full.
const UNREFUSABLE_FACTOR: u64 = 2;

/// The size of an unlimited queue, and the size above which it is full now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueSpace {
    pub bytes: u64,
    pub full_bytes: u64,
    /// What decides `full_bytes`. It is `QueueBytes` for `queue-max-bytes`.
    pub shortage: Shortage,
}

/// Why a stored queue has no space for a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoSpace {
    /// It is full, and must lose no acknowledged message.
    Full(Shortage),
    /// It is beyond its limit in messages, and its strategy drops.
    Drops(Shortage),
    /// It is within its limit in messages, but the memory for queues is used up.
    NoMemory(Activity),
}

/// Takes a sample, and shows it in the metrics.
pub(super) fn sample(node: &ServerContext) {
    let used_bytes = node.stored_bytes();
    let space = |left_bytes| Space {
        left_bytes,
        used_bytes,
    };
    let has_disk = !node.disk.is_absent();
    let resources = node.resources();
    let memory = node.memory_admission().queue_space();
    let room = Room {
        disk: node.disk.free_bytes().filter(|_| has_disk).map(space),
        memory: memory.map(|it| Space::of_memory(it, has_disk)),
        stored: (resources.stored_max_bytes).map(|max| space(max.saturating_sub(used_bytes))),
    };
    node.limits.room.set(room, resources.full_queue_bytes_max);
    for (resource, space) in [
        ("disk", room.disk),
        ("memory", room.memory),
        ("stored-max-bytes", room.stored),
    ] {
        let Some(space) = space else { continue };
        let gauges = &node.metrics.disk.grace_room_bytes;
        let bytes = i64::try_from(space.left_bytes).unwrap_or(i64::MAX);
        gauges.with_label_values(&[resource]).set(bytes);
    }
}

impl ServerContext {
    /// The room of a queue that is not idle. `None` before the first sample.
    pub fn room_bytes(&self) -> Option<u64> {
        Some(self.limits.room.get()?.full_bytes(Activity::Away).0)
    }

    /// `None` for a queue that has a limit, and before the first sample. It locks the queue's shard.
    pub fn queue_space(&self, owner: &QueueOwner) -> Option<QueueSpace> {
        let room = self.limits.room.get()?;
        self.read_with_activity(owner, |state, activity| {
            let (full_bytes, shortage) = self.unlimited_full_bytes(&room, activity);
            state.is_unlimited(owner).then(|| QueueSpace {
                bytes: state.queue_bytes(owner),
                full_bytes,
                shortage,
            })
        })?
    }

    /// The last sample, if any queue may lack space.
    #[inline]
    pub(crate) fn short_room(&self) -> Option<Room> {
        self.limits.room.if_short(self.stored_bytes())
    }

    /// Whether publishers must still wait for a queue.
    pub(crate) fn is_queue_full(&self, owner: &QueueOwner) -> bool {
        let lack = |room| self.lack_of_space(&room, owner, true);
        matches!(self.short_room().and_then(lack), Some(NoSpace::Full(_)))
    }

    /// `None` if the queue takes a message, or its own limit decides. A message
    /// `is_refusable` unless it is a Will, an event or a report.
    pub(crate) fn lack_of_space(
        &self,
        room: &Room,
        owner: &QueueOwner,
        is_refusable: bool,
    ) -> Option<NoSpace> {
        if is_simulated_watcher(owner) {
            return None;
        }
        let factor = if is_refusable { 1 } else { UNREFUSABLE_FACTOR };
        self.read_with_activity(owner, |state, activity| {
            let bytes = state.queue_bytes(owner);
            let exceeded = |(full_bytes, shortage): (u64, Shortage)| {
                (bytes > full_bytes.saturating_mul(factor)).then_some(shortage)
            };
            if state.is_unlimited(owner) {
                return exceeded(self.unlimited_full_bytes(room, activity)).map(NoSpace::Full);
            }
            let is_connected = activity == Activity::Connected;
            let lack = match exceeded(room.full_bytes(activity)) {
                Some(shortage) if state.is_at_message_limit(owner) => {
                    if self.resources().reject_when_full {
                        NoSpace::Full(shortage)
                    } else {
                        NoSpace::Drops(shortage)
                    }
                }
                _ if room.has_memory(activity) || (is_connected && bytes <= GUARANTEED_BYTES) => {
                    return None;
                }
                _ => NoSpace::NoMemory(activity),
            };
            // A burst for a connected subscriber passes the queue's own limit.
            let may_grow = (is_connected && !is_refusable) || !state.is_queue_full(owner);
            may_grow.then_some(lack)
        })?
    }

    /// Whether a node that has missed a session's connect may drop messages for lack of room. That
    /// node's sample can show less room than this one's.
    pub(crate) fn may_seem_without_memory(&self) -> bool {
        let memory = self.limits.room.get().and_then(|room| room.memory);
        memory.is_some_and(|it| it.left_bytes <= it.used_bytes)
    }

    fn unlimited_full_bytes(&self, room: &Room, activity: Activity) -> (u64, Shortage) {
        let bytes_max = self.resources().full_queue_bytes_max;
        match room.full_bytes(activity) {
            (bytes, _) if bytes > bytes_max => (bytes_max, Shortage::QueueBytes),
            of_room => of_room,
        }
    }

    fn read_with_activity<T>(
        &self,
        owner: &QueueOwner,
        read: impl FnOnce(&State, Activity) -> T,
    ) -> Option<T> {
        let cluster = self.cluster()?;
        if let QueueOwner::Group(group) = owner {
            // A group without any member is declared, or waits for one.
            let offline_ms = (self.routing.connected_members(group))
                .map_or(Some(0), |it| it.empty_for_ms(clock::now().mono_ms));
            let read = |state: &State| read(state, Activity::of(offline_ms));
            return cluster.read(self.shard_of_group(group), read);
        }
        let client = session_of(owner)?;
        let shard = self.shard_of(client);
        // An idle shard has no entry that would advance its time.
        let replica = cluster.local_shards().get(usize::from(shard.0));
        let now_ms = replica.and_then(|it| it.clock.measured_ms()).unwrap_or(0);
        cluster.read(shard, |state| {
            let is_offline = !consumer::is_internal(client)
                && (state.stored_session(client)).is_some_and(|it| it.connection.is_none());
            let offline_ms = is_offline.then(|| state.offline_ms(client, now_ms));
            read(state, Activity::of(offline_ms))
        })
    }

    /// Removes and returns the targets that drop a message from an outbox. A message that
    /// `is_admitted` has been acknowledged, so only a queue with a limit drops it. It has this many
    /// `receivers` in all shards.
    pub(crate) fn take_targets_without_space(
        &self,
        is_admitted: bool,
        receivers: usize,
        targets: &mut Vec<Target>,
    ) -> (Shortage, Vec<Target>) {
        let has_memory = is_admitted || self.memory_admission().has_room(Need::Work);
        let room = self.short_room();
        let mut cause = Shortage::Memory;
        if (has_memory && room.is_none()) || (is_admitted && self.resources().reject_when_full) {
            return (cause, Vec::new());
        }
        let drops = |target: &mut Target| {
            let Some(owner) = owner_of(target).filter(|it| !is_simulated_watcher(it)) else {
                return false;
            };
            let Some(room) = room.filter(|_| has_memory) else {
                return true;
            };
            match self.lack_of_space(&room, &owner, is_admitted) {
                None => false,
                Some(NoSpace::Full(_)) if is_admitted => false,
                Some(NoSpace::Full(shortage) | NoSpace::Drops(shortage)) => {
                    cause = shortage;
                    true
                }
                Some(NoSpace::NoMemory(activity)) => {
                    !is_admitted || (activity != Activity::Connected && receivers > 1)
                }
            }
        };
        let dropping = targets.extract_if(.., drops).collect();
        (cause, dropping)
    }
}

fn session_of(owner: &QueueOwner) -> Option<&str> {
    if let QueueOwner::Session(client) = owner {
        Some(client)
    } else {
        None
    }
}

fn owner_of(target: &Target) -> Option<QueueOwner> {
    match target {
        Target::Session { client, .. } => Some(QueueOwner::Session(client.clone())),
        Target::Group { group, .. } => Some(QueueOwner::Group(group.clone())),
        Target::Member { .. } | Target::Returned { .. } => None,
    }
}

/// The simulator's watchers have no limit.
fn is_simulated_watcher(owner: &QueueOwner) -> bool {
    session_of(owner).is_some_and(|client| queue_limit(client, 0) > 0)
}
