//! Decides, when records are written, which of them refer to the payload store.
//!
//! `apply` only clones pointers to a message, so a message that is delivered before the next write
//! never enters the store. Replicas write at different moments and may decide differently. Nothing
//! in `apply` may depend on the decision, and `State::digest` ignores it.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ahash::RandomState;

use super::{State, all_queues, queue_mut};
use crate::mqtt::Message;
use crate::replica::format::EventMessages;
use crate::replica::message::{Place, place};
use crate::replica::outbox::OutboxEvent;
use crate::replica::payloads::{APART_BYTES_MIN, PAYLOAD_BYTES_MAX, SMALL_BYTES_MAX};
use crate::replica::queues::{NewEntries, Slot, decode_entry};
use crate::replica::records::{PayloadId, RecordKey, encode};
use crate::signal::namespace::{Namespace, is_in_namespace};

/// Between `SMALL_BYTES_MAX` and `APART_BYTES_MIN`, sharing must save this much, because each
/// stored payload takes some memory.
const SAVED_BYTES_MIN: usize = 1024;
/// Payloads that may recur are found by their hash within this range. Hashing a longer one would
/// hold up the shard, which only a restore may do.
const HASHED_BYTES: std::ops::RangeInclusive<usize> = 128..=16 * 1024 * 1024;
/// A message whose topic and properties are larger than this may be shared as a whole.
const HEADER_BYTES_MAX: usize = 512;

/// A changed record that holds a message.
struct Holder {
    key: RecordKey,
    message: Arc<Message>,
    /// Other commands may bring the same payload: it is a retained delivery or a report.
    may_recur: bool,
}

/// What a record refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Share {
    Stored(PayloadId),
    Payload(Place),
    Content(Place),
    /// The whole message at this address.
    Message(usize),
}

/// The two lengths of each user property count too, because its strings can be empty.
fn header_bytes(message: &Message) -> usize {
    message.size_bytes() - message.payload.len() + 2 * message.user_properties.len()
}

fn is_small(message: &Message) -> bool {
    message.payload.len() <= SMALL_BYTES_MAX && header_bytes(message) <= HEADER_BYTES_MAX
}

fn is_report(message: &Message) -> bool {
    is_in_namespace(&message.topic, Namespace::Expired)
        || is_in_namespace(&message.topic, Namespace::Dropped)
}

impl State {
    /// Gives the changed records their references, and removes the payloads that have none left.
    pub(super) fn share_payloads(&mut self, queues: &[NewEntries]) {
        let has_restored = self.has_restored;
        let mut holders = self.holding_entries(queues);
        self.add_other_holders(&mut holders);
        let mut counts: HashMap<Share, usize, RandomState> = HashMap::default();
        for Holder {
            message, may_recur, ..
        } in &holders
        {
            *counts
                .entry(Share::Content(place(&message.payload)))
                .or_default() += usize::from(*may_recur);
            *counts
                .entry(Share::Payload(place(&message.payload)))
                .or_default() += 1;
            *counts
                .entry(Share::Message(Arc::as_ptr(message).addr()))
                .or_default() += 1;
        }
        let mut sharing = Vec::new();
        for holder in &holders {
            match self.share_of(holder, &counts) {
                Some(share) => sharing.push((holder, share)),
                None => self.set_reference(&holder.key, None),
            }
        }
        // Serial numbers must not depend on the order of a hash table.
        sharing.sort_by_cached_key(|(holder, _)| holder.key.encode());
        let mut added: HashMap<Share, PayloadId, RandomState> = HashMap::default();
        for (Holder { key, message, .. }, share) in sharing {
            let id = *added.entry(share).or_insert_with(|| match share {
                Share::Stored(id)
                    if has_restored && message.payload.len() > *HASHED_BYTES.end() =>
                {
                    self.payloads.first_equal(id, &message.payload)
                }
                Share::Stored(id) => id,
                Share::Payload(_) => self.payloads.add(&message.payload, &mut self.dirty),
                Share::Content(_) => self
                    .payloads
                    .add_by_content(&message.payload, &mut self.dirty),
                Share::Message(_) => self.payloads.add_message(encode(message), &mut self.dirty),
            });
            self.set_reference(key, Some(id));
        }
        self.find_unused_copies();
        self.payloads.collect(&mut self.dirty);
    }

