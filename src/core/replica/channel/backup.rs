//! Channels in a backup. The types do not depend on the number of shards.
//!
//! Leases and groups belong to connections, so a backup has none: a leased message is restored as
//! waiting. Times are in shard time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::Applied;
use super::command::{ChannelOutcome, ChannelRefusal, Retention};
use super::key::{ChannelKey, Pattern};
use super::log::PAGE_BYTES;
use super::maintenance::STEP_MESSAGES;
use super::message::{Content, Header, StoredMessage, Traffic};
use super::queue::Entry;
use super::record::{Place, Progress};
use super::table::{ChannelHead, ChannelTable, Edit, Registry};
use crate::replica::ids::ShardId;
use crate::replica::records::{ChannelId, ChannelRecord, RecordError, RecordKey, damaged, decode};

/// Larger sequences in a backup are refused, so that counting on cannot overflow.
const SEQUENCE_MAX: u64 = u64::MAX / 2;

/// A channel without its messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupChannel {
    pub key: ChannelKey,
    pub is_declared: bool,
    pub traffic: Traffic,
    pub retention: Retention,
    /// Of the oldest event of a store.
    pub first_sequence: u64,
    pub next_sequence: u64,
}

/// A message of a store or queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMessage {
    /// Ascends within a channel. Messages must be imported in this order.
    pub number: u64,
    /// With the message's current sequence, which is 0 while it is delayed.
    pub header: Header,
    pub receives: u32,
    /// The queue that a receiver has requeued it to.
    pub requeued_to: Option<ByteString>,
    pub content: Arc<Content>,
}

impl BackupMessage {
    pub(crate) fn size_bytes(&self) -> usize {
        let names = self.header.rerouted_from.len() + self.header.delivery.dead_letter.len();
        names + self.requeued_to.as_ref().map_or(0, |name| name.len()) + self.content.size_bytes()
    }
}

/// What a record contributes to a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Exported {
    /// The last transfer that the shard has accepted from each shard.
    Accepted(BTreeMap<ShardId, u64>),
    /// For `ChannelCommand::Restore`. All channels precede all messages.
    Channel(BackupChannel),
    /// For `ChannelCommand::Import`. A message that is moving to another queue has that queue and
    /// the number of its transfer. Leave it out if the queue's shard has `Accepted` that number.
    Message {
        key: ChannelKey,
        message: Box<BackupMessage>,
        transfer: Option<(ChannelKey, u64)>,
    },
}

/// Turns the stored records of one shard into a backup.
#[derive(Debug, Default)]
pub struct Exporter {
    /// Each channel's key, and whether it is deleted.
    channels: HashMap<ChannelId, (ChannelKey, bool)>,
    progress: HashMap<(ChannelId, u64), Progress>,
}

impl Exporter {
    /// Takes the next record in key order. Records that are not of channels yield nothing.
    pub(crate) fn record(
        &mut self,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Exported>, RecordError> {
        let Ok(RecordKey::Channel(record)) = RecordKey::decode(key) else {
            return Ok(None);
        };
        match record {
            ChannelRecord::Registry => Ok(Some(Exported::Accepted(
                decode::<Registry>(key, value)?.accepted,
            ))),
            ChannelRecord::Head(id) => {
                let ChannelHead {
                    key,
                    is_declared,
                    is_deleted,
                    traffic,
                    retention,
                    first_sequence,
                    next_sequence,
                    ..
                } = decode(key, value)?;
                self.channels.insert(id, (key.clone(), is_deleted));
                let channel = BackupChannel {
                    key,
                    is_declared,
                    traffic,
                    retention,
                    first_sequence,
                    next_sequence,
                };
                Ok((!is_deleted).then_some(Exported::Channel(channel)))
            }
            ChannelRecord::Group(..) | ChannelRecord::Position(..) | ChannelRecord::Staged(_) => {
                Ok(None)
            }
            ChannelRecord::Progress(id, number) => {
                self.progress.insert((id, number), decode(key, value)?);
                Ok(None)
            }
            ChannelRecord::Message(id, number) => {
                let (channel, is_deleted) = self
                    .channels
                    .get(&id)
                    .ok_or_else(|| damaged(key, "its channel is missing"))?;
                let progress = self.progress.remove(&(id, number));
                Ok(if *is_deleted {
                    None
                } else {
                    export(channel, number, decode(key, value)?, progress)
                })
            }
        }
    }
}

fn export(
    key: &ChannelKey,
    number: u64,
    stored: StoredMessage,
    progress: Option<Progress>,
) -> Option<Exported> {
    let StoredMessage { header, content } = stored;
    let mut message = Box::new(BackupMessage {
        number,
        header,
        receives: 0,
        requeued_to: None,
        content,
    });
    let mut transfer = None;
    if let Some(Progress {
        sequence,
        receives,
        place,
    }) = progress
    {
        message.header.sequence = sequence;
        message.receives = receives;
        match place {
            Place::Waiting | Place::Retrying { .. } => {}
            // The delivery may never have been processed, so it must not be the last one.
            Place::Leased(..) => message.receives = receives.saturating_sub(1),
            Place::Lost => return None,
            Place::InTransfer { number, target } => {
                let name = target
                    .clone()
                    .unwrap_or_else(|| message.header.delivery.dead_letter.clone());
                transfer = Some((ChannelKey::new(Pattern::Queues, name), number));
                message.requeued_to = target;
            }
        }
    }
    Some(Exported::Message {
        key: key.clone(),
        message,
        transfer,
    })
}

impl Edit<'_> {
    /// A channel that holds messages keeps its state, so that an interrupted restore can be
    /// repeated.
    pub(super) fn restore(&mut self, channel: &BackupChannel) -> Applied {
        if channel.first_sequence.max(channel.next_sequence) > SEQUENCE_MAX {
            return Err(ChannelRefusal::UnknownSequence(channel.next_sequence));
        }
        let head = &mut *self.head;
        head.is_declared |= channel.is_declared;
        if head.traffic == Traffic::default() {
            head.traffic = channel.traffic;
        }
        if head.key.pattern == Pattern::Store && self.log.len() == 0 {
            head.retention = channel.retention;
            head.next_sequence = head.next_sequence.max(channel.first_sequence);
            head.first_sequence = head.next_sequence;
        } else if head.key.pattern == Pattern::Queues && self.queue.messages == 0 {
            head.restored_sequences = head.next_sequence..channel.next_sequence;
            head.next_sequence = head.next_sequence.max(channel.next_sequence);
            head.last_imported = 0;
        }
        Ok(ChannelOutcome::Done)
    }

