//! A queue entry, and its in-memory form: the whole entry, or only its metadata while the message
//! is on disk.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::cursor::{DeliveryOptions, Link};
use super::packed::Stub;
use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::payloads::{Budget, PayloadCharge, PayloadStore, StoredAs, StoredEntry};
use crate::replica::records::{
    PayloadId, RecordError, SUMMARY, damaged, decode_linked, encode_linked,
};
use crate::signal::DropReason;

/// A queued message as it is stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct QueueEntry {
    pub seq: u64,
    pub qos: QoS,
    pub retain: bool,
    pub retained_origin: bool,
    pub subscription_ids: SubscriptionIds,
    /// The nanoseconds from the message's `received_at_ms` to its routing. `format` can store it only
    /// for the queue of the MongoDB sink.
    #[serde(skip)]
    pub routing_ns: Option<u32>,
    /// `None` after PUBREC: only PUBREL is still to be exchanged.
    pub message: Option<Arc<Message>>,
}

impl QueueEntry {
    pub(crate) fn size_bytes(&self) -> usize {
        self.message
            .as_ref()
            .map_or(0, |message| message.size_bytes())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.size_bytes() + self.property_overhead_bytes()
    }

    pub(crate) fn property_overhead_bytes(&self) -> usize {
        self.message
            .as_ref()
            .map_or(0, |message| message.property_overhead_bytes())
    }

    /// An entry for a shared queue. The member's options and granted QoS are applied at dispatch.
    pub(crate) fn for_group(message: &Arc<Message>) -> Self {
        Self {
            seq: 0,
            qos: message.qos,
            retain: message.retain,
            retained_origin: false,
            subscription_ids: SubscriptionIds::new(),
            message: Some(message.clone()),
            routing_ns: None,
        }
    }
}

/// A step of a queued delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueStep {
    /// PUBACK, PUBCOMP, a failing PUBREC, or sent at QoS 0. Removes the entry.
    Completed,
    /// PUBREC. Drops the message; the entry waits for PUBCOMP.
    Received,
    /// Expired before it was sent. Removes the entry and raises `Expired`.
    Expired,
    /// Could not be sent. Removes the entry and raises `Dropped`.
    Dropped(DropReason),
}

/// One queue entry. Once its message is only on disk, the queue packs it.
#[derive(Debug, Clone)]
pub struct Slot {
    /// `seq`, with the QoS and two flags in the lowest bits.
    packed: u64,
    /// The message's `size_bytes`; 0 without a message.
    bytes: u32,
    stored_as: StoredAs,
    /// See `TenantEntries`.
    pub(super) tenant: u32,
    rest: Option<Box<Rest>>,
}

/// Data that most slots of a long queue do not have.
#[derive(Debug, Clone)]
enum Rest {
    /// The message is on disk and expires, in shard time.
    Expires(u64),
    /// The message and RETAIN of an unwritten entry without Subscription Identifiers. It saves an
    /// allocation for most entries.
    Plain(Arc<Message>, bool),
    /// Any other entry whose message is in memory.
    Whole(Box<Whole>),
    /// An unwritten entry whose message lacks this payload, which is on disk.
    Referring(Box<(QueueEntry, PayloadId)>),
    /// The message is in a backlog, and may expire at this time.
    Linked(Box<(Link, Option<u64>)>),
}

/// The highest sequence number, enough for a billion entries per second for 36 years. Records with
/// a higher one are rejected as damaged.
pub(crate) const SEQ_MAX: u64 = u64::MAX >> FACT_BITS;
const FACT_BITS: u32 = 4;
const QOS: u64 = 0b11;
const RETAINED_ORIGIN: u64 = 0b100;
const HAS_MESSAGE: u64 = 0b1000;

/// An entry in memory, and its charge against the budget once it is also on disk.
#[derive(Debug)]
struct Whole {
    entry: QueueEntry,
    _charge: Option<PayloadCharge>,
}

impl Clone for Whole {
    fn clone(&self) -> Self {
        Self {
            entry: self.entry.clone(),
            _charge: None,
        }
    }
}

impl Slot {
    /// A whole entry.
    pub(crate) fn new(entry: QueueEntry) -> Self {
        let packed = pack(&entry);
        let bytes = clamped(entry.size_bytes());
        let rest = if entry.subscription_ids.is_empty() && entry.routing_ns.is_none() {
            entry
                .message
                .map(|message| Rest::Plain(message, entry.retain))
        } else {
            entry.message.is_some().then(|| {
                Rest::Whole(Box::new(Whole {
                    entry,
                    _charge: None,
                }))
            })
        };
        Self {
            packed,
            bytes,
            stored_as: StoredAs::UNWRITTEN,
            tenant: 0,
            rest: rest.map(Box::new),
        }
    }

