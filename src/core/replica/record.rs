//! Encodes the state as key-value records, and loads it back.
//!
//! A value is one byte of format version followed by the fields in bincode. A released format never
//! changes: a new one is added, and the old one stays readable. A stored payload has one record per
//! part (see `payload_store`), which holds the format version, the total length (u64, big-endian)
//! and the bytes.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::command::SubscriptionRecord;
use super::consumer::reservation;
use super::event::OutboxEvent;
use super::expiry::DueKey;
use super::large_payload::{message_of_event_mut, with_payload};
use super::on_disk::ReadError;
use super::payload_store::PayloadId;
use super::record_key::{ConsumerRecord, QueueOwner, RecordKey};
use super::report::without_content;
use super::session::{Group, Queue, QueueEntry, QueueHead, Session};
use super::slot::{SEQ_MAX, Slot};
use super::state::{Head, State};
use crate::mqtt::{GroupId, Message, Origin};

/// A record of the state as it is stored and sent in snapshots: key and value, both versioned
/// encodings.
pub type Record = (Vec<u8>, Vec<u8>);

/// A stored record cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("record {key} has format version {found}, this program reads up to {known}")]
    NewerFormat { key: String, found: u8, known: u8 },
    #[error("record {key} is damaged: {what}")]
    Damaged { key: String, what: String },
}

/// The format of a record without a reference to the payload store.
const FORMAT: u8 = 1;
/// The format of a record whose message has a stored payload. The payload's id precedes the fields.
const FORMAT_WITH_PAYLOAD_ID: u8 = 2;
/// The format of a record whose whole message is in the payload store; since cluster version 5. The
/// id and the message's size (u64, big-endian) precede the fields, which keep only its expiry.
const FORMAT_WITH_MESSAGE_ID: u8 = 3;

/// A record's reference to the payload store.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reference {
    pub id: PayloadId,
    /// The size of the message, if all of it is in the store.
    message_bytes: Option<usize>,
}

/// Initial buffer size, enough for most records.
const RECORD_BYTES_USUAL: usize = 128;

/// Limits decoding, so that a corrupt length cannot cause a huge allocation.
const RECORD_BYTES_MAX: usize = 1 << 29;

