//! Loads the state from its key-value records.

use std::sync::Arc;

use bytestring::ByteString;
use serde::de::DeserializeOwned;

use super::{Head, State, all_queues, queue_mut};
use crate::mqtt::{GroupId, Message, SubscriptionFilter};
use crate::replica::due::DueTimes;
use crate::replica::format::EventReader;
use crate::replica::message::UNREADABLE_TOPIC;
use crate::replica::outbox::{OutboxEvent, message_of_event_mut};
use crate::replica::payloads::{PART_BYTES, PAYLOAD_MISSING};
use crate::replica::presence::Versions;
use crate::replica::queues::{
    Excess, Group, NO_MESSAGE, Queue, QueueEntry, QueueHead, SEQ_MAX, Slot, decode_entry,
};
use crate::replica::records::{
    ConsumerRecord, PayloadId, Position, QueueOwner, RecordError, RecordKey, Reference, SUMMARY,
    damaged, decode, decode_part, decode_versioned, decode_with_reference, encode, split_prefix,
};
use crate::replica::sessions::{
    Lifetime, SessionFormat, Stored, StoredSession, SubscriptionRecord, decode_session,
};
use crate::signal::Lifecycle;
use crate::tenant;

impl State {
    /// Loads one record. Pass records in key order or in the order of `records`, then call
    /// `finish_load`.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let parsed = RecordKey::decode(key).map_err(|what| damaged(key, what))?;
        match parsed {
            RecordKey::Head => self.load_head(key, value)?,
            RecordKey::Ended(version) => self.presence.load(version, key, value)?,
            RecordKey::PayloadPart(id, ordinal) => self.load_part((id, ordinal), key, value)?,
            RecordKey::ClockSkew(node) => {
                self.clock_skews.insert(node, decode(key, value)?);
            }
            RecordKey::Channel(record) => {
                self.channels
                    .load(record, key, value, self.disk.is_some())?
            }
            RecordKey::Access(record) => self.access.load(&record, key, value)?,
            RecordKey::Limits => self.queues.limits = Some(decode(key, value)?),
            RecordKey::DueWill(id) => self.sessions.due_wills.load(id, decode(key, value)?),
            RecordKey::ChecksAllWills => {
                decode::<()>(key, value)?;
                self.sessions.due_wills.checks_all = true;
            }
            RecordKey::Rules => self.rules.load(key, value)?,
            RecordKey::PartlyTaken(source) => {
                self.partly_taken.insert(source, decode(key, value)?);
            }
            RecordKey::KeptUpload(node) => {
                self.payloads.kept_uploads.insert(node, decode(key, value)?);
            }
            RecordKey::ExcessMax => self.excesses.max = Some(decode(key, value)?),
            RecordKey::Shortage => self.excesses.shortage = Some(decode(key, value)?),
            RecordKey::Excess(owner) => self.excesses.load(&owner, Excess::decode(key, value)?),
            RecordKey::Session(client) => self.load_session(&client, key, value)?,
            RecordKey::QueueHead(client) => self.load_queue_head(&client, key, value)?,
            RecordKey::Subscription(client, filter) => {
                self.load_subscription(&client, &filter, key, value)?
            }
            RecordKey::Received(client, packet_id) => {
                decode::<()>(key, value)?;
                self.owner(key, &client)?.received.insert(packet_id);
            }
            RecordKey::Entry(owner, seq) => self.load_entry(owner, seq, key, value)?,
            RecordKey::BacklogCounter => {
                let number = decode(key, value)?;
                check_seq(key, u64::saturating_mul(number, 8))?;
                self.sessions.backlogs.last_number = number;
            }
            RecordKey::Backlog(id) => self.sessions.backlogs.load(id, decode(key, value)?),
            RecordKey::Cursors(client) => self.load_cursors(client, key, value)?,
            RecordKey::Removed(owner) => {
                let end_seq = decode(key, value)?;
                check_seq(key, end_seq)?;
                self.queues.removed.load(owner, end_seq);
            }
            RecordKey::Assigned(client, seq) => self.load_assigned(client, seq, key, value)?,
            RecordKey::Consumer(ConsumerRecord::Checkpoint(name)) => {
                _ = self.sessions.checkpoints.insert(name, decode(key, value)?)
            }
            RecordKey::Consumer(ConsumerRecord::Limit(client)) => {
                self.owner(key, &client)?;
                self.sessions.consumers.insert(client, decode(key, value)?);
            }
            RecordKey::CutOff(record) => self.sessions.cut_offs.load(record, key, value)?,
            RecordKey::Limited(client) => {
                decode::<()>(key, value)?;
                self.owner(key, &client)?;
                self.sessions.limited.insert(client);
            }
            RecordKey::Interrupted(client) => {
                decode::<()>(key, value)?;
                self.owner(key, &client)?;
                self.sessions.interrupted.insert(client);
            }
            RecordKey::EndedAhead(client) => {
                let at_ms = decode(key, value)?;
                self.sessions.ended_ahead.0.insert(client, at_ms);
            }
            RecordKey::AssumedSent(client) => {
                self.owner(key, &client)?;
                let known_seq = decode(key, value)?;
                self.sessions.assumed_sent.0.insert(client, known_seq);
            }
            RecordKey::Window(client) => self.load_window(&client, key, value)?,
            RecordKey::Unconfirmed(client) => {
                self.owner(key, &client)?;
                self.retained.unconfirmed.load(client, decode(key, value)?);
            }
            RecordKey::RetainedCursor(client, filter) => {
                self.owner(key, &client)?;
                self.retained
                    .cursors
                    .entry(client)
                    .or_default()
                    .insert(filter, decode(key, value)?);
            }
            RecordKey::Declared(id) => {
                self.groups.declared.insert(id, decode(key, value)?);
            }
            RecordKey::MemberWait => self.waits.seconds = Some(decode(key, value)?),
            RecordKey::Waiting(id, cause) => {
                _ = self.waits.until_ms.insert((id, cause), decode(key, value)?)
            }
            RecordKey::Group(id) => self.load_group(id, key, value)?,
            RecordKey::Held(id) => {
                self.groups.held.insert(id, decode(key, value)?);
            }
            RecordKey::GroupEpoch(id) => _ = self.groups.epochs.insert(id, decode(key, value)?),
            RecordKey::FirstGroupSeq => {
                let seq = decode(key, value)?;
                check_seq(key, seq)?;
                self.groups.first_seq = Some(seq);
            }
            RecordKey::Claim(client) => self.retained.claims.insert(client, decode(key, value)?),
            RecordKey::Unretained(hash) => self.retained.unretained.load(hash, decode(key, value)?),
            RecordKey::RetainedCopy(digest) => self.load_copy(digest, key, value)?,
            RecordKey::Retained(topic) => self.load_retained(topic, key, value)?,
            RecordKey::Outbox(position) => self.load_event(position, key, value)?,
        }
        Ok(())
    }

    fn load_head(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        match decode_versioned::<Versions, Head>(key, value)? {
            Some((versions, head)) => {
                self.presence.load_versions(versions);
                // Only a cluster that has the inline format writes this.
                self.head = head;
                self.session_format = SessionFormat::Inline;
            }
            None => self.head = decode(key, value)?,
        }
        Ok(())
    }

    fn load_part(
        &mut self,
        of: (PayloadId, u32),
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        if self.disk.is_some()
            && let [SUMMARY, lengths @ ..] = value
        {
            let (bytes_total, len) = decode(key, lengths)?;
            self.payloads
                .load_length(of, bytes_total, len)
                .map_err(|what| damaged(key, what))?;
        } else {
            let (bytes_total, part) = decode_part(key, value)?;
            self.payloads
                .load(of, bytes_total, part, self.disk.is_some())
                .map_err(|what| damaged(key, what))?;
        }
        Ok(())
    }

    fn load_session(
        &mut self,
        client: &ByteString,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let (lifetime, value) = Lifetime::split(key, value)?;
        let (session, layout, stamp) = decode_session(key, value)?;
        if session.client != *client {
            return Err(damaged(key, "its client id does not match the key"));
        }
        self.sessions.load(session, layout, stamp);
        self.stored_owner(key, client)?.lifetime = lifetime;
        Ok(())
    }

    fn load_queue_head(
        &mut self,
        client: &ByteString,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let head = decode::<QueueHead>(key, value)?;
        check_seq(key, head.next_seq)?;
        let Stored {
            session, layout, ..
        } = self.stored_owner(key, client)?;
        session.queue_head = head;
        layout.has_head_record = true;
        Ok(())
    }

    fn load_subscription(
        &mut self,
        client: &ByteString,
        filter: &SubscriptionFilter,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let kept: SubscriptionRecord = decode(key, value)?;
        if kept.filter != *filter {
            return Err(damaged(key, "its filter does not match the key"));
        }
        let Stored {
            session, layout, ..
        } = self.stored_owner(key, client)?;
        if !layout.has_subscription_records {
            return Err(damaged(
                key,
                "its session's record already holds the subscriptions",
            ));
        }
        session.subscriptions.insert(kept);
        Ok(())
    }

    fn load_entry(
        &mut self,
        owner: QueueOwner,
        seq: u64,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let is_removed = (self.queues.removed.end_seq(&owner)).is_some_and(|end| seq < end);
        if !is_removed {
            let missing = match owner {
                QueueOwner::Session(_) => "its session is missing",
                QueueOwner::Group(_) => "its group is missing",
                QueueOwner::Backlog(_) => "its backlog is missing",
            };
            let queue = self.queue_of(&owner).ok_or_else(|| damaged(key, missing))?;
            check_order(queue, key, seq)?;
        }
        let mut slot = self.load_slot(key, value, seq)?;
        let backlogs = &mut self.sessions.backlogs;
        if let Some(link) = slot.link() {
            if backlogs.source(link).is_none() || !matches!(owner, QueueOwner::Session(_)) {
                return Err(damaged(key, "its message is missing in its backlog"));
            }
            backlogs.add_link(link);
        }
        let tenant = match &owner {
            QueueOwner::Session(client) => tenant::of_key(client),
            QueueOwner::Group(_) => None,
            QueueOwner::Backlog(id) => backlogs.get(*id).and_then(|it| it.name.tenant.as_deref()),
        };
        if let Some(tenant) = tenant {
            self.queues.tenants.charge(tenant, &mut slot);
        }
        if is_removed {
            self.queues.removed.load_entry(&owner, slot);
        } else if let Some(queue) = queue_mut(&mut self.sessions, &mut self.groups, &owner) {
            queue.append(slot);
        }
        if self.loading.as_ref() != Some(&owner) {
            self.pack_loaded();
            self.loading = Some(owner);
        }
        Ok(())
    }

    /// Packs the last block of the queue that was being loaded. The others are packed when full.
    fn pack_loaded(&mut self) {
        let owner = self.loading.take();
        let queue = owner.and_then(|it| queue_mut(&mut self.sessions, &mut self.groups, &it));
        if let Some(queue) = queue {
            queue.entries.pack(u64::MAX);
        }
    }

    fn load_assigned(
        &mut self,
        client: ByteString,
        seq: u64,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        self.owner(key, &client)?;
        let group: GroupId = decode(key, value)?;
        self.sessions
            .assigned
            .entry(client)
            .or_default()
            .insert(seq, group);
        Ok(())
    }

    fn load_window(
        &mut self,
        client: &ByteString,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let Stored {
            session, layout, ..
        } = self.stored_owner(key, client)?;
        if layout.format == Some(SessionFormat::Inline) {
            return Err(damaged(
                key,
                "its session's record already holds the window",
            ));
        }
        session.window = decode(key, value)?;
        layout.has_window_record = true;
        Ok(())
    }

    fn load_group(&mut self, id: GroupId, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let group = decode::<Group>(key, value)?;
        check_seq(key, group.queue_head.next_seq)?;
        let mut queue = Queue::default();
        queue.reserve(group.queue_head.sent_seq);
        self.groups.index_limit(&id, group.queue_head.limit);
        self.groups.by_id.insert(id, Group { queue, ..group });
        Ok(())
    }

    fn load_retained(
        &mut self,
        topic: ByteString,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let decoded =
            self.decode_with_payload(key, value, |message: &mut Arc<Message>| Some(message))?;
        let Some((message, id)) = decoded else {
            return Ok(());
        };
        if message.topic != topic {
            return Err(damaged(key, "its topic does not match the key"));
        }
        self.payloads.refer(&RecordKey::Retained(topic), id);
        self.retained.tree.insert(message);
        Ok(())
    }

    fn load_event(
        &mut self,
        position: Position,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        if self
            .outbox
            .events()
            .back()
            .is_some_and(|(last, _)| *last >= position)
        {
            return Err(damaged(key, "it is out of order"));
        }
        let (ended_on, value) = split_prefix(key, value)?;
        let decoded = match decode_versioned::<u64, Lifecycle>(key, value)? {
            Some((version, lifecycle)) => Some((
                OutboxEvent::Lifecycle(Lifecycle {
                    version,
                    ended_on,
                    ..lifecycle
                }),
                None,
            )),
            None => self.decode_with_payload(key, value, message_of_event_mut)?,
        };
        let Some((mut event, id)) = decoded else {
            return Ok(());
        };
        if let Some(id) = id {
            self.event_reader.complete(&mut event, id);
        }
        self.payloads.refer(&RecordKey::Outbox(position), id);
        self.outbox.push(position, Arc::new(event));
        Ok(())
    }

    /// What `load` takes in place of a part of a payload, for a state with a disk. It is made from
    /// the first bytes and the length of the value, and is never stored.
    pub fn summary_of_part(key: &[u8], head: &[u8], value_len: usize) -> Option<Vec<u8>> {
        let RecordKey::PayloadPart(..) = RecordKey::decode(key).ok()? else {
            return None;
        };
        let (bytes_total, start) = decode_part(key, head).ok()?;
        let len = value_len.checked_sub(head.len() - start.len())?;
        Some([vec![SUMMARY], encode(&(bytes_total, len))].concat())
    }

    /// Like `load`, for a record whose value has the right length but cannot be trusted. Returns
    /// false if the state cannot do without its content.
    pub fn load_damaged(&mut self, key: &[u8], unverified: &[u8]) -> bool {
        let Ok(RecordKey::PayloadPart(id, ordinal)) = RecordKey::decode(key) else {
            return false;
        };
        let Ok((claimed_total, part)) = decode_part(key, unverified) else {
            return false;
        };
        let bytes_total = match ordinal {
            0 if part.len() < PART_BYTES => part.len() as u64,
            0 => claimed_total,
            _ => self.payloads.length(id) as u64,
        };
        self.disk.is_some()
            && self
                .payloads
                .load((id, ordinal), bytes_total, part, true)
                .is_ok()
    }

    /// Rebuilds the derived state: deadlines, counts and connections per node.
    pub fn finish_load(&mut self) {
        self.event_reader = EventReader::default();
        self.pack_loaded();
        for id in self.payloads.find_uploads() {
            match self
                .disk
                .as_ref()
                .map_or(Ok(()), |disk| self.payloads.load_upload(id, disk))
            {
                Ok(()) => {}
                // The log may hold the rest of the message, so it may have been acknowledged.
                Err(error) if self.is_lost(&error) => {
                    self.payloads
                        .discard_upload(id.node, id.incarnation, &mut self.dirty);
                    self.lost_at_load.push(UNREADABLE_TOPIC.to_owned());
                }
                Err(error) => self.fail(error),
            }
        }
        self.due = DueTimes::default();
        self.sessions.finish_load(&mut self.due);
        self.attach_cursors();
        self.queues
            .finish_load(all_queues(&self.sessions, &self.groups), &mut self.due);
        self.retained.finish_load(&mut self.due);
        self.find_unused_copies();
        self.groups.finish_load();
        self.waits.finish_load(&mut self.due);
        if let Err(error) = self.update_channels().finish_load() {
            self.fail(error);
        }
    }

    fn owner(
        &mut self,
        key: &[u8],
        client: &ByteString,
    ) -> Result<&mut StoredSession, RecordError> {
        Ok(&mut self.stored_owner(key, client)?.session)
    }

    fn stored_owner(
        &mut self,
        key: &[u8],
        client: &ByteString,
    ) -> Result<&mut Stored, RecordError> {
        self.sessions
            .table
            .stored_mut(client)
            .ok_or_else(|| damaged(key, "its session is missing"))
    }

    /// Loads a queue entry. With a disk, its message stays there.
    fn load_slot(&mut self, key: &[u8], value: &[u8], seq: u64) -> Result<Slot, RecordError> {
        let (mut slot, id) = if let Some(stub) =
            Slot::from_summary(seq, value).filter(|_| self.disk.is_some())
        {
            (stub, None)
        } else if let Some(linked) = Slot::from_linked_value(seq, key, value)? {
            (linked, None)
        } else if self.disk.is_some() {
            let (entry, reference) = decode_entry(key, value)?;
            let bytes = match reference {
                Some(Reference { id, .. }) if !self.payloads.is_complete(id) => {
                    return Err(damaged(key, PAYLOAD_MISSING));
                }
                Some(Reference { id, message_bytes }) => {
                    message_bytes.unwrap_or(entry.size_bytes() + self.payloads.length(id))
                }
                None => entry.size_bytes(),
            };
            (
                Slot::stub_of(&entry, bytes),
                reference.map(|reference| reference.id),
            )
        } else {
            let decoded = self
                .decode_with_payload(key, value, |entry: &mut QueueEntry| entry.message.as_mut())?;
            let (mut entry, id) = decoded.ok_or_else(|| damaged(key, PAYLOAD_MISSING))?;
            entry.finish_decoding(key);
            (Slot::new(entry), id)
        };
        if slot.seq() != seq {
            return Err(damaged(key, "its sequence number does not match the key"));
        }
        self.payloads.entry_added(slot.stored().bytes);
        slot.set_written(id, &mut self.payloads);
        Ok(slot)
    }

    /// Decodes a record, and completes its message from the payload store if it refers to that.
    /// `None` if the only copy of that payload is damaged. The next write then deletes the record.
    fn decode_with_payload<T: DeserializeOwned>(
        &mut self,
        key: &[u8],
        value: &[u8],
        message: impl FnOnce(&mut T) -> Option<&mut Arc<Message>>,
    ) -> Result<Option<(T, Option<PayloadId>)>, RecordError> {
        let (mut decoded, reference) = decode_with_reference::<T>(key, value)?;
        let Some(Reference { id, .. }) = reference else {
            return Ok(Some((decoded, None)));
        };
        let message = message(&mut decoded).ok_or_else(|| damaged(key, NO_MESSAGE))?;
        *message = match self.payloads.resolve(message, id, self.disk.as_ref()) {
            Ok(whole) => whole,
            Err(error) if self.is_lost(&error) => {
                let record = RecordKey::decode(key).map_err(|what| damaged(key, what))?;
                // Without a reference, the payload would pass for an unfinished upload.
                [Some(id), None]
                    .into_iter()
                    .for_each(|id| self.payloads.refer(&record, id));
                self.dirty.gone(record);
                self.lost_at_load.push(message.topic.to_string());
                return Ok(None);
            }
            Err(error) => return Err(damaged(key, error)),
        };
        self.payloads.adopt(id, message);
        Ok(Some((decoded, Some(id))))
    }
}

fn check_seq(key: &[u8], seq: u64) -> Result<(), RecordError> {
    if seq > SEQ_MAX {
        Err(damaged(key, "its sequence number is too large"))
    } else {
        Ok(())
    }
}

fn check_order(queue: &Queue, key: &[u8], seq: u64) -> Result<(), RecordError> {
    if queue.entries.back().is_some_and(|last| last.seq() >= seq) {
        Err(damaged(key, "it is out of order"))
    } else {
        Ok(())
    }
}
