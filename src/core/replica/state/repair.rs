//! Finds a good copy for a record that is damaged on this replica's disk.
//!
//! Replicas store the same messages in different records (`sharing`). So a replica asks for a
//! message by its queue and position, and makes its own record from the answer.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{State, all_queues};
use crate::mqtt::Message;
use crate::replica::channel;
use crate::replica::command::Command;
use crate::replica::format::EventMessages;
use crate::replica::message::{unreadable_message, with_payload};
use crate::replica::outbox::{OutboxEvent, message_of_event};
use crate::replica::payloads::{DiskReader, PART_BYTES};
use crate::replica::queues::{QueueEntry, Slot, decode_entry};
use crate::replica::records::{
    ChannelRecord, PayloadId, Position, QueueOwner, ReadError, RecordError, RecordKey, decode,
    decode_part, decode_with_reference, encode, encode_part, encode_referring,
};
use crate::replica::retained::RetainedCopy;
use crate::replica::sessions::is_internal;
use crate::signal::{DropReason, Dropped, Receiver, RenderedOnce};

/// A damaged payload is asked for through at most this many of the queue entries that share it.
const HOLDERS_MAX: usize = 16;

/// What a replica asks of another. It travels between nodes, so the order of variants and fields is
/// fixed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// The queue entry with this key.
    Entry { key: Bytes, with_payload: bool },
    /// One part of that entry's payload, or of its encoded message. From cluster version 11, the key
    /// can also be that of a retained copy.
    Part {
        entry: Bytes,
        of_message: bool,
        ordinal: u32,
    },
    /// A channel's message, which all replicas store alike.
    ChannelMessage { key: Bytes },
    /// The outbox event with this key.
    Event { key: Bytes },
}

/// Where the value of a damaged record can come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// This replica has the value in memory.
    Memory(Vec<u8>),
    /// Any one of these is enough. A peer may have a separate copy of a payload for each queue.
    Peer(Vec<Wanted>),
    /// Nothing needs the record, and a later write deletes it.
    Unneeded,
}

/// A read of what another replica wants. It does not need the state's lock.
#[derive(Debug)]
pub struct CopyRead {
    wanted: Wanted,
    found: Found,
}

#[derive(Debug)]
enum Found {
    Nothing,
    Incomplete,
    Entry(QueueEntry),
    Value(Vec<u8>),
    OnDisk(DiskReader),
    /// See `Slot::reference`.
    Unwritten(DiskReader, QueueEntry, PayloadId),
    Part(DiskReader, PayloadId, u32),
}

/// The queue entries that cannot be delivered without some records, by queue.
type Dependants = BTreeMap<QueueOwner, Vec<u64>>;

