//! Maps the state to key-value records, and loads it back. The order of `records` determines the
//! digest.

use std::sync::Arc;

use bytestring::ByteString;
use serde::de::DeserializeOwned;

use super::{Head, State, all_queues};
use crate::mqtt::{GroupId, Message};
use crate::replica::due::DueTimes;
use crate::replica::message::UNREADABLE_TOPIC;
use crate::replica::outbox::{OutboxEvent, message_of_event_mut};
use crate::replica::payloads::{PART_BYTES, PAYLOAD_MISSING};
use crate::replica::presence::Versions;
use crate::replica::queues::{
    Excess, Group, NO_MESSAGE, Queue, QueueEntry, QueueHead, SEQ_MAX, Slot, decode_entry,
};
use crate::replica::records::{
    ConsumerRecord, PayloadId, QueueOwner, Record, RecordError, RecordKey, Reference, SUMMARY,
    damaged, decode, decode_part, decode_versioned, decode_with_reference, encode, encode_part,
    encode_referring, encode_versioned, split_prefix, with_prefix,
};
use crate::replica::sessions::{
    Layout, Lifetime, SessionFormat, Stored, StoredSession, SubscriptionRecord, decode_session,
};
use crate::signal::Lifecycle;

impl State {
    /// All records. An owner precedes the records that belong to it. Sessions have the separate
    /// format whatever their layout on disk is, so that replicas can be compared.
    pub fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let head = std::iter::once_with(|| (RecordKey::Head.encode(), encode(&self.head)));
        let live = self.referenced_payloads();
        let payloads = self
            .payloads
            .parts(|id| live.contains(id))
            .into_iter()
            .filter_map(|(id, ordinal)| {
                let key = RecordKey::PayloadPart(id, ordinal);
                Some((key.encode(), self.value(&key)?))
            });
        let skews = self
            .clock_skews
            .iter()
            .map(|(node, skew_ms)| (RecordKey::ClockSkew(*node).encode(), encode(skew_ms)));
        let limits = self
            .queues
            .limits
            .map(|limits| (RecordKey::Limits.encode(), encode(&limits)));
        let rules = self
            .rules
            .stored()
            .map(|rules| (RecordKey::Rules.encode(), encode(rules)));
        let retained = self.retained.tree.iter().map(|message| {
            let key = RecordKey::Retained(message.topic.clone());
            (
                key.encode(),
                retained_value(message, self.reference_of(&key)),
            )
        });
        let claims = self.retained.claims.by_client.iter();
        let claims = claims
            .map(|(client, claim)| (RecordKey::Claim(client.clone()).encode(), encode(claim)));
        let outbox = self.outbox.events().iter().map(|(position, event)| {
            let key = RecordKey::Outbox(*position);
            (key.encode(), event_value(event, self.reference_of(&key)))
        });
        Box::new(
            head.chain(payloads)
                .chain(skews)
                .chain(limits)
                .chain(rules)
                .chain(self.session_records())
                .chain(self.group_records())
                .chain(self.excesses.records())
                .chain(self.sessions.assumed_sent.records())
                .chain(retained)
                .chain(claims)
                .chain(outbox)
                .chain(self.sessions.due_wills.records())
                .chain(self.channels.records(|key| self.stored_value(key)))
                .chain(self.access.records()),
        )
    }

    fn session_records(&self) -> impl Iterator<Item = Record> + '_ {
        let sorted = self.sessions.table.in_order();
        let sessions = || sorted.clone().into_iter();
        let of_sessions = sessions().map(|s| {
            let lifetime = self.sessions.lifetime(&s.client).unwrap_or_default();
            (
                RecordKey::Session(s.client.clone()).encode(),
                lifetime.prepend_to(encode(s)),
            )
        });
        let queue_heads = sessions().map(|s| {
            (
                RecordKey::QueueHead(s.client.clone()).encode(),
                encode(&s.queue_head),
            )
        });
        let subscriptions = sessions().flat_map(|s| {
            s.subscriptions.iter().map(|(filter, kept)| {
                (
                    RecordKey::Subscription(s.client.clone(), filter.clone()).encode(),
                    encode(kept),
                )
            })
        });
        let received = sessions().flat_map(|s| {
            s.received.iter().map(|packet_id| {
                (
                    RecordKey::Received(s.client.clone(), *packet_id).encode(),
                    encode(&()),
                )
            })
        });
        let entries = sessions()
            .flat_map(|s| self.entry_records(&s.queue, QueueOwner::Session(s.client.clone())));
        let assigned = self.sessions.assigned.iter().flat_map(|(client, groups)| {
            groups.iter().map(|(seq, group)| {
                (
                    RecordKey::Assigned(client.clone(), *seq).encode(),
                    encode(group),
                )
            })
        });
        let cursors = self.retained.cursors.iter().flat_map(|(client, cursors)| {
            cursors.iter().map(|(filter, cursor)| {
                (
                    RecordKey::RetainedCursor(client.clone(), filter.clone()).encode(),
                    encode(cursor),
                )
            })
        });
        let windows = sessions().filter(|s| s.window != 0).map(|s| {
            (
                RecordKey::Window(s.client.clone()).encode(),
                encode(&s.window),
            )
        });
        let consumers = (self
            .sessions
            .consumers
            .iter()
            .map(|(client, bytes)| (ConsumerRecord::Limit(client.clone()), encode(bytes))))
        .chain(
            self.sessions
                .checkpoints
                .iter()
                .map(|(name, saved)| (ConsumerRecord::Checkpoint(name.clone()), encode(saved))),
        )
        .map(|(record, value)| (RecordKey::Consumer(record).encode(), value));
        of_sessions
            .chain(queue_heads)
            .chain(subscriptions)
            .chain(received)
            .chain(entries)
            .chain(assigned)
            .chain(windows)
            .chain(cursors)
            .chain(consumers)
            .chain(self.retained.unconfirmed.records())
            .chain(self.sessions.cut_offs.records())
            .chain(self.sessions.interrupted_records())
    }

    fn group_records(&self) -> impl Iterator<Item = Record> + '_ {
        let groups = self
            .groups
            .by_id
            .iter()
            .map(|(id, group)| (RecordKey::Group(id.clone()).encode(), encode(group)));
        let group_entries = self.groups.by_id.iter().flat_map(|(id, group)| {
            self.entry_records(&group.queue, QueueOwner::Group(id.clone()))
        });
        let declared = self
            .groups
            .declared
            .iter()
            .map(|(id, nodes)| (RecordKey::Declared(id.clone()).encode(), encode(nodes)));
        let held = self
            .groups
            .held
            .iter()
            .map(|(id, held)| (RecordKey::Held(id.clone()).encode(), encode(held)));
        let epochs = self
            .groups
            .epochs
            .iter()
            .map(|(id, epoch)| (RecordKey::GroupEpoch(id.clone()).encode(), encode(epoch)));
        let first_seq = self
            .groups
            .first_seq
            .map(|seq| (RecordKey::FirstGroupSeq.encode(), encode(&seq)));
        groups
            .chain(group_entries)
            .chain(declared)
            .chain(self.waits.records())
            .chain(held)
            .chain(epochs)
            .chain(first_seq)
    }

    /// Loads one record. Pass records in key order or in the order of `records`, then call
    /// `finish_load`.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let parsed = RecordKey::decode(key).map_err(|what| damaged(key, what))?;
        match parsed {
            RecordKey::Head => match decode_versioned::<Versions, Head>(key, value)? {
                Some((versions, head)) => {
                    self.presence.load_versions(versions);
                    // Only a cluster that has the inline format writes this.
                    self.head = head;
                    self.session_format = SessionFormat::Inline;
                }
                None => self.head = decode(key, value)?,
            },
            RecordKey::Ended(version) => self.presence.load(version, key, value)?,
            RecordKey::PayloadPart(id, ordinal)
                if self.disk.is_some()
                    && let [SUMMARY, lengths @ ..] = value =>
            {
                let (bytes_total, len) = decode(key, lengths)?;
                self.payloads
                    .load_length((id, ordinal), bytes_total, len)
                    .map_err(|what| damaged(key, what))?;
            }
            RecordKey::PayloadPart(id, ordinal) => {
                let (bytes_total, part) = decode_part(key, value)?;
                self.payloads
                    .load((id, ordinal), bytes_total, part, self.disk.is_some())
                    .map_err(|what| damaged(key, what))?;
            }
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
            RecordKey::Rules => self.rules = decode(key, value)?,
            RecordKey::ExcessMax => self.excesses.max = Some(decode(key, value)?),
            RecordKey::Shortage => self.excesses.shortage = Some(decode(key, value)?),
            RecordKey::Excess(owner) => self.excesses.load(&owner, Excess::decode(key, value)?),
            RecordKey::Session(client) => {
                let (lifetime, value) = Lifetime::split(key, value)?;
                let (session, layout, stamp) = decode_session(key, value)?;
                if session.client != client {
                    return Err(damaged(key, "its client id does not match the key"));
                }
                self.sessions.load(session, layout, stamp);
                self.stored_owner(key, &client)?.lifetime = lifetime;
            }
            RecordKey::QueueHead(client) => {
                let head = decode::<QueueHead>(key, value)?;
                check_seq(key, head.next_seq)?;
                let Stored {
                    session, layout, ..
                } = self.stored_owner(key, &client)?;
                session.queue_head = head;
                layout.has_head_record = true;
            }
            RecordKey::Subscription(client, filter) => {
                let kept: SubscriptionRecord = decode(key, value)?;
                if kept.filter != filter {
                    return Err(damaged(key, "its filter does not match the key"));
                }
                let Stored {
                    session, layout, ..
                } = self.stored_owner(key, &client)?;
                if !layout.has_subscription_records {
                    return Err(damaged(
                        key,
                        "its session's record already holds the subscriptions",
                    ));
                }
                session.subscriptions.insert(kept);
            }
            RecordKey::Received(client, packet_id) => {
                decode::<()>(key, value)?;
                self.owner(key, &client)?.received.insert(packet_id);
            }
            RecordKey::Entry(QueueOwner::Session(client), seq) => {
                check_order(&self.owner(key, &client)?.queue, key, seq)?;
                let slot = self.load_slot(key, value, seq)?;
                let queue = &mut self.owner(key, &client)?.queue;
                // `finish_load` builds the index of the entries that may expire.
                queue.shielded = u32::MAX;
                queue.append(slot);
            }
            RecordKey::Assigned(client, seq) => {
                self.owner(key, &client)?;
                let group: GroupId = decode(key, value)?;
                self.sessions
                    .assigned
                    .entry(client)
                    .or_default()
                    .insert(seq, group);
            }
            RecordKey::Consumer(ConsumerRecord::Checkpoint(name)) => {
                _ = self.sessions.checkpoints.insert(name, decode(key, value)?)
            }
            RecordKey::Consumer(ConsumerRecord::Limit(client)) => {
                self.owner(key, &client)?;
                self.sessions.consumers.insert(client, decode(key, value)?);
            }
            RecordKey::CutOff(record) => self.sessions.cut_offs.load(record, key, value)?,
            RecordKey::Interrupted(client) => {
                decode::<()>(key, value)?;
                self.owner(key, &client)?;
                self.sessions.interrupted.insert(client);
            }
            RecordKey::AssumedSent(client) => {
                self.owner(key, &client)?;
                let known_seq = decode(key, value)?;
                self.sessions.assumed_sent.0.insert(client, known_seq);
            }
            RecordKey::Window(client) => {
                let Stored {
                    session, layout, ..
                } = self.stored_owner(key, &client)?;
                if layout.format == Some(SessionFormat::Inline) {
                    return Err(damaged(
                        key,
                        "its session's record already holds the window",
                    ));
                }
                session.window = decode(key, value)?;
                layout.has_window_record = true;
            }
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
            RecordKey::Waiting(id) => _ = self.waits.until_ms.insert(id, decode(key, value)?),
            RecordKey::Group(id) => {
                let group = decode::<Group>(key, value)?;
                check_seq(key, group.queue_head.next_seq)?;
                let queue = Queue {
                    reserved_seq: group.queue_head.sent_seq,
                    ..Queue::default()
                };
                self.groups.index_limit(&id, group.queue_head.limit);
                self.groups.by_id.insert(id, Group { queue, ..group });
            }
            RecordKey::Entry(QueueOwner::Group(id), seq) => {
                let missing = || damaged(key, "its group is missing");
                check_order(&self.groups.get(&id).ok_or_else(missing)?.queue, key, seq)?;
                let slot = self.load_slot(key, value, seq)?;
                self.groups
                    .get_mut(&id)
                    .ok_or_else(missing)?
                    .queue
                    .append(slot);
            }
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
            RecordKey::Retained(topic) => {
                let decoded =
                    self.decode_with_payload(key, value, |message: &mut Arc<Message>| {
                        Some(message)
                    })?;
                let Some((message, id)) = decoded else {
                    return Ok(());
                };
                if message.topic != topic {
                    return Err(damaged(key, "its topic does not match the key"));
                }
                self.payloads.refer(&RecordKey::Retained(topic), id);
                self.retained.tree.insert(message);
            }
            RecordKey::Outbox(position) => {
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
                        OutboxEvent::Lifecycle(
                            lifecycle.with_version(version).with_ended_on(ended_on),
                        ),
                        None,
                    )),
                    None => self.decode_with_payload(key, value, message_of_event_mut)?,
                };
                let Some((event, id)) = decoded else {
                    return Ok(());
                };
                self.payloads.refer(&RecordKey::Outbox(position), id);
                self.outbox.push(position, Arc::new(event));
            }
        }
        Ok(())
    }

    /// What `load` takes in place of a part of a payload, for a state with a disk. It is made from
    /// the first bytes and the length of the value, and is never stored.
    #[doc(hidden)]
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
    #[doc(hidden)]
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
        self.queues
            .finish_load(all_queues(&self.sessions, &self.groups), &mut self.due);
        self.retained.finish_load(&mut self.due);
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

    /// A session, if its layout has a certain record.
    fn session_with(
        &self,
        client: &str,
        has_record: impl Fn(Layout) -> bool,
    ) -> Option<&StoredSession> {
        self.sessions
            .table
            .stored(client)
            .filter(|stored| has_record(stored.layout))
            .map(|stored| &stored.session)
    }

    /// The value of a record; `None` where the state, or a session's layout, has no such record.
    pub(super) fn value(&self, key: &RecordKey) -> Option<Vec<u8>> {
        match key {
            RecordKey::Head => Some(match self.presence.stored_versions() {
                Some(versions) => encode_versioned(versions, &self.head),
                None => encode(&self.head),
            }),
            RecordKey::Ended(version) => self.presence.value(*version),
            RecordKey::PayloadPart(id, ordinal) => {
                let Some((bytes_total, part)) = self.payloads.part(*id, *ordinal) else {
                    return if self.payloads.is_stored(*id, *ordinal) {
                        self.stored_value(key)
                    } else {
                        None
                    };
                };
                Some(encode_part(bytes_total, part))
            }
            RecordKey::ClockSkew(node) => self.clock_skews.get(node).map(encode),
            RecordKey::Channel(record) => self.channels.changed_value(record),
            RecordKey::Access(record) => self.access.value(record),
            RecordKey::Limits => self.queues.limits.as_ref().map(encode),
            RecordKey::DueWill(id) => self.sessions.due_wills.get(*id).map(encode),
            RecordKey::ChecksAllWills => self.sessions.due_wills.checks_all.then(|| encode(&())),
            RecordKey::Rules => self.rules.stored().map(encode),
            RecordKey::ExcessMax => self.excesses.max.as_ref().map(encode),
            RecordKey::Shortage => self.excesses.shortage.as_ref().map(encode),
            RecordKey::Excess(owner) => self.excesses.get(owner).as_ref().map(Excess::encode),
            RecordKey::Session(client) => {
                self.sessions.table.stored(client).and_then(Stored::encode)
            }
            RecordKey::QueueHead(client) => Some(encode(
                &self
                    .session_with(client, |layout| layout.has_head_record)?
                    .queue_head,
            )),
            RecordKey::Subscription(client, filter) => self
                .session_with(client, |layout| layout.has_subscription_records)?
                .subscriptions
                .get(filter)
                .map(encode),
            RecordKey::Received(client, packet_id) => self
                .sessions
                .get(client)?
                .received
                .contains(packet_id)
                .then(|| encode(&())),
            RecordKey::Assigned(client, seq) => {
                self.sessions.assigned.get(client)?.get(seq).map(encode)
            }
            RecordKey::CutOff(record) => self.sessions.cut_offs.value(record),
            RecordKey::Interrupted(client) => self
                .sessions
                .interrupted
                .contains(client)
                .then(|| encode(&())),
            RecordKey::AssumedSent(client) => self.sessions.assumed_sent.0.get(client).map(encode),
            RecordKey::Window(client) => Some(encode(
                &self
                    .session_with(client, |layout| layout.has_window_record)?
                    .window,
            )),
            RecordKey::Unconfirmed(client) => self.retained.unconfirmed.get(client).map(encode),
            RecordKey::RetainedCursor(client, filter) => {
                self.retained.cursors.get(client)?.get(filter).map(encode)
            }
            RecordKey::Consumer(ConsumerRecord::Limit(client)) => {
                self.sessions.consumers.get(client).map(encode)
            }
            RecordKey::Consumer(ConsumerRecord::Checkpoint(name)) => {
                self.sessions.checkpoints.get(name).map(encode)
            }
            RecordKey::Declared(id) => self.groups.declared.get(id).map(encode),
            RecordKey::MemberWait => self.waits.seconds.as_ref().map(encode),
            RecordKey::Waiting(id) => self.waits.until_ms.get(id).map(encode),
            RecordKey::Group(id) => self.groups.get(id).map(encode),
            RecordKey::Entry(owner, seq) => {
                let queue = self.queue_of(owner)?;
                self.slot_value(owner, queue.entries.get(queue.find(*seq)?)?)
            }
            RecordKey::Held(id) => self.groups.held.get(id).map(encode),
            RecordKey::GroupEpoch(id) => self.groups.epochs.get(id).map(encode),
            RecordKey::FirstGroupSeq => self.groups.first_seq.as_ref().map(encode),
            RecordKey::Claim(client) => self.retained.claims.by_client.get(client).map(encode),
            RecordKey::Retained(topic) => self
                .retained
                .tree
                .get(topic)
                .map(|message| retained_value(message, self.reference_of(key))),
            RecordKey::Outbox(position) => {
                let event = self.outbox.get(*position)?;
                if let (OutboxEvent::Lifecycle(lifecycle), SessionFormat::Inline) =
                    (event, self.session_format)
                {
                    let value = encode_versioned(lifecycle.version(), lifecycle);
                    return Some(match lifecycle.ended_on() {
                        None => value,
                        ended_on => with_prefix(&ended_on, value),
                    });
                }
                Some(event_value(event, self.reference_of(key)))
            }
        }
    }

    fn entry_records<'a>(
        &'a self,
        queue: &'a Queue,
        owner: QueueOwner,
    ) -> impl Iterator<Item = Record> + 'a {
        queue.entries.iter().filter_map(move |slot| {
            Some((owner.entry_key(slot.seq()), self.slot_value(&owner, slot)?))
        })
    }

    pub(super) fn slot_value(&self, owner: &QueueOwner, slot: &Slot) -> Option<Vec<u8>> {
        match slot.entry() {
            Some(entry) => Some(encode_referring(
                entry,
                self.payloads.id_of(slot.stored()),
                |entry| entry.message.as_mut(),
            )),
            None => self.stored_value(&RecordKey::Entry(owner.clone(), slot.seq())),
        }
    }

    /// Loads a queue entry. With a disk, its message stays there.
    fn load_slot(&mut self, key: &[u8], value: &[u8], seq: u64) -> Result<Slot, RecordError> {
        let (mut slot, id) = if let Some(stub) =
            Slot::from_summary(seq, value).filter(|_| self.disk.is_some())
        {
            (stub, None)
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
            let (entry, id) = decoded.ok_or_else(|| damaged(key, PAYLOAD_MISSING))?;
            (Slot::new(entry), id)
        };
        if slot.seq() != seq {
            return Err(damaged(key, "its sequence number does not match the key"));
        }
        self.payloads.entry_added(slot.bytes());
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

pub(super) fn retained_value(message: &Arc<Message>, id: Option<PayloadId>) -> Vec<u8> {
    encode_referring(Arc::clone(message), id, |message| Some(message))
}

fn event_value(event: &OutboxEvent, id: Option<PayloadId>) -> Vec<u8> {
    if id.is_some() {
        encode_referring(event.clone(), id, message_of_event_mut)
    } else {
        encode(event)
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
