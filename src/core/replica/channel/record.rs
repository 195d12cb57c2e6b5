//! The values of the records of channels, and how they are loaded.

use std::collections::HashMap;
use std::sync::Arc;

use ahash::RandomState;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::command::HolderId;
use super::key::Pattern;
use super::message::{Content, Header, StoredMessage};
use super::queue::{Entry, Lease, LeaseTerms};
use super::table::{Channel, ChannelHead, ChannelTable, ChannelUpdate, Edit, Registry};
use super::transfer::Transfer;
use crate::fault_injection::{ChannelFault, is_channel_fault};
use crate::replica::records::{
    ChannelId, ChannelRecord, NewRecord, ReadError, Record, RecordError, RecordKey, SUMMARY,
    damaged, decode, encode,
};

/// The value of `ChannelRecord::Progress`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub sequence: u64,
    pub receives: u32,
    pub place: Place,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Place {
    Waiting,
    Leased(HolderId, LeaseTerms),
    Lost,
    InTransfer {
        number: u64,
        target: Option<ByteString>,
    },
    /// It waits again from this time. Since `since::RETRY_DELAYS`.
    Retrying {
        at_ms: u64,
    },
}

/// The values of the records that are not on disk yet, by channel and number. During loading,
/// `progress` holds the records whose messages are yet to come.
#[derive(Debug, Default)]
pub(super) struct UnwrittenValues {
    pub messages: HashMap<(ChannelId, u64), Arc<StoredMessage>, RandomState>,
    progress: HashMap<(ChannelId, u64), Progress, RandomState>,
}

/// The capacity that the tables of `UnwrittenValues` keep after a write.
const KEPT_CAPACITY: usize = 4096;

impl Edit<'_> {
    pub(super) fn write_message(&mut self, number: u64, message: StoredMessage) {
        self.unwritten
            .messages
            .insert((self.id, number), Arc::new(message));
        self.dirty
            .created(ChannelRecord::Message(self.id, number).into());
    }

    pub(super) fn delete_message(&mut self, number: u64) {
        self.unwritten.messages.remove(&(self.id, number));
        self.dirty
            .gone(ChannelRecord::Message(self.id, number).into());
    }

    pub(super) fn write_progress(&mut self, entry: &mut Entry, place: Place) {
        let key = ChannelRecord::Progress(self.id, entry.number).into();
        if std::mem::replace(&mut entry.has_progress, true) {
            self.dirty.mark(key);
        } else {
            self.dirty.created(key);
        }
        self.unwritten
            .progress
            .insert((self.id, entry.number), entry.progress(place));
    }

    pub(super) fn delete_progress(&mut self, number: u64) {
        self.unwritten.progress.remove(&(self.id, number));
        self.dirty
            .gone(ChannelRecord::Progress(self.id, number).into());
    }
}

/// `SUMMARY`, and a record of the message's header and size.
fn summary_of(message: &StoredMessage) -> SmallVec<u8, 16> {
    std::iter::once(SUMMARY)
        .chain(encode(&(&message.header, message.content.indexed_bytes())))
        .collect()
}

/// The summary of a message's record. `None` if that is malformed.
pub(crate) fn summary_of_record(key: &[u8], value: &[u8]) -> Option<SmallVec<u8, 16>> {
    decode(key, value).ok().map(|message| summary_of(&message))
}

impl Entry {
    fn progress(&self, place: Place) -> Progress {
        Progress {
            sequence: self.sequence,
            receives: self.receives,
            place,
        }
    }
}

impl ChannelTable {
    /// The value of a record that has changed; `None` if it was deleted.
    pub(crate) fn changed_value(&self, record: &ChannelRecord) -> Option<Vec<u8>> {
        match *record {
            ChannelRecord::Registry => Some(encode(&self.registry)),
            ChannelRecord::Head(id) => self.by_id.get(&id).map(|channel| encode(&channel.head)),
            ChannelRecord::Progress(id, number) => {
                self.unwritten.progress.get(&(id, number)).map(encode)
            }
            ChannelRecord::Message(id, number) => self
                .unwritten
                .messages
                .get(&(id, number))
                .map(|message| encode_message(message)),
            ChannelRecord::Group(id, ref name) => {
                self.by_id.get(&id)?.groups.by_name.get(name).map(encode)
            }
            ChannelRecord::Position(ref client, ref filter) => {
                self.positions.get(client)?.get(filter).map(encode)
            }
            ChannelRecord::Staged(number) => self.staged.by_number.get(&number).map(encode),
        }
    }

    /// The record of a message that is not written yet.
    pub(crate) fn new_record(&self, id: ChannelId, number: u64) -> Option<NewRecord> {
        let message = self.unwritten.messages.get(&(id, number))?;
        let value = encode_message(message);
        let body = &message.content.body;
        let at = value.len().saturating_sub(body.len());
        let summary = summary_of(message);
        Some(NewRecord {
            summary,
            ..NewRecord::new(ChannelRecord::Message(id, number).key(), value, body, at)
        })
    }

