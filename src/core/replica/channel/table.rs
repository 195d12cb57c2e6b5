//! The channels of one shard, and the way in which commands change one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::command::{ChannelRefusal, HolderId, Retention};
use super::durable_group::DurableGroups;
use super::group::Group;
use super::key::{ChannelKey, Pattern};
use super::log::{self, Log};
use super::message::Traffic;
use super::queue::Queue;
use super::record::UnwrittenValues;
use super::session_position::SessionPositions;
use super::staged::StagedMessages;
use super::transfer::Transfer;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::{CHANNEL_BYTES, CHANNEL_ENTRY_BYTES, CHANNEL_GROUP_BYTES};
use crate::replica::ids::{Incarnation, NodeId, ShardId};
use crate::replica::records::{ChannelId, ChannelRecord, DirtyRecords};
use crate::replica::rules::Rules;
use crate::replica::sessions::Sessions;

/// All channels of a shard.
#[derive(Debug, Default)]
pub(crate) struct ChannelTable {
    pub(crate) registry: Registry,
    /// Includes deleted channels whose messages are not all removed yet.
    pub(super) by_id: BTreeMap<ChannelId, Box<Channel>>,
    pub(crate) by_key: BTreeMap<ChannelKey, ChannelId>,
    pub(super) transfers: BTreeMap<u64, Transfer>,
    pub(crate) staged: StagedMessages,
    pub(crate) positions: SessionPositions,
    pub(super) unwritten: UnwrittenValues,
    /// The channels in `by_key`, by pattern.
    pub(crate) counts: [u32; Pattern::ALL.len()],
    pub(crate) usage: Usage,
    changed: BTreeMap<ChannelId, ChannelKey>,
}

/// The record of what all channels of a shard share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registry {
    pub last_channel: ChannelId,
    pub last_transfer: u64,
    /// The last transfer that this shard accepted from each shard.
    pub accepted: BTreeMap<ShardId, u64>,
    /// The live incarnations that have had a lease or a member here.
    pub holders: BTreeSet<(NodeId, Incarnation)>,
}

#[derive(Debug)]
pub(crate) struct Channel {
    pub head: ChannelHead,
    pub log: Log,
    pub queue: Queue,
    pub groups: DurableGroups,
    /// The values that `State::due` and `ChannelTable::usage` include for this channel.
    pub due_ms: Option<u64>,
    usage: Usage,
}

/// The record of a channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChannelHead {
    pub key: ChannelKey,
    /// It was created explicitly.
    pub is_declared: bool,
    pub is_deleted: bool,
    pub last_activity_ms: u64,
    pub traffic: Traffic,
    pub next_sequence: u64,

    // Stores only.
    pub first_sequence: u64,
    pub retention: Retention,
    pub(super) groups: BTreeMap<ByteString, Group>,

    // Queues only.
    /// The last number used in the key of a message. In a store, that number is the sequence.
    pub last_message: u64,
    pub expired: u64,
    /// The value of `expired` at the last `Receive`.
    pub expired_reported: u64,
    pub discarded: u64,
    /// The sequences that are reserved for messages from a backup.
    pub restored_sequences: Range<u64>,
    /// The number that the last imported message had in its backup.
    pub last_imported: u64,
}

/// The bytes that channels take.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub stored_bytes: u64,
    pub memory_bytes: u64,
}

/// What changed since the last call of `State::take_changed_channels`.
#[derive(Debug, Default)]
pub struct ChangedChannels {
    /// Stores and queues only.
    pub channels: Vec<ChannelKey>,
    /// Messages wait to be transferred to other queues.
    pub has_transfers: bool,
}

/// The channels while a log entry changes them, with the other parts of the state that a change
/// affects.
pub(crate) struct ChannelUpdate<'a> {
    pub channels: &'a mut ChannelTable,
    pub sessions: &'a mut Sessions,
    pub due: &'a mut DueTimes,
    pub dirty: &'a mut DirtyRecords,
    pub now_ms: u64,
    /// See `State::limit_factor`.
    pub limit_factor: usize,
    pub rules: Rules,
}

/// One channel during a change. Its methods are in the modules of the patterns.
pub(super) struct Edit<'a> {
    pub id: ChannelId,
    pub now_ms: u64,
    pub rules: Rules,
    pub head: &'a mut ChannelHead,
    pub log: &'a mut Log,
    pub queue: &'a mut Queue,
    pub groups: &'a mut DurableGroups,
    pub registry: &'a mut Registry,
    pub transfers: &'a mut BTreeMap<u64, Transfer>,
    pub unwritten: &'a mut UnwrittenValues,
    pub dirty: &'a mut DirtyRecords,
}

impl Edit<'_> {
    pub(super) fn count(&mut self, traffic: Traffic) {
        self.head.traffic.add(traffic);
        self.head.last_activity_ms = self.now_ms;
    }

    pub(super) fn take_sequence(&mut self) -> u64 {
        self.head.next_sequence += 1;
        self.head.next_sequence - 1
    }

    /// Makes sure that `NodeDown` is proposed when the holder's incarnation ends.
    pub(super) fn register(&mut self, holder: HolderId) {
        if self
            .registry
            .holders
            .insert((holder.node, holder.incarnation))
        {
            self.dirty.mark(ChannelRecord::Registry.into());
        }
    }
}

impl Channel {
    pub(super) fn new(head: ChannelHead) -> Box<Self> {
        Box::new(Self {
            head,
            log: Log::default(),
            queue: Queue::default(),
            groups: DurableGroups::default(),
            due_ms: None,
            usage: Usage::default(),
        })
    }

    pub(super) fn messages(&self) -> u64 {
        self.log.len() + self.queue.messages
    }