    /// An entry whose record is on disk. `bytes` is the size of its whole message.
    pub(crate) fn stub_of(entry: &QueueEntry, bytes: usize) -> Self {
        let rest = expiry_of(entry).map(Rest::Expires).map(Box::new);
        Self {
            packed: pack(entry),
            bytes: clamped(bytes),
            stored_as: StoredAs::UNWRITTEN,
            tenant: 0,
            rest,
        }
    }

    /// A new entry whose message lacks a payload of `length` bytes on disk. It counts as a stub.
    pub(crate) fn referring(entry: QueueEntry, id: PayloadId, length: usize) -> Self {
        Self {
            packed: pack(&entry),
            bytes: clamped(entry.size_bytes() + length),
            stored_as: StoredAs::UNWRITTEN,
            tenant: 0,
            rest: Some(Box::new(Rest::Referring(Box::new((entry, id))))),
        }
    }

    /// The arguments of `referring`, until the entry is written and evicted.
    pub(crate) fn reference(&self) -> Option<&(QueueEntry, PayloadId)> {
        match self.rest.as_deref()? {
            Rest::Referring(reference) => Some(reference),
            Rest::Expires(_) | Rest::Plain(..) | Rest::Whole(_) | Rest::Linked(_) => None,
        }
    }

    /// What a start needs to know of an entry whose message stays on disk, in a stored format:
    /// `SUMMARY | QoS and flags u8 | size u32 BE`, then the expiry as u64 BE if there is one.
    pub(crate) fn summary(&self) -> SmallVec<u8, 16> {
        let mut summary = SmallVec::from([SUMMARY, self.stub().facts]);
        summary.extend(&self.bytes.to_be_bytes());
        self.expires_at_ms()
            .inspect(|at_ms| summary.extend(&at_ms.to_be_bytes()));
        summary
    }

    /// The stub that a summary describes. `None` for any other value.
    pub(crate) fn from_summary(seq: u64, value: &[u8]) -> Option<Self> {
        let (&[SUMMARY, facts, a, b, c, d], expiry) = value.split_first_chunk()? else {
            return None;
        };
        let rest = if expiry.is_empty() {
            None
        } else {
            Some(Box::new(Rest::Expires(u64::from_be_bytes(
                expiry.try_into().ok()?,
            ))))
        };
        let facts = u64::from(facts);
        let bytes = u32::from_be_bytes([a, b, c, d]);
        are_facts_of_message(facts).then(|| Self {
            packed: (seq << FACT_BITS) | facts,
            bytes,
            stored_as: StoredAs::UNWRITTEN,
            tenant: 0,
            rest,
        })
    }

    /// The message's `size_bytes`, wherever it is stored; 0 after PUBREC.
    pub fn bytes(&self) -> u64 {
        u64::from(self.bytes)
    }

    /// What the entry holds itself, which is nothing if it is linked.
    pub(crate) fn stored(&self) -> StoredEntry {
        StoredEntry {
            bytes: u64::from(self.link().is_none()) * self.bytes(),
            stored_as: self.stored_as,
        }
    }

    /// Marks the entry as written, with a reference to a payload or with its whole message.
    pub(crate) fn set_written(&mut self, id: Option<PayloadId>, payloads: &mut PayloadStore) {
        debug_assert_eq!(
            self.stored_as,
            StoredAs::UNWRITTEN,
            "an entry's message is written once"
        );
        self.stored_as = payloads.entry_written(self.stored().bytes, id);
    }

    /// Whether the entry has a record on disk.
    pub(crate) fn is_written(&self) -> bool {
        self.stored_as != StoredAs::UNWRITTEN
    }

    pub fn seq(&self) -> u64 {
        self.packed >> FACT_BITS
    }

    pub(crate) fn qos(&self) -> QoS {
        qos_of(self.packed)
    }

    /// Came from a retained message at subscribe time.
    pub(crate) fn is_retained_origin(&self) -> bool {
        self.packed & RETAINED_ORIGIN != 0
    }

    /// False after PUBREC: only PUBREL is still to be exchanged.
    pub(crate) fn has_message(&self) -> bool {
        self.packed & HAS_MESSAGE != 0
    }