    /// The new queue entries that may share their message. All others are marked as inline.
    fn holding_entries(&mut self, queues: &[NewEntries]) -> Vec<Holder> {
        // A restore brings a payload once for each queue.
        let has_restored = std::mem::take(&mut self.has_restored);
        let mut holders = Vec::new();
        for NewEntries { owner, first } in queues {
            let queue = queue_mut(&mut self.sessions, &mut self.groups, owner);
            for slot in queue
                .into_iter()
                .flat_map(|queue| queue.entries.unpacked_mut(*first))
            {
                let Some(message) = slot.message().filter(|message| !is_small(message)).cloned()
                else {
                    let id = slot.reference().map(|(_, id)| *id);
                    slot.set_written(id, &mut self.payloads);
                    continue;
                };
                let may_recur = slot.is_retained_origin()
                    || (has_restored && slot.bytes() >= APART_BYTES_MIN as u64)
                    || is_report(&message);
                holders.push(Holder {
                    key: RecordKey::Entry(owner.clone(), slot.seq()),
                    message,
                    may_recur,
                });
            }
        }
        holders
    }

    /// Like `holding_entries`, for retained messages and outbox events.
    fn add_other_holders(&mut self, holders: &mut Vec<Holder>) {
        let dirty = std::mem::take(&mut self.dirty);
        let mut event_messages = EventMessages::default();
        for (key, change) in dirty.changes() {
            let (message, may_recur) = match key {
                RecordKey::Retained(_) => (change.retained.clone(), false),
                RecordKey::Outbox(position) => {
                    let event = self.outbox.get(*position);
                    (
                        event.and_then(|event| event_messages.of(event)),
                        matches!(
                            event,
                            Some(OutboxEvent::Dropped(_) | OutboxEvent::Expired(_))
                        ),
                    )
                }
                RecordKey::Head
                | RecordKey::Entry(..)
                | RecordKey::PayloadPart(..)
                | RecordKey::ClockSkew(_)
                | RecordKey::Rules
                | RecordKey::DueWill(_)
                | RecordKey::ChecksAllWills
                | RecordKey::PartlyTaken(_)
                | RecordKey::KeptUpload(_)
                | RecordKey::ExcessMax
                | RecordKey::Shortage
                | RecordKey::Excess(_)
                | RecordKey::Removed(_)
                | RecordKey::BacklogCounter
                | RecordKey::Backlog(_)
                | RecordKey::Cursors(_)
                | RecordKey::Limits
                | RecordKey::Channel(_)
                | RecordKey::Access(_)
                | RecordKey::Ended(_)
                | RecordKey::Session(_)
                | RecordKey::QueueHead(_)
                | RecordKey::Subscription(..)
                | RecordKey::Received(..)
                | RecordKey::Assigned(..)
                | RecordKey::Window(_)
                | RecordKey::CutOff(_)
                | RecordKey::Interrupted(_)
                | RecordKey::Limited(_)
                | RecordKey::AssumedSent(_)
                | RecordKey::EndedAhead(_)
                | RecordKey::Held(_)
                | RecordKey::GroupEpoch(_)
                | RecordKey::FirstGroupSeq
                | RecordKey::Claim(_)
                | RecordKey::Unretained(_)
                | RecordKey::RetainedCopy(_)
                | RecordKey::Consumer(_)
                | RecordKey::RetainedCursor(..)
                | RecordKey::Unconfirmed(_)
                | RecordKey::Declared(_)
                | RecordKey::MemberWait
                | RecordKey::Waiting(..)
                | RecordKey::Group(_) => continue,
            };
            match message.filter(|message| !is_small(message)) {
                Some(message) => holders.push(Holder {
                    key: key.clone(),
                    may_recur: may_recur || is_report(&message),
                    message,
                }),
                None => self.payloads.refer(key, None),
            }
        }
        self.dirty = dirty;
    }

    fn share_of(
        &self,
        holder: &Holder,
        counts: &HashMap<Share, usize, RandomState>,
    ) -> Option<Share> {
        let message = &holder.message;
        let length = message.payload.len();
        let header = header_bytes(message);
        let at = place(&message.payload);
        let stored = self.payloads.of(message).map(Share::Stored);
        if let RecordKey::Retained(_) = holder.key {
            // A retained message stays in memory, and is stored once anyway.
            return stored;
        }
        let saved = |share: Share, bytes: usize| {
            counts
                .get(&share)
                .map_or(0, |count| (count - 1).saturating_mul(bytes))
        };
        let whole = Share::Message(Arc::as_ptr(message).addr());
        // Older releases cannot read a shared message. The limits show that all members can.
        if self.queues.limits.is_some()
            && header > HEADER_BYTES_MAX
            && saved(whole, header) >= length.max(APART_BYTES_MIN)
            && message.size_bytes() <= PAYLOAD_BYTES_MAX / 2
        {
            return Some(whole);
        }
        // An upload for one retained delivery or report is replaced by the copy that all can share.
        let is_kept = self.payloads.of(message).is_some_and(|id| {
            self.payloads.is_stored(id, 0) || self.payloads.pinned_as(id).is_some()
        });
        let all_may_recur = counts.get(&Share::Content(at)) == counts.get(&Share::Payload(at));
        if all_may_recur && HASHED_BYTES.contains(&length) && !is_kept {
            return Some(Share::Content(at));
        }
        let is_worth = length >= APART_BYTES_MIN
            || (length > SMALL_BYTES_MAX && saved(Share::Payload(at), length) >= SAVED_BYTES_MIN);
        stored.or(is_worth.then_some(Share::Payload(at)))
    }