impl State {
    /// The source for each of these damaged records.
    pub fn sources(&self, keys: &[Vec<u8>]) -> Vec<Source> {
        let keys: Vec<Option<RecordKey>> =
            keys.iter().map(|key| RecordKey::decode(key).ok()).collect();
        let mut holders: BTreeMap<PayloadId, Vec<Bytes>> = keys
            .iter()
            .flatten()
            .filter_map(payload_of)
            .map(|id| (id, Vec::new()))
            .collect();
        if !holders.is_empty() {
            self.for_each_reference(|owner, slot, id| {
                if let Some(entries) = holders
                    .get_mut(&id)
                    .filter(|entries| entries.len() < HOLDERS_MAX)
                {
                    entries.push(owner.entry_key(slot.seq()).into());
                }
            });
        }
        for (id, entries) in holders.iter_mut().filter(|(_, it)| it.is_empty()) {
            let copy = self.payloads.pinned_as(*id).map(RecordKey::RetainedCopy);
            entries.extend(copy.map(|key| Bytes::from(key.encode())));
        }
        let source = |key: &RecordKey| {
            if let RecordKey::PayloadPart(id, ordinal) = *key {
                let part = |entry: &Bytes| Wanted::Part {
                    entry: entry.clone(),
                    of_message: id.is_message(),
                    ordinal,
                };
                let entries = holders.get(&id).filter(|entries| !entries.is_empty());
                let of_peer =
                    entries.map(|entries| Source::Peer(entries.iter().map(part).collect()));
                return self
                    .part_in_memory(id, ordinal)
                    .map(Source::Memory)
                    .or(of_peer);
            }
            if let RecordKey::Entry(owner, seq) = key {
                let slot = self
                    .slot(owner, *seq)
                    .filter(|slot| slot.has_message() && slot.is_written())?;
                if let Some(value) = slot.linked_value() {
                    return Some(Source::Memory(value));
                }
                let with_payload = self
                    .payloads
                    .id_of(slot.stored())
                    .is_none_or(PayloadId::is_message);
                return Some(match slot.entry() {
                    Some(entry) => Source::Memory(self.entry_value(&slot, entry)),
                    None => Source::Peer(vec![Wanted::Entry {
                        key: key.encode().into(),
                        with_payload,
                    }]),
                });
            }
            if matches!(key, RecordKey::Outbox(_)) {
                return Some(Source::Peer(vec![Wanted::Event {
                    key: key.encode().into(),
                }]));
            }
            let is_needed = matches!(key, RecordKey::Channel(ChannelRecord::Message(..)))
                && !self.dirty.contains(key);
            is_needed.then(|| {
                Source::Peer(vec![Wanted::ChannelMessage {
                    key: key.encode().into(),
                }])
            })
        };
        keys.iter()
            .map(|key| key.as_ref().and_then(source).unwrap_or(Source::Unneeded))
            .collect()
    }

    /// The keys of the outbox events that move or report a message, and lack it because it was
    /// damaged here. The other replicas keep such an event until all shards have consumed it.
    pub fn incomplete_events(&self) -> impl ExactSizeIterator<Item = Vec<u8>> {
        self.outbox
            .incomplete()
            .iter()
            .map(|position| RecordKey::Outbox(*position).encode())
    }

    /// Like `outbox_after`, but ends before an incomplete event.
    pub fn complete_events_after(
        &self,
        after: Position,
        max: usize,
    ) -> Vec<(Position, Arc<OutboxEvent>)> {
        let mut events = self.outbox_after(after, max);
        if let Some(first) = self
            .outbox
            .incomplete()
            .iter()
            .find(|position| **position > after)
        {
            events.retain(|(position, _)| position < first);
        }
        events
    }

    /// Completes an event with a peer's copy. Without one, a move becomes the report of a dropped
    /// message, and a report stays without content. Returns whether the event was incomplete.
    pub fn complete_event(&mut self, key: &[u8], copy: Option<&[u8]>) -> bool {
        let Ok(RecordKey::Outbox(position)) = RecordKey::decode(key) else {
            return false;
        };
        let event = match copy {
            Some(copy) => decode(key, copy).ok(),
            None => self.outbox.get(position).map(|event| {
                report_of_move(event).unwrap_or_else(|| {
                    Arc::unwrap_or_clone(Arc::new(event.clone()).readable_part())
                })
            }),
        };
        event.is_some_and(|event| self.outbox.complete(position, event, &mut self.dirty))
    }

    /// Whether this is the key of an outbox event that moves a message to another queue.
    pub fn is_move(&self, key: &[u8]) -> bool {
        matches!(RecordKey::decode(key), Ok(RecordKey::Outbox(position)) if self.outbox.get(position).and_then(report_of_move).is_some())
    }

    /// This replica's value for a record, made from a peer's copy. The store must verify it.
    pub fn value_from_copy(&self, key: &[u8], copy: &[u8]) -> Option<Vec<u8>> {
        let parsed = RecordKey::decode(key).ok()?;
        if let RecordKey::Entry(owner, seq) = &parsed {
            return Some(self.entry_value(&*self.slot(owner, *seq)?, decode(key, copy).ok()?));
        }
        Some(payload_of(&parsed).map_or_else(
            || copy.to_vec(),
            |id| encode_part(self.payloads.length(id) as u64, copy),
        ))
    }

