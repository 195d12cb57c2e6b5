//! Turns the stored records of all shards into the items of a backup, one record at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;

use super::backlog::{ExportedBacklog, cursors_item};
use super::cut::Cut;
use super::item::{
    EntryItem, Held, Item, Owner, ServiceItem, SessionItem, Shared, WillItem, shift_header,
};
use crate::mqtt::Message;
use crate::mqtt::topic_name::is_bridge_state;
use crate::replica::access::{self, Import};
use crate::replica::channel;
use crate::replica::command::Target;
use crate::replica::ids::ShardId;
use crate::replica::message::{shift, shifted};
use crate::replica::queues::{Cursor, QueueEntry, QueueHead, Slot, decode_entry};
use crate::replica::records::{
    AccessRecord, PayloadId, QueueOwner, RecordError, RecordKey, Reference, damaged, decode,
    decode_part, decode_with_reference,
};
use crate::replica::sessions::{DueWill, Lifetime, StoredSession, decode_session, is_internal};

/// The state of an export. It holds a few numbers per session, shared payload and entry of a backlog
/// of one shard, the messages that were between shards, and one payload.
#[derive(Debug)]
pub struct Exporter<'a> {
    cut: &'a Cut,
    /// Messages between shards, by the queue that they were going to.
    arriving: BTreeMap<Owner, Vec<EntryItem>>,
    /// Retained messages between shards. They replace the stored ones.
    to_retain: BTreeMap<ByteString, Arc<Message>>,
    shared_count: u64,
    shard: ShardExport,
}

#[derive(Debug, Default)]
struct ShardExport {
    number: u16,
    channels: channel::Exporter,
    to_wall_ms: i64,
    /// The payload whose parts are being read.
    payload: Option<(PayloadId, Vec<u8>)>,
    shared: BTreeMap<PayloadId, u64>,
    /// The payloads that were left out.
    lost: BTreeSet<PayloadId>,
    /// The `seq` below which an owner's entries belong to a removed queue.
    removed: BTreeMap<QueueOwner, u64>,
    backlogs: BTreeMap<u64, ExportedBacklog>,
    /// The cursors of the sessions whose queues have not ended yet.
    cursors: BTreeMap<ByteString, Vec<Cursor>>,
    /// The persistent sessions.
    sessions: BTreeMap<ByteString, Exported>,
    /// The queue whose entries are being read.
    queue: Option<Owner>,
    /// The keys of a committed import that is not merged yet. Its records replace the others.
    imported: Option<BTreeSet<Arc<str>>>,
}

#[derive(Debug, Clone, Copy)]
struct Exported {
    is_connected: bool,
    has_will: bool,
    sent_seq: u64,
}

impl<'a> Exporter<'a> {
    pub fn new(cut: &'a Cut) -> Self {
        Self {
            cut,
            arriving: BTreeMap::new(),
            to_retain: BTreeMap::new(),
            shared_count: 0,
            shard: ShardExport::default(),
        }
    }

    /// Adds a message that was on its way to a queue. Call it before the first record.
    pub fn add_arriving(&mut self, message: &Arc<Message>, target: Target) {
        let mut entry = QueueEntry::for_group(message);
        let owner = match target {
            Target::Session {
                client,
                qos,
                retain,
                subscription_ids,
                retained_origin,
                routing_ns,
            } => {
                entry = QueueEntry {
                    qos,
                    retain,
                    subscription_ids,
                    retained_origin,
                    routing_ns,
                    ..entry
                };
                Owner::Session(client)
            }
            // A member has not been sent the message, so it is still the shared subscription's.
            Target::Group { group, .. }
            | Target::Member { group, .. }
            | Target::Returned { group } => Owner::Group(group),
        };
        let item = entry_item(
            owner.clone(),
            entry,
            false,
            Some(Held::whole(Arc::clone(message))),
        );
        self.arriving.entry(owner).or_default().push(item);
    }

    /// Adds a message that was on its way to be retained. Call it before the first record.
    pub fn add_to_retain(&mut self, message: &Arc<Message>) {
        self.to_retain
            .insert(message.topic.clone(), Arc::clone(message));
    }

    pub fn begin_shard(&mut self, shard: ShardId, out: &mut Vec<Item>) {
        self.end_shard(out);
        self.shard = ShardExport {
            number: shard.0,
            to_wall_ms: self.cut.to_wall_ms(shard),
            ..ShardExport::default()
        };
    }