    /// Refuses by sequence or number alone. The submitter decides whether the channel has the
    /// message.
    pub(super) fn import(&mut self, message: &BackupMessage) -> Applied {
        let header = &message.header;
        match self.head.key.pattern {
            Pattern::Store if header.sequence >= self.head.next_sequence => {
                self.append(&message.content, header.at_ms.min(self.now_ms));
            }
            Pattern::Queues if message.number > self.head.last_imported => {
                self.import_queued(message)
            }
            Pattern::Store | Pattern::Queues => return Err(ChannelRefusal::Stale),
            Pattern::Events | Pattern::Commands | Pattern::Queries => {
                return Err(ChannelRefusal::NotFound);
            }
        }
        Ok(ChannelOutcome::Done)
    }

    /// A message keeps its sequence unless the queue has used that itself.
    fn import_queued(&mut self, message: &BackupMessage) {
        self.head.last_imported = message.number;
        let mut header = message.header.clone();
        let is_delayed = header.sequence == 0;
        let delayed_to_ms = header.delayed_to_ms;
        let is_free = self.head.restored_sequences.contains(&header.sequence)
            && !self.queue.waiting.contains_key(&header.sequence);
        if !is_delayed && !is_free {
            header.sequence = self.take_sequence();
        }
        let entry = self.add_entry(header, &message.content);
        if let Some(target) = &message.requeued_to {
            self.transfer(entry, Some(target.clone()));
        } else if is_delayed {
            self.queue
                .delayed
                .insert((delayed_to_ms, entry.number), entry);
        } else if message.receives == 0 {
            self.queue.push_waiting(entry);
        } else {
            self.put_back(Entry {
                receives: message.receives,
                ..entry
            });
        }
    }
}

/// A channel as a restore finds it, and a cursor over its messages.
#[derive(Debug)]
pub struct ImportTarget {
    pub retention: Retention,
    pub messages: u64,
    pub bytes: u64,
    /// The sequences that imported queue messages may keep.
    pub restored_sequences: Range<u64>,
    /// An import into a queue needs a higher number than this.
    pub last_imported: u64,
    pub(crate) id: ChannelId,
    pub(crate) unread_events: Range<u64>,
    unread_entries: VecDeque<Entry>,
}

impl ImportTarget {
    /// Takes the next page of the unread queue messages.
    pub(crate) fn next_entries(&mut self) -> Vec<Entry> {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < STEP_MESSAGES
            && bytes < PAGE_BYTES
            && let Some(entry) = self.unread_entries.pop_front()
        {
            bytes += u64::from(entry.bytes);
            page.push(entry);
        }
        page
    }
}

impl ChannelTable {
    pub(crate) fn import_target(&self, key: &ChannelKey) -> Option<ImportTarget> {
        let (id, channel) = self.find(key)?;
        let head = &channel.head;
        let queue = &channel.queue;
        let leased = queue.leases.values().flat_map(|lease| &lease.entries);
        let leaving = self
            .transfers
            .values()
            .filter(|transfer| transfer.channel == id)
            .map(|transfer| &transfer.entry);
        Some(ImportTarget {
            retention: head.retention,
            messages: channel.messages(),
            bytes: channel.bytes(),
            restored_sequences: head.restored_sequences.clone(),
            last_imported: head.last_imported,
            id,
            unread_events: head.first_sequence..head.first_sequence + channel.log.len(),
            unread_entries: queue
                .waiting
                .values()
                .chain(queue.delayed.values())
                .chain(queue.retries.values())
                .chain(leased)
                .chain(leaving)
                .copied()
                .collect(),
        })
    }
}