    /// Prepares the read of a copy for another replica. This one has applied the log at least up to
    /// `applied`.
    pub fn read_copy(&self, wanted: Wanted, applied: u64) -> CopyRead {
        let on_disk = || self.disk.clone().map(Found::OnDisk);
        let (Wanted::Entry { key, .. }
        | Wanted::Part { entry: key, .. }
        | Wanted::ChannelMessage { key }
        | Wanted::Event { key }) = &wanted;
        let found = match (RecordKey::decode(key), &wanted) {
            (
                Ok(RecordKey::Channel(record @ ChannelRecord::Message(..))),
                Wanted::ChannelMessage { .. },
            ) => self
                .channels
                .changed_value(&record)
                .map(Found::Value)
                .or_else(on_disk),
            (Ok(RecordKey::Entry(owner, seq)), Wanted::Entry { .. } | Wanted::Part { .. }) => {
                let slot = self.slot(&owner, seq).filter(|slot| slot.has_message());
                slot.and_then(|slot| match slot.reference().cloned() {
                    Some((entry, id)) => Some(Found::Unwritten(self.disk.clone()?, entry, id)),
                    None => slot.entry().map(Found::Entry).or_else(on_disk),
                })
            }
            (Ok(RecordKey::RetainedCopy(digest)), Wanted::Part { ordinal, .. }) => {
                let id = self.retained.copies.payload(&digest);
                id.and_then(|id| match self.payloads.part(id, *ordinal) {
                    Some((_, part)) => Some(Found::Value(part.to_vec())),
                    None => Some(Found::Part(self.disk.clone()?, id, *ordinal)),
                })
            }
            (Ok(RecordKey::Outbox(position)), Wanted::Event { .. }) => {
                match self.outbox.get(position) {
                    Some(event) if event.is_incomplete() => Some(Found::Incomplete),
                    Some(event) => Some(Found::Value(encode(event))),
                    // Only a replica that could not read the topic has made this report
                    // (`end_group`).
                    None => (position > self.head.outbox_trimmed && position.index <= applied)
                        .then_some(Found::Incomplete),
                }
            }
            _ => None,
        };
        CopyRead {
            wanted,
            found: found.unwrap_or(Found::Nothing),
        }
    }

    /// Like `read_copy`, for records that were not loaded and may be outdated. It finds no event,
    /// because the other replica has no checksum with which to verify one.
    pub fn read_stored_copy(&self, wanted: Wanted) -> CopyRead {
        let is_event = matches!(wanted, Wanted::Event { .. });
        let disk = self.disk.clone().filter(|_| !is_event);
        CopyRead {
            wanted,
            found: disk.map_or(Found::Nothing, Found::OnDisk),
        }
    }

    /// The commands that give up the retained copies and the queued messages which need these
    /// records, each with its number of messages.
    pub fn discards_of_damaged(&self, keys: &[Vec<u8>]) -> Vec<(Command, u64)> {
        let discard = |(owner, seqs): (QueueOwner, Vec<u64>)| {
            let messages = seqs.len() as u64;
            let epoch = self.epoch_of(&owner);
            let is_consumer = matches!(&owner, QueueOwner::Session(client) if is_internal(client));
            // A connector's queue is identified by its epoch in all its commands. So is every
            // queue while this replica replays an old log, in which a successor gets no new number.
            let is_identified = !is_consumer && self.rules.has_identities();
            let identity = self
                .identity(owner.clone().into())
                .filter(|_| is_identified);
            let discard = Command::DiscardDamaged {
                owner: Box::new(owner),
                epoch,
                seqs,
            };
            let command = match identity {
                Some(identity) => identity.guard(discard),
                None => discard,
            };
            (command, messages)
        };
        let copy_of_key = |key: &Vec<u8>| {
            self.payloads
                .pinned_as(payload_of(&RecordKey::decode(key).ok()?)?)
        };
        let copies: BTreeSet<_> = keys.iter().filter_map(copy_of_key).collect();
        // The copies go first, so that the next subscriber uploads the payload again.
        let forget = |digest| (Command::ForgetCopies(vec![digest]), 0);
        let discards = self.dependants(keys).into_iter().map(discard);
        copies.into_iter().map(forget).chain(discards).collect()
    }