    /// Appends the items for one record to `out`. Pass a shard's records in key order. An empty
    /// value stands for a damaged message that was delivered or given up since.
    pub fn record(
        &mut self,
        key: &[u8],
        value: &[u8],
        out: &mut Vec<Item>,
    ) -> Result<(), RecordError> {
        match RecordKey::decode(key).map_err(|what| damaged(key, what))? {
            RecordKey::PayloadPart(id, _) if value.is_empty() => _ = self.shard.lost.insert(id),
            RecordKey::Entry(..) | RecordKey::Channel(_) if value.is_empty() => {}
            RecordKey::PayloadPart(id, _) => self.payload_part(id, key, value, out)?,
            RecordKey::Session(_) => {
                let (_, value) = Lifetime::split(key, value)?;
                self.session(decode_session(key, value)?.0, out)
            }
            RecordKey::QueueHead(client) => {
                if let Some(session) = self.shard.sessions.get_mut(&client) {
                    session.sent_seq = decode::<QueueHead>(key, value)?.sent_seq;
                }
            }
            RecordKey::Subscription(client, _) => {
                if self.shard.sessions.contains_key(&client) && !is_internal(&client) {
                    out.push(Item::Subscription {
                        client,
                        subscription: decode(key, value)?,
                    });
                }
            }
            // A connected client releases its identifiers within moments and then reuses them. If
            // they were restored, its new messages would be discarded as resends.
            RecordKey::Received(client, packet_id) => {
                if self
                    .shard
                    .sessions
                    .get(&client)
                    .is_some_and(|session| !session.is_connected)
                {
                    out.push(Item::Received { client, packet_id });
                }
            }
            RecordKey::RetainedCursor(client, filter) => {
                if self.shard.sessions.contains_key(&client) {
                    out.push(Item::AwaitsRetained { client, filter });
                }
            }
            RecordKey::DueWill(_) => self.due_will(decode(key, value)?, out),
            RecordKey::Removed(owner) => _ = self.shard.removed.insert(owner, decode(key, value)?),
            RecordKey::Entry(owner, seq) if Some(&seq) < self.shard.removed.get(&owner) => {}
            RecordKey::Entry(owner, seq) => self.entry(owner, seq, (key, value), out)?,
            RecordKey::Backlog(id) => {
                let backlog = ExportedBacklog::new(decode(key, value)?);
                self.shard.backlogs.insert(id, backlog);
            }
            RecordKey::Cursors(client) => {
                _ = self.shard.cursors.insert(client, decode(key, value)?)
            }
            RecordKey::Retained(topic) => {
                if !self.to_retain.contains_key(&topic) && !is_statistic(&topic) {
                    let (message, reference) = decode_with_reference::<Arc<Message>>(key, value)?;
                    if !self.is_lost(reference) {
                        out.push(Item::Retained(self.held(key, &message, reference)?));
                    }
                }
            }
            RecordKey::Channel(_) => match self.shard.channels.record(key, value)? {
                Some(channel::Exported::Channel(channel)) => out.push(Item::Channel(channel)),
                Some(channel::Exported::Message {
                    key,
                    mut message,
                    transfer,
                }) => {
                    if transfer.is_none_or(|transfer| {
                        !self.cut.has_accepted(ShardId(self.shard.number), &transfer)
                    }) {
                        shift_header(&mut message.header, self.shard.to_wall_ms);
                        out.push(Item::ChannelMessage { key, message });
                    }
                }
                Some(channel::Exported::Accepted(_)) | None => {}
            },
            RecordKey::Access(record) => self.access(record, key, value, out)?,
            // These describe the cluster, its configuration or a connection. `Cut` covers the
            // outbox.
            RecordKey::Head
            | RecordKey::ClockSkew(_)
            | RecordKey::Rules
            | RecordKey::ChecksAllWills
            | RecordKey::PartlyTaken(_)
            | RecordKey::BacklogCounter
            | RecordKey::KeptUpload(_)
            | RecordKey::ExcessMax
            | RecordKey::Shortage
            | RecordKey::Excess(_)
            | RecordKey::Limits
            | RecordKey::Consumer(_)
            | RecordKey::Ended(_)
            | RecordKey::Assigned(..)
            | RecordKey::Window(_)
            | RecordKey::Interrupted(_)
            | RecordKey::Limited(_)
            | RecordKey::AssumedSent(_)
            | RecordKey::EndedAhead(_)
            | RecordKey::Unconfirmed(_)
            | RecordKey::Held(_)
            | RecordKey::GroupEpoch(_)
            | RecordKey::FirstGroupSeq
            | RecordKey::Claim(_)
            | RecordKey::Unretained(_)
            | RecordKey::RetainedCopy(_)
            | RecordKey::Group(_)
            | RecordKey::Declared(_)
            | RecordKey::MemberWait
            | RecordKey::Waiting(..)
            | RecordKey::CutOff(_)
            | RecordKey::Outbox(_) => {}
        }
        Ok(())
    }