    fn set_reference(&mut self, key: &RecordKey, id: Option<PayloadId>) {
        let RecordKey::Entry(owner, seq) = key else {
            return self.payloads.refer(key, id);
        };
        let queue = queue_mut(&mut self.sessions, &mut self.groups, owner);
        if let Some(slot) = queue.and_then(|queue| queue.entries.unpacked_mut(*seq).next()) {
            slot.set_written(id, &mut self.payloads);
        }
    }

    fn slots(&self) -> impl Iterator<Item = Cow<'_, Slot>> {
        all_queues(&self.sessions, &self.groups).flat_map(|(_, queue)| queue.entries.iter())
    }

    /// The payload of a retained message or outbox event. A changed record has none until it is
    /// written.
    pub(in crate::replica) fn reference_of(&self, key: &RecordKey) -> Option<PayloadId> {
        self.payloads
            .referred_by(key)
            .filter(|_| !self.dirty.contains(key))
    }

    /// The payloads that the result of `records` refers to.
    pub(super) fn referenced_payloads(&self) -> BTreeSet<PayloadId> {
        let others = self
            .payloads
            .referring()
            .filter_map(|(key, _)| self.reference_of(key));
        let unwritten = self.slots().filter_map(|slot| Some(slot.reference()?.1));
        self.slots()
            .filter_map(|slot| self.payloads.id_of(slot.stored()))
            .chain(unwritten)
            .chain(others)
            .collect()
    }

    /// The approximate bytes that the queues, channels and payload store take on disk, or will take
    /// after the next write. A shared payload counts once. Replicas may differ slightly.
    pub fn stored_bytes(&self) -> u64 {
        self.payloads.stored_bytes() + self.channels.stored_bytes()
    }

    /// The number of payloads in the payload store, including unfinished uploads.
    #[cfg(test)]
    pub(crate) fn stored_payload_count(&self) -> usize {
        self.payloads.len()
    }

    /// Checks that every referenced payload is stored, that every other one is freed by the next
    /// write, and that the byte counts are right. It reads the disk, so use it only for checks.
    pub fn check_payloads(&self) -> Result<(), String> {
        let slots = self.slots().chain(self.queues.removed.slots());
        self.payloads
            .check(slots.map(|slot| (slot.seq(), slot.stored())))?;
        let exists = |key: &RecordKey| {
            matches!(key, RecordKey::Retained(topic) if self.retained.tree.get(topic).is_some())
                || matches!(key, RecordKey::Outbox(position) if self.outbox.get(*position).is_some())
        };
        if let Some((key, id)) = self
            .payloads
            .referring()
            .find(|(key, _)| !exists(key) && !self.dirty.contains(key))
        {
            return Err(format!("{key:?} is gone, but still refers to {id:?}"));
        }
        let Some(disk) = self.disk.as_ref().filter(|_| !self.is_writing) else {
            return Ok(());
        };
        let is_written = |(id, ordinal): &(PayloadId, u32)| {
            !self.dirty.contains(&RecordKey::PayloadPart(*id, *ordinal))
        };
        let expected: BTreeSet<_> = self
            .payloads
            .parts(|_| true)
            .into_iter()
            .filter(is_written)
            .collect();
        let found: BTreeSet<_> = disk
            .part_keys()
            .map_err(|error| error.0)?
            .into_iter()
            .filter(is_written)
            .collect();
        if let Some(part) = expected.symmetric_difference(&found).next() {
            return Err(format!(
                "part {part:?} is {} on disk",
                if found.contains(part) {
                    "left over"
                } else {
                    "missing"
                }
            ));
        }
        for (owner, queue) in all_queues(&self.sessions, &self.groups) {
            for slot in queue.entries.iter().filter(|slot| slot.is_written()) {
                let key = RecordKey::Entry(owner.clone(), slot.seq());
                if self.dirty.contains(&key) || slot.link().is_some() {
                    continue;
                }
                let value = disk.get(&key).map_err(|error| error.0)?;
                let (_, reference) =
                    decode_entry(&key.encode(), &value).map_err(|error| error.to_string())?;
                if reference.map(|reference| reference.id) != self.payloads.id_of(slot.stored()) {
                    return Err(format!(
                        "{key:?} refers to {reference:?} on disk, but to {:?} in memory",
                        self.payloads.id_of(slot.stored())
                    ));
                }
            }
        }
        Ok(())
    }
}