impl State {
    /// All records, for a snapshot. An owner precedes the records that belong to it.
    pub fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let sorted = self.sessions.in_order();
        let sessions = || sorted.clone().into_iter();
        let head = std::iter::once_with(|| (RecordKey::Head.encode(), encode(&self.head)));
        let live = self.referenced_payloads();
        let payloads = self.payloads.parts(|id| live.contains(id)).into_iter().filter_map(|(id, ordinal)| {
            let key = RecordKey::PayloadPart(id, ordinal);
            Some((key.encode(), self.value(&key)?))
        });
        let skews = self.clock_skews.iter().map(|(node, skew_ms)| (RecordKey::ClockSkew(*node).encode(), encode(skew_ms)));
        let limits = self.limits.map(|limits| (RecordKey::Limits.encode(), encode(&limits)));
        let of_sessions = sessions().map(|s| (RecordKey::Session(s.client.clone()).encode(), encode(s)));
        let queue_heads = sessions().map(|s| (RecordKey::QueueHead(s.client.clone()).encode(), encode(&s.queue_head)));
        let subscriptions = sessions().flat_map(|s| {
            s.subscriptions
                .iter()
                .map(|(filter, kept)| (RecordKey::Subscription(s.client.clone(), filter.clone()).encode(), encode(kept)))
        });
        let received = sessions().flat_map(|s| {
            s.received.iter().map(|packet_id| (RecordKey::Received(s.client.clone(), *packet_id).encode(), encode(&())))
        });
        let entries = sessions().flat_map(|s| self.entry_records(&s.queue, QueueOwner::Session(s.client.clone())));
        let groups = self.groups.iter().map(|(id, group)| (RecordKey::Group(id.clone()).encode(), encode(group)));
        let group_entries =
            self.groups.iter().flat_map(|(id, group)| self.entry_records(&group.queue, QueueOwner::Group(id.clone())));
        let assigned = self.assigned.iter().flat_map(|(client, groups)| {
            groups.iter().map(|(seq, group)| (RecordKey::Assigned(client.clone(), *seq).encode(), encode(group)))
        });
        let cursors = self.retained_cursors.iter().flat_map(|(client, cursors)| {
            cursors
                .iter()
                .map(|(filter, cursor)| (RecordKey::RetainedCursor(client.clone(), filter.clone()).encode(), encode(cursor)))
        });
        let windows =
            sessions().filter(|s| s.window != 0).map(|s| (RecordKey::Window(s.client.clone()).encode(), encode(&s.window)));
        let consumers = (self.consumers.iter().map(|(client, bytes)| (ConsumerRecord::Limit(client.clone()), encode(bytes))))
            .chain(self.checkpoints.iter().map(|(name, saved)| (ConsumerRecord::Checkpoint(name.clone()), encode(saved))))
            .map(|(record, value)| (RecordKey::Consumer(record).encode(), value));
        let declared = self.declared.iter().map(|(id, nodes)| (RecordKey::Declared(id.clone()).encode(), encode(nodes)));
        let retained = self.retained.iter().map(|message| {
            let key = RecordKey::Retained(message.topic.clone());
            (key.encode(), retained_value(message, self.reference_of(&key)))
        });
        let outbox = self.outbox.iter().map(|(position, event)| {
            let key = RecordKey::Outbox(*position);
            (key.encode(), event_value(event, self.reference_of(&key)))
        });
        Box::new(
            head.chain(payloads)
                .chain(skews)
                .chain(limits)
                .chain(of_sessions)
                .chain(queue_heads)
                .chain(subscriptions)
                .chain(received)
                .chain(entries)
                .chain(assigned)
                .chain(windows)
                .chain(cursors)
                .chain(consumers)
                .chain(groups)
                .chain(group_entries)
                .chain(declared)
                .chain(retained)
                .chain(outbox)
                .chain(self.channel_records()),
        )
    }

    /// Loads one record. Pass records in key order or in the order of `records`, then call
    /// `finish_load`.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let parsed = RecordKey::decode(key).map_err(|what| damaged(key, what))?;
        match parsed {
            RecordKey::Head => self.head = decode::<Head>(key, value)?,
            RecordKey::PayloadPart(id, ordinal) => {
                let (bytes_total, part) = decode_part(key, value)?;
                self.payloads.load((id, ordinal), bytes_total, part, self.disk.is_some()).map_err(|what| damaged(key, what))?;
            }
            RecordKey::ClockSkew(node) => {
                self.clock_skews.insert(node, decode(key, value)?);
            }
            RecordKey::Channel(record) => self.load_channel_record(record, key, value)?,
            RecordKey::Limits => self.limits = Some(decode(key, value)?),
            RecordKey::Session(client) => {
                let session: Session = decode(key, value)?;
                if session.client != client {
                    return Err(damaged(key, "its client id does not match the key"));
                }
                // Shield all entries for now; `finish_load` builds the expiry index.
                let queue = Queue { shielded: u32::MAX, ..Queue::default() };
                self.sessions.insert(Session { queue, ..session });
            }
            RecordKey::QueueHead(client) => {
                let head = decode::<QueueHead>(key, value)?;
                check_head(key, &head)?;
                self.owner(key, &client)?.queue_head = head;
            }
            RecordKey::Subscription(client, filter) => {
                let kept: SubscriptionRecord = decode(key, value)?;
                if kept.filter != filter {
                    return Err(damaged(key, "its filter does not match the key"));
                }
                self.owner(key, &client)?.subscriptions.insert(filter, kept);
            }
            RecordKey::Received(client, packet_id) => {
                decode::<()>(key, value)?;
                self.owner(key, &client)?.received.insert(packet_id);
            }
            RecordKey::Entry(QueueOwner::Session(client), seq) => {
                check_order(&self.owner(key, &client)?.queue, key, seq)?;
                let slot = self.load_slot(key, value, seq)?;
                self.owner(key, &client)?.queue.append(slot);
            }
            RecordKey::Assigned(client, seq) => {
                self.owner(key, &client)?;
                let group: GroupId = decode(key, value)?;
                self.assigned.entry(client).or_default().insert(seq, group);
            }
            RecordKey::Consumer(ConsumerRecord::Checkpoint(name)) => _ = self.checkpoints.insert(name, decode(key, value)?),
            RecordKey::Consumer(ConsumerRecord::Limit(client)) => {
                self.owner(key, &client)?;
                self.consumers.insert(client, decode(key, value)?);
            }
            RecordKey::Window(client) => self.owner(key, &client)?.window = decode(key, value)?,
            RecordKey::RetainedCursor(client, filter) => {
                self.owner(key, &client)?;
                self.retained_cursors.entry(client).or_default().insert(filter, decode(key, value)?);
            }
            RecordKey::Declared(id) => {
                self.declared.insert(id, decode(key, value)?);
            }
            RecordKey::Group(id) => {
                let group = decode::<Group>(key, value)?;
                check_head(key, &group.queue_head)?;
                let queue = Queue { reserved_seq: group.queue_head.sent_seq, ..Queue::default() };
                self.groups.insert(id, Group { queue, ..group });
            }
            RecordKey::Entry(QueueOwner::Group(id), seq) => {
                let missing = || damaged(key, "its group is missing");
                check_order(&self.groups.get(&id).ok_or_else(missing)?.queue, key, seq)?;
                let slot = self.load_slot(key, value, seq)?;
                self.groups.get_mut(&id).ok_or_else(missing)?.queue.append(slot);
            }
            RecordKey::Retained(topic) => {
                let (message, id) = self.decode_with_payload(key, value, |message: &mut Arc<Message>| Some(message))?;
                if message.topic != topic {
                    return Err(damaged(key, "its topic does not match the key"));
                }
                self.payloads.refer(&RecordKey::Retained(topic), id);
                self.retained.insert(message);
            }
            RecordKey::Outbox(position) => {
                if self.outbox.back().is_some_and(|(last, _)| *last >= position) {
                    return Err(damaged(key, "it is out of order"));
                }
                let (event, id) = self.decode_with_payload(key, value, message_of_event_mut)?;
                self.payloads.refer(&RecordKey::Outbox(position), id);
                self.push_outbox(position, Arc::new(event));
            }
        }
        Ok(())
    }

    /// Rebuilds the derived state: deadlines, counts and connections per node.
    pub fn finish_load(&mut self) {
        if let Err(error) = self.payloads.finish_load(self.disk.as_ref()) {
            self.fail(error);
        }
        self.connected.clear();
        self.due = super::expiry::DueTimes::default();
        self.queued_count = 0;
        self.subscription_count = 0;
        self.sessions.for_each_mut(|session| {
            let client = &session.client;
            if let Some(connection) = session.connection {
                *self.connected.entry((connection.node, connection.incarnation)).or_default() += 1;
            }
            session.queue.shield(usize::MAX);
            session.queue.set_begun(session.queue_head.sent_seq);
            session.queue.shield(if session.connection.is_some() { session.window() } else { 0 });
            if self.consumers.contains_key(client) {
                session.queue.reserve(reservation(self.checkpoints.get(client), &session.queue_head));
            }
            self.due.change(None, session.will_due_ms, || DueKey::Will(client.clone()));
            self.due.change(None, session.expires_at_ms, || DueKey::Session(client.clone()));
            let queue_due_ms = session.queue.next_expiry_ms();
            self.due.change(None, queue_due_ms, || DueKey::Queue(QueueOwner::Session(client.clone())));
            self.queued_count += session.queue.entries.len();
            self.subscription_count += session.subscriptions.len();
        });
        for (id, group) in &self.groups {
            self.due.change(None, group.queue.next_expiry_ms(), || DueKey::Queue(QueueOwner::Group(id.clone())));
            self.queued_count += group.queue.entries.len();
        }
        for message in self.retained.iter() {
            self.due.change(None, message.expires_at_ms(), || DueKey::Retained(message.topic.clone()));
        }
        self.finish_loading_channels();
    }

    fn owner(&mut self, key: &[u8], client: &ByteString) -> Result<&mut Session, RecordError> {
        self.sessions.get_mut(client).ok_or_else(|| damaged(key, "its session is missing"))
    }

    /// The value of a record; `None` where the state has no such record.
    pub(super) fn value(&self, key: &RecordKey) -> Option<Vec<u8>> {
        match key {
            RecordKey::Head => Some(encode(&self.head)),
            RecordKey::PayloadPart(id, ordinal) => {
                let Some((bytes_total, part)) = self.payloads.part(*id, *ordinal) else {
                    return if self.payloads.is_stored(*id, *ordinal) { self.stored_value(key) } else { None };
                };
                Some([&[FORMAT][..], &bytes_total.to_be_bytes(), part].concat())
            }
            RecordKey::ClockSkew(node) => self.clock_skews.get(node).map(encode),
            RecordKey::Channel(record) => self.channels.changed_value(record),
            RecordKey::Limits => self.limits.as_ref().map(encode),
            RecordKey::Session(client) => self.sessions.get(client).map(encode),
            RecordKey::QueueHead(client) => self.sessions.get(client).map(|session| encode(&session.queue_head)),
            RecordKey::Subscription(client, filter) => self.sessions.get(client)?.subscriptions.get(filter).map(encode),
            RecordKey::Received(client, packet_id) => {
                self.sessions.get(client)?.received.contains(packet_id).then(|| encode(&()))
            }
            RecordKey::Assigned(client, seq) => self.assigned.get(client)?.get(seq).map(encode),
            RecordKey::Window(client) => {
                let window = self.sessions.get(client)?.window;
                (window != 0).then(|| encode(&window))
            }
            RecordKey::RetainedCursor(client, filter) => self.retained_cursors.get(client)?.get(filter).map(encode),
            RecordKey::Consumer(ConsumerRecord::Limit(client)) => self.consumers.get(client).map(encode),
            RecordKey::Consumer(ConsumerRecord::Checkpoint(name)) => self.checkpoints.get(name).map(encode),
            RecordKey::Declared(id) => self.declared.get(id).map(encode),
            RecordKey::Group(id) => self.groups.get(id).map(encode),
            RecordKey::Entry(owner, seq) => {
                let queue = self.queue_of(owner)?;
                self.slot_value(owner, queue.entries.get(queue.find(*seq)?)?)
            }
            RecordKey::Retained(topic) => self.retained.get(topic).map(|message| retained_value(message, self.reference_of(key))),
            RecordKey::Outbox(position) => self.outbox_event(*position).map(|event| event_value(event, self.reference_of(key))),
        }
    }

    fn entry_records<'a>(&'a self, queue: &'a Queue, owner: QueueOwner) -> impl Iterator<Item = Record> + 'a {
        queue.entries.iter().filter_map(move |slot| Some((owner.entry_key(slot.seq()), self.slot_value(&owner, slot)?)))
    }

    pub(super) fn slot_value(&self, owner: &QueueOwner, slot: &Slot) -> Option<Vec<u8>> {
        match slot.entry() {
            Some(entry) => Some(encode_referring(entry, self.payloads.id_of(slot), |entry| entry.message.as_mut())),
            None => self.stored_value(&RecordKey::Entry(owner.clone(), slot.seq())),
        }
    }

    /// Loads a queue entry. With a disk, its message stays there.
    fn load_slot(&mut self, key: &[u8], value: &[u8], seq: u64) -> Result<Slot, RecordError> {
        let (mut slot, id) = if self.disk.is_some() {
            let (entry, reference) = decode_entry(key, value)?;
            let bytes = match reference {
                Some(Reference { id, .. }) if !self.payloads.is_complete(id) => return Err(damaged(key, PAYLOAD_MISSING)),
                Some(Reference { id, message_bytes }) => message_bytes.unwrap_or(entry.size_bytes() + self.payloads.length(id)),
                None => entry.size_bytes(),
            };
            (Slot::stub_of(&entry, bytes), reference.map(|reference| reference.id))
        } else {
            let (entry, id) = self.decode_with_payload(key, value, |entry: &mut QueueEntry| entry.message.as_mut())?;
            (Slot::new(entry), id)
        };
        if slot.seq() != seq {
            return Err(damaged(key, "its sequence number does not match the key"));
        }
        self.payloads.entry_added(slot.bytes());
        self.payloads.entry_written(&mut slot, id);
        Ok(slot)
    }

    /// Decodes a record, and completes its message from the payload store if it refers to that.
    fn decode_with_payload<T: DeserializeOwned>(
        &mut self,
        key: &[u8],
        value: &[u8],
        message: impl FnOnce(&mut T) -> Option<&mut Arc<Message>>,
    ) -> Result<(T, Option<PayloadId>), RecordError> {
        let (mut decoded, reference) = decode_with_reference::<T>(key, value)?;
        let Some(Reference { id, .. }) = reference else { return Ok((decoded, None)) };
        let message = message(&mut decoded).ok_or_else(|| damaged(key, NO_MESSAGE))?;
        *message = self.resolve(message, id).map_err(|error| damaged(key, error))?;
        self.payloads.adopt(id, message);
        Ok((decoded, Some(id)))
    }

    /// Completes the message of a record that refers to `id`.
    pub(super) fn resolve(&self, stored: &Message, id: PayloadId) -> Result<Arc<Message>, ReadError> {
        let read = || self.payloads.read(id, self.disk.as_ref());
        self.payloads.loaded().resolve(stored, id, read)?.ok_or_else(|| ReadError(PAYLOAD_MISSING.to_owned()))
    }
}