    /// Appends the items that remain after the last shard.
    pub fn finish(mut self, out: &mut Vec<Item>) {
        self.end_shard(out);
        out.extend(self.arriving.into_values().flatten().map(Item::Entry));
        let retained = self
            .to_retain
            .into_values()
            .filter(|message| !message.payload.is_empty());
        out.extend(retained.map(|message| Item::Retained(Held::whole(message))));
    }

    fn access(
        &mut self,
        record: AccessRecord,
        key: &[u8],
        value: &[u8],
        out: &mut Vec<Item>,
    ) -> Result<(), RecordError> {
        let imported = &mut self.shard.imported;
        let in_effect = match record {
            AccessRecord::Import => {
                *imported = decode::<Import>(key, value)?
                    .is_committed()
                    .then(BTreeSet::new);
                None
            }
            AccessRecord::Staged(name) => imported
                .as_mut()
                .is_some_and(|keys| keys.insert(Arc::clone(&name)))
                .then_some(name),
            AccessRecord::Merged(name) => imported
                .as_ref()
                .is_none_or(|keys| !keys.contains(&name))
                .then_some(name),
        };
        if let Some(name) = in_effect.filter(|name| !name.starts_with(access::BANS)) {
            let text = &decode::<String>(key, value)?;
            out.push(Item::from(ServiceItem::AccessRecord { key: &name, text }));
        }
        Ok(())
    }

    /// Collects a payload's parts. An unfinished upload is never completed, so it is left out.
    fn payload_part(
        &mut self,
        id: PayloadId,
        key: &[u8],
        value: &[u8],
        out: &mut Vec<Item>,
    ) -> Result<(), RecordError> {
        let (bytes_total, part) = decode_part(key, value)?;
        let mut bytes = self
            .shard
            .payload
            .take()
            .filter(|(current, _)| *current == id)
            .map(|(_, bytes)| bytes)
            .unwrap_or_default();
        bytes.extend_from_slice(part);
        if (bytes.len() as u64) < bytes_total {
            self.shard.payload = Some((id, bytes));
            return Ok(());
        }
        out.push(Item::Shared(if id.is_message() {
            Shared::Message(shifted(&decode(key, &bytes)?, self.shard.to_wall_ms))
        } else {
            Shared::Payload(bytes.into())
        }));
        self.shard.shared.insert(id, self.shared_count);
        self.shared_count += 1;
        Ok(())
    }

    /// Of a connector only the queue is exported, because the rest is configuration.
    fn session(&mut self, session: StoredSession, out: &mut Vec<Item>) {
        let by_ms = self.shard.to_wall_ms;
        if session.is_persistent() {
            self.shard.sessions.insert(
                session.client.clone(),
                Exported {
                    is_connected: session.connection.is_some(),
                    has_will: session.will.is_some(),
                    sent_seq: 0,
                },
            );
        }
        if session.is_persistent() && !is_internal(&session.client) {
            out.push(Item::Session(SessionItem {
                facts: Arc::new(session.facts.without_login()),
                session_expiry_interval_s: session.session_expiry_interval_s,
                expires_at_ms: session.expires_at_ms.map(|at_ms| shift(at_ms, by_ms)),
            }));
            let inline = session.subscriptions.values().cloned();
            out.extend(inline.map(|subscription| Item::Subscription {
                client: session.client.clone(),
                subscription,
            }));
        }
        if let Some(will) = session.will {
            let due_at_ms = session.will_due_ms.map(|at_ms| shift(at_ms, by_ms));
            out.push(Item::Will(WillItem {
                client: session.client,
                will,
                due_at_ms,
            }));
        }
    }

    /// A restored session has room for one Will, so its own replaces one that awaits its check.
    fn due_will(&mut self, due: DueWill, out: &mut Vec<Item>) {
        let client = due.facts.client_id.clone();
        let session = self.shard.sessions.get_mut(&client);
        if session.is_none_or(|it| !std::mem::replace(&mut it.has_will, true)) {
            out.push(Item::Will(WillItem {
                client,
                will: due.will,
                due_at_ms: Some(shift(due.due_ms, self.shard.to_wall_ms)),
            }));
        }
    }

