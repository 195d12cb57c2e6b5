//! Maps the state to key-value records. The order of `records` determines the digest.

use std::sync::Arc;

use super::State;
use crate::mqtt::Message;
use crate::replica::format::event_referring_to;
use crate::replica::outbox::{OutboxEvent, message_of_event_mut};
use crate::replica::queues::{Excess, Queue, Slot};
use crate::replica::records::{
    ConsumerRecord, PayloadId, QueueOwner, Record, RecordEncoder, RecordKey, encode, encode_part,
    encode_referring,
};
use crate::replica::sessions::{Layout, SessionFormat, Stored, StoredSession};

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
            .map(|rules| (RecordKey::Rules.encode(), rules));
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
        let partly_taken = (self.partly_taken.iter())
            .map(|(source, part)| (RecordKey::PartlyTaken(*source).encode(), encode(part)));
        let kept_uploads = (self.payloads.kept_uploads.iter())
            .map(|(node, id)| (RecordKey::KeptUpload(*node).encode(), encode(id)));
        Box::new(
            head.chain(payloads)
                .chain(skews)
                .chain(limits)
                .chain(rules)
                .chain(self.queues.removed.records())
                .chain(self.backlog_records())
                .chain(self.session_records())
                .chain(self.group_records())
                .chain(self.excesses.records())
                .chain(self.sessions.ended_ahead.records())
                .chain(self.sessions.assumed_sent.records())
                .chain(retained)
                .chain(claims)
                .chain(self.retained.copies.records())
                .chain(self.retained.unretained.records())
                .chain(outbox)
                .chain(partly_taken)
                .chain(kept_uploads)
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
                lifetime.encoder().encode(s),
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
            .chain(self.sessions.limited_records())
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
                Some(versions) => RecordEncoder::default().encode_versioned(versions, &self.head),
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
            RecordKey::Rules => self.rules.stored(),
            RecordKey::PartlyTaken(source) => self.partly_taken.get(source).map(encode),
            RecordKey::KeptUpload(node) => self.payloads.kept_uploads.get(node).map(encode),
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
            RecordKey::Limited(client) => {
                self.sessions.limited.contains(client).then(|| encode(&()))
            }
            RecordKey::Interrupted(client) => self
                .sessions
                .interrupted
                .contains(client)
                .then(|| encode(&())),
            RecordKey::EndedAhead(client) => self.sessions.ended_ahead.0.get(client).map(encode),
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
            RecordKey::Waiting(id, cause) => {
                self.waits.until_ms.get(&(id.clone(), *cause)).map(encode)
            }
            RecordKey::Group(id) => self.groups.get(id).map(encode),
            RecordKey::Entry(owner, seq) => self.slot_value(owner, &*self.slot(owner, *seq)?),
            RecordKey::Removed(owner) => self.queues.removed.end_seq(owner).as_ref().map(encode),
            RecordKey::BacklogCounter => {
                let number = self.sessions.backlogs.last_number;
                (number > 0).then(|| encode(&number))
            }
            RecordKey::Backlog(id) => Some(encode(&self.sessions.backlogs.get(*id)?.record())),
            RecordKey::Cursors(client) => self.cursors_value(client),
            RecordKey::Held(id) => self.groups.held.get(id).map(encode),
            RecordKey::GroupEpoch(id) => self.groups.epochs.get(id).map(encode),
            RecordKey::FirstGroupSeq => self.groups.first_seq.as_ref().map(encode),
            RecordKey::Claim(client) => self.retained.claims.by_client.get(client).map(encode),
            RecordKey::Unretained(hash) => self.retained.unretained.value(*hash),
            RecordKey::RetainedCopy(digest) => self.retained.copies.get(digest).map(encode),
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
                    let ended_on = lifecycle.ended_on;
                    let encoder =
                        RecordEncoder::with_prefix(ended_on.is_some().then_some(&ended_on));
                    return Some(encoder.encode_versioned(lifecycle.version, lifecycle));
                }
                Some(event_value(event, self.reference_of(key)))
            }
        }
    }

    pub(super) fn entry_records<'a>(
        &'a self,
        queue: &'a Queue,
        owner: QueueOwner,
    ) -> impl Iterator<Item = Record> + 'a {
        queue.entries.iter().filter_map(move |slot| {
            Some((owner.entry_key(slot.seq()), self.slot_value(&owner, &slot)?))
        })
    }

    pub(super) fn slot_value(&self, owner: &QueueOwner, slot: &Slot) -> Option<Vec<u8>> {
        let (entry, id) = match (slot.entry(), slot.reference()) {
            (Some(entry), _) => (entry, self.payloads.id_of(slot.stored())),
            (None, Some((entry, id))) => (entry.clone(), Some(*id)),
            (None, None) if slot.link().is_some() => return slot.linked_value(),
            (None, None) => return self.stored_value(&RecordKey::Entry(owner.clone(), slot.seq())),
        };
        Some(encode_referring(entry, id, |entry| entry.message.as_mut()))
    }
}

pub(super) fn retained_value(message: &Arc<Message>, id: Option<PayloadId>) -> Vec<u8> {
    encode_referring(Arc::clone(message), id, |message| Some(message))
}

fn event_value(event: &OutboxEvent, id: Option<PayloadId>) -> Vec<u8> {
    match id {
        Some(id) => encode_referring(
            event_referring_to(event, id),
            Some(id),
            message_of_event_mut,
        ),
        None => encode(event),
    }
}