const PAYLOAD_MISSING: &str = "its payload is missing or incomplete";
const NO_MESSAGE: &str = "it has a payload and no message";

pub(super) fn retained_value(message: &Arc<Message>, id: Option<PayloadId>) -> Vec<u8> {
    encode_referring(Arc::clone(message), id, |message| Some(message))
}

fn event_value(event: &OutboxEvent, id: Option<PayloadId>) -> Vec<u8> {
    if id.is_some() { encode_referring(event.clone(), id, message_of_event_mut) } else { encode(event) }
}

/// Encodes a record without the part of its message that is stored as `id`.
fn encode_referring<T: Serialize>(
    mut fields: T,
    id: Option<PayloadId>,
    message: impl FnOnce(&mut T) -> Option<&mut Arc<Message>>,
) -> Vec<u8> {
    let (Some(id), Some(message)) = (id, message(&mut fields)) else { return encode(&fields) };
    let start = if id.is_message() {
        let bytes = message.size_bytes() as u64;
        *message = Arc::new(Message { topic: ByteString::new(), origin: Origin::Broker, ..without_content(message) });
        [&[FORMAT_WITH_MESSAGE_ID][..], &id.encode(), &bytes.to_be_bytes()].concat()
    } else {
        *message = with_payload(message, Bytes::new());
        [&[FORMAT_WITH_PAYLOAD_ID][..], &id.encode()].concat()
    };
    encode_after(start, &fields)
}