    /// See `Command::DiscardDamaged`.
    pub(crate) fn epoch_of(&self, owner: &QueueOwner) -> Option<u64> {
        match owner {
            QueueOwner::Session(client) => self
                .sessions
                .get(client)
                .map(|session| session.facts.connected_at_ms),
            QueueOwner::Group(group) => self.groups.epochs.get(group).copied(),
            QueueOwner::Backlog(_) => None,
        }
    }

    /// The queue entries that these records hold, or hold the payload of.
    fn dependants(&self, keys: &[Vec<u8>]) -> Dependants {
        let keys: Vec<RecordKey> = keys
            .iter()
            .filter_map(|key| RecordKey::decode(key).ok())
            .collect();
        let mut payloads: Vec<PayloadId> = keys.iter().filter_map(payload_of).collect();
        payloads.sort_unstable();
        let mut found = Dependants::new();
        if !payloads.is_empty() {
            self.for_each_reference(|owner, slot, id| {
                if payloads.binary_search(&id).is_ok() {
                    found.entry(owner.clone()).or_default().push(slot.seq());
                }
            });
        }
        for key in keys {
            if let RecordKey::Entry(owner, seq) = key
                && self.slot(&owner, seq).is_some_and(|slot| slot.is_stub())
            {
                found.entry(owner).or_default().push(seq);
            }
        }
        for seqs in found.values_mut() {
            seqs.sort_unstable();
            seqs.dedup();
        }
        found
    }

    /// The name of the channel that a record is a message of.
    pub fn channel_of_record(&self, key: &[u8]) -> Option<String> {
        let Ok(RecordKey::Channel(ChannelRecord::Message(id, _))) = RecordKey::decode(key) else {
            return None;
        };
        self.channels.topic_of(id).map(|topic| topic.to_string())
    }

    pub(super) fn slot(&self, owner: &QueueOwner, seq: u64) -> Option<Cow<'_, Slot>> {
        self.queue_of(owner)?.entries.by_seq(seq)
    }

    fn entry_value(&self, slot: &Slot, entry: QueueEntry) -> Vec<u8> {
        encode_referring(entry, self.payloads.id_of(slot.stored()), |entry| {
            entry.message.as_mut()
        })
    }

    /// Visits the queue entries that refer to the payload store.
    fn for_each_reference(&self, mut visit: impl FnMut(&QueueOwner, &Slot, PayloadId)) {
        for (owner, queue) in all_queues(&self.sessions, &self.groups) {
            for slot in queue.entries.iter() {
                self.payloads
                    .id_of(slot.stored())
                    .into_iter()
                    .for_each(|id| visit(&owner, &slot, id));
            }
        }
    }

    /// The record of a part, if an upload, a delivery, a retained message or an outbox event holds
    /// its payload.
    fn part_in_memory(&self, id: PayloadId, ordinal: u32) -> Option<Vec<u8>> {
        if let Some((bytes_total, part)) = self.payloads.part(id, ordinal) {
            return Some(encode_part(bytes_total, part));
        }
        let held_by = |key: &RecordKey| {
            if let RecordKey::Retained(topic) = key {
                return self.retained.tree.get(topic).cloned();
            }
            if let RecordKey::Outbox(position) = key {
                EventMessages::default().of(self.outbox.get(*position)?)
            } else {
                None
            }
        };
        let mut holders = self
            .payloads
            .referring()
            .filter(|(key, held)| *held == id && !self.dirty.contains(key));
        let held = holders
            .find_map(|(key, _)| held_by(key))
            .map(|message| stored_bytes(&message, id.is_message()));
        let bytes =
            held.or_else(|| Some(self.payloads.loaded().payloads.get(id)?.bytes.clone()))?;
        Some(encode_part(bytes.len() as u64, part_of(&bytes, ordinal)?))
    }
}