    fn entry(
        &mut self,
        owner: QueueOwner,
        seq: u64,
        (key, value): (&[u8], &[u8]),
        out: &mut Vec<Item>,
    ) -> Result<(), RecordError> {
        let (owner, sent_seq) = match owner {
            QueueOwner::Session(client) => {
                let Some(session) = self.shard.sessions.get(&client) else {
                    return Ok(());
                };
                (Owner::Session(client), session.sent_seq)
            }
            QueueOwner::Group(group) => (Owner::Group(group), 0),
            QueueOwner::Backlog(id) => return self.backlog_entry(id, key, value, out),
        };
        self.switch_queue(Some(&owner), out);
        if let Some(link) = Slot::from_linked_value(seq, key, value)?.and_then(|it| it.link()) {
            let backlog = self.shard.backlogs.get(&link.backlog);
            let number = backlog.and_then(|backlog| backlog.number_of(link.position));
            out.extend(number.map(|number| Item::Linked {
                client: owner.key(),
                seq,
                was_sent: seq <= sent_seq,
                number,
                options: link.options,
            }));
            return Ok(());
        }
        let (entry, reference) = decode_entry(key, value)?;
        if self.is_lost(reference) {
            return Ok(());
        }
        let message = entry
            .message
            .as_ref()
            .map(|message| self.held(key, message, reference))
            .transpose()?;
        let was_sent = entry.seq <= sent_seq || message.is_none();
        out.push(Item::Entry(entry_item(owner, entry, was_sent, message)));
        Ok(())
    }

    fn backlog_entry(
        &mut self,
        id: u64,
        key: &[u8],
        value: &[u8],
        out: &mut Vec<Item>,
    ) -> Result<(), RecordError> {
        let (entry, reference) = decode_entry(key, value)?;
        let Some(message) = entry.message.as_ref().filter(|_| !self.is_lost(reference)) else {
            return Ok(());
        };
        let message = self.held(key, message, reference)?;
        let backlog = self.shard.backlogs.get_mut(&id);
        let backlog = backlog.ok_or_else(|| damaged(key, "its backlog is missing"))?;
        let entry = backlog.add(self.shared_count, entry, message);
        out.push(Item::Shared(Shared::Entry(Box::new(entry))));
        self.shared_count += 1;
        Ok(())
    }

    /// Ends the last queue, and those that have only cursors.
    fn end_shard(&mut self, out: &mut Vec<Item>) {
        self.switch_queue(None, out);
        while let Some(client) = self.shard.cursors.keys().next().cloned() {
            self.end_queue(&Owner::Session(client), out);
        }
    }

    fn switch_queue(&mut self, next: Option<&Owner>, out: &mut Vec<Item>) {
        if self.shard.queue.as_ref() == next {
            return;
        }
        if let Some(ended) = std::mem::replace(&mut self.shard.queue, next.cloned()) {
            self.end_queue(&ended, out);
        }
    }

    /// Appends a session's cursors, and then the messages that were on their way to the queue.
    fn end_queue(&mut self, owner: &Owner, out: &mut Vec<Item>) {
        if let Owner::Session(client) = owner
            && let Some(cursors) = self.shard.cursors.remove(client)
            && self.shard.sessions.contains_key(client)
        {
            out.extend(cursors_item(client.clone(), &cursors, &self.shard.backlogs));
        }
        let arriving = self.arriving.remove(owner);
        out.extend(arriving.into_iter().flatten().map(Item::Entry));
    }

    fn is_lost(&self, reference: Option<Reference>) -> bool {
        reference.is_some_and(|reference| self.shard.lost.contains(&reference.id))
    }

    fn held(
        &self,
        key: &[u8],
        message: &Arc<Message>,
        reference: Option<Reference>,
    ) -> Result<Held, RecordError> {
        let number = |reference: Reference| self.shard.shared.get(&reference.id).copied();
        let shared = reference
            .map(|reference| {
                number(reference).ok_or_else(|| damaged(key, "its payload is missing"))
            })
            .transpose()?;
        Ok(Held {
            message: shifted(message, self.shard.to_wall_ms),
            shared,
        })
    }
}

/// Whether the topic has a `$SYS` value. These describe the running cluster, which publishes its
/// own.
pub fn is_statistic(topic: &str) -> bool {
    topic.starts_with("$SYS/broker/") && !is_bridge_state(topic)
}

fn entry_item(owner: Owner, entry: QueueEntry, was_sent: bool, message: Option<Held>) -> EntryItem {
    let QueueEntry {
        seq,
        qos,
        retain,
        retained_origin,
        subscription_ids,
        routing_ns,
        ..
    } = entry;
    EntryItem {
        owner,
        seq,
        was_sent,
        qos,
        retain,
        retained_origin,
        subscription_ids,
        message,
        routing_ns,
    }
}