    /// Shard time in ms; `None` never.
    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        match self.rest.as_deref()? {
            Rest::Expires(at_ms) => Some(*at_ms),
            Rest::Plain(message, _) => message.expires_at_ms(),
            Rest::Whole(whole) => expiry_of(&whole.entry),
            Rest::Referring(reference) => expiry_of(&reference.0),
            Rest::Linked(linked) => linked.1,
        }
    }

    /// Whether the message is on disk only.
    pub(crate) fn is_stub(&self) -> bool {
        self.has_message() && self.message().is_none()
    }

    /// The message, where it is in memory.
    pub(crate) fn message(&self) -> Option<&Arc<Message>> {
        match self.rest.as_deref()? {
            Rest::Expires(_) | Rest::Referring(_) | Rest::Linked(_) => None,
            Rest::Plain(message, _) => Some(message),
            Rest::Whole(whole) => whole.entry.message.as_ref(),
        }
    }

    /// The whole entry; `None` if its message is on disk only.
    pub(crate) fn entry(&self) -> Option<QueueEntry> {
        match self.rest.as_deref() {
            Some(Rest::Whole(whole)) => Some(whole.entry.clone()),
            Some(Rest::Plain(message, retain)) => Some(QueueEntry {
                retain: *retain,
                message: Some(Arc::clone(message)),
                ..self.without_message()
            }),
            Some(Rest::Expires(_) | Rest::Referring(_) | Rest::Linked(_)) | None => {
                (!self.has_message()).then(|| self.without_message())
            }
        }
    }

    /// Takes the message, if it is in memory.
    pub(crate) fn into_message(self) -> Option<Arc<Message>> {
        match *self.rest? {
            Rest::Expires(_) | Rest::Referring(_) | Rest::Linked(_) => None,
            Rest::Plain(message, _) => Some(message),
            Rest::Whole(whole) => whole.entry.message,
        }
    }

    /// Forgets the message: the entry waits for PUBCOMP and can't expire any more. Returns the entry
    /// as it was.
    pub(super) fn forget_message(&mut self) -> Self {
        let without = Self {
            packed: self.packed & !HAS_MESSAGE,
            bytes: 0,
            stored_as: if self.is_written() {
                StoredAs::INLINE
            } else {
                StoredAs::UNWRITTEN
            },
            tenant: 0,
            rest: None,
        };
        std::mem::replace(self, without)
    }

    /// Whether the entry is written, and `stub` has all that is in memory of it.
    pub(super) fn can_pack(&self) -> bool {
        self.is_written()
            && matches!(
                self.rest.as_deref(),
                None | Some(Rest::Expires(_) | Rest::Linked(_))
            )
    }

    pub(super) fn stub(&self) -> Stub {
        Stub {
            seq: self.seq(),
            facts: self.packed.to_le_bytes()[0] & ((1 << FACT_BITS) - 1),
            bytes: self.bytes,
            expires_at_ms: self.expires_at_ms(),
            stored_as: self.stored_as,
            tenant: self.tenant,
            link: self.link(),
        }
    }

    /// Keeps a written message in memory if `budget` allows it, and evicts it otherwise.
    pub(crate) fn keep_within(&mut self, budget: &Arc<Budget>) {
        let Some(bytes) = self.message().map(|message| message.memory_bytes()) else {
            return;
        };
        match (budget.charge(bytes), self.entry(), self.rest.as_deref_mut()) {
            (Some(charge), Some(entry), Some(rest)) => {
                *rest = Rest::Whole(Box::new(Whole {
                    entry,
                    _charge: Some(charge),
                }))
            }
            _ => self.evict(),
        }
    }

    /// Drops the in-memory copy of a written message.
    pub(crate) fn evict(&mut self) {
        match (self.expires_at_ms(), self.rest.as_deref_mut()) {
            (_, Some(Rest::Linked(_))) => {}
            (Some(at_ms), Some(rest)) => *rest = Rest::Expires(at_ms),
            _ => self.rest = None,
        }
    }

    /// The entry after PUBREC. RETAIN and the Subscription Identifiers are always cleared, so every
    /// node stores the same record whether or not it had evicted the message.
    fn without_message(&self) -> QueueEntry {
        QueueEntry {
            seq: self.seq(),
            qos: self.qos(),
            retain: false,
            retained_origin: self.is_retained_origin(),
            subscription_ids: SubscriptionIds::new(),
            message: None,
            routing_ns: None,
        }
    }
}