impl CopyRead {
    /// Reads the copy, blocking on the disk. `None` if this replica does not have the message.
    pub fn run(self) -> Result<Option<Vec<u8>>, ReadError> {
        let entry = match self.found {
            Found::Nothing => return Ok(None),
            Found::Incomplete => return Err(ReadError::damaged("an event is incomplete")),
            Found::Value(value) => return Ok(Some(value)),
            Found::Entry(entry) => entry,
            Found::OnDisk(disk) => return read_stored(&disk, &self.wanted),
            Found::Unwritten(disk, entry, id) => {
                return copy_of_stored(&disk, entry, Some(id), &self.wanted);
            }
            Found::Part(disk, id, ordinal) => return read_part(&disk, id, ordinal),
        };
        Ok(copy_of(entry, &self.wanted))
    }
}

/// Reads only the records that hold what is wanted, because others may be damaged here.
fn read_stored(disk: &DiskReader, wanted: &Wanted) -> Result<Option<Vec<u8>>, ReadError> {
    let (Wanted::Entry { key, .. }
    | Wanted::Part { entry: key, .. }
    | Wanted::ChannelMessage { key }
    | Wanted::Event { key }) = wanted;
    let Some(value) = disk.records().get(key)? else {
        return Ok(None);
    };
    if matches!(wanted, Wanted::ChannelMessage { .. }) {
        return Ok(Some(value));
    }
    let unreadable = |error: RecordError| ReadError(error.to_string());
    if let (Ok(RecordKey::RetainedCopy(_)), Wanted::Part { ordinal, .. }) =
        (RecordKey::decode(key), wanted)
    {
        return match decode(key, &value).map_err(unreadable)? {
            RetainedCopy::Stored(id) => read_part(disk, id, *ordinal),
            RetainedCopy::Claimed { .. } => Ok(None),
        };
    }
    let (entry, reference) = decode_entry(key, &value).map_err(unreadable)?;
    copy_of_stored(disk, entry, reference.map(|reference| reference.id), wanted)
}

fn read_part(disk: &DiskReader, id: PayloadId, ordinal: u32) -> Result<Option<Vec<u8>>, ReadError> {
    let key = RecordKey::PayloadPart(id, ordinal).encode();
    let value = disk.records().get(&key)?;
    Ok(value.and_then(|value| Some(decode_part(&key, &value).ok()?.1.to_vec())))
}

/// Like `copy_of`, for an entry whose message may lack the stored payload `id`.
fn copy_of_stored(
    disk: &DiskReader,
    mut entry: QueueEntry,
    id: Option<PayloadId>,
    wanted: &Wanted,
) -> Result<Option<Vec<u8>>, ReadError> {
    let (Some(id), Some(message)) = (id, &mut entry.message) else {
        return Ok(copy_of(entry, wanted));
    };
    if let Wanted::Part {
        of_message,
        ordinal,
        ..
    } = *wanted
        && of_message == id.is_message()
    {
        return read_part(disk, id, ordinal);
    }
    if id.is_message()
        || !matches!(
            wanted,
            Wanted::Entry {
                with_payload: false,
                ..
            }
        )
    {
        let Some(whole) = disk
            .loaded
            .resolve(message, id, || disk.payload(id, false))?
        else {
            return Ok(None);
        };
        *message = whole;
    }
    Ok(copy_of(entry, wanted))
}

fn copy_of(mut entry: QueueEntry, wanted: &Wanted) -> Option<Vec<u8>> {
    let message = entry.message.as_mut()?;
    match *wanted {
        Wanted::Part {
            of_message,
            ordinal,
            ..
        } => {
            return part_of(&stored_bytes(message, of_message), ordinal).map(<[u8]>::to_vec);
        }
        Wanted::Entry {
            with_payload: false,
            ..
        } => *message = with_payload(message, Bytes::new()),
        Wanted::Entry { .. } | Wanted::ChannelMessage { .. } | Wanted::Event { .. } => {}
    }
    Some(encode(&entry))
}