/// Decodes a queue entry. If a reference is returned, the message is incomplete.
pub(super) fn decode_entry(key: &[u8], value: &[u8]) -> Result<(QueueEntry, Option<Reference>), RecordError> {
    let (entry, reference) = decode_with_reference::<QueueEntry>(key, value)?;
    if reference.is_some() && entry.message.is_none() { Err(damaged(key, NO_MESSAGE)) } else { Ok((entry, reference)) }
}

/// Decodes a record's fields and its reference to the payload store, if any.
pub(super) fn decode_with_reference<T: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
) -> Result<(T, Option<Reference>), RecordError> {
    let (format, rest) = match value.split_first() {
        Some((format @ (&FORMAT_WITH_PAYLOAD_ID | &FORMAT_WITH_MESSAGE_ID), rest)) => (*format, rest),
        Some((&found, _)) if found > FORMAT_WITH_MESSAGE_ID => {
            return Err(RecordError::NewerFormat { key: shown(key), found, known: FORMAT_WITH_MESSAGE_ID });
        }
        _ => return Ok((decode(key, value)?, None)),
    };
    let short = || damaged(key, "it is too short");
    let (id, mut fields) = rest.split_at_checked(PayloadId::BYTES).ok_or_else(short)?;
    let id = PayloadId::decode(id).ok_or_else(short)?;
    if id.is_message() != (format == FORMAT_WITH_MESSAGE_ID) {
        return Err(damaged(key, "its format does not match its payload"));
    }
    let mut message_bytes = None;
    if id.is_message() {
        let (bytes, rest) = fields.split_first_chunk().ok_or_else(short)?;
        (message_bytes, fields) = (Some(usize::try_from(u64::from_be_bytes(*bytes)).unwrap_or(usize::MAX)), rest);
    }
    Ok((decode_fields(key, fields)?, Some(Reference { id, message_bytes })))
}