/// The value of a linked entry's record: the QoS and flags, the size, the expiry and the link.
type LinkedRecord = (u8, u32, Option<u64>, Link);

/// Entries of backlogs, and the entries of sessions that are linked to them.
impl Slot {
    #[inline]
    pub(crate) fn link(&self) -> Option<Link> {
        let Rest::Linked(linked) = self.rest.as_deref()? else {
            return None;
        };
        Some(linked.0)
    }

    /// An unwritten entry with the same `seq` that is linked to this entry of a backlog.
    pub(super) fn linked_by(&self, backlog: u64, options: DeliveryOptions) -> Self {
        let qos = self.qos().min(options.qos_max());
        let link = Link {
            backlog,
            position: self.seq(),
            options,
        };
        Self {
            packed: self.packed & !QOS | qos as u64,
            bytes: self.bytes,
            stored_as: StoredAs::UNWRITTEN,
            tenant: 0,
            rest: Some(Box::new(Rest::Linked(Box::new((
                link,
                self.expires_at_ms(),
            ))))),
        }
    }

    /// Renumbers an unwritten entry that is in no queue.
    pub(crate) fn set_seq(&mut self, seq: u64) {
        self.packed = (seq << FACT_BITS) | (self.packed & ((1 << FACT_BITS) - 1));
        match self.rest.as_deref_mut() {
            Some(Rest::Whole(whole)) => whole.entry.seq = seq,
            Some(Rest::Referring(reference)) => reference.0.seq = seq,
            Some(Rest::Expires(_) | Rest::Plain(..) | Rest::Linked(_)) | None => {}
        }
    }

    /// The value of the entry's record, if it is linked.
    pub(crate) fn linked_value(&self) -> Option<Vec<u8>> {
        let link = self.link()?;
        let record: LinkedRecord = (self.stub().facts, self.bytes, self.expires_at_ms(), link);
        Some(encode_linked(&record))
    }