fn report_of_move(event: &OutboxEvent) -> Option<OutboxEvent> {
    let receiver = match event {
        OutboxEvent::Assigned { client, .. } => Receiver::Client(client.clone()),
        OutboxEvent::AssignedFrom { group, .. } | OutboxEvent::Returned { group, .. } => {
            Receiver::SharedSubscription(group.full())
        }
        OutboxEvent::Lifecycle(_)
        | OutboxEvent::Dropped(_)
        | OutboxEvent::Expired(_)
        | OutboxEvent::ExpiredUnheard(_)
        | OutboxEvent::Publish { .. } => return None,
    };
    let Message {
        qos,
        received_at_ms: at_ms,
        ..
    } = **message_of_event(event)?;
    let message = unreadable_message(qos, at_ms);
    let reason = DropReason::InternalError;
    Some(OutboxEvent::Dropped(Dropped {
        message,
        qos,
        receiver,
        reason,
        cause: None,
        at_ms,
        rendered: RenderedOnce::default(),
    }))
}

/// What the payload store holds of a message.
fn stored_bytes(message: &Arc<Message>, is_whole: bool) -> Bytes {
    if is_whole {
        encode(message).into()
    } else {
        message.payload.clone()
    }
}

fn part_of(bytes: &[u8], ordinal: u32) -> Option<&[u8]> {
    bytes.chunks(PART_BYTES).nth(usize::try_from(ordinal).ok()?)
}

fn payload_of(key: &RecordKey) -> Option<PayloadId> {
    if let RecordKey::PayloadPart(id, _) = key {
        Some(*id)
    } else {
        None
    }
}

/// The record that takes the place of a channel's message without a good copy, given the summary of
/// its record.
pub fn channel_placeholder(summary: &[u8]) -> Option<Vec<u8>> {
    channel::placeholder(summary)
}

/// The damaged payloads that a scan of one shard's records has met. Payloads come before the
/// records that refer to them.
#[derive(Debug, Default)]
pub struct DamagedPayloads(BTreeSet<PayloadId>);

impl DamagedPayloads {
    /// Notes a damaged record if it is a part of a payload, and returns whether it is.
    pub fn add(&mut self, key: &[u8]) -> bool {
        let payload = RecordKey::decode(key).ok().as_ref().and_then(payload_of);
        self.0.extend(payload);
        payload.is_some()
    }

    /// Whether an intact record is a queued or retained message with one of these payloads.
    pub fn are_needed_by(&self, key: &[u8], value: &[u8]) -> bool {
        let reference = match RecordKey::decode(key) {
            Ok(RecordKey::Entry(..)) => decode_entry(key, value).map(|(_, reference)| reference),
            Ok(RecordKey::Retained(_)) => {
                decode_with_reference::<Message>(key, value).map(|(_, reference)| reference)
            }
            _ => return false,
        };
        reference
            .ok()
            .flatten()
            .is_some_and(|reference| self.0.contains(&reference.id))
    }
}

/// Names the message in a record, without its state.
pub fn describe(key: &[u8]) -> String {
    match RecordKey::decode(key) {
        Ok(RecordKey::Entry(QueueOwner::Session(client), seq)) => {
            format!("message {seq} in the queue of client {client:?}")
        }
        Ok(RecordKey::Entry(QueueOwner::Group(group), seq)) => {
            format!("message {seq} in the queue of {:?}", group.full())
        }
        Ok(RecordKey::Entry(QueueOwner::Backlog(id), position)) => {
            format!("message {position} in backlog {id} of offline sessions")
        }
        Ok(RecordKey::Channel(ChannelRecord::Message(id, number))) => {
            format!("message {number} of KubeMQ channel {id}")
        }
        Ok(RecordKey::Retained(topic)) => format!("the retained message of {topic:?}"),
        Ok(RecordKey::PayloadPart(..)) => "a payload".to_owned(),
        _ => format!("record {}", key.escape_ascii()),
    }
}