fn check_head(key: &[u8], head: &QueueHead) -> Result<(), RecordError> {
    if head.next_seq > SEQ_MAX { Err(damaged(key, "its sequence number is too large")) } else { Ok(()) }
}

fn check_order(queue: &Queue, key: &[u8], seq: u64) -> Result<(), RecordError> {
    if queue.entries.back().is_some_and(|last| last.seq() >= seq) { Err(damaged(key, "it is out of order")) } else { Ok(()) }
}

#[expect(
    clippy::expect_used,
    reason = "writing to memory cannot fail, and bincode can express all fields of records: tests write each kind"
)]
fn encode_after<T: Serialize>(mut bytes: Vec<u8>, value: &T) -> Vec<u8> {
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard()).expect("record in bincode");
    bytes
}

pub(super) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(RECORD_BYTES_USUAL);
    bytes.push(FORMAT);
    encode_after(bytes, value)
}

/// Decodes a payload part into the total length and the part's bytes.
pub(super) fn decode_part<'a>(key: &[u8], value: &'a [u8]) -> Result<(u64, &'a [u8]), RecordError> {
    match value.split_first() {
        Some((&FORMAT, rest)) => {
            let (bytes_total, part) = rest.split_first_chunk().ok_or_else(|| damaged(key, "it is too short"))?;
            Ok((u64::from_be_bytes(*bytes_total), part))
        }
        Some((&found, _)) => Err(RecordError::NewerFormat { key: shown(key), found, known: FORMAT }),
        None => Err(damaged(key, "it is empty")),
    }
}

pub(super) fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, RecordError> {
    match value.split_first() {
        None => Err(damaged(key, "it is empty")),
        Some((0, _)) => Err(damaged(key, "format version 0 does not exist")),
        Some((&FORMAT, fields)) => decode_fields(key, fields),
        Some((&found, _)) => Err(RecordError::NewerFormat { key: shown(key), found, known: FORMAT }),
    }
}

fn decode_fields<T: DeserializeOwned>(key: &[u8], fields: &[u8]) -> Result<T, RecordError> {
    let config = bincode::config::standard().with_limit::<RECORD_BYTES_MAX>();
    match bincode::serde::decode_from_slice(fields, config) {
        Ok((decoded, length)) if length == fields.len() => Ok(decoded),
        Ok(_) => Err(damaged(key, "bytes are left over")),
        Err(error) => Err(damaged(key, error)),
    }
}

pub(super) fn damaged(key: &[u8], what: impl ToString) -> RecordError {
    RecordError::Damaged { key: shown(key), what: what.to_string() }
}

/// Formats a key with non-printable bytes escaped.
fn shown(key: &[u8]) -> String {
    key.escape_ascii().to_string()
}