    /// Undoes `linked_value`. `None` for the record of any other entry.
    pub(crate) fn from_linked_value(
        seq: u64,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Self>, RecordError> {
        let Some::<LinkedRecord>((facts, bytes, expires_at_ms, link)) = decode_linked(key, value)?
        else {
            return Ok(None);
        };
        if !are_facts_of_message(facts.into()) {
            return Err(damaged(key, "its flags are invalid"));
        }
        Ok(Some(Self::from(Stub {
            seq,
            facts,
            bytes,
            expires_at_ms,
            link: Some(link),
            ..Stub::default()
        })))
    }
}

fn are_facts_of_message(facts: u64) -> bool {
    facts & !(QOS | RETAINED_ORIGIN) == HAS_MESSAGE && facts & QOS != QOS
}

impl From<Stub> for Slot {
    fn from(stub: Stub) -> Self {
        Self {
            packed: (stub.seq << FACT_BITS) | u64::from(stub.facts),
            bytes: stub.bytes,
            stored_as: stub.stored_as,
            tenant: stub.tenant,
            rest: match stub.link {
                Some(link) => Some(Box::new(Rest::Linked(Box::new((link, stub.expires_at_ms))))),
                None => stub.expires_at_ms.map(Rest::Expires).map(Box::new),
            },
        }
    }
}

impl Stub {
    pub(super) fn qos(&self) -> QoS {
        qos_of(self.facts.into())
    }
}

fn qos_of(facts: u64) -> QoS {
    match facts & QOS {
        0 => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        _ => QoS::ExactlyOnce,
    }
}

/// Ignores whether the message is in memory or on disk.
impl PartialEq for Slot {
    fn eq(&self, other: &Self) -> bool {
        (self.packed, self.bytes, self.expires_at_ms(), self.link())
            == (
                other.packed,
                other.bytes,
                other.expires_at_ms(),
                other.link(),
            )
    }
}

fn clamped(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

fn pack(entry: &QueueEntry) -> u64 {
    let flag = |is_so: bool, flag: u64| if is_so { flag } else { 0 };
    let facts =
        flag(entry.retained_origin, RETAINED_ORIGIN) | flag(entry.message.is_some(), HAS_MESSAGE);
    (entry.seq << FACT_BITS) | (entry.qos as u64) | facts
}

fn expiry_of(entry: &QueueEntry) -> Option<u64> {
    entry
        .message
        .as_ref()
        .and_then(|message| message.expires_at_ms())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::expiring;

    fn entry(seq: u64) -> QueueEntry {
        QueueEntry {
            seq,
            qos: QoS::ExactlyOnce,
            retain: true,
            retained_origin: false,
            subscription_ids: [7].into_iter().collect(),
            message: Some(expiring("t", Some(5), 1000)),
            routing_ns: None,
        }
    }

    #[test]
    fn a_slot_is_small() {
        assert!(size_of::<Slot>() <= 32);
        assert!(size_of::<Rest>() <= 16);
    }

    #[test]
    fn a_slot_returns_the_metadata_of_its_entry() {
        for seq in [1, SEQ_MAX] {
            for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
                for (retained_origin, has_message) in
                    [(false, false), (false, true), (true, false), (true, true)]
                {
                    let message = entry(seq).message.filter(|_| has_message);
                    let entry = QueueEntry {
                        qos,
                        retained_origin,
                        message,
                        ..entry(seq)
                    };
                    for slot in [
                        Slot::new(entry.clone()),
                        Slot::stub_of(&entry, entry.size_bytes()),
                    ] {
                        let found = (
                            slot.seq(),
                            slot.qos(),
                            slot.is_retained_origin(),
                            slot.has_message(),
                            slot.expires_at_ms(),
                        );
                        assert_eq!(
                            found,
                            (
                                seq,
                                qos,
                                retained_origin,
                                has_message,
                                has_message.then_some(6000)
                            )
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn a_summary_stands_for_the_same_entry_in_its_stored_format() {
        let slot = Slot::new(QueueEntry {
            retained_origin: true,
            ..entry(3)
        });
        let expected = [
            &[0xF5, 0b1110][..],
            &slot.bytes.to_be_bytes(),
            &6000_u64.to_be_bytes(),
        ]
        .concat();
        assert_eq!(slot.summary().as_slice(), expected);
        for slot in [
            slot,
            Slot::new(QueueEntry {
                message: Some(crate::replica::testing::message("t")),
                ..entry(3)
            }),
        ] {
            assert!(
                Slot::from_summary(3, &slot.summary())
                    .is_some_and(|stub| stub.is_stub() && stub == slot)
            );
        }
        assert!(
            [&expected[..5], &expected[..9], &[1, 0b1110, 0, 0, 0, 9]]
                .iter()
                .all(|bad| Slot::from_summary(3, bad).is_none())
        );
    }

    #[test]
    fn an_evicted_entry_becomes_its_stub() {
        for message in [
            entry(3).message,
            Some(crate::replica::testing::message("t")),
        ] {
            let entry = QueueEntry {
                message,
                ..entry(3)
            };
            let mut slot = Slot::new(entry.clone());
            slot.evict();
            assert!(slot.is_stub());
            assert_eq!(slot, Slot::stub_of(&entry, entry.size_bytes()));
            assert_eq!(slot.rest.is_some(), slot.expires_at_ms().is_some());
        }
    }

    #[test]
    fn a_stub_stands_for_the_same_entry() {
        let whole = Slot::new(entry(3));
        let stub = Slot::stub_of(&entry(3), entry(3).size_bytes());
        assert_eq!(whole, stub);
        assert_eq!((whole.entry(), stub.entry()), (Some(entry(3)), None));
        assert_eq!(
            (
                stub.seq(),
                stub.expires_at_ms(),
                stub.is_stub(),
                whole.is_stub()
            ),
            (3, Some(6000), true, false)
        );
    }

    #[test]
    fn a_slot_after_pubrec_is_the_same_for_a_stub_and_a_whole_entry() {
        let mut whole = Slot::new(entry(3));
        let mut stub = Slot::stub_of(&entry(3), entry(3).size_bytes());
        whole.forget_message();
        stub.forget_message();
        assert!(!stub.is_stub() && whole.entry().is_some());
        assert_eq!(whole.entry(), stub.entry());
        assert_eq!(stub.expires_at_ms(), None);
    }

    #[test]
    fn a_budget_is_kept_and_given_back() {
        let bytes = entry(1).message.map_or(0, |message| message.size_bytes());
        let budget = Budget::new(bytes * 2);
        let mut slots: Vec<Slot> = (1..4).map(|seq| Slot::new(entry(seq))).collect();
        slots.iter_mut().for_each(|slot| slot.keep_within(&budget));
        assert_eq!(
            slots.iter().map(Slot::is_stub).collect::<Vec<_>>(),
            [false, false, true]
        );
        assert_eq!(budget.used(), bytes * 2);
        slots[0].evict();
        slots[1].forget_message();
        assert_eq!(budget.used(), 0);
    }
}