    pub(crate) fn topic_of(&self, id: ChannelId) -> Option<ByteString> {
        self.by_id.get(&id).map(|channel| channel.head.key.topic())
    }

    /// Drops the values that are now on disk.
    pub(crate) fn written(&mut self) {
        let UnwrittenValues { messages, progress } = &mut self.unwritten;
        messages.clear();
        messages.shrink_to(KEPT_CAPACITY);
        progress.clear();
        progress.shrink_to(KEPT_CAPACITY);
    }

    /// All queue messages, with their places.
    fn entries(&self) -> impl Iterator<Item = (ChannelId, &Entry, Place)> {
        let queued = self.by_id.iter().flat_map(|(id, channel)| {
            let queue = &channel.queue;
            let waiting = queue
                .waiting
                .values()
                .chain(queue.delayed.values())
                .map(|entry| (entry, Place::Waiting));
            let leased = queue.leases.iter().flat_map(|(holder, lease)| {
                lease
                    .entries
                    .iter()
                    .map(move |entry| (entry, Place::Leased(*holder, lease.terms)))
            });
            let lost = queue.lost.values().map(|entry| (entry, Place::Lost));
            let retries = (queue.retries.iter())
                .map(|(&(at_ms, _), entry)| (entry, Place::Retrying { at_ms }));
            waiting
                .chain(retries)
                .chain(leased)
                .chain(lost)
                .map(move |(entry, place)| (*id, entry, place))
        });
        queued.chain(self.transfers.iter().map(
            |(
                number,
                Transfer {
                    channel,
                    entry,
                    target,
                },
            )| {
                (
                    *channel,
                    entry,
                    Place::InTransfer {
                        number: *number,
                        target: target.clone(),
                    },
                )
            },
        ))
    }

    fn load_message(
        &mut self,
        (id, number): (ChannelId, u64),
        header: &Header,
        bytes: u32,
    ) -> Result<(), &'static str> {
        let Channel {
            head, log, queue, ..
        } = &mut **self.by_id.get_mut(&id).ok_or("its channel is missing")?;
        if head.key.pattern == Pattern::Store {
            if number.checked_sub(head.first_sequence) != Some(log.len()) {
                return Err("an event before it is missing");
            }
            log.push(header.at_ms, bytes);
            return Ok(());
        }
        let entry = Entry::new(number, header, bytes);
        queue.count_in(&entry);
        let Some(Progress {
            sequence,
            receives,
            place,
        }) = self.unwritten.progress.remove(&(id, number))
        else {
            if entry.sequence == 0 {
                queue.delayed.insert((header.delayed_to_ms, number), entry);
            } else {
                queue.push_waiting(entry);
            }
            return Ok(());
        };
        let entry = Entry {
            sequence,
            receives,
            has_progress: true,
            ..entry
        };
        match place {
            Place::Waiting => queue.push_waiting(entry),
            Place::Leased(holder, terms) => queue
                .leases
                .entry(holder)
                .or_insert_with(|| Lease::new(terms))
                .entries
                .push_back(entry),
            Place::Retrying { at_ms } => {
                queue.retries.insert((at_ms, number), entry);
            }
            Place::Lost => {
                queue.lost.insert(number, entry);
            }
            Place::InTransfer { number, target } => {
                self.transfers.insert(
                    number,
                    Transfer {
                        channel: id,
                        entry,
                        target,
                    },
                );
            }
        }
        Ok(())
    }
}

/// The record of a damaged message with this summary. It keeps its place, because a store has no
/// gaps.
pub(crate) fn placeholder(summary: &[u8]) -> Option<Vec<u8>> {
    let (header, _): (Header, u32) = decode(&[], summary.strip_prefix(&[SUMMARY])?).ok()?;
    Some(encode(&StoredMessage {
        header,
        content: Arc::new(Content::of_damaged()),
    }))
}

fn encode_message(message: &StoredMessage) -> Vec<u8> {
    if is_channel_fault(ChannelFault::TagsNotStored) {
        let content = Arc::new(Content {
            tags: Vec::new(),
            ..Content::clone(&message.content)
        });
        return encode(&StoredMessage {
            header: message.header.clone(),
            content,
        });
    }
    encode(message)
}