    /// The messages that end with the channel. Its transfers continue.
    pub(crate) fn own_messages(&self) -> u64 {
        self.log.len() + self.queue.own_messages()
    }

    /// The members of all its groups.
    pub(super) fn members(&self) -> usize {
        self.head.groups.values().map(Group::len).sum::<usize>() + self.groups.members()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.log.bytes + self.queue.bytes
    }
}

impl ChannelTable {
    /// A channel that is not deleted.
    pub(crate) fn get(&self, id: ChannelId) -> Option<&Channel> {
        self.by_id
            .get(&id)
            .map(|channel| &**channel)
            .filter(|channel| !channel.head.is_deleted)
    }

    pub(crate) fn find(&self, key: &ChannelKey) -> Option<(ChannelId, &Channel)> {
        let id = *self.by_key.get(key)?;
        Some((id, self.get(id)?))
    }

    pub(super) fn list(&mut self, key: ChannelKey, id: ChannelId) {
        self.counts[key.pattern as usize] += 1;
        self.by_key.insert(key, id);
    }

    pub(crate) fn take_changed(&mut self) -> ChangedChannels {
        let channels = std::mem::take(&mut self.changed).into_values().collect();
        ChangedChannels {
            channels,
            has_transfers: self.first_transfer().is_some(),
        }
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        self.usage.stored_bytes
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = (NodeId, Incarnation)> + '_ {
        self.registry.holders.iter().copied()
    }
}

impl ChannelUpdate<'_> {
    /// Returns the channel with this key, which is created if needed.
    pub(super) fn ensure_channel(
        &mut self,
        key: ChannelKey,
        channels_max: u32,
    ) -> Result<ChannelId, ChannelRefusal> {
        let table = &mut self.channels;
        if let Some(id) = table.by_key.get(&key) {
            return Ok(*id);
        }
        if table.counts[key.pattern as usize] >= channels_max {
            return Err(ChannelRefusal::TooManyChannels);
        }
        table.registry.last_channel += 1;
        let id = table.registry.last_channel;
        let head = ChannelHead {
            key: key.clone(),
            is_declared: false,
            is_deleted: false,
            last_activity_ms: self.now_ms,
            traffic: Traffic::default(),
            next_sequence: 1,
            first_sequence: 1,
            retention: Retention::default(),
            groups: BTreeMap::new(),
            last_message: 0,
            expired: 0,
            expired_reported: 0,
            discarded: 0,
            restored_sequences: 0..0,
            last_imported: 0,
        };
        table.by_id.insert(id, Channel::new(head));
        table.list(key, id);
        self.dirty.mark(ChannelRecord::Registry.into());
        self.dirty.created(ChannelRecord::Head(id).into());
        Ok(id)
    }

    /// Frees the channel's name at once. Its messages are removed in steps.
    pub(super) fn delete_channel(&mut self, key: &ChannelKey) -> Result<(), ChannelRefusal> {
        let id = self
            .channels
            .by_key
            .remove(key)
            .ok_or(ChannelRefusal::NotFound)?;
        self.channels.counts[key.pattern as usize] -= 1;
        self.edit_channel(id, |edit| {
            edit.head.is_deleted = true;
            edit.head.groups.clear();
            edit.delete_groups();
        })
    }

    /// Changes a channel, even a deleted one, and updates everything that is derived from it.
    pub(super) fn edit_channel<R>(
        &mut self,
        id: ChannelId,
        change: impl FnOnce(&mut Edit<'_>) -> R,
    ) -> Result<R, ChannelRefusal> {
        let ChannelTable {
            registry,
            by_id,
            transfers,
            unwritten,
            changed,
            ..
        } = &mut self.channels;
        let Channel {
            head,
            log,
            queue,
            groups,
            ..
        } = &mut **by_id.get_mut(&id).ok_or(ChannelRefusal::NotFound)?;
        if head.key.pattern.is_stored() {
            changed.entry(id).or_insert_with(|| head.key.clone());
        }
        self.dirty.mark(ChannelRecord::Head(id).into());
        let now_ms = self.now_ms;
        let dirty = &mut self.dirty;
        let result = change(&mut Edit {
            id,
            now_ms,
            rules: self.rules,
            head,
            log,
            queue,
            groups,
            registry,
            transfers,
            unwritten,
            dirty,
        });
        self.refresh_channel(id);
        Ok(result)
    }

    /// Updates a channel's deadline and usage, and removes a deleted channel once it is empty.
    pub(super) fn refresh_channel(&mut self, id: ChannelId) {
        let ChannelTable {
            by_id,
            usage: total,
            ..
        } = &mut self.channels;
        let Some(channel) = by_id.get_mut(&id) else {
            return;
        };
        let is_gone = channel.head.is_deleted && channel.messages() == 0;
        let memory_bytes = CHANNEL_BYTES
            + channel.log.len() * log::SLOT_BYTES
            + channel.queue.messages * CHANNEL_ENTRY_BYTES;
        let memory_bytes = memory_bytes + channel.groups.by_name.len() as u64 * CHANNEL_GROUP_BYTES;
        let usage = if is_gone {
            Usage::default()
        } else {
            Usage {
                stored_bytes: channel.bytes(),
                memory_bytes,
            }
        };
        total.stored_bytes = total.stored_bytes + usage.stored_bytes - channel.usage.stored_bytes;
        total.memory_bytes = total.memory_bytes + usage.memory_bytes - channel.usage.memory_bytes;
        channel.usage = usage;
        let due_ms = channel.next_due_ms();
        self.due.change(
            std::mem::replace(&mut channel.due_ms, due_ms),
            due_ms,
            || DueKey::Channel(id),
        );
        if is_gone {
            by_id.remove(&id);
            self.dirty.gone(ChannelRecord::Head(id).into());
        }
    }
}