impl ChannelTable {
    /// All records of channels, in an order that `load` accepts. `stored` reads a message from
    /// disk.
    pub(crate) fn records(
        &self,
        stored: impl Fn(&RecordKey) -> Option<Vec<u8>>,
    ) -> impl Iterator<Item = Record> {
        let registry = (self.registry != Registry::default())
            .then(|| (ChannelRecord::Registry.key(), encode(&self.registry)));
        let heads = self
            .by_id
            .iter()
            .map(|(id, channel)| (ChannelRecord::Head(*id).key(), encode(&channel.head)));
        let progress = self.entries().filter(|(_, entry, _)| entry.has_progress);
        let progress = progress.map(|(id, entry, place)| {
            (
                ChannelRecord::Progress(id, entry.number).key(),
                encode(&entry.progress(place)),
            )
        });
        let events = self.by_id.iter().flat_map(|(id, channel)| {
            (0..channel.log.len())
                .map(move |at| ChannelRecord::Message(*id, channel.head.first_sequence + at))
        });
        let messages = events.chain(
            self.entries()
                .map(|(id, entry, _)| ChannelRecord::Message(id, entry.number)),
        );
        let messages = messages.filter_map(move |record| {
            Some((
                record.key(),
                self.changed_value(&record)
                    .or_else(|| stored(&record.into()))?,
            ))
        });
        let groups = self.by_id.iter().flat_map(|(id, channel)| {
            channel.groups.by_name.iter().map(move |(name, group)| {
                (ChannelRecord::Group(*id, name.clone()).key(), encode(group))
            })
        });
        let positions = self.positions.iter().flat_map(|(client, positions)| {
            positions.iter().map(move |(filter, at)| {
                (
                    ChannelRecord::Position(client.clone(), filter.clone()).key(),
                    encode(at),
                )
            })
        });
        let staged = self
            .staged
            .by_number
            .iter()
            .map(|(number, message)| (ChannelRecord::Staged(*number).key(), encode(message)));
        registry
            .into_iter()
            .chain(heads)
            .chain(progress)
            .chain(messages)
            .chain(groups)
            .chain(positions)
            .chain(staged)
    }

    pub(crate) fn load(
        &mut self,
        record: ChannelRecord,
        key: &[u8],
        value: &[u8],
        has_disk: bool,
    ) -> Result<(), RecordError> {
        match record {
            ChannelRecord::Registry => self.registry = decode(key, value)?,
            ChannelRecord::Head(id) => {
                let head: ChannelHead = decode(key, value)?;
                if !(1..=head.next_sequence).contains(&head.first_sequence)
                    || id > self.registry.last_channel
                {
                    return Err(damaged(key, "its numbers are inconsistent"));
                }
                if !head.is_deleted {
                    self.list(head.key.clone(), id);
                }
                self.by_id.insert(id, Channel::new(head));
            }
            ChannelRecord::Progress(id, number) => {
                self.unwritten
                    .progress
                    .insert((id, number), decode(key, value)?);
            }
            ChannelRecord::Message(id, number) if has_disk && let [SUMMARY, facts @ ..] = value => {
                let (header, bytes) = decode(key, facts)?;
                self.load_message((id, number), &header, bytes)
                    .map_err(|what| damaged(key, what))?;
            }
            ChannelRecord::Message(id, number) => {
                let message: StoredMessage = decode(key, value)?;
                self.load_message(
                    (id, number),
                    &message.header,
                    message.content.indexed_bytes(),
                )
                .map_err(|what| damaged(key, what))?;
                if !has_disk {
                    self.unwritten
                        .messages
                        .insert((id, number), Arc::new(message));
                }
            }
            ChannelRecord::Group(id, name) => {
                let channel = self
                    .by_id
                    .get_mut(&id)
                    .ok_or_else(|| damaged(key, "its channel is missing"))?;
                channel.groups.by_name.insert(name, decode(key, value)?);
            }
            ChannelRecord::Position(client, filter) => {
                self.positions
                    .entry(client)
                    .or_default()
                    .insert(filter, decode(key, value)?);
            }
            ChannelRecord::Staged(number) => self.staged.insert(number, decode(key, value)?),
        }
        Ok(())
    }
}

impl ChannelUpdate<'_> {
    /// Rebuilds the deadlines, which the caller has cleared, and checks that no message is missing.
    pub(crate) fn finish_load(&mut self) -> Result<(), ReadError> {
        let ChannelTable {
            registry,
            by_id,
            unwritten,
            ..
        } = &mut self.channels;
        let mut incomplete = unwritten.progress.keys().map(|(id, _)| *id).min();
        for (id, channel) in by_id.iter_mut() {
            let Channel {
                head,
                log,
                queue,
                groups,
                due_ms,
                ..
            } = &mut **channel;
            *due_ms = None;
            groups.reschedule();
            queue.leases.values_mut().for_each(|lease| {
                lease
                    .entries
                    .make_contiguous()
                    .sort_by_key(|entry| entry.sequence)
            });
            queue.orphan_leases(|holder| {
                !registry
                    .holders
                    .contains(&(holder.node, holder.incarnation))
            });
            if head.key.pattern == Pattern::Store
                && head.next_sequence - head.first_sequence != log.len()
            {
                incomplete = Some(*id);
            }
        }
        let ids: Vec<ChannelId> = by_id.keys().copied().collect();
        self.reschedule_channels(&ids);
        let Some(id) = incomplete else { return Ok(()) };
        let name = self.channels.topic_of(id).unwrap_or_default();
        Err(ReadError(format!(
            "a message of channel {id} ({name}) is missing"
        )))
    }
}
